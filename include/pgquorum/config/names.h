/* Names and directories that a configuration may have, but that PostgreSQL's programs or pgBackRest cannot always use.
 * `init` and `join` refuse them on a new host, and a member that has one gets a finding. */
#ifndef PGQUORUM_NAMES_H
#define PGQUORUM_NAMES_H

#define DATA_DIR_SPECIAL "\"'$\\`,*?[" /* for pg_upgrade's shell commands and sockets, and for glob() */
enum {
    DATA_DIR_MAX = 82, /* DATA_DIR.upgrade holds sockets, ... */
    RAFT_DIR_MAX = 80
}; /* ... and so does RAFT_DIR/backup/proof */

/* Returns a sentence on what fails with this name or these directories, or NULL if nothing does. `data_dir` is ""
 * without PostgreSQL. */
const char *names_flaw(const char *member, const char *data_dir, const char *raft_dir);

#endif
