/* The gate, which the agent shuts before a planned stop (S300). While it is shut:
 *
 * - A client's transaction waits before its first statement. So it has done nothing when the stop ends its session.
 * - A termination either rolls a transaction back, or comes too late and waits until the client has its answer.
 *
 * The gate opens by itself, so an agent that dies or gives the stop up has nothing to undo (L50). */
#ifndef PGQUORUM_GATE_H
#define PGQUORUM_GATE_H

#include <stdbool.h>

#pragma GCC visibility push(hidden)
/* In the postmaster. Returns false if there can be no gate. */
bool gate_init(void);
/* Before each statement. It may not return. */
void gate_pass(void);
/* Instead, before COMMIT PREPARED and ROLLBACK PREPARED, which end a transaction that has passed. */
void gate_pass_prepared(void);
/* Whether this session waits at the gate, or an error has just ended that wait. */
bool gate_holds_session(void);
/* Before a commit that writes, once SIGTERM is intercepted. It may not return. */
void gate_begin_commit(void);
/* In the handler of SIGTERM. If it returns true, the signal is raised again before the session's next statement. */
bool gate_postpones_exit(void);
/* For each XactEvent. */
void gate_event(unsigned event);
#pragma GCC visibility pop

#endif
