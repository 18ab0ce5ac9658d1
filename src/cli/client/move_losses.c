#include "move_losses.h"

#include "cli/client/login.h"
#include "cli/client/superuser.h"
#include "cli/terminal/controls.h"
#include "cli/wait.h"
#include "pgquorum/base/databases.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    INSPECTION_MS = 5000,
    POLL_MS = 10,
    NEW_SLOT_MS = 45000,
    SLOTS_POLL_MS = 500,
    DATABASES_NAMED_MAX = 10,
};

#define NOT_INSPECTED "a change of the primary empties any unlogged tables. Not every database was inspected for them."

/* The databases that are worth a login. Only an unlogged table has an empty init fork: that of an index or a sequence
 * has a page. So the names and sizes of the files tell where one has rows. */
static const char databases_sql[] =
    "WITH spaces (path) AS MATERIALIZED (SELECT 'base' UNION ALL"
    "  SELECT format('pg_tblspc/%s/PG_%s_%s', oid, current_setting('server_version_num')::int / 10000,"
    "   catalog_version_no) FROM pg_tablespace, pg_control_system())"
    " SELECT datname FROM pg_database d WHERE " DATABASE_IS_ORDINARY " AND EXISTS ("
    "  SELECT FROM spaces, concat(path, '/', d.oid, '/') dir, pg_ls_dir(dir, true, false) name"
    "  WHERE CASE WHEN right(name, 5) = '_init' THEN (pg_stat_file(dir || name, true)).size = 0"
    "   AND (pg_stat_file(dir || left(name, -5), true)).size > 0 END)"
    " ORDER BY oid";

/* It reads the size of each file, which takes no lock on the table. The largest tables come first. */
static const char unlogged_sql[] =
    "SELECT count(*), array_to_string((array_agg(name ORDER BY size DESC, name))[:3], ', ') FROM"
    " (SELECT oid::regclass::text AS name, (pg_stat_file(pg_relation_filepath(oid), true)).size FROM pg_class"
    "  WHERE relpersistence = 'u' AND relkind = 'r' OFFSET 0) AS tables WHERE size > 0";

static bool can_move(const struct cluster *c)
{
    const struct api_member *leader = cluster_leader(c);

    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (member != leader && member_may_lead(member))
            return leader != NULL && !member_in_role(leader, API_STANDBY_LEADER);
    }
    return false;
}

/* Conditions of GET /slots in which a member has no usable copy. The first ones pass within seconds. */
static const char *const passing[] = {"new", "absent", "waits_for_restart", "unproven", "idle", NULL};
static const char *const lasting[] = {"restart_deferred", "needs_restart", "wal_missing", NULL};
static const char *const without_spare[] = {"needs_restart", NULL};

/* Returns a running member on which the slot is in one of these conditions, or NULL. */
static const char *member_in(const struct cluster *c, const json_t *slot, const char *const *conditions)
{
    EACH_OF(c->api.members, c->api.members_nr, member) {
        const json_t *on = json_object_get(json_object_get(slot, "members"), member->name);
        bool runs = member == cluster_leader(c) || member->state == API_STREAMING;

        if (runs && starts_with_any(member_text(on, "condition"), conditions))
            return member->name;
    }
    return NULL;
}

/* The standbys restart in turn. While one does, the other reports that no standby could stand in for it. */
static bool restarts_take_turns(const struct cluster *c)
{
    unsigned standbys = 0;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        bool active =
            member->state == API_STREAMING || member->state == API_RESTARTING || member->state == API_STARTING;

        standbys += !member_is_leader(member) && active;
    }
    return standbys > 1;
}

static bool protection_is_near(const struct cluster *c, const json_t *answer)
{
    bool in_turn = restarts_take_turns(c);

    EACH_PAIR(json_object_get(answer, "undeclared"), name, slot) {
        if (member_in(c, slot, passing) != NULL)
            return true;
    }
    EACH_PAIR(json_object_get(answer, "slots"), name, slot) {
        bool awaits_turn = in_turn && member_in(c, slot, without_spare) != NULL;

        if (member_flag(slot, "automatic") && (awaits_turn || member_in(c, slot, passing) != NULL))
            return true;
    }
    return false;
}

static void warn_of_slots(const struct cli *cli, const struct cluster *c, bool waits)
{
    struct wait wait = wait_begin(cli, "the standbys to copy a new replication slot", NEW_SLOT_MS, SLOTS_POLL_MS);
    json_auto_t *answer = NULL;

    fflush(cli->io.out);
    do {
        json_replace(&answer, cli_get_json(cli, c->base, "/slots"));
    } while (waits && protection_is_near(c, answer) && wait_again(&wait));
    EACH_PAIR(json_object_get(answer, "slots"), name, slot) {
        const char *member = member_in(c, slot, lasting);

        if (member == NULL)
            member = member_in(c, slot, passing);
        if (member_flag(slot, "automatic") && member != NULL) {
            cli_warn(cli,
                     "a change of the primary to %s loses the replication slot %s, of which that member has no copy "
                     "yet. `pgquorum slots` shows why.",
                     member, name);
        }
    }
    EACH_PAIR(json_object_get(answer, "undeclared"), name, slot) {
        if (!member_flag(slot, "at_risk"))
            continue;
        cli_warn(cli,
                 "a change of the primary loses the replication slot %s, which is not permanent. `pgquorum doctor` "
                 "shows the command that keeps it.",
                 name);
    }
}

/* Writes each warning to `fd`, with a zero byte at its end. Returns whether every database has answered. */
static bool find_tables(const struct cli *cli, const struct api_member *leader, int fd)
{
    conn_auto *conn = connect_as(cli->config, (struct login){.member = leader});
    result_auto *databases = sql_try(conn, SQL_WORDS(databases_sql));
    bool complete = result_ok(databases);
    unsigned found = 0;

    for (int i = 0; i < PQntuples(databases); i++) {
        const char *name = result_text(databases, i, 0);
        conn_auto *session = connect_as(cli->config, (struct login){.member = leader, .database = name});
        result_auto *tables = sql_try(session, SQL_WORDS(unlogged_sql));
        uint64_t count = result_number(tables, 0, 0);

        complete = complete && result_ok(tables);
        if (count == 0)
            continue;
        if (found++ == DATABASES_NAMED_MAX) {
            dprintf(fd, "more databases have such tables.%c", '\0');
            return true;
        }
        dprintf(fd, "a change of the primary empties %" PRIu64 " unlogged table%s in database %s: %s%s%c", count,
                count > 1 ? "s" : "", SQL_SHOWN(name), SQL_SHOWN(result_text(tables, 0, 1)), count > 3 ? ", ..." : "",
                '\0');
    }
    return complete;
}

/* The logins run in a child process. It can be ended at the deadline whatever it waits for, and it can become the
 * agent's user, while `reboot` must stay root. */
static bool inspect_tables(const struct cli *cli, const struct api_member *leader, int fd)
{
    struct wait wait = wait_begin(cli, NULL, INSPECTION_MS, POLL_MS);
    int status = 0;
    pid_t child;

    fflush(NULL);
    child = fork();
    if (child < 0)
        return false;
    if (child == 0) {
        bool complete = become_agent_user(cli) == 0 && find_tables(cli, leader, fd);

        fflush(cli->io.err);
        _exit(complete ? 0 : 1);
    }
    do {
        if (waitpid(child, &status, WNOHANG) == child)
            return WIFEXITED(status) && WEXITSTATUS(status) == 0;
    } while (wait_again(&wait));
    kill(child, SIGKILL);
    waitpid(child, NULL, 0);
    return false;
}

/* Returns whether the inspection is complete, and sets *ret_found if it has warned of a table. */
static bool warn_of_tables(const struct cli *cli, const struct api_member *leader, bool *ret_found)
{
    FILE *found = fdopen(memfd_create("unlogged tables", MFD_CLOEXEC), "r");
    char *line = NULL;
    size_t size = 0;
    bool complete;

    if (found == NULL)
        return false;
    complete = inspect_tables(cli, leader, fileno(found));
    rewind(found);
    while (getdelim(&line, &size, '\0', found) > 0) {
        cli_warn(cli, "%s", line);
        *ret_found = true;
    }
    free(line);
    fclose(found);
    return complete;
}

/* Without an inspection the note would come every time, so only a person gets it: scripts may read both streams. */
static bool warn(const struct cli *cli, const struct cluster *c, bool planned)
{
    bool inspects = planned && superuser_known(cli), found = false, complete;

    if (!can_move(c))
        return false;
    warn_of_slots(cli, c, planned);
    complete = inspects && warn_of_tables(cli, cluster_leader(c), &found);
    if (!complete && (inspects || cli->terminal)) {
        fputs("Note: " NOT_INSPECTED "\n", cli->io.err);
        result_warn(cli, NOT_INSPECTED);
    }
    return found || !complete;
}

bool move_losses_warn(const struct cli *cli, const struct cluster *c)
{
    return warn(cli, c, true);
}

void move_losses_warn_of_slots(const struct cli *cli, const struct cluster *c)
{
    if (can_move(c))
        warn_of_slots(cli, c, true);
}

void move_losses_warn_at_once(const struct cli *cli, const struct cluster *c)
{
    warn(cli, c, false);
}
