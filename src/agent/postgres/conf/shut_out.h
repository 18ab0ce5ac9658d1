/* Keeps clients out of a former primary that opens again, while it sends its WAL to the standbys (S180), and
 * out of every member while a major upgrade rebuilds indexes (procedures/upgrade_indexes.c).
 *
 *   admitted --- an order with `shut_out` ---> shut out --- admit_clients(), and the reload ---> admitted
 *
 * pg_hba.conf then rejects every session after the agent's own rules. Where those do not suffice, it begins by
 * rejecting every role but the agent's, which only PostgreSQL 16 and later understand.
 *
 * The file is also the record, from which a restarted agent learns that the clients still wait. Invariant:
 * pg_facts.shut_out is set before such a server starts, and is cleared only once the file is without those lines. */
#ifndef PGQUORUM_POSTGRES_SHUT_OUT_H
#define PGQUORUM_POSTGRES_SHUT_OUT_H

#include <stdbool.h>

struct buf;
struct files;
struct pg;

struct shut_out {
    bool wanted;
    bool generates_rules; /* the agent has written the last pg_hba.conf from the configuration */
};

/* Before a server starts, is promoted or is adopted. */
void shut_out_set(struct pg *pg, bool on);
/* After each status of the server. */
void shut_out_check(struct pg *pg);
/* Adds the lines to a generated pg_hba.conf, if they are wanted. */
void shut_out_add_rules(const struct pg *pg, struct buf *text);
/* The last action on pg_hba.conf. It corrects a file that was kept, as when PostgreSQL refuses the configured rules,
 * and fails if it cannot. */
void shut_out_add_action(const struct pg *pg, struct files *files);
/* These files are written, and the server has been told to reload them. */
void shut_out_reloaded(struct pg *pg, const struct files *files);
/* Blocking. Whether the pg_hba.conf at this path has the lines. */
bool shut_out_found(const char *path);

#endif
