/* Join tokens in the replicated state, and the hosts that have used them. See
 * docs/secure/security.md#join-tokens. */
#ifndef PGQUORUM_STATE_TOKENS_H
#define PGQUORUM_STATE_TOKENS_H

#include "pgquorum/base/limits.h"
#include <stdbool.h>
#include <stdint.h>

enum {
    TOKENS_MAX = 32,
    JOINERS_MAX = 2 * MEMBERS_MAX,
    TOKEN_HASH_LEN = 32,
};

/* The token's secret cannot be computed from this record. */
struct token_record {
    uint64_t id;
    uint8_t tls_key[TOKEN_HASH_LEN];  /* opens a TLS connection, but admits no host */
    uint8_t verifier[TOKEN_HASH_LEN]; /* SHA-256 of the proof that admits one */
    bool witness;
    uint32_t uses_max;
    uint64_t created_us, expires_us; /* wall clock */
    char author[NAME_LEN];
    uint32_t uses;
    bool revoked;
};

/* A host's request to use a token. */
struct token_use {
    uint64_t id;
    uint64_t wall_us;                /* of the member that was asked */
    uint8_t attempt[TOKEN_HASH_LEN]; /* SHA-256 of a random value that only this host knows */
    char name[NAME_LEN];
    char raft_addr[ADDR_LEN];
    char replaces[NAME_LEN]; /* the lost member whose place it takes, "" none */
};

struct token_joiner {
    char name[NAME_LEN];
    uint64_t token_id;
    uint8_t attempt[TOKEN_HASH_LEN];
};

struct state_tokens { /* both lists: oldest first */
    struct token_record records[TOKENS_MAX];
    unsigned records_nr;
    struct token_joiner joiners[JOINERS_MAX];
    unsigned joiners_nr;
};

struct state;

const struct token_record *state_find_token(const struct state *state, uint64_t id);
/* "valid", "revoked", "expired" or "used up". */
const char *token_condition(const struct token_record *token, uint64_t wall_us);
bool state_joined_by_token(const struct state *state, const char *name);
/* Whether this host has used this token before. It may then repeat its request without using the token again. */
bool state_token_use_is_repeat(const struct state *state, const struct token_use *use);
/* Whether the token and the host's name and address allow this use. */
bool state_token_use_allowed(const struct state *state, const struct token_use *use, char why_not[REASON_LEN]);

#endif
