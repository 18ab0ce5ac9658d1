#ifndef PGQUORUM_HTTP_CLIENT_H
#define PGQUORUM_HTTP_CLIENT_H

#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/text_code.h"
#include <stdbool.h>
#include <stddef.h>

/* A small HTTP/1.1 client for the command line: several requests at once, one deadline for all of
 * them, one connection per request. Blocks in poll(). Not for the agent's loop. The caller ignores
 * SIGPIPE. Without TLS, the password is sent only after the server has answered 401. */

enum { HTTP_BODY_MAX = 16 << 20, HTTP_VALUE_LEN = 128 };

struct http_client_config {                            /* borrowed during http_client_new() only */
    bool insecure;                                     /* do not verify the server's certificate */
    const char *cacert;                                /* file; NULL: the system's authorities */
    const char *certfile, *keyfile, *keyfile_password; /* client certificate, NULL none */
    const char *username, *password;                   /* basic authentication, NULL none */
};

struct http_client;
/* 0, ERR_NOMEM, ERR_INVALID (a certificate or key cannot be used; errmsg says which). */
int http_client_new(const struct http_client_config *cfg, struct http_client **ret, char *errmsg);
void http_client_free(struct http_client *c); /* NULL is accepted */

struct http_call {
    /* set by the caller; texts are borrowed until http_client_run() returns */
    const char *url;      /* "http[s]://host[:port]/path" */
    const char *method;   /* NULL: GET */
    const char *body;     /* JSON text, NULL none */
    const char *if_match; /* header's value, NULL none */
    /* Not NULL: ask the agent with this Raft directory to deliver it (api_socket.h). ERR_NOTFOUND: there is none. */
    const char *socket_dir;
    bool to_self;    /* with socket_dir: that agent answers, whatever the URL's address */
    bool by_network; /* for request_run() of the command line: the caller wants to know whether the address answers */
    /* the answer: valid when err is 0; release with http_call_close() */
    bool done;
    int err; /* ERR_TIMEOUT, ERR_CONN, ERR_MALFORMED, ERR_TOOBIG, ERR_INVALID (url), ERR_CANCELED */
    char errmsg[ERRMSG_LEN];
    bool connected; /* somebody listens there, whatever came of it */
    bool sent; /* the whole request left: after a failure its outcome is unknown */
    int status;
    struct buf answer;
    char etag[HTTP_VALUE_LEN], code_name[HTTP_VALUE_LEN];
};

/* Run n requests at once; every one is `done` afterwards. `enough` (may be NULL) is called after
 * each one that ends; when it returns true the others are cancelled (ERR_CANCELED). */
void http_client_run(const struct http_client *c, struct http_call *calls, size_t n,
                     unsigned timeout_ms, bool (*enough)(void *ctx, struct http_call *req),
                     void *ctx);
void http_call_close(struct http_call *req);
enum text_code http_call_code(struct http_call *req); /* of an answer in plain text */

#endif
