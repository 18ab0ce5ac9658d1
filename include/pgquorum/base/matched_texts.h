#ifndef PGQUORUM_MATCHED_TEXTS_H
#define PGQUORUM_MATCHED_TEXTS_H

/* Texts that one part of the program writes and another recognizes. The two may be of different releases, so do not
 * reword these. */

/* Patroni's plain-text REST answers, which share their status codes with others. */
#define TEXT_STATUS_UNKNOWN "status unknown"
#define TEXT_LEADER_MISMATCH "leader name does not match"
#define TEXT_RESTART_UNFIT "restart conditions are not satisfied"

#define TEXT_KEEPS_FIRST "; it first keeps the files that differ" /* ends an answer to POST /reinitialize */

/* In a peer's `refused` of GET /raft. */
#define TEXT_SECRET_KEY "raft.password" /* the shared secret is missing or differs */
#define TEXT_CERTIFICATE "certificate"  /* in every message about a refused certificate */
#define TEXT_TLS_ALERT "the other end refuses the connection"
#define TEXT_HAS_MAJORITY "and it has a majority without this node"
#define TEXT_NO_CLUSTER "and it belongs to no cluster"
#define TEXT_TLS_FAILED "TLS handshake failed"
#define TEXT_REFUSED_BY "refused by" /* a hello was refused, and not as a normal step of a join */

/* Stands for a value from a local file in an answer to a caller without credentials. */
#define TEXT_CONCEALED "[hidden]"

#define TEXT_FORMAT_LACKING "has not reported support for command format" /* dcs_supports() */
#define TEXT_LOCAL_KEY "belongs in the local configuration file"          /* a warning of dynconf_parse() */

#define TEXT_NO_SPARE "this cluster cannot spare a member: " /* begins GET /may-stop for STOP_NEVER_SAFE */

#define TEXT_REPLAY_FAILED "PostgreSQL ended during WAL replay: " /* begins pg_facts.failure */
#define TEXT_START_FAILED "PostgreSQL did not start: "            /* likewise */
#define TEXT_DATA_VANISHED "its data was there a moment ago"      /* begins pg_facts.data_errmsg */

#define TEXT_SERVING "serving " /* the progress of the job "serve", followed by the data directory */

#define TEXT_REPOSITORY_ERROR "repository error: " /* begins an error of the job "backup" that any member would get */

#define TEXT_AWAITS_CHECKPOINT "it waits for a checkpoint, and then reads some pages again" /* the job "scrub" */

/* Stored: begins the author of the first dynamic configuration if a bootstrap followed. */
#define TEXT_AUTHOR_BOOTSTRAP "bootstrap:"
/* Stored: begins the author of the version that followed a restore by bootstrap.method. */
#define TEXT_AUTHOR_RESTORE "restore:"
/* Stored: in the reason of a restore's line in a history file, followed by a number (jobs/backup/ancestry.c). */
#define TEXT_RESTORED_AT " at Unix microsecond "
/* Stored: begin the reason of a history record (salvage.h). The second is followed by an LSN and a semicolon. */
#define TEXT_ELECTED_WITH_ALL "elected with all WAL of the former primary; "
#define TEXT_ELECTED_WITH "elected with WAL up to "
/* Stored: in the note of a copy with commits, followed by provenance_doubt(). A copy for a promise has none. */
#define TEXT_BEFORE_DOUBT "; "

#endif
