/* A stopped standby's jobs in a major upgrade. The standby builds its new data directory from its own files and the
 * primary's bundle (bundle.h), so it needs no base backup. The keeper, the member that keeps the former data for a
 * rollback, only stores the bundle, and builds from that file when the upgrade is finished. */

#include "channel.h"
#include "jobs/common/job.h"
#include "jobs/upgrade/bundle.h"
#include "jobs/upgrade/report.h"
#include "member.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgdata/files/neighbours.h"
#include "pgdata/files/upgrade_files.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/pgdata/pgparse.h"
#include "tree.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define BUNDLE "bundle"

struct builder {
    struct member_upgrade m;
    struct channel channel;
    char bundle[PG_PATH_LEN];
    FILE *file;       /* the keeper's bundle */
    bool sender_lost; /* the connection has ended before the bundle */
};

static size_t from_primary(void *ctx, void *bytes, size_t max)
{
    struct builder *b = ctx;
    size_t len = channel_read(&b->channel, bytes, max);

    b->sender_lost = len == 0;
    if (b->sender_lost)
        member_fail(&b->m, b->channel.errmsg);
    else if (b->file != NULL && fwrite(bytes, len, 1, b->file) != 1)
        file_failed(&b->m.io, "write", b->bundle);
    return len;
}

static size_t from_file(void *ctx, void *bytes, size_t max)
{
    struct builder *b = ctx;
    size_t len = fread(bytes, 1, max, b->file);

    errno = feof(b->file) ? ENODATA : errno;
    if (len == 0)
        file_failed(&b->m.io, "read", b->bundle);
    return len;
}

static int open_bundle(struct builder *b, const char *name, const char *mode)
{
    b->file = fopen(path_join(b->bundle, b->m.paths.work, name), mode);
    return b->file != NULL ? 0 : file_failed(&b->m.io, "open", b->bundle);
}

static int store_bundle(struct builder *b)
{
    char path[PG_PATH_LEN];

    if (fflush(b->file) != 0 || fsync(fileno(b->file)) != 0 ||
        rename(b->bundle, path_join(path, b->m.paths.work, BUNDLE)) != 0 || sync_parent(path) != 0)
        return file_failed(&b->m.io, "write", b->bundle);
    return 0;
}

/* Prepares the new directory as far as that is possible without the bundle. */
static int start_directory(struct member_upgrade *m)
{
    const char *other = m->paths.other;
    char path[PG_PATH_LEN];
    struct stat st;

    if (data_delete(&m->io, m->paths.data, other, PROOF_UNUSED, NULL) != 0)
        return m->io.err;
    if (stat(m->paths.data, &st) != 0 || (mkdir(other, 0700) != 0 && errno != EEXIST) ||
        chmod(other, st.st_mode & 0750) != 0 ||
        (mknod(path_join(path, other, "standby.signal"), S_IFREG | (st.st_mode & 0640), 0) != 0))
        return file_failed(&m->io, "create", other);
    return member_carry(m);
}

/* The bundle has brought the primary's pg_control, which now describes this member's files. So the new directory
 * counts as complete only if those files have the same format, data checksums included (S67). */
static int complete(struct member_upgrade *m)
{
    char difference[REASON_LEN];
    struct controldata made;

    if (member_control(m, upgrade_new_bin_dir(m->job), m->paths.other, &made) != 0)
        return m->io.err;
    if (!control_formats_differ(m->old.format, made.format, difference))
        return upgrade_complete(&m->io, &m->paths, m->summary.system_id);
    return job_error(&m->io, ERR_REJECTED, "%s; this member needs a base backup", difference);
}

/* This also happens when the primary's job fails, so the code tells the procedure to ask that job for the cause. */
static json_t *fail_without_sender(struct builder *b)
{
    job_fail(b->m.job, "%s", b->channel.errmsg);
    b->m.job->error_code = CODE_SENDER_LOST;
    return NULL;
}

json_t *job_upgrade_receive(struct backup_job *job)
{
    struct upgrade_job a = upgrade_job_of(job->arguments);
    struct builder b = {.channel = {.host = job->host, .peer = a.sender}};
    struct member_upgrade *m = &b.m;

    if (member_begin(m, job, false, a.keep) != 0)
        return member_result(m);
    if (has_file(m->paths.work, BUNDLE)) /* the commit may be on its way */
        return job_fail(job, "this member has stored its bundle already");
    if ((a.keep ? open_bundle(&b, BUNDLE ".tmp", "we") : start_directory(m)) != 0 ||
        (!a.keep && upgrade_sync(&m->io, m->paths.data) != 0)) /* while pg_upgrade runs */
        return member_result(m);
    tree_prefetch(job->data_dir);
    job_progress("waiting for the bundle from %s", b.channel.peer);
    if (!channel_accept(&b.channel))
        return job_fail(job, "%s", b.channel.errmsg);
    bundle_read(&m->io, &m->paths, !a.keep, from_primary, &b, &m->summary);
    channel_close(&b.channel);
    if (b.sender_lost)
        return fail_without_sender(&b);
    if (m->io.err == 0 && a.keep)
        store_bundle(&b);
    else if (m->io.err == 0)
        complete(m);
    return member_result(m);
}

json_t *job_upgrade_build(struct backup_job *job)
{
    struct builder b = {0};
    struct member_upgrade *m = &b.m;
    struct upgrade_job a = upgrade_job_of(job->arguments);

    upgrade_paths(job->data_dir, &m->paths);
    if (upgrade_is_complete(&m->paths) || data_major(job->data_dir) == a.to)
        return upgrade_result_json((struct upgrade_result){.digest = a.digest});
    job_progress("building the new data directory");
    if (member_begin(m, job, false, false) != 0 || open_bundle(&b, BUNDLE, "re") != 0 || start_directory(m) != 0 ||
        bundle_read(&m->io, &m->paths, true, from_file, &b, &m->summary) != 0)
        return member_result(m);
    if (strcmp(m->summary.digest, a.digest) != 0)
        return job_fail(job, "%s is not the bundle of this upgrade", b.bundle);
    complete(m);
    return member_result(m);
}
