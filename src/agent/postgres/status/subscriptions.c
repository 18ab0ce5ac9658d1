/* Finds the primary's subscriptions and settings whose commits wait for no standby (pg_facts.subscriptions and
 * local_commits), the subscriptions that a restore has disabled, and the imports that follow a source.
 *
 * This is not in the status query: DROP SUBSCRIPTION locks pg_subscription while it waits for the publisher. */

#include "subscriptions.h"
#include "agent/postgres/pg.h"
#include "pgquorum/agent/followed_import.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/default_mode.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { EVERY_MS = 5000, QUERY_MS = 5000 };

#define WAITS_NOT "('off', 'false', 'no', '0', 'local')" /* values are stored as they were typed */
/* jobs/backup/copy_promote.c marks what it disables. A mark is removed once its subscription is enabled or dropped. */
#define MARKS "pg_shdescription WHERE classoid = 'pg_subscription'::regclass"
#define OLD_MARKS MARKS " AND objoid NOT IN (SELECT oid FROM pg_subscription WHERE NOT subenabled)"
/* The worker of the import `r`, unless it is deaf. An idle one hears from the source each minute. */
#define OF_WORKER(value)                                                                                \
    "(SELECT " value " FROM pg_stat_subscription JOIN pg_stat_activity USING (pid) WHERE subid = s.oid" \
    " AND last_msg_receipt_time > now() - interval '2min' AND received_lsn IS NOT NULL LIMIT 1)"
#define WORKER_COLUMNS \
    OF_WORKER("pid")   \
    " AS worker, " OF_WORKER("received_lsn - '0/0'") " AS received, " OF_WORKER("backend_xid IS NOT NULL") " AS busy"

/* The limit keeps the answer within what a member's status carries. This session overrides the server's
 * synchronous_commit, so that is read from the files. An import counts as a subscription for as long as it has its
 * record, so the standbys know of it before it confirms a row (S321). */
static const char query[] =
    "WITH at_risk AS (SELECT quote_ident(subname) AS name, quote_ident(datname) AS database,"
    "  lower(subsynccommit) AS synchronous_commit FROM pg_subscription JOIN pg_database d ON d.oid = subdbid"
    "  WHERE subenabled AND lower(subsynccommit) IN " WAITS_NOT " AND subname !~ " FOLLOW_PATTERN
    "  UNION ALL SELECT rolname, rolname, 'off' FROM pg_roles WHERE rolname ~ " FOLLOW_PATTERN ")"
    " SELECT (SELECT json_build_object('count', (SELECT count(*) FROM at_risk), 'list', json_agg(listed))"
    "  FROM (SELECT * FROM at_risk ORDER BY database, name LIMIT 32) listed HAVING count(*) > 0),"
    " (SELECT string_agg(scope, ', ' ORDER BY scope <> 'the server', scope) FROM ("
    "  SELECT 'the server' FROM (SELECT setting FROM pg_file_settings"
    "   WHERE lower(name) = 'synchronous_commit' ORDER BY seqno DESC LIMIT 1) f WHERE lower(setting) IN " WAITS_NOT
    "  UNION ALL SELECT coalesce(nullif(concat_ws(' in ', 'role ' || quote_ident(rolname),"
    "   'database ' || quote_ident(datname)), ''), 'all roles') FROM pg_db_role_setting"
    "   LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) c"
    "   WHERE split_part(c, '=', 1) = 'synchronous_commit' AND lower(split_part(c, '=', 2)) IN " WAITS_NOT
    " ) AS scopes(scope)),"
    " (SELECT json_agg(listed) FROM (SELECT quote_ident(subname) AS name, quote_ident(datname) AS database"
    "  FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid"
    "  WHERE NOT subenabled AND subname !~ " FOLLOW_PATTERN " AND s.oid IN (SELECT objoid FROM " MARKS ")"
    "  ORDER BY 2, 1 LIMIT 32) listed),"
    " EXISTS (SELECT FROM " OLD_MARKS "), " SQL_HAS_REMOTE_APPLY ","
    " (SELECT json_agg(listed) FROM (SELECT rolname AS name, record, attended, " WORKER_COLUMNS FOLLOWED_IMPORTS
    "  ORDER BY rolname LIMIT 32) listed)";

/* Takes ownership of `text`, which may be NULL. */
static void set_fact(struct pg *pg, char *text)
{
    const char *before = pg->facts.subscriptions;

    if (text != NULL && pg->sync_mode && !pg->facts.holds_consumers && (before == NULL || strcmp(text, before) != 0)) {
        log_warning(pg->cfg.log, "a subscription commits without waiting for a standby, so a failover can lose its "
                                 "rows in spite of synchronous_mode: `pgquorum doctor` names it and the remedy");
    }
    text_replace(&pg->facts.subscriptions, text);
}

static char *copy_value(const PGresult *res, int column)
{
    char *text = PQgetisnull(res, 0, column) ? NULL : strdup(PQgetvalue(res, 0, column));

    if (text != NULL)
        utf8_sanitize(text, strlen(text));
    return text;
}

static void set_disabled(struct pg *pg, char *text)
{
    text_replace(&pg->facts.disabled_subscriptions, text);
}

/* Takes ownership of `text`, which may be NULL. */
static void set_imports(struct pg *pg, char *text)
{
    json_auto_t *imports = json_from_text(text), *before = json_from_text(pg->facts.imports);

    free(text);
    imports_judge_progress(imports, before);
    text_replace(&pg->facts.imports, json_dumps(imports, JSON_COMPACT));
}

static void answered(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;

    pg->subscriptions.unmark = false;
    if (err == 0 && PQntuples(res) == 1) {
        snprintf(pg->facts.local_commits, sizeof(pg->facts.local_commits), "%s", PQgetvalue(res, 0, 1));
        utf8_sanitize(pg->facts.local_commits, strlen(pg->facts.local_commits));
        set_fact(pg, copy_value(res, 0));
        set_disabled(pg, copy_value(res, 2));
        set_imports(pg, copy_value(res, 5));
        pg->facts.remote_apply = PQgetvalue(res, 0, 4)[0] == 't';
        pg->facts.commits_checked = true;
        pg->subscriptions.unmark = PQgetvalue(res, 0, 3)[0] == 't';
        pg_changed(pg);
    } else {
        pg->subscriptions.asked_lsn = 0; /* the last answer stays until a retry succeeds */
    }
    subscriptions_close(pg);
}

void subscriptions_check(struct pg *pg)
{
    struct subscriptions *s = &pg->subscriptions;

    if (pg->facts.recovery) {
        subscriptions_close(pg);
        set_fact(pg, NULL);
        set_disabled(pg, NULL);
        text_replace(&pg->facts.imports, NULL);
        pg->facts.local_commits[0] = '\0';
        pg->facts.commits_checked = false;
        s->asked_ms = s->asked_lsn = 0;
        return;
    }
    if (s->query.sql != NULL || pg->closing || pg->op.running ||
        (pg->facts.flush_lsn == s->asked_lsn && !s->unmark && pg->facts.imports == NULL) ||
        (s->asked_ms != 0 && pg_now_ms(pg) < s->asked_ms + EVERY_MS))
        return;
    s->asked_ms = pg_now_ms(pg);
    s->asked_lsn = pg->facts.flush_lsn;
    s->query = (struct local_query){
        .text = s->unmark ? "DELETE FROM " OLD_MARKS : query, .timeout_ms = QUERY_MS, .cb = answered, .ctx = pg};
    if (!local_query_run(pg, &s->query, "pgquorum subscriptions",
                         "-c statement_timeout=2000 -c log_min_error_statement=fatal"))
        answered(pg, ERR_NOMEM, NULL);
}

void subscriptions_close(struct pg *pg)
{
    local_query_close(&pg->subscriptions.query);
}
