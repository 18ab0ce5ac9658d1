#include "vip_thread.h"

#include "agent/fencing/guard_page.h"
#include "pgquorum/agent/vip_claim.h"
#include "pgquorum/raft/status.h"
#include "vip_neighbour.h"
#include "vip_netlink.h"

#include <errno.h>
#include <linux/capability.h>
#include <net/if.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    STACK_LEN = 256 << 10,
    INSPECT_EVERY_MS = 5000,  /* a host without the address checks whether it could take it */
    FIRST_REPEAT_MS = 50,     /* the pause between announcements doubles from here ... */
    ANNOUNCE_EVERY_MS = 5000, /* ... to here */
    CONFLICT_PROBES = 2,      /* a conflict is over when this many probes have gone unanswered */
    BACKENDS_CLOSE_MS = 100,  /* after the postmaster's death, clients must still see their connections close */
};

struct vip_thread {
    struct guard_page *page;
    void (*changed)(void *ctx);
    void *ctx;
    pthread_t thread;
    int wake_fd;
    atomic_bool stopping, announce_asked;
    pthread_mutex_t mutex; /* for the next two */
    struct vip_report published;
    bool abandoned;

    /* The rest belongs to the thread. */
    struct vip_claim claim;
    struct vip_step step;
    struct vip_report report;
    struct vip_address address; /* the one that may be in the kernel; after a reload not yet the claim's */
    unsigned interface;         /* where this thread has set it, 0 nowhere */
    uint64_t expires_ms;        /* as this thread has set it */
    uint64_t inspect_ms;        /* while the address is not wanted: when to look for it next */
    struct {
        uint64_t pid, start, gone_ms;
        int pidfd;
    } server;
    struct vip_neighbour neighbour;
    uint64_t announce_ms, repeat_ms;
    int announce_error;
    unsigned unanswered;
};

#define FAIL(k, ...) snprintf((k)->report.status.error, sizeof((k)->report.status.error), __VA_ARGS__)

static bool is_backup(const struct vip_thread *k)
{
    return k->changed == NULL;
}

/* ---- deciding ---- */

static bool server_gone(struct vip_thread *k, uint64_t now_ms)
{
    struct pollfd exited = {.events = POLLIN};

    if (k->server.pid != k->claim.postmaster_pid || k->server.start != k->claim.postmaster_start) {
        if (k->server.pidfd >= 0)
            close(k->server.pidfd);
        k->server.pid = k->claim.postmaster_pid;
        k->server.start = k->claim.postmaster_start;
        k->server.pidfd = -1;
    }
    if (k->claim.tenure == VIP_NONE)
        return false;
    if (k->server.pidfd < 0)
        k->server.pidfd = guard_open_postgres((int)k->server.pid, k->server.start);
    exited.fd = k->server.pidfd;
    if (k->server.pidfd >= 0 && poll(&exited, 1, 0) <= 0)
        k->server.gone_ms = 0;
    else if (k->server.gone_ms == 0)
        k->server.gone_ms = now_ms;
    return k->server.gone_ms != 0 && now_ms >= k->server.gone_ms + BACKENDS_CLOSE_MS;
}

/* Returns the time of the decision. The order of the reads matters: the other thread sets a lifetime by a claim and a
 * time that are no newer than those read here. */
static uint64_t decide(struct vip_thread *k)
{
    struct vip_moment moment = {.backup = is_backup(k), .yielded = atomic_load(&k->page->vip_yielded) != 0};
    struct guard_slot slot;

    if (is_backup(k) || k->interface != 0)
        moment.expires_ms = atomic_load(&k->page->vip_expires_ms);
    k->report.sequence = guard_page_read(k->page, &slot);
    k->claim = slot.vip;
    moment.server_gone = server_gone(k, guard_now_ms());
    moment.now_ms = guard_now_ms();
    k->step = vip_step_next(&k->claim, &moment);
    k->report.wanted = k->step.wanted;
    return moment.now_ms;
}

static bool address_outdated(const struct vip_thread *k)
{
    return memcmp(&k->address, &k->claim.address, sizeof(k->address)) != 0;
}

/* ---- the address ---- */

static bool has_capabilities(void)
{
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct sets[_LINUX_CAPABILITY_U32S_3] = {0};
    const uint32_t needed = CAP_TO_MASK(CAP_NET_ADMIN) | CAP_TO_MASK(CAP_NET_RAW);

    return syscall(SYS_capget, &header, sets) != 0 || (sets[0].effective & needed) == needed;
}

static void note_place(struct vip_thread *k, unsigned interface)
{
    if (interface == 0 || if_indextoname(interface, k->report.status.interface) == NULL)
        k->report.status.interface[0] = 0;
}

/* Look at the kernel's addresses, and report what keeps this host from having the virtual IP. */
static bool inspect(struct vip_thread *k, struct vip_scan *ret)
{
    int error = vip_netlink_scan(&k->address, ret);
    char name[IF_NAMESIZE] = "?";

    if (error != 0) {
        FAIL(k, "cannot list the host's addresses: %s", strerror(error));
        return false;
    }
    k->report.status.held = ret->ours != 0;
    note_place(k, ret->ours != 0 ? ret->ours : ret->target);
    if (ret->foreign != 0) {
        (void)if_indextoname(ret->foreign, name);
        FAIL(k, "something else has configured the address on %s; remove it there", name);
    } else if (ret->target == 0 && k->address.interface[0] != 0) {
        FAIL(k, "the interface %s does not exist", k->address.interface);
    } else if (ret->target == 0) {
        FAIL(k, "no interface has an address in its subnet; correct the address or set vip.interface");
    } else if (!has_capabilities()) {
        FAIL(k, "the agent needs the capabilities CAP_NET_ADMIN and CAP_NET_RAW");
    } else {
        k->report.status.error[0] = 0;
    }
    return true;
}

static bool remove_from(struct vip_thread *k, unsigned interface)
{
    int error = vip_netlink_remove(&k->address, interface);

    if (error != 0) {
        FAIL(k, "cannot remove the address: %s; it stays until its lifetime ends", strerror(error));
        return false;
    }
    k->report.status.held = false;
    return true;
}

static bool remove_address(struct vip_thread *k)
{
    struct vip_scan scan;

    k->interface = 0;
    if (k->address.family == 0) {
        k->report.status = (struct vip_status){0};
        return true;
    }
    if (!inspect(k, &scan) || (scan.ours != 0 && !remove_from(k, scan.ours)))
        return false;
    atomic_store(&k->page->vip_expires_ms, 0);
    return true;
}

/* Adds the address, or renews its lifetime. Returns true if it has done so, or if the claim has changed meanwhile. */
static bool set_address(struct vip_thread *k)
{
    struct vip_scan scan;
    uint64_t now_ms;
    int error;

    if (!inspect(k, &scan) || scan.foreign != 0 || scan.target == 0)
        return false;
    if (scan.ours != 0 && (scan.ours != scan.target || scan.first)) {
        if (!remove_from(k, scan.ours))
            return false;
        atomic_store(&k->page->vip_expires_ms, 0);
    }
    now_ms = decide(k); /* the scan may have waited */
    if (k->step.lifetime_s == 0 || address_outdated(k))
        return true;
    error = vip_netlink_set(&k->address, scan.target, k->step.lifetime_s);
    if (error != 0) {
        if (k->report.status.error[0] == 0)
            FAIL(k, "cannot add the address to %s: %s", k->report.status.interface, strerror(error));
        return false;
    }
    k->expires_ms = now_ms + k->step.lifetime_s * UINT64_C(1000);
    atomic_store(&k->page->vip_expires_ms, k->expires_ms);
    if (scan.ours != scan.target || k->interface != scan.target)
        atomic_store(&k->announce_asked, true);
    k->interface = scan.target;
    k->report.status.held = true;
    note_place(k, scan.target);
    return true;
}

/* Takes one action. Returns true if the caller must decide again at once, because the claim may have changed. */
static bool act(struct vip_thread *k, uint64_t now_ms)
{
    if (address_outdated(k)) {
        /* The old address must be gone first, if only by its lifetime. */
        if (!remove_address(k) && k->report.status.held)
            return false;
        k->address = k->claim.address;
        k->inspect_ms = 0;
        return true;
    }
    if (k->step.wanted) {
        k->inspect_ms = 0;
        return k->step.lifetime_s != 0 && set_address(k);
    }
    if (now_ms < k->inspect_ms)
        return false;
    if (!remove_address(k))
        return false;
    k->inspect_ms = is_backup(k) ? UINT64_MAX : now_ms + INSPECT_EVERY_MS;
    return true;
}

/* ---- the neighbours ---- */

/* Returns the interface on which to listen for other users of the address, or 0. The guard listens only while it renews
 * in pause: without the agent, that is its only way to learn of a new leader. */
static unsigned listens_on(const struct vip_thread *k)
{
    if (!k->step.wanted || address_outdated(k))
        return 0;
    if (is_backup(k) && (k->claim.tenure != VIP_PAUSED || atomic_load(&k->page->vip_expires_ms) != k->expires_ms))
        return 0;
    return k->interface;
}

static void announce(struct vip_thread *k, uint64_t now_ms)
{
    if (atomic_exchange(&k->announce_asked, false)) {
        k->announce_ms = 0;
        k->repeat_ms = FIRST_REPEAT_MS;
    }
    if (now_ms < k->announce_ms)
        return;
    if (k->neighbour.interface != 0)
        k->announce_error = vip_neighbour_announce(&k->neighbour);
    /* The link may be down. Keep the interval short, so that a whole series of announcements follows its return. */
    if (k->announce_error != 0)
        k->repeat_ms = VIP_TICK_MS;
    k->announce_ms = now_ms + k->repeat_ms;
    k->repeat_ms = 2 * k->repeat_ms < ANNOUNCE_EVERY_MS ? 2 * k->repeat_ms : ANNOUNCE_EVERY_MS;
    if (k->unanswered >= CONFLICT_PROBES)
        k->report.status.conflict[0] = 0;
    k->unanswered++;
}

static void tend_neighbours(struct vip_thread *k, uint64_t now_ms)
{
    unsigned interface = listens_on(k);

    if (interface != k->neighbour.interface || memcmp(&k->neighbour.address, &k->address, sizeof(k->address)) != 0) {
        vip_neighbour_close(&k->neighbour);
        k->announce_error = interface != 0 ? vip_neighbour_open(&k->neighbour, &k->address, interface) : 0;
        k->report.status.conflict[0] = 0;
    }
    if (interface == 0)
        return;
    if (vip_neighbour_heard(&k->neighbour, k->report.status.conflict)) {
        k->unanswered = 0;
        if (is_backup(k))
            atomic_store(&k->page->vip_yielded, 1);
    }
    if (is_backup(k))
        return;
    announce(k, now_ms);
    if (k->announce_ms < k->step.due_ms)
        k->step.due_ms = k->announce_ms;
}

/* ---- the thread ---- */

static void publish(struct vip_thread *k)
{
    struct vip_report report = k->report;
    int guard_error = is_backup(k) ? 0 : (int)atomic_load(&k->page->vip_guard_errno);
    bool changed;

    vip_address_with_prefix(&k->claim.address, report.status.address);
    if (report.status.error[0] == 0 && k->announce_error != 0 && report.wanted) {
        snprintf(report.status.error, sizeof(report.status.error), "cannot announce the address on %s: %s",
                 report.status.interface, strerror(k->announce_error));
    }
    if (report.status.error[0] == 0 && guard_error != 0 && k->address.family != 0) {
        snprintf(report.status.error, sizeof(report.status.error),
                 "the guard cannot start a thread to renew and remove the address: %s", strerror(guard_error));
    }
    pthread_mutex_lock(&k->mutex);
    changed = vip_status_differs(&report.status, &k->published.status) ||
              (!report.wanted && report.sequence != k->published.sequence);
    k->published = report;
    if (changed && !is_backup(k) && !k->abandoned)
        k->changed(k->ctx);
    pthread_mutex_unlock(&k->mutex);
}

static void wait_until(const struct vip_thread *k, uint64_t due_ms)
{
    struct pollfd fds[] = {{.fd = k->wake_fd, .events = POLLIN}, {.fd = k->neighbour.fd, .events = POLLIN}};
    uint64_t now_ms = guard_now_ms();
    eventfd_t ignored;

    if (poll(fds, 2, due_ms > now_ms ? (int)(due_ms - now_ms) : 0) > 0 && fds[0].revents != 0)
        (void)eventfd_read(k->wake_fd, &ignored);
}

static void *run(void *argument)
{
    struct vip_thread *k = argument;
    struct sched_param lowest_real_time = {.sched_priority = sched_get_priority_min(SCHED_FIFO)};

    if (is_backup(k))
        (void)pthread_setschedparam(pthread_self(), SCHED_FIFO, &lowest_real_time);
    for (;;) {
        bool last = atomic_load(&k->stopping);
        uint64_t now_ms = decide(k);

        if (act(k, now_ms))
            continue;
        publish(k); /* a release waits for this, and closing a packet socket is slow */
        if (last)
            return NULL;
        tend_neighbours(k, now_ms);
        publish(k);
        wait_until(k, k->step.due_ms);
    }
}

static void destroy(struct vip_thread *k)
{
    vip_neighbour_close(&k->neighbour);
    if (k->server.pidfd >= 0)
        close(k->server.pidfd);
    if (k->wake_fd >= 0)
        close(k->wake_fd);
    pthread_mutex_destroy(&k->mutex);
    free(k);
}

/* Returns 0 or an error number. */
static int start_thread(struct vip_thread *k)
{
    pthread_attr_t attributes;
    sigset_t all, before;
    int error = pthread_attr_init(&attributes);

    if (error != 0)
        return error;
    (void)pthread_attr_setstacksize(&attributes, STACK_LEN);
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    error = pthread_create(&k->thread, &attributes, run, k);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    pthread_attr_destroy(&attributes);
    return error;
}

struct vip_thread *vip_thread_start(struct guard_page *page, void (*changed)(void *ctx), void *ctx)
{
    struct vip_thread *k = calloc(1, sizeof(*k));
    struct guard_slot slot;
    int error;

    if (k == NULL)
        return NULL;
    guard_page_read(page, &slot);
    k->page = page;
    k->changed = changed;
    k->ctx = ctx;
    k->address = slot.vip.address;
    k->server.pidfd = k->neighbour.fd = -1;
    pthread_mutex_init(&k->mutex, NULL);
    k->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    error = k->wake_fd < 0 ? errno : start_thread(k);
    if (error == 0)
        return k;
    destroy(k);
    errno = error;
    return NULL;
}

void vip_thread_wake(struct vip_thread *k)
{
    (void)eventfd_write(k->wake_fd, 1);
}

void vip_thread_announce(struct vip_thread *k)
{
    atomic_store(&k->announce_asked, true);
    vip_thread_wake(k);
}

void vip_thread_report(struct vip_thread *k, struct vip_report *ret)
{
    pthread_mutex_lock(&k->mutex);
    *ret = k->published;
    pthread_mutex_unlock(&k->mutex);
}

bool vip_thread_stop(struct vip_thread *k)
{
    uint64_t until_ms = guard_now_ms() + VIP_THREAD_EXIT_MS;

    if (k == NULL)
        return true;
    atomic_store(&k->stopping, true);
    vip_thread_wake(k);
    do { /* pthread_timedjoin_np() would follow the wall clock */
        if (pthread_tryjoin_np(k->thread, NULL) == 0) {
            destroy(k);
            return true;
        }
        (void)poll(NULL, 0, 1);
    } while (guard_now_ms() < until_ms);
    pthread_mutex_lock(&k->mutex);
    k->abandoned = true;
    pthread_mutex_unlock(&k->mutex);
    pthread_detach(k->thread);
    return false;
}
