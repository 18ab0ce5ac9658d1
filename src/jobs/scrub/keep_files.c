/* Before an automatic rewind or base backup: copies the files that its source has lost (lost_files.h) to a directory
 * beside the data directory, which only the operator removes (S97). They are copied, not linked, since pg_rewind and
 * some replica methods change files in place. Before a `reinit` during a reported difference, it copies all files that
 * differ (S147).
 *
 * The result is empty if the operation may go on. Otherwise "no_login" or "no_room" says why the files are not kept. */

#include "keep_files.h"
#include "jobs/backup/copy_private.h"
#include "jobs/common/job.h"
#include "jobs/compare/lost_files.h"

#include "os/fs.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/pgdata/pages.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { SPARE_BYTES = 64 << 20 }; /* for the WAL that follows */

/* Only the source's WAL proves a truncation. A table can lose its end and be vacuumed afterwards, so without that WAL
 * the file is kept whatever the statistics say. They only decide whether it is worth an alarm. */
static enum text_code judge_loss(const struct lost_files *lost, const struct lost_file *file)
{
    if (file->explained)
        return CODE_LOSS_UNLIKELY;
    if (file->relation == NULL || lost->differences != NULL) /* the operator has taken the source for right */
        return CODE_LOSS_POSSIBLE;
    if (!lost->wal_gone || (file->absent && file->segment == 0) || !file->truncation_fits)
        return CODE_LOSS_CERTAIN;
    return file->vacuumed_since ? CODE_LOSS_UNLIKELY : CODE_LOSS_POSSIBLE;
}

static enum text_code describe(const struct lost_files *lost, char ret[REASON_LEN])
{
    const char *source = member_text(lost->job->host, "source"), *example;
    const struct lost_file *worst = lost->list;
    enum text_code loss;

    EACH_OF(lost->list, lost->nr, file) {
        if (judge_loss(lost, file) > judge_loss(lost, worst))
            worst = file;
    }
    loss = judge_loss(lost, worst);
    example = worst->relation != NULL ? worst->relation : worst->path;
    if (worst->explained) {
        snprintf(ret, REASON_LEN, KEPT_NOTE_NO_LOSS "%zu file(s) that differed from those of %s, such as %.140s",
                 lost->nr, source, example);
    } else if (loss == CODE_LOSS_UNLIKELY) {
        snprintf(ret, REASON_LEN, KEPT_NOTE_LOSS_UNLIKELY "has shortened %zu file(s) on %s, such as %.140s", lost->nr,
                 source, example);
    } else {
        snprintf(ret, REASON_LEN, "%s%s has lost pages of %zu file(s), such as %.140s",
                 loss == CODE_LOSS_POSSIBLE ? KEPT_NOTE_LOSS_POSSIBLE : "", source, lost->nr, example);
    }
    utf8_printable(ret);
    return loss;
}

static void directory_path(const struct backup_job *job, uint64_t lsn, char ret[PG_PATH_LEN])
{
    text_append(neighbour_path(ret, job->data_dir, NEIGHBOUR_FILES), PG_PATH_LEN, "%" PRIX64, lsn);
}

/* Creates the directories of `path` from the one that ends at `offset` on. False with errno. */
static bool make_parents(char *path, size_t offset)
{
    bool ok = true;

    for (char *slash = strchr(path + offset, '/'); ok && slash != NULL; slash = strchr(slash + 1, '/')) {
        *slash = '\0';
        if (mkdir(path, 0700) == 0)
            errno = sync_parent(path);
        ok = errno == 0 || errno == EEXIST;
        *slash = '/';
    }
    return ok;
}

/* The copy gets its name only when it is whole. Returns 0 or an errno value. */
static int keep_file(const char *directory, const struct lost_file *file)
{
    char path[PG_PATH_LEN], partial[PG_PATH_LEN], line[2 * PG_PATH_LEN];

    if (has_file(directory, file->path))
        return 0;
    if (path_join(path, directory, file->path)[0] == '\0')
        return ENAMETOOLONG;
    path_join(partial, directory, "partial");
    if (!make_parents(path, strlen(directory)) || !file_copy(file->path, partial, O_TRUNC) ||
        rename(partial, path) != 0) {
        int error = errno != 0 ? errno : EIO;

        (void)unlink(partial);
        return error;
    }
    snprintf(line, sizeof(line), "kept %s (%s): ", path, file->relation != NULL ? file->relation : "unknown relation");
    if (file->explained) {
        text_append(line, sizeof(line), "it differs from the source's");
    } else {
        text_append(line, sizeof(line), "the source lacks the page at byte %" PRIu64 " of %" PRIu64, file->source_size,
                    file->size);
    }
    fprintf(stderr, "%s\n", utf8_printable(line));
    return sync_parent(path);
}

/* Returns 0 or an errno value. */
static int keep_all(const struct lost_files *lost, const char *note, uint64_t *ret_bytes)
{
    char directory[PG_PATH_LEN];
    int error = 0;

    /* A repeated attempt finds what the one before it has copied. */
    directory_path(lost->job, lost->fork_lsn != 0 ? lost->fork_lsn : lost->control.control.redo_lsn, directory);
    *ret_bytes = 0;
    EACH_OF(lost->list, lost->nr, file) {
        if (!has_file(directory, file->path))
            *ret_bytes += file->size;
    }
    if (*ret_bytes > 0 && !disk_has_room("..", *ret_bytes + SPARE_BYTES))
        return ENOSPC;
    for (size_t i = 0; error == 0 && i < lost->nr; i++)
        error = keep_file(directory, &lost->list[i]);
    if (error == 0) /* the directory is reported without its note, too */
        (void)kept_write_note(&(struct job){0}, directory, note);
    return error;
}

json_t *job_keep_files(struct backup_job *job)
{
    static struct lost_files lost;
    struct keep_files_result result = {0};
    char note[REASON_LEN], refusal[2 * REASON_LEN];
    enum text_code loss;
    uint64_t bytes;
    struct copy own;
    int error;

    lost = (struct lost_files){.job = job,
                               .logins = json_object_get(job->host, "logins"),
                               .differences = json_string_value(json_object_get(job->host, "differences")),
                               .fork_lsn = member_count(job->host, "fork_lsn")};
    copy_for_job(job, &own);
    if (!copy_control(&own, &lost.control))
        return NULL;
    if (lost.control.block_size == 0 || lost.control.segment_blocks == 0 || chdir(job->data_dir) != 0)
        return job_fail(job, "cannot read %s", job->data_dir);
    if (!lost_files_connect(&lost)) {
        result.no_login = utf8_printable(job->repository.errmsg);
        return lost.busy ? NULL : keep_files_result_json(result);
    }
    if (!lost_files_find(&lost))
        return NULL;
    PQfinish(lost.source);
    if (lost.nr == 0)
        return json_object();

    loss = describe(&lost, note);
    error = keep_all(&lost, note, &bytes);
    if (error == 0)
        return json_object();
    snprintf(refusal, sizeof(refusal), "cannot keep %" PRIu64 " MB beside the data directory (%s)", (bytes >> 20) + 1,
             strerror(error));
    if (lost.differences == NULL)
        text_append(refusal, sizeof(refusal), ", and %s", note);
    refusal[REASON_LEN - 1] = '\0';
    result.no_room = utf8_printable(refusal);
    result.certain = loss == CODE_LOSS_CERTAIN;
    return keep_files_result_json(result);
}

/* ---- after the base backup ---- */

size_t zeroes_with_old_contents(struct suspects *zeroes, const char *old_dir, uint32_t block_size)
{
    char path[PG_PATH_LEN];

    EACH_SUSPECT(zeroes, s) {
        s->dismissed = true;
        if (relation_is_unlogged(&s->file))
            continue;
        path_join(path, old_dir, s->file.text);
        for (uint32_t block = s->block; s->dismissed && block < s->block + s->blocks; block++) {
            off_t offset = (off_t)block * block_size;
            struct page_header old, own;

            if (file_read_at(path, offset, &old, sizeof(old)) && page_has_contents(&old, block_size) &&
                file_read_at(s->file.text, offset, &own, sizeof(own)))
                s->dismissed = own.upper != 0;
        }
    }
    return suspects_sweep(zeroes);
}

/* The loss is not certain: a table that was truncated and has grown again can have new pages there. */
bool keep_zeroed_files(struct backup_job *job, const struct suspects *zeroes, const char *old_dir, uint64_t lsn)
{
    char directory[PG_PATH_LEN], from[PG_PATH_LEN], to[PG_PATH_LEN], note[REASON_LEN];
    conn_auto *conn = job_connect(job);

    directory_path(job, lsn, directory);
    suspects_describe(&(struct catalog){job, job->login, conn, NULL}, zeroes,
                      KEPT_NOTE_LOSS_POSSIBLE "the source of its base backup has lost pages, which are zeroes in ",
                      note);
    EACH_SUSPECT(zeroes, s) {
        int error = ENAMETOOLONG;

        if (has_file(directory, s->file.text))
            continue;
        path_join(from, old_dir, s->file.text);
        if (path_join(to, directory, s->file.text)[0] != '\0')
            error = make_parents(to, strlen(directory)) && link(from, to) == 0 ? sync_parent(to) : errno;
        if (error != 0) {
            job_fail(job, "cannot keep %s: %s", from, strerror(error));
            return false;
        }
        fprintf(stderr, "kept %s: it has pages that are zeroes in the new copy\n", to);
    }
    (void)kept_write_note(&(struct job){0}, directory, note);
    return true;
}
