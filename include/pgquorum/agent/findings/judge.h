#ifndef PGQUORUM_JUDGE_H
#define PGQUORUM_JUDGE_H

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/local_status.h"

/* The one judgement of health. Pure; no decision depends on it. The rules are listed in agent/findings/rules.def. */

struct judge_input {
    const struct forecast *forecast; /* the view, this node's PostgreSQL (view.pg), and each member with its status */
    const struct state *state;
    const struct local_status *local;
    const char *leader_text;    /* why there is a leader or none, as `explain` says it */
    const char *remedies;       /* the commands that `explain` names in an outage; NULL or "" none */
    const char *procedure_wait; /* agent_procedure_wait(); may be NULL */
    bool leader_ready;
    bool commits_wait;            /* remedy_commits_wait() */
    bool removed;                 /* a member says that this node was removed */
    const struct dcs_peer *peers; /* the connections to the other nodes */
    unsigned peers_nr;
    const struct peer_info *stranger; /* a node that was refused a moment ago and is no member; NULL none */
};

enum { JUDGE_REMEMBERED = 128 };

/* Since when each finding has lasted. Starts zeroed. */
struct judge_memory {
    unsigned nr;
    struct judge_seen {
        char code[NAME_LEN], member[NAME_LEN], subject[FINDING_SUBJECT_LEN];
        uint64_t since_ms;
        uint32_t grace_ms; /* the longest that it was given */
        bool is_failure;   /* it has had its full level without planned work as its cause */
    } seen[JUDGE_REMEMBERED];
};

/* Fills the zeroed *ret, worst first. Call it about once a second, so that `memory` sees each finding begin and end. */
void judge(const struct judge_input *in, struct judge_memory *memory, struct judgement *ret);

/* The headline of a judgement. */
struct banner {
    const char *level; /* "ok", or a finding_level_name() */
    const char *title;
    const char *outage;    /* what is missing for writes, if something is wrong; else NULL */
    char text[REASON_LEN]; /* a sentence about the primary */
};

/* `j` is what judge() has made of `in`. */
struct banner judge_banner(const struct judge_input *in, const struct judgement *j);

/* The findings that only this node can make, for member_status.findings. To be freed; NULL if there are none. */
char *judge_own_text(const struct judgement *j);

/* The rule for this node's timelines, which GET /explain also shows. */
void judge_timeline_facts(struct judgement *j, const char *name, const struct timeline_facts *facts);

#endif
