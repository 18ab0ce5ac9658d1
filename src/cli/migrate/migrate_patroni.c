/* Reads the members and the dynamic configuration from Patroni's REST API for `migrate`, and checks that pgquorum can
 * take that cluster over. */

#include "cli/config/validate.h"
#include "cli/internal.h"
#include "migrate.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/dynconf.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>

static json_t *ask(struct migration *m, const char *base, const char *path)
{
    call_auto call = {0};
    bool answered = cli_call(m->cli, base, "GET", path, NULL, CLI_CALL_MS, &call);
    json_auto_t *answer = answered && call.status == 200 ? json_loads(buf_cstr(&call.answer), 0, NULL) : NULL;

    if (json_is_object(answer))
        return json_incref(answer);
    if (answered) {
        finding_error(&m->findings, "%s%s answers with status %d and no usable document; see Patroni's log", base, path,
                      call.status);
    } else {
        finding_error(&m->findings, "Patroni does not answer at %s%s: %s; run this command while Patroni runs here",
                      base, path, call.errmsg);
    }
    return NULL;
}

static bool check_identity(struct migration *m, const char *base)
{
    document_auto struct api_status status = api_status_take(ask(m, base, "/patroni"));
    const char *scope = status.patroni.scope;
    const char *site = status.site, *own_site = m->cli->config->site;

    if (!status.present)
        return false;
    if (status.pgquorum.present) {
        finding_error(&m->findings, "pgquorum already runs at %s", base);
    } else if (strcmp(scope, m->cli->config->scope) != 0) {
        finding_error(&m->findings, "%s serves the cluster '%s', but the file is for '%s'", base, scope,
                      m->cli->config->scope);
    } else if (site[0] != '\0' && (own_site == NULL || strcmp(site, own_site) != 0)) {
        finding_error(&m->findings, "Patroni runs in a site that the file does not name; write `site: %s` into it",
                      site);
    }
    return m->findings.errors == 0;
}

static bool read_members(struct migration *m, const char *base)
{
    m->cluster = api_cluster_take(ask(m, base, "/cluster"));
    if (!m->cluster.present)
        return false;
    EACH_OF(m->cluster.members, m->cluster.members_nr, member) {
        const char *name = member->name;

        if (strcmp(name, m->cli->config->name) == 0)
            m->self = member;
        if (member_is_leader(member))
            m->leader = member;
        if (name[0] == '\0' || !config_name_valid(name))
            finding_error(&m->findings, "the member name '%s' is too long or has a slash; rename it first", name);
    }
    if (m->cluster.members_nr > MEMBERS_MAX)
        finding_error(&m->findings, "the cluster has more than %d members", MEMBERS_MAX);
    if (m->self == NULL)
        finding_error(&m->findings, "Patroni lists no member named %s", m->cli->config->name);
    if (m->leader == NULL)
        finding_error(&m->findings, "the cluster has no leader; repair it under Patroni first");
    return m->findings.errors == 0;
}

static bool read_config(struct migration *m, const char *base)
{
    json_auto_t *config = ask(m, base, "/config");
    char errmsg[ERRMSG_LEN] = "out of memory";
    text_auto *text = NULL;

    if (config == NULL)
        return false;
    (void)json_object_del(config, "pause");
    text = json_dumps(config, JSON_COMPACT);
    if (text == NULL || dynconf_parse(text, strlen(text), &m->dynconf, NULL, errmsg) != 0)
        finding_error(&m->findings, "dynamic configuration: %s; correct it with `patronictl edit-config`", errmsg);
    /* The agent cannot tell Patroni's patroni.dynamic.json from that of a release which ignored such an entry. */
    if (dynconf_expand_new_slots(NULL, config)) {
        finding_error(&m->findings, "dynamic configuration: a slot with a value such as 0 would be dropped; write "
                                    "{type: physical} instead with `patronictl edit-config`");
    }
    return m->findings.errors == 0;
}

bool migrate_read_patroni(struct migration *m)
{
    char base[URL_LEN];

    if (!cluster_own_base(m->cli, base))
        return finding_error(&m->findings, "restapi.listen is missing, so Patroni cannot be asked");
    return check_identity(m, base) && read_members(m, base) && read_config(m, base);
}

static void check_member(struct migration *m, const struct api_member *member)
{
    const char *name = member->name, *state = member->state_text;

    if (!member_is_up(member))
        finding_error(&m->findings, "%s is '%s'; repair or remove it under Patroni first", name, state);
    if (member->pending_restart)
        finding_warning(&m->findings, "%s has a pending restart, which stays pending", name);
    if (member->scheduled_restart.present)
        finding_warning(&m->findings, "the scheduled restart of %s is not carried over", name);
}

/* The agent prefers patroni.dynamic.json to bootstrap.dcs, so that file must have Patroni's current settings. */
static void check_saved_config(struct migration *m, const struct config *config)
{
    char path[PATH_MAX];
    json_auto_t *saved = NULL;

    snprintf(path, sizeof(path), "%s/patroni.dynamic.json", config->postgresql.data_dir);
    saved = json_load_file(path, 0, NULL);
    if (saved == NULL)
        saved = json_deep_copy(json_object_get(config->bootstrap, "dcs"));
    (void)json_object_del(saved, "pause");
    if (!json_equal(saved, m->dynconf.document)) {
        finding_error(&m->findings,
                      "the cluster would start with other settings than Patroni's: %s is out of date, or missing "
                      "while bootstrap.dcs is; wait for Patroni to write it, or delete it and use --force",
                      path);
    }
}

void migrate_check_patroni(struct migration *m, const struct config *config)
{
    size_t voters = config->raft.partner_addrs.n + config->raft.voter;

    EACH_OF(m->cluster.members, m->cluster.members_nr, member)
        check_member(m, member);
    if (m->cluster.scheduled_switchover.present)
        finding_warning(&m->findings, "the scheduled switchover is not carried over");
    if (m->self == m->leader)
        check_saved_config(m, config);
    if (voters == 2) {
        finding_warning(&m->findings, "with two voters, losing either host stops writes; name a third host with "
                                      "--witness HOST:PORT and --force");
    }
    if (m->dynconf.failsafe_mode)
        finding_warning(&m->findings, "failsafe_mode has no effect where the database hosts vote");
}
