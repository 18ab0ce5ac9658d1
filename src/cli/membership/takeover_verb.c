/* takeover: `recover` for running agents (docs/recovery.md). This command chooses the member and gets the operator's
 * confirmation. The agents do the rest, also if the command ends early. */

#include "recover.h"

#include "os/clock.h"
#include "pgquorum/scoped.h"
#include "pgquorum/timestamp.h"

#include <libpq-fe.h>
#include <stdlib.h>
#include <string.h>

enum { POLL_MS = 200,
       WAIT_MS = 120000,
       AGREE_MS = 30000,
       READ_MS = 60000 };

/* Among equals the last primary stays. */
static bool has_more_wal(const struct recover *r, const struct other *a, const struct other *b)
{
    if (a->timeline != b->timeline)
        return a->timeline > b->timeline;
    return a->lsn != b->lsn ? a->lsn > b->lsn : strcmp(a->name, r->replay->state.lock.holder) == 0;
}

static const struct other *most_wal(const struct recover *r)
{
    const struct other *best = NULL;

    for (const struct other *other = r->others; other < r->others + r->others_nr; other++) {
        if (other->answers && other->may_lead && (best == NULL || has_more_wal(r, other, best)))
            best = other;
    }
    return best;
}

static bool is_reading_wal(const struct recover *r)
{
    bool reading = false;

    for (const struct other *other = r->others; other < r->others + r->others_nr; other++) {
        if (other->quorum)
            return false;
        reading = reading || (other->answers && other->may_lead && !other->exact);
    }
    return reading;
}

/* The agent of a stopped server needs some seconds to find the end of its WAL. */
static void ask_positions(struct recover *r)
{
    uint64_t deadline_ms = monotonic_ms() + READ_MS;

    for (others_ask(r); is_reading_wal(r) && monotonic_ms() < deadline_ms; others_ask(r))
        cli_sleep_ms(POLL_MS);
}

/* A primary that has lost its majority may take over itself. In a pause, PostgreSQL outlives its agent. */
static int check_old_primary(const struct recover *r)
{
    const struct state_member *old = state_find_member(&r->replay->state, r->replay->state.lock.holder);
    char url[URL_LEN + 32];

    if (old == NULL || strcmp(old->name, r->from.name) == 0)
        return 0;
    for (const struct other *other = r->others; other < r->others + r->others_nr; other++) {
        if (other->answers && strcmp(other->name, old->name) == 0)
            return cli_error(r->cli, "the last primary, %s, answers. If it has no majority, run this there", old->name);
    }
    snprintf(url, sizeof(url), "%s?connect_timeout=3", old->conn_url);
    if (old->conn_url[0] != '\0' && PQping(url) <= PQPING_REJECT)
        return cli_error(r->cli, "PostgreSQL of the last primary, %s, answers: stop it first", old->name);
    return 0;
}

static void say_loss(const struct recover *r, const struct other *best)
{
    char contact[TIMESTAMP_LEN] = "unknown";

    if (best->contact_s != 0)
        timestamp_text(best->contact_s * 1000000, 0, ' ', contact);
    cli_say(r->cli, "%s becomes the primary.\n  Its last contact with the majority: %s\n  Its last replayed commit: %s",
            best->name, contact, best->last_commit[0] != '\0' ? best->last_commit : "unknown");
    cli_say(r->cli, "Later commits will be missing; a member that has them keeps them, and stays stopped.\n"
                    "A primary that is only cut off GOES ON TAKING WRITES until it hears of this. Make sure that\n"
                    "the missing members are powered off, or cut off from clients.\n");
}

static int ask_to_agree(const struct recover *r, const struct other *other, const char *body)
{
    call_auto call = {0};

    if (cli_call(r->cli, other->base, "POST", "/takeover", body, CLI_CALL_MS, &call) && call.status == 202)
        return 0;
    return cli_error(r->cli, "%s has not agreed: %s", other->name,
                     call.err != 0 ? call.errmsg : buf_cstr(&call.answer));
}

/* S87: the chosen member last, and while the others' agreement lasts. */
static int request(const struct recover *r, const struct other *best, bool dry_run)
{
    json_auto_t *body = json_pack("{s:s, s:I, s:b}", "member", best->name, "generation", (json_int_t)r->from.generation,
                                  "dry_run", dry_run);
    text_auto *text = json_dumps(body, JSON_COMPACT);
    uint64_t deadline_ms = monotonic_ms() + AGREE_MS;

    for (const struct other *other = r->others; other < r->others + r->others_nr; other++) {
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
    const json_t *leader = member_flag(c->document, "quorum") ? cluster_leader(c) : NULL;
    json_auto_t *primary = leader != NULL ? member_get_json(r->cli, leader, "/primary") : NULL;

    if (primary == NULL)
        return chosen->name;
    for (const struct other *other = r->others; other < r->others + r->others_nr; other++) {
        const json_t *row = cluster_member(c, other->name);
        bool on_timeline = member_count(row, "timeline") == member_count(primary, "timeline");

        if (other->answers && other->follows && row != leader && !member_is(row, "reason_code", "commits_kept") &&
            !(on_timeline && member_is(row, "state", "streaming")))
            return other->name;
    }
    return NULL;
}

static int follow(const struct recover *r, const struct other *chosen)
{
    uint64_t deadline_ms = monotonic_ms() + r->replay->state.lock.ttl_ms + WAIT_MS;

    cli_say(r->cli, "Waiting for the primary, and for the other members to follow it.");
    fflush(r->cli->io.out);
    for (;; cli_sleep_ms(POLL_MS)) {
        cluster_auto c = {.document = cli_get_json(r->cli, chosen->base, "/cluster")};
        const char *name = awaited(r, &c, chosen);

        if (name == NULL) {
            json_auto_t *config = cli_get_json(r->cli, chosen->base, "/config");

            cli_say(r->cli, "%s is the primary. Missing members rejoin when they return; see '%s doctor'.",
                    member_text(cluster_leader(&c), "name"), r->cli->program);
            if (member_flag(config, "synchronous_mode_strict"))
                cli_say(r->cli, "With synchronous_mode_strict, commits wait while the required standby is missing.");
            return 0;
        }
        if (monotonic_ms() >= deadline_ms)
            return cli_error(r->cli, "%s is not ready yet, but its agent goes on: %s", name,
                             member_text(cluster_member(&c, name), "reason"));
    }
}

static int take_over(struct recover *r)
{
    const struct other *best;
    struct other chosen;

    others_list(r);
    others_find(r);
    ask_positions(r);
    for (const struct other *other = r->others; other < r->others + r->others_nr; other++) {
        if (other->quorum && recovery_count(r->replay->state.cluster.generation) > 0) /* the command is repeated */
            return follow(r, other);
        if (other->quorum)
            return cli_error(r->cli, "%s has a majority, so there is nothing to take over: see '%s explain'",
                             other->name, r->cli->program);
    }
    recover_say_others(r);
    if ((best = most_wal(r)) == NULL)
        return cli_error(r->cli, "no member answers that has data and may become the primary: start pgquorum on one");
    chosen = *best;
    r->self.timeline = best->timeline;
    r->system_id = best->system_id;
    if (check_old_primary(r) != 0 || recover_check_others(r) != 0 || request(r, best, true) != 0)
        return 1;
    say_loss(r, best);
    if (recover_confirm(r) != 0)
        return 1;
    others_ask(r); /* the question may have been open for long, and a standby may still have been receiving WAL */
    if ((best = most_wal(r)) == NULL || strcmp(best->name, chosen.name) != 0 || best->lsn != chosen.lsn)
        return cli_error(r->cli, "WAL positions have changed, so the old primary may still run: nothing was changed");
    if (check_old_primary(r) != 0 || recover_check_others(r) != 0 || request(r, best, false) != 0)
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
    if ((r = calloc(1, sizeof(*r))) == NULL)
        return cli_error(cli, "out of memory");
    r->cli = cli;
    r->replay = &replay;
    r->taking_over = true;
    if (local_replay(cli, &r->from, &replay) && replay.configuration.n > 0)
        rv = take_over(r);
    else
        rv = cli_error(cli, "cannot read the cluster's state in raft.data_dir: run this with sudo, on a member");
    replay_close(&replay);
    free(r);
    return rv;
}
