#ifndef PGQUORUM_AGENT_H
#define PGQUORUM_AGENT_H

#include "pgquorum/api/states.h"
#include "pgquorum/config/config.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/policy/restart.h"
#include "pgquorum/base/trace.h"
#include "pgquorum/agent/vip.h"
#include "pgquorum/base/text_code.h"

/* The PostgreSQL manager: gathers a view, decides (decide.h, pure), carries the plan out through ports.
 * One per process. The accessors below are what the HTTP API and the CLI's answers are made of: all
 * from memory, all cheap. */

struct guard_facts;
struct port_guard { /* guard.h behind a table, for the simulator */
    void *ctx;
    void (*facts)(void *ctx, struct guard_facts *ret);
    void (*note_epoch)(void *ctx, uint64_t epoch);
    void (*note_released)(void *ctx);
    void (*note_reload)(void *ctx, uint64_t reload_us);
    void (*arm)(void *ctx, uint64_t until_ms, uint64_t quit_ms, uint64_t kill_ms);
    void (*disarm)(void *ctx);
    void (*unenforce)(void *ctx, uint64_t epoch);
    bool (*alive)(void *ctx); /* false: nothing may be promoted, nobody would fence it */
};

struct port_watchdog { /* watchdog.h behind a table */
    void *ctx;
    bool (*feed)(void *ctx, uint64_t until_ms, uint32_t ttl_ms);
    void (*stop)(void *ctx);
    bool (*usable)(void *ctx);
};

struct agent_config {
    const struct config *config;
    const struct port_clock *clock;
    struct dcs *dcs;
    struct port_postgres postgres;
    struct port_guard guard;
    struct port_watchdog watchdog;
    struct port_vip vip; /* ctx NULL: there is none, as in the simulator */
    bool contained;       /* as in ha_config */
    bool starts_postgres; /* even in pause: it is the first agent of its container */
    bool uses_ips;        /* every member's PostgreSQL listens on all its addresses, so peer_info.ip reaches it */
    bool own_data;        /* the Raft directory is new, but the data directory was this very member's, and is no copy */
    struct log *log;
    struct trace *trace;
    /* Something that API clients wait for changed (lock, config, members, reason, request). */
    void (*notify)(void *ctx);
    /* The agent asks the process to end: code 0 or 1, words for the last line. */
    void (*exit)(void *ctx, int code, const char *words);
    void *ctx;
};

struct agent;
int agent_new(const struct agent_config *cfg, struct agent **ret);
void agent_free(struct agent *a);
uint64_t agent_due_ms(const struct agent *a);
void agent_run(struct agent *a);
/* Events, wired by the composition. */
void agent_dcs_changed(struct agent *a, unsigned what);
void agent_leased(struct agent *a, uint64_t epoch, uint64_t until_ms);
void agent_pg_changed(struct agent *a);
void agent_pg_done(struct agent *a, const struct pg_result *result);
/* Orderly stop (SIGTERM): ends in cfg.exit(0). */
void agent_stop(struct agent *a);
/* It is stopping, and killing it now could lose commits: clients still write, or the last WAL is being passed on. */
bool agent_stop_needs_time(const struct agent *a);
/* New local configuration (SIGHUP, POST /reload); borrowed until the next call. */
void agent_reload(struct agent *a, const struct config *config);

/* Puts the poolers' report, or NULL, into this node's status. It is copied. */
void agent_publish_pgbouncer(struct agent *a, const char *report);
/* The same for three fields that are JSON objects. */
void agent_publish_secrets(struct agent *a, const json_t *secrets);
void agent_publish_rotation(struct agent *a, const json_t *rotation);
void agent_publish_notify(struct agent *a, const json_t *report);
/* The same for the outcomes of its trials (trials.h). */
void agent_publish_trials(struct agent *a, const json_t *outcomes, enum session_state session);
/* The same for what was measured of the host. */
void agent_publish_host(struct agent *a, const struct volume volumes[VOLUMES], const struct tablespace_set *tablespaces,
                        uint32_t throttled_percent);
void agent_publish_reserve(struct agent *a, const struct reserve_status *reserve);
void agent_publish_growth(struct agent *a, const struct growth_status *growth);
void agent_publish_damage(struct agent *a, const struct damage_status *damage);
void agent_publish_self_report(struct agent *a, const struct self_report *report);
void agent_publish_host_status(struct agent *a, const struct host_status *host);
/* Likewise the findings that only this node can make. Takes over the text. */
void agent_publish_findings(struct agent *a, char *text);

/* ---- for the API ---- */
struct agent_member {          /* record overlaid with the newest status (decisions.md) */
    char name[NAME_LEN];
    const struct state_member *record; /* NULL: known from its status only */
    const struct member_status *status; /* NULL: never heard */
    uint64_t age_ms;                    /* of the status; 0 for ourselves, UINT64_MAX never */
    bool leader;                        /* lock holder by the replicated state */
    bool self;
    bool absent;            /* not connected, or silent: its status is no news */
    const char *refusal;    /* why it and this node refuse each other; NULL if they do not */
    enum text_code refusal_code;
    bool too_old; /* that refusal is for its release */
    enum api_state state;
    enum api_role role;
    char host[ADDR_LEN];    /* of conn_url */
    int port;
    uint64_t lsn;           /* received or flush */
};
/* All known members, sorted by name. */
unsigned agent_members(const struct agent *a, struct agent_member *ret, unsigned max);
/* `m` is valid only inside the loop. */
#define EACH_AGENT_MEMBER(a, m)                                                                       \
    for (struct agent_member m##_all[MEMBERS_MAX], *(m) = m##_all,                                    \
                                                   *m##_end = (m) + agent_members(a, m, MEMBERS_MAX); \
         (m) < m##_end; (m)++)
/* What the Raft leader does about the membership, or why it waits; "" when there is nothing to do. Borrowed until the
 * next turn of the loop. */
const char *agent_membership(const struct agent *a);
/* What the running procedure waits for, as "member NAME: why"; "" nothing. Borrowed likewise. */
const char *agent_procedure_wait(const struct agent *a);
/* The maintenance window's restart of this agent. The second is true once in a turn, when the restart may begin. */
bool agent_has_turn_to_restart(const struct agent *a);
bool agent_begin_own_restart(struct agent *a);
void agent_own_restart_failed(struct agent *a, const char *why);
/* Whether the maintenance window needs this host's status, and whether it wants the host to reboot now. */
bool agent_host_status_wanted(const struct agent *a);
bool agent_has_turn_to_reboot(const struct agent *a);
/* The view of the last decision, with the newest statuses of the other members. Valid for this turn of the loop. */
struct ha_view;
void agent_view(const struct agent *a, struct ha_view *ret);
const struct config *agent_config(const struct agent *a);
const struct dynconf *agent_dynconf(const struct agent *a);
/* Whether that is the configuration of the replicated state, and not an earlier one or a local copy. */
bool agent_dynconf_is_stored(const struct agent *agent);
/* This member's virtual IP, from the dynamic configuration or else from its file. The family is 0 if it has none. */
struct vip_address agent_vip(const struct agent *a);
const struct state *agent_state(const struct agent *a);
const struct member_status *agent_self(const struct agent *a);
const struct pg_facts *agent_facts(const struct agent *a);
struct dcs *agent_dcs(struct agent *a);
/* The local lease runs at this very moment, the lock is ours and PostgreSQL may be writable. */
bool agent_is_leader(const struct agent *a);
/* Lease left in ms at this moment, 0 none. */
uint64_t agent_lease_left_ms(const struct agent *a);
/* The primary has removed WAL that the local standby needs: only a copy or an archive helps. */
bool agent_wal_gone(const struct agent *a);
/* A declared replication slot would be lost if the member with this status became the primary now
 * (docs/reference/slots.md, 7). */
bool agent_slots_missing(const struct agent *a, const struct member_status *status);
/* The guard process lives; it is armed: it would end PostgreSQL in time if this process died. */
void agent_guard(const struct agent *a, bool *ret_alive, bool *ret_armed);
bool agent_quorum(const struct agent *a);
uint64_t agent_age_ms(const struct agent *a);
bool agent_cluster_unlocked(const struct agent *a);
bool agent_failsafe_active(const struct agent *a);  /* the voters are away, and the holder goes on all the same */
uint64_t agent_leader_lsn(const struct agent *a);   /* newest known LSN of the holder */
uint64_t agent_wal_age_ms(const struct agent *a, uint64_t lsn); /* of the oldest WAL beyond lsn; 0 none */
const struct stopped_watch *agent_stopped_slots(const struct agent *a); /* slots_stopped.h */
uint64_t agent_slots_age_ms(const struct agent *a); /* since the server's answer that its published slots rest on */
const char *agent_reason(const struct agent *a);    /* why we do what we do */
enum reason agent_reason_code(const struct agent *a);
uint64_t agent_planned_ms(const struct agent *a);   /* next decision at the latest (liveness) */
bool agent_removed(const struct agent *a); /* this node was put out of the cluster, a member says */
int64_t agent_dcs_last_seen(const struct agent *a); /* wall clock seconds */
/* Restart on request (API): ERR_BUSY, ERR_INVALID when PostgreSQL does not run, ERR_REJECTED for a primary without a
 * lease, ERR_REFUSED for one that waits for its partner, or cb once. timeout_ms: as in restart_order. */
int agent_restart(struct agent *a, uint32_t timeout_ms, void (*cb)(void *ctx, int err, const char *words), void *ctx);
/* Restart at order->at_us if its conditions hold then; shown: JSON object for the API, borrowed. It lives as long
 * as this process. ERR_EXISTS: another one is scheduled; ERR_NOMEM. */
int agent_schedule_restart(struct agent *a, const struct restart_order *order, const char *shown);
/* False: none is scheduled. */
bool agent_unschedule_restart(struct agent *a);
/* Clone anew, with from_leader by pg_basebackup from the leader whatever is configured (API POST /reinitialize): ERR_BUSY, ERR_INVALID with words in errmsg. */
int agent_reinitialize(struct agent *a, bool force, bool from_leader, char *errmsg);
/* The last such request has ended without a base backup. */
bool agent_reinitialize_dropped(const struct agent *a);
/* It will be dropped unless the files of a reported difference can be kept. */
bool agent_reinitialize_may_refuse(const struct agent *a);
/* Why the last request was dropped for that reason; "" it was not. */
const char *agent_reinitialize_refusal(const struct agent *a);
/* As the primary, do not count on this synchronous standby for so long: it is to be removed. */
void agent_let_go(struct agent *a, const char *name, uint64_t for_ms);
/* As the primary: whether any standby streams, and confirms commits. */
bool agent_standby_confirms(const struct agent *a);

#endif
