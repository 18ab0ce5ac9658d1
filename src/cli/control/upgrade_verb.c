/* `pgquorum upgrade` (docs/upgrade/major.md). It chooses the keeper, the standby that keeps the old version for a
 * rollback, and asks for confirmations. The cluster does the work (agent/procedures/upgrade.h). */

#include "cli/internal.h"
#include "jobs/backup/copy.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <assert.h>
#include <stdlib.h>

struct upgrade {
    struct cli *cli;
    struct cluster cluster;
    struct api_procedure procedure; /* the newest upgrade, if it is present */
};

static struct upgrade_arguments given(const struct upgrade *u)
{
    return upgrade_arguments_of(u->procedure.arguments);
}

static struct upgrade_data data(const struct upgrade *u)
{
    return upgrade_data_of(u->procedure.data);
}

static unsigned old_major(const struct upgrade *u)
{
    return (unsigned)data(u).from;
}

static unsigned new_major(const struct upgrade *u)
{
    return (unsigned)given(u).to;
}

static const char *keeper(const struct upgrade *u)
{
    return given(u).keeper;
}

static bool is_open(const struct upgrade *u)
{
    return procedure_is_open(&u->procedure);
}

static bool is_at(const struct upgrade *u, enum step_id step)
{
    return same_text(u->procedure.step, step_name(step));
}

static const json_t *transition(const struct upgrade *u)
{
    return json_object_get(u->cluster.state, "transition");
}

static bool on_new_version(const struct upgrade *u)
{
    return member_is(transition(u), "kind", PROCEDURE_UPGRADE) && member_is(transition(u), "phase", "trial");
}

static bool rolling_back(const struct upgrade *u)
{
    return member_is(transition(u), "phase", "rolling_back");
}

static int refresh(struct upgrade *u)
{
    return procedure_refresh(u->cli, &u->cluster, PROCEDURE_UPGRADE, &u->procedure);
}

static bool confirmed(const struct upgrade *u, const char *question)
{
    bool yes = cli_flag(u->cli, "yes") || cli_flag(u->cli, "force");

    return yes || (prompt_confirm(u->cli, &yes, "%s", question) == 0 && yes);
}

/* ---- status and requests ---- */

static int status(struct upgrade *u)
{
    enum format format;

    if (format_get(u->cli, &format) != 0)
        return 2;
    if (format == FORMAT_JSON || format == FORMAT_YAML) {
        objects_print(u->cli->io.out, format, u->procedure.present ? api_procedure_json(&u->procedure) : json_object());
    } else if (u->procedure.state == API_PROCEDURE_RUNNING) {
        cli_say(u->cli, "An upgrade to PostgreSQL %u is in progress; follow it: pgquorum procedure attach",
                new_major(u));
    } else if (is_open(u) && is_at(u, UPGRADE_READY)) {
        cli_say(u->cli,
                "An upgrade to PostgreSQL %u was checked but not confirmed; start it again, or: pgquorum "
                "upgrade cancel",
                new_major(u));
    } else if (is_open(u) && keeper_is_lost(u->cli, &u->cluster)) {
        cli_say(u->cli, "Bring its disk back, or: pgquorum upgrade finish");
    } else if (rolling_back(u)) {
        cli_say(u->cli,
                "%s keeps PostgreSQL %u until a third member has taken a base backup, or until: pgquorum upgrade finish"
                "\nIf the primary is lost for good before that: pgquorum upgrade cancel",
                member_text(transition(u), "keeper"), new_major(u));
    } else if (!on_new_version(u)) {
        cli_say(u->cli, data(u).stanza_due
                            ? "The upgrade ends when pgBackRest's stanza has moved; see `pgquorum doctor`."
                            : "No upgrade is in progress.");
    } else if (keeper(u)[0] != '\0') {
        cli_say(u->cli,
                "The cluster runs PostgreSQL %u; %s keeps %u, and is not a standby meanwhile.\n"
                "When you are sure: pgquorum upgrade finish. To go back: pgquorum upgrade rollback",
                new_major(u), keeper(u), old_major(u));
    } else {
        cli_say(u->cli, "The cluster runs PostgreSQL %u. Members on the old version wait for: pgquorum upgrade finish",
                new_major(u));
    }
    return 0;
}

static int request(struct upgrade *u, enum procedure_request what)
{
    if (procedure_steer(u->cli, &u->cluster, &u->procedure, request_name(what)) != 0 || refresh(u) != 0)
        return 1;
    if (data(u).refused || (u->procedure.state == API_PROCEDURE_RUNNING && !is_at(u, UPGRADE_TRIAL)))
        return cli_error(u->cli, "the upgrade has not completed this step; see `pgquorum upgrade status`");
    if (data(u).stanza_due) {
        return cli_error(u->cli, "the version has changed, but pgBackRest's stanza has not, so archiving fails; the "
                                 "primary's log says why, and pgquorum tries again until it works");
    }
    return 0;
}

static int cancel(struct upgrade *u)
{
    if (!rolling_back(u))
        return request(u, CANCEL_REQUEST);
    cli_say(u->cli,
            "Canceling the rollback DISCARDS all that was committed since then. %s becomes the primary, with "
            "PostgreSQL %u.\nA subscription that you have enabled since then resumes WITHOUT the rows that it "
            "has received meanwhile; copy its tables again.",
            member_text(transition(u), "keeper"), new_major(u));
    if (!confirmed(u, "Cancel the rollback?"))
        return cli_error(u->cli, "not confirmed; see `pgquorum upgrade status`");
    return request(u, REDO_REQUEST) != 0 ? 1 : status(u);
}

static int finish(struct upgrade *u)
{
    bool back = rolling_back(u);

    if (!on_new_version(u) && !back)
        return cli_error(u->cli, "the upgrade is not committed; see `pgquorum upgrade status`");
    cli_say(u->cli, "Finishing DISCARDS the data of PostgreSQL %u. The %s.", back ? new_major(u) : old_major(u),
            back ? "rollback can then no longer be canceled" : "upgrade can then no longer be rolled back");
    if (!confirmed(u, "Finish?"))
        return cli_error(u->cli, "not confirmed; see `pgquorum upgrade status`");
    if (request(u, FINISH_REQUEST) != 0)
        return 1;
    if (back)
        return status(u);
    cli_say(u->cli,
            "The upgrade to PostgreSQL %u is finished. Keep the packages of %u until `pgquorum list` shows "
            "every member streaming. Backups of the Raft state from before the upgrade are obsolete.",
            new_major(u), old_major(u));
    return 0;
}

static int rollback(struct upgrade *u)
{
    char time[COPY_TIME_LEN];

    if (!on_new_version(u) || keeper(u)[0] == '\0')
        return cli_error(u->cli, "the upgrade is not committed, or no member has kept the old version");
    cli_say(u->cli,
            "Rolling back DISCARDS all that was committed on PostgreSQL %u, since %s, and empties unlogged tables.\n"
            "Subscriptions stay disabled, and consumers of replication slots must start over.\n"
            "%s becomes the primary. Until another member has taken a base backup, new commits have only ONE COPY,\n"
            "also in synchronous mode; with synchronous_mode_strict they wait that long.",
            new_major(u), copy_time_text(data(u).committed_us, time), keeper(u));
    if (!confirmed(u, "Roll back?"))
        return cli_error(u->cli, "not confirmed; see `pgquorum upgrade status`");
    if (request(u, ROLLBACK_REQUEST) != 0)
        return 1;
    if (on_new_version(u))
        return cli_error(u->cli, "the rollback has failed, and the cluster stays on PostgreSQL %u", new_major(u));
    cli_say(u->cli, "The cluster runs PostgreSQL %u again.", old_major(u));
    return rolling_back(u) ? status(u) : 0;
}

/* ---- the start ---- */

static bool can_follow(const struct api_member *member)
{
    return member_is_ready(member) && !member->replay_held;
}

/* Counts the standbys that may lead, except this one, and that could confirm the new version's commits. */
static unsigned other_standbys(const struct upgrade *u, const char *name)
{
    unsigned n = 0;

    EACH_OF(u->cluster.api.members, u->cluster.api.members_nr, member) {
        n += can_follow(member) && !member->tags.nosync && !same_text(member->name, name) &&
             !member_in_standby_site(&u->cluster.api, member);
    }
    return n;
}

/* Chooses the last standby by name, unless only another choice leaves a standby for the new version. Returns "" if
 * there is none. */
static const char *choose_keeper(const struct upgrade *u)
{
    const char *best = "";

    EACH_OF(u->cluster.api.members, u->cluster.api.members_nr, member) {
        if (can_follow(member) && (best[0] == '\0' || other_standbys(u, member->name) > 0))
            best = member->name;
    }
    return best;
}

static int add_partners(const struct upgrade *u, json_t *arguments)
{
    const struct cli *cli = u->cli;
    const char *named = cli_text(cli, "keeper");
    const char *name = named != NULL ? named : cli_flag(cli, "no-keeper") ? "" : choose_keeper(u);
    bool standby = other_standbys(u, name) > 0;

    if (named != NULL && (cli_flag(cli, "no-keeper") || !member_is_ready(cluster_member(&u->cluster, named))))
        return cli_error(cli, "--keeper must name a streaming standby that may lead, and excludes --no-keeper");
    if (named == NULL && name[0] != '\0' && !standby && !cli_flag(cli, "check")) {
        return cli_error(cli,
                         "%s is the only standby, so choose: with --keeper %s it keeps the old version, and there is "
                         "no failover until you finish; with --no-keeper it is upgraded too, and there is no rollback",
                         name, name);
    }
    json_object_update_new(arguments, json_pack("{s:s, s:b}", "keeper", name, "standby", standby));
    return 0;
}

static int add_number(const struct cli *cli, const char *option, const char *key, json_t *arguments)
{
    const char *text = cli_text(cli, option);
    char *end = NULL;
    long value = text != NULL ? strtol(text, &end, 10) : 0;

    if (text != NULL && (*end != '\0' || value < 1))
        return cli_usage_error(cli, "--%s: '%s' is not a positive integer.", option, text);
    return text != NULL ? json_object_set_new(arguments, key, json_integer(value)) : 0;
}

static int read_options(const struct upgrade *u, json_t *arguments)
{
    const char *bin_dir = cli_text(u->cli, "bin-dir");
    int rv = add_number(u->cli, "to", "to", arguments);

    if (rv == 0)
        rv = add_number(u->cli, "max-pause", "max_pause", arguments);
    if (rv == 0 && bin_dir != NULL &&
        (bin_dir[0] != '/' || json_object_set_new(arguments, "bin_dir", json_string(bin_dir)) != 0))
        rv = cli_usage_error(u->cli, "--bin-dir: expected an absolute path.");
    json_object_update_new(arguments, json_pack("{s:b, s:b}", "check", cli_flag(u->cli, "check"), "new_archive",
                                                cli_flag(u->cli, "new-archive")));
    return rv != 0 ? rv : add_partners(u, arguments);
}

static void explain_cover(const struct upgrade *u)
{
    if (keeper(u)[0] != '\0') {
        cli_say(u->cli, "%s keeps PostgreSQL %u until you finish, so the upgrade can be rolled back.", keeper(u),
                old_major(u));
    } else {
        cli_say(u->cli, "Once the conversion is complete there is NO WAY BACK, except from a backup.");
    }
    if (!given(u).standby) {
        cli_say(u->cli, "The new version runs WITHOUT A STANDBY that may lead%s: there is no failover.",
                keeper(u)[0] != '\0' ? " until then" : "");
    }
    if (given(u).standby && json_is_object(json_object_get(u->cluster.state, "sync")))
        cli_say(u->cli, "The first commits on the new version wait until an upgraded standby has started.");
    cli_say(u->cli, "If the pause reaches %llu s, the cluster stays on PostgreSQL %u and loses nothing.",
            (unsigned long long)data(u).max_pause, old_major(u));
    if (data(u).stale_indexes[0] != '\0' && given(u).max_pause == 0) {
        cli_say(u->cli, "After the conversion, the pause lasts for as long as the rebuild of indexes advances.");
    } else if (data(u).stale_indexes[0] != '\0') {
        cli_say(u->cli,
                "If it reaches that after the conversion, clients return to PostgreSQL %u, and their queries "
                "do without the indexes that are not rebuilt yet.",
                new_major(u));
    }
}

static int judge_indexes(const struct upgrade *u)
{
    if (data(u).committed_us == 0 || data(u).rolled_back || data(u).stale_indexes[0] == '\0')
        return 0;
    return cli_error(u->cli,
                     "these indexes were not rebuilt, so they answer no query and may accept duplicates: %s; "
                     "`pgquorum doctor` says how to rebuild them",
                     data(u).stale_indexes);
}

static int convert(struct upgrade *u)
{
    if (!confirmed(u, "Upgrade?"))
        return cancel(u) != 0 ? 1 : cli_error(u->cli, "not confirmed; nothing was changed");
    if (request(u, CONFIRM_REQUEST) != 0) {
        if (u->procedure.state == API_PROCEDURE_PARKED)
            (void)judge_indexes(u);
        return 1;
    }
    if (u->procedure.state == API_PROCEDURE_FAILED || u->procedure.state == API_PROCEDURE_CANCELED)
        return cli_error(u->cli, "the cluster stays on PostgreSQL %u; nothing was lost", old_major(u));
    if (!is_open(u))
        cli_say(u->cli, "The upgrade to PostgreSQL %u is finished.", new_major(u));
    else if (status(u) != 0)
        return 1;
    return judge_indexes(u);
}

/* An upgrade that was checked but never confirmed gives way. */
static int start(struct upgrade *u)
{
    json_auto_t *arguments = json_object();
    int rv = read_options(u, arguments);

    if (rv == 0 && u->procedure.state == API_PROCEDURE_PARKED && is_at(u, UPGRADE_READY))
        rv = cancel(u);
    if (rv == 0 && is_open(u))
        rv = cli_error(u->cli, "another upgrade has not ended; see `pgquorum upgrade status`");
    if (rv == 0 && cluster_unreachable_site(&u->cluster) != NULL) {
        cli_say(u->cli,
                "Warning: the site %s is unreachable. After an upgrade its members need new base backups, and "
                "until then it cannot take over.",
                cluster_unreachable_site(&u->cluster));
    }
    if (rv == 0)
        rv = procedure_run(u->cli, &u->cluster, PROCEDURE_UPGRADE, arguments, "nothing was changed");
    if (rv == 0)
        rv = refresh(u);
    if (rv != 0)
        return rv;
    explain_cover(u);
    return cli_flag(u->cli, "check") ? 0 : convert(u);
}

int upgrade_verb(struct cli *cli)
{
    static const struct action {
        const char *name;
        int (*run)(struct upgrade *u);
    } actions[] = {{"", start}, {"status", status}, {"finish", finish}, {"rollback", rollback}, {"cancel", cancel}};
    const struct action *action = FIND_NAMED(actions, LENGTH_OF(actions), cli->subcommand->name);
    struct upgrade u = {.cli = cli};
    int rv;

    assert(action != NULL);
    if (action->run == start && !cli_flag(cli, "to"))
        return cli_usage_error(cli, "Expected --to MAJOR, status, finish, rollback or cancel.");
    rv = cluster_find(cli, NULL, &u.cluster);
    if (rv != 0)
        return rv;
    rv = cluster_need_quorum(cli, &u.cluster) != 0 ? 1 : refresh(&u);
    if (rv == 0 && action->run != start && action->run != status && !is_open(&u))
        rv = cli_error(cli, "no upgrade is in progress");
    if (rv == 0)
        rv = action->run(&u);
    json_document_close(&u.procedure);
    cluster_close(&u.cluster);
    return rv;
}
