#ifndef PGQUORUM_TESTS_SIM_CLIENT_H
#define PGQUORUM_TESTS_SIM_CLIENT_H

#include "sim_pg.h"

/* Clients: one on every host, each writes to every server in turn and reads what it can see. Every
 * commit is one WAL record, its value is its place in the tree of WAL; so outcomes need no list. A
 * commit's end is ok              it was acknowledged, and the answer had a way back; failed
 * refused before anything was written; indeterminate   written, and no answer was heard. As all
 * acknowledged commits lie on one line of history (else something was lost, and that is judged at
 * once), the end of that line stands for all of them: memory does not grow with the run. */

struct sim;
struct state_lock;

struct sim_loss { /* what a newly opened primary lacks of what was acknowledged */
    uint64_t at_ms, bytes, epoch;
    unsigned node;
    bool synchronous; /* acknowledged while the record of synchronous replication was active */
};

struct sim_clients {
    uint64_t every_ms;         /* between two commits of one server */
    uint64_t patience_ms;      /* then a client gives a wait for standbys up */
    struct sim_pos acked;      /* end of the newest acknowledged commit */
    struct sim_pos acked_sync; /* the same, of those in synchronous mode */
    struct sim_pos read;       /* end of what a read has returned in that mode, and was confirmed */
    uint64_t acked_epoch;      /* greatest epoch of an acknowledged commit */
    uint64_t release_epoch;    /* the newest release with a successor, ... */
    char successor[NAME_LEN];  /* ... and who that is (S20) */
    bool wal_damaged; /* on any disk, at any time */
    bool was_unsure;  /* an operator has ordered a failover, or an election has taken boot_timeout, at any time */
    uint64_t freed_ms; /* when the lock first became free since a primary has opened; 0 not yet */
    uint64_t forgotten_epoch; /* the last one in which the agent of the holder has started anew */
    bool forgiven;   /* the next loss is the operator's will, or of lost disks ... */
    uint64_t forgiven_ms; /* ... since then */
    uint64_t ok, failed, indeterminate, cancelled; /* commits */
    uint64_t losses, lost_bytes, known_s5;
    struct sim_loss loss; /* the newest */
    struct sim_client_of {
        uint64_t next_ms, waiting_since_ms;
        unsigned side;      /* whose turn it is */
        uint64_t heard_lsn; /* newest commit whose answer has a way back */
        uint64_t
            stale_lsn; /* commits from here on were begun after a newer epoch's were acknowledged */
        uint64_t unclean_lsn; /* shown by a restart after a crash, not confirmed */
    } of[SIM_PG_NODES];
};

void sim_clients_init(struct sim *s);
/* Once per event, after the servers: all commits that were begun since the last. */
void sim_clients_step(struct sim *s);
/* The lock is free: a successor that its holder has named must lack nothing (S20). */
void sim_clients_freed(struct sim *s, const struct state_lock *lock);
/* Operators may throw data away (failover to an asynchronous standby), and disks may be lost. */
void sim_clients_forgive(struct sim *s);
/* Synchronous replication was switched off: any standby may take over, whatever it lacks. */
void sim_clients_asynchronous(struct sim *s);
/* The cluster was recovered: what the survivor lacks is the operator's will, and epochs go on from those that it knew. */
void sim_clients_recovered(struct sim *s);
/* The final audit on the one open primary: S3/S4 nothing acknowledged is missing that was not
 * accounted for, S5 nothing that was read is. sim_fail() on a violation. */
void sim_clients_audit(struct sim *s);
/* Bytes of acknowledged WAL that this server lacks now. */
uint64_t sim_clients_missing(struct sim *s, const struct sim_pg *pg);

/* From the model of PostgreSQL. */
void sim_clients_opened(struct sim_pg *pg);
void sim_clients_admitted(struct sim_pg *pg); /* after they were shut out */
void sim_clients_acknowledged(struct sim_pg *pg);
/* WAL after `keep` is about to be thrown away (S17). */
void sim_clients_destroyed(struct sim_pg *pg, struct sim_pos keep, const char *how);
/* It keeps a copy of its data, and alarms the operator. */
void sim_clients_salvaged(struct sim_pg *pg);

#endif
