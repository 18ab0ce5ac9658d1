/* What every subcommand's request has in common beyond HTTP: authorization through the local agent, and the rule that
 * a missing or malformed answer is an error, not an empty document. */
#ifndef PGQUORUM_CLI_REQUEST_H
#define PGQUORUM_CLI_REQUEST_H

#include "cli/internal.h"

/* Did the node refuse the request for lack of credentials or by its allowlist? Then it had no effect. */
bool request_refused(const struct http_call *call);
/* Sends a request that may change something to the node at `base`. It goes through the Unix socket of this host's
 * agent, which accepts root and its own user and forwards requests for other members. If that is impossible it goes
 * over the network, and a refusal has the reason appended. */
void request_change(const struct cli *cli, const char *base, struct http_call *call, unsigned timeout_ms);

/* http_client_run() for requests to members. Reads from this host's agent use its socket. So do all requests if the API
 * admits only client certificates and the command line has none; one that is not delivered fails as not sent. */
void request_run(const struct cli *cli, struct http_call *calls, size_t n, unsigned timeout_ms,
                 bool (*enough)(void *ctx, struct http_call *call), void *ctx);

/* Sends one request that is safe to repeat to all of `members` at once. A POST goes through the local agent if that
 * reaches them all, and else over the network. ret[i] is the call to member i; close each. */
void request_each(const struct cli *cli, const struct selection *members, const char *method, const char *path,
                  const char *body, unsigned timeout_ms, struct http_call ret[MEMBERS_MAX]);

/* cluster_call() for a change, the leader first. False: no answer came, and the error is printed. */
bool request_order(const struct cli *cli, const struct cluster *c, const char *method, const char *path,
                   const char *body, unsigned timeout_ms, struct http_call *ret);

/* Sends a request only through the socket of this host's agent. Returns the answer's document, or NULL with errmsg. */
json_t *request_local(const struct cli *cli, const char *method, const char *path, const char *body,
                      char errmsg[ERRMSG_LEN]);

/* The document in a finished call, a new reference. Prints "WHAT cannot be read" with the cause and returns NULL unless
 * the status is 200 and the body is JSON of that type. JSON_NULL stands for any type. */
json_t *request_json(const struct cli *cli, struct http_call *call, json_type type, const char *what);
/* These send a GET and return request_json() of it. The first asks the node at c->base; the second uses
 * cluster_read(). */
json_t *request_get(const struct cli *cli, const struct cluster *c, const char *path, json_type type, const char *what);
json_t *request_read(const struct cli *cli, const struct cluster *c, const char *path, json_type type,
                     const char *what);

#endif
