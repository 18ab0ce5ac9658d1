#include "engine_private.h"

#include <string.h>

/* What comes from other nodes: every precondition of the library is checked here or in wire.c,
 * because its asserts are compiled out. A message that only breaks an expectation is dropped (Raft
 * repeats); one that no correct peer sends is refused. */

static int receive_step(struct engine *e, struct raft_message *message)
{
    struct raft_event event = {.type = RAFT_RECEIVE, .receive = {.message = message}};
    int rv;

    e->rejected = false;
    rv = engine_step(e, &event);
    if (rv != 0)
        engine_step_failed(e, "message", rv);
    return 0;
}

/* Entries [from, to) of the message as an event of their own. The library takes the batch. */
static void receive_chunk(struct engine *e, const struct wire_message *m, unsigned from,
                          unsigned to)
{
    struct raft_message message = m->raft;
    struct raft_append_entries *a = &message.append_entries;
    struct raft_entry *entries = NULL;
    uint8_t *at;
    size_t size = 1;

    a->n_entries = to - from;
    a->prev_log_index = m->raft.append_entries.prev_log_index + from;
    if (from > 0)
        a->prev_log_term = m->entries[from - 1].term;
    if (from == to) {
        receive_step(e, &message);
        return;
    }
    for (unsigned i = from; i < to; i++)
        size += m->entries[i].len;
    entries = raft_malloc((to - from) * sizeof *entries);
    at = raft_malloc(size);
    if (entries == NULL || at == NULL) {
        raft_free(entries);
        raft_free(at);
        engine_fail(e, ERR_NOMEM, "out of memory");
        return;
    }
    a->entries = entries;
    for (unsigned i = from; i < to; i++) {
        entries[i - from] = (struct raft_entry){
            .term = m->entries[i].term,
            .type = (enum raft_entry_type)m->entries[i].type,
            .buf = {.base = at, .len = m->entries[i].len},
            .batch = i == from ? at : entries[0].batch,
        };
        memcpy(at, m->entries[i].bytes, m->entries[i].len);
        at += m->entries[i].len;
    }
    receive_step(e, &message);
    raft_free(entries);
}

/* C3: the library takes entries below the start of its log for entries it lacks and puts them at
 * the end. What our snapshot covers is committed, hence equal in every legitimate leader's log:
 * drop it and continue from the snapshot. */
static void trim_compacted(struct engine *e, struct wire_message *m)
{
    struct raft_append_entries *a = &m->raft.append_entries;
    uint64_t offset = e->raft.trail.offset; /* index before the first entry it knows */
    uint64_t index = e->raft.trail.snapshot.index, term = e->raft.trail.snapshot.term;
    unsigned skip;

    if (MUTANT(e, no_c3) || offset == 0 || a->prev_log_index > offset || a->prev_log_index >= index)
        return;
    skip = index - a->prev_log_index < m->entries_nr ? (unsigned)(index - a->prev_log_index)
                                                     : m->entries_nr;
    m->entries_nr -= skip;
    memmove(m->entries, m->entries + skip, m->entries_nr * sizeof m->entries[0]);
    a->prev_log_index = index;
    a->prev_log_term = term;
}

/* C7: only one leader per term exists. Two mean a cloned directory or a duplicate id, and the
 * library would overwrite its leader's state with a follower's. */
static bool from_second_leader(struct engine *e, uint64_t term)
{
    return raft_state(&e->raft) == RAFT_LEADER && term == raft_current_term(&e->raft) &&
           !MUTANT(e, no_c7);
}

/* S103. The library would take the sender's term and then shut down, although the sender may be the stale one. */
static bool contradicts_committed(const struct engine *e, uint64_t index, uint64_t term)
{
    const struct storage_entry *entry = entry_log_at(&e->log, index);

    if (index != 0 && index == e->raft.trail.snapshot.index)
        return term != e->raft.trail.snapshot.term;
    return entry != NULL && index <= raft_commit_index(&e->raft) && term != entry->term;
}

static bool entries_contradict_committed(const struct engine *e, const struct wire_message *m)
{
    const struct raft_append_entries *a = &m->raft.append_entries;

    for (unsigned i = 0; i < m->entries_nr; i++) {
        if (contradicts_committed(e, a->prev_log_index + 1 + i, m->entries[i].term))
            return true;
    }
    return contradicts_committed(e, a->prev_log_index, a->prev_log_term);
}

static int receive_entries(struct engine *e, struct wire_message *m)
{
    uint64_t term = m->raft.append_entries.term;
    unsigned from = 0, to;

    if (from_second_leader(e, term))
        return ERR_REJECTED;
    if (term < raft_current_term(&e->raft)) { /* the answer depends on the term alone */
        e->stale_request = true;
        receive_chunk(e, m, 0, 0);
        e->stale_request = false;
        return 0;
    }
    if (entries_contradict_committed(e, m))
        return ERR_CORRUPT;
    trim_compacted(e, m);
    /* C1: the library records every membership entry of a batch at the index of the batch's first
     * new entry: a membership entry always begins an event of its own. */
    do {
        to = from + 1;
        while (to < m->entries_nr && (m->entries[to].type != ENTRY_CHANGE || MUTANT(e, no_c1)))
            to++;
        receive_chunk(e, m, from, to < m->entries_nr ? to : m->entries_nr);
        from = to;
    } while (from < m->entries_nr && e->phase == ENGINE_RUNNING && !e->rejected);
    return 0;
}

static int receive_snapshot(struct engine *e, const struct wire_message *m)
{
    struct raft_message message = m->raft;
    struct raft_install_snapshot *s = &message.install_snapshot;
    struct engine_configuration configuration = {0};

    if (from_second_leader(e, s->term))
        return ERR_REJECTED;
    if (e->raft.snapshot.installing && !MUTANT(e, no_c6))
        return 0; /* C6: the library would ignore it and leak; the leader sends it again */
    e->stale_request = s->term < raft_current_term(&e->raft);
    if (!e->stale_request && contradicts_committed(e, s->last_index, s->last_term))
        return ERR_CORRUPT;
    if (engine_configuration_decode(m->configuration, m->configuration_len, &configuration) != 0)
        return ERR_MALFORMED;
    s->data.len = m->data_len;
    s->data.base = raft_malloc(m->data_len);
    if (s->data.base == NULL || engine_raft_configuration(&configuration, &s->conf) != 0) {
        raft_free(s->data.base);
        engine_fail(e, ERR_NOMEM, "out of memory");
        return 0;
    }
    memcpy(s->data.base, m->data, m->data_len);
    receive_step(e, &message);
    e->stale_request = false;
    return 0;
}

/* The newest time at which a majority of the voters, ourselves included if we vote, had answered.
 */
static uint64_t majority_ms(struct engine *e)
{
    const struct engine_configuration *c = &e->latest_configuration;
    uint64_t times[MEMBERS_MAX]; /* newest first */
    unsigned n = 0;

    for (unsigned i = 0; i < c->n; i++) {
        const struct contact *contact = NULL;
        uint64_t ms = e->now_ms;
        unsigned at = n;

        if (c->servers[i].role != ENGINE_VOTER)
            continue;
        if (c->servers[i].id != e->id)
            contact = engine_contact(e, c->servers[i].id);
        if (contact != NULL)
            ms = contact->answered_ms;
        for (; at > 0 && times[at - 1] < ms; at--)
            times[at] = times[at - 1];
        times[at] = ms;
        n++;
    }
    return n == 0 ? 0 : times[n / 2];
}

static bool leading_now(struct engine *e)
{
    return e->phase == ENGINE_RUNNING && raft_state(&e->raft) == RAFT_LEADER;
}

/* Hidden in libraft.so, there in libraft.a; the version is checked at the start. */
extern int progressRebuildArray(struct raft *r, const struct raft_configuration *configuration);

/* C15: a server's disk has lost what the server had confirmed. The library never takes a match index back: it would
 * take every rejection for an old one, send nothing, and count the server among those that have the entries. So what is
 * known of this one server is forgotten, as if it had just been added, and the entries are sent again at once. Nothing
 * that is committed is undone by it. A rejection that was only overtaken does no harm: the next answer says more. */
static void start_again(struct engine *e, struct raft_append_entries_result *result, uint64_t id, raft_index match)
{
    struct raft_configuration *c = &e->raft.configuration, same;
    int rv = engine_raft_configuration(&e->latest_configuration, &same);

    for (unsigned i = 0; i < c->n && rv == 0; i++) {
        if (c->servers[i].id != id)
            continue;
        c->servers[i].id = UINT64_MAX; /* nobody's: the library takes `id` for new */
        rv = progressRebuildArray(&e->raft, &same);
        c->servers[i].id = id;
    }
    raft_configuration_close(&same);
    if (rv != 0) {
        engine_fail(e, ERR_NOMEM, "out of memory");
        return;
    }
    result->rejected = raft_last_index(&e->raft); /* where the library begins with a new server */
    e->hooks.forgot(e->hooks.ctx, id, match, result->last_log_index);
}

static int receive_entries_result(struct engine *e, const struct wire_message *m)
{
    struct raft_message message = m->raft;
    struct raft_append_entries_result *result = &message.append_entries_result;
    raft_index match = 0;
    struct contact *contact;

    if (!leading_now(e))
        return 0; /* nothing would be done with it */
    contact = engine_contact(e, message.server_id);
    if (contact != NULL && result->term == raft_current_term(&e->raft)) {
        contact->answered_ms = e->now_ms;
        if (majority_ms(e) > e->contact_ms)
            e->contact_ms = majority_ms(e);
    }
    if (result->rejected > 0 && result->term == raft_current_term(&e->raft) && !MUTANT(e, no_c15) &&
        raft_match_index(&e->raft, message.server_id, &match) == 0 && result->last_log_index < match)
        start_again(e, result, message.server_id, match);
    if (!leading_now(e))
        return 0;
    /* C5: rejections that newer acknowledgements have overtaken would push the next index below the
     * match index. The channel keeps order; this is the second line. */
    if (result->rejected > 0 && !MUTANT(e, no_c5) && raft_match_index(&e->raft, message.server_id, &match) == 0) {
        if (result->rejected <= match && result->term == raft_current_term(&e->raft))
            return 0;
        if (result->last_log_index < match)
            result->last_log_index = match;
    }
    receive_step(e, &message);
    /* C13: the snapshot sent to a server was lost, and we have taken a newer one meanwhile. The
     * library anchors its heartbeats at the newer, expects rejections of the older, and ignores
     * these until the timeout for installing. The server lacks the older one as well. */
    if (result->rejected > 0 && !e->responded && contact != NULL && contact->snapshot_index != 0 &&
        contact->snapshot_index < result->rejected &&
        contact->snapshot_index > result->last_log_index && leading_now(e) && !MUTANT(e, no_c13)) {
        result->rejected = contact->snapshot_index;
        receive_step(e, &message);
    }
    return 0;
}

/* C10: the library's non-voters refuse every vote. But a server whose promotion is in the
 * candidate's log, and not yet in its own, is needed: after 1 -> 2 voters, when the leader crashed
 * before it sent the entry, no one could ever be elected. Raft has everybody vote and the candidate
 * count its own voters (dissertation 4.2.2), so this node appears as a voter to the library for the
 * length of the request. */
static int receive_vote_request(struct engine *e, const struct wire_message *m)
{
    struct raft_message message = m->raft;
    struct raft_server *self = NULL;
    int role = RAFT_VOTER;

    if (message.request_vote.candidate_id != message.server_id)
        return ERR_MALFORMED;
    for (unsigned i = 0; i < e->raft.configuration.n; i++) {
        if (e->raft.configuration.servers[i].id == e->id)
            self = &e->raft.configuration.servers[i];
    }
    if (self != NULL && !MUTANT(e, no_c10)) {
        role = self->role;
        self->role = RAFT_VOTER;
        /* a voter forgets its leader when its timer runs out; a non-voter's never does */
        if (role != RAFT_VOTER && e->now_ms >= e->contact_ms + e->election_timeout_ms)
            message.request_vote.disrupt_leader = true;
        receive_step(e, &message);
        self->role = role; /* a vote request never replaces the configuration */
        engine_read_latest(e);
        return 0;
    }
    return receive_step(e, &message);
}

static int receive_decoded(struct engine *e, struct wire_message *m)
{
    struct raft_message message = m->raft;

    switch (message.type) {
    case RAFT_APPEND_ENTRIES:
        return receive_entries(e, m);
    case RAFT_INSTALL_SNAPSHOT:
        return receive_snapshot(e, m);
    case RAFT_APPEND_ENTRIES_RESULT:
        return receive_entries_result(e, m);
    case RAFT_REQUEST_VOTE:
        return receive_vote_request(e, m);
    case RAFT_REQUEST_VOTE_RESULT:
        if (raft_state(&e->raft) != RAFT_CANDIDATE && !MUTANT(e, no_c9))
            return 0; /* C9: the library would read a candidate's field */
        return receive_step(e, &message);
    case RAFT_TIMEOUT_NOW:
        if (engine_configuration_sole_voter(&e->latest_configuration, e->id))
            return 0; /* C2: it would lead without a new term; its own timeout does it right */
        return receive_step(e, &message);
    }
    return ERR_MALFORMED;
}

/* A Raft leader of our term spoke to us, and we follow it. */
static void note_leader(struct engine *e, const struct wire_message *m)
{
    uint64_t term = m->raft.type == RAFT_APPEND_ENTRIES     ? m->raft.append_entries.term
                    : m->raft.type == RAFT_INSTALL_SNAPSHOT ? m->raft.install_snapshot.term
                                                            : 0;

    if (term != 0 && e->phase == ENGINE_RUNNING && raft_state(&e->raft) == RAFT_FOLLOWER &&
        term == raft_current_term(&e->raft))
        e->contact_ms = e->now_ms == 0 ? 1 : e->now_ms;
}

int engine_receive(struct engine *e, uint64_t from, const char *address, const void *bytes,
                   size_t len)
{
    struct wire_message m;
    int rv;

    if (e->phase == ENGINE_STOPPED)
        return ERR_STOPPED;
    if (e->phase == ENGINE_STARTING)
        return ERR_BUSY;
    if (from == 0 || from == e->id || address == NULL || address[0] == 0)
        return ERR_INVALID;
    rv = wire_decode(bytes, len, &m);
    if (rv != 0)
        return rv;
    m.raft.server_id = from;
    m.raft.server_address = address;
    engine_tick(e);
    /* A leader that was frozen must not take the answers of long ago for a sign of life. */
    if (raft_state(&e->raft) == RAFT_LEADER && engine_timeout_due_ms(e) <= e->now_ms)
        engine_timeout(e);
    if (e->phase == ENGINE_RUNNING)
        rv = receive_decoded(e, &m);
    if (rv != ERR_CORRUPT)
        note_leader(e, &m);
    engine_pump(e);
    return rv;
}
