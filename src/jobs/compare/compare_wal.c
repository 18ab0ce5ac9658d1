/* The job "compare_wal" compares this member's WAL records with the primary's (wal_compare.h). It reads each segment
 * from the primary's pg_wal, or else from the archive. It logs in with SQL, so it can confirm no commit. */

#include "archived_segment.h"
#include "jobs/common/job.h"
#include "jobs/common/query.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_compare.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/json.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <unistd.h>

enum { PIECE_BYTES = 1 << 20, RESTORE_MS = 60000 };

struct primary_wal {
    struct backup_job *job;
    const struct wal_comparison *comparison;
    PGconn *conn; /* NULL if no login may read its files */
    const char *history;
    uint32_t timeline;
    bool failed; /* with the job's message */
};

/* False if the primary lacks the file, or after a failure. */
static bool copy_piece(struct primary_wal *wal, const char *name, uint64_t offset, uint64_t len, int fd)
{
    const char *words[] = {"SELECT pg_read_binary_file('pg_wal/' || $1, $2, $3, true)", name, NUMBER_TEXT(offset),
                           NUMBER_TEXT(len), NULL};
    result_auto *res = job_query(wal->job, wal->conn, words, true);

    wal->failed = res == NULL;
    if (wal->failed || (uint64_t)PQgetlength(res, 0, 0) != len)
        return false;
    wal->failed = pwrite(fd, PQgetvalue(res, 0, 0), len, (off_t)offset) != (ssize_t)len;
    if (wal->failed)
        job_fail(wal->job, "cannot hold a WAL segment in memory: %s", strerror(errno));
    return !wal->failed;
}

static int from_primary(struct primary_wal *wal, const char *name, uint64_t first_lsn)
{
    const struct wal_files *sizes = &wal->comparison->own;
    uint64_t offset = first_lsn % sizes->segment_size;
    uint64_t end = MIN(sizes->segment_size, wal->comparison->until_lsn - (first_lsn - offset));
    int fd = memfd_create("wal", MFD_CLOEXEC);

    end = roundup(end, sizes->block_size);
    for (; offset < end; offset += PIECE_BYTES) {
        if (!copy_piece(wal, name, offset, MIN(PIECE_BYTES, end - offset), fd)) {
            close(fd);
            return -1;
        }
    }
    return fd;
}

static int open_segment(void *ctx, uint64_t segment, uint64_t first_lsn)
{
    struct primary_wal *wal = ctx;
    uint32_t size = wal->comparison->own.segment_size;
    char name[WAL_NAME_LEN];
    int fd = -1;

    wal_name(segment_timeline(wal->history, wal->timeline, segment, size), segment, size, name);
    if (wal->conn != NULL && !wal->failed)
        fd = from_primary(wal, name, first_lsn);
    if (fd < 0 && !wal->failed && job_has_archive(wal->job))
        fd = archived_segment_open(wal->job, name, RESTORE_MS);
    return fd;
}

static json_t *result_of(enum wal_agreement agreement, uint64_t lsn)
{
    return compare_wal_result_json((struct compare_wal_result){.agreement = agreement, .lsn = lsn});
}

static const char end_query[] = "SELECT pg_current_wal_flush_lsn() - '0/0', pg_current_wal_insert_lsn() - '0/0'";

static json_t *result_with_sequel(struct primary_wal *wal, struct wal_comparison *comparison,
                                  struct compare_wal_result result)
{
    result_auto *end = wal->conn != NULL ? QUERY(wal->job, wal->conn, end_query) : NULL;

    if (wal->conn != NULL && end == NULL)
        return NULL;
    comparison->own_lsn = member_count(wal->job->host, "overlap_lsn");
    comparison->until_lsn = end != NULL ? result_number(end, 0, 0) : UINT64_MAX;
    result.sequel = wal_sequel(comparison);
    return wal->failed ? NULL : compare_wal_result_json(result);
}

json_t *job_compare_wal(struct backup_job *job)
{
    static const char test_query[] = "SELECT pg_read_binary_file('PG_VERSION', 0, 0, true)";
    const json_t *in = job->host;
    uint64_t fork_lsn = member_count(in, "fork_lsn"), lsn = 0;
    struct primary_wal wal = {
        .job = job, .history = member_text(in, "history"), .timeline = (uint32_t)member_count(in, "primary_timeline")};
    struct wal_comparison comparison = {.own = {"pg_wal", (uint32_t)member_count(in, "segment_size"),
                                                (uint32_t)member_count(in, "block_size"),
                                                (uint32_t)member_count(in, "timeline")},
                                        .own_lsn = member_count(in, "own_lsn"),
                                        .from_lsn = member_count(in, "from_lsn"),
                                        .until_lsn = fork_lsn != 0 ? fork_lsn : UINT64_MAX,
                                        .open_other = open_segment,
                                        .ctx = &wal};
    enum wal_agreement agreement;
    bool busy = false;

    wal.comparison = &comparison;
    if (chdir(job->data_dir) != 0)
        return job_fail(job, "%s: %s", job->data_dir, strerror(errno));
    wal.conn = job_connect_first(job, json_object_get(in, "logins"), NULL, test_query, &busy);
    if (wal.conn == NULL && busy)
        return NULL;
    if (wal.conn == NULL)
        fprintf(stderr, "cannot read the primary's WAL: %s\n", job->repository.errmsg);
    if (wal.conn != NULL && fork_lsn == 0) {
        result_auto *end = QUERY(job, wal.conn, end_query);

        if (end == NULL)
            return NULL;
        /* The flush position can trail a standby's in a WAL switch, but the insert position cannot. A standby that runs
         * is left to pg_result.ahead, which keeps it running: it may not open again. */
        if (member_flag(in, "stopped") && comparison.own_lsn > result_number(end, 0, 1))
            return result_of(WAL_DIFFERS, result_number(end, 0, 1));
        comparison.until_lsn = result_number(end, 0, 0);
    }
    agreement = wal_compare(&comparison, &lsn);
    if (!wal.failed && agreement != WAL_DIFFERS && member_count(in, "overlap_lsn") != 0)
        return result_with_sequel(&wal, &comparison, (struct compare_wal_result){.agreement = agreement, .lsn = lsn});
    return wal.failed ? NULL : result_of(agreement, lsn);
}
