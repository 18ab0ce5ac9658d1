/* Each member is asked for its own state: what the others know of it may be from before its restart. Nothing is
 * remembered between calls, so an interrupted call can be repeated. */

#include "restart_sequence.h"

#include "pgquorum/dynconf.h"
#include "pgquorum/matched_texts.h"
#include "pgquorum/pgconf.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

enum { POLL_MS = 100,
       WAIT_S = 300,     /* for a member, unless --timeout says otherwise */
       FAILING_S = 15,   /* for a member that does not answer, or fails to start */
       CANDIDATE_S = 60, /* for a standby to become eligible */
       PROGRESS_S = 10 };

static void __attribute__((format(printf, 2, 3))) progress(const struct cli *cli, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vfprintf(cli->io.out, format, args);
    va_end(args);
    fputc('\n', cli->io.out);
    fflush(cli->io.out);
}

static int64_t now_s(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec;
}

static bool has_text(const json_t *object, const char *key, const char *text)
{
    return strcmp(member_text(object, key), text) == 0;
}

static json_t *ask(const struct cli *cli, const json_t *member, const char *path)
{
    char base[URL_LEN];

    return member_base(member, base) ? cli_get_json(cli, base, path) : NULL;
}

static json_int_t position(const json_t *status, const char *key)
{
    return json_integer_value(json_object_get(json_object_get(status, "xlog"), key));
}

/* ---- waiting for a member ---- */

struct goal {
    bool streaming;      /* else a standby may also recover from the archive */
    bool standby;        /* it has to be one */
    bool loaded;         /* its pending restarts reflect the newest configuration */
    json_int_t replayed; /* a standby has replayed this far */
};

/* What the member still lacks, or NULL. */
static const char *lacking(const struct cli *cli, const json_t *member, const json_t *status, const struct goal *goal)
{
    const json_t *own = json_object_get(status, "pgquorum");
    bool standby = has_text(status, "role", "replica");
    json_t *config;
    bool loading;

    if (status == NULL)
        return "it does not answer";
    if (!has_text(status, "state", "running") || !has_text(own, "task", "") || (goal->standby && !standby))
        return has_text(own, "reason", "") ? member_text(status, "state") : member_text(own, "reason");
    if (standby && (goal->streaming ? !has_text(status, "replication_state", "streaming")
                                    : has_text(status, "replication_state", "")))
        return "it does not stream";
    if (standby && position(status, "replayed_location") < goal->replayed)
        return "it has not replayed the primary's restart";
    config = goal->loaded ? ask(cli, member, "/config-status") : NULL; /* older agents lack this route */
    loading = json_is_false(json_object_get(config, "loaded"));
    json_decref(config);
    return loading ? "it has not loaded the configuration" : NULL;
}

static bool fails_to_start(const json_t *status)
{
    return !has_text(json_object_get(status, "pgquorum"), "failure", "") &&
           (has_text(status, "state", "start failed") || has_text(status, "state", "starting"));
}

/* Returns the member's /patroni document once it meets the goal, or prints the error and returns NULL. */
static json_t *wait_for(const struct cli *cli, const json_t *member, struct goal goal)
{
    const char *name = member_text(member, "name"), *timeout = cli_text(cli, "timeout");
    int64_t began = now_s(), hopeful = began, shown = began, limit;

    if (timeout == NULL || !value_parse_int_text(timeout, "s", &limit))
        limit = WAIT_S;
    for (;;) {
        json_t *status = ask(cli, member, "/patroni");
        const char *lack = lacking(cli, member, status, &goal);
        int64_t now = now_s();
        bool give_up;

        if (lack == NULL)
            return status;
        if (status != NULL && !fails_to_start(status))
            hopeful = now;
        give_up = now - began > limit || now - hopeful > FAILING_S;
        if (give_up) {
            progress(cli, "Failed: member %s is not ready: %s", name, lack);
        } else if (now - shown >= PROGRESS_S) {
            progress(cli, "Waiting for member %s: %s", name, lack);
            shown = now;
        }
        json_decref(status);
        if (give_up)
            return NULL;
        cli_sleep_ms(POLL_MS);
    }
}

static bool reaches(const struct cli *cli, const json_t *member, struct goal goal)
{
    json_t *status = wait_for(cli, member, goal);
    bool reached = status != NULL;

    json_decref(status);
    return reached;
}

/* ---- one member ---- */

enum outcome { RESTARTED,
               SKIPPED,
               FAILED };

static enum outcome request_restart(const struct cli *cli, const json_t *member, const char *body)
{
    const char *name = member_text(member, "name");
    char text[CLI_TEXT_LEN];
    int status = member_call(cli, member, "POST", "/restart", body, RESTART_MS, text, sizeof(text));

    if (status == 200) {
        progress(cli, "Success: restart on member %s", name);
        return RESTARTED;
    }
    if (status == 409)
        progress(cli, "Failed: another restart is already scheduled on member %s", name);
    else
        progress(cli, "Failed: restart for member %s, status code=%d, (%s)", name, status, text);
    return strcmp(text, TEXT_RESTART_UNFIT) == 0 ? SKIPPED : FAILED;
}

int restart_in_turn(const struct cli *cli, const json_t *members, const char *body)
{
    json_t *queue = json_array(), *member;
    char names[MEMBERS_MAX * (NAME_LEN + 2)];
    enum outcome outcome = RESTARTED;
    size_t i;
    int rv = 0;

    for (int leaders = 0; leaders <= 1; leaders++) {
        json_array_foreach(members, i, member)
        {
            if (member_is_leader(member) == (leaders == 1))
                json_array_append(queue, member);
        }
    }
    while (outcome != FAILED && (member = json_array_get(queue, 0)) != NULL) {
        outcome = request_restart(cli, member, body);
        if (outcome == RESTARTED && json_array_size(members) > 1 && has_text(member, "state", "streaming") &&
            !reaches(cli, member, (struct goal){.streaming = true}))
            outcome = FAILED;
        rv |= outcome != RESTARTED;
        json_array_remove(queue, 0);
    }
    members_names(queue, names, sizeof(names));
    if (json_array_size(queue) > 0)
        progress(cli, "Stopped at the first failure; not restarted: %s", names);
    json_decref(queue);
    return rv;
}

/* ---- --rolling ---- */

struct rolling {
    const struct cli *cli;
    const struct cluster *cluster;
    const json_t *members;
    const json_t *leader; /* NULL if it is not among the members */
    int older_than;       /* a server_version, 0 any */
    unsigned steps;
};

/* How many pending changes lower a limit that a standby may not have below the primary's. */
static size_t lowered_limits(const json_t *status)
{
    const char *name;
    json_t *change;
    size_t count = 0;

    json_object_foreach(json_object_get(status, "pending_restart_reason"), name, change)
    {
        int64_t before, after;

        count += pgconf_control_limit(NULL, name) >= 0 &&
                 value_parse_int(json_object_get(change, "old_value"), NULL, &before) &&
                 value_parse_int(json_object_get(change, "new_value"), NULL, &after) && after < before;
    }
    return count;
}

static bool is_due(const struct rolling *roll, const json_t *status)
{
    return (!cli_flag(roll->cli, "pending") || json_is_true(json_object_get(status, "pending_restart"))) &&
           (roll->older_than == 0 || json_integer_value(json_object_get(status, "server_version")) < roll->older_than);
}

/* The member is restarted only if it still has the role in `status`: there may have been a failover. */
static bool restart_and_wait(struct rolling *roll, const json_t *member, const json_t *status)
{
    json_t *request = json_pack("{s:s, s:s*}", "role", member_text(status, "role"), "timeout",
                                cli_text(roll->cli, "timeout"));
    struct goal goal = {.streaming = has_text(status, "replication_state", "streaming"), .loaded = true};
    char *body = json_dumps(request, 0);
    bool back;

    progress(roll->cli, "Step %u: restarting %s %s", ++roll->steps, member == roll->leader ? "the leader" : "standby",
             member_text(member, "name"));
    back = body != NULL && request_restart(roll->cli, member, body) == RESTARTED && reaches(roll->cli, member, goal);
    free(body);
    json_decref(request);
    return back;
}

/* A standby takes over a lowered limit only after it has replayed the primary's restart with it. */
static bool primary_replayed(const struct rolling *roll, const json_t *member)
{
    const json_t *leader = roll->leader != NULL ? roll->leader : cluster_leader(roll->cluster);
    json_t *status = ask(roll->cli, leader, "/patroni");
    struct goal goal = {.replayed = position(status, "location")};

    json_decref(status);
    return reaches(roll->cli, member, goal);
}

enum pass { PASS_ONLY,
            PASS_BEFORE_LOWERING,
            PASS_AFTER_LOWERING };

static bool restart_standby(struct rolling *roll, const json_t *member, const json_t *status, enum pass pass)
{
    size_t lowered = lowered_limits(status);
    bool only_lowered = lowered == json_object_size(json_object_get(status, "pending_restart_reason"));

    if (pass == PASS_AFTER_LOWERING ? lowered == 0 : !is_due(roll, status))
        return true;
    if (pass == PASS_BEFORE_LOWERING && only_lowered && cli_flag(roll->cli, "pending"))
        return true;
    if (!has_text(status, "role", "replica")) {
        progress(roll->cli, "Failed: member %s has become the leader", member_text(member, "name"));
        return false;
    }
    return (pass == PASS_BEFORE_LOWERING || lowered == 0 || primary_replayed(roll, member)) &&
           restart_and_wait(roll, member, status);
}

static bool restart_standbys(struct rolling *roll, enum pass pass)
{
    bool good = true;

    for (size_t i = 0; good && i < json_array_size(roll->members); i++) {
        const json_t *member = json_array_get(roll->members, i);
        json_t *status;

        if (member == roll->leader)
            continue;
        status = wait_for(roll->cli, member, (struct goal){.loaded = true});
        good = status != NULL && restart_standby(roll, member, status, pass);
        json_decref(status);
    }
    return good;
}

/* Status 412 means that no standby is eligible yet: one that has just restarted has to catch up first. */
static bool request_switchover(const struct rolling *roll)
{
    json_t *request = json_pack("{s:s}", "leader", member_text(roll->leader, "name"));
    char *body = json_dumps(request, 0), text[CLI_TEXT_LEN];
    int64_t until = now_s() + CANDIDATE_S;
    bool going;
    int status;

    while ((status = member_call(roll->cli, roll->leader, "POST", "/switchover", body, RESTART_MS, text,
                                 sizeof(text))) == 412 &&
           strstr(text, TEXT_LEADER_MISMATCH) == NULL && now_s() < until)
        cli_sleep_ms(5 * POLL_MS);
    going = status == 200 || strstr(text, TEXT_STATUS_UNKNOWN) != NULL; /* the checkpoint can take long */
    progress(roll->cli, "%s%s", going ? "" : "Failed: ", text);
    free(body);
    json_decref(request);
    return going;
}

static bool switch_over(struct rolling *roll, const json_t *before)
{
    const json_t *former = roll->leader;
    json_t *after, *config;
    bool good;

    progress(roll->cli, "Step %u: switching over from %s", ++roll->steps, member_text(former, "name"));
    if (!request_switchover(roll))
        return false;
    roll->leader = NULL;
    after = wait_for(roll->cli, former, (struct goal){.standby = true, .loaded = true});
    good = after != NULL;
    /* The former leader of a standby cluster keeps running. */
    if (good && has_text(after, "postmaster_start_time", member_text(before, "postmaster_start_time")))
        good = restart_and_wait(roll, former, after);
    config = good ? ask(roll->cli, former, "/config-status") : NULL;
    if (!has_text(config, "config_fallback", "")) {
        progress(roll->cli, "Failed: member %s runs with the last working configuration: %s",
                 member_text(former, "name"), member_text(config, "config_fallback"));
        good = false;
    }
    if (good)
        progress(roll->cli, "Success: member %s is back as a standby", member_text(former, "name"));
    json_decref(config);
    json_decref(after);
    return good;
}

static bool has_candidate(const struct rolling *roll)
{
    const json_t *member;
    size_t i;

    json_array_foreach(cluster_members(roll->cluster), i, member)
    {
        if (member != roll->leader && (member_may_lead(member) || member_is_leader(member)))
            return true;
    }
    progress(roll->cli, "Failed: no standby can take over from %s; restart it without --rolling",
             member_text(roll->leader, "name"));
    return false;
}

/* `leader` is the leader's status, NULL if it is not among the members. */
static bool restart_all(struct rolling *roll, const json_t *leader)
{
    if (leader == NULL || !is_due(roll, leader))
        return restart_standbys(roll, PASS_ONLY);
    if (lowered_limits(leader) == 0 || !has_text(leader, "role", "primary"))
        return has_candidate(roll) && restart_standbys(roll, PASS_ONLY) && switch_over(roll, leader);
    /* A promoted standby would still run with the old limit. */
    progress(roll->cli, "A limit is lowered that standbys may not have below the primary's, "
                        "so the primary is restarted in place");
    return restart_standbys(roll, PASS_BEFORE_LOWERING) && restart_and_wait(roll, roll->leader, leader) &&
           restart_standbys(roll, PASS_AFTER_LOWERING);
}

/* Waits for every member, also for the end of a restart or switchover that an earlier call began. */
static bool find_leader(struct rolling *roll, json_t **ret_status)
{
    const json_t *member;
    size_t i;

    json_array_foreach(roll->members, i, member)
    {
        if (!reaches(roll->cli, member, (struct goal){.loaded = true}))
            return false;
    }
    json_array_foreach(roll->members, i, member)
    {
        json_t *status = wait_for(roll->cli, member, (struct goal){.loaded = true});

        if (status == NULL)
            return false;
        if (!has_text(status, "role", "replica") && roll->leader == NULL) {
            roll->leader = member;
            *ret_status = json_incref(status);
        }
        json_decref(status);
    }
    return true;
}

/* Reports members that a restart has not helped: a setting may depend on the role, or on a member that was left out. */
static bool all_done(const struct rolling *roll)
{
    const json_t *member;
    bool done = true;
    size_t i;

    json_array_foreach(roll->members, i, member)
    {
        json_t *status = wait_for(roll->cli, member, (struct goal){.loaded = true});
        json_t *reasons = json_object_get(status, "pending_restart_reason");
        json_int_t version = json_integer_value(json_object_get(status, "server_version"));
        bool pending = json_object_size(reasons) > 0 && roll->older_than == 0;
        bool old = status != NULL && version < roll->older_than && !cli_flag(roll->cli, "pending");

        if (pending)
            progress(roll->cli, "Failed: a restart is still pending on member %s, for %s", member_text(member, "name"),
                     json_object_iter_key(json_object_iter(reasons)));
        if (old)
            progress(roll->cli, "Failed: member %s still runs PostgreSQL %d.%d; install the new version there",
                     member_text(member, "name"), (int)(version / 10000), (int)(version % 10000));
        done = done && status != NULL && !pending && !old;
        json_decref(status);
    }
    return done;
}

/* "15.4" is 150004. */
static int version_number(const char *text)
{
    char *rest;
    long major = strtol(text, &rest, 10);

    return *rest == '.' ? (int)(major * 10000 + strtol(rest + 1, NULL, 10)) : 0;
}

int restart_rolling(const struct cli *cli, const struct cluster *cluster, const json_t *members, const char *version)
{
    struct rolling roll = {.cli = cli, .cluster = cluster, .members = members, .older_than = version_number(version)};
    json_t *leader = NULL;
    bool good;

    if (cluster_need_quorum(cli, cluster) != 0)
        return 1;
    if (cluster_paused(cluster))
        return cli_error(cli, "a rolling restart is not possible in maintenance mode: run `pgquorum resume` first");
    good = find_leader(&roll, &leader) && restart_all(&roll, leader);
    json_decref(leader);
    if (!good)
        return cli_error(cli, "the rolling restart has stopped; remove the cause and run the command again");
    if (!all_done(&roll))
        return 1;
    progress(cli, "%s", roll.steps > 0 ? "Rolling restart complete" : "None of these members needs a restart");
    return 0;
}
