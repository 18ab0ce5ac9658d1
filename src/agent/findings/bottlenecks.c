/* Finds the bottlenecks in a sample of the clients' sessions, and follows each from one sample to the next. */

#include "pgquorum/agent/findings/clients.h"

#include "pgquorum/agent/findings/clients_query.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

enum {
    MISSED_MAX = 2,  /* clients that time out and try again are not in every sample */
    SMALL_LIMIT = 5, /* a role with such a limit is probably a monitoring tool's, which may use it up */
    FEW_TRANSACTIONS = 10000,
};

#define REPAIR_STANDBY                                                                                                \
    "repair the standby (pgquorum list); see docs/runbooks/clients-wait.md#commits-wait-for-a-standby. Do not end a " \
    "waiting session, and never use kill -9"

/* NULL if the list is full. */
static struct bottleneck *add(struct client_watch *watch, enum bottleneck_kind kind)
{
    if (watch->nr == BOTTLENECKS_MAX)
        return NULL;
    watch->list[watch->nr] = (struct bottleneck){.kind = kind, .since_ms = watch->sampled_ms};
    return &watch->list[watch->nr++];
}

static void append_client(struct bottleneck *b, const json_t *session)
{
    static const char *const labels[] = {"application", "client", "role", "database"};

    text_append(b->what, sizeof(b->what), " (");
    EACH_OF(labels, LENGTH_OF(labels), label) {
        if (member_text(session, *label)[0] != '\0')
            text_append(b->what, sizeof(b->what), "%s %s, ", *label, member_text(session, *label));
    }
    text_append(b->what, sizeof(b->what), "%s)",
                member_text(session, json_given(session, "role") != NULL ? "state" : "type"));
}

static void add_limit(struct client_watch *watch, const json_t *limit)
{
    struct bottleneck *b = add(watch, BOTTLENECK_CONNECTIONS);
    unsigned allowed = (unsigned)member_count(limit, "allowed");
    uint64_t blocked = member_count(limit, "all_blocked"), commits = member_count(limit, "all_commits");
    bool of_server = member_is(limit, "kind", "server");
    bool group_commits = member_count(limit, "commits") > member_count(limit, "count") / 2;
    char key[2 * NAME_LEN];

    if (b == NULL)
        return;
    snprintf(key, sizeof(key), "%s %s", member_text(limit, "kind"), member_text(limit, "name"));
    snprintf(b->key, sizeof(b->key), "%s", key);
    snprintf(b->subject, sizeof(b->subject), "%s", of_server ? "server" : key);
    b->minor = member_is(limit, "kind", "role") && allowed <= SMALL_LIMIT && !member_flag(limit, "owns_database");
    text_append(b->what, sizeof(b->what), "all %u connections for %s are in use, %u of them by one client", allowed,
                of_server ? "applications" : b->key, (unsigned)member_count(limit, "count"));
    append_client(b, limit);
    /* A statement would end only the victims, whose successors would wait in their place. */
    b->is_consequence = group_commits || blocked + commits > member_count(limit, "all_sessions") / 2;
    if (b->is_consequence) {
        if (group_commits || commits > blocked)
            b->advice = "their commits wait for a standby, so " REPAIR_STANDBY;
        else
            b->advice = "most of them wait for a lock, so ending them does not help; `pgquorum activity` on that "
                        "member shows the transaction that holds it";
        return;
    }
    if (of_server)
        b->advice = "let that client open fewer, or raise max_connections. To end its sessions, run on that member:";
    else
        b->advice = "let that client open fewer, or raise CONNECTION LIMIT. To end its sessions, run on that member:";
    snprintf(b->statement, sizeof(b->statement), CLIENTS_TERMINATE "%s", member_text(limit, "condition"));
}

static void add_commit(struct client_watch *watch, const json_t *commit)
{
    struct bottleneck *b = add(watch, BOTTLENECK_COMMIT);

    if (b == NULL)
        return;
    b->sessions = (unsigned)member_count(commit, "count");
    snprintf(b->key, sizeof(b->key), "%s", member_text(commit, "transaction"));
    snprintf(b->subject, sizeof(b->subject), "commits");
    snprintf(b->what, sizeof(b->what), "%u commit(s) wait for a synchronous standby", b->sessions);
    b->advice = REPAIR_STANDBY;
}

/* Only a standby or a forgotten transaction counts. A statement that runs on the primary ends by itself. */
static void add_horizon(struct client_watch *watch, const json_t *holder)
{
    bool streams = member_is(holder, "type", "walsender"), idle = starts_with(member_text(holder, "state"), "idle in");
    const char *slot = member_text(holder, "slot");
    struct bottleneck *b = streams || idle || slot[0] != '\0' ? add(watch, BOTTLENECK_VACUUM) : NULL;

    if (b == NULL)
        return;
    snprintf(b->key, sizeof(b->key), "%s", member_text(holder, "transaction"));
    b->minor = member_count(holder, "age") < FEW_TRANSACTIONS;
    if (streams) {
        text_append(b->what, sizeof(b->what), "the standby %s", member_text(holder, "application"));
        b->advice = "end its oldest transaction, or let its replay go on. For a member, `pgquorum activity --member "
                    "NAME` shows the transaction, and the statement that ends it";
    } else if (slot[0] != '\0') {
        text_append(b->what, sizeof(b->what), "the unused replication slot %s", slot);
        b->advice = "bring its standby back, or remove that standby and its slot";
    } else {
        text_append(b->what, sizeof(b->what), "process %u", (unsigned)member_count(holder, "pid"));
        append_client(b, holder);
        b->advice = "let that transaction finish, or roll it back on that member:";
        snprintf(b->statement, sizeof(b->statement), "%s", member_text(holder, "statement"));
    }
}

/* Ending the startup process would stop the standby. The commit module does not let a session end while it waits for a
 * standby. Without the module, the others would see its commit, although a failover could still lose it. */
static void describe_holder(struct bottleneck *b, const json_t *holder)
{
    unsigned pid = (unsigned)member_count(holder, "pid");

    if (member_is(holder, "type", "prepared")) {
        text_append(b->what, sizeof(b->what), "a prepared transaction");
        b->advice = "let its transaction manager commit it or roll it back; `pgquorum activity` lists it";
    } else if (member_is(holder, "type", "startup")) {
        text_append(b->what, sizeof(b->what), "a transaction on the primary");
        b->advice = "let it finish, or end it there; `pgquorum activity` lists the oldest";
    } else if (member_is(holder, "wait", "SyncRep")) {
        text_append(b->what, sizeof(b->what), "process %u, whose commit waits for a standby", pid);
        b->advice = REPAIR_STANDBY;
    } else {
        text_append(b->what, sizeof(b->what), "process %u", pid);
        append_client(b, holder);
        b->advice = "let that transaction finish, or roll it back on that member:";
        snprintf(b->statement, sizeof(b->statement), "%s", member_text(holder, "statement"));
    }
}

/* The key changes when a queue forms behind a single session, so that the queue's time counts from then. */
static void add_holder(struct client_watch *watch, const char *pid, const json_t *holder, unsigned sessions)
{
    struct bottleneck *b = add(watch, BOTTLENECK_LOCK);

    if (b == NULL)
        return;
    b->sessions = sessions;
    snprintf(b->key, sizeof(b->key), "%s %s %d", pid, member_text(holder, "transaction"), sessions > 1);
    if (json_given(holder, "database") != NULL)
        snprintf(b->subject, sizeof(b->subject), "database %s", member_text(holder, "database"));
    else
        snprintf(b->subject, sizeof(b->subject), "replay");
    snprintf(b->what, sizeof(b->what), "%u session(s) wait for a lock of ", sessions);
    describe_holder(b, holder);
}

/* The process at the head of this session's queue. NULL in a deadlock, which PostgreSQL ends by itself. */
static const char *head_of_queue(const json_t *sessions, const char *pid)
{
    for (size_t steps = 0; steps < json_object_size(sessions); steps++) {
        const char *blocker = member_text(json_object_get(sessions, pid), "blocker");

        if (blocker[0] == '\0')
            return pid;
        pid = blocker;
    }
    return NULL;
}

/* Whether the session is an application's and waits for a lock. A wait for a virtual transaction ID does not count,
 * because it is a normal part of statements with CONCURRENTLY. */
static bool is_blocked_client(const json_t *session)
{
    return json_given(session, "blocker") != NULL && member_is(session, "type", "client backend") &&
           !member_is(session, "wait", "virtualxid") && !starts_with(member_text(session, "application"), "pgquorum ");
}

/* The sessions that have waited longest come first, so a full list leaves out only the newest queues. */
static void add_holders(struct client_watch *watch, const json_t *sessions)
{
    json_auto_t *queues = json_object();

    EACH_PAIR(sessions, pid, session) {
        const char *head = is_blocked_client(session) ? head_of_queue(sessions, pid) : NULL;

        if (head != NULL)
            json_add(queues, head, json_integer((json_int_t)member_count(queues, head) + 1));
    }
    EACH_KEY(queues, pid) {
        add_holder(watch, pid, json_object_get(sessions, pid), (unsigned)member_count(queues, pid));
    }
}

/* Keeps the start time of a bottleneck that is still there, and remembers a vanished one for MISSED_MAX samples. */
static void carry_over(struct client_watch *watch, const struct bottleneck *old)
{
    struct bottleneck *b = FIRST_OF(watch->list, watch->nr, e, e->kind == old->kind && same_text(e->key, old->key));

    if (b != NULL) {
        b->since_ms = old->since_ms;
    } else if (old->missed < MISSED_MAX) {
        b = add(watch, old->kind);
        if (b == NULL)
            return;
        *b = *old;
        b->missed++;
    }
}

/* Findings and `activity` keep this order. The limits are added first only so that a full list cannot lack them. */
static void put_consequences_last(struct client_watch *watch)
{
    for (unsigned i = watch->nr; i-- > 0;) {
        struct bottleneck moved = watch->list[i];

        if (moved.is_consequence) {
            memmove(&watch->list[i], &watch->list[i + 1], (watch->nr - i - 1) * sizeof(moved));
            watch->list[watch->nr - 1] = moved;
        }
    }
}

void client_watch_advance(struct client_watch *watch, const json_t *sample, uint64_t now_ms)
{
    const struct client_watch before = *watch;

    assert(now_ms >= before.sampled_ms);
    watch->sampled_ms = now_ms;
    watch->failures = sample == NULL ? before.failures + 1 : 0;
    watch->nr = 0;
    client_load_take(&watch->load, sample);
    EACH_ITEM(json_object_get(sample, "full"), limit) {
        add_limit(watch, limit);
    }
    if (json_given(sample, "unconfirmed") != NULL)
        add_commit(watch, json_object_get(sample, "unconfirmed"));
    add_horizon(watch, json_object_get(sample, "horizon"));
    add_holders(watch, json_object_get(sample, "sessions"));
    EACH_OF(before.list, before.nr, old) {
        carry_over(watch, old);
    }
    put_consequences_last(watch);
}
