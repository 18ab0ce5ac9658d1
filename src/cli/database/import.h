/* `pgquorum database import` copies one database from a server or a file of pg_dump into the cluster.
 *
 * A dump can contain any code, so it must not run as a superuser. It is loaded into a new database, the stage, by a new
 * login without any rights elsewhere, the loader. At first the loader owns every object. When none of the dump's code
 * can run any more, the handover gives the objects their owners and privileges. One commit then gives the stage the
 * wanted name, so a failed import leaves no partial database under that name.
 *
 * --check takes the same steps without rows and without other roles than the loader, and then drops the stage.
 *
 * --follow dumps in the snapshot of a new slot at the source, and ends before the handover. A subscription then keeps
 * the stage's rows current, with no command running (followed_import.h). --finish restores the command's state, finds
 * what replication has not sent, and brings that in one transaction of the loader. It then proves that the source has
 * not changed meanwhile, stops the subscription for good, commits, and goes on with the handover. Until that stop it
 * can be refused and repeated. --finish --check, the rehearsal, takes the same steps without rows, and rolls back.
 *
 * We read the SQL script ourselves, because psql would run its meta-commands. pg_restore loads only an archive's rows,
 * indexes and constraints.
 *
 * Errors are recorded as db.h describes. Names in the JSON values below are bytes, and need not be UTF-8. */
#ifndef PGQUORUM_CLI_DATABASE_IMPORT_H
#define PGQUORUM_CLI_DATABASE_IMPORT_H

#include "differences.h"

#include "cli/client/statement.h"
#include "cli/setup/application.h"
#include "os/fs.h"
#include "pgdata/conf/module_protocol.h"
#include "pgquorum/agent/followed_import.h"
#include "pgquorum/base/lsn.h"

#define STAGE_PREFIX "pgquorum_import_"
#define STAGE_PATTERN "'^" STAGE_PREFIX "[0-9a-f]{12}$'"
#define ANY_STAGE_PATTERN "'^(" STAGE_PREFIX "|" FOLLOW_PREFIX ")[0-9a-f]{12}$'"
#define FOLLOW_SCHEMA "pgquorum_follow" /* in the stage; it belongs to a superuser */
/* The roles that an import has created have its stage, $1, as their comment, until its last commit or until another
 * import uses them. */
#define NEW_ROLES "FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = $1"
#define URI_FORM "postgresql://USER@HOST:PORT/DATABASE"
#define PG_DUMP \
    "pg_dump", "--no-password", "--lock-wait-timeout=60000", "--dbname=keepalives_idle=5 keepalives_interval=5"
#define NOT_ONE_DATABASE                                                                                   \
    "this dump has roles or several databases. Import one database at a time; from a file of pg_dumpall, " \
    "choose it with --source-dbname NAME"
#define NO_SUPERUSER                                                                                      \
    "An import runs without a superuser's rights; see \"Objects that need a superuser\" in the manual's " \
    "move/import.md"
#define OTHER_TMPDIR "Name another place for temporary files with `sudo TMPDIR=DIRECTORY pgquorum ...`"
#define SOURCE_WAS_REVERTED \
    "the source has lost commits that were imported, as it does when it is reverted to a snapshot"
#define SOURCE_WAS_WRITTEN "a client has written to the source meanwhile. Stop the application and its jobs"

/* The tables and sequences whose contents pg_dump reads, as `c` in the schema `n`. $1 and $2 are the excluded schemas
 * and extensions. `e` is the extension of a table that has users' rows, such as PostGIS's spatial_ref_sys. */
#define DUMPED_RELATIONS                                                                            \
    " FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace"                                  \
    " LEFT JOIN pg_extension e ON c.oid = ANY (extconfig)"                                          \
    " WHERE relkind IN ('r', 'S') AND nspname !~ '^pg_' AND nspname <> 'information_schema'"        \
    " AND (relpersistence = 'p' OR NOT pg_is_in_recovery()) AND (e.oid IS NOT NULL OR NOT EXISTS (" \
    "  SELECT 1 FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e'))"    \
    " AND nspname NOT IN (SELECT json_object_keys($1)) AND (extname IN (SELECT json_object_keys($2))) IS NOT TRUE"
#define PUBLISHED_TABLES DUMPED_RELATIONS " AND relkind = 'r' AND relpersistence = 'p' AND e.oid IS NULL"
/* Each `part` of a row of the table `c`, with its type `t`, also inside domains, arrays and composite types. */
#define PARTS_OF_ROW                                                                                               \
    "WITH RECURSIVE part (type, modifier, \"collation\") AS (SELECT c.reltype, -1, 0::oid UNION SELECT inside.*"   \
    "  FROM part JOIN pg_type t ON t.oid = type, LATERAL (SELECT typbasetype, typtypmod, part.collation"           \
    "  UNION ALL SELECT typelem, modifier, part.collation WHERE typlen = -1 UNION ALL SELECT atttypid, atttypmod," \
    "  attcollation FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0) inside)"                           \
    " SELECT FROM part, pg_type t WHERE t.oid = type"
#define IS_BASE_TYPE "typtype = 'b' AND (typlen <> -1 OR typelem = 0)"

enum { STATEMENT_MAX = 1 << 30 }; /* as in the server */

enum source_kind {
    SOURCE_SERVER,
    SOURCE_ARCHIVE,
    SOURCE_PLAIN,
};

struct source {
    enum source_kind kind;
    uint64_t bytes; /* that the database will take; for a file, an estimate */

    struct db server;
    char snapshot[NAME_LEN]; /* of the server's open transaction; "" none */
    PGresult *activity;      /* the server's counters of writes, at the dump's snapshot */
    json_t *row_counts;      /* in that snapshot, by the table as COPY names it */
    json_t *settings;        /* see meanings.c */
    json_t *roles;           /* see source_role; NULL not read yet */
    json_t *exclusions;      /* options for pg_dump */

    int fd;                    /* of a file or directory; -1 none */
    const char *decompressor;  /* NULL none */
    char archive[PG_PATH_LEN]; /* which the agent's user can read */
    bool serial;               /* the archive's format allows only one job */
};

/* What the dump says about its database. */
struct contents {
    char name[NAME_LEN], owner[NAME_LEN]; /* "": unknown */
    json_t *options;                      /* of CREATE DATABASE */
    json_t *locales, *extensions;         /* as keys */
    json_t *extension_schemas;            /* by extension, in the dump's order */
    json_t *settings;                     /* of ALTER DATABASE; see meanings.c */
    json_t *table_owners;                 /* how many tables each role has */
    json_t *roles;                        /* all that it names; true for one that it uses as NAME_ACTOR */
    bool has_row_security, has_tablespaces, has_system_collations, has_excluded_extension, is_sql_ascii;
};

/* For --follow, --finish and --cancel. */
struct follow {
    bool wanted;
    char name[NAME_LEN]; /* of the stage, and of the slot and publication; "" until the record may exist */
    json_t *record;
    enum import_state state;          /* when this command found it */
    struct buf conninfo;              /* of the source, with its password */
    char slot_start[NUMBER_TEXT_LEN]; /* see slot_sql */
    bool is_subscribed;               /* so the source may have the slot and the publication */
    bool is_restored, is_void, is_removed;

    bool rehearses;
    bool has_slot;         /* this command has created it */
    bool has_new_password; /* in `conninfo`, but not yet in the subscription */

    json_t *definitions, *catalog; /* of the source at the first copy; see changes.c */
    json_t *triggers;              /* statements that turn them on again */
    char encoding[NAME_LEN];       /* of the dump's statements */

    uint64_t marker;      /* the source's WAL had no later commit of a client when --finish began */
    json_t *transactions; /* the source's snapshot just after that */
    json_t *statements;   /* the source's definitions now, in the dump's order */
    json_t *catalog_now;
    struct differences differences; /* between `definitions` and `statements` */
    json_t *stand_ins;              /* statements that create those of renamed tables; see changes.c */
    json_t *tables;                 /* to be compared or copied; see tables.c */
    bool is_bringing;               /* the loader is in the transaction that brings those two */
    json_t *sequences;              /* what omitted.c has read */
    uint64_t rows_digest;
    uint64_t begun_ms, waited_ms; /* of the command, and how long it has waited for the worker */
};

struct import {
    struct setup *setup;
    const struct cluster *cluster;
    struct source source;
    struct contents contents;
    char name[NAME_LEN], owner[NAME_LEN];
    char heir[NAME_LEN]; /* gets the objects of the roles that may own none here; often the owner */
    char jobs[NUMBER_TEXT_LEN];
    bool only_checks;
    json_t *excluded_schemas, *excluded_extensions; /* as keys; true once the source is known to have it */
    json_t *ignored_roles;                          /* as keys */

    char directory[PG_PATH_LEN]; /* for temporary files; "" none */
    int directory_lock;
    uint64_t progress_ms;

    char stage[NAME_LEN]; /* the name of the stage and of the loader; "" until they may exist */
    json_t *loader_password;
    struct db control;   /* a superuser outside the stage. It lasts for the whole import, so a failover ends that. */
    struct db superuser; /* in the stage */
    struct db loader;

    bool created_any;  /* the dump is past the DROP statements of pg_dump --clean */
    bool has_grantor;  /* it is between STATEMENT_GRANTOR and STATEMENT_GRANTOR_END */
    json_t *forced;    /* statements of the kind STATEMENT_FORCES_ROWS */
    json_t *postponed; /* statements for the handover */
    json_t *roles;     /* by each name that the dump uses: see roles.c */
    json_t *cron_jobs; /* NULL unless the dump has pg_cron */
    struct buf left_out;
    struct buf left_for_cron; /* those statements that must run in pg_cron's database */

    struct follow follow;
};

/* `source` is NULL with --finish and --cancel. */
int import_database(struct setup *s, const struct cluster *c, const char *source);

static inline bool import_follows(const struct import *im)
{
    return im->follow.wanted && !im->only_checks;
}

/* ---- tool.c: the programs that an import runs, and their files ---- */

struct tool {
    const char *name;
    pid_t pid;
    FILE *output;
    int errors;
    bool may_fail; /* an exit status other than 0 is no error */
};

/* The caller's variables for libpq are meant for the source. This keeps them from all later connections. */
void tool_clear_environment(void);
/* Starts a program as the agent's user. It gets the login of `conn`, unless that is NULL, and `input` as its standard
 * input, unless that is -1. Call tool_finish in any case. */
struct tool tool_start(struct import *im, const char *const *argv, PGconn *conn, int input);
/* The same without input, and with an array of further options. */
struct tool tool_start_with(struct import *im, const char *const *argv, const json_t *options, PGconn *conn);
/* Waits for the program, records its error, and returns whether it has succeeded. A program whose output was not read
 * to the end is killed. */
bool tool_finish(struct import *im, struct tool *tool);
/* The same for a program without output, which may take long. */
bool tool_wait(struct import *im, struct tool tool);
/* The path of a temporary file. Returns `ret`. */
const char *temporary_path(struct import *im, const char *name, char ret[PG_PATH_LEN]);
/* Makes a temporary directory out of which no file name in a dump can lead pg_restore. */
void temporary_make_closed(struct import *im, const char *name);
/* Writes the rest of `from` to the temporary file `name`. */
void temporary_store(struct import *im, const char *name, FILE *from);
void temporary_remove_all(struct import *im);
uint64_t directory_size(int fd);
/* Prints a line every few seconds, and notices a lost primary. */
void import_progress(struct import *im);

/* ---- script.c: reads SQL as pg_dump writes it ---- */

struct script {
    struct import *import;
    struct tool tool;
    char *line;
    size_t line_size;
    uint64_t line_number;
    struct buf pending, statement;
    size_t taken; /* so much of `pending` was returned already */
    struct sql_split split;
    unsigned major;   /* of the dumped server; 0 unknown */
    bool awaits_end;  /* pg_dump's first comment was read, but not its last */
    bool has_crlf;    /* pg_dump's own lines end with CR LF */
    bool may_connect; /* after CREATE DATABASE */
    bool of_server;   /* pg_dumpall has written it */
    bool in_other_database, in_excluded_schema;
    bool repeats;    /* its indexes may exist already */
    uint64_t digest; /* of the statements and rows so far; only if the import follows */
};

uint64_t digest_add(uint64_t digest, const char *text);
/* Reads the tool's output. */
struct script script_open(struct import *im, struct tool tool);
/* Whether `name` is in im->excluded_schemas or im->excluded_extensions. It then counts as found. */
bool is_excluded(json_t *excluded, const char *name);
/* The next statement that the operator has not excluded, valid until the next call. NULL at the end and after an
 * error. */
const char *script_next(struct script *script);
/* Reads the next row of a COPY into script->line, and returns its length. 0 after the last, and after an error. */
size_t script_next_row(struct script *script);
/* Skips the rows that follow the statement, if it is a COPY. */
void script_skip_rows(struct script *script, const char *sql);
void script_close(struct script *script);
#define script_auto __attribute__((cleanup(script_close))) struct script

/* ---- source_file.c ---- */

void source_open_file(struct import *im, const char *path);
/* Starts a program that prints the source file from its beginning, uncompressed. */
struct tool source_read_file(struct import *im);

/* ---- source_roles.c ---- */

/* {login, inherit, limit, valid_until, powers, settings, members}, and the `verifier` if our login may read it. NULL if
 * the source is a file, or has no such role. */
const json_t *source_role(struct import *im, const char *name);

/* ---- source_server.c ---- */

bool source_is_server(const char *source);
void source_open_server(struct import *im, const char *uri);
/* Logs in with the subscription's string, and asks for a new password if the source refuses that one. The caller checks
 * PQstatus. `replication` is the value of that keyword. */
PGconn *source_log_in_again(struct import *im, const char *replication);
/* Opens source.server so, for --finish. */
void source_open_again(struct import *im);
/* Logs in with these options in the place of that string's, which hide settings. The caller checks PQstatus. */
PGconn *source_log_in_unpinned(struct import *im, const char *options);
/* Refuses any pooler, since its idle backends would count as clients at --finish. */
void source_refuse_pooler(struct import *im);
/* A further session with that string, but for one keyword's value. The caller checks PQstatus. */
PGconn *source_connect(const char *conninfo, const char *keyword, const char *value);
/* Runs a query whose parameters are those of DUMPED_RELATIONS. */
PGresult *source_query(struct import *im, const char *sql);
/* Begins the transaction of the dump, in a snapshot that another session has exported, or else in a new one. It locks
 * all tables, and fails if one was rewritten since the snapshot. */
void source_begin_snapshot(struct import *im, const char *exported);
/* Proves that the login can read everything that pg_dump will. */
void source_check_rights(struct import *im);
/* Makes source.archive, and counts the rows in the same snapshot. */
void source_dump(struct import *im);
struct table_summary {
    uint64_t rows;
    uint64_t digest; /* the order of the rows does not matter */
};
/* Reads all rows, on either side. `table` is as COPY names it. */
struct table_summary table_read(struct db *db, const char *table);
/* The same, and sends the rows to `to` unless that is NULL, where a COPY FROM must await them. */
struct table_summary table_send(struct db *db, const char *table, PGconn *to);
void source_compare_rows(struct import *im);
void source_warn_of_writes(struct import *im);

/* ---- checks.c ---- */

void contents_read(struct import *im);
void contents_choose_locale(struct import *im);
/* Checks that every member has the locales and extensions of im->contents. */
void check_members(struct import *im);
/* The same for the locale of `database create`. */
void check_members_locale(struct setup *s, const struct cluster *c, const char *locale);
void check_room(struct import *im);
/* Names the source's limits that are lower here. */
void check_limits(struct import *im);
/* After a check has loaded the definitions: finds the functions that would fail once a constraint gets a row. */
void check_constraint_functions(struct import *im);

/* ---- meanings.c ---- */

/* Call this before any SET. */
void meanings_read_source(struct import *im);
/* Notes the value if the statement is an ALTER DATABASE that sets one of them. */
void meanings_read_statement(struct import *im, const char *sql);
/* Postpones a setting of the database for each difference from the source. For a file, prints what is assumed. */
void meanings_compare(struct import *im);
/* The source's settings that an import may carry over, for meanings_compare_again. */
json_t *meanings_remember(struct import *im);
/* For --finish: postpones those that have changed since, and notes them in `known`. Refuses one that changes results.
 * `source` is a session without our own settings. */
void meanings_compare_again(struct import *im, struct db *source, json_t *known);
/* Gives the loader's present and later sessions the database's values. */
void meanings_apply(struct import *im);
/* Opens the loader's session again, with those values in the place of our own. The programs inherit them from it. */
void meanings_enter(struct import *im);

/* ---- stage.c ---- */

/* Opens a superuser's session on the leader, in which a statement may take any time. */
void import_open_session(struct import *im, struct db *db, const char *database);
/* Opens a session like `model` in `database`. `settings` has rows of a name and a value, with which it begins. */
void import_open_again(struct db *db, const struct db *model, const char *database, const PGresult *settings);
/* The same without our settings, to see the server's. */
void import_open_unpinned(struct db *db, const struct db *model);
/* Drops the databases and roles that interrupted imports have left. */
void stage_remove_abandoned(struct import *im);
/* Refuses a database of the wanted name that has objects. An empty one supplies the owner and the locale. */
void stage_check_name(struct import *im);
/* Keeps other imports of this database away until the command ends. Gives the name that a plain import's stage has. */
void stage_lock_name(struct import *im, char ret[NAME_LEN]);
/* Shows the agents that a command works on an import that follows. */
void stage_attend(struct import *im);
void stage_create(struct import *im);
/* Gives the loader a new password, and opens its session. */
void stage_admit_loader(struct import *im);
/* Ends all sessions of the loader, in which the dump's code may run, and opens a clean one for the handover. */
void stage_close_to_code(struct import *im);
/* Gives the stage the wanted name and drops the loader, in one transaction. */
void stage_publish(struct import *im);
/* Drops the stage and the new roles, after an error or a check. */
void stage_discard(struct import *im);
/* Its two halves, which work also after an error. The first leaves only a new control session. */
void stage_reconnect(struct import *im);
bool stage_drop(struct import *im, const char *stage);
void extension_create(struct db *db, const char *name, const char *schema);

/* ---- load.c ---- */

/* Creates the dump's extensions as a superuser. Call it before any statement of the dump has run. */
void load_extensions(struct import *im);
void load_dump(struct import *im);
/* Loads what the tool prints, and returns the script's digest. */
uint64_t load_script(struct import *im, struct tool tool, bool repeats);
/* Runs, postpones or leaves out one statement without rows, as load_script would. */
void load_one(struct import *im, const char *sql);
/* Runs a statement as the loader, and records no error. While follow.is_bringing, a failure undoes only itself. */
PGresult *load_try(struct import *im, const char *sql);
/* Whether the result is an error or a notice with this SQLSTATE. */
bool load_has_state(const PGresult *result, const char *state);
/* Records the statement's error. Its detail may quote a row, so that goes only to the terminal. */
void load_report_failure(struct import *im, const char *sql, const PGresult *result);
/* Runs im->forced, when the loader need read no more rows. */
void load_forced_security(struct import *im);
/* Keeps a statement for the operator to review and run. */
void leave_out(struct import *im, const char *sql);
/* The same for an index or a refresh that has failed, unless the error concerns the whole import. */
void leave_out_failed(struct import *im, const char *sql, const PGresult *result);
/* Runs a statement as the loader. False if that lacks a right or an object for it; other errors are recorded. */
bool load_if_allowed(struct import *im, const char *sql);
/* The same with the loader in the place of every role, in a transaction that is rolled back. */
bool load_on_trial(struct import *im, const char *sql);

/* ---- roles.c ---- */

bool role_is_ours(const struct setup *s, const char *role);
void roles_choose_owner(struct import *im);
void roles_create(struct import *im);
void roles_set_member(struct db *db, const char *group, const char *member, bool is_member);
/* For --finish: refuses if a role has been dropped or has become powerful since. */
void roles_check_again(struct import *im);
/* A name_mapper for a struct import, which puts the loader in the place of every role. */
const char *roles_map_to_loader(void *import, enum name_use use, const char *name);
/* A name_mapper for a struct import. It creates the roles that are missing, or in a check acts as the one above. */
const char *roles_map(void *import, enum name_use use, const char *name);
/* After the handover: names the functions and views that row-level security binds here, but did not at the source. */
void roles_warn_of_hidden_rows(struct import *im);
/* For a check: says that there may be such. */
void roles_foresee_hidden_rows(struct import *im);
/* Inside the last transaction: the new roles stay, and a new owner gets a password if it needs one. */
void roles_keep(struct import *im);
void roles_report(struct import *im);

/* ---- handover.c ---- */

/* Leaves out the postponed statements that the loader may not run with its own rights. */
void handover_try(struct import *im);
void hand_over_objects(struct import *im);

/* ---- cron.c ---- */

void cron_create_tables(struct import *im);
void cron_take_jobs(struct import *im);
/* Whether the statement is about an object of pg_cron. */
bool cron_is_named(const struct import *im, const char *sql);
/* Appends im->left_for_cron to im->left_out. */
void cron_complete_left_out(struct import *im);
void cron_schedule_jobs(struct import *im);

/* ---- record.c ---- */

void record_begin(struct import *im);
/* Stores the record with this phase, in the control session. */
void record_phase(struct import *im, const char *phase);
/* The same, also after an error. */
bool record_try_phase(struct import *im, const char *phase);
/* All imports that follow: {name, record, state, conninfo, home, slot_start}, where `home` is the subscription's
 * database. NULL after an error. */
json_t *records_read(PGconn *primary, const struct cluster *c);
void record_save_state(struct import *im);
void record_load_state(struct import *im);

/* ---- publisher.c ---- */

/* Refuses a source that cannot be followed, or that would be harmed by it. Sets follow.conninfo. */
void publisher_check(struct import *im);
/* Creates the publication and the slot, and begins the dump's transaction in the slot's snapshot. */
void publisher_begin(struct import *im);
/* Refuses a table whose rows would belong to other partitions here. */
void publisher_check_partitions(struct import *im);
/* Gives the source's timeline ID, as it begins the names of WAL files. */
json_t *publisher_timeline(struct import *im);
/* Gives a position that follows every earlier commit at the source, and that its WAL will pass. */
uint64_t publisher_mark(struct import *im);
/* Drops the slot and the publication, also after an error. */
bool publisher_remove(struct import *im);
/* Only for a --cancel that cannot reach the source: the statements end the import. */
void publisher_say_remains(struct import *im);

/* ---- clients.c ---- */

void clients_refuse(struct import *im);
/* For the rehearsal: prints those that must stop. */
void clients_list(struct import *im);

/* ---- slot.c ---- */

#define MODULE_GUARDS_SLOTS "current_setting('" MODULE_HOLDS_CONSUMERS "', true) <> ''"
/* Has the commit module guard the new slot, which begins at `lsn`. */
void slot_guard(struct import *im, const char *lsn);
/* No row if the slot is lost, or was moved by somebody else. Otherwise it has the confirmed position, the lag in bytes
 * and in words, and whether the slot is in use. Its parameters are the slot's name and its guarded start, or "". */
extern const char slot_sql[];
/* Voids the import if its slot is lost, or if the commit module has stopped its worker. */
void slot_check(struct import *im);
/* Why the module has stopped the worker of that import for good; NULL if it has not. */
const char *slot_stop_reason(PGconn *primary, const char *name);
/* Whether the module would have noticed a revert of either side. */
bool slot_shows_reverts(struct import *im);
void slot_report_limits(struct import *im);
/* Drops what slot_guard has created here, also after an error. */
bool slot_forget(struct import *im);

/* ---- changes.c ---- */

/* In follow.catalog. Its value is the publication's OID, its xmin, and the list of its rows in pg_publication_rel. */
#define PUBLICATION_KEY "the import's publication"

/* Call it in the dump's transaction. */
void changes_remember(struct import *im);
/* Sets follow.differences and follow.tables, or refuses a change that cannot be brought. */
void changes_find(struct import *im);
/* Removes at once what the source no longer has, and what could keep the worker from applying its rows. Creates the
 * stand-ins. */
void changes_loosen(struct import *im);
/* Begins the loader's transaction, if there is anything to bring, and brings it. A rehearsal brings no rows. */
void changes_bring(struct import *im);
/* Refuses if the source's definitions, or the rows that were compared or copied, have changed since changes_find. */
void changes_check_none_since(struct import *im);
/* Commits that transaction. A rehearsal rolls it back. */
void changes_end(struct import *im);

/* ---- tables.c ---- */

/* Sets the formats in which a session prints values. */
extern const char tables_formats_sql[];
/* Of the tables that --finish compares even if nothing has changed. */
uint64_t tables_lookalikes_size(struct import *im);
/* Sets follow.tables. `doubt` is a reason to compare all, or NULL. */
void tables_choose(struct import *im, const char *doubt);
/* Marks those that differ to be copied. Call it after a catch-up. */
void tables_compare(struct import *im);
void tables_clear(struct import *im);
void tables_copy(struct import *im);
void tables_check_unchanged(struct import *im);

/* ---- unvalidated.c ---- */

/* Drops the NOT VALID constraints that would keep a table from being copied or attached. Returns the statements that
 * restore them. */
json_t *unvalidated_lift(struct import *im);
void unvalidated_restore(struct import *im, const json_t *restoring);
/* Whether an inherited constraint is valid only at the source. The source's dump does not show that. */
bool unvalidated_heirs_differ(struct import *im);
/* Validates each of those. */
void unvalidated_validate_heirs(struct import *im);

/* ---- rehearsal.c ---- */

void rehearsal_report(struct import *im);

/* ---- omitted.c ---- */

struct omitted_sizes {
    uint64_t unlogged, copied, refreshed; /* bytes; `copied` are extensions' tables and large objects */
    uint64_t large_objects;
};
struct omitted_sizes omitted_sizes(struct import *im);
void omitted_report_size(struct import *im);
/* Reads the sequences, and brings large objects and the rows of extensions' tables. */
void omitted_bring(struct import *im);
void omitted_refresh_views(struct import *im);
/* Outside a transaction, which would keep a lock for each. */
void omitted_set_sequences(struct import *im);
/* Reads the same at the source again, and refuses if it differs. */
void omitted_check_unchanged(struct import *im);

/* ---- subscription.c ---- */

/* Creates one that cannot run yet, which proves that the primary reaches the source. A check keeps none. */
void subscription_prepare(struct import *im);
void subscription_start(struct import *im);
/* Gives it a new password, and enables it if an interrupted --finish has left it disabled. */
void subscription_resume(struct import *im);
void subscription_await(struct import *im, uint64_t lsn);
/* Where the last commit with a row for us ends in the source's WAL; 0 if there was none. */
uint64_t subscription_last_commit(struct import *im);
/* Stops it for good, unless it has applied a commit after follow.marker. */
void subscription_stop(struct import *im);
/* Then turns the triggers on again, and drops the saved state. */
void subscription_clear(struct import *im);
/* These work also after an error, and never contact the source. `home` is a session in the subscription's database. */
bool subscription_detach(struct import *im, struct db *home);
bool subscription_drop(struct import *im, struct db *home);

/* ---- follow.c ---- */

void follow_await_agents(struct import *im);
void follow_report(struct import *im);
/* Finds and locks the import that --finish or --cancel means. */
void follow_take(struct import *im);
/* Refuses an import that cannot be finished, and restores its state and sessions. */
void follow_open(struct import *im);
/* Sets follow.marker and follow.transactions. */
void follow_mark(struct import *im);
/* Whether any transaction has ended on the source's server since then. */
bool follow_source_has_moved(struct import *im);
/* Waits until all before that marker is applied. */
void follow_reach_marker(struct import *im);
/* The same for all that the source has committed by now. */
void follow_catch_up(struct import *im);
/* After the last commit: removes the slot, once a standby has the database. */
void follow_release_source(struct import *im);
/* Prints the text, and the command for this import with these options. */
void follow_say_command(const struct import *im, const char *before, const char *const *options);
void follow_report_end(struct import *im);
void follow_cancel(struct import *im);
/* After an error of --follow, and of --finish. */
void follow_give_up(struct import *im);
void follow_explain_failure(struct import *im);

#endif
