/* Compares a test restore with this member's live files, to find pages that the backup lacks. The member has changed
 * since the copy's last WAL record, but a page whose LSN is not past that record must be in the copy too.
 *
 * The backup may have been read from this member, and then lacks what this member has lost. So the other members are
 * asked for the pages and files that both lack. */

#include "proof_pages.h"

#include "copy_private.h"
#include "jobs/common/query.h"
#include "jobs/compare/compare.h"
#include "jobs/compare/relations.h"
#include "os/clock.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/comparison.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/pgdata/pages.h"
#include "pgquorum/pgdata/pgparse.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define ADVICE "run `pgquorum scrub`, and then `pgquorum backup now --full`"

enum { CHUNK = 1 << 20, POLL_MS = 500, WAIT_MS = 30000 }; /* for the member's replay, and for a relation's lock */

struct proof_pages {
    struct backup_job *job;
    struct copy *copy;
    struct catalog member;
    struct controldata control; /* the member's */
    int copy_fd;                /* of its data directory */
    const json_t *left_out;
    uint64_t end_lsn, bytes;
    struct suspects suspects; /* the first page of each file */
    struct suspects zeroes;   /* the member's */
};

/* ---- the member ---- */

/* Waits until the member has replayed as far as the copy. The member must have seen every truncation that the copy has,
 * and its LSNs must be of the same history. */
static bool await_member(struct proof_pages *p)
{
    static const char query[] =
        "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() - '0/0' >= $1"
        " AND EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming' AND received_tli = $2)"
        " ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int = $2 END";
    uint64_t end_ms = monotonic_ms() + WAIT_MS, timeline = member_count(p->job->arguments, "timeline");

    while (monotonic_ms() < end_ms) {
        result_auto *passed = QUERY(p->job, p->member.conn, query, NUMBER_TEXT(p->end_lsn), NUMBER_TEXT(timeline));

        if (passed == NULL || result_flag(passed, 0, 0))
            return passed != NULL;
        poll(NULL, 0, POLL_MS);
    }
    job_fail(p->job, "it has not replayed as far as the copy, or the primary has changed");
    return false;
}

/* Leaves the suspects that are of permanent relations. False if it has found none, but could not ask about all. */
static bool ask_catalog(struct proof_pages *p)
{
    uint64_t end_ms = monotonic_ms() + WAIT_MS;

    while (monotonic_ms() < end_ms) {
        struct suspects named = {0};
        bool copied = true;

        EACH_SUSPECT(&p->suspects, s)
            copied = copied && suspects_add(p->job, &named, *s);
        if (copied && (suspects_keep_permanent(&p->member, p->member.conn, &named) || named.nr > 0)) {
            free(p->suspects.all);
            p->suspects = named;
            return true;
        }
        free(named.all);
        poll(NULL, 0, POLL_MS);
    }
    return false;
}

/* ---- the files ---- */

/* A database that is created or moved by copying its files keeps their old LSNs. A copy that should have had the
 * directory fails in amcheck. PG_VERSION marks the directory in the database's own tablespace. */
static bool directory_is_newer(const struct proof_pages *p, const struct relation_path *file)
{
    int len = (int)(strrchr(file->text, '/') - file->text);
    char path[PG_PATH_LEN];

    snprintf(path, sizeof(path), "%.*s/PG_VERSION", len, file->text);
    if (access(path, F_OK) != 0)
        path[len] = '\0';
    return faccessat(p->copy_fd, path, F_OK, 0) != 0;
}

static bool is_new(const uint8_t *page)
{
    struct page_header header;

    memcpy(&header, page, sizeof(header));
    return header.upper == 0;
}

/* A page of the member that is damaged or being written says nothing about the backup. */
static bool copy_lacks(const struct proof_pages *p, uint8_t *own, const uint8_t *copied, uint32_t block)
{
    size_t size = p->control.block_size;
    struct page_header header;

    memcpy(&header, own, sizeof(header));
    return page_has_contents(&header, size) && page_lsn(&header) <= p->end_lsn && page_is_behind(copied, own, size) &&
           (!p->control.control.checksums || page_is_intact(own, size, block));
}

static bool compare_file(void *ctx, const struct relation_path *file, uint64_t size)
{
    static _Alignas(4096) uint8_t own[CHUNK], copied[CHUNK];
    struct proof_pages *p = ctx;
    size_t page = p->control.block_size;
    fd_auto own_fd = -1;
    fd_auto copied_fd = -1;

    if (file->fork != RELATION_MAIN || size == 0 || member_flag(p->left_out, NUMBER_TEXT(file->database)) ||
        relation_is_unlogged(file))
        return true;
    copied_fd = openat(p->copy_fd, file->text, O_RDONLY | O_CLOEXEC);
    if (copied_fd < 0 && directory_is_newer(p, file))
        return true;
    own_fd = open_uncached(file->text);
    if (own_fd < 0)
        return errno == ENOENT || job_fail(p->job, "cannot read %s: %s", file->text, strerror(errno)) != NULL;
    for (uint64_t at = 0; at < size; at += CHUNK) {
        ssize_t got = pread(own_fd, own, CHUNK, (off_t)at);
        ssize_t has = got > 0 && copied_fd >= 0 ? pread(copied_fd, copied, (size_t)got, (off_t)at) : 0;

        if (got < 0 || has < 0) {
            job_fail(p->job, "cannot read %s: %s", file->text, strerror(errno));
            return false;
        }
        memset(copied + has, 0, (size_t)(got - has));
        for (size_t i = 0; i < (size_t)got / page; i++) {
            uint32_t block = (uint32_t)(at / page + i);

            if (is_new(own + i * page) && !suspects_add_page(p->job, &p->zeroes, file, block))
                return false;
            if (copy_lacks(p, own + i * page, copied + i * page, file->segment * p->control.segment_blocks + block))
                return suspects_add(p->job, &p->suspects, (struct suspect){*file, block, .blocks = 1});
        }
        if (!copy_has_room(p->copy, 0)) /* the member has grown, and needs the copy's room */
            return false;
        p->bytes += (uint64_t)got;
        job_progress("comparing the copy with this member's pages, at %" PRIu64 " GB", p->bytes >> 30);
    }
    return true;
}

/* Lists in p->suspects the pages that the copy lacks. Returns false, with a message, if the comparison fails. */
static bool find_differences(struct proof_pages *p)
{
    struct copy member;

    copy_for_job(p->job, &member);
    if (!copy_control(&member, &p->control) || !await_member(p))
        return false;
    if (p->copy_fd < 0 || p->control.block_size == 0 || chdir(p->job->data_dir) != 0) {
        job_fail(p->job, "cannot read a data directory");
        return false;
    }
    flush_standby(p->job, p->member.conn);
    return relations_walk(p->job, compare_file, p) && (p->suspects.nr == 0 || (ask_catalog(p) && await_member(p)));
}

/* ---- the other members ---- */

/* Whether the copy should have this page or file of another member, and lacks it. */
static bool copy_lacks_too(const void *ctx, const struct suspect *s)
{
    const struct proof_pages *p = ctx;
    struct page_header header = {0};
    fd_auto fd = -1;

    if (s->lsn > p->end_lsn || member_flag(p->left_out, NUMBER_TEXT(s->file.database)))
        return false;
    fd = openat(p->copy_fd, s->file.text, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return !directory_is_newer(p, &s->file);
    return s->blocks != 0 && pread(fd, &header, sizeof(header), (off_t)s->block * p->control.block_size) >= 0 &&
           header.upper == 0;
}

/* A member whose replay is delayed or paused may not have the pages yet. */
static bool has_second_opinion(const struct backup_job *job, const struct comparison *found)
{
    EACH_ITEM(json_object_get(job->host, "others"), member) {
        if (member_flag(member, "follows") && !comparison_left_out(found, member_text(member, "name")))
            return found->error[0] == '\0';
    }
    return false;
}

/* False, with a message, if another member has something that both this member and the copy lack. */
static bool ask_others(const struct proof_pages *p, const char *backup, struct proof_result *result)
{
    json_auto_t *comparison = compare_with_members(p->job, &p->zeroes, &(struct suspect_filter){copy_lacks_too, p});
    struct comparison found = comparison_of(comparison);

    result->cross_checked = result->cross_checked && has_second_opinion(p->job, &found);
    if (found.lacks[0] == '\0')
        return true;
    job_fail(p->job, "the backup %s lacks data, and so does this member: %s; " ADVICE, backup, found.lacks);
    return false;
}

bool proof_compare_pages(struct backup_job *job, struct copy *c, const json_t *plan, const json_t *left_out,
                         struct proof_result *result)
{
    conn_auto *conn = job_connect(job);
    fd_auto copy_fd = open(c->data_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct proof_pages p = {.job = job,
                            .copy = c,
                            .member = {job, job->login, conn, NULL},
                            .copy_fd = copy_fd,
                            .left_out = left_out,
                            .end_lsn = restore_plan_of(plan).end_lsn};
    bool compared = find_differences(&p), differs = p.suspects.nr > 0;
    char what[REASON_LEN];

    result->compared = result->compared && compared;
    result->cross_checked = result->cross_checked && compared;
    if (!compared)
        fprintf(stderr, "the copy was not compared with this member: %s\n", job->repository.errmsg);
    if (differs) {
        suspects_describe(&p.member, &p.suspects, "", what);
        job_fail(job, "the backup %s %s data that this member has: %s; " ADVICE, restore_plan_of(plan).backup,
                 compared ? "lacks" : "may lack", what);
    } else if (compared) {
        differs = !ask_others(&p, restore_plan_of(plan).backup, result);
    }
    free(p.zeroes.all);
    free(p.suspects.all);
    return !differs && !c->lacks_room;
}
