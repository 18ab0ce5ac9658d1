/* What several parts of the commit module ask of the server that they run in. */
#ifndef PGQUORUM_MODULE_SERVER_H
#define PGQUORUM_MODULE_SERVER_H

#include <stdbool.h>
#include <stdint.h>

struct comm_methods;

#pragma GCC visibility push(hidden)
int server_number(const char *setting);
int server_major(void);
/* For a parameter that the agent sets to "on", or leaves out. */
bool server_setting_is_on(const char *setting);
/* Whether a parsed or planned statement has this command tag. */
bool server_statement_is(void *statement, const char *name);
/* Whether this process serves a client's connection. */
bool server_has_client(void);
/* Loads new settings if this process has been told to, and returns whether it has. */
bool server_reload(void);
/* Whether commits wait for standbys that the agent has chosen. */
bool server_commits_wait(void);
/* The position up to which those standbys have released commits. It only grows. */
uint64_t server_confirmed_lsn(void);
struct receiver_functions *server_receiver_functions(void);
/* Copies the functions that send to the client into `ours`, and makes the server use those. Returns the former ones. */
const struct comm_methods *server_replace_output(struct comm_methods *ours);
/* Raises an ERROR. */
_Noreturn void server_fail(const char *message);
/* Whether the postmaster has begun a shutdown. It may be called in a signal handler. */
bool server_stops(void);
/* Sleeps, and then acts on a cancel request, a termination or the postmaster's death as PostgreSQL does. So it may not
 * return. */
void server_sleep(long ms);
#pragma GCC visibility pop

#endif
