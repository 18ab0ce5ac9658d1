#ifndef PGQUORUM_PORTS_H
#define PGQUORUM_PORTS_H

#include "pgquorum/base/refusal.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* The ports: everything the product takes from the world passes through one of these tables, so that
 * the simulator can stand in for clock, randomness, disk, network and PostgreSQL. main.c wires the
 * real ones (src/base/uv_ports.c), tests/sim the simulated ones. The PostgreSQL port is in
 * postgres.h.
 *
 * Scheduling: modules own no timers. Each long-lived module has `X_due_ms()` (absolute time on
 * port_clock, UINT64_MAX = never) and `X_run()`; the shell asks the composed node after every event
 * and calls `node_run()` when due. */

/* A port is `ctx` followed by functions, none of them NULL. The agent and the DCS assert that of every port that they are
 * given, so a forgotten entry shows at the first start and not when it is first called. */
#define PORT_FILLED(port) port_filled(port, sizeof(*(port)))
static inline bool port_filled(const void *port, size_t size)
{
    void (*entry)(void);

    for (size_t at = sizeof(void *); at < size; at += sizeof(entry)) {
        memcpy(&entry, (const char *)port + at, sizeof(entry));
        if (entry == NULL)
            return false;
    }
    return true;
}

struct port_clock {
    void *ctx;
    uint64_t (*now_ms)(void *ctx);  /* CLOCK_BOOTTIME: counts suspend, never steps */
    uint64_t (*wall_us)(void *ctx); /* wall clock, microseconds since the epoch: for people only */
    void (*random)(void *ctx, void *bytes, size_t len);
};

/* File access at the level of system calls, all blocking: called only from a work item (thread pool)
 * or before the loop runs. Paths are relative to the directory the port was made for. Return >= 0, or
 * -errno. */
struct port_fs {
    void *ctx;
    int (*open)(void *ctx, const char *path, int flags, int mode);
    int64_t (*size)(void *ctx, int fd);
    int64_t (*pread)(void *ctx, int fd, void *bytes, size_t len, uint64_t offset);
    int64_t (*pwrite)(void *ctx, int fd, const void *bytes, size_t len, uint64_t offset);
    int (*fallocate)(void *ctx, int fd, uint64_t offset, uint64_t len);
    int (*ftruncate)(void *ctx, int fd, uint64_t len);
    int (*fdatasync)(void *ctx, int fd);
    int (*sync_dir)(void *ctx);
    int (*rename)(void *ctx, const char *from, const char *to);
    int (*unlink)(void *ctx, const char *path);
    int (*lock)(void *ctx, int fd); /* exclusive fcntl lock, -EAGAIN when held elsewhere */
    int (*close)(void *ctx, int fd);
};

/* Run a blocking function off the loop, then `done` on the loop, exactly once, never from inside
 * submit. The caller owns the item and keeps it in place until `done`. Items of one `lane` (non-zero)
 * run one after the other in order of submission; lane 0 items run in any order. */
struct work {
    void (*run)(struct work *work);
    void (*done)(struct work *work);
    unsigned lane;
    void *priv; /* of the port */
    struct work *next;
};
struct port_work {
    void *ctx;
    void (*submit)(void *ctx, struct work *work);
};

/* Authenticated byte streams between nodes: TCP and TLS live behind it. Callbacks run on the loop,
 * never from inside a call of the port. After `closed` (or after net_close by the user) the
 * connection is gone and no callback follows. */
struct net_conn; /* the port's */
struct net_user {
    void *ctx;
    /* handshake finished; cert_name: common name of the peer's certificate, "" without one */
    void (*opened)(void *ctx, struct net_conn *conn, const char *cert_name);
    void (*received)(void *ctx, struct net_conn *conn, const void *bytes, size_t len);
    /* reason: static or valid during the call only */
    void (*closed)(void *ctx, struct net_conn *conn, enum net_end end, const char *reason);
    /* everything queued was handed to the kernel */
    void (*drained)(void *ctx, struct net_conn *conn);
};
struct net_timeouts {
    uint32_t silence_ms;   /* for data to be acknowledged */
    uint32_t handshake_ms; /* for a connection to open, in either direction */
};

struct port_net {
    void *ctx;
    /* Start to resolve, connect and handshake to "host:port". 0 and *ret_conn, or ERR_*: no callback
     * then. Bounded by its own deadline of timeout_ms (0: that of a handshake). */
    int (*connect)(void *ctx, const char *address, uint64_t timeout_ms, const struct net_user *user,
                   struct net_conn **ret_conn);
    /* The one acceptor: called for each inbound connection after its handshake; it must call
     * set_user on conn before it returns, or close it. */
    void (*on_accept)(void *ctx, void (*cb)(void *cb_ctx, struct net_conn *conn, const char *cert_name),
                      void *cb_ctx);
    /* For all connections from now on. They begin as 1500 and 2000 ms. */
    void (*set_timeouts)(void *ctx, struct net_timeouts timeouts);
    /* What a caller with another secret is told from now on. */
    void (*set_refusal)(void *ctx, enum secret_refusal refusal);
    void (*set_user)(void *ctx, struct net_conn *conn, const struct net_user *user);
    /* Queue bytes (copied). ERR_BUSY when more than the port's bound is queued, nothing is taken. */
    int (*send)(void *ctx, struct net_conn *conn, const void *bytes, size_t len);
    /* Bytes queued here and not yet taken by the kernel. */
    size_t (*queued)(void *ctx, struct net_conn *conn);
    /* "host:port" of the other end, for logs; valid while the connection is. */
    const char *(*remote)(void *ctx, struct net_conn *conn);
    void (*close)(void *ctx, struct net_conn *conn);
    /* "host:port" of this end, in ADDR_LEN bytes; "" in a port without IP addresses. */
    void (*local)(void *ctx, struct net_conn *conn, char *ret);
};

#endif
