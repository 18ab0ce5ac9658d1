/* The agent's own files in the data directory. */
#ifndef PGQUORUM_KEPT_FILES_H
#define PGQUORUM_KEPT_FILES_H

#define KEPT_COPY_FILE "pgquorum.copy" /* which plan a restored copy follows */
#define KEPT_CONFIG_FILE "patroni.dynamic.json"
#define KEPT_UPGRADED_FILE "pgquorum.upgraded" /* the data comes from `pgquorum upgrade` */
#define KEPT_INHERITANCE_FILE "pgsql_tmp.pgquorum-inheritance"
#define KEPT_MEMBERS_FILE "pgsql_tmp.pgquorum-members"
#define KEPT_PROVENANCE_FILE "pgsql_tmp.pgquorum-provenance"
#define KEPT_SCRUB_FILE "pgsql_tmp.pgquorum-scrub" /* where an interrupted scrub goes on */
#define KEPT_STARTS_FILE "pgsql_tmp.pgquorum-starts"
/* A hard link to pg_control, made when a restore in place is planned. A restore removes pg_control before it changes
 * anything else, so the data is untouched as long as the two are one file. No backup includes this name. */
#define KEPT_UNTOUCHED_FILE "pgsql_tmp.pgquorum-untouched"
#define SLOT_NOTE_FILE "pgquorum" /* in a slot's own directory: its generation, as text */
/* Follows the generation and the timeline of an automatic slot there. */
#define SLOT_NOTE_AUTOMATIC " auto"

#endif
