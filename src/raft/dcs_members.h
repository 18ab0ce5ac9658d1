#ifndef PGQUORUM_RAFT_DCS_MEMBERS_H
#define PGQUORUM_RAFT_DCS_MEMBERS_H

#include "raft/membership/formation.h"
#include "raft/membership/membership.h"
#include "pgquorum/raft/dcs.h"

/* The DCS's part that takes nodes in and puts them out (docs/operate/membership.md): a node without a place in
 * the cluster asks for one; members pass the question to the Raft leader as ADMIT; the Raft leader makes
 * the Raft membership follow the records, one change at a time; each node tells its role. Owned by the
 * DCS, whose parts it borrows. */

enum { JOIN_ANSWERS_MAX = 8 }; /* askers that one member answers at a time */

struct join_answer { /* whom we answer when the ADMIT has ended */
    struct dcs_members *members;
    uint64_t guest; /* 0 unused */
    uint64_t incarnation;
    char name[NAME_LEN];
};

struct dcs_members {
    struct dcs *dcs;
    const struct port_clock *clock;
    struct log *log;
    struct trace *trace;
    const struct state *state;
    struct identity *identity;
    struct peers *peers; /* NULL before it is open */
    struct engine *const *engine; /* *engine NULL before it runs */
    struct storage *storage;
    const struct formation *formation;
    const struct lease_voter *voter_lease;
    const char *declared; /* as in dcs_config */
    char scope[NAME_LEN], namespace_[NAME_LEN];
    enum member_role role; /* what this node wants to be */
    bool data_known;       /* somebody has looked at the data directory ... */
    uint64_t system_id;    /* ... which is of this PostgreSQL cluster; 0: it is empty, or there is none */

    struct {
        uint64_t id, incarnation;
    } stored[MEMBERS_MAX + REMOVED_MAX]; /* members_store */
    unsigned stored_nr;

    /* joining */
    bool remembers; /* the data directory names other members */
    bool joining;
    uint64_t unseen_ms; /* since when members say that they have not seen us at the formation, 0 not */
    bool unknown;       /* a member says that we are none: ask to be admitted */
    bool removed;       /* a member says that we were removed */
    bool refused;       /* a member has refused to admit us, and `words` say why */
    uint64_t ask_ms;    /* next question */
    unsigned ask_turn;
    char words[REASON_LEN]; /* what joining waits for */
    char met[VOTERS_MAX][ADDR_LEN]; /* addresses of members that refused us: the file may name none of them */
    unsigned met_nr;

    struct join_answer answers[JOIN_ANSWERS_MAX];
    uint64_t orphaned_epoch; /* its holder has asked to be admitted with another Raft directory, 0 none */

    bool changing;   /* the engine works on a change of ours */
    uint64_t due_ms; /* look at the membership again */
    char reason[REASON_LEN]; /* what is done or waited for, as Raft leader */
    bool replaced_out;       /* the end of a replacement is proposed */
    struct log_once said;

    bool role_check, role_out; /* what we tell of ourselves: the role, and before it the turn */
    uint64_t role_ms;
    uint64_t turn, turn_next;
    bool turn_taken; /* `turn` is of this process */
    bool passed;     /* another copy of this Raft directory has taken a later one */
};

/* S104. This node knows that its log is not the cluster's. It then admits nobody and changes no membership, which could
 * make that log look like the newer one. */
bool dcs_withdrawn(const struct dcs *d);

/* The borrowed parts are set by the caller before. */
void members_init(struct dcs_members *m);
/* Something happened that may matter: records, membership, connections, leadership. */
void members_kick(struct dcs_members *m);
void members_run(struct dcs_members *m, uint64_t now_ms);
uint64_t members_due_ms(const struct dcs_members *m);
/* The verdict for a hello that passed the channel's own checks. Only with a running engine. */
enum hello_verdict members_judge(const struct dcs_members *m, uint64_t id, uint64_t incarnation, uint64_t turn,
                                 bool fresh);
/* Notes the incarnations in a log that is not applied yet; `s` and `c` are what its last entry leads to. */
void members_store(struct dcs_members *m, const struct state *s, const struct engine_configuration *c);
/* This ID belongs to another Raft directory. */
bool members_foreign(const struct dcs_members *m, uint64_t id, uint64_t incarnation);
/* dcs_remember. */
const char *members_remember(struct dcs_members *m, char (*addresses)[ADDR_LEN], unsigned n);
/* A member has called from this address. A node without a place asks to be admitted there. */
void members_called(struct dcs_members *m, const char *address);
/* A member refused us. */
void members_refused(struct dcs_members *m, const struct peer_info *by, enum hello_verdict v);
/* FRAME_JOIN and FRAME_ADMITTED. True: we have a place now, the identity is to be written. */
void members_take_join(struct dcs_members *m, uint64_t from, struct reader *r);
bool members_take_admitted(struct dcs_members *m, uint64_t from, struct reader *r);
/* May this node write the first membership of a new cluster into its empty log? */
bool members_founder(const struct dcs_members *m);

#endif
