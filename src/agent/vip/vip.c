/* Manages the virtual IP on the agent's event loop. It writes the claim (vip_claim.h), which says whether and until
 * when this host may have the address, to the page shared with the guard process. A thread (vip_thread.h) makes the
 * calls to the kernel, which may block, and reports back. */
#include "pgquorum/agent/vip.h"

#include "agent/fencing/guard_page.h"
#include "pgquorum/agent/guard.h"
#include "pgquorum/agent/vip_claim.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/vip_address.h"
#include "vip_thread.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

enum {
    EXPIRY_LATE_MS = 500, /* the kernel removes an expired address up to this much later */
    PROBE_EVERY_MS = 5000,
};

/* A probe asks whether another machine has an address that is new to the lock holder. */
struct probe {
    uv_work_t work;
    bool running, unused;
    uint64_t due_ms;
    struct vip_address address;
    char heard[VIP_TEXT_LEN]; /* written by the thread */
    char owner[VIP_TEXT_LEN]; /* the machine that has the address, "" none */
};

struct vip {
    struct vip_config cfg;
    uv_async_t reported;
    uv_timer_t expired;
    struct vip_thread *thread; /* NULL until there is an address */
    struct vip_claim claim;    /* as in the page */
    uint64_t changed_sequence; /* of the page when the claim last changed by more than an extension */
    uint64_t expired_ms;       /* without a tenure: by then the kernel has removed the address */
    unsigned peers_heard;
    struct vip_report report;
    bool configured;           /* the agent has read the log, and given its first address or none */
    struct vip_address usable; /* the configured address, or the former one until a probe has found that unused */
    struct probe probe;
};

static void log_changes(const struct vip *v, const struct vip_status *was, const struct vip_status *is)
{
    if (is->held && !was->held)
        log_info(v->cfg.log, "the virtual IP is on %s", is->interface);
    if (was->held && !is->held)
        log_info(v->cfg.log, "the virtual IP is no longer on this host");
    if (is->error[0] != 0 && strcmp(is->error, was->error) != 0)
        log_error(v->cfg.log, "virtual IP: %s", is->error);
    if (is->conflict[0] != 0 && was->conflict[0] == 0)
        log_warning(v->cfg.log, "another machine (%s) answers for the virtual IP", is->conflict);
}

static void reported_cb(uv_async_t *handle)
{
    struct vip *v = handle->data;
    struct vip_status was = v->report.status;

    vip_thread_report(v->thread, &v->report);
    log_changes(v, &was, &v->report.status);
    v->cfg.changed(v->cfg.ctx);
}

static void expired_cb(uv_timer_t *handle)
{
    struct vip *v = handle->data;

    v->cfg.changed(v->cfg.ctx);
}

static void thread_changed(void *ctx)
{
    struct vip *v = ctx;

    uv_async_send(&v->reported);
}

static void start_thread(struct vip *v)
{
    struct vip_status was;

    if (v->thread != NULL || v->claim.address.family == 0)
        return;
    was = v->report.status;
    v->report.status.error[0] = 0;
    v->thread = vip_thread_start(guard_shared_page(v->cfg.guard), thread_changed, v);
    if (v->thread == NULL) {
        snprintf(v->report.status.error, sizeof(v->report.status.error),
                 "the agent cannot start a thread to set the address: %s", strerror(errno));
    }
    log_changes(v, &was, &v->report.status);
}

static uint64_t expiry_ms(const struct vip_claim *claim, uint64_t now_ms)
{
    uint64_t least_ms = now_ms + (claim->tenure == VIP_LEASED ? 1000 : VIP_PAUSE_LIFETIME_S * 1000);

    return (claim->until_ms > least_ms ? claim->until_ms : least_ms) + EXPIRY_LATE_MS;
}

static void set_claim(struct vip *v, const struct vip_claim *next)
{
    bool extension = next->tenure == v->claim.tenure && next->remove_ms >= v->claim.remove_ms &&
                     memcmp(&next->address, &v->claim.address, sizeof(next->address)) == 0;
    uint64_t sequence;

    if (memcmp(next, &v->claim, sizeof(*next)) == 0)
        return;
    if (v->claim.tenure != VIP_NONE)
        v->expired_ms = expiry_ms(&v->claim, guard_now_ms());
    v->claim = *next;
    sequence = guard_set_vip(v->cfg.guard, next, !extension);
    if (extension)
        return;
    v->changed_sequence = sequence;
    if (v->thread != NULL)
        vip_thread_wake(v->thread);
}

struct vip *vip_new(const struct vip_config *cfg)
{
    struct vip *v = calloc(1, sizeof(*v));
    struct guard_facts page;

    if (v == NULL || uv_async_init(cfg->loop, &v->reported, reported_cb) != 0) {
        free(v);
        return NULL;
    }
    uv_timer_init(cfg->loop, &v->expired);
    v->reported.data = v->expired.data = v;
    v->cfg = *cfg;
    guard_facts(cfg->guard, &page);
    v->claim = page.vip;
    v->changed_sequence = 1; /* an earlier agent may have left the address: wait for the thread's first report */
    v->expired_ms = expiry_ms(&v->claim, guard_now_ms());
    start_thread(v);
    return v;
}

void vip_close(struct vip *v)
{
    if (v == NULL)
        return;
    if (!vip_thread_stop(v->thread)) {
        log_warning(v->cfg.log, "exiting although a request to the kernel about the virtual IP has not finished; "
                                "the address expires with its lifetime");
        guard_keep_page(v->cfg.guard);
    }
    v->thread = NULL;
    uv_close((uv_handle_t *)&v->reported, NULL);
    uv_close((uv_handle_t *)&v->expired, NULL);
}

void vip_free(struct vip *v)
{
    free(v);
}

const struct vip_address *vip_held(const struct vip *v)
{
    return v->claim.tenure != VIP_NONE && v->report.wanted && v->report.status.held ? &v->claim.address : NULL;
}

static bool closed(const struct vip *v)
{
    return uv_is_closing((const uv_handle_t *)&v->reported) != 0;
}

static void probe_run(uv_work_t *work)
{
    struct probe *probe = &((struct vip *)work->data)->probe;

    /* Errors are ignored, because the thread that sets the address reports the same ones. */
    (void)vip_probe(&probe->address, probe->heard);
}

static void probe_done(uv_work_t *work, int status)
{
    struct vip *v = work->data;
    struct probe *probe = &v->probe;

    (void)status;
    probe->running = false;
    if (closed(v))
        return;
    probe->unused = probe->heard[0] == 0;
    if (!probe->unused && probe->owner[0] == 0)
        log_error(v->cfg.log, "not taking the new virtual IP: another machine (%s) has it", probe->heard);
    memcpy(probe->owner, probe->heard, sizeof(probe->owner));
    probe->due_ms = probe->owner[0] != 0 ? guard_now_ms() + PROBE_EVERY_MS : 0;
    v->cfg.changed(v->cfg.ctx);
}

/* Adopts the configured address. After a change, the lock holder first probes whether another machine has it. No other
 * case probes: a standby would hear the primary, and a failover must not wait. */
static void choose_address(struct vip *v, const struct vip_address *configured, bool holds)
{
    struct probe *probe = &v->probe;
    bool unused = probe->unused && memcmp(configured, &probe->address, sizeof(*configured)) == 0;

    probe->unused = false;
    if (!v->configured || !holds || unused || configured->family == 0 ||
        memcmp(configured->bytes, v->usable.bytes, sizeof(configured->bytes)) == 0) {
        v->configured = true;
        v->usable = *configured;
        probe->owner[0] = 0;
    } else if (!probe->running && guard_now_ms() >= probe->due_ms) {
        probe->address = *configured;
        probe->work.data = v;
        probe->running = uv_queue_work(v->cfg.loop, &probe->work, probe_run, probe_done) == 0;
    }
}

static void vip_update(void *ctx, const struct vip_address *configured, const struct vip_facts *facts)
{
    struct vip *v = ctx;
    struct vip_claim next;

    if (closed(v))
        return;
    /* Until the log has been read, the cluster's setting is unknown, and an earlier agent's address must not go. */
    if (facts->lock_known || v->configured)
        choose_address(v, configured, facts->holds);
    else
        v->usable = v->claim.tenure != VIP_NONE ? v->claim.address : *configured;
    next = vip_claim_next(&v->claim, &v->usable, facts);
    /* With a valid lease, there is no other leader to yield the address to. */
    if (facts->holds && facts->renewed && facts->leased)
        atomic_store(&guard_shared_page(v->cfg.guard)->vip_yielded, 0);
    set_claim(v, &next);
    start_thread(v);
    /* A partition has healed: machines on its other side have missed the announcements. */
    if (v->thread != NULL && facts->peers_heard > v->peers_heard)
        vip_thread_announce(v->thread);
    v->peers_heard = facts->peers_heard;
}

static void vip_leased(void *ctx, uint64_t epoch, uint64_t remove_ms, uint64_t until_ms)
{
    struct vip *v = ctx;
    struct vip_claim next = v->claim;

    if (next.tenure != VIP_LEASED || next.epoch != epoch)
        return;
    next.remove_ms = remove_ms;
    next.until_ms = until_ms;
    set_claim(v, &next);
}

static bool vip_release(void *ctx)
{
    struct vip *v = ctx;
    uint64_t now_ms;

    set_claim(v, &(struct vip_claim){.address = v->claim.address});
    if (v->thread == NULL || (v->report.sequence >= v->changed_sequence && !v->report.status.held))
        return true;
    now_ms = guard_now_ms();
    if (now_ms >= v->expired_ms)
        return true;
    uv_timer_start(&v->expired, expired_cb, v->expired_ms - now_ms + 1, 0);
    return false;
}

static void vip_status(void *ctx, struct vip_status *ret)
{
    struct vip *v = ctx;
    const struct vip_address *address = v->claim.address.family != 0 ? &v->claim.address : &v->probe.address;
    char text[VIP_TEXT_LEN];

    *ret = (struct vip_status){0};
    if (v->claim.address.family == 0 && v->probe.owner[0] == 0)
        return;
    /* Just after a change, the thread's report is still about the former address. */
    if (v->thread == NULL || same_text(v->report.status.address, vip_address_with_prefix(&v->claim.address, text)))
        *ret = v->report.status;
    vip_address_with_prefix(address, ret->address);
    if (v->probe.owner[0] != 0) {
        snprintf(ret->error, sizeof(ret->error), "another machine (%.17s) has %.45s; choose an unused address",
                 v->probe.owner, vip_address_text(&v->probe.address, text));
        memcpy(ret->taken, text, sizeof(ret->taken));
    }
}

struct port_vip vip_port(struct vip *v)
{
    return (struct port_vip){v, vip_update, vip_leased, vip_release, vip_status};
}
