#ifndef PGQUORUM_TESTS_SIM_PG_PRIVATE_H
#define PGQUORUM_TESTS_SIM_PG_PRIVATE_H

#include "sim.h"
#include "sim_client.h"

/* Between sim_pg.c (data directory and server) and sim_pg_port.c (the agent's eyes and orders). */

/* ---- what the model asks of the world ---- */
uint64_t pg_now(const struct sim_pg *pg);
uint64_t pg_local(const struct sim_pg *pg);
uint64_t pg_random(const struct sim_pg *pg, uint64_t below);
/* A duration: usually 1 to 2 times ms, now and then up to ten times. */
uint64_t pg_takes(const struct sim_pg *pg, uint64_t ms);
/* An agent of this node runs: it sees, and its orders go on. */
bool pg_agent_runs(const struct sim_pg *pg);
/* PostgreSQL's packets go from one node to the other. */
bool pg_link(const struct sim_pg *from, const struct sim_pg *to);
uint64_t pg_latency(const struct sim_pg *from, const struct sim_pg *to);
/* By member name; NULL: nobody of that name. */
struct sim_pg *pg_named(const struct sim_pg *pg, const char *name);
struct sim_pg *pg_nth(const struct sim_pg *pg, unsigned index);

/* ---- the agent's eyes, sim_pg_port.c ---- */
void pg_eyes_init(struct sim_pg *pg);
void pg_eyes_step(struct sim_pg *pg);
uint64_t pg_eyes_due_ms(const struct sim_pg *pg);

/* ---- the server ---- */
bool pg_storage_hangs(const struct sim_pg *pg);
bool pg_on(const struct sim_pg *pg, enum sim_pg_fault fault); /* lasts at present */
bool pg_take(struct sim_pg *pg, enum sim_pg_fault fault);     /* armed: it happens now */
uint64_t pg_slower(struct sim_pg *pg, enum sim_pg_fault fault);
bool pg_frozen(const struct sim_pg *pg); /* all its processes */
bool pg_postmaster_frozen(const struct sim_pg *pg); /* alone, or with the others */
uint64_t pg_commits_waiting(const struct sim_pg *pg);
uint32_t pg_timeline(const struct sim_pg *pg);
/* How far recovery gets in WAL that was written up to lsn. */
uint64_t pg_readable(const struct sim_pg *pg, uint64_t lsn);
/* Start a postmaster on the data directory; false: it ended at once. */
bool pg_server_start(struct sim_pg *pg, bool standby);
void pg_server_stop(struct sim_pg *pg, bool immediate); /* SIGINT, SIGQUIT */
void pg_server_kill(struct sim_pg *pg, bool power);
void pg_server_promote(struct sim_pg *pg);
void pg_reload(struct sim_pg *pg); /* settings of the data directory are loaded */
void pg_receiver_end(struct sim_pg *pg); /* SIGTERM */
void pg_checkpoint(struct sim_pg *pg);
/* The end of crash recovery without a server (single-user mode). */
void pg_recover(struct sim_pg *pg);
/* A server that answers at this address, as far as packets come through both ways; NULL. */
struct sim_pg *pg_server_at(const struct sim_pg *pg, const struct pg_upstream *at);
unsigned pg_bootstrap(struct sim_pg *pg); /* initdb's branch */

#endif
