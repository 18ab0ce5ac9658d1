/* Rules that produce findings about the configuration: the cluster's, a member's, and this node's own file.
 * FINDING_ADD() takes the code, the member concerned (NULL: the cluster), and then the values for the format strings of
 * that code. That is why a name or key is often passed twice. */

#include "rules.h"

#include "pgdata/conf/module_protocol.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/config/secret_settings.h"
#include "pgquorum/pgdata/pgconf.h"

#include <stdio.h>
#include <string.h>

enum { SLOW_TTL_MS = 10000, OPTIONS_LEN = 360 }; /* leaves room for the rest of the advice */

/* When the default mode begins on a running primary, elections are asynchronous until a standby has caught up. */
static void judge_mode(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;

    if (v->dynconf->sync_mode == SYNC_OFF)
        FINDING_ADD(j, asynchronous, NULL);
    else if (!mode_is_named(v->dynconf->document) && !v->sync.active && in->leader_ready)
        FINDING_ADD(j, asynchronous, NULL)->grace_ms = GRACE_MOMENT_MS;
}

void judge_settings(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;

    if (v->cluster.config_version == 0 || v->dynconf->provisional)
        return;
    EACH_PAIR(v->dynconf->invalid, key, entry) {
        const char *error = member_text(entry, "error"), *instead = member_text(entry, "instead");

        finding_about(FINDING_ADD(j, stored_value_invalid, NULL, error, instead, key), "%s", key);
    }
    if (v->dynconf->ttl_ms > SLOW_TTL_MS)
        FINDING_ADD(j, slow_failover, NULL, v->dynconf->ttl_ms / 1000);
    if (v->dynconf->standby_cluster == NULL)
        judge_mode(j, in);
    if (!postgresql_flag(NULL, v->dynconf->postgresql, "background_workers"))
        FINDING_ADD(j, background_jobs_off, NULL);
}

/* Returns advice on removing a refused parameter, or "" if the dynamic configuration does not set it. The advice is a
 * command, so there is none for a name that a shell would need quoted. */
static const char *removal(const struct judge_input *in, const char *name, char ret[REASON_LEN])
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.";
    const json_t *parameters = json_object_get(in->forecast->view.dynconf->postgresql, "parameters");

    if (name[0] == '\0' || name[strspn(name, plain)] != '\0' || json_object_get(parameters, name) == NULL)
        return "";
    snprintf(ret, REASON_LEN, "; to remove it: pgquorum edit-config -p %s=", name);
    return ret;
}

void judge_configuration(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    const char *name = m->shown.name;
    json_auto_t *pending = json_from_text(s->pending_restart_reason);
    /* `pending` has a key for each parameter that awaits a restart. These two keys stand for replaced files instead,
     * and have findings of their own. */
    const json_t *update = json_object_get(pending, "server_version"), *library = json_object_get(pending, "library");
    size_t files = (size_t)(update != NULL) + (library != NULL);
    char advice[REASON_LEN];

    if (update != NULL)
        FINDING_ADD(j, update_pending, name, name, member_text(update, "old_value"), member_text(update, "new_value"));
    if (library != NULL)
        FINDING_ADD(j, library_replaced, name, name, member_text(library, "old_value"));
    if (s->config_refused[0] != 0)
        FINDING_ADD(j, config_refused, name, name, s->config_refused, removal(in, s->refused_setting, advice));
    if (s->config_fallback[0] != 0)
        FINDING_ADD(j, config_fallback, name, name, s->config_fallback);
    else if (s->pending_restart && (files == 0 || json_object_size(pending) > files))
        FINDING_ADD(j, pending_restart, name, name);
}

/* Names as many settings as one command has room for. The agent removes recovery settings from that file itself. */
static void judge_altered(struct judgement *j, const struct judge_input *in, const char *member, const json_t *result)
{
    char names[OPTIONS_LEN] = "", options[OPTIONS_LEN] = "";
    uint64_t seen = 0;
    struct finding *f;

    EACH_PAIR(json_object_get(result, "altered"), name, value) {
        bool is_harmless = json_is_string(value) && !setting_may_be_secret("postgresql.parameters", name, value);
        const char *shown = is_harmless ? json_string_value(value) : MODULE_HIDDEN_VALUE; /* anybody reads the advice */

        if (strlen(options) + strlen(" -p =") + strlen(name) + strlen(shown) >= sizeof(options))
            break;
        seen++;
        if (pgconf_is_recovery(name))
            continue;
        text_append_item(names, sizeof(names), ", ", name);
        text_append(options, sizeof(options), " -p %s=%s", name, shown);
    }
    if (names[0] == '\0')
        return;
    f = FINDING_ADD(j, altered_settings, member, member, names,
                    seen < member_count(result, "count") ? ", and more" : "", options, member);
    if (postgresql_flag(NULL, in->forecast->view.dynconf->postgresql, "allow_alter_system"))
        f->level = FINDING_NOTE;
}

void judge_member_settings(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    json_auto_t *result = trial_result(m->shown.status, TRIAL_settings);
    const char *member = m->shown.name;
    char advice[FINDING_TEXT_LEN];

    EACH_PAIR(json_object_get(result, "off"), name, by_alter_system) {
        if (json_is_true(by_alter_system)) {
            snprintf(advice, sizeof(advice), "on %s, run ALTER SYSTEM RESET %s, and SELECT pg_catalog.pg_reload_conf()",
                     member, name);
        } else {
            snprintf(advice, sizeof(advice),
                     "if the local file of %s has it, remove it there and reload; otherwise: "
                     "pgquorum edit-config -p %s=on",
                     member, name);
        }
        finding_about(FINDING_ADD(j, crash_unsafe, member, member, name, advice), "%s", name);
    }
    judge_altered(j, in, member, result);
}

/* Two members share an address if a configuration file was copied from another host. Clients, standbys and commands
 * would then reach the wrong member. */
static void judge_addresses(struct judgement *j, const struct agent_member *a, const struct agent_member *b)
{
    const char *url = a->record->api_url;
    char address[URL_LEN];

    if (a->host[0] != 0 && strcmp(a->host, b->host) == 0 && a->port == b->port) {
        snprintf(address, sizeof(address), "%s:%d", a->host, a->port);
        finding_about(FINDING_ADD(j, address_shared, b->name, a->name, b->name, "postgresql", address), "postgresql");
    }
    if (url[0] != 0 && strcmp(url, b->record->api_url) == 0)
        finding_about(FINDING_ADD(j, address_shared, b->name, a->name, b->name, "restapi", url), "restapi");
}

void judge_records(struct judgement *j, const struct judge_input *in)
{
    bool differ = false;

    EACH_MEMBER(in, m)
    {
        for (const struct forecast_member *earlier = in->forecast->members; earlier < m; earlier++) {
            const struct state_member *a = earlier->shown.record, *b = m->shown.record;

            if (a == NULL || b == NULL)
                continue;
            judge_addresses(j, &earlier->shown, &m->shown);
            if (!differ && a->version[0] != 0 && b->version[0] != 0 && strcmp(a->version, b->version) != 0) {
                FINDING_ADD(j, versions_differ, NULL, a->name, a->version, b->name, b->version);
                differ = true;
            }
        }
    }
}

/* Reports logins between members that lack channel binding, so that only the certificate proves who the server is. If
 * the trusted roots are limited to the installed names, that is as safe as sslmode=verify-full, and only a note. */
static void judge_unbound(struct judgement *j, const char *name, const json_t *installed)
{
    bool any_name = member_flag(installed, "any_name");
    struct finding *f = FINDING_ADD(j, no_channel_binding, name, name, member_text(installed, "unbound"),
                                    any_name ? "any name" : "your names");

    f->grace_ms = GRACE_MOMENT_MS;
    if (!any_name)
        f->level = FINDING_NOTE;
}

/* Reports a member that does not present the certificate from `pgquorum certificate install`. `id` names the installed
 * list, and `own` is the member's progress: it first "trusts" the list's roots, and then "uses" the list.
 * services/secrets/installed.h describes all keys. */
void judge_certificate(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const char *id = member_text(in->forecast->view.dynconf->document, INSTALLED), *name = m->shown.name;
    json_auto_t *report = id[0] != '\0' ? json_from_text(m->shown.status->rotation) : NULL;
    const json_t *own = json_object_get(report, INSTALLED);
    const char *command = "`pgquorum certificate`";
    int64_t end_s = (int64_t)member_count(own, "expires");
    char date[32];

    if (id[0] == '\0')
        return;
    if (json_given(own, "unbound") != NULL)
        judge_unbound(j, name, own);
    if (member_is(own, "trusts", id) && json_given(own, "refuses") != NULL)
        FINDING_ADD(j, certificate_unusable, name, name, member_text(own, "refuses"));
    else if (!member_is(own, "uses", id))
        FINDING_ADD(j, certificate_missing, name, name, "it has not loaded them")->grace_ms = GRACE_OPERATION_MS;
    else if (end_s == 0)
        FINDING_ADD(j, certificate_missing, name, name, "none has its name or address");
    else if (!member_flag(own, "presents")) /* a member withdraws its certificate shortly before it expires */
        finding_about(FINDING_ADD(j, certificate_expired, name, name, command, judge_date(end_s, date)), "%s", command);
}

/* A single program may write twice in one run, so only the third time is a risk. */
static void judge_overwritten(struct judgement *j, const struct ha_view *v)
{
    const struct pg_overwritten *overwritten = &v->pg->overwritten;
    struct finding *f;

    if (!pg_overwritten_recently(overwritten, v->now_ms))
        return;
    f = FINDING_ADD(j, config_overwritten, v->name, v->name, overwritten->files, overwritten->count,
                    overwritten->remains ? "cannot put" : "has put", FOREIGN_PREFIX);
    if (!overwritten->remains)
        f->level = overwritten->count >= 3 ? FINDING_RISK : FINDING_NOTE;
}

void judge_own_file(struct judgement *j, const struct judge_input *in)
{
    const struct local_status *local = in->local;
    const char *name = in->forecast->view.name;
    int64_t now_s = (int64_t)(in->forecast->view.wall_us / 1000000);
    char date[32];

    for (enum certificate_use use = 0; use < CERTIFICATE_USES; use++) {
        int64_t end_s = local->expiry[use].end_s;
        const char *setting = certificate_settings[use];
        struct finding *f;

        if (end_s != 0 && end_s <= now_s) {
            f = FINDING_ADD(j, certificate_expired, name, name, setting, judge_date(end_s, date));
            finding_about(f, "%s", setting);
        } else if (end_s != 0 && local->expiry[use].warn_s <= now_s) {
            f = FINDING_ADD(j, certificate_expires, name, name, setting, judge_date(end_s, date));
            finding_about(f, "%s", setting);
            finding_warns_of(f, (uint64_t)(end_s - now_s));
        }
    }
    judge_overwritten(j, &in->forecast->view);
    if (local->peer_problem[0] != 0)
        FINDING_ADD(j, raft_credentials_failing, name, name, local->peer_problem);
    if (local->names_flaw != NULL)
        FINDING_ADD(j, name_unusable, name, name, local->names_flaw);
    if (local->reload_failed)
        FINDING_ADD(j, reload_failed, name, name);
    if (local->restart_keys[0] != 0)
        FINDING_ADD(j, agent_restart_needed, name, name, local->restart_keys);
    if (local->replaced_library[0] != 0)
        FINDING_ADD(j, agent_library_replaced, name, name, local->replaced_library);
    if (local->reboots_after_apt)
        FINDING_ADD(j, reboot_outside_window, name, name, REBOOT_DROP_IN);
}
