#ifndef PGQUORUM_CLI_LOCAL_H
#define PGQUORUM_CLI_LOCAL_H

#include "cli/internal.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/base/ports.h"
#include "pgquorum/raft/recovery.h"

/* What the verbs for a broken cluster do on this machine, with no agent running: its Raft directory and the
 * control file of its PostgreSQL. The errors are printed; the results are exit codes. */

struct account_scope;
/* account_enter_uid for the user who controls raft.data_dir: the owner of the configuration, or else path_owner. */
bool local_enter(const struct cli *cli, struct account_scope *scope);
/* The file port of raft.data_dir. Root becomes that user for good, unless it is inside local_enter. The directory must
 * belong to that user, else the agent could not read what is written. `make`: made when it is missing. Close it with
 * ports_fs_close. */
int local_raft_open(struct cli *cli, bool make, struct port_fs *ret);
/* Reads raft.data_dir without its lock, and as its owner; prints nothing. False: it is missing, new or damaged, or the
 * node was never admitted. Close *ret in any case. */
bool local_replay(const struct cli *cli, struct identity *ret_identity, struct replay *ret);
/* The configuration file of `init` names only this host, but the Raft directory knows the others. Points cli->nodes at
 * them, in `nodes`. False if it knows none. */
bool local_name_members(struct cli *cli, struct buf *nodes);
int local_running(const struct cli *cli); /* "pgquorum runs here: stop it first"; returns 1 */
/* Whoever holds the lock of the Raft directory; 0: nobody, so no agent runs. */
pid_t local_agent_pid(const struct cli *cli);
/* A whole file of the operator's. Close *ret after 0. */
int local_read(const struct cli *cli, const char *path, struct buf *ret);
/* pg_controldata of the configured data directory. False: no answer that can be read. */
bool local_control(const struct cli *cli, struct controldata *ret);

/* A member's address as the membership has it is in raft.partner_addrs of the configuration file. */
bool local_is_partner(const struct cli *cli, const char *address);

/* raft ACTION, by file */
int raft_inspect(struct cli *cli);
int raft_restore(struct cli *cli, const char *path);

#endif
