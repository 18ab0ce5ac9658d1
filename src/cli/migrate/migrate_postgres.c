/* The checks of `migrate` against PostgreSQL. They try the agent's logins, and compare the local server's files with
 * those that the agent would write, so that no setting changes unnoticed. */

#include "migrate.h"

#include "cli/client/login.h"
#include "cli/config/validate.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/config/member_login.h"
#include "pgquorum/pgdata/adopted.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/pgdata/pgparse.h"

#include <libpq-fe.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- logins ---- */

void migrate_passfile(const struct config *config, char ret[CLI_TEXT_LEN])
{
    char path[PATH_MAX];
    PQconninfoOption *options;
    struct adopted found;

    ret[0] = '\0';
    snprintf(path, sizeof(path), "%s/%s.conf", config->postgresql.config_dir, config->postgresql.config_base_name);
    adopted_read(config->postgresql.data_dir, path, &found);
    options = PQconninfoParse(found.conninfo, NULL);
    for (const PQconninfoOption *option = options; option != NULL && option->keyword != NULL; option++) {
        if (strcmp(option->keyword, "passfile") == 0 && option->val != NULL)
            snprintf(ret, CLI_TEXT_LEN, "%s", option->val);
    }
    PQconninfoFree(options);
}

/* Any member may become this one's upstream. */
static void check_logins(struct migration *m, const struct config *config, const struct api_member *member)
{
    const struct config_postgresql *pg = &config->postgresql;
    const char *name = member->name, *host = member->host;
    PGconn *conn;

    if (member == m->self || host[0] == '\0')
        return;
    conn = connect_as(config, (struct login){.role = &pg->replication, .member = member});
    if (PQstatus(conn) != CONNECTION_OK) {
        finding_error(&m->findings, "postgresql.authentication.replication cannot log in to %s from here: %s", name,
                      login_error(SQL_ERROR(conn)));
    }
    PQfinish(conn);
    if (!postgresql_flag(pg->settings, m->dynconf.postgresql, "use_pg_rewind"))
        return;
    conn = connect_as(config, (struct login){.role = &pg->rewind, .member = member});
    if (PQstatus(conn) != CONNECTION_OK) {
        finding_warning(&m->findings, "pg_rewind from %s would fail, because %s cannot log in there: %s", name,
                        pg->rewind.username, login_error(SQL_ERROR(conn)));
    }
    PQfinish(conn);
}

/* The two columns of a query as an object. NULL after an error. */
static json_t *query_pairs(struct migration *m, PGconn *conn, const char *sql)
{
    result_auto *result = PQexec(conn, sql);
    json_t *pairs = NULL;

    if (PQresultStatus(result) == PGRES_TUPLES_OK)
        pairs = json_object();
    else
        finding_error(&m->findings, "cannot inspect the local PostgreSQL: %s", login_error(SQL_ERROR(conn)));
    for (int i = 0; i < PQntuples(result); i++)
        json_object_set_new_nocheck(pairs, PQgetvalue(result, i, 0), json_string_nocheck(PQgetvalue(result, i, 1)));
    return pairs;
}

/* ---- postgresql.conf ---- */

/* Both managers derive these from the state of the cluster. */
static bool is_managed(const char *name, const struct migration *m)
{
    if (strcmp(name, "synchronous_standby_names") == 0)
        return mode_is_named(m->dynconf.document) && m->dynconf.sync_mode != SYNC_OFF;
    if (strcmp(name, "hot_standby_feedback") == 0)
        return json_object_size(m->dynconf.slots) > 0;
    if (strcmp(name, "synchronized_standby_slots") == 0)
        return m->dynconf.manages_awaited_slots;
    return strncmp(name, "primary_", strlen("primary_")) == 0 ||
           ANY_OF(access_files, ACCESS_FILES, file, strcmp(name, file->parameter) == 0) ||
           strncmp(name, "recovery_target", strlen("recovery_target")) == 0 || pgconf_is_custom(name);
}

static bool same_value(const char *name, const json_t *a, const json_t *b)
{
    bool truth_a, truth_b;

    if (value_parse_bool(a, &truth_a) && value_parse_bool(b, &truth_b))
        return truth_a == truth_b;
    if (strcmp(name, "wal_level") == 0) /* replica has older names */
        return (strcmp(json_string_value(a), "logical") == 0) == (strcmp(json_string_value(b), "logical") == 0);
    return json_equal(a, b);
}

/* The warnings show no values, because a parameter that is a command may hold a secret. */
static void compare_parameters(struct migration *m, json_t *found, json_t *wanted, const json_t *defaults)
{
    static const char advice[] = "put the value that you want into Patroni's configuration, reload it and use --force";

    EACH_PAIR(wanted, name, value) {
        const json_t *old = json_object_get(found, name);
        bool same = old != NULL ? same_value(name, old, value) : json_equal(value, json_object_get(defaults, name));

        if (!same && !is_managed(name, m)) {
            finding_warning(&m->findings, "%s would change, because postgresql.conf has another value; %s", name,
                            advice);
        }
    }
    EACH_PAIR(found, name, value) {
        if (json_object_get(wanted, name) == NULL && !is_managed(name, m) && json_string_length(value) > 0)
            finding_warning(&m->findings, "%s would be removed from postgresql.conf; %s", name, advice);
    }
}

static void check_parameters(struct migration *m, PGconn *conn, struct pgconf_in in)
{
    json_auto_t *found = query_pairs(m, conn,
                                     "SELECT lower(name), setting FROM pg_file_settings WHERE name IS NOT NULL AND"
                                     " sourcefile = current_setting('config_file') ORDER BY seqno");
    json_auto_t *wanted = pgconf_parameters(&in, NULL), *recovery = pgconf_recovery(&in), *defaults = NULL;

    EACH_PAIR(recovery, name, value) {
        if (in.standby || json_object_get(found, name) != NULL) /* a primary does not use them */
            json_object_set(wanted, name, value);
    }
    in.local = in.dynamic = NULL;
    defaults = pgconf_parameters(&in, NULL);
    if (found != NULL)
        compare_parameters(m, found, wanted, defaults);
}

/* ---- the access_files ---- */

/* Appends the rules of a text, without comments and with single spaces. */
static void append_rules(struct buf *out, const char *text)
{
    text += strspn(text, " \t\r\n");
    while (*text != '\0') {
        size_t len = strcspn(text, *text == '#' ? "\n" : " \t\r\n#");

        if (*text != '#')
            buf_printf(out, "%.*s ", (int)len, text);
        text += len;
        text += strspn(text, " \t\r\n");
    }
}

/* Patroni leaves an edit in the file until its own list changes. The agent overwrites it at once. */
static void check_rules(struct migration *m, const struct config *config, const struct pgconf_in *in, const char *key)
{
    char role_key[NAME_LEN], path[PATH_MAX], *line = NULL;
    buf_auto listed = {.max = 4 << 20}, wanted = {.max = 4 << 20}, found = {.max = 4 << 20};
    const json_t *list;
    size_t size = 0;
    FILE *file;

    snprintf(role_key, sizeof(role_key), "%s_%s", key, pgconf_role(in));
    list = pgconf_setting(in->local, in->dynamic, role_key);
    if (list == NULL)
        list = pgconf_setting(in->local, in->dynamic, key);
    snprintf(path, sizeof(path), "%s/%s.conf", config->postgresql.config_dir, key);
    file = json_array_size(list) > 0 ? fopen(path, "re") : NULL;
    if (file == NULL)
        return;
    pgconf_plain_lines(list, &listed);
    append_rules(&wanted, buf_cstr(&listed));
    while (getline(&line, &size, file) > 0)
        append_rules(&found, line);
    if (strcmp(buf_cstr(&wanted), buf_cstr(&found)) != 0) {
        finding_error(&m->findings,
                      "%s differs from postgresql.%s and would be overwritten; put its rules into Patroni's "
                      "configuration, reload it and use --force",
                      path, key);
    }
    free(line);
    fclose(file);
}

static void check_files(struct migration *m, const struct config *config, PGconn *conn, bool standby)
{
    char listen[ADDR_LEN] = "";
    struct pgconf_in in = {.local = config->postgresql.settings,
                           .dynamic = m->dynconf.postgresql,
                           .standby_cluster = m->dynconf.standby_cluster,
                           .major = (unsigned)PQserverVersion(conn) / 10000,
                           .scope = config->scope,
                           .listen_addresses = listen,
                           .standby = standby,
                           .remote = standby && m->self == m->leader};
    json_auto_t *parameters = NULL;

    (void)config_split_address(config->postgresql.listen, 5432, listen, sizeof(listen), &in.port);
    check_parameters(m, conn, in);
    parameters = pgconf_parameters(&in, NULL);
    EACH_OF(access_files, ACCESS_FILES, file) {
        if (in.major >= file->since && json_object_get(parameters, file->parameter) == NULL)
            check_rules(m, config, &in, file->setting);
    }
}

/* ---- replication ---- */

static void check_slots(struct migration *m, const struct config *config, PGconn *conn, bool standby)
{
    json_auto_t *slots = query_pairs(m, conn, "SELECT slot_name, slot_type FROM pg_replication_slots");
    bool copies = standby && !config->tags.nofailover && m->dynconf.use_slots && PQserverVersion(conn) < PG_SYNCS_SLOTS;

    EACH_PAIR(m->dynconf.slots, name, slot) {
        if (copies && slots != NULL && member_is(slot, "type", "logical") && json_object_get(slots, name) == NULL) {
            finding_warning(&m->findings,
                            "this standby has no copy of the logical slot %s, so pgquorum would restart it once; wait "
                            "until Patroni has copied the slot",
                            name);
        }
    }
}

/* Without a named mode, the primary's agent would store `off` for such a cluster (agent/safe_defaults.h). A standby has
 * the same settings, as a rule. If `conn` is NULL, only the configuration is judged. */
static bool check_mode(struct migration *m, const struct config *config, PGconn *conn)
{
    static const char query[] = "SELECT current_setting('synchronous_standby_names'), " SQL_HAS_REMOTE_APPLY;
    result_auto *facts = sql_try(conn, SQL_WORDS(query));
    json_auto_t *tags = json_array();
    struct server_replication server = {.standby_tags = tags};
    const char *conflict;

    EACH_OF(m->cluster.members, m->cluster.members_nr, member) {
        json_t *own = member->tags.whole;

        if (member != m->leader)
            json_array_append(tags, own != NULL ? own : json_null());
    }
    if (m->dynconf.standby_cluster == NULL) {
        server.own_names = result_text(facts, 0, 0)[0] != '\0';
        server.remote_apply = result_flag(facts, 0, 1);
    }
    conflict = default_mode_conflict(m->dynconf.document, config->postgresql.settings, server);
    if (conflict == NULL)
        return true;
    return finding_error(&m->findings,
                         "Patroni's configuration does not set synchronous_mode, and you must choose one, because %s. "
                         "Run `patronictl edit-config -s synchronous_mode=on`, so that a failover loses no "
                         "acknowledged commit. With `off` instead, your settings stay as they are, and a failover can "
                         "lose commits, as it can now. Then repeat this command",
                         conflict);
}

bool migrate_check_mode(struct migration *m)
{
    const struct config *patroni = m->cli->config;
    conn_auto *conn = connect_locally(patroni, &patroni->postgresql.superuser);

    return check_mode(m, patroni, conn);
}

static void check_server(struct migration *m, const struct config *config, PGconn *conn)
{
    json_auto_t *facts = query_pairs(m, conn,
                                     "VALUES ('superuser', current_setting('is_superuser')),"
                                     " ('standby', pg_is_in_recovery()::text),"
                                     " ('receiver', (SELECT status FROM pg_stat_wal_receiver))");
    bool standby = member_is(facts, "standby", "true");

    if (facts == NULL)
        return;
    if (!member_is(facts, "superuser", "on")) {
        finding_error(&m->findings, "postgresql.authentication.superuser is not a superuser");
        return;
    }
    if (m->self != m->leader && !standby)
        finding_error(&m->findings, "this server is a second primary; repair it under Patroni first");
    else if (m->self != m->leader && !config->tags.nostream && !member_is(facts, "receiver", "streaming"))
        finding_error(&m->findings, "this standby does not stream; repair it under Patroni first");
    check_files(m, config, conn, standby);
    check_slots(m, config, conn, standby);
    if (check_mode(m, config, conn) && !mode_is_named(m->dynconf.document)) {
        cli_say(m->cli, "Patroni's configuration does not set synchronous_mode. " TEXT_DEFAULT_MODE
                        "; set that with `patronictl edit-config`, and use --force.");
    }
}

void migrate_check_postgres(struct migration *m, const struct config *config)
{
    PGconn *conn = connect_locally(config, &config->postgresql.superuser);

    if (PQstatus(conn) != CONNECTION_OK) {
        finding_error(&m->findings, "postgresql.authentication.superuser cannot log in to the local server: %s",
                      login_error(SQL_ERROR(conn)));
    } else if (PQserverVersion(conn) < PG_OLDEST_MAJOR * 10000) {
        finding_error(&m->findings, "pgquorum needs PostgreSQL %d or newer", PG_OLDEST_MAJOR);
    } else {
        check_server(m, config, conn);
    }
    PQfinish(conn);
    EACH_OF(m->cluster.members, m->cluster.members_nr, member)
        check_logins(m, config, member);
}
