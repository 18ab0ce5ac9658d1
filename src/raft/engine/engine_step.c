#include "engine_private.h"
#include "pgquorum/base/scoped.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* One event into the library, its update out:
 *
 *   event -> raft_step -> update -> 1. term and vote   \  queued at the storage in this order
 *                                   2. entries          |
 *                                   3. snapshot        /
 *                                   4. messages           encoded now, held in the outbox until the
 *                                                         writes they depend on are durable
 *   write durable -> PERSISTED_* event -> ... ; outbox ; apply what is committed and durable
 *
 * A message waits for the writes of its own update, for every earlier write of term or vote (an
 * answer in a term we forget in a crash could break a promise), and, when it carries entries, for
 * these entries. Nothing waits on the loop. */

void engine_fail(struct engine *e, int err, const char *fmt, ...)
{
    if (e->phase == ENGINE_STOPPED)
        return;
    assert(err != 0);
    FORMAT_ARGUMENTS(e->errmsg, sizeof e->errmsg, fmt);
    e->phase = ENGINE_STOPPED;
    e->failed = err;
    e->leader_term = 0;
    outbox_close(&e->outbox);
    proposals_lost(e, ERR_UNKNOWN);
}

void engine_tick(struct engine *e)
{
    uint64_t now_ms = e->clock->now_ms(e->clock->ctx);

    if (now_ms > e->now_ms)
        e->now_ms = now_ms;
    e->due_ms = 0;
}

int engine_raft_configuration(const struct engine_configuration *from,
                              struct raft_configuration *ret)
{
    raft_configuration_init(ret);
    for (unsigned i = 0; i < from->n; i++) {
        const struct engine_server *server = &from->servers[i];

        if (raft_configuration_add(ret, server->id, server->address, (int)server->role) != 0) {
            raft_configuration_close(ret);
            return ERR_NOMEM;
        }
    }
    return 0;
}

/* After each step, hence no printf. */
static void configuration_from_raft(const struct raft_configuration *from, uint64_t index,
                                    struct engine_configuration *ret)
{
    size_t len;

    assert(from->n <= MEMBERS_MAX);
    ret->index = index;
    ret->n = from->n;
    for (unsigned i = 0; i < from->n; i++) {
        ret->servers[i].id = from->servers[i].id;
        ret->servers[i].role = (enum engine_role)from->servers[i].role;
        len = strnlen(from->servers[i].address, sizeof ret->servers[i].address - 1);
        memcpy(ret->servers[i].address, from->servers[i].address, len);
        ret->servers[i].address[len] = 0;
    }
}

void engine_read_latest(struct engine *e)
{
    const struct raft *r = &e->raft;

    configuration_from_raft(&r->configuration,
                            r->configuration_uncommitted_index != 0
                                ? r->configuration_uncommitted_index
                                : r->configuration_committed_index,
                            &e->latest_configuration);
}

struct contact *engine_contact(struct engine *e, uint64_t id)
{
    struct contact *unused = NULL;

    for (unsigned i = 0; i < MEMBERS_MAX; i++) {
        struct contact *c = &e->contacts[i];

        if (c->id == id)
            return c;
        if (unused == NULL &&
            (c->id == 0 || engine_configuration_find(&e->latest_configuration, c->id) == NULL))
            unused = c;
    }
    if (unused != NULL)
        *unused = (struct contact){.id = id};
    return unused;
}

/* ---- writes ---- */

static void write_done(void *ctx, int err);

static struct write *write_new(struct engine *e, enum write_kind kind)
{
    struct write *w = calloc(1, sizeof *w);

    if (w == NULL)
        return NULL;
    w->engine = e;
    w->kind = kind;
    w->number = e->issued + 1;
    return w;
}

/* The storage took it (rv 0): it is now one of those that come back in order. */
static int write_issued(struct engine *e, struct write *w, int rv)
{
    if (rv != 0) {
        free(w);
        engine_fail(e, rv, "cannot write: %s",
                    storage_errmsg(e->storage)[0] != 0 ? storage_errmsg(e->storage) : err_text(rv));
        return rv;
    }
    e->issued = w->number;
    *e->writes_tail = w;
    e->writes_tail = &w->next;
    return 0;
}

int engine_write_term(struct engine *e, enum write_kind kind, uint64_t term, uint64_t voted_for)
{
    struct write *w = write_new(e, kind);
    int rv;

    if (w == NULL) {
        engine_fail(e, ERR_NOMEM, "out of memory");
        return ERR_NOMEM;
    }
    rv = write_issued(e, w, storage_write_term(e->storage, term, voted_for, write_done, w));
    if (rv == 0)
        e->term_write = e->issued;
    return rv;
}

/* Entries `from` .. last of our copy; whatever is on disk from there on goes. */
int engine_write_entries(struct engine *e, enum write_kind kind, uint64_t from)
{
    struct write *w = write_new(e, kind);
    const struct storage_entry *entries = entry_log_at(&e->log, from);
    int rv;

    assert(entries != NULL);
    if (w == NULL) {
        engine_fail(e, ERR_NOMEM, "out of memory");
        return ERR_NOMEM;
    }
    w->last = entry_log_last(&e->log);
    rv = write_issued(
        e, w, storage_append(e->storage, entries, (size_t)(w->last - from + 1), write_done, w));
    if (rv == 0)
        e->entries_write = e->issued;
    return rv;
}

/* ---- updates ---- */

/* Entries from index on are about to be replaced: what is on its way to the disk of them no longer
 * counts, nor does what is there. */
static void forget_from(struct engine *e, uint64_t index)
{
    entry_log_truncate(&e->log, index);
    for (struct write *w = e->writes; w != NULL; w = w->next) {
        if (w->kind == WRITE_ENTRIES && w->last >= index)
            w->last = index - 1;
    }
    if (e->stored >= index)
        e->stored = index - 1;
    if (e->start_last >= index)
        e->start_last = index - 1;
}

/* C16: the library remembers one membership that is not committed, and goes back to the last committed one when that is
 * cut off. There may have been another one before it: then that one is the newest. */
static int cut_configuration(struct engine *e)
{
    struct raft *r = &e->raft;
    struct engine_configuration newest = {0};
    struct raft_configuration configuration;
    const struct storage_entry *entry = NULL;
    uint64_t index = entry_log_last(&e->log);
    int rv;

    while (index > r->configuration_committed_index && index >= e->log.start) {
        entry = entry_log_at(&e->log, index);
        if (entry->type == ENTRY_CHANGE)
            break;
        index--;
    }
    if (index <= r->configuration_committed_index || index < e->log.start || index == r->configuration_uncommitted_index ||
        MUTANT(e, no_c16))
        return 0;
    rv = engine_configuration_decode(entry->bytes, entry->len, &newest);
    if (rv == 0)
        rv = engine_raft_configuration(&newest, &configuration);
    if (rv != 0)
        return rv;
    raft_configuration_close(&r->configuration);
    r->configuration = configuration;
    r->configuration_uncommitted_index = index;
    return 0;
}

/* The same, when the first of two is committed: the library ignores that. */
static int note_committed(struct engine *e, uint64_t index)
{
    struct raft *r = &e->raft;
    struct raft_configuration configuration;
    int rv;

    if (r->configuration_committed_index >= index || MUTANT(e, no_c16))
        return 0;
    rv = engine_raft_configuration(&e->applied_configuration, &configuration);
    if (rv != 0)
        return rv;
    raft_configuration_close(&r->configuration_committed);
    r->configuration_committed = configuration;
    r->configuration_committed_index = index;
    return 0;
}

static void update_entries(struct engine *e, const struct raft_update *update)
{
    uint64_t index = update->entries.index;
    struct raft_entry *entries = update->entries.batch;
    unsigned n = update->entries.n;
    void *batch = entries[0].batch;
    bool cut;
    int rv = 0;

    if (index <= e->applied || index < e->log.start || index > entry_log_last(&e->log) + 1 ||
        index + n - 1 != raft_last_index(&e->raft)) {
        engine_fail(e, ERR_CORRUPT,
                    "the library put %u entries at index %llu: applied %llu, last %llu", n,
                    (unsigned long long)index, (unsigned long long)e->applied,
                    (unsigned long long)entry_log_last(&e->log));
        goto out;
    }
    cut = index <= entry_log_last(&e->log);
    if (cut)
        forget_from(e, index);
    for (unsigned i = 0; i < n && rv == 0; i++)
        rv = entry_log_append(&e->log, entries[i].term, (uint8_t)entries[i].type,
                              entries[i].buf.base, entries[i].buf.len);
    if (rv == 0 && cut)
        rv = cut_configuration(e);
    if (rv != 0)
        engine_fail(e, rv, "out of memory");
    else
        engine_write_entries(e, WRITE_ENTRIES, index);

out: /* one batch per message or submission; the array belongs to whoever made it */
    raft_free(batch);
}

/* The leader's snapshot replaces everything. */
static void update_snapshot(struct engine *e, const struct raft_update *update)
{
    const struct raft_snapshot_metadata *m = &update->snapshot.metadata;
    struct storage_snapshot snapshot = {
        .index = m->index,
        .term = m->term,
        .configuration_index = m->configuration_index,
        .data = update->snapshot.chunk.base,
        .data_len = update->snapshot.chunk.len,
    };
    struct engine_configuration configuration;
    uint64_t start_last;
    buf_auto bytes = {.max = WIRE_LEN_MAX};
    struct write *w;
    int rv;

    assert(!e->installing);
    e->installing = true;
    e->install = *m;
    /* What was in the log at the start and was committed is in the snapshot: only applying that
     * counts as having applied it. */
    start_last = e->start_last < m->index ? e->start_last : m->index;
    forget_from(e, e->log.start);
    e->start_last = start_last;
    e->log.start = m->index + 1;
    e->stored = e->applied; /* until it is durable nothing else is */

    configuration_from_raft(&m->configuration, m->configuration_index, &configuration);
    engine_configuration_encode(&configuration, &bytes);
    snapshot.configuration = bytes.bytes;
    snapshot.configuration_len = bytes.len;
    w = write_new(e, WRITE_INSTALL);
    if (w == NULL || bytes.failed) {
        free(w);
        engine_fail(e, ERR_NOMEM, "out of memory");
    } else {
        rv = storage_write_snapshot(e->storage, &snapshot, true, m->index + 1, write_done, w);
        write_issued(e, w, rv);
    }
    raft_free(update->snapshot.chunk.base);
}

/* The library says from where and how many; the entries come from our copy. */
static int fill_entries(struct engine *e, struct wire_message *m)
{
    const struct raft_append_entries *a = &m->raft.append_entries;

    m->entries_nr = a->n_entries;
    if (m->entries_nr > WIRE_ENTRIES_MAX)
        return ERR_TOOBIG;
    for (unsigned i = 0; i < m->entries_nr; i++) {
        const struct storage_entry *entry = entry_log_at(&e->log, a->prev_log_index + 1 + i);

        if (entry == NULL)
            return ERR_NOTFOUND;
        m->entries[i] = (struct wire_entry){entry->term, entry->type, entry->bytes, entry->len};
    }
    return 0;
}

/* The library knows no data: everything about the snapshot comes from the one that is stored. A
 * copy that was sent a moment ago is not sent again: heartbeats that overtake it make the library
 * think that it was refused. */
static bool fill_snapshot(struct engine *e, struct wire_message *m)
{
    const struct storage_snapshot *s = storage_snapshot(e->storage);
    struct contact *c = engine_contact(e, m->raft.server_id);

    if (s == NULL)
        return false;
    if (c != NULL) {
        if (c->snapshot_ms != 0 && c->snapshot_index == s->index &&
            e->now_ms < c->snapshot_ms + SNAPSHOT_RESEND_MS)
            return false;
        c->snapshot_ms = e->now_ms == 0 ? 1 : e->now_ms;
        c->snapshot_index = s->index;
    }
    m->raft.install_snapshot.last_index = s->index;
    m->raft.install_snapshot.last_term = s->term;
    m->raft.install_snapshot.conf_index = s->configuration_index;
    m->configuration = s->configuration;
    m->configuration_len = s->configuration_len;
    m->data = s->data;
    m->data_len = s->data_len;
    return true;
}

static void update_message(struct engine *e, const struct raft_message *message, uint64_t after)
{
    struct wire_message m; /* of the entries so many are set as fill_entries says */
    struct buf bytes;
    int rv;

    m.raft = *message;
    m.entries_nr = 0;
    switch (message->type) {
    case RAFT_APPEND_ENTRIES:
        rv = fill_entries(e, &m);
        if (rv != 0) {
            engine_fail(e, ERR_CORRUPT, "entries after %llu are not in memory",
                        (unsigned long long)message->append_entries.prev_log_index);
            return;
        }
        if (message->append_entries.prev_log_index + m.entries_nr > e->stored &&
            after < e->entries_write)
            after = e->entries_write;
        break;
    case RAFT_INSTALL_SNAPSHOT:
        if (!fill_snapshot(e, &m))
            return;
        break;
    case RAFT_APPEND_ENTRIES_RESULT:
        /* The library leaves this field unset when it answers a request of an older term. */
        if (e->stale_request)
            m.raft.append_entries_result.last_log_index = 0;
        e->rejected = e->rejected || m.raft.append_entries_result.rejected > 0;
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        /* C12: a refused pre-vote answers with the request's own term. A candidate with the better
         * log and the lower term would never learn the higher one, and neither could ever win. */
        if (m.raft.request_vote_result.pre_vote && !m.raft.request_vote_result.vote_granted &&
            m.raft.request_vote_result.term < raft_current_term(&e->raft) && !MUTANT(e, no_c12))
            m.raft.request_vote_result.term = raft_current_term(&e->raft);
        break;
    default:
        break;
    }
    if (MUTANT(e, send_early))
        after = 0;
    buf_init(&bytes, WIRE_LEN_MAX);
    wire_encode(&m, &bytes);
    rv = outbox_add(&e->outbox, after, message->server_id, message->server_address,
                    message->type == RAFT_INSTALL_SNAPSHOT, &bytes);
    if (rv != 0)
        engine_fail(e, rv, "cannot encode a message of type %d", (int)message->type);
}

static void update_carry_out(struct engine *e, const struct raft_update *update)
{
    uint64_t before = e->issued, after;

    e->responded = (update->flags & (RAFT_UPDATE_MESSAGES)) != 0;
    if (update->flags & ((RAFT_UPDATE_CURRENT_TERM) | (RAFT_UPDATE_VOTED_FOR)))
        engine_write_term(e, WRITE_TERM, raft_current_term(&e->raft), raft_voted_for(&e->raft));
    if (update->flags & (RAFT_UPDATE_ENTRIES))
        update_entries(e, update);
    if (update->flags & (RAFT_UPDATE_SNAPSHOT))
        update_snapshot(e, update);
    if (!(update->flags & (RAFT_UPDATE_MESSAGES)) || e->discard_replies)
        return;
    after = e->issued > before ? e->issued : e->term_write;
    for (unsigned i = 0; i < update->messages.n && e->phase == ENGINE_RUNNING; i++)
        update_message(e, &update->messages.batch[i], after);
}

/* The library tells followers of a new commit index with its next heartbeat only: everything that a
 * follower waits to see applied would be up to a heartbeat late. So an empty AppendEntries goes out
 * at once to each server known to hold the committed entry; it is what the next heartbeat would be.
 * Its answer carries nothing new (a rejection would need the entry to be gone there: C15), so it cannot
 * disturb the library's bookkeeping (C5). */
void engine_tell_commit(struct engine *e)
{
    uint64_t commit = raft_commit_index(&e->raft);
    const struct storage_entry *entry = entry_log_at(&e->log, commit);

    if (e->leader_term == 0 || entry == NULL || entry->term != e->leader_term)
        return;
    for (unsigned i = 0; i < e->latest_configuration.n && e->phase == ENGINE_RUNNING; i++) {
        const struct engine_server *server = &e->latest_configuration.servers[i];
        struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
                                 .server_id = server->id,
                                 .server_address = server->address};
        struct contact *c;
        raft_index match;

        if (server->id == e->id || server->role == ENGINE_SPARE ||
            raft_match_index(&e->raft, server->id, &match) != 0 || match < commit)
            continue;
        c = engine_contact(e, server->id);
        if (c == NULL || c->told_commit >= commit)
            continue;
        c->told_commit = commit;
        m.append_entries.term = e->leader_term;
        m.append_entries.prev_log_index = commit;
        m.append_entries.prev_log_term = entry->term;
        m.append_entries.leader_commit = commit;
        update_message(e, &m, e->term_write);
    }
}

int engine_step(struct engine *e, struct raft_event *event)
{
    struct raft_update update = {0};
    int rv;

    assert(e->phase == ENGINE_RUNNING);
    assert(!e->stepping);
    event->time = e->now_ms;
    event->capacity = UINT16_MAX; /* space is watched by storage_has_space, not by the library */
    e->stepping = true;
    rv = raft_step(&e->raft, event, &update);
    e->stepping = false;
    if (rv != 0)
        return rv;
    update_carry_out(e, &update);
    if (e->phase != ENGINE_RUNNING)
        return 0;
    assert(e->installing || e->stored == e->raft.last_stored);
    engine_read_latest(e);
    engine_leadership(e);
    return 0;
}

void engine_step_failed(struct engine *e, const char *what, int rv)
{
    if (rv == RAFT_SHUTDOWN)
        engine_fail(
            e, ERR_CORRUPT,
            "%s: a committed entry of this node differs from the Raft leader's. Its Raft directory is damaged or came "
            "from elsewhere: stop the node and see docs/runbooks/node-down.md#reseed-a-member",
            what);
    else
        engine_fail(e, rv == RAFT_NOMEM ? ERR_NOMEM : ERR_CORRUPT, "%s: %s", what,
                    raft_strerror(rv));
}

/* ---- start ---- */

static int begin_entries(struct engine *e, struct raft_event *event)
{
    size_t size = 1;
    struct raft_entry *entries;
    uint8_t *at;

    event->start.start_index = e->log.start;
    event->start.n_entries = (unsigned)e->log.n;
    if (e->log.n == 0)
        return 0;
    for (size_t i = 0; i < e->log.n; i++)
        size += e->log.entries[i].len;
    entries = raft_malloc(e->log.n * sizeof *entries);
    at = raft_malloc(size);
    if (entries == NULL || at == NULL) {
        raft_free(entries);
        raft_free(at);
        return ERR_NOMEM;
    }
    for (size_t i = 0; i < e->log.n; i++) {
        const struct storage_entry *from = &e->log.entries[i];

        entries[i] = (struct raft_entry){
            .term = from->term,
            .type = (enum raft_entry_type)from->type,
            .buf = {.base = at, .len = from->len},
            .batch = i == 0 ? at : entries[0].batch,
        };
        memcpy(at, from->bytes, from->len);
        at += from->len;
    }
    event->start.entries = entries;
    return 0;
}

int engine_begin(struct engine *e)
{
    const struct storage_snapshot *s = storage_snapshot(e->storage);
    struct raft_snapshot_metadata metadata;
    struct raft_event event = {.type = RAFT_START};
    struct raft_entry *entries;
    int rv;

    assert(e->phase == ENGINE_STARTING);
    engine_tick(e);
    e->phase = ENGINE_RUNNING;
    e->stored = entry_log_last(&e->log);
    event.start.term = e->term;
    event.start.voted_for = e->voted_for;
    rv = begin_entries(e, &event);
    if (rv == 0 && s != NULL) {
        metadata.index = s->index;
        metadata.term = s->term;
        metadata.configuration_index = s->configuration_index;
        rv = engine_raft_configuration(&e->applied_configuration, &metadata.configuration);
        event.start.metadata = &metadata;
    }
    entries = event.start.entries;
    if (rv != 0) {
        if (entries != NULL) {
            raft_free(entries[0].batch);
            raft_free(entries);
        }
        engine_fail(e, rv, "out of memory");
        return rv;
    }
    rv = engine_step(e, &event); /* on error the library frees the entries */
    if (rv != 0) {
        engine_step_failed(e, "start", rv);
        return e->failed;
    }
    if (entries != NULL) {
        raft_free(entries[0].batch);
        raft_free(entries);
    }
    return e->failed;
}

/* ---- time ---- */

uint64_t engine_timeout_due_ms(const struct engine *e)
{
    uint64_t due_ms = raft_timeout(&e->raft);

    return due_ms < e->guard_ms ? e->guard_ms : due_ms;
}

/* C2, while running: a follower that has become the only voter (the other one, perhaps still leader
 * of this very term, was removed) is made leader by its timeout without a new term. Two leaders of
 * one term could then write different entries under the same index and term. An invented vote
 * request of the next term, which cannot be granted because its log is empty, makes the library
 * take that term and persist it first. */
static void leave_old_term(struct engine *e)
{
    struct raft_message message = {
        .type = RAFT_REQUEST_VOTE,
        .server_id = UINT64_MAX,
        .server_address = "-",
        .request_vote = {.version = 2,
                         .term = raft_current_term(&e->raft) + 1,
                         .candidate_id = UINT64_MAX,
                         .disrupt_leader = true},
    };
    struct raft_event event = {.type = RAFT_RECEIVE, .receive = {.message = &message}};
    int rv;

    if (MUTANT(e, no_c2) || raft_state(&e->raft) != RAFT_FOLLOWER ||
        !engine_configuration_sole_voter(&e->latest_configuration, e->id) || e->installing ||
        e->raft.last_stored < raft_last_index(&e->raft))
        return;
    e->discard_replies = true;
    rv = engine_step(e, &event);
    e->discard_replies = false;
    if (rv != 0)
        engine_step_failed(e, "new term", rv);
    assert(e->phase != ENGINE_RUNNING || raft_voted_for(&e->raft) == 0);
}

void engine_timeout(struct engine *e)
{
    struct raft_event event = {.type = RAFT_TIMEOUT};
    int rv;

    leave_old_term(e);
    if (e->phase != ENGINE_RUNNING)
        return;
    rv = engine_step(e, &event);
    if (rv != 0) {
        engine_step_failed(e, "timeout", rv);
        return;
    }
    /* C4: a leader's timeout also counts servers that it no longer sends to, and would then lie in
     * the past for ever. */
    e->guard_ms = 0;
    if (e->phase == ENGINE_RUNNING && raft_timeout(&e->raft) <= e->now_ms && !MUTANT(e, no_c4))
        e->guard_ms = e->now_ms + e->heartbeat_ms;
}

/* ---- durable ---- */

static void entries_durable(struct engine *e, uint64_t last)
{
    struct raft_event event = {.type = RAFT_PERSISTED_ENTRIES,
                               .persisted_entries = {.index = last}};
    int rv;

    if (e->installing || last <= e->stored)
        return;
    e->stored = last;
    if (last <= e->raft.last_stored)
        return;
    rv = engine_step(e, &event);
    if (rv != 0)
        engine_step_failed(e, "entries written", rv);
}

static void own_snapshot_durable(struct engine *e)
{
    struct raft_event event = {.type = RAFT_SNAPSHOT};
    int rv;

    e->snapshotting = false;
    /* Overtaken by the leader's: never two at one index, never back. */
    if (e->installing || e->raft.trail.snapshot.index >= e->own_index)
        return;
    event.snapshot.metadata.index = e->own_index;
    event.snapshot.metadata.term = e->own_term;
    event.snapshot.metadata.configuration_index = e->own_configuration.index;
    event.snapshot.trailing = e->snapshot_trailing;
    rv = engine_raft_configuration(&e->own_configuration, &event.snapshot.metadata.configuration);
    if (rv != 0) {
        engine_fail(e, rv, "out of memory");
        return;
    }
    rv = engine_step(e, &event);
    if (rv != 0)
        engine_step_failed(e, "snapshot", rv);
    else
        entry_log_trim(&e->log, e->raft.trail.offset + 1);
}

static void install_durable(struct engine *e)
{
    struct raft_event event = {.type = RAFT_PERSISTED_SNAPSHOT};
    const struct storage_snapshot *s = storage_snapshot(e->storage);
    struct engine_configuration configuration = {0};
    int rv;

    assert(e->installing);
    assert(s != NULL);
    assert(s->index == e->install.index);
    event.persisted_snapshot.metadata = e->install; /* its configuration is the library's again */
    event.persisted_snapshot.last = true;
    e->installing = false;
    e->stored = s->index;
    e->applied = s->index;
    e->applied_term = s->term;
    rv = engine_step(e, &event);
    if (rv != 0) {
        engine_step_failed(e, "snapshot installed", rv);
        return;
    }
    rv = engine_configuration_decode(s->configuration, s->configuration_len, &configuration);
    configuration.index = s->configuration_index;
    if (rv == 0) {
        e->applied_configuration = configuration;
        rv = e->hooks.restore(e->hooks.ctx, s->index, s->data, s->data_len);
    }
    if (rv != 0)
        engine_fail(e, rv, "the Raft leader's snapshot at %llu cannot be restored: %s",
                    (unsigned long long)s->index, err_text(rv));
}

static void write_settle(struct engine *e, const struct write *w, int err)
{
    if (w->kind == WRITE_OWN && err == ERR_NOSPACE) { /* given up; the log grows a bit longer */
        e->snapshotting = false;
        e->snapshot_retry = e->applied + e->snapshot_threshold / 4 + 1;
        return;
    }
    if (err != 0) {
        engine_fail(e, err, "%s", storage_errmsg(e->storage));
        return;
    }
    switch (w->kind) {
    case WRITE_START:
        if (--e->start_writes == 0)
            engine_begin(e);
        break;
    case WRITE_TERM:
        break;
    case WRITE_ENTRIES:
        entries_durable(e, w->last);
        break;
    case WRITE_OWN:
        own_snapshot_durable(e);
        break;
    case WRITE_INSTALL:
        install_durable(e);
        break;
    }
}

static void write_done(void *ctx, int err)
{
    struct write *w = ctx;
    struct engine *e = w->engine;

    assert(e->writes == w);
    e->writes = w->next;
    if (e->writes == NULL)
        e->writes_tail = &e->writes;
    engine_tick(e);
    e->durable = w->number;
    if (e->phase != ENGINE_STOPPED)
        write_settle(e, w, err);
    free(w);
    engine_pump(e);
}

/* ---- apply ---- */

static void configuration_applied(struct engine *e, uint64_t index)
{
    struct raft_event event = {.type = RAFT_CONFIGURATION, .configuration = {.index = index}};
    int rv = RAFT_NOMEM;

    if (engine_raft_configuration(&e->applied_configuration, &event.configuration.conf) == 0)
        rv = engine_step(e, &event); /* takes the configuration */
    if (rv != 0)
        engine_step_failed(e, "membership committed", rv);
    else if (e->phase == ENGINE_RUNNING && note_committed(e, index) != 0)
        engine_fail(e, ERR_NOMEM, "out of memory");
}

static void apply_one(struct engine *e, uint64_t index)
{
    const struct storage_entry *at = entry_log_at(&e->log, index);
    struct storage_entry entry;
    int rv;

    if (at == NULL) {
        engine_fail(e, ERR_CORRUPT, "committed entry %llu is not in memory",
                    (unsigned long long)index);
        return;
    }
    entry = *at; /* the hook may propose, which moves the array; the bytes stay */
    if (entry.type == ENTRY_CHANGE) {
        struct engine_configuration configuration = {0};

        rv = engine_configuration_decode(entry.bytes, entry.len, &configuration);
        if (rv != 0) {
            engine_fail(e, ERR_CORRUPT, "membership entry %llu is malformed",
                        (unsigned long long)index);
            return;
        }
        configuration.index = index;
        e->applied_configuration = configuration;
    }
    e->applied = index;
    e->applied_term = entry.term;
    rv = e->hooks.apply(e->hooks.ctx, index, entry.term, entry.type, entry.bytes, entry.len);
    if (rv != 0) {
        e->applied = index - 1;
        engine_fail(e, rv, "entry %llu cannot be applied: %s", (unsigned long long)index, err_text(rv));
        return;
    }
    if (e->phase != ENGINE_RUNNING)
        return;
    proposals_applied(e, index, entry.term);
    if (entry.type == ENTRY_CHANGE)
        configuration_applied(e, index);
}

/* The library's commit index may run ahead of our own disk. What is not durable here is not
 * applied: else this node could answer for something that it forgets in a crash. */
static uint64_t applicable(const struct engine *e)
{
    uint64_t index = raft_commit_index(&e->raft);

    if (MUTANT(e, apply_early))
        return index < entry_log_last(&e->log) ? index : entry_log_last(&e->log);
    return index < e->stored ? index : e->stored;
}

void engine_apply(struct engine *e)
{
    while (e->phase == ENGINE_RUNNING && !e->installing && e->applied < applicable(e))
        apply_one(e, e->applied + 1);
}

/* ---- snapshots of our own ---- */

void engine_take_snapshot(struct engine *e)
{
    const struct storage_snapshot *last = storage_snapshot(e->storage);
    uint64_t last_index = last == NULL ? 0 : last->index;
    uint64_t keep_from = e->log.start;
    struct storage_snapshot snapshot = {0};
    buf_auto configuration = {.max = WIRE_LEN_MAX}, data = {.max = WIRE_SNAPSHOT_MAX};
    struct write *w = NULL;
    int rv;

    if (e->phase != ENGINE_RUNNING || e->snapshotting || e->installing || e->applied > e->stored ||
        e->applied < last_index + e->snapshot_threshold || e->applied < e->snapshot_retry ||
        e->applied_configuration.index == 0)
        return;
    engine_configuration_encode(&e->applied_configuration, &configuration);
    e->hooks.snapshot(e->hooks.ctx, &data);
    if (configuration.failed || data.failed || data.len == 0) {
        engine_fail(e, ERR_TOOBIG, "the replicated state does not fit into a snapshot");
        return;
    }
    if (e->applied > e->snapshot_trailing && e->applied - e->snapshot_trailing + 1 > keep_from)
        keep_from = e->applied - e->snapshot_trailing + 1;
    snapshot.index = e->own_index = e->applied;
    snapshot.term = e->own_term = e->applied_term;
    snapshot.configuration_index = e->applied_configuration.index;
    snapshot.configuration = configuration.bytes;
    snapshot.configuration_len = configuration.len;
    snapshot.data = data.bytes;
    snapshot.data_len = data.len;
    e->own_configuration = e->applied_configuration;
    w = write_new(e, WRITE_OWN);
    if (w == NULL) {
        engine_fail(e, ERR_NOMEM, "out of memory");
        return;
    }
    rv = storage_write_snapshot(e->storage, &snapshot, false, keep_from, write_done, w);
    if (write_issued(e, w, rv) == 0)
        e->snapshotting = true;
}
