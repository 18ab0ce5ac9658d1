#include "agent/dynamic_config.h"
#include "agent/config_proposal.h"
#include "agent/observe.h"
#include "agent/proposals.h"
#include "agent/safe_defaults.h"
#include "agent_private.h"
#include "pgquorum/agent/known_members.h"
#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/inheritance.h"
#include "pgquorum/agent/policy/provenance.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/trace.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_copy.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/released.h"
#include "pgquorum/raft/state_config.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KNOWN_EVERY_MS = 1000 }; /* the list of members in the data directory is rebuilt at most so often */

static bool setting_is_on(const struct agent *a, const char *key)
{
    return postgresql_flag(a->config->postgresql.settings, a->dynconf.postgresql, key);
}

void agent_use_settings(struct agent *a)
{
    a->settings.use_pg_rewind = setting_is_on(a, "use_pg_rewind");
    a->settings.replace_on_diverged = setting_is_on(a, "remove_data_directory_on_diverged_timelines");
    a->settings.replace_on_rewind_failure = setting_is_on(a, "remove_data_directory_on_rewind_failure");
    a->dynconf.provisional = !a->settings.confirmed;
    agent_note_operator(a);
    a->cfg.postgres.want_settings(a->cfg.postgres.ctx, &a->dynconf);
}

static json_t *agent_bootstrap_config(const struct agent *a)
{
    const json_t *given = json_object_get(a->config->bootstrap, "dcs");
    json_t *dcs = json_is_object(given) ? json_deep_copy(given) : json_object();

    (void)dynconf_expand_new_slots(NULL, dcs);
    return dcs;
}

/* Returns the document as JSON text, and drops the caller's reference to it. */
static char *document_text(json_t *document)
{
    char *text = json_dumps(document, JSON_COMPACT);

    json_decref(document);
    return text;
}

void agent_store_config(struct agent *a, const struct ha_view *v, bool bootstrap)
{
    bool from_data = !bootstrap && a->settings.founding_found;
    bool is_new = bootstrap && !agent_awaits_restored_config(a); /* else the backup's values come first */
    enum command_type type = COMMAND_CONFIG;
    char why_not[REASON_LEN];
    json_auto_t *document = NULL;

    if (v->cluster.config_provisional) {
        agent_store_restored_config(a, v);
        return;
    }
    if (is_new && agent_awaits_safe_defaults(a, v))
        return;
    if (!from_data && a->dynconf.fractional_ttl_ms != 0)
        type = COMMAND_CONFIG_FRACTIONAL;
    if (!dcs_supports(a->cfg.dcs, type, why_not)) {
        if (log_changed(&a->pending[PROPOSAL_CONFIG].said, v->now_ms, 0, why_not))
            log_info(a->cfg.log, "the fractional ttl of bootstrap.dcs waits for every member: %s", why_not);
        return;
    }
    document = from_data ? json_deep_copy(a->dynconf.document) : agent_bootstrap_config(a);
    if (is_new)
        agent_name_new_mode(a, document);
    if (is_new || (!bootstrap && a->dynconf.standby_cluster == NULL))
        add_scope_to_application_name(document);
    (void)agent_propose_config(a, v, type, document,
                               bootstrap ? released_author_prefix(CONFIG_FROM_BOOTSTRAP) : "adoption:");
}

/* Puts a configuration into use. Returns false, with a message, if the text is no JSON object. */
static bool agent_use_dynconf(struct agent *a, const char *text, char *errmsg)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    struct dynconf_history history = state_config_history(s);
    struct dynconf next = {0};
    buf_auto warnings = {.max = 65536};

    history.former_defaults = a->settings.former_defaults;
    if (dynconf_parse_stored(text, &history, &next, &warnings, errmsg) != 0)
        return false;
    dynconf_close(&a->dynconf);
    a->dynconf = next;
    if (next.fractional_ttl_ms != 0 && s->config.version != 0 && !s->fractional_ttl) {
        buf_printf(&warnings,
                   "ttl: %" PRIu32 " is used, because the fraction comes from an earlier release, cluster or mode; "
                   "to use it, set whole seconds and then the fraction again\n",
                   next.ttl_ms / 1000);
    }
    if (warnings.len > 0 && log_changed(&a->settings.warned, agent_now(a), 0, dynconf_warnings_line(&warnings)))
        log_warning(a->cfg.log, "dynamic configuration: %s", buf_cstr(&warnings));
    if (a->dynconf.ttl_ms >= 10000) {
        log_info(a->cfg.log, "ttl is %u s: a lost primary host is replaced after about that time",
                 a->dynconf.ttl_ms / 1000);
    }
    agent_use_settings(a);
    trace_event(a->cfg.trace, "cfg.apply", "\"version\":%" PRIu64, s->config.version);
    return true;
}

bool agent_dynconf_is_stored(const struct agent *agent)
{
    uint64_t version = dcs_state(agent->cfg.dcs)->config.version;

    return version != 0 && version == agent->settings.version;
}

/* A used data directory may become the cluster's, and has to run as before until its primary has decided. */
static bool has_former_defaults(const struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    bool has_data = a->view.pg != NULL && a->view.pg->data == PG_DATA_USED;

    return !s->safe_defaults && (s->config.version != 0 || has_data || a->settings.founding);
}

/* The copy names the default mode once that applies. Its reader, which is a restore, an adoption or Patroni, would take
 * the cluster for an asynchronous one. */
static char *copy_for_data_directory(const struct state *s)
{
    json_auto_t *document = json_from_text(s->config.json);

    if (!s->safe_defaults || document == NULL || mode_is_named(document))
        return strdup(s->config.json);
    mode_name_default(document);
    return json_dumps(document, JSON_COMPACT);
}

void agent_load_dynconf(struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    uint64_t version = s->config.version != 0 ? s->config.version : UINT64_MAX;
    bool former_defaults = has_former_defaults(a);
    char errmsg[ERRMSG_LEN];
    char *text = NULL;

    if (version == a->settings.version && former_defaults == a->settings.former_defaults)
        return;
    a->settings.version = version;
    a->settings.former_defaults = former_defaults;
    if (s->config.version != 0) {
        text = strdup(s->config.json);
        text_replace(&a->settings.copy, copy_for_data_directory(s));
    } else if (a->settings.founding_found) {
        text = json_dumps(a->dynconf.document, JSON_COMPACT);
    } else {
        text = document_text(agent_bootstrap_config(a));
    }
    if (text == NULL)
        return;
    if (!agent_use_dynconf(a, text, errmsg))
        log_error(a->cfg.log, "the dynamic configuration is not usable; the previous one remains: %s", errmsg);
    else if (json_object_get(a->dynconf.invalid, "ttl") == NULL)
        a->settings.usable_version = a->settings.version;
    free(text);
}

/* Chooses the first configuration when the data directory has no usable copy of one. The primary then decides the mode
 * as for any adopted server, with two exceptions. If the local file of `init` or `join` names other voters, this node
 * has been in a cluster before, and the copy was lost, for example by pg_upgrade. And a key such as strict mode in
 * bootstrap.dcs asks for a mode, rather than lying dormant. */
static void agent_found_without_copy(struct agent *a, const char *why_unusable)
{
    bool formed_again = !a->config->raft.auto_bootstrap && a->view.raft.founders_nr > 1;
    bool has_section = json_object_get(a->config->bootstrap, "dcs") != NULL;
    json_auto_t *document = agent_bootstrap_config(a);
    char errmsg[ERRMSG_LEN];

    if (formed_again || dormant_setting(document, NULL) != NULL) {
        text_auto *text = NULL;

        agent_name_new_mode(a, document);
        text = json_dumps(document, JSON_COMPACT);
        a->settings.founding_found = text != NULL && agent_use_dynconf(a, text, errmsg);
    }
    if (why_unusable[0] != '\0') {
        log_warning(a->cfg.log,
                    "patroni.dynamic.json in the data directory is not used, bootstrap.dcs is: "
                    "%s; correct it with `pgquorum edit-config`",
                    why_unusable);
        return;
    }
    log_write(a->cfg.log, formed_again || !has_section ? LOG_LEVEL_WARNING : LOG_LEVEL_INFO,
              "the data directory has no patroni.dynamic.json, so no dynamic configuration is carried over. "
              "Using %s; set the rest with `pgquorum edit-config`",
              has_section ? "bootstrap.dcs" : "the defaults");
}

/* A used data directory that bootstraps the cluster brings its dynamic configuration along. That applies at once,
 * because PostgreSQL must start with these parameters. Its pause is dropped: the pause served to leave the former
 * cluster, and would keep PostgreSQL from starting here. */
void agent_load_founding(struct agent *a)
{
    const struct ha_view *v = &a->view;
    char errmsg[ERRMSG_LEN] = "";

    if (a->settings.founding || !v->raft.ready || v->cluster.initialized || !v->lock.ours ||
        v->cluster.config_version != 0 || v->pg->data != PG_DATA_USED)
        return;
    a->settings.founding = true;
    agent_load_dynconf(a); /* for the former defaults, if the data was found only in this round */
    if (v->pg->dynamic_json == NULL)
        errmsg_set(errmsg, "%s", v->pg->dynamic_errmsg);
    else
        a->settings.founding_found = agent_use_dynconf(a, v->pg->dynamic_json, errmsg);
    a->dynconf.pause = false;
    if (a->settings.founding_found) {
        struct data_origin origin = {.original_gone = a->cfg.own_data};
        json_auto_t *left_out = dynconf_leave_out(a->dynconf.document, origin);

        if (json_object_get(left_out, CLUSTER_VIP_KEY) != NULL)
            log_warning(a->cfg.log, "the virtual IP of patroni.dynamic.json is not used, because this data may be a "
                                    "copy whose original still has that address; `pgquorum vip set` sets one");
        log_info(a->cfg.log, "the first dynamic configuration is that of patroni.dynamic.json in the data "
                             "directory; bootstrap.dcs is not used");
    } else {
        agent_found_without_copy(a, errmsg);
    }
}

/* Until the log has been read to its end, `dynconf` is bootstrap.dcs or an old version. A running server keeps its
 * settings until the cluster's configuration is known, or this node founds the cluster with its own. */
void agent_confirm_dynconf(struct agent *a)
{
    if (a->settings.confirmed || !a->view.raft.ready || (a->view.cluster.config_version == 0 && !a->settings.founding))
        return;
    a->settings.confirmed = true;
    agent_use_settings(a);
}

/* Has the configuration and the list of members copied into the data directory, once the cluster exists and the data
 * belongs to it. A superseded member still records the provenance of its data. */
void agent_want_files(struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct ha_view *v = &a->view;
    /* Until a restore's or upgrade's directory has been taken over, the records in memory describe the former data. */
    bool ours = v->raft.ready && v->cluster.initialized && v->cluster.config_version != 0 &&
                v->pg->data == PG_DATA_USED && v->pg->system_id == v->cluster.system_id &&
                v->pg->order != PG_ORDER_RECLAIM;
    bool superseded = v->raft.superseded && v->pg->data == PG_DATA_USED;
    char provenance[PROVENANCE_LEN], starts[START_RECORD_LEN], inheritance[INHERITANCE_LEN];

    if (ours && s->index != a->settings.known_index && agent_now(a) >= a->settings.known_ms) {
        text_replace(&a->settings.known_members, known_members_text(s, a->config->scope, a->config->namespace_));
        a->settings.known_index = s->index;
        a->settings.known_ms = agent_now(a) + KNOWN_EVERY_MS;
    }
    a->cfg.postgres.want_file(a->cfg.postgres.ctx, PG_FILE_CONFIG, ours ? a->settings.copy : NULL);
    a->cfg.postgres.want_file(a->cfg.postgres.ctx, PG_FILE_MEMBERS, ours ? a->settings.known_members : NULL);
    provenance_text(&a->memory.salvage.provenance, v->name, provenance);
    a->cfg.postgres.want_file(a->cfg.postgres.ctx, PG_FILE_PROVENANCE, ours || superseded ? provenance : NULL);
    hand_start_text(&a->memory.hand_start, v->name, starts);
    a->cfg.postgres.want_file(a->cfg.postgres.ctx, PG_FILE_STARTS, ours ? starts : NULL);
    a->cfg.postgres.want_file(a->cfg.postgres.ctx, PG_FILE_INHERITANCE,
                              ours && inheritance_text(v, inheritance) ? inheritance : NULL);
}
