/* Starts the program that delivers one message: curl, or the owner's command. */
#ifndef PGQUORUM_DELIVERY_H
#define PGQUORUM_DELIVERY_H

#include "os/child.h"
#include "pgquorum/notify.h"

struct delivery {
    uv_loop_t *loop;
    unsigned open_handles;
    struct child *child; /* NULL: none runs */
    struct channel channel;
    void (*done)(struct delivery *d, const char *error); /* NULL: delivered. The text quotes no secret. */
    void *ctx;
};

/* Delivers channel.sending. `secret` is the channel's, as `pgquorum notify` makes it; NULL if it is missing. `done` may
 * be called before this returns. */
void delivery_start(struct delivery *d, const json_t *secret, const char *scope, const char *name, uint64_t wall_us);
/* Kills the program, if one runs. `done` is not called. */
void delivery_stop(struct delivery *d);

#endif
