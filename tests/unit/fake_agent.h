#ifndef PGQUORUM_FAKE_AGENT_H
#define PGQUORUM_FAKE_AGENT_H

#include "pgquorum/agent/agent.h"

/* An agent and a DCS made of plain fields, for tests of what is above them. The replicated state is
 * the real state machine: proposals wait until fake_deliver() encodes and applies them. */

enum { FAKE_PROPOSALS_MAX = 64 };

struct fake_proposal {
    bool barrier;
    uint8_t *bytes;
    size_t len;
    dcs_cb cb;
    void *ctx;
};

struct dcs {
    struct agent *agent;
    struct identity identity;
    struct fake_proposal proposals[FAKE_PROPOSALS_MAX];
    unsigned proposals_nr;
    int propose_rv; /* what dcs_propose and dcs_barrier return */
    bool answers_lost; /* what is proposed is applied, and the proposer hears ERR_UNKNOWN */
    int outcome;    /* != 0: proposals end with it instead of being applied */
    bool has_engine;
    bool removed;
    enum engine_state engine_state;
    struct engine_configuration configuration;
    struct peer_info peers[4];
    unsigned peers_nr;
    uint64_t sequence;
};

struct agent {
    const struct config *config;
    struct dynconf dynconf;
    struct state state;
    struct member_status self;
    struct pg_facts facts;
    struct agent_member members[MEMBERS_MAX];
    unsigned members_nr;
    struct dcs dcs;
    bool leader, quorum, unlocked, wal_gone, failsafe;
    uint64_t lease_left_ms, age_ms, leader_lsn, planned_ms;
    int64_t last_seen;
    const char *reason;
    /* orders */
    int restart_rv, reinitialize_rv;
    const char *reinitialize_words;
    void (*restart_cb)(void *ctx, int err, const char *words);
    void *restart_ctx;
    unsigned restarts, reinitializes;
    char let_go[NAME_LEN];
    bool standby_confirms;
    uint32_t restart_timeout_ms;
    bool reinitialize_force, reinitialize_from_leader;
    struct restart_order scheduled; /* at_us 0: none */
};

void fake_agent_init(struct agent *a, const struct config *config);
void fake_agent_close(struct agent *a);
/* Apply a command to the replicated state at once; 0 or ERR_REJECTED. */
int fake_apply(struct agent *a, struct command *c);
/* End the proposals that wait. True when there was one. */
bool fake_deliver(struct agent *a);
void fake_restart_end(struct agent *a, int err, const char *words);

#endif
