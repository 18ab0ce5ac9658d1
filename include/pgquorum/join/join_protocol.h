/* Join tokens as text, and the messages between a joining host and a member. No I/O.
 * See docs/internals/membership-protocol.md, "Joining by token". */
#ifndef PGQUORUM_JOIN_PROTOCOL_H
#define PGQUORUM_JOIN_PROTOCOL_H

#include "pgquorum/base/buf.h"
#include "pgquorum/raft/state_tokens.h"

#include <jansson.h>

/* ---- the token ---- */

enum {
    JOIN_SECRET_LEN = 20,
    JOIN_ADDRESSES_MAX = 4,
    JOIN_TOKEN_LEN = 1536, /* of the text, with its NUL */
    JOIN_TTL_S = 3600,
    JOIN_TTL_MAX_S = 30 * 86400,
};

struct join_token {
    uint8_t secret[JOIN_SECRET_LEN];
    bool witness;
    unsigned addresses_nr;
    char addresses[JOIN_ADDRESSES_MAX][ADDR_LEN]; /* Raft addresses of members */
};

/* Each is derived from the secret on its own, so none reveals another. */
struct join_keys {
    uint64_t id;
    uint8_t tls_key[TOKEN_HASH_LEN];
    uint8_t proof[TOKEN_HASH_LEN];
};

/* These three return false only when out of memory. */
bool join_token_format(const struct join_token *token, char ret[JOIN_TOKEN_LEN]);
bool join_token_keys(const struct join_token *token, struct join_keys *ret);
bool join_hash(const uint8_t value[TOKEN_HASH_LEN], uint8_t ret[TOKEN_HASH_LEN]);
/* False: it is no token, or it was mistyped or cut short. */
bool join_token_parse(const char *text, struct join_token *ret);
/* The same for pasted text: the token may be broken over lines, and stand in quotes or among other words. */
bool join_token_find(const char *text, struct join_token *ret);

/* ---- messages: one request and one answer per connection ---- */

enum {
    JOIN_REQUEST_MAX = 512,
    JOIN_ANSWER_MAX = 1 << 20,
    JOIN_TABLESPACES_MAX = 256, /* in an answer */
    JOIN_HOST_LEN = 240,
};

enum join_step {                 /* on the wire */
                 JOIN_ASK = 1,   /* would the token admit this host, and what must the host match? */
                 JOIN_PROBE = 2, /* the same, and try the host's ports */
                 JOIN_CLAIM = 3, /* use the token and send the secrets */
};

enum join_port { JOIN_PORT_RAFT, JOIN_PORT_API, JOIN_PORT_POSTGRES, JOIN_PORTS };

struct join_request {
    char release[NAME_LEN]; /* of the joining host */
    enum join_step step;
    uint8_t proof[TOKEN_HASH_LEN];
    uint8_t attempt[TOKEN_HASH_LEN]; /* random; the same when an interrupted join is repeated */
    char name[NAME_LEN], replaces[NAME_LEN];
    char host[JOIN_HOST_LEN];   /* numeric, or a name */
    uint16_t ports[JOIN_PORTS]; /* a witness has 0 for PostgreSQL */
    uint8_t site_mode;          /* 1 + the enum site_mode that a claim chooses; 0 none, which is not sent */
};

void join_request_encode(const struct join_request *request, struct buf *out);
void join_answer_encode(const json_t *answer, struct buf *out);
/* Both take all bytes received so far. ERR_BUSY: more must come. ERR_TOOBIG, ERR_MALFORMED, ERR_NEWER.
 * ERR_INVALID: the request has the format of a release that is too old. */
int join_request_decode(const void *bytes, size_t len, struct join_request *ret);
int join_answer_decode(const void *bytes, size_t len, json_t **ret); /* a new reference to an object */
/* "host:port", with brackets for IPv6. */
void join_address(const char *host, unsigned port, char ret[ADDR_LEN]);

/* ---- the secrets and settings for joining hosts (offer.c) ---- */

struct config;
/* Loads the offers for a database host and for a witness, as a new reference. Blocking. */
json_t *join_offer_load(const struct config *config);
/* The cluster description for the token's role, borrowed; NULL if this member lacks it. */
json_t *join_offer_for(const json_t *offers, bool witness);
/* A copy for one host, with a witness's certificate. NULL also if this member lacks the authority's key. */
json_t *join_offer_to(const json_t *offers, bool witness, const struct join_request *request);
/* The program of each command in its `postgresql` section, by key; a new reference. Arguments may be secret. */
json_t *join_offer_programs(const json_t *offer);
/* Adds "shared_buffers" and "pgbouncer", for the new host's checks. `dynamic` is the cluster's `postgresql`. */
void join_offer_needs(const json_t *offer, const json_t *dynamic, json_t *facts);
bool join_offer_has_authority(const json_t *offer);

/* ---- what two database hosts must have in common (platform.c) ---- */

/* {"architecture", "glibc", "icu"}; "icu" only if the `postgres` in bin_dir (NULL: in PATH) is linked with it.
 * A new reference. Blocking. */
json_t *join_platform(const char *bin_dir);

#endif
