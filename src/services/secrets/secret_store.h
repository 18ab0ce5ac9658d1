/* This node's secrets (secrets.h), and their way to the other members.
 *
 * A secret is in use while the dynamic configuration or an unfinished procedure names its ID. Each member publishes
 * which of those it has on its disk, and sends them to the members that lack them. Nobody can ask for one.
 * A notification channel's secret is deleted once it is out of use. */
#ifndef PGQUORUM_SECRET_STORE_H
#define PGQUORUM_SECRET_STORE_H

#include "os/job.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/secrets.h"

/* The first byte of a message for dcs_confide(); above those of enum relay_type. On the wire: never renumber. */
enum confided { CONFIDED_SECRET = 64, CONFIDED_CERTIFICATE = 65 };

struct secret_store {
    struct work work; /* must be the first field */
    struct job job;   /* only for its error */
    const struct port_work *port;
    struct agent *agent;
    struct log *log;
    char *state_dir;
    json_t *saved, *unsaved;        /* ID -> secret */
    json_t *awaited;                /* ID -> until when a new secret waits for its first use; 0 after that use */
    char writing_id[SECRET_ID_LEN]; /* the file that the thread pool is writing or deleting, "" none */
    char *writing;                  /* its content */
    uint64_t due_ms;                /* set to 0 when the members' statuses or the replicated state have changed */
    uint64_t retry_ms, sent_ms;
    json_t *held; /* ID -> true, for the status */
};

/* Loads the saved secrets. Set port, agent and log first. This function blocks. */
void secret_store_open(struct secret_store *store, const char *state_dir);
void secret_store_close(struct secret_store *store);
/* Queues a secret for saving. Returns false if `content` is not a secret's file, or if this witness may not have it. */
bool secret_store_add(struct secret_store *store, const char *content, char ret_id[SECRET_ID_LEN]);
/* Call in every turn of the loop. */
void secret_store_run(struct secret_store *store, uint64_t now_ms);
/* Writes a file in SECRETS_DIR durably, for the agent's user only. Blocking; 0, or job->err. */
int secret_file_write(struct job *job, const char *state_dir, const char *name, const char *text);
/* Sends a JSON value to one member with dcs_confide(), outside the Raft log. Returns whether it was sent. */
bool confide(struct agent *agent, const struct state_member *to, enum confided type, const json_t *value);
/* Whether a rotation has ended after the switch to this secret, and the configuration has got another one since. */
bool secret_replaced_by_hand(const struct config *config, const char *part, const char *id);

#endif
