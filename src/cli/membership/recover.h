#ifndef PGQUORUM_CLI_RECOVER_H
#define PGQUORUM_CLI_RECOVER_H

#include "cli/client/cluster_ids.h"
#include "cli/client/local.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/agent/takeover_forecast.h"

/* What `recover`, `takeover` and `raft restore` know before they change anything. */

struct other { /* a member besides this node */
    char name[NAME_LEN], base[URL_LEN];
    char version[NAME_LEN]; /* of its agent; "" unknown */
    bool voter;
    bool answers;  /* its agent does: it is not lost */
    char doubt[ERRMSG_LEN]; /* why it may be there although it did not answer, "" not so */
    bool quorum;   /* and it sees a majority */
    bool blank;    /* and its Raft directory is new: it knows of no member, and its vote counts for nothing */
    bool emptied;  /* it is blank and has no data, and so counts as not answering */
    bool lost;     /* by the operator's word */
    uint32_t floor; /* a restore has discarded the data on lower timelines */
    uint64_t superseded_id, superseded_index; /* the version that a major upgrade has left, as of that log index */
    uint64_t system_id;
    struct takeover_candidate candidate;
    bool exact;         /* its WAL ends at that position; otherwise the position is from pg_control */
    bool inspecting;    /* its agent has just started, and does not know its data yet */
    bool writable;      /* its PostgreSQL runs as a primary */
    bool follows;       /* its PostgreSQL runs, and no tag keeps it from streaming */
    uint64_t contact_s; /* its last with a majority, 0 unknown */
    char last_commit[NAME_LEN], last_primary[NAME_LEN]; /* as it knows them; "" unknown */
    char needs_recover[NAME_LEN];                       /* its takeover_unavailable(); "" none */
};

struct recover {
    struct cli *cli;
    struct recovery recovery; /* the Raft directory, locked */
    bool restoring;           /* it is empty, and what follows comes from a backup */
    bool taking_over;         /* `self` is not this node: it is among the others, and its agent runs */
    struct identity from;     /* of the node that knew it */
    struct replay *replay;    /* what is known of the cluster */
    struct cluster_ids ids;   /* of that cluster */
    struct recovery_self self;
    uint64_t system_id;
    struct ha_peer position; /* of this node's WAL, ... */
    bool exact;              /* ... as in struct other */
    struct other others[MEMBERS_MAX];
    unsigned others_nr, voters_nr;
    bool votes; /* this node did */
};

/* Fill ids, others and voters_nr from what is known. */
void others_list(struct recover *r);
/* Add those that the nodes of -d and of raft.partner_addrs know besides. Blocks for at most 5 s. */
void others_find(struct recover *r);
/* Ask all of them at once who they are and what data they have. Blocks for at most 5 s. */
void others_ask(struct recover *r);
/* Repeats that until the agents of stopped servers have found the end of their WAL, for at most a minute. */
void others_ask_positions(struct recover *r);
/* Counts a member that has lost both directories as missing: it has neither a vote nor data. */
void others_disregard_emptied(struct recover *r);

/* The steps that `takeover` shares with `recover`. Errors are printed; the results are exit codes. */
void recover_say_others(const struct recover *r);
void recover_say_slots(const struct recover *r);
int recover_check_others(const struct recover *r);
int recover_confirm(struct recover *r);

#endif
