#include "pgquorum/agent/arrival.h"

#include "pgquorum/base/array.h"

#include <assert.h>
#include <string.h>
#include <strings.h>

enum { LATE_MS = 1000 }; /* a status query that is later than this may follow a freeze of the whole host */

struct arrival arrival_of(const struct arrivals *all, uint64_t id)
{
    const struct arrival *known = FIND_BY(all->list, all->nr, id, id);

    return known != NULL ? *known : (struct arrival){.id = id};
}

const struct pg_sender *sender_in(const struct pg_facts *pg, const char *name, const char *state)
{
    return FIRST_OF(pg->senders, pg->senders_nr, s,
                    strcmp(s->state, state) == 0 && strcasecmp(s->application_name, name) == 0);
}

/* Finds the WAL sender for a member. If there are two, the one with less WAL belongs to an abandoned connection. */
static const struct pg_sender *sender_of(const struct pg_facts *pg, const char *name)
{
    const struct pg_sender *best = NULL;

    for (const struct pg_sender *s = pg->senders; s < pg->senders + pg->senders_nr; s++) {
        bool sends = strcmp(s->state, "streaming") == 0 || strcmp(s->state, "catchup") == 0;

        if (sends && strcasecmp(s->application_name, name) == 0 && (best == NULL || s->flush_lsn > best->flush_lsn))
            best = s;
    }
    return best;
}

/* Updates how long a standby has left WAL unconfirmed. The write position counts as progress too, because only it moves
 * while a new connection repeats the current segment. */
static struct arrival advance(struct arrival was, const struct pg_sender *sender, uint64_t end_lsn, uint64_t gap_ms)
{
    struct arrival now = {.id = was.id,
                          .pid = sender->pid,
                          .position = sender->write_lsn + sender->flush_lsn,
                          .outstanding = sender->flush_lsn < end_lsn};

    if (!now.outstanding || (now.pid == was.pid && was.position != 0 && now.position != was.position))
        return now;
    now.unconfirmed_ms = was.unconfirmed_ms + (was.outstanding ? gap_ms : 0);
    now.suspect = was.suspect || now.unconfirmed_ms >= STALLED_AFTER_MS;
    return now;
}

void arrivals_advance(struct arrivals *all, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    uint64_t gap_ms = pg->query_ms - all->query_ms, longest_ms = v->dynconf->loop_wait_ms + LATE_MS;
    uint64_t end_lsn = pg->recovery ? pg->replayed_lsn : pg->flush_lsn;
    struct arrival next[MEMBERS_MAX];

    if (pg->run != PG_RUN_UP || pg->pid != all->server_pid)
        all->nr = 0;
    if (pg->run != PG_RUN_UP || pg->query_ms == all->query_ms)
        return;
    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct pg_sender *sender = sender_of(pg, v->peers[i].name);
        struct arrival was = arrival_of(all, v->peers[i].id);

        next[i] = (struct arrival){.id = was.id, .suspect = was.suspect};
        if (sender != NULL)
            next[i] = advance(was, sender, end_lsn, gap_ms < longest_ms ? gap_ms : longest_ms);
        else if (v->peers[i].follows)
            next[i].unconfirmed_ms = was.unconfirmed_ms;
        assert(next[i].suspect || next[i].unconfirmed_ms < STALLED_AFTER_MS);
        /* A suspect standby is cleared only by confirming WAL, not by disconnecting (L21). */
        assert(!was.suspect || next[i].suspect || sender != NULL);
    }
    memcpy(all->list, next, v->peers_nr * sizeof(next[0]));
    all->nr = v->peers_nr;
    all->server_pid = pg->pid;
    all->query_ms = pg->query_ms;
}
