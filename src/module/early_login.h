/* Logins while the agent shuts clients out (agent/postgres/conf/shut_out.h).
 *
 * A rule of pg_hba.conf gives an error of authorization, at which libpq gives up its list of hosts, although a standby
 * could serve a reader. So the commit module turns it into the error of a server that is starting. No such rule applies
 * to a background worker, so the module keeps it waiting. */
#ifndef PGQUORUM_EARLY_LOGIN_H
#define PGQUORUM_EARLY_LOGIN_H

/* The line of pg_hba.conf before those rules. A server outlives its agent, so later releases must keep it. */
#define SHUT_OUT_NOTICE "# After a crash, pgquorum removes the next two rules when a standby has caught up.\n"

#pragma GCC visibility push(hidden)
/* For each message that is about to be logged. */
void early_login_change_error(void);
/* Once in each process, when it connects to a database. In a background worker it returns when clients are admitted. */
void early_login_keep_worker(void);
#pragma GCC visibility pop

#endif
