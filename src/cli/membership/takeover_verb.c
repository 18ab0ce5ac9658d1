/* `pgquorum takeover` makes a surviving member the primary after the cluster has lost its majority
 * (docs/runbooks/recovery.md).
 * Unlike `recover`, it works with running agents. Commits may be lost, so this command chooses the best member, shows
 * the risk and gets the operator's confirmation. The agents do the rest, also if the command ends early. */

#include "raft_files.h"
#include "recover.h"

#include "cli/client/local.h"
#include "cli/client/old_release.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/takeover_forecast.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/timestamp.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/raft/state.h"

#include <libpq-fe.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { POLL_MS = 200, WAIT_MS = 120000, AGREE_MS = 30000 };

static void ask_survivors(struct recover *r)
{
    others_ask_positions(r);
    others_disregard_emptied(r);
}

/* Returns the best-ranked member with data that answers, or NULL. The caller must check that it is eligible. */
static const struct other *best_survivor(const struct recover *r)
{
    const struct other *best = NULL;

    EACH_OF(r->others, r->others_nr, other) {
        if (other->answers && other->candidate.has_data &&
            (best == NULL || takeover_ranks_before(&other->candidate, &best->candidate)))
            best = other;
    }
    return best;
}

static const struct other *survivor_named(const struct recover *r, const char *name)
{
    return FIRST_OF(r->others, r->others_nr, other, other->answers && strcmp(other->name, name) == 0);
}

static bool has_rival(const struct recover *r, const struct other *best)
{
    return ANY_OF(r->others, r->others_nr, other,
                  other != best && other->answers && takeover_eligible(&other->candidate));
}

/* Returns the member that is to become the primary, or prints an error and returns NULL. */
static const struct other *choose(const struct recover *r)
{
    const char *name = cli_text(r->cli, "candidate");
    const struct other *best = name != NULL ? survivor_named(r, name) : best_survivor(r);
    const struct other *objector =
        FIRST_OF(r->others, r->others_nr, other, other->answers && other->needs_recover[0] != '\0');

    if (best == NULL && name != NULL) {
        cli_error(r->cli, "the candidate %s is not among the members that answer", name);
    } else if (objector != NULL) {
        cli_error(r->cli, "%s, use `recover` instead. As root on %s:\n  " RECOVER_COMMAND, objector->needs_recover,
                  best != NULL ? best->name : "the survivor with the newest data");
    } else if (best == NULL) {
        cli_error(r->cli, "no member answers that has usable data: start pgquorum on one, or restore from a backup");
    } else if (!takeover_eligible(&best->candidate)) {
        cli_error(r->cli, "%s may not become the primary: %s", best->name,
                  best->candidate.has_data ? best->candidate.obstacle : "it has no usable data");
    } else if (name == NULL && best->candidate.promoted_outside && has_rival(r, best)) {
        cli_error(r->cli,
                  "the WAL of %s cannot be compared with the others'. Choose with --candidate, which shows "
                  "that member's last commit before it asks",
                  best->name);
    } else {
        return best;
    }
    return NULL;
}

/* Fails if the last primary's PostgreSQL answers although its agent does not, as can happen in a paused cluster. */
static int check_stopped(const struct recover *r, const char *last_primary)
{
    const struct state_member *old = state_find_member(&r->replay->state, last_primary);

    if (old == NULL || old->conn_url[0] == '\0' || survivor_named(r, old->name) != NULL)
        return 0;
    if (sql_ping(SQL_WORDS("dbname", old->conn_url, "connect_timeout", "3")) <= PQPING_REJECT)
        return cli_error(r->cli, "PostgreSQL of the last primary, %s, answers: stop it first", old->name);
    return 0;
}

/* Fails if a member other than `best` may still run as a primary. `best` may know a later primary than this host does,
 * so both are checked. */
static int check_old_primary(const struct recover *r, const struct other *best)
{
    const char *holder = r->replay->state.lock.holder;

    EACH_OF(r->others, r->others_nr, other) {
        if (other->answers && other->writable && other != best)
            return cli_error(r->cli, "%s still runs as a primary: stop its PostgreSQL first", other->name);
    }
    if (strcmp(best->last_primary, holder) != 0 && check_stopped(r, best->last_primary) != 0)
        return 1;
    return check_stopped(r, holder);
}

/* Prints how recent the member's data is. The member knows nothing of the time since its last contact, so none of this
 * proves that it has every commit. */
static void say_age(const struct cli *cli, const struct other *best)
{
    char contact[TIMESTAMP_LEN] = "none since its agent started";

    if (best->contact_s != 0)
        timestamp_text(best->contact_s * 1000000, 0, ' ', contact);
    cli_say(cli, "  Its last known commit: %s",
            best->last_commit[0] != '\0' ? best->last_commit : "unknown, so its data may be of any age");
    cli_say(cli, "  Its last contact with the majority: %s", contact);
    if (best->candidate.last_primary) {
        cli_say(cli, "  The last primary that it knows: itself. A missing member may have succeeded it since.");
    } else if (best->last_primary[0] != '\0') {
        cli_say(cli, "  The last primary that it knows: %s. %s", best->last_primary,
                best->candidate.peer.in_sync ? "It was synchronous then, but may have been left behind since."
                                             : "It was NOT synchronous then.");
    }
}

static void say_loss(const struct recover *r, const struct other *best)
{
    cli_say(r->cli, "%s becomes the primary.", best->name);
    say_age(r->cli, best);
    EACH_OF(r->others, r->others_nr, other) {
        if (other->answers && other->candidate.has_data && !other->candidate.promoted_outside &&
            ranking_compare_wal(&other->candidate.peer, &best->candidate.peer) > 0)
            cli_say(r->cli, "  It has LESS WAL than %s.", other->name);
    }
    cli_say(r->cli, ONE_DISK_NOTICE);
    cli_say(r->cli, "If you can start the missing members, do that instead: they may have later commits.\n"
                    "The new primary will lack those; a member that returns with them keeps a copy for you.\n"
                    "A primary that is only cut off GOES ON TAKING WRITES until it hears of this. Make sure that\n"
                    "the missing members are powered off, or cut off from clients.\n");
    recover_say_slots(r);
}

static int ask_to_agree(const struct recover *r, const struct other *other, const char *body)
{
    call_auto call = {0};

    if (cli_call(r->cli, other->base, "POST", "/takeover", body, CLI_CALL_MS, &call) && call.status == 202)
        return 0;
    return cli_error(r->cli, "%s has not agreed: %s", other->name,
                     call.err != 0 ? call.errmsg : buf_cstr(&call.answer));
}

/* Asks every survivor to agree. The chosen member is asked last, and only while the others' agreement still lasts, so
 * that at most one of two concurrent takeovers succeeds (S87). */
static int request(const struct recover *r, const struct other *best, bool dry_run)
{
    json_auto_t *body = json_pack("{s:s, s:I, s:b}", "member", best->name, "generation", (json_int_t)r->from.generation,
                                  "dry_run", dry_run);
    text_auto *text = json_dumps(body, JSON_COMPACT);
    uint64_t deadline_ms = monotonic_ms() + AGREE_MS;

    EACH_OF(r->others, r->others_nr, other) {
        if (other->answers && other != best && ask_to_agree(r, other, text) != 0)
            return 1;
    }
    if (monotonic_ms() > deadline_ms)
        return cli_error(r->cli, "the members answered too slowly: nothing was changed");
    return ask_to_agree(r, best, text);
}

/* The member that the takeover still waits for, NULL none. */
static const char *awaited(const struct recover *r, const struct cluster *c, const struct other *chosen)
{
    const struct api_member *leader = c->api.quorum.value ? cluster_leader(c) : NULL;
    document_auto struct api_status primary =
        api_status_take(leader != NULL ? member_get_json(r->cli, leader, "/primary") : NULL);

    if (!primary.present)
        return chosen->name;
    EACH_OF(r->others, r->others_nr, other) {
        const struct api_member *row = cluster_member(c, other->name);
        bool streams = member_in_state(row, API_STREAMING) && row->timeline == primary.timeline;
        bool keeps_commits = row != NULL && same_text(row->reason_code, "commits_kept");

        if (other->answers && other->follows && row != leader && !keeps_commits && !streams)
            return other->name;
    }
    return NULL;
}

static int say_done(const struct cli *cli, const char *leader, const char *base)
{
    json_auto_t *state = with_config_in_use(cli_get_json(cli, base, "/state"));
    const char *wanted = cli_text(cli, "candidate");

    if (wanted != NULL && strcmp(wanted, leader) != 0)
        return cli_error(cli, "%s is the primary, not %s: use '%s switchover'", leader, wanted, cli->program);
    cli_say(cli, "%s is the primary. Missing members rejoin when they return; see '%s doctor'.", leader, cli->program);
    if (dynconf_flag(json_object_get(state, "config"), "synchronous_mode_strict"))
        cli_say(cli, "With synchronous_mode_strict, commits wait while the required standby is missing.");
    return 0;
}

static int follow(const struct recover *r, const struct other *chosen)
{
    struct wait wait = wait_begin(r->cli, "the members", r->replay->state.lock.ttl_ms + WAIT_MS, POLL_MS);

    cli_say(r->cli, "Waiting for the primary, and for the other members to follow it.");
    fflush(r->cli->io.out);
    for (;;) {
        cluster_auto c = {.api = api_cluster_take(cli_get_json(r->cli, chosen->base, "/cluster"))};
        const char *name = awaited(r, &c, chosen);

        if (name == NULL)
            return say_done(r->cli, member_name(cluster_leader(&c)), chosen->base);
        if (!wait_again(&wait)) {
            const struct api_member *late = cluster_member(&c, name);

            return cli_error(r->cli, "%s is not ready yet, but its agent goes on: %s", name,
                             late != NULL ? late->reason : "");
        }
    }
}

/* Handles the case that `other` reports a majority, so that no takeover starts. The cluster need not be healthy then:
 * the primary of two hosts is a majority by itself, even after it was reverted to an old snapshot. */
static int meet_majority(const struct recover *r, const struct other *other)
{
    const struct other *self = survivor_named(r, r->from.name);
    cluster_auto c = {
        .api = api_cluster_take(self != NULL && !self->quorum ? cli_get_json(r->cli, self->base, "/cluster") : NULL)};
    const struct api_member *row = cluster_member(&c, other->name);
    const char *refusal = row != NULL ? row->refused : "";

    if (refusal[0] != '\0') {
        return cli_error(r->cli,
                         "%s has a majority, but it and this member are not connected: %s.\nOnly if %s has "
                         "outdated data, as after a revert to a snapshot: stop pgquorum there, and repeat this",
                         other->name, refusal, other->name);
    }
    if (recovery_count(r->replay->state.cluster.generation) > 0) /* the command is repeated */
        return follow(r, other);
    return cli_error(r->cli, "%s has a majority, so there is nothing to take over: see '%s explain'", other->name,
                     r->cli->program);
}

static int check_releases(const struct recover *r)
{
    char errmsg[ERRMSG_LEN];

    EACH_OF(r->others, r->others_nr, other) {
        if (other->answers && release_refused(other->name, other->version, errmsg))
            return cli_error(r->cli, "%s. Without a majority, leave out `pause` and `resume`", errmsg);
    }
    return 0;
}

static int take_over(struct recover *r)
{
    const struct other *best;
    struct other chosen;

    others_list(r);
    others_find(r);
    ask_survivors(r);
    if (check_releases(r) != 0)
        return 1;
    EACH_OF(r->others, r->others_nr, other) {
        if (other->quorum)
            return meet_majority(r, other);
    }
    recover_say_others(r);
    best = choose(r);
    if (best == NULL)
        return 1;
    chosen = *best;
    r->self.timeline = best->candidate.peer.timeline;
    r->system_id = best->system_id;
    if (check_old_primary(r, best) != 0 || recover_check_others(r) != 0 || request(r, best, true) != 0)
        return 1;
    say_loss(r, best);
    if (recover_confirm(r) != 0)
        return 1;
    ask_survivors(r); /* the question may have been open for long, and a standby may still have been receiving WAL */
    best = choose(r);
    if (best == NULL)
        return 1;
    if (strcmp(best->name, chosen.name) != 0 || best->candidate.peer.lsn != chosen.candidate.peer.lsn)
        return cli_error(r->cli, "WAL positions have changed, so the old primary may still run: nothing was changed");
    if (check_old_primary(r, best) != 0 || recover_check_others(r) != 0 || request(r, best, false) != 0)
        return 1;
    return follow(r, best);
}

int takeover_verb(struct cli *cli)
{
    struct recover *r;
    struct replay replay;
    int rv = cli_open(cli);

    if (rv != 0)
        return rv;
    r = calloc(1, sizeof(*r));
    if (r == NULL)
        return cli_error(cli, "out of memory");
    r->cli = cli;
    r->replay = &replay;
    r->taking_over = true;
    if (local_replay(cli, &r->from, &replay) && replay.configuration.n > 0) {
        rv = take_over(r);
    } else if (raft_is_only_member(cli)) {
        rv = cli_error(cli, "cannot read the cluster's state in raft.data_dir, and " RAFT_ONLY_MEMBER);
    } else {
        rv = cli_error(cli, "cannot read the cluster's state in raft.data_dir: run this with sudo, on a member "
                            "where that directory is intact. " RAFT_ALL_LOST);
    }
    replay_close(&replay);
    free(r);
    return rv;
}
