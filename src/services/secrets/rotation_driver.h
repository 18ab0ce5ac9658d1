/* Carries out this member's part in a rotation of secrets (rotation.h), reissues its certificate, and installs the
 * operator's certificates (installed.h).
 *
 * For each stage, managed_task.c writes the files, the node reloads its configuration, the driver checks the effect,
 * and the member's status reports it. That task also runs at the start, after each reload and every hour. */
#ifndef PGQUORUM_ROTATION_DRIVER_H
#define PGQUORUM_ROTATION_DRIVER_H

#include "binding_check.h"
#include "managed_task.h"
#include "role_check.h"
#include "secret_store.h"

struct net_uv;

struct rotation_driver {
    struct work work; /* must be the first field */
    struct secret_store *store;
    const struct net_uv *net; /* of the Raft port */
    void (*reload)(void *ctx);
    void *ctx;
    struct role_check roles; /* its pg is NULL on a witness */
    struct binding_check binding;

    struct managed_task task;
    bool working;
    bool settled;        /* what is loaded is what the files say, and they need no change */
    bool had_pem;        /* the last task was given this member's installed certificate */
    bool unfit, foreign; /* these and `authority` are the results of the last task */
    json_t *authority;
    struct validity wanted;       /* a result too */
    enum lasting_setting lasting; /* these two are as the last task was given them */
    int64_t task_wall_s;
    json_t *names;      /* that the last task was given for the certificate */
    json_t *delivery;   /* for the next task */
    uint64_t task_ms;   /* when that is due */
    uint64_t idle_ms;   /* without a rotation or a new certificate, there is nothing to do until then */
    uint64_t issued_ms; /* for witnesses */

    uint64_t version;    /* of the procedures, 0 while they may be out of date */
    json_t *want;        /* of the rotation that runs, which the rest is about; else rotation_standing() */
    uint64_t renewed_ms; /* connections until then may rest on the old Raft secret; 0: a later one still can */
    uint64_t server_us, checked_ms;
    bool revoking;
};

/* Call in every turn of the loop. */
void rotation_driver_run(struct rotation_driver *k, uint64_t now_ms);
void rotation_driver_reloaded(struct rotation_driver *k);
/* Handles a CONFIDED_CERTIFICATE message, by which the leader sends a witness its new certificate. */
void rotation_driver_deliver(struct rotation_driver *k, uint64_t from, const char *text);
/* Call this after the loop has ended. Call role_check_reset() and binding_check_reset() while it still runs. */
void rotation_driver_close(struct rotation_driver *k);

#endif
