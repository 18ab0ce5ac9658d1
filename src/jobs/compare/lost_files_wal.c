/* Reads WAL to judge a file that differs on the source of a rewind or base backup (lost_files.h). Our own WAL shows
 * which pages were changed here after the fork, and the source's shows legitimate truncations. The layouts of the
 * records (storage_xlog.h) are the same in PostgreSQL 12 to 19. */

#include "archived_segment.h"
#include "jobs/common/query.h"
#include "lost_files.h"

#include "jobs/common/job.h"
#include "os/clock.h"
#include "os/fs.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_decode.h"
#include "pgdata/wal/wal_end.h"
#include "pgdata/wal/wal_format.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/pgdata/data_facts.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    FETCH_BYTES = 1 << 20, /* the smallest size of a segment */
    ARCHIVE_MS = 120000,   /* for all segments from the archive, since the member rejoins only afterwards */

    XLOG_FPI_FOR_HINT = 0xA0,
    RM_SMGR = 2,
    SMGR_TRUNCATE = 0x20,
    TRUNCATES_MAIN_FORK = 0x01,
    RM_HEAP2 = 9,
};

int relation_id_compare(const void *a, const void *b)
{
    const struct relation_id *x = a, *y = b;

    if (x->database != y->database)
        return x->database < y->database ? -1 : 1;
    return memcmp(x, y, sizeof(*x));
}

/* The listed files of a relation, in turn: `after` is NULL at first. NULL after the last one. */
static struct lost_file *next_file(const struct lost_files *lost, const struct relation_id *id, struct lost_file *after)
{
    struct lost_file *file;

    if (after != NULL) {
        file = after + 1;
        return file < lost->list + lost->nr && relation_id_compare(file, id) == 0 ? file : NULL;
    }
    file = bsearch(id, lost->list, lost->nr, sizeof(*file), relation_id_compare);
    while (file != NULL && file > lost->list && relation_id_compare(file - 1, id) == 0)
        file--;
    return file;
}

uint64_t first_lacking_block(const struct lost_files *lost, const struct lost_file *file)
{
    return (uint64_t)file->segment * lost->control.segment_blocks + file->source_size / lost->control.block_size;
}

/* ---- the WAL here ---- */

/* The first record of a table's new page initializes it. Indexes give no such sign, and can be rebuilt. */
static bool changes_existing_page(const struct wal_record *record, const struct wal_block *block)
{
    if (record->rmgr == RM_HEAP || record->rmgr == RM_HEAP2)
        return !block->will_init;
    return record->rmgr == RM_XLOG && record->info == XLOG_FPI_FOR_HINT;
}

static void note_block(struct lost_files *lost, const struct relation_id *id, uint32_t block, bool existed)
{
    for (struct lost_file *file = next_file(lost, id, NULL); file != NULL; file = next_file(lost, id, file)) {
        uint64_t blocks = file->size / lost->control.block_size;
        uint32_t within = block % lost->control.segment_blocks;

        if (file->segment != block / lost->control.segment_blocks || within >= blocks)
            continue;
        if (file->blocks == NULL)
            file->blocks = calloc(blocks, sizeof(*file->blocks));
        if (file->blocks == NULL)
            lost->no_memory = true;
        else if (file->blocks[within] == BLOCK_UNCHANGED)
            file->blocks[within] = existed ? BLOCK_CHANGED : BLOCK_NEW;
    }
}

/* A record begins with its references to blocks, whose IDs ascend. */
static bool visit_own(void *ctx, const struct wal_record *record)
{
    struct lost_files *lost = ctx;
    struct wal_block block = {0};
    struct reader body;
    int last_id = -1;

    reader_init(&body, record->body, WAL_BODY_LEN);
    while (wal_read_block(&body, lost->job->major, &block) && block.id > last_id) {
        last_id = block.id;
        if (block.main_fork)
            note_block(lost, &block.relation, block.number, changes_existing_page(record, &block));
        if (record->rmgr == RM_XLOG && record->info == XLOG_FPI_FOR_HINT) /* its one image follows at once */
            break;
    }
    return true;
}

static void search_own_wal(const struct lost_files *lost, uint64_t lsn,
                           bool (*visit)(void *ctx, const struct wal_record *record), void *ctx)
{
    const struct pg_control *control = &lost->control.control;
    struct wal_files files = {"pg_wal", control->wal_segment_size, lost->control.wal_block_size,
                              control_timeline(control)};
    struct wal_cursor cursor = {.lsn = lsn, .exact = true};
    enum wal_end_result result = WAL_END_MORE;

    while (result == WAL_END_MORE)
        result = wal_search(&files, control->wal_segment_size, &cursor, visit, ctx);
}

void lost_files_read_own_wal(struct lost_files *lost)
{
    search_own_wal(lost, lost->fork_lsn, visit_own, lost);
}

static bool note_end(void *ctx, const struct wal_record *record)
{
    *(uint64_t *)ctx = record->end;
    return true;
}

uint64_t lost_files_own_wal_end(const struct lost_files *lost)
{
    uint64_t end_lsn = lost->control.control.redo_lsn;

    search_own_wal(lost, end_lsn, note_end, &end_lsn);
    return end_lsn;
}

/* ---- the source's WAL ---- */

struct source_wal {
    struct lost_files *lost;
    PGresult *names; /* of its segments, the newest timeline first */
    uint64_t since_lsn, end_lsn;
    uint64_t archive_until_ms;
    size_t unexplained;
    bool failed;
};

static uint64_t segment_number(const struct source_wal *wal, int row)
{
    uint64_t number = UINT64_MAX;
    uint32_t timeline, size = wal->lost->control.control.wal_segment_size;

    (void)segment_parse(PQgetvalue(wal->names, row, 0), size, &timeline, &number);
    return number;
}

static bool fetch_part(struct source_wal *wal, const char *name, uint64_t offset, int fd)
{
    const char *words[] = {"SELECT pg_read_binary_file('pg_wal/' || $1, $2, $3, true)", name, NUMBER_TEXT(offset),
                           NUMBER_TEXT(FETCH_BYTES), NULL};
    result_auto *res = job_query(wal->lost->job, wal->lost->source, words, true);

    if (res == NULL)
        return false;
    if (PQgetisnull(res, 0, 0))
        wal->lost->wal_gone = true;
    if (write_all(fd, PQgetvalue(res, 0, 0), (size_t)PQgetlength(res, 0, 0)) == 0)
        return true;
    job_fail(wal->lost->job, "cannot hold a WAL segment in memory: %s", strerror(errno));
    return false;
}

/* Returns a descriptor, or -1. */
static int fetch_archived(const struct source_wal *wal, uint64_t number)
{
    static const char query[] =
        "SELECT encode(pg_read_binary_file('pg_wal/' || left($1, 8) || '.history', 0, 1048576, true), 'escape')";
    struct backup_job *job = wal->lost->job;
    const char *newest = result_text(wal->names, 0, 0);
    uint32_t timeline, size = wal->lost->control.control.wal_segment_size;
    uint64_t now_ms = monotonic_ms(), newest_number;
    result_auto *history = NULL;
    char name[WAL_NAME_LEN];

    if (!job_has_archive(job) || now_ms >= wal->archive_until_ms)
        return -1;
    history = QUERY(job, wal->lost->source, query, newest);
    if (history == NULL || !segment_parse(newest, size, &timeline, &newest_number))
        return -1;
    wal_name(segment_timeline(result_text(history, 0, 0), timeline, number, size), number, size, name);
    return archived_segment_open(job, name, wal->archive_until_ms - now_ms);
}

static int fetch_segment(void *ctx, uint64_t number)
{
    struct source_wal *wal = ctx;
    uint64_t size = wal->lost->control.control.wal_segment_size;
    int row = 0, fd;

    if (wal->failed || number * size >= wal->end_lsn)
        return -1;
    while (row < PQntuples(wal->names) && segment_number(wal, row) != number)
        row++;
    if (row == PQntuples(wal->names)) {
        fd = fetch_archived(wal, number);
        if (fd < 0)
            wal->lost->wal_gone = true;
        return fd;
    }
    fd = memfd_create("wal", MFD_CLOEXEC);
    for (uint64_t offset = 0; !wal->failed && offset < size && number * size + offset < wal->end_lsn;
         offset += FETCH_BYTES)
        wal->failed = !fetch_part(wal, PQgetvalue(wal->names, row, 0), offset, fd);
    return fd;
}

static bool visit_source(void *ctx, const struct wal_record *record)
{
    struct source_wal *wal = ctx;
    struct {
        uint32_t blocks;
        struct relation_id id;
        uint32_t forks;
    } truncation;
    struct lost_file *file;

    if (record->rmgr != RM_SMGR || record->info != SMGR_TRUNCATE || record->end <= wal->since_lsn)
        return true;
    memcpy(&truncation, wal_main_data(record), sizeof(truncation));
    if ((truncation.forks & TRUNCATES_MAIN_FORK) == 0)
        return true;
    for (file = next_file(wal->lost, &truncation.id, NULL); file != NULL;
         file = next_file(wal->lost, &truncation.id, file)) {
        bool vanished = file->absent && file->segment == 0; /* no truncation removes a relation's first file */

        if (file->explained || vanished || record->end <= file->shared_lsn ||
            truncation.blocks > first_lacking_block(wal->lost, file))
            continue;
        file->explained = true;
        wal->unexplained--;
    }
    return wal->unexplained > 0;
}

bool lost_files_read_source_wal(struct lost_files *lost, uint64_t end_lsn)
{
    static const char query[] = "SELECT name FROM pg_ls_dir('pg_wal', true, false) name"
                                " WHERE name ~ '^[0-9A-F]{24}$' ORDER BY name COLLATE \"C\" DESC";
    const struct pg_control *control = &lost->control.control;
    struct source_wal wal = {.lost = lost, .since_lsn = control->redo_lsn, .end_lsn = end_lsn};
    struct wal_source source = {control->wal_segment_size, lost->control.wal_block_size, fetch_segment, visit_source,
                                &wal};
    uint64_t wanted, reached, first = UINT64_MAX;

    EACH_OF(lost->list, lost->nr, file)
        wal.unexplained += !file->explained;
    if (wal.unexplained == 0)
        return true;
    if (lost->fork_lsn != 0 && lost->fork_lsn < wal.since_lsn)
        wal.since_lsn = lost->fork_lsn;
    wanted = wal.since_lsn / source.segment_size;
    wal.names = QUERY(lost->job, lost->source, query);
    if (wal.names == NULL)
        return false;
    for (int row = 0; row < PQntuples(wal.names); row++) {
        uint64_t number = segment_number(&wal, row);

        if (number >= wanted && number < first)
            first = number;
    }
    wal.archive_until_ms = monotonic_ms() + ARCHIVE_MS;
    reached = wal_walk(&source, wanted) / source.segment_size;
    if (wanted < first && reached < first && wal.unexplained > 0) { /* the archive has not closed the gap */
        lost->wal_gone = true;
        if (first != UINT64_MAX)
            (void)wal_walk(&source, first);
    }
    PQclear(wal.names);
    return !wal.failed;
}
