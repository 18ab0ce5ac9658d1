/* Builds the rules of pg_hba.conf that let the members log in to each other, so that the operator need not edit the
 * list when the membership changes. */
#ifndef PGQUORUM_MEMBER_RULES_H
#define PGQUORUM_MEMBER_RULES_H

#include "pgquorum/config/config.h"
#include "pgquorum/raft/state.h"

#include <jansson.h>

/* A rule of postgresql.pg_hba with this word as its address stands for one rule per member. Pure. */
#define MEMBERS_WORD "{members}"

/* The hosts of the members that run PostgreSQL, as pg_hba.conf writes them, each once. A new reference. */
json_t *member_rules_hosts(const struct state *state);
/* Expands each rule with MEMBERS_WORD into one rule per host. Returns a new reference, or NULL when out of memory. */
json_t *member_rules_expand(const json_t *rules, const json_t *hosts);

/* ---- postgresql.agent_rules. `dynamic` is the cluster's `postgresql` section. ---- */

#define AGENT_RULES_END "# The rules above come from postgresql.agent_rules."

bool member_rules_kept(const struct config *config, const json_t *dynamic);
/* The operator's list after the rules of the agent's roles and AGENT_RULES_END, if those are kept. `members` is their
 * address. With `pooled`, PgBouncer's connections are admitted too. A new reference, NULL without memory. */
json_t *member_rules_complete(const struct config *config, const json_t *dynamic, const json_t *list,
                              const char *members, bool pooled);

/* Whether those rules admit every login of the agents, so that lines after AGENT_RULES_END may reject all others. */
bool member_rules_suffice(const struct config *config, const json_t *dynamic);

#define KEPT_OUT_NOTICE "# Applications are kept out until `pgquorum reserve admit`."

/* The operator's list after `rejections`, which are lines that name the applications. While those are unknown (NULL),
 * it rejects all connections over the network instead, but only if the agent's rules admit the members first (S126).
 * A new reference. */
json_t *member_rules_keep_out(const struct config *config, const json_t *dynamic, const json_t *list,
                              const char *rejections);

/* True, with a message, if the section `next` certainly refuses a login of the members and `before` does not. */
bool member_rules_lock_out(const struct config *config, const struct state *state, const json_t *before,
                           const json_t *next, char *errmsg);

/* Whether an application's direct login over TLS certainly uses SCRAM, so that it can require channel binding. A rule
 * with that method admits only a role whose password is SCRAM too. `host` is the server's. `database` and `role` may be
 * NULL for any. Of the members' local files it knows only `config`. */
bool member_rules_ask_for_scram(const struct config *config, const json_t *dynamic, const char *host,
                                const char *database, const char *role);

/* ---- one rule ---- */

enum { HBA_FIELD_LEN = 256 };
enum hba_field { HBA_TYPE, HBA_DATABASE, HBA_USER, HBA_ADDRESS, HBA_METHOD, HBA_NEXT, HBA_FIELDS };

/* Splits a rule into fields. The names in enum hba_field apply to a `host` rule without a separate netmask. */
void hba_split(const char *rule, char fields[HBA_FIELDS][HBA_FIELD_LEN]);

#endif
