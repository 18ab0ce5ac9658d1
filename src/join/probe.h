/* Tries whether a TCP port accepts a connection. Nothing is sent. */
#ifndef PGQUORUM_JOIN_PROBE_H
#define PGQUORUM_JOIN_PROBE_H

#include <stdbool.h>
#include <uv.h>

struct port_probe {
    uv_tcp_t tcp;
    uv_connect_t connect;
    bool running; /* keep the memory in place until it is false again */
    int status;   /* afterwards: 0, or libuv's error */
    void (*done)(void *ctx);
    void *ctx;
};

/* host is numeric. done is called on the loop, unless `running` is false on return. */
void port_probe_start(struct port_probe *probe, uv_loop_t *loop, const char *host, unsigned port);
/* Ends it with UV_ETIMEDOUT, if it still runs. */
void port_probe_cancel(struct port_probe *probe);

#endif
