/* Finds files and pages that this member has lost, by comparing it with the other members. Checksums cannot show a
 * missing file or a zeroed page.
 *
 * Both servers keep running, so most differences are only a matter of time. Each step dismisses some (S94):
 *
 *   1. List what the other member has beyond our files. Add our pages of zeroes, or a sample of them.
 *   2. In each such range, find a page that has contents there, and is old enough to be on our disk.
 *   3. Its catalog must name the file as that of a permanent relation.
 *   4. Both replay all present WAL, so we have seen the relation's creation. The page must still be missing.
 *   5. Both replay again, so the other has seen any drop or truncation that we have. Repeat 3. The page must be
 *      unchanged there.
 *   6. Look for those pages on the remaining members. If they lack them too, the longer copy may be the wrong one.
 *
 * The other member is read through SQL, with the rights of the rewind role. */

#include "compare.h"

#include "jobs/common/job.h"
#include "jobs/common/query.h"
#include "os/clock.h"
#include "pgquorum/agent/policy/comparison.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/pgdata/pages.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    HEADERS_MAX = 1024, /* in one query */
    PAGE_MAX = 32768,
    LOGGED_MAX = 1000,
    RECENT_S = 3 * COMPARISON_EVERY_MS / 1000,
    ATTEMPTS = 3,
    NICE = 10,
    POLL_MS = 100,
    RETRY_MS = 1000,
    REPLAY_MS = 30000
}; /* an idle primary can take 15 seconds to send its last record */

struct pair {
    struct backup_job *job;
    const json_t *self, *member; /* as the agent describes them: "name", "login", "leads", "follows" */
    const struct suspects *zeroes;
    const struct suspect_filter *filter; /* NULL none */
    PGconn *own, *leader;
    struct catalog other;
    uint32_t page_size;
    uint64_t replayed_lsn, flushed_lsn;  /* up to which our files' sizes, and their pages, are current */
    char confirmed_lsn[NUMBER_TEXT_LEN]; /* the leader's position that both have last caught up with */
    struct suspects suspects;
    bool differs;  /* some suspects were left after step 2 */
    bool in_doubt; /* a suspect was dismissed without an explanation; the job has the message */
};

static void report(const struct pair *p)
{
    job_progress("comparing its files with those of %s", member_text(p->member, "name"));
}

/* ---- our own files ---- */

int open_uncached(const char *file)
{
    int fd = open(file, O_RDONLY | O_DIRECT | O_CLOEXEC);

    if (fd >= 0 || errno != EINVAL)
        return fd;
    fd = open(file, O_RDONLY | O_CLOEXEC);
    if (fd >= 0)
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    return fd;
}

static bool counts(const struct pair *p, const struct suspect *s)
{
    return p->filter == NULL || p->filter->counts(p->filter->ctx, s);
}

/* A page that cannot be read is damaged, which is the scrub's matter. */
static bool is_missing(const struct pair *p, const struct suspect *s)
{
    static _Alignas(4096) uint8_t page[PAGE_MAX];
    fd_auto fd = open_uncached(s->file.text);
    ssize_t got;

    if ((fd < 0 && errno != ENOENT) || !counts(p, s))
        return false;
    if (fd < 0 || s->blocks == 0)
        return fd < 0;
    got = pread(fd, page, p->page_size, (off_t)s->block * p->page_size);
    if (got < (ssize_t)p->page_size)
        return got >= 0;
    return s->lsn <= p->flushed_lsn && page[0] == 0 && memcmp(page, page + 1, p->page_size - 1) == 0;
}

static bool read_positions(struct pair *p)
{
    result_auto *own = QUERY(p->job, p->own,
                             "SELECT current_setting('block_size'), redo_lsn - '0/0', CASE WHEN pg_is_in_recovery()"
                             " THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END - '0/0'"
                             " FROM pg_control_checkpoint()");

    p->page_size = (uint32_t)result_number(own, 0, 0);
    p->flushed_lsn = result_number(own, 0, 1);
    p->replayed_lsn = result_number(own, 0, 2);
    return p->page_size != 0 && p->page_size <= PAGE_MAX;
}

void flush_standby(struct backup_job *job, PGconn *conn)
{
    result_auto *may = QUERY(job, conn, "SELECT pg_is_in_recovery() AND current_setting('is_superuser')::bool");

    if (result_flag(may, 0, 0))
        PQclear(QUERY(job, conn, "CHECKPOINT"));
}

/* ---- step 1 ---- */

/* When replay writes to a file that is lost or short, it fills the gap with zeroes, and the size is right again. Read
 * the first page, and others at doubling distances from the end. */
static bool sample_zeroes(struct pair *p, const struct relation_path *file, uint32_t blocks)
{
    fd_auto fd = open(file->text, O_RDONLY | O_CLOEXEC);
    uint32_t block = blocks;

    if (fd < 0 || relation_is_unlogged(file))
        return true;
    report(p);
    (void)posix_fadvise(fd, 0, 0, POSIX_FADV_RANDOM);
    for (uint64_t distance = 1; block > 0; distance *= 2) {
        struct page_header header;

        block = distance < blocks ? blocks - (uint32_t)distance : 0;
        if (pread(fd, &header, sizeof(header), (off_t)block * p->page_size) == sizeof(header) && header.upper == 0 &&
            !suspects_add(p->job, &p->suspects, (struct suspect){*file, block, .blocks = 1}))
            return false;
    }
    return true;
}

static bool compare_size(struct pair *p, const char *path, uint64_t other_size)
{
    uint32_t other_blocks = (uint32_t)(other_size / p->page_size);
    struct suspect s = {.empty = other_blocks == 0};
    struct stat own;
    bool exists;

    if (!relation_path_parse(path, p->job->major, &s.file) || s.file.fork != RELATION_MAIN)
        return true;
    exists = stat(path, &own) == 0;
    if (!exists && errno != ENOENT) {
        job_fail(p->job, "cannot read %s: %s", path, strerror(errno));
        return false;
    }
    if (exists || s.file.segment != 0) { /* only a relation's first file must exist even without contents */
        s.block = exists ? (uint32_t)(own.st_size / p->page_size) : 0;
        if (p->zeroes == NULL && s.block > 0 && own.st_ctime + RECENT_S > time(NULL) &&
            !sample_zeroes(p, &s.file, MIN(s.block, other_blocks)))
            return false;
        if (s.block >= other_blocks)
            return true;
        s.blocks = other_blocks - s.block;
    }
    if (relation_is_unlogged(&s.file) || (s.blocks == 0 && !counts(p, &s)))
        return true;
    return suspects_add(p->job, &p->suspects, s);
}

static bool list_suspects(struct pair *p)
{
    static const char directories_query[] =
        "WITH spaces AS MATERIALIZED (SELECT 'pg_tblspc/' || s || '/PG_' || $1 || '_' || catalog_version_no AS path"
        "  FROM pg_ls_dir('pg_tblspc', true, false) s, pg_control_system() WHERE s ~ '^[0-9]+$'"
        "  UNION ALL SELECT 'base')"
        " SELECT path || '/' || d FROM spaces, pg_ls_dir(path, true, false) d WHERE d ~ '^[0-9]+$'"
        " UNION ALL SELECT 'global'";
    static const char files_query[] = "SELECT $1 || '/' || f, (pg_stat_file($1 || '/' || f, true)).size"
                                      " FROM pg_ls_dir($1, true, false) f WHERE ltrim(f, '0123456789.') = ''";
    result_auto *directories = QUERY(p->job, p->other.conn, directories_query, NUMBER_TEXT(p->job->major));
    bool ok = directories != NULL;

    for (int d = 0; ok && d < PQntuples(directories); d++) {
        result_auto *files = QUERY(p->job, p->other.conn, files_query, result_text(directories, d, 0));

        report(p);
        ok = files != NULL;
        for (int f = 0; ok && f < PQntuples(files); f++)
            ok = PQgetisnull(files, f, 1) || compare_size(p, result_text(files, f, 0), result_number(files, f, 1));
    }
    if (p->zeroes == NULL)
        return ok;
    for (size_t i = 0; ok && i < p->zeroes->nr; i++)
        ok = relation_is_unlogged(&p->zeroes->all[i].file) || suspects_add(p->job, &p->suspects, p->zeroes->all[i]);
    return ok;
}

/* ---- step 2 ---- */

/* The other member's headers of these blocks. Those that it lacks are zeroes. */
static bool read_headers(struct pair *p, const char *file, uint32_t first, uint32_t nr, struct page_header *ret)
{
    static const char query[] = "SELECT pg_read_binary_file($1, ($2::int8 + n) * $3::int8, $4, true)"
                                " FROM generate_series(0, $5::int - 1) n ORDER BY n";
    result_auto *headers = QUERY(p->job, p->other.conn, query, file, NUMBER_TEXT(first), NUMBER_TEXT(p->page_size),
                                 NUMBER_TEXT(sizeof(*ret)), NUMBER_TEXT(nr));

    report(p);
    for (uint32_t i = 0; i < nr; i++) {
        size_t len = 0;
        uint8_t *bytes = PQunescapeBytea((const uint8_t *)result_text(headers, (int)i, 0), &len);

        ret[i] = (struct page_header){0};
        if (bytes != NULL && len == sizeof(*ret))
            memcpy(&ret[i], bytes, len);
        PQfreemem(bytes);
    }
    return headers != NULL;
}

/* Narrows the range to its first page that we should have, or dismisses it. Outside a scrub only its beginning is
 * read, since a standby that lags behind a bulk load would read all of that. */
static bool narrow(struct pair *p, struct suspect *s)
{
    uint32_t end = s->block + (p->zeroes != NULL ? s->blocks : MIN(s->blocks, HEADERS_MAX));
    struct page_header headers[HEADERS_MAX];

    s->blocks = 1;
    for (uint32_t first = s->block; first < end; first += HEADERS_MAX) {
        uint32_t nr = MIN(end - first, HEADERS_MAX);

        if (!read_headers(p, s->file.text, first, nr, headers))
            return false;
        for (uint32_t i = 0; i < nr; i++) {
            s->block = first + i;
            s->lsn = page_lsn(&headers[i]);
            if (page_has_contents(&headers[i], p->page_size) && s->lsn <= p->replayed_lsn && is_missing(p, s))
                return true;
        }
    }
    s->dismissed = true;
    return true;
}

/* ---- steps 3 to 5 ---- */

static bool await_replay(struct pair *p, const json_t *member, PGconn *conn, const char *lsn)
{
    static const char query[] = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() - '0/0' >= $1"
                                " ELSE $2 END";
    uint64_t end_ms = monotonic_ms() + REPLAY_MS;

    while (member_flag(member, "follows") && monotonic_ms() < end_ms) {
        result_auto *passed = QUERY(p->job, conn, query, lsn, member_flag(member, "leads") ? "true" : "false");

        if (passed == NULL || result_flag(passed, 0, 0))
            return passed != NULL;
        report(p);
        poll(NULL, 0, POLL_MS);
    }
    job_fail(p->job, "%s has not replayed the primary's WAL", member_text(member, "name"));
    return false;
}

/* Only the leader's position is beyond every change to either member's files: a standby shows a record as replayed
 * after its effect. At the start of a page, the insert position skips a header of up to 40 bytes. */
static bool both_catch_up(struct pair *p)
{
    static const char query[] =
        "SELECT CASE WHEN n % page <= 40 THEN n - n % page ELSE n END FROM (SELECT CASE WHEN pg_is_in_recovery()"
        " THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) ELSE pg_current_wal_insert_lsn() END"
        " - '0/0', current_setting('wal_block_size')::int) AS wal(n, page)";
    result_auto *end = QUERY(p->job, p->leader, query);

    number_parameter(result_number(end, 0, 0), p->confirmed_lsn);
    return end != NULL && await_replay(p, p->self, p->own, p->confirmed_lsn) &&
           await_replay(p, p->member, p->other.conn, p->confirmed_lsn);
}

static void keep_permanent(struct pair *p)
{
    if (!suspects_keep_permanent(&p->other, p->leader, &p->suspects))
        p->in_doubt = true;
}

/* A page that has changed stood for a whole range, which must then be searched again. */
static bool keep_unchanged(struct pair *p)
{
    EACH_SUSPECT(&p->suspects, s) {
        struct page_header header;

        s->dismissed = !is_missing(p, s);
        if (s->blocks == 0)
            continue;
        if (!read_headers(p, s->file.text, s->block, 1, &header))
            return false;
        if (s->dismissed || !page_has_contents(&header, p->page_size) || page_lsn(&header) != s->lsn) {
            job_fail(p->job, "%s has changed meanwhile", s->file.text);
            s->dismissed = true;
            p->in_doubt = true;
        }
    }
    suspects_sweep(&p->suspects);
    return true;
}

static bool confirm(struct pair *p)
{
    const json_t *leader = json_object_get(p->job->host, "leader");

    if (leader == NULL) {
        job_fail(p->job, "there is no primary");
        return false;
    }
    p->leader = job_connect_to(p->job, leader, NULL);
    keep_permanent(p);
    for (unsigned step = 4; step <= 5 && p->suspects.nr > 0; step++) {
        if (!both_catch_up(p))
            return false;
        keep_permanent(p);
        if (!keep_unchanged(p))
            return false;
    }
    return true;
}

/* ---- step 6 ---- */

/* The counterpart of is_missing() for a member that has replayed as much as this one. */
static enum thirds ask_about_page(const struct pair *p, PGconn *conn, const struct suspect *s)
{
    static const char query[] =
        "SELECT header IS NOT NULL, length(header) > 0, ltrim(encode(header, 'hex'), '0') <> '', redo_lsn - '0/0' >= $4"
        " FROM pg_read_binary_file($1, $2, $3, true) header, pg_control_checkpoint()";
    enum { EXISTS, REACHES_PAGE, IS_WRITTEN, IS_FLUSHED };
    result_auto *page = QUERY(p->job, conn, query, s->file.text, NUMBER_TEXT((uint64_t)s->block * p->page_size),
                              NUMBER_TEXT(sizeof(struct page_header)), NUMBER_TEXT(s->lsn));

    if (page == NULL)
        return THIRDS_UNKNOWN;
    if (result_flag(page, 0, s->blocks == 0 ? EXISTS : IS_WRITTEN))
        return THIRDS_HAVE;
    return !result_flag(page, 0, REACHES_PAGE) || result_flag(page, 0, IS_FLUSHED) ? THIRDS_LACK : THIRDS_UNKNOWN;
}

static enum thirds ask_third(struct pair *p, const json_t *member)
{
    const json_t *login = json_object_get(member, "login");
    conn_auto *conn = login != NULL ? job_connect_to(p->job, login, NULL) : NULL;
    enum thirds answer = THIRDS_LACK;

    assert(p->suspects.nr > 0);
    if (conn == NULL || !await_replay(p, member, conn, p->confirmed_lsn))
        return THIRDS_UNKNOWN;
    for (size_t i = 0; answer == THIRDS_LACK && i < MIN(p->suspects.nr, HEADERS_MAX); i++) {
        report(p);
        answer = ask_about_page(p, conn, &p->suspects.all[i]);
    }
    return answer;
}

static enum thirds ask_thirds(struct pair *p)
{
    enum thirds all = THIRDS_UNKNOWN;

    EACH_ITEM(json_object_get(p->job->host, "others"), member) {
        enum thirds answer = member != p->member ? ask_third(p, member) : THIRDS_UNKNOWN;

        if (answer == THIRDS_HAVE)
            return THIRDS_HAVE;
        if (answer == THIRDS_LACK)
            all = THIRDS_LACK;
    }
    return all;
}

/* ---- all members ---- */

/* Runs steps 1 to 5. On success, the suspects that are left are confirmed. */
static bool find_missing(struct pair *p)
{
    if (p->zeroes != NULL) {
        flush_standby(p->job, p->own);
        flush_standby(p->job, p->other.conn);
    }
    if (!read_positions(p) || !list_suspects(p))
        return false;
    EACH_SUSPECT(&p->suspects, s) {
        if (s->blocks != 0 && !narrow(p, s))
            return false;
    }
    p->differs = suspects_sweep(&p->suspects) > 0;
    if (p->differs && !confirm(p))
        return false;
    return p->suspects.nr > 0 || !p->in_doubt;
}

/* Only a scrub logs each file, since the other comparison is repeated every few minutes. */
static void describe_missing(const struct pair *p, char ret[REASON_LEN])
{
    const char *name = member_text(p->member, "name");
    char prefix[REASON_LEN];

    for (size_t i = 0; p->zeroes != NULL && i < MIN(p->suspects.nr, LOGGED_MAX); i++) {
        fprintf(stderr, "%s lacks pages that %s has, from block %u\n", p->suspects.all[i].file.text, name,
                p->suspects.all[i].block);
    }
    snprintf(prefix, sizeof(prefix), "%s has more of ", name);
    suspects_describe(&p->other, &p->suspects, prefix, ret);
}

/* Compares with one member; returns false, with a message, if there is no verdict. `lacks` and *ret_thirds are written
 * only if something is missing. *ret_open is set if a difference was seen that no delayed or paused replay can
 * explain. */
static bool compare_with(struct backup_job *job, const json_t *member, const struct suspects *zeroes,
                         const struct suspect_filter *filter, char lacks[REASON_LEN], uint64_t *ret_thirds,
                         bool *ret_open)
{
    const json_t *self = json_object_get(job->host, "self"), *login = json_object_get(member, "login");
    bool ok = false;

    if (login == NULL) {
        job_fail(job, "its PostgreSQL does not run");
        return false;
    }
    for (unsigned attempt = 0; !ok && attempt < (zeroes != NULL ? ATTEMPTS : 1); attempt++) {
        struct pair p = {.job = job, .self = self, .member = member, .zeroes = zeroes, .filter = filter};

        poll(NULL, 0, attempt > 0 ? RETRY_MS : 0);
        report(&p);
        p.own = job_connect_to(job, json_object_get(self, "login"), NULL);
        p.other = (struct catalog){job, login, job_connect_to(job, login, NULL), json_given(member, "superuser")};
        ok = find_missing(&p);
        *ret_open = p.differs && member_flag(self, "follows") && member_flag(member, "follows");
        if (ok && p.suspects.nr > 0) {
            describe_missing(&p, lacks);
            *ret_thirds = ask_thirds(&p);
        }
        PQfinish(p.own);
        PQfinish(p.other.conn);
        PQfinish(p.leader);
        free(p.suspects.all);
    }
    return ok;
}

json_t *compare_with_members(struct backup_job *job, const struct suspects *zeroes, const struct suspect_filter *filter)
{
    const json_t *others = json_object_get(job->host, "others");
    json_auto_t *uncompared = json_array();
    char lacks[REASON_LEN] = "", error[REASON_LEN] = "";
    struct comparison result = {.holder = "", .lacks = lacks, .alone = others != NULL && json_array_size(others) == 0};

    EACH_ITEM(others, member) {
        const char *name = member_text(member, "name");
        bool left_open = false;

        if (!compare_with(job, member, zeroes, filter, lacks, &result.thirds, &left_open)) {
            json_array_append_new(uncompared, json_string(name));
            job_fail(job, "cannot compare the files with those of %s: %s", name, job->repository.errmsg);
            if (zeroes == NULL || left_open)
                snprintf(error, sizeof(error), "%.*s", REASON_LEN - 1, job->repository.errmsg);
            if (zeroes != NULL)
                fprintf(stderr, "%s\n", job->repository.errmsg);
        } else if (lacks[0] != '\0') {
            result.holder = name;
            break;
        }
    }
    result.failed = !result.alone && json_array_size(uncompared) == json_array_size(others);
    if (!result.failed && json_array_size(uncompared) > 0)
        result.uncompared = uncompared;
    utf8_sanitize(error, strlen(error));
    result.error = error;
    result.ended_us = realtime_us();
    return comparison_json(result);
}

json_t *job_compare(struct backup_job *job)
{
    (void)setpriority(PRIO_PROCESS, 0, NICE);
    if (chdir(job->data_dir) != 0)
        return job_fail(job, "cannot read %s: %s", job->data_dir, strerror(errno));
    return compare_with_members(job, NULL, NULL);
}
