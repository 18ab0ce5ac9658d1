/* Join tokens, managed through the Unix socket of this host's agent. */
#ifndef PGQUORUM_CLI_JOIN_TOKEN_VERB_H
#define PGQUORUM_CLI_JOIN_TOKEN_VERB_H

#include "cli/internal.h"

/* Needs cli->config. Returns a new reference to {"token", "id", "role", "uses", "expires", ...}, or NULL. */
json_t *token_create(struct cli *cli, bool witness, unsigned uses, int64_t ttl_s, char errmsg[ERRMSG_LEN]);

#endif
