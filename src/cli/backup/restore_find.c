/* `pgquorum restore find` lists the commits that deleted, updated, truncated or dropped data, each with a restore
 * target just before it. It reads the WAL archive on this host (pgdata/wal/wal_changes.h). WAL identifies tables by
 * number, so the primary supplies the names of those that still exist.
 *
 * An entry of the list is a commit or a burst of them, with a line for each table. find_order.h sorts the entries. */

#include "restore_find.h"

#include "cli/terminal/controls.h"
#include "cli/wait.h"
#include "find_order.h"
#include "jobs/backup/copy.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgdata/wal/wal_changes.h"
#include "pgdata/wal/wal_classes.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/databases.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/programs.h"
#include "restore_sql.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

/* Reading begins up to this much earlier, for the transactions that were open then and the page images of pg_class. */
constexpr uint64_t LEAD_US = 3'600'000'000;
/* A longer burst counts as routine. */
constexpr uint64_t ENDLESS_US = 3'600'000'000;

enum { DEFAULT_MIN_ROWS = 10, ARCHIVER_MS = 30000 };

struct finder {
    const struct cli *cli;
    const struct cluster *cluster;
    struct wal_changes wal;
    uint32_t timeline;
    json_t *databases; /* their names, by OID */
    PGconn *conn;      /* to the database `connected`; NULL if that is gone, or refuses */
    uint32_t connected;
    json_t *relations; /* what describe() has answered */
    json_t *gaps;      /* names of segments */
    json_t *entries;   /* see find_order.h; each also has "lines", and may have an "offer" of a command */
    uint64_t progress_ms;
    bool incomplete, unclear, has_burst, has_earlier_burst, has_dropped_database;
    bool is_last_reading; /* none can begin earlier */
};

/* ---- the primary ---- */

/* Any role can name a table, so a name must not control the terminal. */
static json_t *printable(const char *name)
{
    char text[CLI_TEXT_LEN];

    snprintf(text, sizeof(text), "%s", name);
    utf8_sanitize(text, strlen(text));
    controls_hide(text, strlen(text), "");
    return json_string(text);
}

static const char *database_name(const struct finder *f, uint32_t oid)
{
    return json_string_value(json_object_get(f->databases, NUMBER_TEXT(oid)));
}

static bool use_database(struct finder *f, uint32_t oid)
{
    if (f->connected != oid) {
        const char *name = database_name(f, oid);

        PQfinish(f->conn);
        f->conn = name != NULL ? restore_connect_primary(f->cli, f->cluster, name) : NULL;
        f->connected = oid;
    }
    return f->conn != NULL;
}

static bool list_databases(struct finder *f, PGconn *primary)
{
    static const char sql[] = "SELECT oid, datname FROM pg_database WHERE " DATABASE_IS_OPEN;
    const char *wanted = cli_text(f->cli, "dbname");
    result_auto *all = RESTORE_QUERY(f->cli, primary, sql);

    for (int row = 0; row < PQntuples(all); row++) {
        uint32_t oid = (uint32_t)result_number(all, row, 0);
        result_auto *file = NULL;

        if (wanted != NULL && strcmp(wanted, result_text(all, row, 1)) != 0)
            continue;
        json_add_text(f->databases, NUMBER_TEXT(oid), result_text(all, row, 1));
        if (use_database(f, oid))
            file = RESTORE_QUERY(f->cli, f->conn, "SELECT pg_relation_filenode('pg_class')");
        if (file != NULL)
            wal_classes_add_file(&f->wal.classes, oid, (uint32_t)result_number(file, 0, 0));
    }
    (void)use_database(f, 0); /* an idle session would keep the database from being dropped or copied */
    if (all != NULL && wanted != NULL && json_object_size(f->databases) == 0)
        cli_error(f->cli, "there is no database '%s'; to find a dropped one, omit --dbname", wanted);
    return json_object_size(f->databases) > 0;
}

/* Just after a change of primary, the archive may still lack the former primary's last segments. */
static bool former_wal_is_archived(const struct finder *f)
{
    document_auto struct api_cluster now = api_cluster_take(cli_get_json(f->cli, f->cluster->base, "/cluster"));
    const struct api_member *leader = members_leader(&now);

    return leader != NULL && !leader->holds_received_wal;
}

/* Has the primary archive its current WAL segment, because the mistake that is searched for may be seconds old. */
static bool archive_newest_wal(struct finder *f, PGconn *primary)
{
    static const char waits_sql[] = "SELECT FROM pg_ls_archive_statusdir()"
                                    " WHERE name LIKE '%.ready' AND left(name, 24) COLLATE \"C\" <= $1";
    result_auto *last = RESTORE_QUERY(f->cli, primary, "SELECT pg_walfile_name(pg_switch_wal())");
    struct wait wait = wait_begin(f->cli, "the newest WAL to be archived", ARCHIVER_MS, PROCEDURE_POLL_MS);

    if (last == NULL || sscanf(result_text(last, 0, 0), "%8" SCNx32, &f->timeline) != 1)
        return false;
    do {
        result_auto *waits = RESTORE_QUERY(f->cli, primary, waits_sql, result_text(last, 0, 0));

        if (waits == NULL)
            return false;
        if (PQntuples(waits) == 0 && former_wal_is_archived(f))
            return true;
    } while (wait_again(&wait));
    cli_error(f->cli, "the newest commits are not archived, and are not searched; see `pgquorum doctor`");
    f->incomplete = true;
    return true;
}

static bool ask_primary(struct finder *f)
{
    conn_auto *primary = restore_connect_primary(f->cli, f->cluster, NULL);

    if (primary == NULL)
        return false;
    wal_classes_init(&f->wal.classes, (unsigned)PQserverVersion(primary) / 10000);
    return list_databases(f, primary) && archive_newest_wal(f, primary);
}

/* ---- the archive ---- */

static void begin_reading(void *ctx, bool is_last)
{
    struct finder *f = ctx;

    f->is_last_reading = is_last;
    wal_changes_restart(&f->wal);
    json_array_clear(f->gaps);
}

static enum visit_result visit_record(void *ctx, const struct wal_record *record)
{
    struct finder *f = ctx;
    uint64_t before_us = f->wal.newest_us;
    bool ok = wal_changes_read(&f->wal, record);

    if (f->wal.newest_us != before_us && f->wal.newest_us < f->wal.since_us)
        json_array_clear(f->gaps); /* these gaps ended before the searched period */
    if (f->wal.began_late && !f->is_last_reading)
        return VISIT_BEGIN_EARLIER;
    return ok ? VISIT_GO_ON : VISIT_STOP;
}

static void visit_gap(void *ctx, const char *segment)
{
    struct finder *f = ctx;

    json_array_append_new(f->gaps, json_string(segment));
    wal_classes_forget_places(&f->wal.classes);
}

static void show_progress(void *ctx, const char *line)
{
    struct finder *f = ctx;

    if (progress_due(&f->progress_ms, WORK_PROGRESS_MS))
        fprintf(f->cli->io.err, "Reading the archive: %s\n", line);
}

/* Reads the archived WAL with the agent's configuration of pgBackRest. The next search removes the files that an
 * interrupted one has left. */
static bool read_archive(struct finder *f, const char *stanza)
{
    char directory[PG_PATH_LEN], home[PG_PATH_LEN], bin_dir[BIN_DIR_LEN];
    struct pgbackrest repository = {0};
    struct copy copy = {
        .repository = &repository, .bin_dir = bin_dir, .home = home, .progress = show_progress, .ctx = f};
    struct copy_target start = {.timeline = f->timeline, .time_us = f->wal.since_us};
    struct wal_visitor visitor = {begin_reading, visit_record, visit_gap, f};
    fd_auto lock = -1;
    bool was_read;

    (void)programs_of_node(f->cli->config, bin_dir);
    real_path(path_join(directory, f->cli->config->raft.data_dir, BACKUP_DIRECTORY), directory);
    path_join(repository.config, directory, BACKUP_CONFIG);
    snprintf(repository.stanza, sizeof(repository.stanza), "%s", stanza);
    (void)mkdir(path_join(home, directory, "find"), 0700);
    lock = open(home, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (lock < 0 || flock(lock, LOCK_EX | LOCK_NB) != 0 || fchdir(lock) != 0) {
        cli_error(f->cli, "cannot use %s: %s", home, errno == EWOULDBLOCK ? "another search runs" : strerror(errno));
        return false;
    }
    was_read = copy_read_wal(&copy, &start, LEAD_US, &visitor);
    wal_changes_end(&f->wal);
    if (!was_read || f->wal.failure != NULL) {
        cli_error(f->cli, "the search has ended early: %s",
                  f->wal.failure != NULL ? f->wal.failure : repository.errmsg);
        f->incomplete = true;
    }
    EACH_ITEM(f->gaps, segment) {
        cli_error(f->cli, "the archive has a gap at the WAL segment %s, so commits may be missing from the list",
                  json_string_value(segment));
        f->incomplete = true;
    }
    return !f->incomplete || f->wal.newest_us != 0;
}

/* ---- names ---- */

/* Describes a relation from the primary's catalog; NULL if it is gone. The rows of a partition count for its
 * partitioned table. */
static json_t *describe_existing(struct finder *f, const struct change *change, uint32_t oid)
{
    static const char sql[] = "SELECT c.oid, c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid >= 16384,"
                              " coalesce(CASE WHEN $4 THEN pg_partition_root(c.oid) END, c.oid::regclass)"
                              " FROM coalesce(nullif($1::oid, 0), pg_filenode_relation($2, $3)::oid) wanted"
                              " JOIN pg_class c ON c.oid = wanted";
    result_auto *res = NULL;

    if (use_database(f, change->database)) {
        res = RESTORE_QUERY(f->cli, f->conn, sql, NUMBER_TEXT(oid), NUMBER_TEXT(change->tablespace),
                            NUMBER_TEXT(change->id), change_counts_rows(change) ? "t" : "f");
    }
    if (PQntuples(res) == 0)
        return NULL;
    return json_pack("{s:I, s:b, s:o, s:b}", "oid", (json_int_t)result_number(res, 0, 0), "table",
                     result_flag(res, 0, 1), "name", printable(result_text(res, 0, 2)), "exists", true);
}

/* Describes a dropped relation from its row of pg_class in the WAL. The name has no schema if that is gone too. */
static json_t *describe_dropped(struct finder *f, uint32_t database, const struct class_row *row)
{
    static const char sql[] = "SELECT concat_ws('.', (SELECT quote_ident(nspname) FROM pg_namespace WHERE oid = $1),"
                              " quote_ident($2))";
    json_auto_t *name = printable(row->name);
    result_auto *res = NULL;

    if (row->is_table && use_database(f, database))
        res = RESTORE_QUERY(f->cli, f->conn, sql, NUMBER_TEXT(row->schema), json_string_value(name));
    return json_pack("{s:I, s:b, s:o}", "oid", (json_int_t)row->oid, "table", row->is_table, "name",
                     printable(res != NULL ? result_text(res, 0, 0) : row->name));
}

/* {"oid" (0 unknown), "table" (false if it is known to be something else), "name", "exists"} */
static json_t *describe(struct finder *f, const struct change *change)
{
    bool by_file = change_counts_rows(change);
    struct class_row row = by_file ? wal_class_of_node(&f->wal.classes, change->database, change->id)
                                   : wal_class_of_oid(&f->wal.classes, change->database, change->id);
    uint32_t oid = by_file ? row.oid : change->id;
    json_t *existing = describe_existing(f, change, oid);

    if (existing != NULL)
        return existing;
    if (row.oid != 0)
        return describe_dropped(f, change->database, &row);
    return json_pack("{s:I, s:b, s:o}", "oid", (json_int_t)oid, "table", true, "name",
                     json_sprintf("%s %" PRIu32, by_file ? "file" : "OID", change->id));
}

static const json_t *relation_of(struct finder *f, const struct change *change)
{
    char key[NAME_LEN];

    snprintf(key, sizeof(key), "%" PRIu32 "/%" PRIu32 "/%" PRIu32, change->database, change->tablespace, change->id);
    if (json_object_get(f->relations, key) == NULL)
        json_add(f->relations, key, describe(f, change));
    return json_object_get(f->relations, key);
}

/* ---- the list ---- */

static const char *action_text(const struct change *change, const json_t *relation)
{
    static const char *const texts[] = {
        [CHANGE_DELETE] = "delete", [CHANGE_UPDATE] = "update", [CHANGE_DROP] = "drop", [CHANGE_TRUNCATE] = "truncate"};

    if (change->kind == CHANGE_UNCLEAR)
        return member_flag(relation, "exists") ? "truncate?" : "drop?";
    return texts[change->kind];
}

/* How `restore table` can be given the relation; "" if it may be no table. A name with a question mark may have been
 * changed by printable(). */
static const char *argument_for(const struct change *change, const json_t *relation, char number[NUMBER_TEXT_LEN])
{
    const char *name = member_text(relation, "name");

    if (change->kind == CHANGE_UNCLEAR || member_count(relation, "oid") == 0)
        return "";
    if (starts_with(name, "OID ") || strchr(name, '?') != NULL)
        return number_parameter(member_count(relation, "oid"), number);
    return name;
}

/* Where the transaction has locked each relation, by OID. */
static json_t *locks_of(const struct found_commit *commit)
{
    json_t *locks = json_object();

    for (const struct change *change = commit->changes; change != NULL; change = change->next) {
        if (change->kind == CHANGE_LOCK)
            json_add(locks, NUMBER_TEXT(change->id), json_integer((json_int_t)change->first_lsn));
    }
    return locks;
}

/* One {"action", "name", "argument", "rows", "lsn"} for each action and table. The LSN lies before the table's lock, if
 * there is one: a copy could not read the table later, and no other transaction can have changed it since. */
static json_t *sum_up(struct finder *f, const struct found_commit *commit)
{
    json_auto_t *locks = locks_of(commit);
    json_t *sums = json_object();

    for (const struct change *change = commit->changes; change != NULL; change = change->next) {
        const json_t *relation = change->kind != CHANGE_LOCK && change->count > 0 ? relation_of(f, change) : NULL;
        uint64_t lock_lsn = member_count(locks, NUMBER_TEXT(member_count(relation, "oid")));
        char key[2 * CLI_TEXT_LEN];
        json_t *sum;

        if (!member_flag(relation, "table"))
            continue;
        snprintf(key, sizeof(key), "%" PRIu32 " %s", change->kind, member_text(relation, "name"));
        if (json_object_get(sums, key) == NULL) {
            json_add(sums, key,
                     json_pack("{s:s, s:s, s:I, s:s}", "action", action_text(change, relation), "name",
                               member_text(relation, "name"), "lsn", (json_int_t)commit->lsn, "argument",
                               argument_for(change, relation, (char[NUMBER_TEXT_LEN]){0})));
        }
        sum = json_object_get(sums, key);
        if (change_counts_rows(change))
            json_add(sum, "rows", json_integer((json_int_t)member_count(sum, "rows") + change->count));
        if (lock_lsn != 0 && lock_lsn < member_count(sum, "lsn"))
            json_add(sum, "lsn", json_integer((json_int_t)lock_lsn));
        if (change->kind == CHANGE_UNCLEAR)
            f->unclear = true;
    }
    return sums;
}

/* Applies --min-rows again, because the search has also counted rows of TOAST tables and catalogs. */
static bool is_worth_listing(const struct finder *f, const json_t *sums)
{
    uint64_t rows = 0;

    EACH_PAIR(sums, key, sum) {
        if (json_given(sum, "rows") == NULL)
            return true;
        rows += member_count(sum, "rows");
    }
    return rows >= (uint64_t)f->wal.min_rows;
}

/* DROP DATABASE has no table. */
static json_t *sum_up_dropped_database(const struct change *drop)
{
    return json_pack("{s:{s:s, s:s, s:I}}", "", "action", "drop database", "name", "", "lsn",
                     (json_int_t)drop->first_lsn);
}

/* Offers one command for all tables of an entry that has several; NULL otherwise. Its target lies before each. */
static json_t *make_offer(const struct found_commit *commit, const json_t *sums, const char *database)
{
    json_auto_t *tables = json_object();
    buf_auto command = {.max = FILE_LEN_MAX};
    uint64_t target = UINT64_MAX;
    char time[COPY_TIME_LEN], lsn[LSN_LEN];

    EACH_PAIR(sums, key, sum) {
        json_add_true(tables, member_text(sum, "argument"), member_text(sum, "argument")[0] != '\0');
        if (member_count(sum, "lsn") < target)
            target = member_count(sum, "lsn");
    }
    if (json_object_size(tables) < 2 || json_object_size(tables) >= CLI_ARGS_MAX)
        return NULL;
    buf_printf(&command, "sudo pgquorum restore table");
    EACH_KEY(tables, table) {
        buf_shell_word(&command, table);
    }
    buf_shell_word(&command, "--dbname");
    buf_shell_word(&command, database);
    lsn_text(target, lsn);
    return json_sprintf("To get %s %zu tables of the %s of %s:\n  %s --to %s",
                        commit->burst_commits > 0 ? "these" : "all", json_object_size(tables),
                        commit->burst_commits > 0 ? "burst" : "commit", copy_time_text(commit->time_us, time),
                        buf_cstr(&command), lsn);
}

/* Such a burst may have begun before the first record that was read, so we know of no target that precedes it. */
static bool begins_before_period(const struct finder *f, const struct found_commit *commit)
{
    return commit->time_us < f->wal.since_us;
}

/* A table that is written all the time has one endless burst. */
static bool is_endless(const struct finder *f, const struct found_commit *commit)
{
    return commit->last_us > commit->time_us + ENDLESS_US ||
           (begins_before_period(f, commit) && commit->last_us > f->wal.since_us + BURST_PAUSE_US &&
            commit->last_us + BURST_PAUSE_US >= f->wal.newest_us);
}

static json_t *make_line(const struct finder *f, const struct found_commit *commit, json_t *database, const json_t *sum)
{
    char time[COPY_TIME_LEN], lsn[LSN_LEN];

    lsn_text(member_count(sum, "lsn"), lsn);
    return json_pack("[s, O, s, s, O?, s?, o?]", copy_time_text(commit->time_us, time), database,
                     member_text(sum, "name"), member_text(sum, "action"), json_object_get(sum, "rows"),
                     begins_before_period(f, commit) ? NULL : lsn,
                     commit->burst_commits > 0 ? json_integer(commit->burst_commits) : NULL);
}

static json_t *name_database(const struct finder *f, uint32_t oid)
{
    const char *name = database_name(f, oid);

    if (name == NULL)
        name = wal_name_of_database(&f->wal.classes, oid);
    return name != NULL ? printable(name) : json_sprintf("OID %" PRIu32, oid);
}

static void add_entry(struct finder *f, const struct found_commit *commit)
{
    const struct change *first = commit->changes;
    bool exists = database_name(f, first->database) != NULL, is_dropped = first->kind == CHANGE_DROP_DATABASE;
    json_auto_t *database = name_database(f, first->database), *sums = NULL;
    json_t *entry, *lines;

    if (!exists && cli_flag(f->cli, "dbname"))
        return;
    sums = is_dropped ? sum_up_dropped_database(first) : sum_up(f, commit);
    if (!is_worth_listing(f, sums))
        return;
    lines = json_array();
    EACH_PAIR(sums, key, sum)
        json_array_append_new(lines, make_line(f, commit, database, sum));
    entry = json_pack("{s:I, s:O, s:O, s:b, s:o}", "lsn", (json_int_t)commit->lsn, "database", database, "sums", sums,
                      "routine", is_endless(f, commit), "lines", lines);
    if (exists && !begins_before_period(f, commit))
        json_add(entry, "offer", make_offer(commit, sums, json_string_value(database)));
    json_array_append_new(f->entries, entry);
    f->has_burst |= commit->burst_commits > 0;
    f->has_earlier_burst |= begins_before_period(f, commit);
    f->has_dropped_database |= is_dropped;
}

/* Those for routine entries would distract from an unusual one. */
static void say_offers(const struct finder *f)
{
    bool all_are_routine = member_flag(json_array_get(f->entries, 0), "routine");

    EACH_ITEM(f->entries, entry) {
        if (json_given(entry, "offer") != NULL && (all_are_routine || !member_flag(entry, "routine")))
            cli_say(f->cli, "%s", member_text(entry, "offer"));
    }
}

static void explain_list(const struct finder *f)
{
    uint64_t from_us = f->wal.oldest_us > f->wal.since_us ? f->wal.oldest_us : f->wal.since_us;
    char from[COPY_TIME_LEN], to[COPY_TIME_LEN];

    if (f->wal.newest_us < from_us) {
        cli_say(f->cli, "The archive has no commit since %s.", copy_time_text(from_us, from));
        return;
    }
    cli_say(f->cli, "Searched the commits from %s to %s.", copy_time_text(from_us, from),
            copy_time_text(f->wal.newest_us, to));
    if (f->wal.min_rows > 1) {
        cli_say(f->cli, "Those that changed fewer than %" PRId64 " rows are left out; see --min-rows.",
                f->wal.min_rows);
    }
    if (f->has_burst)
        cli_say(f->cli, "A line with Commits sums up a burst of them, and its target lies before the first. A "
                        "table that the burst has reached only later has a line of its own, or needs a lower "
                        "--min-rows.");
    if (f->has_burst && f->wal.hides_parts)
        cli_say(f->cli, "With --min-rows, each commit of that size within a burst is listed too.");
    if (f->has_earlier_burst)
        cli_say(f->cli, "A burst without a target began before that period; give an earlier --since.");
    if (f->wal.bursts.left_out > 0)
        cli_say(f->cli, "Only the %d largest bursts on a table are listed; a later --since shows others.", BURSTS_KEPT);
    if (f->unclear) {
        cli_say(f->cli, "With a question mark, the WAL shows only that the commit locked this relation and removed "
                        "files.\nIt may be an index, or a VACUUM FULL. An OID can stand for TABLE; try the first.");
    }
    if (f->has_dropped_database)
        cli_say(f->cli, "To get a database back, see docs/restore/rows.md#a-dropped-database");
    if (json_array_size(f->entries) > 0)
        cli_say(f->cli, "To get a table as it was before: pgquorum restore table TABLE --dbname DATABASE --to TARGET");
    say_offers(f);
}

static void print_list(struct finder *f, enum format format)
{
    static const struct column columns[] = {
        {"Committed", false, NULL}, {"Database", false, NULL}, {"Table", false, NULL},  {"Action", false, NULL},
        {"Rows", true, NULL},       {"Target", false, NULL},   {"Commits", true, NULL}, {"Routine", false, NULL},
    };
    json_auto_t *lines = json_array();

    for (const struct found_commit *commit = f->wal.first; commit != NULL; commit = commit->next) {
        if (commit->changes != NULL) /* a burst lacks them if memory has run out */
            add_entry(f, commit);
    }
    find_order(f->entries);
    EACH_ITEM(f->entries, entry) {
        EACH_ITEM(json_object_get(entry, "lines"), line) {
            json_array_append_new(line, member_flag(entry, "routine") ? json_string("yes") : json_null());
            json_array_append(lines, line);
        }
    }
    if (format == FORMAT_PRETTY && json_array_size(lines) == 0)
        cli_say(f->cli, "Nothing was found.");
    else
        table_print(f->cli->io.out, format, NULL, columns, LENGTH_OF(columns), lines);
    if (format == FORMAT_PRETTY)
        explain_list(f);
}

/* ---- the command ---- */

static int read_options(const struct cli *cli, struct wal_changes *ret)
{
    const char *since = cli_text(cli, "since"), *min_rows = cli_text(cli, "min-rows");
    struct when time;
    char *end = NULL;

    if (since == NULL)
        return cli_usage_error(cli, "Expected --since TIME, such as yesterday or '2 hours ago'.");
    if (!when_parse_bound(cli, since, &time))
        return cli_usage_error(cli, "--since: cannot use '%s' as a time. %s.", since, time.text);
    if (time.us > cli_wall_us(cli))
        return cli_usage_error(cli, "--since: %s is in the future.", time.text);
    ret->since_us = time.us;
    ret->hides_parts = min_rows == NULL;
    ret->min_rows = min_rows != NULL ? strtoll(min_rows, &end, 10) : DEFAULT_MIN_ROWS;
    if (ret->min_rows < 1 || (end != NULL && *end != '\0'))
        return cli_usage_error(cli, "--min-rows: expected a number from 1.");
    return 0;
}

int restore_find(const struct cli *cli, const struct cluster *c)
{
    json_auto_t *databases = json_object(), *relations = json_object(), *gaps = json_array();
    json_auto_t *entries = json_array();
    struct finder f = {
        .cli = cli, .cluster = c, .databases = databases, .relations = relations, .gaps = gaps, .entries = entries};
    struct backup_settings settings;
    enum format format;
    bool ok;

    if (format_get(cli, &format) != 0 || read_options(cli, &f.wal) != 0)
        return 2;
    if (!backup_configured(json_object_get(c->state, "config"), &settings))
        return cli_error(cli, "backups are not set up; see `pgquorum backup setup`");
    ok = restore_use_primary(cli, c) && ask_primary(&f) && read_archive(&f, settings.stanza);
    if (ok)
        print_list(&f, format);
    PQfinish(f.conn);
    wal_changes_close(&f.wal);
    return ok && !f.incomplete ? 0 : 1;
}
