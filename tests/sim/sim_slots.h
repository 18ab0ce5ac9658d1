#ifndef PGQUORUM_TESTS_SIM_SLOTS_H
#define PGQUORUM_TESTS_SIM_SLOTS_H

#include "sim_pg_wal.h"
#include "pgquorum/agent/postgres.h"

/* One logical slot and its consumer (docs/logical/slots.md), as PostgreSQL up to 16 has them. Either the configuration declares
 * it, or its consumer creates and drops it at random moments. A standby gets its
 * copy when it starts, and nobody but the agent moves it. Old rows of the system catalogs are counted by the WAL that
 * needs them for its decoding, so an LSN stands for a catalog_xmin, too. */

struct sim;
struct sim_node;
struct sim_pg;

struct sim_logical { /* in a data directory */
    uint64_t made;       /* number of its creation, which copies share; 0: there is no slot */
    uint64_t lsn;        /* confirmed; WAL from here on is needed */
    uint64_t rows_lsn;   /* rows that WAL from here on needs are needed */
    uint64_t begun_lsn;  /* it was made when those before were gone: it needs none of them, whatever catalog_xmin says */
    uint64_t generation; /* the agent's note, ... */
    uint32_t timeline;   /* ... and its other parts */
    bool automatic;
};

enum { SIM_LEFT = 8, SIM_PAST = 64 };
struct sim_consumer {
    uint64_t made, generation; /* of the slot that it read from last, 0 none yet */
    struct sim_pos confirmed;
    struct sim_pos left[SIM_LEFT]; /* the same on primaries that it left for one which lacked it: a ring, as that WAL
                                      may come back with its primary */
    unsigned left_nr;
    uint64_t furthest_lsn; /* that it has ever confirmed, or at which a slot was created */
    bool connected;
    unsigned node;
    uint64_t life;
    uint64_t confirm_ms, vacuum_ms, feedback_ms; /* next time */
    uint64_t epoch, opened_ms, seen_ms; /* the newest epoch, since when, and when its primary was last seen open */
    uint64_t before_ms; /* how long the primary before it was open */
    uint64_t excused_lsn; /* rows before it went in too short a time for anybody to know */
    uint64_t slots; /* that were made */
    struct sim_pos newest_at;  /* where the last of them began, ... */
    uint64_t newest_begun_lsn; /* ... and its begun_lsn */
    uint64_t calm_ms; /* since when nothing disturbs the members, 0 something may */
    struct {
        uint64_t ms, lsn;
    } past[SIM_PAST]; /* confirmed when: a ring, of this session */
    unsigned past_nr;
    /* With automatic_slots, `made` is the slot that it has created and not dropped. */
    uint64_t declared;   /* the generation under which it has seen that slot declared, 0 none */
    uint64_t whim_ms;    /* when it next creates or drops its slot */
    uint64_t waiting_ms; /* since when a primary owes it something: the alarm for a loss, or the end of the slot; 0 not */
    uint32_t dropped_timeline;   /* of the primary on which it last dropped a slot, if that had served it; else 0 */
    uint64_t dropped_generation; /* of that slot */
};

void sim_slots_step(struct sim *s);
/* L11, after the node's agent ran. */
void sim_slots_check_node(struct sim_node *n);
/* S19, when all is well again: the slot is there, and the replicated state knows its generation. */
void sim_slots_audit(struct sim *s);
/* The consumer keeps what it has from now on, and the standbys get the time to restart for its slot. */
void sim_slots_settle(struct sim *s);

/* From the model of PostgreSQL. */
void sim_slots_want(struct sim_pg *pg, const struct slot_want *slots, unsigned n);
void sim_slots_fill(struct sim_pg *pg);
bool sim_slots_change(struct sim_pg *pg, const struct slot_step *step); /* false: it is of another slot */
void sim_slots_member_dropped(const struct sim_pg *pg, const char *slot);
void sim_slots_copy(struct sim_pg *pg);    /* a standby is about to start */
void sim_slots_promote(struct sim_pg *pg); /* copies without a note go before any client could read from them */

#endif
