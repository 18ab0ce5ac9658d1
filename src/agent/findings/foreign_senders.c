#include "pgquorum/agent/findings/foreign_senders.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

/* PostgreSQL compares standby names without case. Members may differ only in that, so an exact match comes first. */
static const struct named_member *member_named(const struct foreign_senders_input *in, const char *name)
{
    const struct named_member *exact = FIRST_OF(in->members, in->members_nr, m, strcmp(m->name, name) == 0);

    return exact != NULL ? exact : FIRST_OF(in->members, in->members_nr, m, strcasecmp(m->name, name) == 0);
}

/* A server that starts, stops or answers no query may stream without its agent knowing. A base backup also has
 * senders. */
static enum sender_claim claim_of(const struct member_status *s, const char *primary)
{
    if (s == NULL || !s->data_known)
        return CLAIM_UNKNOWN;
    if (s->state == PG_STOPPED || s->state == PG_CRASHED || s->state == PG_START_FAILED)
        return CLAIM_DENIED;
    if (s->state != PG_RUNNING || s->query_error[0] != 0)
        return CLAIM_UNKNOWN;
    if (!s->streaming || (s->streams_from[0] != 0 && strcmp(s->streams_from, primary) != 0))
        return CLAIM_DENIED;
    return CLAIM_OWN;
}

static bool are_namesakes(const struct watched_sender *a, const struct watched_sender *b)
{
    return a != b && strcmp(a->member, b->member) == 0;
}

/* A mark of 0 is not set yet. */
static bool has_passed(const struct watched_sender *w, uint64_t mark_lsn)
{
    return mark_lsn != 0 && w->confirmed_lsn > mark_lsn;
}

/* Each needs to pass the other's mark, or an abandoned connection and its successor would count. */
static bool advance_together(const struct watched_sender *a, const struct watched_sender *b)
{
    return has_passed(a, a->connected_lsn) && has_passed(a, b->connected_lsn) && has_passed(b, a->connected_lsn) &&
           has_passed(b, b->connected_lsn);
}

/* The first query that shows a sender may have read the primary's position before the sender connected. */
static struct watched_sender watch(const struct foreign_senders *before, const struct pg_facts *pg,
                                   const struct pg_sender *sender, const char *member)
{
    const struct watched_sender *known =
        FIRST_OF(before->list, before->nr, w, w->pid == sender->pid && strcmp(w->member, member) == 0);
    struct watched_sender w = {.pid = sender->pid};

    if (known != NULL) {
        w = *known;
        if (w.connected_lsn == 0)
            w.connected_lsn = pg->flush_lsn;
    }
    snprintf(w.member, sizeof(w.member), "%s", member);
    snprintf(w.address, sizeof(w.address), "%s", sender->client_addr[0] != 0 ? sender->client_addr : "a Unix socket");
    w.confirmed_lsn = sender->write_lsn > sender->flush_lsn ? sender->write_lsn : sender->flush_lsn;
    return w;
}

static void judge_sender(struct watched_sender *w, const struct foreign_senders *all,
                         const struct foreign_senders_input *in)
{
    enum sender_claim claim = claim_of(member_named(in, w->member)->status, in->self);
    bool is_long;

    if (claim == CLAIM_OWN && ANY_OF(all->list, all->nr, other, are_namesakes(w, other)))
        claim = CLAIM_UNKNOWN;
    if (claim != w->claim) {
        w->claim = claim;
        w->claim_ms = in->pg->query_ms;
        w->denied_lsn = 0;
    }
    is_long = in->pg->query_ms - w->claim_ms >= SENDER_CLAIM_MS + in->loop_wait_ms;
    if (is_long && claim == CLAIM_OWN)
        w->foreign = false;
    if (is_long && claim == CLAIM_DENIED && w->denied_lsn == 0)
        w->denied_lsn = in->pg->flush_lsn;

    if (has_passed(w, w->denied_lsn) ||
        ANY_OF(all->list, all->nr, other, are_namesakes(w, other) && advance_together(w, other))) {
        assert(w->connected_lsn != 0); /* S137 */
        w->foreign = true;
    }
}

/* A foreign client that has just connected again is not proven yet, but its member does not claim it. */
static bool is_trusted(const struct foreign_senders *all, int pid)
{
    return ANY_OF(all->list, all->nr, w, w->pid == pid && !w->foreign && w->claim == CLAIM_OWN);
}

/* Commits that only a foreign client has confirmed stay on one member's disk after that client has left. */
static void track_departed(struct foreign_senders *all, const struct foreign_senders *before, const struct pg_facts *pg)
{
    struct watched_sender *departed = &all->departed;

    EACH_OF(before->list, before->nr, w) {
        bool is_gone = !ANY_OF(all->list, all->nr, now, now->pid == w->pid);

        if (w->foreign && is_gone && w->confirmed_lsn > departed->confirmed_lsn)
            *departed = *w;
    }
    if (!pg_is_open(pg))
        return;
    if (!pg->sync_names_set ||
        ANY_OF(pg->senders, pg->senders_nr, s,
               sender_is_awaited(s) && s->flush_lsn >= departed->confirmed_lsn && is_trusted(all, s->pid)))
        *departed = (struct watched_sender){0};
}

void foreign_senders_advance(struct foreign_senders *all, const struct foreign_senders_input *in)
{
    const struct pg_facts *pg = in->pg;
    struct foreign_senders before;

    if (pg_role_known(pg) && pg->recovery) {
        all->nr = 0;
        all->departed = (struct watched_sender){0};
        return;
    }
    if (pg_is_open(pg) ? pg->query_ms == all->query_ms : all->nr == 0)
        return;
    assert(pg->senders_nr <= LENGTH_OF(all->list));
    before = *all;
    all->query_ms = pg->query_ms;
    all->nr = 0;
    EACH_OF(pg->senders, pg_is_open(pg) ? pg->senders_nr : 0, sender) {
        const struct named_member *member = member_named(in, sender->application_name);

        if (member != NULL)
            all->list[all->nr++] = watch(&before, pg, sender, member->name);
    }
    for (unsigned i = 0; i < all->nr; i++)
        judge_sender(&all->list[i], all, in);
    track_departed(all, &before, pg);
}

static void add_address(json_t *found, const struct watched_sender *w)
{
    char addresses[REASON_LEN];

    snprintf(addresses, sizeof(addresses), "%s", member_text(found, w->member));
    text_append_item(addresses, sizeof(addresses), " or ", w->address);
    json_add_text(found, w->member, addresses);
}

char *foreign_senders_text(const struct foreign_senders *all)
{
    json_auto_t *found = NULL;

    if (!all->departed.foreign && !ANY_OF(all->list, all->nr, w, w->foreign))
        return NULL;
    found = json_object();
    EACH_OF(all->list, all->nr, w) {
        if (w->foreign)
            add_address(found, w);
    }
    if (all->departed.foreign && json_object_get(found, all->departed.member) == NULL)
        add_address(found, &all->departed);
    return json_dumps(found, JSON_COMPACT | JSON_SORT_KEYS);
}
