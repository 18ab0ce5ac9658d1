#ifndef PGQUORUM_MEMBER_RULES_H
#define PGQUORUM_MEMBER_RULES_H

#include "pgquorum/state.h"

#include <jansson.h>

/* A rule of postgresql.pg_hba with this word as its address stands for one rule per member. Pure. */
#define MEMBERS_WORD "{members}"

/* The hosts of the members that run PostgreSQL, as pg_hba.conf writes them, each once. A new reference. */
json_t *member_rules_hosts(const struct state *state);
/* The rules with that word resolved; without hosts such a rule is left out. A new reference, NULL without memory. */
json_t *member_rules_expand(const json_t *rules, const json_t *hosts);

#endif
