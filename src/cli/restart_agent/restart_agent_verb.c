/* restart-agent: replaces this host's agent with the installed program while PostgreSQL keeps running.
 *
 * The agent is killed, because an orderly stop gives up the lease and stops PostgreSQL, and because that works for an
 * agent of any release. The guard enforces the lease until the new agent has taken over. If none came, a primary would
 * be fenced, so everything that its start depends on is checked first. */

#include "agent_process.h"
#include "cli/client/local.h"
#include "cli/container/container.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/api/explanation.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/release.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/http/http_client.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/raft/status.h"
#include "service_unit.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

enum { POLL_MS = 50, ANSWER_MS = 2000, VOTERS_MS = 10000, DEFAULT_TIMEOUT_MS = 60000 };

/* What the agent's REST API shows. All empty if it does not answer. */
struct report {
    bool answered, holds_lock, sees_leader, failsafe;
    bool is_primary;  /* or the standby leader */
    bool short_lease; /* below a second, and enforced */
    int64_t epoch;
    char version[NAME_LEN], server_started[NAME_LEN], task[CLI_TEXT_LEN];
};

struct restart {
    const struct cli *cli;
    char base[URL_LEN];
    uint64_t timeout_ms;
    struct agent_process agent;
    struct report before;
};

static struct report ask_at(const struct restart *r, const char *url, const char *socket_dir)
{
    call_auto call = {.url = url, .socket_dir = socket_dir};
    struct report report = {0};
    document_auto struct api_status status = {0};
    const struct api_agent *ours = &status.pgquorum;

    http_client_run(r->cli->http, &call, 1, ANSWER_MS, NULL, NULL);
    if (call.err == 0)
        status = api_status_take(json_loads(buf_cstr(&call.answer), 0, NULL));
    if (ours->present) {
        uint64_t ttl_ms = ours->fractional_ttl_ms;

        report.short_lease = ttl_ms != 0 && ttl_ms < 1000 && !status.pause;
        report.answered = true;
        report.holds_lock = call.status == 200;
        report.is_primary = status.role == API_PRIMARY || status.role == API_STANDBY_LEADER;
        report.sees_leader = !status.cluster_unlocked;
        report.failsafe = status.failsafe_mode_is_active;
        report.epoch = (int64_t)ours->epoch;
        snprintf(report.version, sizeof(report.version), "%s", ours->version);
        snprintf(report.task, sizeof(report.task), "%s", ours->task);
        snprintf(report.server_started, sizeof(report.server_started), "%s", status.postmaster_start_time);
    }
    return report;
}

/* The Unix socket comes first, because rpm may run its scriptlets without a network. Not every agent has one. */
static struct report ask(const struct restart *r)
{
    char url[URL_LEN + sizeof("/leader")];
    struct report report;

    snprintf(url, sizeof(url), "%s/leader", r->base);
    report = ask_at(r, url, r->cli->config->raft.data_dir);
    return report.answered ? report : ask_at(r, url, NULL);
}

/* Lists the other members that are too old. A member itself has the last word, because the records are stale on a host
 * that was down during the upgrade. Such a host has to follow an upgraded primary, whoever else is left behind. */
static void list_too_old(const struct restart *r, const struct state *s, uint64_t own_id, struct buf *ret)
{
    if (!ANY_OF(s->members, s->members_nr, m, release_is_too_old(m->version)))
        return;
    EACH_OF(s->members, s->members_nr, member) {
        struct report live;

        if (member->node_id == own_id)
            continue;
        live = ask_at(r, member->api_url, NULL);
        if (live.is_primary && release_is_upgraded(live.version) && live.epoch >= (int64_t)s->lock.epoch) {
            buf_clear(ret);
            return;
        }
        if (release_is_too_old(live.answered ? live.version : member->version))
            buf_printf(ret, "%s%s (%s)", ret->len > 0 ? ", " : "", member->name, member->version);
    }
}

/* The records come from the Raft directory, which can be read beside an agent of any release, even one that hangs.
 * False if it could not be read. */
static bool read_too_old(const struct restart *r, struct buf *ret)
{
    struct identity self;
    struct replay replay;
    bool known = local_replay(r->cli, &self, &replay);

    if (known)
        list_too_old(r, &replay.state, self.id, ret);
    replay_close(&replay);
    return known || !self.joined;
}

/* The new agent would refuse such members, and so could lose its majority. A pause makes no exception: the side with
 * the majority could resume alone, and would then neither restart nor replace a primary on the other side. */
static int check_releases(const struct restart *r)
{
    struct wait wait = wait_begin(r->cli, NULL, ANSWER_MS, POLL_MS);
    buf_auto members = {.max = MEMBERS_MAX * 3 * NAME_LEN};
    struct report running = ask(r);

    if (release_is_upgraded(running.version)) /* it refuses them already */
        return 0;
    while (!read_too_old(r, &members)) { /* the agent may be writing */
        if (!wait_again(&wait)) {
            return cli_error(r->cli,
                             "the agent was not restarted, because its Raft directory cannot be read; see %s raft "
                             "inspect",
                             r->cli->program);
        }
    }
    if (members.len == 0)
        return 0;
    return cli_error(r->cli,
                     "the agent was not restarted, because this release cannot share a cluster with %s. Install the "
                     "former release here again, or this host will be cut off at the agent's next start. A member "
                     "that is down must be upgraded or removed. " RELEASE_WAYS_UP,
                     buf_cstr(&members));
}

/* Waits for the agent's operation to end. A base backup, a rewind or a promotion would have to start over. An agent
 * that hangs is not waited for. */
static int wait_until_idle(struct restart *r)
{
    struct wait wait = wait_begin(r->cli, "the agent's operation to end", r->timeout_ms, POLL_MS);
    bool announced = false;

    do {
        r->before = ask(r);
        if (r->before.task[0] == '\0' || cli_flag(r->cli, "force"))
            return 0;
        if (!announced)
            cli_say(r->cli, "Waiting for the agent's operation to end: %s", r->before.task);
        announced = true;
    } while (wait_again(&wait));
    return cli_error(r->cli, "the agent was not restarted, because it is busy (%s): try again, or add --force",
                     r->before.task);
}

/* Waits until all voters are reachable, because restarting two agents at once can cost the majority. The wait is short,
 * since a host that stays down is no reason to keep an old agent. The pauses vary, so that commands that wait for the
 * same voter do not go on together. */
static void wait_for_voters(const struct restart *r)
{
    struct wait wait = wait_begin(r->cli, NULL, VOTERS_MS, POLL_MS);
    bool announced = false;

    do {
        document_auto struct api_explanation explained =
            api_explanation_take(cli_get_json(r->cli, r->base, "/explain"));

        if (explained.voters.reachable == explained.voters.all)
            return;
        if (!announced)
            cli_say(r->cli, "Waiting up to %d s for another voter, which is down", VOTERS_MS / 1000);
        announced = true;
        wait.pause_ms = POLL_MS + (unsigned)(cli_wall_us(r->cli) % 1000);
    } while (wait_again(&wait));
}

/* The first thing that the old agent had and the new one lacks; NULL if there is none. */
static const char *lacking(const struct report *before, const struct report *now)
{
    if (before->answered && !now->answered)
        return "does not answer";
    if (before->sees_leader && !now->sees_leader)
        return "knows no leader";
    if (before->server_started[0] != '\0' && now->server_started[0] == '\0')
        return "has no connection to PostgreSQL";
    if (before->holds_lock && !now->holds_lock && now->epoch <= before->epoch)
        return "does not hold the leader lock";
    return NULL;
}

static int conclude(const struct restart *r, const struct report *now)
{
    const struct report *before = &r->before;

    if (before->answered)
        cli_say(r->cli, "Restarted the agent: pgquorum %s replaces %s.", now->version, before->version);
    else
        cli_say(r->cli, "Restarted the agent, which did not answer at %s.", r->base);
    if (before->holds_lock && now->epoch > before->epoch)
        return cli_error(r->cli, "this node lost the leader lock meanwhile; see %s list", r->cli->program);
    if (before->server_started[0] == '\0')
        return 0;
    if (strcmp(before->server_started, now->server_started) != 0)
        return cli_error(r->cli, "PostgreSQL was restarted meanwhile; the agent's log says why");
    cli_say(r->cli, "PostgreSQL kept running.");
    return 0;
}

static int wait_for_successor(const struct restart *r)
{
    struct wait wait = wait_begin(r->cli, "the new agent", r->timeout_ms, POLL_MS);

    for (;;) {
        pid_t pid = local_agent_pid(r->cli);
        const char *problem = "has not started";
        struct report now = {0};

        if (pid != 0 && pid != r->agent.pid) {
            now = ask(r);
            problem = lacking(&r->before, &now);
        }
        if (problem == NULL)
            return conclude(r, &now);
        if (!wait_again(&wait))
            return cli_error(r->cli, "the old agent has ended, but the new one %s; see its log", problem);
    }
}

static int restart(struct restart *r)
{
    const struct cli *cli = r->cli;
    bool contained = cli->config_file != NULL && same_text(cli->config_file, container_file(cli));

    if (check_releases(r) != 0)
        return 1;
    if (!contained && !cli_flag(cli, "supervised") && service_unit_check(cli, &r->agent) != 0)
        return 1;
    /* We wait before the validation, because half a base backup is no valid data directory. We wait again after it,
     * because an operation may have begun meanwhile. */
    if (!cli_flag(cli, "force") && (wait_until_idle(r) != 0 || agent_process_validate(cli, &r->agent) != 0))
        return 1;
    if (r->before.answered)
        wait_for_voters(r);
    if (wait_until_idle(r) != 0)
        return 1;
    /* A new agent can neither use nor renew a lease that rests on the failsafe record, even on a standby. */
    if (r->before.failsafe && !cli_flag(cli, "force")) {
        return cli_error(cli, "the agent was not restarted, because failsafe mode is active and the primary would "
                              "stop: try again when a majority of the voters is back, or add --force");
    }
    if (r->before.holds_lock && r->before.short_lease && !cli_flag(cli, "force")) {
        return cli_error(cli, "the agent was not restarted, because a ttl below a second leaves too little time and "
                              "the primary would stop: pause the cluster or switch over first, or add --force");
    }
    if (local_agent_pid(cli) != r->agent.pid)
        return cli_error(cli, "the agent has ended meanwhile");
    if (kill(r->agent.pid, SIGKILL) != 0)
        return cli_error(cli, "cannot end the agent (process %d): %s", (int)r->agent.pid, strerror(errno));
    return wait_for_successor(r);
}

int restart_agent_verb(struct cli *cli)
{
    struct restart r = {.cli = cli, .timeout_ms = DEFAULT_TIMEOUT_MS};
    pid_t pid;
    int rv = agent_process_find(cli, &r.timeout_ms, r.base, &pid);

    if (rv == 0)
        rv = agent_process_open(cli, pid, &r.agent);
    if (rv == 0)
        rv = restart(&r);
    agent_process_close(&r.agent);
    return rv;
}
