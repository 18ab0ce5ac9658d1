/* Where the WAL of a primary that has stopped ends, and whether a successor has it. Every handover goes by this. */
#ifndef PGQUORUM_FINAL_POSITION_H
#define PGQUORUM_FINAL_POSITION_H

#include <stdbool.h>
#include <stdint.h>

struct final_position {
    uint32_t timeline;
    uint64_t lsn;            /* no commit ends after it; 0 unknown */
    uint64_t checkpoint_lsn; /* where the shutdown checkpoint begins; 0 none */
    /* After a crash, a standby that waits for the rest of a lost record can show more than it has received. */
    bool needs_replay;
};

enum last_wal_share {
    LACKS_COMMITS, /* or that is unknown */
    HAS_COMMITS,   /* it may lack the shutdown checkpoint, and the former primary then needs a rewind */
    HAS_ALL_WAL,
};

struct ha_peer;
struct pg_control;

/* After a clean shutdown. The commits can end earlier, at a WAL switch, which only the stop's result tells. */
struct final_position final_position_of_shutdown(const struct pg_control *control);
/* Positions on different timelines say nothing about each other (S20). */
enum last_wal_share last_wal_share(const struct final_position *final, const struct ha_peer *p);

#endif
