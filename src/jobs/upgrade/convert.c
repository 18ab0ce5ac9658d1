/* The primary's job in a major upgrade: it runs pg_upgrade, and sends the result as a bundle (bundle.h) to the
 * standbys, called receivers here. Clients wait meanwhile, so the connections are made while pg_upgrade runs, and the
 * primary syncs while it sends. */

#include "channel.h"
#include "jobs/common/job.h"
#include "jobs/upgrade/bundle.h"
#include "jobs/upgrade/report.h"
#include "member.h"
#include "os/clock.h"
#include "pgdata/files/upgrade_files.h"
#include "pgquorum/base/json.h"
#include "tree.h"

#include <poll.h>
#include <pthread.h>
#include <stdio.h>

enum {
    LATE_MS = 5000, /* how long after pg_upgrade a receiver may still turn up */
    POLL_MS = 2
};

enum receiver_state { RECEIVER_AWAITED, RECEIVER_CONNECTED, RECEIVER_FAILED };

struct receiver {
    struct channel channel; /* belongs to its thread while the receiver is awaited */
    _Atomic enum receiver_state state;
    bool served; /* it has got all of the bundle so far */
};

struct receivers {
    struct receiver list[MEMBERS_MAX];
    size_t n;
};

static void *connect_receiver(void *ctx)
{
    struct receiver *r = ctx;

    r->state = channel_connect(&r->channel) ? RECEIVER_CONNECTED : RECEIVER_FAILED;
    return NULL;
}

/* The threads end with the process. */
static void call_receivers(const struct backup_job *job, struct receivers *all)
{
    const json_t *names = upgrade_job_of(job->arguments).receivers;
    pthread_t thread;

    for (; all->n < json_array_size(names) && all->n < MEMBERS_MAX; all->n++) {
        struct receiver *r = &all->list[all->n];

        r->channel = (struct channel){.host = job->host,
                                      .peer = json_string_value(json_array_get(names, all->n)),
                                      .errmsg = "cannot start a thread"};
        if (pthread_create(&thread, NULL, connect_receiver, r) != 0)
            r->state = RECEIVER_FAILED;
    }
}

static void await_receivers(struct receivers *all)
{
    uint64_t end_ms = monotonic_ms() + LATE_MS;

    for (struct receiver *r = all->list; r < all->list + all->n; r++) {
        while (r->state == RECEIVER_AWAITED && monotonic_ms() < end_ms)
            poll(NULL, 0, POLL_MS);
        r->served = r->state == RECEIVER_CONNECTED;
    }
}

static void to_receivers(void *ctx, const void *bytes, size_t len)
{
    struct receivers *all = ctx;

    for (struct receiver *r = all->list; r < all->list + all->n; r++) {
        if (r->served && !channel_write(&r->channel, bytes, len)) {
            r->served = false;
            r->state = RECEIVER_FAILED;
        }
    }
}

/* Waits for the served receivers to disconnect. Returns an object that says why each other one has no bundle. */
static json_t *release_receivers(struct receivers *all)
{
    json_t *unsent = json_object();

    for (struct receiver *r = all->list; r < all->list + all->n; r++) {
        if (r->served) {
            channel_drain(&r->channel);
        } else {
            json_add_text(unsent, r->channel.peer,
                          r->state == RECEIVER_FAILED ? r->channel.errmsg : "its job was not waiting for the bundle");
        }
    }
    return unsent;
}

struct delivery {
    struct member_upgrade m; /* a copy, with an error of its own */
    struct buf old;
    struct receivers receivers;
};

static void *deliver(void *ctx)
{
    struct delivery *d = ctx;

    await_receivers(&d->receivers);
    bundle_write(&d->m.io, &d->m.paths, &d->old, to_receivers, &d->receivers, &d->m.summary);
    return NULL;
}

/* Sends the bundle in a thread, while this member's own files, such as its configuration, are carried over and synced.
 * Both can run at once because those files are no part of the bundle. */
static int deliver_and_complete(struct member_upgrade *m, struct delivery *d)
{
    pthread_t thread;

    d->m = *m;
    if (pthread_create(&thread, NULL, deliver, d) != 0)
        return member_fail(m, "cannot start a thread");
    if (member_carry(m) != 0 || upgrade_sync(&m->io, m->paths.other) != 0)
        return m->io.err;
    pthread_join(thread, NULL);
    *m = d->m;
    return m->io.err != 0 ? m->io.err : upgrade_complete(&m->io, &m->paths, m->summary.system_id);
}

/* The member's log shows where the pause went. */
static void log_time(const char *what, uint64_t *since_ms)
{
    uint64_t now_ms = monotonic_ms();

    fprintf(stderr, "%s took %llu ms\n", what, (unsigned long long)(now_ms - *since_ms));
    *since_ms = now_ms;
}

json_t *job_upgrade_convert(struct backup_job *job)
{
    static struct delivery d; /* threads may outlive this call */
    uint64_t since_ms = monotonic_ms();
    struct member_upgrade m = {0};
    struct controldata made;

    if (member_begin(&m, job, true, false) != 0 || bundle_list_old(&m.io, m.paths.data, &d.old) != 0)
        return member_result(&m);
    log_time("listing the old files", &since_ms);
    call_receivers(job, &d.receivers);
    tree_prefetch(job->data_dir);
    job_progress("running pg_upgrade");
    if (pg_upgrade_run(&m) != 0 || member_control(&m, upgrade_new_bin_dir(job), m.paths.other, &made) != 0)
        return member_result(&m);
    log_time("pg_upgrade", &since_ms);
    job_progress("sending the bundle");
    m.summary.system_id = made.control.system_id;
    if (deliver_and_complete(&m, &d) != 0)
        return member_result(&m);
    log_time("sending the bundle and syncing", &since_ms);
    return upgrade_result_json((struct upgrade_result){.system_id = m.summary.system_id,
                                                       .digest = m.summary.digest,
                                                       .checkpoint_lsn = made.control.checkpoint_lsn,
                                                       .unsent = release_receivers(&d.receivers)});
}
