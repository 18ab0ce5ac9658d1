#ifndef PGQUORUM_AGENT_PUBLISH_H
#define PGQUORUM_AGENT_PUBLISH_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/foreign_senders.h"
#include "pgquorum/agent/policy/decide.h"

/* What this node shows: its status and member record to the other members, its reason to the API and the log. */

enum { START_TEXTS = 8 };

struct agent_shown {
    uint64_t answer_ms; /* of PostgreSQL's answer that was published last */
    uint64_t repeat_ms; /* when an answer was last published although nothing urgent had changed */
    struct self_report report;
    struct host_status host;
    struct damage_status damage;
    struct foreign_senders foreign_senders;
    enum reason code;
    enum text_code cause;
    char reason[REASON_LEN];
    struct log_once reason_once;
    struct log_once start_told[START_TEXTS];       /* logged since a start failed: it may be retried for ever */
    unsigned progress_tenth;                       /* of a base backup or rewind, as last logged */
    char listen[ADDR_LEN], conn_address[ADDR_LEN]; /* the addresses of the running PostgreSQL */
    int listen_pid;                                /* that server's process ID; 0 if none runs */
};

/* Rebuilds and publishes the status. `hurry` is true while the agent polls PostgreSQL fast. */
void agent_publish(struct agent *a, bool hurry);
/* The WAL tail is in the status only during CRASH_SENDING_TAIL. NULL keeps the one that is there. */
void agent_publish_tail(struct agent *a, const struct wal_rest *tail);
void agent_publish_schedule(struct agent *a, char *shown); /* takes ownership; NULL none */
/* Shows the plan's reason in the API, and logs it if it has changed. */
void agent_say(struct agent *a, const struct ha_plan *plan);
void agent_say_progress(struct agent *a);
bool agent_known(struct agent *a, const char *text);
void agent_forget_known(struct agent *a);
void agent_set_member(struct agent *a);
/* Updates the member record once a new PostgreSQL listens at a changed address. */
void agent_follow_server(struct agent *a);

#endif
