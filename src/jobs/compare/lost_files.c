/* Finds the files that the source of a rewind or base backup has lost, before this member's copies are overwritten.
 *
 * Most files that the source lacks, or has shorter, differ for a good reason. Each step removes some from the list:
 *
 *   1. sizes            the source has as much of the file as this member, and the pages that pg_rewind would copy
 *   2. pages, own WAL   the rest is empty, or was added here after the fork
 *   3. catalog          the source has dropped or rewritten the relation, or never had it
 *   4. source's WAL     VACUUM has truncated it there; the archive supplies the WAL that the source has removed
 *
 * The source goes on working. Its catalog and WAL are read after its sizes, so they cover what has changed those.
 *
 * During a reported difference the shorter copy may be the right one, so a `reinit` lists those files too. */

#include "lost_files.h"
#include "relations.h"

#include "jobs/common/query.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pages.h"

#include <fcntl.h>
#include <fts.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LIST_BYTES_MAX = 1 << 30, PAGES_PER_QUERY = 256, READS_MAX = 3, REREAD_MS = 20 };

static void drop_explained(struct lost_files *lost)
{
    size_t nr = 0;

    EACH_OF(lost->list, lost->nr, file) {
        if (!file->explained || file->differs)
            lost->list[nr++] = *file;
    }
    lost->nr = nr;
}

static bool out_of_memory(struct lost_files *lost)
{
    job_fail(lost->job, "%s", err_text(ERR_NOMEM));
    return false;
}

/* ---- the source ---- */

static PGconn *connect_to(struct lost_files *lost, const char *database, const char *test_query)
{
    return job_connect_first(lost->job, lost->logins, database, test_query, &lost->busy);
}

#define NO_TIMEOUT "SELECT set_config('statement_timeout', '0', false)"

bool lost_files_connect(struct lost_files *lost)
{
    lost->source = connect_to(lost, NULL,
                              NO_TIMEOUT ", pg_stat_file('.', true), pg_ls_dir('pg_wal', true, false),"
                                         " pg_read_binary_file('PG_VERSION', 0, 0, true) LIMIT 1");
    return lost->source != NULL;
}

static bool source_position(struct lost_files *lost, uint64_t *ret)
{
    static const char query[] =
        "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END";
    result_auto *res = QUERY(lost->job, lost->source, query);

    return res != NULL && lsn_parse(PQgetvalue(res, 0, 0), ret);
}

/* ---- 1. sizes ---- */

/* Main forks count, and the two files without which a database cannot be opened. Those are parsed as its relation 0. */
static bool parse_path(const FTSENT *entry, unsigned major, struct lost_file *ret)
{
    bool of_database = same_text(entry->fts_name, "pg_filenode.map") || same_text(entry->fts_name, "PG_VERSION");
    struct relation_path parsed;
    char path[PG_PATH_LEN];

    snprintf(path, sizeof(path), "%.*s%s", entry->fts_pathlen - entry->fts_namelen, entry->fts_path,
             of_database ? "0" : entry->fts_name);
    if (!relation_path_parse(path, major, &parsed) || parsed.fork != RELATION_MAIN || relation_is_unlogged(&parsed))
        return false;
    ret->id = (struct relation_id){parsed.tablespace, parsed.database, parsed.filenode};
    ret->segment = parsed.segment;
    return true;
}

/* Unlike relations_walk(), this skips what it cannot read: that cannot be kept, and must not prevent its own repair. */
static bool list_own_files(struct lost_files *lost)
{
    FTS *tree = fts_open((char *[]){"global", "base", "pg_tblspc", NULL}, FTS_LOGICAL | FTS_NOCHDIR, NULL);
    struct buf list = {.max = LIST_BYTES_MAX};

    if (tree == NULL)
        return out_of_memory(lost);
    for (const FTSENT *entry = fts_read(tree); entry != NULL; entry = fts_read(tree)) {
        struct lost_file file = {0};

        if (entry->fts_info != FTS_F || entry->fts_statp->st_size == 0 || !parse_path(entry, lost->job->major, &file))
            continue;
        file.size = (uint64_t)entry->fts_statp->st_size;
        file.written = entry->fts_statp->st_mtime;
        file.path = strdup(entry->fts_path);
        buf_append(&list, &file, sizeof(file));
    }
    fts_close(tree);
    lost->list = (struct lost_file *)(void *)list.bytes;
    lost->nr = list.len / sizeof(*lost->list);
    if (list.failed || ANY_OF(lost->list, lost->nr, file, file->path == NULL))
        return out_of_memory(lost);
    return true;
}

static bool compare_sizes(struct lost_files *lost)
{
    static const char query[] = "SELECT (pg_stat_file(path, true)).size"
                                " FROM unnest(string_to_array($1, ',')) WITH ORDINALITY f(path, n) ORDER BY n";
    buf_auto paths = {.max = LIST_BYTES_MAX};
    result_auto *res = NULL;

    EACH_OF(lost->list, lost->nr, file)
        buf_printf(&paths, "%s%s", file > lost->list ? "," : "", file->path);
    if (paths.failed)
        return out_of_memory(lost);
    res = QUERY(lost->job, lost->source, query, buf_cstr(&paths));
    if (res == NULL)
        return false;
    for (size_t i = 0; i < lost->nr; i++) {
        struct lost_file *file = &lost->list[i];

        file->absent = PQgetisnull(res, (int)i, 0);
        file->source_size = result_number(res, (int)i, 0);
    }
    return true;
}

/* Reads some of the source's pages that were changed here, from *block on. Advances *block to the first bad one, and
 * then sets *ret_bad; otherwise past those that it has read. False with the job's message. */
static bool read_changed_pages(struct lost_files *lost, const struct lost_file *file, uint32_t *block, uint32_t end,
                               bool *ret_bad)
{
    static const char query[] = "SELECT block, pg_read_binary_file($1, block::bigint * $3::bigint, $3::bigint, true),"
                                " current_setting('data_checksums') FROM unnest(string_to_array($2, ',')) block";
    uint32_t size = lost->control.block_size;
    buf_auto blocks = {.max = LIST_BYTES_MAX};
    result_auto *res = NULL;

    for (unsigned nr = 0; *block < end && nr < PAGES_PER_QUERY; (*block)++) {
        if (file->blocks[*block] == BLOCK_CHANGED) {
            buf_printf(&blocks, "%s%" PRIu32, nr > 0 ? "," : "", *block);
            nr++;
        }
    }
    if (blocks.failed)
        return out_of_memory(lost);
    res = job_query(lost->job, lost->source,
                    (const char *[]){query, file->path, buf_cstr(&blocks), NUMBER_TEXT(size), NULL}, true);
    *ret_bad = false;
    for (int row = 0; !*ret_bad && row < PQntuples(res); row++) {
        uint32_t number = (uint32_t)result_number(res, row, 0);
        uint8_t *page = (uint8_t *)PQgetvalue(res, row, 1);
        struct page_header header = {0};

        if ((uint32_t)PQgetlength(res, row, 1) == size)
            memcpy(&header, page, sizeof(header));
        *ret_bad = header.upper == 0;
        if (!*ret_bad && same_text(result_text(res, row, 2), "on"))
            *ret_bad = !page_is_intact(page, size, file->segment * lost->control.segment_blocks + number);
        if (*ret_bad)
            *block = number;
    }
    return res != NULL;
}

/* Replay recreates a lost file at its full length, with zeroes. pg_rewind would copy those, or a damaged page, over
 * each page that was changed here. So the file counts as ending at the first such page. A page that the source is
 * writing can look bad once, and one from before the fork is zeroes until a checkpoint has written it. */
static bool check_changed_pages(struct lost_files *lost, struct lost_file *file, bool flushed)
{
    uint64_t common_size = file->size < file->source_size ? file->size : file->source_size;
    uint32_t end = (uint32_t)(common_size / lost->control.block_size), block = 0;
    unsigned bad_reads = 0;

    while (block < end && bad_reads < READS_MAX) {
        uint32_t before = block;
        bool bad = false;

        if (!read_changed_pages(lost, file, &block, end, &bad))
            return false;
        if (block != before)
            bad_reads = 0;
        if (!bad)
            continue;
        bad_reads++;
        if (bad_reads < READS_MAX)
            poll(NULL, 0, REREAD_MS);
    }
    if (bad_reads == 0)
        return true;
    if (!flushed) {
        job_fail(lost->job, "waiting for a checkpoint there, which may write block %" PRIu32 " of %s", block,
                 file->path);
        return false;
    }
    file->source_size = (uint64_t)block * lost->control.block_size;
    return true;
}

static bool check_changed_files(struct lost_files *lost)
{
    result_auto *redo = QUERY(lost->job, lost->source, "SELECT redo_lsn - '0/0' FROM pg_control_checkpoint()");

    if (redo == NULL)
        return false;
    for (struct lost_file *file = lost->list; file < lost->list + lost->nr; file++) {
        if (file->blocks != NULL && !check_changed_pages(lost, file, result_number(redo, 0, 0) >= lost->fork_lsn))
            return false;
    }
    return true;
}

/* A source that was not promoted, such as the primary of a standby cluster, may be minutes from its next checkpoint. If
 * no login may request one, a later attempt finds it done. */
static bool compare_changed_pages(struct lost_files *lost)
{
    lost_files_read_own_wal(lost);
    if (lost->no_memory)
        return out_of_memory(lost);
    if (check_changed_files(lost))
        return true;
    PQfinish(connect_to(lost, NULL, "CHECKPOINT"));
    return check_changed_files(lost);
}

/* ---- 2. pages ---- */

/* The source has had each page that existed at a position which both have passed. */
static void find_shared_page(const struct lost_files *lost, struct lost_file *file, uint64_t common_lsn)
{
    uint32_t block_size = lost->control.block_size;
    fd_auto fd = open(file->path, O_RDONLY | O_CLOEXEC);
    struct page_header header;

    for (uint64_t at = file->source_size / block_size * block_size; fd >= 0 && at + block_size <= file->size;
         at += block_size) {
        bool is_read = pread(fd, &header, sizeof(header), (off_t)at) == sizeof(header);

        if (is_read && page_has_contents(&header, block_size) && page_lsn(&header) <= common_lsn) {
            file->shared = true;
            file->shared_lsn = page_lsn(&header);
            return;
        }
        if (file->blocks != NULL && file->blocks[at / block_size] == BLOCK_CHANGED) {
            file->shared = true;
            file->shared_lsn = common_lsn;
            return;
        }
    }
}

static void compare_pages(struct lost_files *lost, uint64_t common_lsn)
{
    for (struct lost_file *file = lost->list; file < lost->list + lost->nr; file++) {
        if (file->id.node == 0)
            file->shared = file->source_size < file->size;
        else if (file->source_size < file->size)
            find_shared_page(lost, file, common_lsn);
        /* Every relation has its first file, so the catalog alone decides about one that is absent. */
        file->explained = !file->shared && !(file->absent && file->segment == 0);
    }
    drop_explained(lost);
}

/* A report names a file as "(PATH)" or "(PATH, block N)". It has room for only a few, but is the only sign of a file
 * that differs by pages of zeroes. */
static bool is_reported(const struct lost_files *lost, const struct lost_file *file)
{
    char whole[PG_PATH_LEN], block[PG_PATH_LEN];

    snprintf(whole, sizeof(whole), "(%s)", file->path);
    snprintf(block, sizeof(block), "(%s,", file->path);
    return strstr(lost->differences, whole) != NULL || strstr(lost->differences, block) != NULL;
}

/* A file that has merely grown on the source continues with a page that is newer than all WAL here. */
static bool find_differing(struct lost_files *lost)
{
    uint64_t common_lsn = lost->fork_lsn != 0 ? lost->fork_lsn : lost_files_own_wal_end(lost);
    uint32_t block_size = lost->control.block_size;

    for (struct lost_file *file = lost->list; file < lost->list + lost->nr; file++) {
        struct page_header header = {0};
        const char *words[] = {"SELECT pg_read_binary_file($1, $2, $3, true)", file->path,
                               NUMBER_TEXT(file->size / block_size * block_size), NUMBER_TEXT(sizeof(header)), NULL};
        result_auto *res = NULL;

        file->differs = is_reported(lost, file);
        if (file->differs || file->id.node == 0 || file->source_size <= file->size)
            continue;
        res = job_query(lost->job, lost->source, words, true);
        if (res == NULL)
            return false;
        if (PQgetlength(res, 0, 0) == sizeof(header))
            memcpy(&header, PQgetvalue(res, 0, 0), sizeof(header));
        file->differs = header.upper != 0 && page_lsn(&header) <= common_lsn;
    }
    return true;
}

/* ---- 3. catalog ---- */

enum {
    COLUMN_RELATION,
    COLUMN_TRUNCATABLE, /* VACUUM shortens only tables, and leaves a count of their rows */
    COLUMN_PAGES,
    COLUMN_VACUUMED,
    COLUMN_ROWS_REMOVED,
};

/* A row for each file, with its relation or NULL. Nothing here waits for a lock on a user's table.
 * NULL if the database cannot be asked. */
static PGresult *name_relations(struct lost_files *lost, const char *database, const struct lost_file *files, size_t nr)
{
    static const char query[] =
        "SELECT c.oid::regclass || format(' in database %I', current_database()),"
        "  c.relkind IN ('r', 't', 'm') AND c.reltuples >= 0, c.relpages, extract(epoch FROM"
        "  greatest(pg_stat_get_last_vacuum_time(c.oid), pg_stat_get_last_autovacuum_time(c.oid)))::bigint,"
        "  pg_stat_get_tuples_deleted(c.oid) + pg_stat_get_tuples_updated(c.oid)"
        " FROM unnest(string_to_array($1, ',')::oid[], string_to_array($2, ',')::oid[])"
        " WITH ORDINALITY f(space, node, n)"
        " LEFT JOIN pg_class c ON" SQL_RELATION_OF_FILE "ORDER BY n";
    buf_auto spaces = {.max = LIST_BYTES_MAX}, nodes = {.max = LIST_BYTES_MAX};
    PGconn *conn = same_text(database, PQdb(lost->source)) ? lost->source : connect_to(lost, database, NO_TIMEOUT);
    PGresult *res = NULL;

    EACH_OF(files, nr, file) {
        buf_printf(&spaces, "%s%" PRIu32, file > files ? "," : "", file->id.tablespace);
        buf_printf(&nodes, "%s%" PRIu32, file > files ? "," : "", file->id.node);
    }
    if (conn != NULL && !spaces.failed && !nodes.failed)
        res = QUERY(lost->job, conn, query, buf_cstr(&spaces), buf_cstr(&nodes));
    if (conn != lost->source)
        PQfinish(conn);
    return res;
}

static void take_relation(const struct lost_files *lost, struct lost_file *file, const PGresult *res, int row)
{
    file->relation = strdup(PQgetvalue(res, row, COLUMN_RELATION));
    file->truncation_fits = same_text(result_text(res, row, COLUMN_TRUNCATABLE), "t") &&
                            result_number(res, row, COLUMN_PAGES) <= first_lacking_block(lost, file);
    file->vacuumed_since = (time_t)result_number(res, row, COLUMN_VACUUMED) >= file->written &&
                           result_number(res, row, COLUMN_ROWS_REMOVED) > 0;
}

/* A former primary's crash recovery writes its files again, perhaps long after the fork. So a file counts as written no
 * later than the fork, which is when the source got the history file of a newer timeline. */
static bool limit_times_to_fork(struct lost_files *lost)
{
    static const char query[] =
        "SELECT floor(extract(epoch FROM min((pg_stat_file('pg_wal/' || name, true)).modification)))"
        " FROM pg_ls_dir('pg_wal', true, false) name"
        " WHERE name ~ '^[0-9A-F]{8}[.]history$'"
        " AND left(name, 8) COLLATE \"C\" > lpad(upper(to_hex($1::int8)), 8, '0')";
    result_auto *res = QUERY(lost->job, lost->source, query, NUMBER_TEXT(control_timeline(&lost->control.control)));
    time_t forked = (time_t)result_number(res, 0, 0);

    for (struct lost_file *file = lost->list; file < lost->list + lost->nr; file++) {
        if (forked != 0 && forked < file->written)
            file->written = forked;
    }
    return res != NULL;
}

/* The files are of one database. An interrupted DROP DATABASE leaves its row, with a connection limit of -2. */
static bool ask_database(struct lost_files *lost, struct lost_file *files, size_t nr)
{
    static const char query[] = "SELECT datname FROM pg_database WHERE datconnlimit <> -2"
                                " AND (oid = $1::oid OR $1::oid = 0 AND datname = current_database())";
    const char *oid = NUMBER_TEXT(files->id.database);
    result_auto *database = QUERY(lost->job, lost->source, query, oid);
    result_auto *relations = NULL;
    bool exists = PQntuples(database) > 0;

    if (database == NULL)
        return false;
    if (exists)
        relations = name_relations(lost, PQgetvalue(database, 0, 0), files, nr);
    if (exists && relations == NULL)
        fprintf(stderr, "cannot read the source's catalog of database %s: %s\n", oid, lost->job->repository.errmsg);
    for (size_t i = 0; i < nr; i++) {
        if (relations == NULL)
            files[i].explained = !exists || !files[i].shared;
        else if (PQgetisnull(relations, (int)i, COLUMN_RELATION))
            files[i].explained = true;
        else
            take_relation(lost, &files[i], relations, (int)i);
    }
    return true;
}

static bool ask_catalogs(struct lost_files *lost)
{
    size_t end = 0;

    for (size_t first = 0; first < lost->nr; first = end) {
        while (end < lost->nr && lost->list[end].id.database == lost->list[first].id.database)
            end++;
        if (!ask_database(lost, &lost->list[first], end - first))
            return false;
    }
    drop_explained(lost);
    return true;
}

bool lost_files_find(struct lost_files *lost)
{
    uint64_t before_lsn, after_lsn;
    bool forked;

    if (!list_own_files(lost) || !source_position(lost, &before_lsn) || !compare_sizes(lost))
        return false;
    if (lost->nr == 0)
        return true;
    qsort(lost->list, lost->nr, sizeof(*lost->list), relation_id_compare);
    if (lost->differences != NULL && !find_differing(lost))
        return false;
    forked = lost->fork_lsn != 0 && lost->fork_lsn <= before_lsn;
    if (forked && !compare_changed_pages(lost))
        return false;
    compare_pages(lost, forked ? lost->fork_lsn : before_lsn);
    if (!limit_times_to_fork(lost) || !ask_catalogs(lost))
        return false;
    if (!source_position(lost, &after_lsn) || !lost_files_read_source_wal(lost, after_lsn))
        return false;
    drop_explained(lost);
    return true;
}
