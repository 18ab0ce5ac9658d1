/* PostgreSQL logs the statement of each session that it ends, with the application's values. At a stop those statements
 * have done nothing wrong, so the module keeps them out of the log. The client gets the same error as ever. */
#ifndef PGQUORUM_STOP_LOG_H
#define PGQUORUM_STOP_LOG_H

#pragma GCC visibility push(hidden)
/* For each message that is about to be logged. */
void stop_log_hide_statement(void);
#pragma GCC visibility pop

#endif
