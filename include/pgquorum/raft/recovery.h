#ifndef PGQUORUM_RECOVERY_H
#define PGQUORUM_RECOVERY_H

#include "pgquorum/raft/engine.h"
#include "pgquorum/base/ports.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/storage.h"

/* When a majority of the voters is gone for good, the cluster goes on from one Raft directory, or from a
 * backup of the replicated state, as a new generation with a single voter. Everybody else is of an older
 * generation from then on: refused by the new one, and stopped by what it hears. Only for an operator's
 * explicit word, and only while no agent uses the directory. docs/runbooks/recovery.md. */

struct recovery_self { /* the member with whom the cluster goes on */
    char name[NAME_LEN], raft_addr[ADDR_LEN];
    uint64_t node_id, incarnation;
    uint32_t timeline; /* of its PostgreSQL's data, 0 unknown */
    uint32_t epochs_passed; /* at most so many epochs came after this state: their numbers are left out */
    bool takeover;          /* the others stay members, without a vote at first, and this one is to be promoted */
};

/* Greater than the old one. The number of recoveries stands in the upper half; the lower half is random, so
 * that two survivors that were both told to go on do not take each other for the same cluster. Its greatest
 * values are those of a takeover. */
uint64_t recovery_generation(uint64_t old, uint32_t random, bool takeover);
bool recovery_was_takeover(uint64_t generation);
/* What to give it as the old one after a restore: later recoveries than the backup knows must not be ahead of this one. */
uint64_t recovery_skip(uint64_t old);
unsigned recovery_count(uint64_t generation); /* recoveries and restores behind it */
/* What a promotion must leave in its history file, so that a restore follows this generation. */
struct recovery_mark state_recovery_mark(const struct state *s);

/* What the replicated state becomes, at the next index. Pure. Kept: configuration, slots, history, the system identifier, the
 * epoch, numbers of timelines. Gone: the other members, and what would keep this one from the lock. A lock
 * that another one holds is sealed: it is granted again when every promise has run out, not before. */
void state_recover(struct state *s, const struct recovery_self *self, uint64_t generation);

/* The replicated state and membership that a snapshot and the log behind it make, whether the last entries
 * were committed or not. ERR_CORRUPT, ERR_NEWER, ERR_NOMEM with words. Close it whatever is returned. */
struct replay {
    struct state state;
    struct engine_configuration configuration; /* n 0: none */
    uint64_t last_index, last_term;
};
/* Told of each entry that was applied; result is of a command only. May be NULL. */
typedef void (*replay_cb)(void *ctx, const struct storage_entry *e, const struct state_result *result);
int replay_run(const struct storage_loaded *loaded, replay_cb cb, void *ctx, struct replay *ret, char *errmsg);
void replay_close(struct replay *r);

/* A backup of the replicated state: one file with all it needs to found the cluster again, whose
 * configuration may hold secrets. The membership in it is for people to read. */
int backup_encode(const struct storage_look *look, struct buf *out, char *errmsg);
/* ERR_CORRUPT, ERR_NEWER, ERR_NOMEM with words. *ret_identity is the node's that wrote it. Close *ret in any case. */
int backup_decode(const void *bytes, size_t len, struct identity *ret_identity, struct replay *ret, char *errmsg);

/* A Raft directory, locked and repaired as at an agent's start. Everything blocks. */
struct recovery {
    struct identity identity; /* incarnation 0: none, the directory is new */
    bool empty;               /* nothing was ever written here */
    struct replay replay;
    uint64_t term;
    struct storage *storage;
    struct port_work work; /* of the storage: run at once by the calls below */
    struct work *queued;
};
/* ERR_* as storage_open. r must stay in place until recovery_close. */
int recovery_open(const struct port_fs *fs, const char *directory, struct recovery *r, char *errmsg);
void recovery_close(struct recovery *r);
/* Go on with this member alone. One rename decides: after an error or a crash either nothing has changed, and
 * it can be done again, or all has. */
int recovery_go_on(struct recovery *r, const struct recovery_self *self, uint32_t random, char *errmsg);
/* All three steps, as a takeover by the directory's node. `timeline`: of its data. */
int recovery_take_over(const struct port_fs *fs, uint32_t timeline, uint32_t random, char *errmsg);
/* recovery_go_on() in an empty directory, from a backup, whose replay moves into r; the node gets a new identity. After
 * an error or a crash the directory is empty, or is refused by the agent and has to be emptied. */
int recovery_restore(struct recovery *r, const struct identity *from, struct replay *replay,
                     const struct recovery_self *self, uint32_t random, char *errmsg);

#endif
