#include "dcs_private.h"

#include "raft/deadline.h"
#include "raft/engine/engine_configuration.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Happy path: open the Raft directory -> (first formation: see everybody fresh) -> engine runs ->
 * commands are applied here and reported by `changed`. Failure modes: damage or a failed write stops the
 * engine for good (`fatal`); a lost majority only makes quorum false and proposals time out. */

enum {
    STATUS_EVERY_MS = 1000,
    PEERS_PER_MS = 3, /* dcs_run_arrived() */
    MEMBER_RETRY_MS = 1000,
    LEADER_COMMAND_RETRY_MS = 500,
    NO_SPACE_EVERY_MS = 5000,
    MOVED_EVERY_MS = 5000, /* who can do it alone has done it by then */
    ROLL_CALL_MS = 3000, /* covers the 2 s after which a node dials whoever should have dialled it */
};

static const char dcs_superseded_text[] =
    "the cluster was recovered without this node. To rejoin: stop pgquorum here, run 'pgquorum raft reseed', start it; "
    "its data directory is kept";

/* ---- facts ---- */

struct lease_facts dcs_lease_facts(const struct dcs *d)
{
    struct lease_facts f = {.generation = d->identity.generation};
    const struct engine_configuration *c;
    const struct engine_server *self;

    if (d->engine == NULL)
        return f;
    c = engine_applied_configuration(d->engine);
    self = engine_configuration_find(c, d->identity.id);
    f.configuration_index = c->index;
    f.voter = self != NULL && self->role == ENGINE_VOTER;
    f.caught_up = dcs_caught_up(d);
    return f;
}

unsigned dcs_voters(const struct engine_configuration *c, uint64_t voters[VOTERS_MAX])
{
    unsigned n = 0;

    for (unsigned i = 0; i < c->n && n < VOTERS_MAX; i++) {
        if (c->servers[i].role == ENGINE_VOTER)
            voters[n++] = c->servers[i].id;
    }
    return n;
}

struct dcs_known *dcs_know(struct dcs *d, uint64_t id)
{
    for (unsigned i = 0; i < d->known_nr; i++) {
        if (d->known[i].id == id)
            return &d->known[i];
    }
    for (unsigned i = 0; i < d->known_nr && d->known_nr == MEMBERS_MAX; i++) {
        if (peers_find(d->peers, d->known[i].id) != NULL)
            continue;
        member_status_close(&d->known[i].status); /* a former member, or a stranger */
        d->known[i] = d->known[--d->known_nr];
    }
    if (d->known_nr == MEMBERS_MAX)
        return NULL;
    d->known[d->known_nr] = (struct dcs_known){.id = id};
    member_status_init(&d->known[d->known_nr].status);
    return &d->known[d->known_nr++];
}

static bool dcs_member_differs(const struct dcs *d)
{
    const struct state_member *m = state_find_member(&d->state, d->name);
    const char *tags = d->member_tags == NULL ? "" : d->member_tags;

    return m == NULL || m->node_id != d->member.member.node_id ||
           m->incarnation != d->member.member.incarnation ||
           strcmp(m->raft_addr, d->member.member.raft_addr) != 0 ||
           strcmp(m->api_url, d->member.member.api_url) != 0 ||
           strcmp(m->conn_url, d->member.member.conn_url) != 0 ||
           strcmp(m->proxy_url, d->member.member.proxy_url) != 0 ||
           strcmp(m->version, d->member.member.version) != 0 ||
           m->format_max != d->member.member.format_max ||
           strcmp(m->tags == NULL ? "" : m->tags, tags) != 0;
}

static void dcs_note_member(struct dcs *d)
{
    d->member.member.node_id = d->identity.id; /* given by the admission, if later than the record */
    d->member_differs = d->has_member && dcs_member_differs(d);
}

void dcs_write_identity(struct dcs *d);

/* ---- engine hooks ---- */

static void dcs_engine_send(void *ctx, uint64_t id, const char *address, bool bulk, const void *bytes,
                            size_t len)
{
    struct dcs *d = ctx;

    (void)address;
    if (!dcs_may_send_raft(d, id))
        return;
    /* One class for all but snapshots: order within it is what libraft relies on (C5). */
    (void)peers_send(d->peers, id, FRAME_RAFT, bulk ? CLASS_BULK : CLASS_URGENT, bytes, len);
}

static int dcs_engine_apply(void *ctx, uint64_t index, uint64_t term, int type, const void *bytes,
                            size_t len)
{
    struct dcs *d = ctx;
    struct state_result result;
    struct reader r;
    uint64_t proposer, sequence;
    char text[ERRMSG_LEN];

    if (type != ENTRY_COMMAND) {
        state_skip(&d->state, index);
        committed_applied(&d->committed, &d->state, engine_applied_configuration(d->engine));
        return 0;
    }
    state_apply(&d->state, index, bytes, len, &result);
    if (result.err != 0 && result.err != ERR_REJECTED) {
        errmsg_set(text,
                   "Raft log entry %" PRIu64 " cannot be applied (%s). This binary cannot continue: a newer "
                   "version of pgquorum wrote it, or the log is damaged. Install the version that the "
                   "other nodes run and start again; nothing was changed.",
                   index, err_text(result.err));
        dcs_fatal(d, result.err, text);
        return result.err;
    }
    committed_applied(&d->committed, &d->state, engine_applied_configuration(d->engine));
    trace_position(d->trace, term, index, d->state.lock.epoch);
    if (index % 100 == 0 && trace_on(d->trace))
        trace_event(d->trace, "fsm.hash", "\"at\":%" PRIu64 ",\"hash\":\"%016" PRIx64 "\"", index,
                    state_digest(&d->state));
    if (result.changed & STATE_REQUEST)
        trace_event(d->trace, d->state.request.id != 0 ? "cmd.start" : "cmd.end", "\"id\":%" PRIu64,
                    d->state.request.id != 0 ? d->state.request.id : d->state.request.last_id);
    if (result.changed & (STATE_MEMBERS | STATE_LOCK))
        members_kick(&d->members);
    if (result.changed & STATE_LOCK) {
        lease_taker_applied(&d->taker, &d->state, dcs_now(d));
        trace_event(d->trace, "lock.applied", "\"phase\":\"%s\",\"holder\":\"%s\"",
                    lock_phase_name(d->state.lock.phase), d->state.lock.holder);
    }
    if (result.changed & (STATE_LOCK | STATE_HISTORY))
        timeline_notes_take(&d->timeline_notes, &d->state);
    dcs_note_member(d);
    d->changed |= result.changed;
    reader_init(&r, bytes, len);
    (void)reader_u8(&r); /* format */
    (void)reader_u8(&r); /* type */
    proposer = reader_u64(&r);
    sequence = reader_u64(&r);
    if (!r.failed && proposer == d->forward.proposer)
        forward_applied(&d->forward, sequence, &result);
    return 0;
}

static void dcs_engine_snapshot(void *ctx, struct buf *out)
{
    struct dcs *d = ctx;

    state_snapshot(&d->state, out);
}

static int dcs_engine_restore(void *ctx, uint64_t index, const void *bytes, size_t len)
{
    struct dcs *d = ctx;
    int rv = state_restore(&d->state, bytes, len);

    (void)index;
    if (rv == 0) {
        committed_applied(&d->committed, &d->state, engine_applied_configuration(d->engine));
        lease_taker_applied(&d->taker, &d->state, dcs_now(d));
        members_kick(&d->members);
        timeline_notes_take(&d->timeline_notes, &d->state);
        dcs_note_member(d);
        d->changed |= STATE_CLUSTER | STATE_LOCK | STATE_CONFIG | STATE_STATUS | STATE_SYNC |
                      STATE_MEMBERS | STATE_REQUEST | STATE_HISTORY | STATE_FAILSAFE;
    }
    return rv;
}

static void dcs_engine_changed(void *ctx)
{
    struct dcs *d = ctx;

    d->changed |= DCS_QUORUM;
    members_kick(&d->members);
}

static void dcs_engine_forgot(void *ctx, uint64_t id, uint64_t confirmed, uint64_t last)
{
    struct dcs *d = ctx;
    const struct state_member *m = state_find_member_id(&d->state, id);

    log_error(d->log,
              "%s had confirmed the Raft log up to entry %" PRIu64 ", and now has it up to %" PRIu64
              ": resending the missing entries. A disk that loses synced data can cost acknowledged writes: check the "
              "disk of its raft.data_dir, its write cache and its controller",
              m != NULL ? m->name : "a member", confirmed, last);
}

static void dcs_engine_failed(void *ctx, int err, const char *errmsg)
{
    struct dcs *d = ctx;

    dcs_fatal(d, err, errmsg);
}

static const struct engine_hooks dcs_engine_hooks = {
    .send = dcs_engine_send,
    .apply = dcs_engine_apply,
    .snapshot = dcs_engine_snapshot,
    .restore = dcs_engine_restore,
    .changed = dcs_engine_changed,
    .forgot = dcs_engine_forgot,
    .failed = dcs_engine_failed,
};

/* A recovery writes the new generation into the replicated state, with one rename; who this node says it is
 * follows (recovery.c). */
static void dcs_take_generation(struct dcs *d)
{
    if (d->state.cluster.generation <= d->identity.generation) {
        d->superseded = d->identity.superseded; /* a restart changes nothing about that */
        return;
    }
    d->identity.generation = d->state.cluster.generation;
    d->identity.superseded = d->identity.recalled = 0;
    if (d->state.members_nr <= 1)
        log_warning(d->log, "the cluster was recovered: run 'pgquorum raft reseed' on each former member so that it can "
                            "rejoin");
    dcs_write_identity(d);
}

void dcs_start_engine(struct dcs *d, bool bootstrap)
{
    struct engine_hooks hooks = dcs_engine_hooks;
    struct engine_configuration first;
    struct engine_config cfg = {
        .id = d->identity.id,
        .address = d->formation.self_addr,
        .election_timeout_ms = d->election_timeout_ms,
        .heartbeat_ms = d->heartbeat_ms,
        .snapshot_threshold = d->snapshot_threshold,
        .snapshot_trailing = d->snapshot_trailing,
        .clock = d->clock,
        .storage = d->storage,
    };
    char errmsg[ERRMSG_LEN];
    int rv;

    hooks.ctx = d;
    formation_configuration(&d->formation, &first);
    rv = engine_start(&cfg, bootstrap ? &first : NULL, &hooks, &d->engine, errmsg);
    if (rv != 0) {
        dcs_fatal(d, rv, errmsg);
        return;
    }
    d->waiting[0] = 0;
    d->fresh = false;
    dcs_take_generation(d);
    peers_identity_changed(d->peers, d->identity.generation, false);
    d->changed |= DCS_READY | DCS_QUORUM;
    log_info(d->log, "Raft is running: node id %" PRIu64 ", %u log entries", d->identity.id,
             (unsigned)engine_last_index(d->engine));
}

/* ---- identity and formation ---- */

/* The first membership is made of the addresses in the file: only of those that all founders agreed on. */
bool dcs_may_found(const struct dcs *d)
{
    return storage_loaded(d->storage)->empty && members_founder(&d->members) &&
           cluster_id_has_list(d->identity.cluster_id, d->formation.list_digest);
}

/* Only once the identity file says so: an operator who has read this relies on it after a power cut too. */
static void dcs_report_superseded(struct dcs *d)
{
    assert(d->identity.superseded != 0 && !d->identity_writing);
    snprintf(d->waiting, sizeof(d->waiting), "%s",
             d->superseded == SUPERSEDED_YIELDED ? dcs_yielded_text
             : dcs_recalled(d)                   ? hello_verdict_text(HELLO_REFUSED_RECALLED)
                                                 : dcs_superseded_text);
    log_critical(d->log, "this node stops participating in Raft: %s", d->waiting);
    d->hooks.changed(d->hooks.ctx, DCS_QUORUM | DCS_LEASE | DCS_PEERS);
}

static void dcs_identity_written(void *ctx, int err)
{
    struct dcs *d = ctx;
    char text[ERRMSG_LEN];

    d->identity_writing = false;
    if (err == 0 && d->identity_dirty) {
        dcs_write_identity(d);
        return;
    }
    if (err != 0) {
        errmsg_set(text, "cannot write the identity file in raft.data_dir: %s", storage_errmsg(d->storage));
        dcs_fatal(d, err, text);
        return;
    }
    if (d->failed && d->superseded != 0 && d->identity.superseded != 0)
        dcs_report_superseded(d);
    if (d->identity.joined && d->engine == NULL && !d->failed)
        dcs_start_engine(d, dcs_may_found(d));
}

void dcs_write_identity(struct dcs *d)
{
    int rv;

    d->identity_dirty = d->identity_writing; /* changed meanwhile: once more */
    if (d->identity_writing)
        return;
    d->identity_writing = true;
    rv = storage_write_identity(d->storage, &d->identity, dcs_identity_written, d);
    if (rv != 0) {
        d->identity_writing = false;
        dcs_fatal(d, rv, "cannot write the identity file in raft.data_dir");
    }
}

/* A list of one is complete at once. But the node may have lost its Raft directory in a cluster that has grown: its members
 * call whom they miss, and then it joins them. */
static bool dcs_awaits_call(const struct dcs *d)
{
    return d->formation.n == 1 && dcs_now(d) < d->started_ms + ROLL_CALL_MS;
}

static void dcs_form(struct dcs *d)
{
    const struct peer_info *list;
    unsigned n;

    if (d->engine != NULL || d->identity_writing || d->identity.joined || d->members.joining || d->members.unknown)
        return;
    if (dcs_awaits_call(d)) {
        snprintf(d->waiting, sizeof(d->waiting), "waiting for members that may know this node");
        return;
    }
    n = peers_list(d->peers, &list);
    d->founding.has_data = d->members.data_known && d->members.system_id != 0;
    if (!formation_ready(&d->formation, &d->founding, list, n, &d->identity, d->waiting))
        return;
    d->identity.joined = true;
    log_info(d->log, "connected to all %u initial members: forming the cluster", d->formation.n);
    dcs_write_identity(d);
}

/* ---- run ---- */

static void dcs_run_peers_set(struct dcs *d)
{
    const struct engine_configuration *c;
    struct peer_info list[MEMBERS_MAX];
    unsigned n = 0;

    if (d->engine == NULL)
        return;
    if (d->judged_configuration != engine_applied_configuration(d->engine)->index) {
        d->judged_configuration = engine_applied_configuration(d->engine)->index;
        peers_judge_guests(d->peers);
    }
    c = engine_latest_configuration(d->engine);
    if (c->n == 0 || (d->peers_from_engine && c->index == d->peers_configuration))
        return;
    memset(list, 0, sizeof(list));
    for (unsigned i = 0; i < c->n; i++) {
        if (c->servers[i].id == d->identity.id)
            continue;
        list[n].id = c->servers[i].id;
        memcpy(list[n].address, c->servers[i].address, sizeof(list[n].address));
        n++;
    }
    if (peers_set(d->peers, list, n) == 0) {
        if (!d->peers_from_engine)
            peers_seeds_all(d->peers);
        d->peers_from_engine = true;
        d->peers_configuration = c->index;
        d->met = false; /* somebody new may be the one who knows of a newer generation */
    }
}

static bool dcs_owes_cluster(const struct dcs *d)
{
    return d->engine != NULL && engine_state(d->engine) == ENGINE_LEADER &&
           engine_own_term_applied(d->engine) && !d->state.cluster.known;
}

/* The cluster record is the Raft leader's to write; the entry of its own term is the engine's. */
static void dcs_run_leader(struct dcs *d, uint64_t now_ms)
{
    struct command c;

    if (!dcs_owes_cluster(d)) {
        d->leader_command_ms = 0;
        return;
    }
    if (now_ms < d->leader_command_ms)
        return;
    c = (struct command){.type = COMMAND_CLUSTER};
    memcpy(c.cluster.cluster_id, d->identity.cluster_id, sizeof(c.cluster.cluster_id));
    c.cluster.generation = d->identity.generation;
    d->leader_command_ms = now_ms + LEADER_COMMAND_RETRY_MS;
    (void)dcs_propose_as_leader(d, &c, dcs_ignored);
}

void dcs_transfer_leadership(struct dcs *d)
{
    const struct engine_configuration *c;
    const struct peer_info *best = NULL;

    if (d->failed || d->engine == NULL || engine_state(d->engine) != ENGINE_LEADER)
        return;
    c = engine_latest_configuration(d->engine);
    for (unsigned i = 0; i < c->n; i++) {
        const struct peer_info *peer = peers_find(d->peers, c->servers[i].id);

        if (c->servers[i].role == ENGINE_VOTER && peer != NULL && peer->connected &&
            (best == NULL || peer->heard_ms > best->heard_ms))
            best = peer;
    }
    if (best != NULL)
        (void)engine_transfer(d->engine, best->id);
}

/* Without space nothing is durable here, so nothing would be applied: another one must lead. */
static void dcs_run_no_space(struct dcs *d, uint64_t now_ms)
{
    if (d->engine == NULL || engine_state(d->engine) != ENGINE_LEADER || storage_has_space(d->storage) ||
        now_ms < d->no_space_ms)
        return;
    d->no_space_ms = now_ms + NO_SPACE_EVERY_MS;
    log_error(d->log, "no space in raft.data_dir: handing Raft leadership over; free some space");
    dcs_transfer_leadership(d);
}

static void dcs_run_forward(struct dcs *d, uint64_t now_ms)
{
    struct forward_item *item;
    uint64_t leader;
    struct buf out;
    int rv;

    if (d->engine == NULL)
        return;
    leader = engine_state(d->engine) == ENGINE_LEADER ? d->identity.id : engine_leader_id(d->engine);
    if (leader != d->leader_seen) {
        d->leader_seen = leader;
        forward_kick(&d->forward, now_ms);
    }
    while ((item = forward_next(&d->forward, now_ms)) != NULL) {
        if (leader == 0) {
            rv = ERR_NOTLEADER;
        } else if (leader == d->identity.id) {
            rv = dcs_append(d, item->bytes.bytes, item->bytes.len, dcs_ignored);
        } else {
            buf_init(&out, COMMAND_LEN_MAX + 128);
            buf_u64(&out, item->sequence);
            buf_append(&out, item->bytes.bytes, item->bytes.len);
            rv = out.failed ? ERR_NOMEM
                            : peers_send(d->peers, leader, FRAME_PROPOSE, CLASS_NORMAL, out.bytes, out.len);
            buf_close(&out);
        }
        if (rv == 0)
            forward_sent(item, now_ms);
        else
            forward_not_sent(item, now_ms);
    }
}

const struct buf *dcs_encoded_status(struct dcs *d)
{
    uint64_t wall_us = d->clock->wall_us(d->clock->ctx);

    if (!d->has_own || (d->own_encoded && wall_us / 1000000 == d->own.wall_us / 1000000))
        return &d->status;
    d->own.wall_us = wall_us;
    buf_clear(&d->status);
    member_status_encode(&d->own, &d->status);
    d->own_encoded = true;
    if (d->status.failed) {
        log_error(d->log, "the status of this node does not fit into a message");
        buf_clear(&d->status);
        d->has_own = false;
    }
    return &d->status;
}

static void dcs_run_status(struct dcs *d, uint64_t now_ms)
{
    const struct peer_info *list;
    const struct buf *status;
    unsigned n;

    if (!d->has_own || (!d->status_now && now_ms + PEERS_EARLY_MS < d->status_sent_ms + STATUS_EVERY_MS))
        return;
    status = dcs_encoded_status(d);
    n = peers_list(d->peers, &list);
    for (unsigned i = 0; i < n; i++) {
        if (list[i].connected && status->len > 0)
            (void)peers_send(d->peers, list[i].id, FRAME_STATUS, CLASS_URGENT, status->bytes, status->len);
    }
    d->status_sent_ms = now_ms;
    d->status_now = false;
}

/* Each decision reads all members, so one for each status would be quadratic work. After a report the next one waits
 * for a time that grows with the members, and is 0 for three. Only the lock holder's changes never wait. */
static void dcs_run_arrived(struct dcs *d, uint64_t now_ms)
{
    const struct peer_info *list;

    if (d->arrived == 0 || now_ms < d->arrived_ms)
        return;
    d->changed |= d->arrived;
    d->arrived = 0;
    d->arrived_ms = now_ms + peers_list(d->peers, &list) / PEERS_PER_MS;
}

static void dcs_member_done(void *ctx, int err, uint64_t index, const char *reason)
{
    struct dcs *d = ctx;

    (void)index;
    d->member_proposed = false;
    if (err == ERR_REJECTED)
        log_error(d->log, "the record of this node was rejected: %s", reason);
}

static void dcs_run_member(struct dcs *d, uint64_t now_ms)
{
    if (!d->member_differs || d->member_proposed || !d->quorum || d->engine == NULL ||
        now_ms < d->member_retry_ms || !dcs_caught_up(d))
        return;
    d->member_retry_ms = now_ms + MEMBER_RETRY_MS;
    d->member_proposed = dcs_propose(d, &d->member, 5000, dcs_member_done, d) == 0;
}

/* Said once for each connection: the member may have moved on meanwhile, and knows best. */
static void dcs_moved_done(void *ctx, int err, uint64_t index, const char *reason)
{
    struct dcs *d = ctx;

    (void)index;
    (void)reason;
    if (err == 0 || err == ERR_REJECTED)
        peers_recorded(d->peers, d->moved_id);
}

/* A member that has moved writes that into its own record. But it may reach everybody except the Raft leader, whose address it
 * has not heard of yet, and who calls it where it was: then whoever reaches both says it. */
static void dcs_run_moved(struct dcs *d, uint64_t now_ms)
{
    const struct peer_info *list;
    unsigned n;

    if (now_ms < d->moved_ms || !d->quorum || !dcs_caught_up(d))
        return;
    d->moved_ms = now_ms + MOVED_EVERY_MS;
    n = peers_list(d->peers, &list);
    for (unsigned i = 0; i < n; i++) {
        const struct state_member *m = state_find_member_id(&d->state, list[i].id);
        struct command c = {.type = COMMAND_MEMBER};

        if (m == NULL || !list[i].connected || list[i].incarnation != m->incarnation || list[i].says_at[0] == 0)
            continue;
        if (strcmp(list[i].says_at, m->raft_addr) == 0) {
            peers_recorded(d->peers, list[i].id);
            continue;
        }
        if (state_find_member_address(&d->state, list[i].says_at) != NULL)
            continue;
        c.member.node_id = m->node_id;
        c.member.incarnation = m->incarnation;
        c.member.format_max = m->format_max;
        c.member.tags = m->tags; /* lent until it is encoded */
        memcpy(c.member.name, m->name, sizeof(c.member.name));
        memcpy(c.member.raft_addr, list[i].says_at, sizeof(c.member.raft_addr));
        memcpy(c.member.api_url, m->api_url, sizeof(c.member.api_url));
        memcpy(c.member.conn_url, m->conn_url, sizeof(c.member.conn_url));
        memcpy(c.member.proxy_url, m->proxy_url, sizeof(c.member.proxy_url));
        memcpy(c.member.version, m->version, sizeof(c.member.version));
        d->moved_id = m->node_id;
        (void)dcs_propose(d, &c, MOVED_EVERY_MS, dcs_moved_done, d);
        return;
    }
}

static void dcs_run_quorum(struct dcs *d, uint64_t now_ms)
{
    bool quorum = false;
    uint64_t contact_ms;

    if (d->engine != NULL) {
        contact_ms = engine_contact_ms(d->engine);
        d->quorum_until_ms = contact_ms + 2 * (uint64_t)d->election_timeout_ms;
        quorum = contact_ms != 0 && now_ms < d->quorum_until_ms;
    }
    if (quorum != d->quorum) {
        d->quorum = quorum;
        d->changed |= DCS_QUORUM;
    }
}

/* The cluster was recovered without this node. It may still have a majority of the old generation, or be one
 * by itself: it must not use it, nor after a restart at which nobody of the new one can be heard. What else it has on
 * its disks stays as it is. */
static void dcs_run_superseded(struct dcs *d)
{
    snprintf(d->waiting, sizeof(d->waiting), "recording in raft.data_dir that this node may no longer take part");
    d->failed = true;
    d->quorum = false;
    dcs_lease_drop(d);
    (void)peers_set(d->peers, NULL, 0);
    if (d->identity.superseded != d->superseded) {
        d->identity.superseded = d->superseded;
        dcs_write_identity(d);
    }
    if (d->identity_writing)
        d->hooks.changed(d->hooks.ctx, DCS_QUORUM | DCS_LEASE | DCS_PEERS); /* fencing does not wait for the disk */
    else
        dcs_report_superseded(d);
}

/* Somebody who is there may know that the cluster has gone on without this node, also where only the file says: the
 * survivor may have moved. A member that is not heard by then cannot be. */
static void dcs_run_roll_call(struct dcs *d, uint64_t now_ms)
{
    const struct peer_info *list;
    unsigned n;

    if (d->met || d->engine == NULL)
        return;
    n = peers_list(d->peers, &list);
    d->met = d->peers_from_engine && peers_seeds_asked(d->peers);
    for (unsigned i = 0; i < n; i++)
        d->met = d->met && (list[i].connected || list[i].refusal[0] != 0);
    d->met = d->met || now_ms >= d->started_ms + ROLL_CALL_MS;
    if (d->met)
        d->changed |= DCS_PEERS;
}

void dcs_run(struct dcs *d)
{
    uint64_t now_ms = dcs_now(d);
    unsigned changed;

    if (d->failed)
        return;
    dcs_run_strangers(d);
    if (peers_due_ms(d->peers) <= now_ms)
        peers_run(d->peers);
    if (d->superseded != 0) {
        dcs_run_superseded(d);
        return;
    }
    dcs_form(d);
    if (d->engine != NULL && engine_due_ms(d->engine) <= now_ms)
        engine_run(d->engine);
    if (d->failed)
        return;
    peers_require_format(d->peers, d->state.cluster.format);
    dcs_run_peers_set(d);
    peers_compare(d->peers);
    dcs_run_roll_call(d, now_ms);
    dcs_run_quorum(d, now_ms);
    dcs_run_leader(d, now_ms);
    dcs_run_no_space(d, now_ms);
    dcs_run_holder(d, now_ms);
    dcs_run_taker(d, now_ms);
    dcs_run_placement(d, now_ms);
    dcs_run_member(d, now_ms);
    dcs_run_moved(d, now_ms);
    if (!d->identity_writing)
        members_run(&d->members, now_ms);
    if (d->members.passed) {
        dcs_fatal(d, ERR_EXISTS, hello_verdict_text(HELLO_REFUSED_PASSED));
        return;
    }
    dcs_run_forward(d, now_ms);
    forward_run(&d->forward, now_ms);
    dcs_run_status(d, now_ms);
    dcs_run_arrived(d, now_ms);
    changed = d->changed;
    d->changed = 0;
    if (changed != 0)
        d->hooks.changed(d->hooks.ctx, changed);
}

uint64_t dcs_due_ms(const struct dcs *d, bool awake)
{
    uint64_t due, status_ms = d->status_sent_ms + STATUS_EVERY_MS;

    if (d->failed)
        return UINT64_MAX;
    if (d->changed != 0 || d->superseded != 0)
        return 0;
    due = peers_due_ms(d->peers);
    if (d->engine != NULL ? !d->met : dcs_awaits_call(d))
        due = earlier(due, d->started_ms + ROLL_CALL_MS);
    due = earlier(due, forward_due_ms(&d->forward, d->engine != NULL));
    if (!d->identity_writing)
        due = earlier(due, members_due_ms(&d->members));
    if (d->arrived != 0)
        due = earlier(due, d->arrived_ms);
    if (d->has_own)
        due = earlier(due, d->status_now ? 0 : awake ? status_ms - PEERS_EARLY_MS : status_ms + PEERS_LATE_MS);
    if (d->engine == NULL)
        return due;
    due = earlier(due, engine_due_ms(d->engine));
    due = earlier(due, dcs_renewal_due_ms(d, awake));
    if (engine_state(d->engine) == ENGINE_LEADER) {
        due = earlier(due, d->patient_until_ms != 0 ? d->patient_until_ms : lease_taker_due_ms(&d->taker));
        if (dcs_owes_cluster(d))
            due = earlier(due, d->leader_command_ms);
    }
    if (d->quorum)
        due = earlier(due, d->quorum_until_ms);
    if (d->member_differs && !d->member_proposed && d->quorum && dcs_caught_up(d))
        due = earlier(due, d->member_retry_ms);
    return due;
}

/* ---- accessors ---- */

const struct identity *dcs_identity(const struct dcs *d)
{
    return &d->identity;
}

bool dcs_cluster_identity(const struct dcs *d, char ret[CLUSTER_IDENTITY_LEN])
{
    if (d->stored_identity[0] == 0 || cluster_id_is_unique(d->identity.cluster_id))
        return cluster_identity_text(&d->identity, &d->state, ret);
    memcpy(ret, d->stored_identity, CLUSTER_IDENTITY_LEN);
    return true;
}

const struct state *dcs_state(const struct dcs *d)
{
    return &d->state;
}

bool dcs_ready(const struct dcs *d)
{
    return d->engine != NULL && !d->failed;
}

bool dcs_superseded(const struct dcs *d)
{
    return d->superseded != 0;
}

bool dcs_recalled(const struct dcs *d)
{
    return d->identity.recalled > d->identity.generation && !d->identity_writing;
}

void dcs_data_checked(struct dcs *d)
{
    if (d->identity.recalled != d->identity.generation)
        return;
    d->identity.recalled = 0;
    dcs_write_identity(d);
}

bool dcs_removed(const struct dcs *d)
{
    return d->members.removed;
}

const char *dcs_remember(struct dcs *d, char (*addresses)[ADDR_LEN], unsigned n)
{
    return members_remember(&d->members, addresses, n);
}

bool dcs_met(const struct dcs *d)
{
    return d->met;
}

bool dcs_quorum(const struct dcs *d)
{
    return d->quorum;
}

bool dcs_caught_up(const struct dcs *d)
{
    return d->engine != NULL && engine_applied_index(d->engine) >= engine_start_last_index(d->engine) &&
           engine_applied_index(d->engine) > 0;
}

uint64_t dcs_age_ms(const struct dcs *d)
{
    uint64_t contact_ms, now_ms = dcs_now(d);

    if (d->engine == NULL)
        return UINT64_MAX;
    if (engine_state(d->engine) == ENGINE_LEADER && d->quorum)
        return 0;
    contact_ms = engine_contact_ms(d->engine);
    return contact_ms == 0 ? UINT64_MAX : now_ms - contact_ms;
}

bool dcs_has_space(const struct dcs *d)
{
    return storage_has_space(d->storage);
}

bool dcs_admission_refused(const struct dcs *d)
{
    return d->members.joining && d->members.refused;
}

void dcs_waiting(const struct dcs *d, char *ret, size_t len)
{
    snprintf(ret, len, "%s", d->members.joining ? d->members.words : d->waiting);
}

const struct engine *dcs_engine(const struct dcs *d)
{
    return d->engine;
}

const char *dcs_membership(const struct dcs *d)
{
    return d->members.reason;
}

static const struct member_status *status_of(const struct dcs *d, uint64_t id)
{
    const struct dcs_known *known = FIND_BY(d->known, d->known_nr, id, id);

    return known != NULL && known->has_status ? &known->status : NULL;
}

static bool status_has_data(const struct member_status *s)
{
    return s->state == PG_RUNNING && (s->role == ROLE_PRIMARY || s->role == ROLE_STANDBY_LEADER || s->streaming);
}

bool dcs_has_data(const struct dcs *d, uint64_t id)
{
    const struct member_status *status = status_of(d, id);

    return id == d->identity.id ? d->has_data : status != NULL && status_has_data(status);
}

bool dcs_is_full(const struct dcs *d, uint64_t id)
{
    const struct member_status *status = status_of(d, id);

    return status != NULL && status->raft_full;
}

unsigned dcs_peers(const struct dcs *d, struct dcs_peer *ret, unsigned max)
{
    const struct peer_info *list;
    unsigned n = peers_list(d->peers, &list);

    if (n > max)
        n = max;
    for (unsigned i = 0; i < n; i++) {
        ret[i] = (struct dcs_peer){.info = &list[i]};
        for (unsigned k = 0; k < d->known_nr; k++) {
            if (d->known[k].id == list[i].id && d->known[k].has_status) {
                ret[i].status = &d->known[k].status;
                ret[i].status_ms = d->known[k].status_ms;
            }
        }
    }
    return n;
}

/* ---- proposals ---- */

const struct timeline_notes *dcs_timeline_notes(const struct dcs *d)
{
    return &d->timeline_notes;
}

int dcs_propose(struct dcs *d, const struct command *c, uint64_t timeout_ms, dcs_cb cb, void *ctx)
{
    char why_not[REASON_LEN];

    if (d->failed)
        return ERR_STOPPED;
    if (!dcs_supports(d, c->type, why_not))
        return ERR_NEWER;
    return forward_add(&d->forward, c, dcs_now(d) + timeout_ms, cb, ctx);
}

int dcs_barrier(struct dcs *d, uint64_t timeout_ms, dcs_cb cb, void *ctx)
{
    /* A command of ours that this node has applied: everything committed before it is applied too. */
    struct command c = {.type = COMMAND_NOOP};

    return dcs_propose(d, &c, timeout_ms, cb, ctx);
}

/* ---- own status and record ---- */

void dcs_publish(struct dcs *d, const struct member_status *status, bool now)
{
    d->has_data = status_has_data(status);
    d->members.data_known = status->data_known;
    d->members.system_id = status->system_id;
    if (member_status_copy(&d->own, status) != 0)
        return; /* out of memory: the former one is told on */
    d->has_own = true;
    d->own_encoded = false;
    if (now)
        d->status_now = true;
}

void dcs_want_every_status(struct dcs *d, bool every)
{
    d->every_status = every;
}

void dcs_set_member(struct dcs *d, const struct command *member)
{
    char *tags = member->member.tags == NULL ? NULL : strdup(member->member.tags);

    assert(member->type == COMMAND_MEMBER);
    free(d->member_tags);
    d->member_tags = tags;
    d->member = *member;
    d->member.member.tags = tags;
    d->has_member = true;
    d->member_retry_ms = 0;
    dcs_note_member(d);
}
