#include "forward.h"

#include <stdio.h>
#include <string.h>

enum { RESEND_MS = 400, RETRY_MS = 50 };

void forward_init(struct forward *f, uint64_t proposer, uint64_t first_sequence)
{
    *f = (struct forward){.proposer = proposer, .sequence = first_sequence};
    for (unsigned i = 0; i < FORWARD_MAX; i++)
        buf_init(&f->items[i].bytes, COMMAND_LEN_MAX + 64);
}

void forward_close(struct forward *f)
{
    for (unsigned i = 0; i < FORWARD_MAX; i++)
        buf_close(&f->items[i].bytes);
}

int forward_add(struct forward *f, const struct command *c, uint64_t deadline_ms, dcs_cb cb, void *ctx)
{
    struct forward_item *item = NULL;
    struct command copy = *c; /* the texts stay the caller's: only encoded from */

    for (unsigned i = 0; i < FORWARD_MAX && item == NULL; i++) {
        if (!f->items[i].used)
            item = &f->items[i];
    }
    if (item == NULL)
        return ERR_BUSY;
    copy.proposer = f->proposer;
    copy.sequence = f->sequence + 1;
    buf_clear(&item->bytes);
    command_encode(&copy, &item->bytes);
    if (item->bytes.failed)
        return ERR_TOOBIG;
    f->sequence++;
    f->used_nr++;
    item->used = true;
    item->sent = item->ended = false;
    item->sequence = f->sequence;
    item->deadline_ms = deadline_ms;
    item->resend_ms = 0;
    item->cb = cb;
    item->cb_ctx = ctx;
    item->reason[0] = 0;
    item->index = 0;
    return 0;
}

static void forward_end(struct forward_item *item, int err, uint64_t index, const char *reason)
{
    if (item->ended)
        return; /* the first outcome stands */
    item->ended = true;
    item->err = err;
    item->index = index;
    snprintf(item->reason, sizeof(item->reason), "%s", reason);
}

static struct forward_item *forward_find(struct forward *f, uint64_t sequence)
{
    return FIRST_OF(f->items, FORWARD_MAX, item, item->used && item->sequence == sequence);
}

void forward_applied(struct forward *f, uint64_t sequence, const struct state_result *result)
{
    struct forward_item *item = forward_find(f, sequence);

    if (item != NULL)
        forward_end(item, result->err, result->index, result->reason);
}

void forward_nack(struct forward *f, uint64_t sequence, uint64_t now_ms)
{
    struct forward_item *item = forward_find(f, sequence);

    if (item != NULL && !item->ended)
        item->resend_ms = now_ms + RETRY_MS;
}

void forward_kick(struct forward *f, uint64_t now_ms)
{
    for (unsigned i = 0; i < FORWARD_MAX; i++) {
        if (f->items[i].used && !f->items[i].ended && f->items[i].resend_ms > now_ms)
            f->items[i].resend_ms = now_ms;
    }
}

struct forward_item *forward_next(struct forward *f, uint64_t now_ms)
{
    struct forward_item *next = NULL;

    /* Oldest first: a node's own proposals keep their order on a quiet line. */
    for (unsigned i = 0; i < FORWARD_MAX && f->used_nr > 0; i++) {
        struct forward_item *item = &f->items[i];

        if (item->used && !item->ended && item->resend_ms <= now_ms &&
            (next == NULL || item->sequence < next->sequence))
            next = item;
    }
    return next;
}

void forward_sent(struct forward_item *item, uint64_t now_ms)
{
    item->sent = true;
    item->resend_ms = now_ms + RESEND_MS;
}

void forward_not_sent(struct forward_item *item, uint64_t now_ms)
{
    item->resend_ms = now_ms + RETRY_MS;
}

void forward_run(struct forward *f, uint64_t now_ms)
{
    for (unsigned i = 0; i < FORWARD_MAX && f->used_nr > 0; i++) {
        struct forward_item *item = &f->items[i];

        if (!item->used)
            continue;
        if (!item->ended && now_ms >= item->deadline_ms) {
            if (item->sent)
                forward_end(item, ERR_UNKNOWN, 0, err_text(ERR_UNKNOWN));
            else
                forward_end(item, ERR_TIMEOUT, 0,
                            "no Raft leader is known: too few nodes of the cluster can be reached");
        }
        if (item->ended) {
            char reason[REASON_LEN];
            int err = item->err;
            uint64_t index = item->index;

            memcpy(reason, item->reason, sizeof(reason));
            item->used = false;
            f->used_nr--;
            buf_close(&item->bytes);
            if (item->cb != NULL)
                item->cb(item->cb_ctx, err, index, reason);
        }
    }
}

uint64_t forward_due_ms(const struct forward *f, bool can_send)
{
    uint64_t due = UINT64_MAX;

    for (unsigned i = 0; i < FORWARD_MAX && f->used_nr > 0; i++) {
        const struct forward_item *item = &f->items[i];

        if (!item->used)
            continue;
        if (item->ended)
            return 0;
        if (item->deadline_ms < due)
            due = item->deadline_ms;
        if (can_send && item->resend_ms < due)
            due = item->resend_ms;
    }
    return due;
}
