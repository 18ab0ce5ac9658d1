/* Decides how fast and how far a segment is filled (segment_fill.h, segment_end.h). Pure.
 *
 * One piece is on its way at a time, so a commit waits behind one piece at most. The pieces grow while the link carries
 * them quickly. The end of the segment is left to the clients: if they began the next one, all of that would be
 * padded. */
#ifndef PGQUORUM_FILL_PACE_H
#define PGQUORUM_FILL_PACE_H

#include <inttypes.h>
#include <stdint.h>

/* Writes a piece of so many bytes, and returns no row if a logical consumer could get it. The message is transactional
 * so that its commit flushes it. The agent's commits wait for no standby. */
#define FILL_PIECE_QUERY                                                    \
    "SELECT pg_logical_emit_message(true, 'pgquorum', repeat('0', %" PRIu64 \
    ")) WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())"

struct fill_pace {
    uint64_t segment_size, deadline_ms; /* the caller sets these, and zeroes the rest */
    uint64_t began_ms, began_lsn;
    uint64_t filled;                     /* bytes of all pieces */
    uint64_t piece, piece_ms, piece_lsn; /* the last one: its bytes, when it was decided, and its earliest end */
    uint64_t quickest_ms;                /* of all pieces, until they were confirmed */
};

enum fill_step { FILL_WRITE, /* `piece` bytes */
                 FILL_WAIT,
                 FILL_UNCONFIRMED, /* the successor may be lost */
                 FILL_END };

/* `confirmed_lsn`: what the standbys have flushed; 0 if they are gone. */
enum fill_step fill_pace_next(struct fill_pace *p, uint64_t now_ms, uint64_t insert_lsn, uint64_t confirmed_lsn);

#endif
