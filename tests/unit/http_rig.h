#ifndef PGQUORUM_HTTP_RIG_H
#define PGQUORUM_HTTP_RIG_H

#include "fake_agent.h"
#include "http/internal.h"

/* The REST server on a loopback port, over a fake agent and a fake clock, driven step by step: n0
 * holds the lock and is the node itself, n1 and n2 stream from it. */

struct rig {
    uv_loop_t loop;
    struct port_clock clock;
    uint64_t now_ms, wall_us, random;
    struct config config;
    struct config_list allowlist;
    struct agent agent;
    struct member_status statuses[3];
    struct http *http;
    const char *socket_dir;
    unsigned reloads, reload_ms; /* how many, and how long each takes */
    bool closed;
    bool hold; /* proposals wait until the test delivers them */
};

void rig_open(struct rig *rig); /* fake cluster; change rig->config, then rig_start */
void rig_start(struct rig *rig);
/* Put host and a free port into the configuration. */
void rig_listen(struct rig *rig, const char *host);
void rig_close(struct rig *rig); /* everything must be closed then */
/* One turn of the loop and, unless hold, one delivery of proposals. */
void rig_turn(struct rig *rig);
/* Turn until *done; aborts after 20 s. */
void rig_until(struct rig *rig, const bool *done);
/* n1, n2 take the lock: release and grant. */
void rig_switch(struct rig *rig, const char *holder, uint64_t request_id);
void rig_set_config(struct rig *rig, const char *json);
/* This node becomes a streaming replica of n1. */
void rig_become_replica(struct rig *rig);

struct reply {
    int code;
    char head[4096];
    struct buf body;
};
const char *reply_header(const struct reply *r, const char *name, char ret[256]); /* NULL absent */
const char *reply_body_text(struct reply *r);
void reply_close(struct reply *r);

struct client {
    int fd;
    struct buf in;
    bool eof;
};
void client_open(struct rig *rig, struct client *c);
void client_close(struct client *c);
void client_send(struct rig *rig, struct client *c, const void *bytes, size_t len);
void client_say(struct rig *rig, struct client *c, const char *text);
/* Take what has arrived; false: nothing new. */
bool client_poll(struct client *c);
/* The next whole reply; false: the server closed first. *r must be closed. */
bool client_reply(struct rig *rig, struct client *c, struct reply *r);
void client_wait_eof(struct rig *rig, struct client *c);

/* One request on a connection of its own. headers: lines ended by CRLF or NULL; body NULL: none. */
void rig_ask(struct rig *rig, const char *method, const char *path, const char *headers,
             const char *body, struct reply *ret);
/* The same without waiting for the answer. */
void rig_begin(struct rig *rig, struct client *c, const char *method, const char *path,
               const char *body);
int rig_code(struct rig *rig, const char *method, const char *path);

#endif
