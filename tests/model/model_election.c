/* Walks through every history of a few changes of the holder, and has each election judged (README.md).
 *
 *   model_election SCOPE */

#include "election_model.h"

#include "pgquorum/base/array.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    FIRST_LSN = 5000,
    LITTLE = LIMIT / 10, /* WAL whose loss is allowed, even several times over */
    MUCH = LIMIT * 10,
    WHOLE_RECORD = 1 << RECORD_PROMOTION | 1 << RECORD_POSITION,
};

static const struct scope scopes[] = {
    {"async", .depth = 2, .hosts = 3, .mode = MODE_ASYNC},
    {"witness", .depth = 2, .hosts = 2, .mode = MODE_ASYNC},
    {"refused", .depth = 2, .hosts = 3, .mode = MODE_ASYNC, .refusals = true},
    {"on", .depth = 2, .hosts = 3, .mode = MODE_ON},
    {"quorum", .depth = 2, .hosts = 3, .mode = MODE_QUORUM},
    {"local", .depth = 2, .hosts = 3, .mode = MODE_LOCAL},
    {"silent", .depth = 2, .hosts = 3, .mode = MODE_ASYNC, .silent = true},
    {"stored", .depth = 2, .hosts = 3, .mode = MODE_ASYNC, .start = START_STORED},
    {"restored", .depth = 2, .hosts = 3, .mode = MODE_ASYNC, .start = START_RESTORED},
    {"standby", .depth = 2, .hosts = 3, .mode = MODE_ASYNC, .start = START_STANDBY},
    {"async-3", .depth = 3, .hosts = 3, .mode = MODE_ASYNC},
    {"witness-3", .depth = 3, .hosts = 2, .mode = MODE_ON},
    {"on-3", .depth = 3, .hosts = 3, .mode = MODE_ON, .sample = 4},
    {"quorum-3", .depth = 3, .hosts = 3, .mode = MODE_QUORUM, .sample = 4},
    {"local-3", .depth = 3, .hosts = 3, .mode = MODE_LOCAL, .sample = 4},
    {"silent-3", .depth = 3, .hosts = 3, .mode = MODE_QUORUM, .silent = true, .sample = 4},
    {"stored-3", .depth = 3, .hosts = 3, .mode = MODE_ASYNC, .start = START_STORED, .sample = 4},
    {"restored-3", .depth = 3, .hosts = 3, .mode = MODE_QUORUM, .start = START_RESTORED, .sample = 4},
    {"standby-3", .depth = 3, .hosts = 3, .mode = MODE_ASYNC, .start = START_STANDBY, .sample = 4},
};

static void walk(const struct world *before, unsigned depth);

static void tell(struct world *w, unsigned host, const char *text)
{
    assert(w->events_nr < EVENTS_MAX);
    w->events[w->events_nr++] = (struct event){host, text};
}

/* The same steps on every run and platform. */
static bool is_left_out(const struct world *w)
{
    static uint64_t random = 1;

    if (w->scope->sample == 0 || w->holder_changes == 0)
        return false;
    random = random * 6364136223846793005U + 1442695040888963407U;
    return (random >> 33) % w->scope->sample != 0;
}

static void lose_holder(struct world *w, const char *when, unsigned depth)
{
    tell(w, w->holder, when);
    cluster_expire_lease();
    walk(w, depth);
}

/* ---- a primary ---- */

static void write_wal(struct world *w, uint64_t bytes)
{
    w->at[w->holder].lsn += bytes;
    w->ends[w->at[w->holder].timeline] = w->at[w->holder].lsn;
}

/* It is rewound if it has to be. */
static void follow(struct world *w, unsigned host, uint64_t lsn)
{
    w->at[host] = (struct position){w->at[w->holder].timeline, lsn};
    w->led &= ~(1U << host);
}

static unsigned other_host(const struct world *w, unsigned k)
{
    return (w->holder + 1 + k) % w->scope->hosts;
}

/* The set has the standbys that follow, or the first of them. Without one, the primary commits alone. */
static void acknowledge(struct world *w, unsigned followers)
{
    enum mode mode = w->scope->mode;

    w->served = w->acknowledged = w->at[w->holder];
    if (mode == MODE_ASYNC)
        return;
    if (mode == MODE_ON)
        followers &= -followers;
    w->set = followers | 1U << w->holder;
    w->set_primary = w->holder;
    w->quorum = followers != 0 ? (unsigned)__builtin_popcount(followers) - 1 : 0;
    if (mode == MODE_LOCAL || followers == 0)
        return;
    w->acknowledged.lsn = 0;
    for (unsigned host = 0; host < HOSTS; host++) {
        if ((followers >> host & 1) != 0)
            w->acknowledged.lsn = MAX(w->acknowledged.lsn, w->at[host].lsn);
    }
}

enum progress {
    AWAY,
    GETS_NOTHING,
    GETS_ALL,
    GETS_NEARLY_ALL,
    PROGRESSES,
};

static void commit(struct world *w, uint64_t bytes, const enum progress progress[HOSTS - 1])
{
    static const char *const texts[PROGRESSES] = {"is away", "follows and gets nothing", "gets all", "gets nearly all"};
    uint64_t begin = w->at[w->holder].lsn, end = begin + bytes;
    const uint64_t reached[PROGRESSES] = {[GETS_NOTHING] = begin, [GETS_ALL] = end, [GETS_NEARLY_ALL] = end - LITTLE};
    unsigned followers = 0;

    tell(w, w->holder, bytes > LIMIT ? "commits much" : "commits a little");
    write_wal(w, bytes);
    for (unsigned k = 0; k < HOSTS - 1 && k + 1 < w->scope->hosts; k++) {
        tell(w, other_host(w, k), texts[progress[k]]);
        if (progress[k] == AWAY)
            continue;
        follow(w, other_host(w, k), reached[progress[k]]);
        followers |= 1U << other_host(w, k);
    }
    acknowledge(w, followers);
    w->just_served = true;
    w->only_granted = false;
    w->promoted_nr = 0;
    w->wanted = (struct position){0};
    w->unsure = w->half_recorded = false;
}

/* The primary commits, and is lost. Its last position is only heard, in which case the history ends, or recorded. */
static void serve_once(const struct world *promoted, uint64_t bytes, const enum progress progress[HOSTS - 1],
                       unsigned depth)
{
    struct world w = *promoted, heard;
    struct saved_state saved;

    commit(&w, bytes, progress);
    if (w.scope->refusals)
        cluster_refuse_switchover();
    cluster_save(&saved);
    heard = w;
    heard.heard = true;
    lose_holder(&heard, "is lost, and the others have heard its last position", 0);
    cluster_restore(&saved);
    cluster_record(&w, RECORD_POSITION);
    lose_holder(&w, "records its position, and is lost", depth);
}

/* Whether another choice leads to the same history, perhaps with the first two standbys exchanged. */
static bool is_repeated(const struct world *w, uint64_t bytes, const enum progress progress[HOSTS - 1])
{
    bool are_alike = w->holder_changes == 0 && w->scope->hosts == HOSTS && w->scope->mode != MODE_ON;

    if (bytes == LITTLE && (progress[0] == GETS_NEARLY_ALL || progress[1] == GETS_NEARLY_ALL))
        return true;
    return are_alike && progress[0] > progress[1];
}

static void serve(const struct world *promoted, unsigned depth)
{
    unsigned seconds = promoted->scope->hosts > 2 ? PROGRESSES : 1;
    struct saved_state saved;

    cluster_save(&saved);
    for (uint64_t bytes = LITTLE; bytes <= LITTLE + MUCH; bytes += MUCH) {
        for (unsigned choice = 0; choice < PROGRESSES * seconds; choice++) {
            const enum progress progress[HOSTS - 1] = {choice % PROGRESSES, choice / PROGRESSES};

            if (is_repeated(promoted, bytes, progress) || is_left_out(promoted))
                continue;
            cluster_restore(&saved);
            serve_once(promoted, bytes, progress, depth);
        }
    }
}

/* ---- a promotion ---- */

/* Before it opens, the holder records a set of its own. Unless it was chosen, that keeps the former one's members. */
static void promote(struct world *w, uint32_t timeline, bool chosen)
{
    assert(timeline < TIMELINES);
    w->branches[timeline] = w->at[w->holder];
    w->at[w->holder].timeline = timeline;
    write_wal(w, 1);
    w->led |= 1U << w->holder;
    w->promoted[w->promoted_nr++] = (struct promoted){w->at[w->holder], chosen};
    tell(w, w->holder, "is promoted");
    if (w->scope->mode == MODE_ASYNC)
        return;
    w->set_primary = w->holder;
    if (chosen) {
        w->set = 1U << w->holder;
        w->quorum = 0;
    }
}

/* The new primary is lost before it serves a client. One standby may have followed it. */
static void lose_early(const struct world *promoted, unsigned depth)
{
    struct saved_state saved;

    cluster_save(&saved);
    for (unsigned k = 0; k < promoted->scope->hosts; k++) {
        struct world w = *promoted;
        unsigned follower = other_host(&w, k);

        if (is_left_out(&w))
            continue;
        if (follower != w.holder) {
            follow(&w, follower, w.at[w.holder].lsn);
            tell(&w, follower, "follows");
        }
        cluster_restore(&saved);
        lose_holder(&w, "is lost", depth);
    }
    cluster_restore(&saved);
}

/* Lets the records of a promotion reach the log in every order that the agent allows, and loses the primary after each.
 * `skipped` has the kinds that were possible before. They commute with the rest, and another branch tries them. */
static void record_promotion(const struct world *promoted, unsigned skipped, unsigned depth)
{
    static const char *const texts[RECORDS] = {"records its origin or timeline", "records its position",
                                               "records its history"};
    struct saved_state saved;
    bool records_origin;

    lose_early(promoted, depth);
    cluster_save(&saved);
    records_origin = !promoted->is_older || saved.format > 1;
    for (enum record record = 0; record < RECORDS; record++) {
        struct world w = *promoted;

        if ((skipped >> record & 1) != 0 || !cluster_record(&w, record))
            continue;
        tell(&w, w.holder, texts[record]);
        /* The position alone does not say that its author was promoted. */
        if (record != RECORD_POSITION || records_origin) {
            w.wanted = (struct position){0};
            w.unsure = false;
        }
        w.recorded |= 1U << record;
        w.half_recorded = !records_origin && (w.recorded & WHOLE_RECORD) != WHOLE_RECORD;
        record_promotion(&w, skipped, depth);
        cluster_restore(&saved);
        skipped |= 1U << record;
    }
}

static void record_all(const struct world *w)
{
    bool recorded = true;

    while (recorded) {
        recorded = false;
        for (enum record record = 0; record < RECORDS; record++)
            recorded |= cluster_record(w, record);
    }
    judge_all_recorded(w);
}

/* The holder has opened on a new timeline. It is lost while it records that, or it goes on to serve. */
static void begin_timeline(const struct world *w, unsigned depth)
{
    struct saved_state opened;

    cluster_save(&opened);
    record_promotion(w, 0, depth);
    cluster_restore(&opened);
    record_all(w);
    serve(w, depth);
}

static void stay_silent(const struct world *promoted, unsigned depth)
{
    struct world w = *promoted;
    struct saved_state opened;

    w.is_silent = true;
    tell(&w, w.holder, "answers no query");
    cluster_save(&opened);
    record_promotion(&w, 0, depth);
    cluster_restore(&opened);
    record_all(&w);
}

/* ---- a change of the holder ---- */

static void grant(const struct world *before, unsigned host, bool chosen, unsigned depth)
{
    struct world w = *before, unpromoted;
    struct saved_state granted;
    uint32_t timeline;

    w.holder = host;
    w.holder_changes++;
    w.just_served = w.is_silent = false;
    w.recorded = 0;
    w.unsure = w.scope->refusals && !chosen;
    if (chosen && w.only_granted)
        w.served = w.acknowledged = w.at[host]; /* this grant erases the only record of the loss */
    if (chosen)
        w.wanted = w.at[host];
    else if (w.is_older)
        w.wanted = (struct position){0}; /* release 0.8.0 may not have waited, and its grant erases the operator's */
    tell(&w, host, chosen ? "is chosen by an operator" : "is elected");
    timeline = cluster_grant(&w, chosen);
    cluster_save(&granted);

    unpromoted = w;
    lose_holder(&unpromoted, "is lost before its promotion", depth);

    cluster_restore(&granted);
    promote(&w, timeline, chosen);
    if (w.scope->silent)
        stay_silent(&w, depth);

    cluster_restore(&granted);
    begin_timeline(&w, depth);
}

/* ---- a restore ---- */

/* The heir has data from before the first commit. It gets the next grant, with or without a further promotion. */
static void restore(const struct world *before, unsigned heir, unsigned depth)
{
    struct world w = *before;
    struct saved_state switched;

    w.restored = cluster_switch_to_restored();
    w.branches[w.restored] = (struct position){1, FIRST_LSN - MUCH};
    w.holder = heir;
    w.at[heir] = (struct position){w.restored, FIRST_LSN - MUCH};
    write_wal(&w, 1);
    acknowledge(&w, 0);
    tell(&w, heir, "has restored older data");
    cluster_save(&switched);
    grant(&w, heir, false, depth);

    cluster_restore(&switched);
    w.holder_changes++;
    w.just_served = false;
    w.led |= 1U << heir;
    cluster_grant_as_it_is(&w);
    tell(&w, heir, "opens on the restored timeline");
    begin_timeline(&w, depth);
}

/* ---- the walk ---- */

static void upgrade(const struct world *before, unsigned depth)
{
    struct world w = *before;

    w.is_older = false;
    tell(&w, w.holder, "and the others are upgraded");
    walk(&w, depth);
}

/* A member that can win is elected. An operator can choose any other, unless a restore has given up its data. */
static void walk(const struct world *before, unsigned depth)
{
    unsigned winners = judge_election(before);
    bool may_restore = before->scope->start == START_RESTORED && before->restored == 0 && before->just_served;
    struct saved_state saved;

    cluster_save(&saved);
    if (before->is_older)
        upgrade(before, depth);
    for (unsigned host = 0; depth > 0 && host < before->scope->hosts; host++) {
        cluster_restore(&saved);
        if (before->at[host].timeline >= before->restored)
            grant(before, host, (winners >> host & 1) == 0, depth - 1);
        cluster_restore(&saved);
        if (may_restore)
            restore(before, host, depth - 1);
    }
}

/* The source has had two failovers, and the standby leader has received much of its new timeline. Nobody records that.
 * The cluster has just been told to promote: the leader is lost first, or takes the lock anew for its promotion. */
static void follow_source(const struct world *before, const enum progress progress[HOSTS - 1])
{
    struct world w = *before;
    struct saved_state saved;

    cluster_expire_lease();
    cluster_grant_as_it_is(&w);
    w.led = 0;
    for (uint32_t timeline = 2; timeline <= 3; timeline++) {
        w.branches[timeline] = w.at[w.holder];
        w.at[w.holder].timeline = timeline;
    }
    tell(&w, w.holder, "is the standby leader, and follows its source onto a new timeline");
    commit(&w, MUCH, progress);
    cluster_save(&saved);
    for (int is_hearsay = 0; is_hearsay <= 1; is_hearsay++) {
        struct world heard = w;

        heard.heard = true;
        heard.is_hearsay = is_hearsay;
        cluster_refuse_switchover(); /* the state then does not tell who chose the leader */
        lose_holder(&heard, "is lost, and the others have heard its last position", 0);
        cluster_restore(&saved);
    }
    cluster_expire_lease();
    w.only_granted = true;
    grant(&w, w.holder, false, w.scope->depth - 1);
}

static struct world create(const struct scope *scope)
{
    struct world w = {.scope = scope, .is_older = scope->start == START_STORED, .led = 1};

    for (unsigned host = 0; host < HOSTS; host++)
        w.at[host] = (struct position){1, FIRST_LSN};
    cluster_create(&w);
    return w;
}

static void explore(const struct scope *scope)
{
    struct world w = create(scope);

    cluster_record(&w, RECORD_POSITION);
    serve(&w, scope->depth);
}

/* A standby cluster that was once the primary one still has the records of that time. */
static void explore_standby_cluster(const struct scope *scope)
{
    for (unsigned choice = 0; choice < 2 * PROGRESSES * PROGRESSES; choice++) {
        const enum progress progress[HOSTS - 1] = {choice % PROGRESSES, choice / PROGRESSES % PROGRESSES};
        struct world w = create(scope);

        if (choice >= PROGRESSES * PROGRESSES)
            cluster_record(&w, RECORD_POSITION);
        follow_source(&w, progress);
    }
}

int main(int argc, char **argv)
{
    EACH_OF(scopes, LENGTH_OF(scopes), scope) {
        if (argc != 2 || strcmp(argv[1], scope->name) != 0)
            continue;
        if (scope->start == START_STANDBY)
            explore_standby_cluster(scope);
        else
            explore(scope);
        return judge_report(scope) ? 0 : 1;
    }
    fprintf(stderr, "usage: model_election SCOPE, which is one of:");
    EACH_OF(scopes, LENGTH_OF(scopes), scope)
        fprintf(stderr, " %s", scope->name);
    fputc('\n', stderr);
    return 2;
}
