#include "vip_clients.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/peer.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

enum {
    POLL_MS = 250,
    ALL_AFTER_MS = 10000, /* a change; the whole list drops the closed connections */
};

/* From getting the address. The first follows its announcement. Linux answers one tickle ACK in half a second. */
static const uint32_t rounds_ms[] = {100, 700, 2000, 5000, 15000};

static void submit(struct vip_clients *c, uv_work_cb run, uv_after_work_cb done)
{
    assert(!c->task.running);
    c->task.work.data = c;
    c->task.running = uv_queue_work(c->loop, &c->task.work, run, done) == 0;
}

static bool task_succeeded(struct vip_clients *c, const char *what)
{
    c->task.running = false;
    if (c->task.error != 0 && c->task.error != c->logged_error) {
        c->logged_error = c->task.error;
        log_warning(c->log, "cannot %s: %s; clients of the virtual IP need their own timeouts to notice a lost host",
                    what, strerror(c->task.error));
    }
    return c->task.error == 0;
}

/* ---- the former holder's connections ---- */

static void tickle_run(uv_work_t *work)
{
    struct vip_clients_task *task = &((struct vip_clients *)work->data)->task;

    vip_connections_sort(&task->connections);
    task->error = vip_tcp_tickle(&task->connections);
}

static void tickle_done(uv_work_t *work, int status)
{
    (void)status;
    (void)task_succeeded(work->data, "end the former primary's connections");
}

static uint64_t tickle_due_ms(const struct vip_clients *c)
{
    bool has_clients = vip_connections_are_at(&c->former, &c->held) && vip_connections_count(&c->former) > 0;

    return has_clients && c->rounds < LENGTH_OF(rounds_ms) ? c->held_ms + rounds_ms[c->rounds] : UINT64_MAX;
}

static void tickle(struct vip_clients *c)
{
    assert(c->held.family != 0 && vip_connections_are_at(&c->former, &c->held));
    if (c->rounds == 0) {
        log_info(c->log, "telling %zu former connection(s) at the virtual IP that they have ended",
                 vip_connections_count(&c->former));
    }
    c->rounds++;
    vip_connections_copy(&c->former, &c->task.connections);
    submit(c, tickle_run, tickle_done);
}

bool vip_clients_take(struct vip_clients *c, const void *message, size_t len)
{
    if (!vip_connections_apply(&c->former, message, len))
        return false;
    log_debug(c->log, "%zu connection(s) at the virtual IP are known", vip_connections_count(&c->former));
    return true;
}

/* ---- this member's connections ---- */

static bool is_database_member(const struct vip_clients *c, const struct peer_info *peer)
{
    const struct state_member *member = state_find_member_id(dcs_state(c->dcs), peer->id);

    return member != NULL && member->role != MEMBER_WITNESS;
}

static uint64_t audience(const struct vip_clients *c)
{
    uint64_t sum = 0;

    EACH_PEER(c->dcs, peer) {
        if (is_database_member(c, peer->info))
            sum += peer->info->connections;
    }
    return sum;
}

/* The messages wait behind all Raft traffic, and so behind the lease. */
static void tell(const struct vip_clients *c, const struct vip_connections *connections, enum vip_message type)
{
    buf_auto message = {.max = FRAME_LEN_MAX};

    vip_connections_encode(connections, type, &message);
    EACH_PEER(c->dcs, peer) {
        if (!message.failed && is_database_member(c, peer->info))
            (void)dcs_relay(c->dcs, peer->info->id, message.bytes, message.len);
    }
}

static void list_run(uv_work_t *work)
{
    struct vip_clients_task *task = &((struct vip_clients *)work->data)->task;

    task->error = vip_tcp_list(task->ports, &task->connections);
    vip_connections_sort(&task->connections);
}

static void list_done(uv_work_t *work, int status)
{
    struct vip_clients *c = work->data;
    const struct vip_connections *now = &c->task.connections;
    struct vip_connections added = {0};

    (void)status;
    if (!task_succeeded(c, "list the connections") || c->dcs == NULL || !vip_connections_are_at(now, &c->held))
        return;
    vip_connections_added(&c->listed, now, &added);
    c->told += vip_connections_count(&added);
    if (c->task.message == VIP_MESSAGE_ALL || c->told > VIP_CONNECTIONS_MAX) {
        tell(c, now, VIP_MESSAGE_ALL);
        c->told = vip_connections_count(now);
        c->all_ms = UINT64_MAX;
    } else if (vip_connections_count(&added) > 0) {
        tell(c, &added, VIP_MESSAGE_ADDED);
        c->all_ms = MIN(c->all_ms, c->poll_ms + ALL_AFTER_MS);
    }
    vip_connections_copy(now, &c->listed);
    buf_close(&added.list);
}

/* A listing walks the kernel's whole table of connections, so it needs a reason. */
static void poll_connections(struct vip_clients *c, const int ports[VIP_PORTS], uint64_t now_ms)
{
    uint64_t accepted = vip_tcp_accepted(), listeners = audience(c);

    c->poll_ms = now_ms + POLL_MS;
    if (listeners != c->audience)
        c->all_ms = 0;
    c->audience = listeners;
    if (accepted != 0 && accepted == c->accepted && now_ms < c->all_ms)
        return;
    c->accepted = accepted;
    c->task.message = now_ms >= c->all_ms ? VIP_MESSAGE_ALL : VIP_MESSAGE_ADDED;
    memcpy(c->task.ports, ports, sizeof(c->task.ports));
    vip_connections_reset(&c->task.connections, &c->held);
    submit(c, list_run, list_done);
}

/* ---- the loop ---- */

/* This member may get the address again, and its clients may have missed the close of their connections. */
static void lose_address(struct vip_clients *c)
{
    vip_connections_copy(&c->listed, &c->former);
    c->held = (struct vip_address){0};
}

/* The members keep the former holder's list until its last round, in case this host is lost too. */
static void get_address(struct vip_clients *c, const struct vip_address *address, uint64_t now_ms)
{
    c->held = *address;
    c->held_ms = c->poll_ms = now_ms;
    c->rounds = 0;
    vip_connections_reset(&c->listed, address);
    c->accepted = 0;
    c->audience = audience(c);
    c->told = vip_connections_count(&c->former);
    c->all_ms = now_ms + rounds_ms[LENGTH_OF(rounds_ms) - 1];
}

void vip_clients_run(struct vip_clients *c, const struct vip_address *held, const int ports[VIP_PORTS], uint64_t now_ms)
{
    if (c->held.family != 0 && (held == NULL || !vip_connections_are_at(&c->listed, held)))
        lose_address(c);
    if (c->held.family == 0 && held != NULL)
        get_address(c, held, now_ms);
    if (now_ms < vip_clients_due_ms(c))
        return;
    if (now_ms >= tickle_due_ms(c))
        tickle(c);
    else
        poll_connections(c, ports, now_ms);
}

uint64_t vip_clients_due_ms(const struct vip_clients *c)
{
    return c->held.family == 0 || c->task.running ? UINT64_MAX : MIN(tickle_due_ms(c), c->poll_ms);
}

void vip_clients_free(struct vip_clients *c)
{
    buf_close(&c->task.connections.list);
    buf_close(&c->former.list);
    buf_close(&c->listed.list);
}
