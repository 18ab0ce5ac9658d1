#include "fill_pace.h"

#include <assert.h>
#include <sys/param.h>

enum {
    PIECE_MIN = 32 << 10,
    PIECE_MAX = 2 << 20,
    PIECE_MS = 100,          /* what a piece may add to the link's round trip */
    STALLED_MS = 2000,       /* a standby that takes longer for one piece is not worth the wait */
    RESERVE_MIN = 256 << 10, /* is left to the clients, ... */
    RESERVE_MS = 500,        /* ... and what they write in this time */
    RATE_MIN_MS = 50,        /* a single commit in a shorter time says little about their rate */
    HEADER_SHARE = 256,      /* the headers of WAL pages add less than this part to a piece */
};

/* The bytes that may still be filled. */
static uint64_t room_left(const struct fill_pace *p, uint64_t now_ms, uint64_t insert_lsn)
{
    uint64_t end_lsn = (p->began_lsn / p->segment_size + 1) * p->segment_size;
    uint64_t own_lsn = p->began_lsn + p->filled + p->filled / HEADER_SHARE;
    uint64_t of_clients = insert_lsn > own_lsn ? insert_lsn - own_lsn : 0;
    uint64_t reserve = RESERVE_MIN + of_clients * RESERVE_MS / MAX(now_ms - p->began_ms, RATE_MIN_MS);

    return insert_lsn + reserve < end_lsn ? end_lsn - insert_lsn - reserve : 0;
}

static uint64_t next_size(struct fill_pace *p, uint64_t took_ms)
{
    p->quickest_ms = MIN(p->quickest_ms, took_ms);
    if (took_ms > p->quickest_ms + PIECE_MS)
        return MAX(p->piece / 2, PIECE_MIN);
    if (took_ms < p->quickest_ms + PIECE_MS / 2)
        return MIN(p->piece * 2, PIECE_MAX);
    return p->piece;
}

enum fill_step fill_pace_next(struct fill_pace *p, uint64_t now_ms, uint64_t insert_lsn, uint64_t confirmed_lsn)
{
    uint64_t room, size;

    if (p->piece == 0) {
        p->began_ms = now_ms;
        p->began_lsn = insert_lsn;
        p->quickest_ms = UINT64_MAX;
    }
    room = room_left(p, now_ms, insert_lsn);
    if (confirmed_lsn == 0)
        return FILL_UNCONFIRMED;
    if (now_ms >= p->deadline_ms || room < PIECE_MIN)
        return FILL_END;
    if (confirmed_lsn < p->piece_lsn)
        return now_ms < p->piece_ms + STALLED_MS ? FILL_WAIT : FILL_UNCONFIRMED;

    size = p->piece == 0 ? PIECE_MIN : next_size(p, now_ms - p->piece_ms);
    p->piece = MIN(size, room);
    p->piece_ms = now_ms;
    p->piece_lsn = insert_lsn + p->piece;
    p->filled += p->piece;
    assert(p->piece_lsn / p->segment_size == p->began_lsn / p->segment_size);
    return FILL_WRITE;
}
