/* What the agent and the commit module (src/module/) agree on. A server outlives its agent, so the agent of a later
 * release reads these values too. */
#ifndef PGQUORUM_MODULE_PROTOCOL_H
#define PGQUORUM_MODULE_PROTOCOL_H

/* The agent sets this parameter to MODULE_NOT_LOADED on the command line, and the module overwrites that with
 * MODULE_LOADED. The process ID makes it a proof: a value in a configuration file cannot pass for it. */
#define MODULE_PARAMETER "pgquorum.commit_module"
#define MODULE_NOT_LOADED "not loaded"
#define MODULE_LOADED "loaded by postmaster %d"
/* The module sets this one to MODULE_LOADED too. A module that does not, as that of 0.7.0, counts as none. */
#define MODULE_HOLDS_ALL "pgquorum.commit_module_holds_all"
/* Likewise, if it also holds consumers that poll with SQL, and the reports of subscriptions. That of 0.8.0 does not. */
#define MODULE_HOLDS_CONSUMERS "pgquorum.commit_module_holds_consumers"
/* The module sets this one to MODULE_REVISION. Raise that number when a change is worth a restart of every server. */
#define MODULE_REVISION_PARAMETER "pgquorum.commit_module_revision"
#define MODULE_REVISION "1"
/* The agent sets this one to "on" in postgresql.conf while it chooses the synchronous standbys. */
#define MODULE_MANAGED_SET "pgquorum.manages_synchronous_set"
/* Likewise, unless postgresql.allow_alter_system is set. So a server that has left pgquorum refuses nothing. */
#define MODULE_REFUSES_ALTER_SYSTEM "pgquorum.refuses_alter_system"
/* Likewise, on a standby whose upstream is a member. Its WAL receiver then sets the second one for its connection. */
#define MODULE_FOLLOWS_MEMBER "pgquorum.follows_member"
#define MODULE_OMIT_ZEROS "pgquorum.omit_zeros"
/* A WAL receiver that gets other bytes than its standby has replayed writes the replayed position into the first file,
 * and exits. The agent renames it to the second if the upstream is only damaged. No copy of the data includes them. */
#define MODULE_OVERLAP_DIFFERS "pg_stat_tmp/pgquorum.differs"
#define MODULE_OVERLAP_DAMAGED "pg_stat_tmp/pgquorum.damaged"
/* The module's hint and the agent's finding name the edit-config command that replaces ALTER SYSTEM. It shows a value
 * only if that is made of these characters, and if the parameter is not an extension's. Any other might be a secret,
 * such as a command or a connection string, or might need quotes. */
#define MODULE_PLAIN_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_./+-"
#define MODULE_HIDDEN_VALUE "VALUE"

/* The module sets this one to MODULE_LOADED if it has the gate (gate.h). That of 0.8.0 has none. */
#define MODULE_HAS_GATE "pgquorum.commit_module_has_gate"
/* Values of application_name. */
#define MODULE_OWN_SESSION "pgquorum "           /* the gate holds no session whose name begins so */
#define MODULE_DRAIN MODULE_OWN_SESSION "drain"  /* each query of such a superuser shuts it for MODULE_GATE_MS */
#define MODULE_AT_GATE MODULE_OWN_SESSION "gate" /* what pg_stat_activity shows of a session that waits there */
#define MODULE_GATE_MS 2000

/* A setting of the role that owns an import's subscription: the first position of its slot, as a decimal number. A
 * module that sets MODULE_HOLDS_CONSUMERS then confirms only positions with this remainder (guard_slot.h). */
#define MODULE_SLOT_START "pgquorum.import_slot_start"
#define MODULE_SLOT_MODULUS 8
#define MODULE_SLOT_MARK 5
/* Two more settings of that role, which an import of 0.9.0 lacks: the IDs of replication origins, in each of which a
 * module that sets MODULE_REVISION_PARAMETER keeps a number. When it stops the worker for good, it puts the reason in
 * the place of the limit. */
#define MODULE_SLOT_LIMIT "pgquorum.import_limit"
#define MODULE_COMMIT_TIMES "pgquorum.import_times"
#define MODULE_SOURCE_REVERTED 1
#define MODULE_SLOT_MOVED 2

/* The versions whose headers test_commit_module.py compares with server_abi.h. */
#define MODULE_OLDEST_MAJOR 12
#define MODULE_NEWEST_MAJOR 19

#endif
