#ifndef PGQUORUM_HTTP_H
#define PGQUORUM_HTTP_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/config/config.h"
#include "pgquorum/agent/local_status.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/ports.h"

/* The REST API (spec/rest-api.md): listener, health checks, status, cluster information, orders.
 * All answers are made from memory; a request that waits for something (a proposal, a switchover, a
 * restart) occupies its connection only. */

struct judge_input;
struct judgement;
struct notify_test;
struct uv_loop_s;

struct http_config {
    struct uv_loop_s *loop;
    const struct port_clock *clock;
    const struct config *config; /* borrowed until http_reconfigure or the end of http_close */
    struct agent *agent;         /* borrowed until http_close is called */
    struct pg *pg;               /* likewise; NULL on a witness */
    struct log *log;
    const struct local_status *local; /* borrowed like the agent, may be NULL; http_notify() after a change */
    void (*reload)(void *ctx); /* POST /reload: as SIGHUP, carried out later, never from inside */
    void (*take_over)(void *ctx); /* POST /takeover has chosen this node; likewise */
    void (*request_reserve)(void *ctx, bool release); /* POST /reserve; may be NULL */
    /* POST /secrets: takes the content of a secret's file (secrets.h), or refuses it. May be NULL. */
    bool (*add_secret)(void *ctx, const char *content, char *ret_id);
    /* Gets each judgement of http_watch(), and for each channel its new POST /notify, if any. May be NULL. */
    void (*judged)(void *ctx, const struct judge_input *in, const struct judgement *j, const struct notify_test *tests);
    /* Send to another node, as dcs_relay(). NULL: nothing is relayed either way. */
    int (*relay)(void *ctx, uint64_t to, const void *bytes, size_t len);
    const char *socket_dir; /* for the Unix socket (api_socket.h), NULL none; borrowed during http_new */
    void *ctx;
};

struct http;

/* Bind and listen as config->restapi says. May block (host names, certificates): call it before the
 * loop runs. ERR_* with words; nothing is left behind then except handles that one turn of the loop
 * closes. */
int http_new(const struct http_config *cfg, struct http **ret, char *errmsg);

/* The TCP port it listens on (tests listen on port 0). */
int http_port(const struct http *h);

/* Something that API clients wait for changed: cached documents are dropped and waiting requests
 * are looked at. Also ends requests and connections whose time is up. Cheap; call it on the loop.
 */
void http_notify(struct http *h);

/* Judges the cluster's health once a second, to time the findings and to publish this node's own. Call it on the loop. */
void http_watch(struct http *h);
/* The next http_watch() judges at once, because somebody waits for what `judged` does. */
void http_watch_soon(struct http *h);

/* What `relay` of another node has sent. */
void http_relayed(struct http *h, uint64_t from, const void *bytes, size_t len);

/* New local configuration: credentials, allowlist and headers at once; TLS files and a changed
 * listener in the background (what fails is logged and the old one stays in use). `config` is
 * borrowed from now on. */
void http_reconfigure(struct http *h, const struct config *config);

/* Stop listening, drop all connections, release everything; the agent is not used after the call.
 * cb (may be NULL) runs once on the loop, when all handles are closed and h is gone. */
void http_close(struct http *h, void (*cb)(void *ctx), void *ctx);

#endif
