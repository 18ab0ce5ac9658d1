#include "relations.h"

#include "jobs/common/job.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"

#include <assert.h>
#include <errno.h>
#include <fts.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ASKED_MAX = 5000 }; /* files in one session, which DROP DATABASE would wait for */

/* ---- files ---- */

bool relations_walk(struct backup_job *job, bool (*visit)(void *ctx, const struct relation_path *file, uint64_t size),
                    void *ctx)
{
    FTS *tree = fts_open((char *[]){"global", "base", "pg_tblspc", NULL}, FTS_LOGICAL | FTS_NOCHDIR, NULL);
    bool ok = true;

    if (tree == NULL) {
        job_fail(job, "%s", err_text(ERR_NOMEM));
        return false;
    }
    while (ok) {
        const FTSENT *e = fts_read(tree);
        struct relation_path file;
        bool failed;

        if (e == NULL)
            break;
        failed = e->fts_info == FTS_DNR || e->fts_info == FTS_NS || e->fts_info == FTS_ERR;
        if (failed && e->fts_errno != ENOENT && strcmp(e->fts_name, "lost+found") != 0) {
            job_fail(job, "cannot read %s: %s", e->fts_path, strerror(e->fts_errno));
            ok = false;
        } else if (e->fts_info == FTS_F && relation_path_parse(e->fts_path, job->major, &file)) {
            ok = visit(ctx, &file, (uint64_t)e->fts_statp->st_size);
        }
    }
    fts_close(tree);
    return ok;
}

bool relation_is_unlogged(const struct relation_path *file)
{
    char path[PG_PATH_LEN];

    snprintf(path, sizeof(path), "%.*s/%u_init", (int)(strrchr(file->text, '/') - file->text), file->text,
             file->filenode);
    return access(path, F_OK) == 0;
}

/* ---- the list ---- */

bool suspects_add(struct backup_job *job, struct suspects *list, struct suspect suspect)
{
    assert(list->nr <= list->room && (list->all != NULL || list->room == 0));
    if (list->nr == list->room) {
        size_t room = 2 * list->room + 1;
        struct suspect *all = reallocarray(list->all, room, sizeof(*all));

        if (all == NULL) {
            job_fail(job, "%s", err_text(ERR_NOMEM));
            return false;
        }
        list->all = all;
        list->room = room;
    }
    list->all[list->nr++] = suspect;
    return true;
}

bool suspects_add_page(struct backup_job *job, struct suspects *list, const struct relation_path *file, uint32_t block)
{
    struct suspect *last = list->nr > 0 ? &list->all[list->nr - 1] : NULL;

    if (last == NULL || last->block + last->blocks != block || strcmp(last->file.text, file->text) != 0)
        return suspects_add(job, list, (struct suspect){*file, block, .blocks = 1});
    last->blocks++;
    return true;
}

size_t suspects_sweep(struct suspects *list)
{
    size_t kept = 0;

    EACH_SUSPECT(list, s) {
        if (!s->dismissed)
            list->all[kept++] = *s;
    }
    list->nr = kept;
    return kept;
}

/* Orders suspects by database. The user's relations come before the catalogs, since a message has room for only a
 * few. */
static int suspect_order(const void *first, const void *second)
{
    const struct suspect *a = first, *b = second;
    int by_name = strcmp(a->file.text, b->file.text);

    if (a->file.database != b->file.database)
        return a->file.database > b->file.database ? -1 : 1;
    if ((a->file.filenode < FIRST_USER_OID) != (b->file.filenode < FIRST_USER_OID))
        return a->file.filenode < FIRST_USER_OID ? 1 : -1;
    return by_name != 0 ? by_name : (a->block > b->block) - (a->block < b->block);
}

/* ---- the catalogs ---- */

static PGconn *enter(const struct catalog *catalog, const char *database)
{
    PGconn *conn = job_connect_to(catalog->job, catalog->login, database);

    if (conn == NULL && catalog->fallback != NULL && !json_equal(catalog->login, catalog->fallback))
        conn = job_connect_to(catalog->job, catalog->fallback, database);
    return conn;
}

/* Clears `dismissed` for the suspects whose files the catalog names. A drop or a truncation is in the WAL before its
 * own server shows it, but holds an exclusive lock until then. So the locks are read first. */
static bool ask_database(const struct catalog *catalog, const char *name, struct suspects *part)
{
    static const char locks_query[] =
        "SELECT coalesce(array_agg(relation), '{}'), min(relation) < 16384 FROM pg_locks"
        " WHERE locktype = 'relation' AND mode = 'AccessExclusiveLock' AND database IN (0, $1)";
    static const char named_query[] =
        "SELECT n - 1, c.oid = ANY ($3::oid[]) FROM unnest(string_to_array($1, ',')::oid[],"
        " string_to_array($2, ',')::oid[]) WITH ORDINALITY AS f(space, node, n)"
        " JOIN pg_class c ON" SQL_RELATION_OF_FILE;
    struct backup_job *job = catalog->job;
    result_auto *locks = QUERY(job, catalog->conn, locks_query, NUMBER_TEXT(part->all->file.database));
    result_auto *named = NULL;
    conn_auto *conn = NULL;
    buf_auto spaces = {.max = 1 << 20};
    buf_auto nodes = {.max = 1 << 20};
    bool ok = true;

    if (locks == NULL)
        return false;
    if (result_flag(locks, 0, 1)) { /* the login could wait for it */
        job_fail(job, "a catalog is locked");
        return false;
    }
    EACH_SUSPECT(part, s) {
        buf_printf(&spaces, "%s%u", s > part->all ? "," : "", s->file.tablespace);
        buf_printf(&nodes, "%s%u", s > part->all ? "," : "", s->file.filenode);
    }
    if (spaces.failed || nodes.failed) {
        job_fail(job, "%s", err_text(ERR_NOMEM));
        return false;
    }
    conn = enter(catalog, name);
    named = QUERY(job, conn, named_query, buf_cstr(&spaces), buf_cstr(&nodes), result_text(locks, 0, 0));
    for (int row = 0; row < PQntuples(named); row++) {
        uint64_t at = result_number(named, row, 0);

        if (result_flag(named, row, 1)) {
            job_fail(job, "a relation is locked");
            ok = false;
        } else if (at < part->nr) {
            part->all[at].dismissed = false;
        }
    }
    return ok && named != NULL;
}

/* `part` is of one database. DROP DATABASE removes the files before it logs that. */
static bool dismiss_in_database(const struct catalog *catalog, PGconn *primary, struct suspects *part)
{
    static const char query[] =
        "SELECT datname, datallowconn, dattablespace, EXISTS (SELECT FROM pg_locks WHERE classid = d.tableoid"
        " AND objid = d.oid AND mode = 'AccessExclusiveLock') FROM pg_database d WHERE oid = $1 AND datconnlimit <> -2";
    result_auto *database = NULL;
    bool ok = true;

    EACH_SUSPECT(part, s)
        s->dismissed = true;
    if (part->all->file.database == 0)
        return ask_database(catalog, NULL, part);
    database = QUERY(catalog->job, primary, query, NUMBER_TEXT(part->all->file.database));
    if (PQntuples(database) == 0)
        return database != NULL;
    if (result_flag(database, 0, 3)) {
        job_fail(catalog->job, "a database is being dropped or moved");
        return false;
    }
    if (result_flag(database, 0, 1))
        return ask_database(catalog, result_text(database, 0, 0), part);
    EACH_SUSPECT(part, s) { /* as in template0, whose files are those of initdb */
        s->dismissed =
            s->file.filenode >= FIRST_USER_OID || s->file.tablespace != result_number(database, 0, 2) || s->empty;
        if (s->dismissed && !s->empty) {
            job_fail(catalog->job, "the database of %s allows no connections", s->file.text);
            ok = false;
        }
    }
    return ok;
}

bool suspects_keep_permanent(const struct catalog *catalog, PGconn *primary, struct suspects *list)
{
    size_t at = 0;
    bool ok = true;

    if (list->nr > 0)
        qsort(list->all, list->nr, sizeof(*list->all), suspect_order);
    while (at < list->nr) {
        struct suspects part = {.all = list->all + at};
        bool has_pages = false; /* each dropped relation leaves an empty file for a while */

        while (at < list->nr && part.nr < ASKED_MAX && list->all[at].file.database == part.all->file.database) {
            has_pages = has_pages || !list->all[at].empty;
            part.nr++;
            at++;
        }
        if (!dismiss_in_database(catalog, primary, &part) && has_pages)
            ok = false;
    }
    suspects_sweep(list);
    return ok;
}

/* A TOAST table or an index is named after its table. */
static void describe(const struct catalog *catalog, const struct suspect *s, struct buf *out)
{
    static const char query[] =
        "SELECT format(CASE WHEN i.indrelid IS NOT NULL THEN 'index %1$s of table %2$s' WHEN t.oid IS NOT NULL"
        " THEN 'TOAST data of table %2$s' ELSE 'table %2$s' END, r, coalesce(t.oid, i.indrelid, r)::regclass)"
        " FROM pg_filenode_relation($1, $2) AS r LEFT JOIN pg_index i ON i.indexrelid = r"
        " LEFT JOIN pg_class t ON t.reltoastrelid = coalesce(i.indrelid, r) WHERE r IS NOT NULL";
    struct backup_job *job = catalog->job;
    result_auto *database =
        QUERY(job, catalog->conn, "SELECT datname FROM pg_database WHERE oid = $1", NUMBER_TEXT(s->file.database));
    const char *name = result_text(database, 0, 0);
    conn_auto *conn = name[0] != '\0' ? enter(catalog, name) : NULL;
    result_auto *relation = QUERY(job, s->file.database == 0 ? catalog->conn : conn, query,
                                  NUMBER_TEXT(s->file.tablespace), NUMBER_TEXT(s->file.filenode));

    buf_printf(out, "%s%s%s (%s", PQntuples(relation) > 0 ? result_text(relation, 0, 0) : "a file",
               name[0] != '\0' ? " in database " : "", name, s->file.text);
    if (s->blocks != 0)
        buf_printf(out, ", block %u", s->block);
    buf_printf(out, ")");
}

void suspects_describe(const struct catalog *catalog, const struct suspects *list, const char *prefix,
                       char ret[REASON_LEN])
{
    buf_auto text = {.max = 1 << 16};

    EACH_SUSPECT(list, s) {
        if (text.len >= REASON_LEN || (s > list->all && strcmp(s->file.text, s[-1].file.text) == 0))
            continue;
        buf_printf(&text, "%s", s > list->all ? ", " : prefix);
        describe(catalog, s, &text);
    }
    if (snprintf(ret, REASON_LEN, "%s", buf_cstr(&text)) >= REASON_LEN)
        memcpy(ret + REASON_LEN - sizeof("..."), "...", sizeof("..."));
    for (char *at = ret; *at != '\0'; at++) { /* any user may name a table, and terminals show this */
        if ((unsigned char)*at < ' ')
            *at = ' ';
    }
    utf8_sanitize(ret, strlen(ret));
}
