/* Gives a job its repository: gathers the settings, secrets and hosts, and writes pgBackRest's configuration. It
 * also prepares the copy through which a job reads that repository. */

#include "jobs/backup/copy.h"
#include "jobs/common/job.h"
#include "jobs/common/pgbackrest.h"
#include "os/clock.h"
#include "os/fs.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/config/backup.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { POLL_MS = 100, SECRET_MS = 20000 };

bool job_has_repository(const struct backup_job *job)
{
    return job->settings.type == REPOSITORY_DIRECTORY ||
           (job->settings.type == REPOSITORY_MEMBER && strcmp(job->settings.place, job->name) == 0);
}

/* Merges the secret with this ID ("" none) into the object. It may still be on its way from another member. */
static bool add_secret(struct backup_job *job, const char *id, json_t *all)
{
    uint64_t end_ms = monotonic_ms() + SECRET_MS;
    text_auto *text = NULL;

    if (id[0] == '\0')
        return true;
    for (;;) {
        text = secret_read(member_text(job->host, "state_dir"), id);
        if (text != NULL || monotonic_ms() >= end_ms)
            break;
        poll(NULL, 0, POLL_MS);
    }
    if (json_object_update_new(all, json_from_text(text)) == 0)
        return true;
    job_fail(job, "no member has sent the secret %s; run `pgquorum backup setup` with the keys again", id);
    return false;
}

static bool add_peers(struct backup_job *job, struct pgbackrest_site *site)
{
    const struct backup_settings *s = &job->settings;

    site->hosts = json_object_get(job->arguments, "hosts");
    EACH_ITEM(site->hosts, host)
        json_object_update_new(host, job_endpoint(job, member_text(host, "name")));
    site->own = s->authority[0] != '\0' ? job_endpoint(job, job->name) : NULL;
    if (s->type == REPOSITORY_MEMBER && !job_has_repository(job)) {
        site->holder = job_endpoint(job, s->place);
        if (site->holder == NULL) {
            job_fail(job, "%s, which holds the repository, is not a member", s->place);
            return false;
        }
    }
    return site->own == NULL || job_certify(job, site->secret, member_text(site->own, "host"));
}

/* Settings that are only being tried get a file of their own, and so does a backup that names other hosts. */
bool job_configure(struct backup_job *job)
{
    const json_t *candidate = json_object_get(job->arguments, "settings");
    const struct backup_settings *s = &job->settings;
    json_t *secret = json_object();
    struct pgbackrest_site site = {
        .settings = s, .directory = job->directory, .data_dir = job->data_dir, .secret = secret};
    fd_auto fd = -1;

    job_fail(job, "backups are not set up");
    if (backup_settings_parse(candidate != NULL ? candidate : json_object_get(job->host, "settings"), &job->settings,
                              job->repository.errmsg) != 0 ||
        !add_secret(job, s->secret, secret) || !add_secret(job, s->cipher_secret, secret) ||
        !add_secret(job, s->authority, secret))
        return false;
    fd = job_lock(job, "config.lock");
    if (fd < 0)
        return false;
    job->secret = secret;
    site.peer_file = candidate != NULL ? "candidate.conf" : BACKUP_CONFIG;
    site.file = json_given(job->arguments, "hosts") != NULL ? "backup.conf" : site.peer_file;
    return add_peers(job, &site) && pgbackrest_configure(&job->repository, &site);
}

static void report(void *ctx, const char *line)
{
    (void)ctx;
    job_progress("%s", line);
}

void copy_for_job(struct backup_job *job, struct copy *ret)
{
    static char home[PG_PATH_LEN], wal[PG_PATH_LEN];

    *ret = (struct copy){.repository = &job->repository,
                         .data_dir = job->data_dir,
                         .member_dir = job->data_dir,
                         .bin_dir = job->bin_dir,
                         .home = path_join(home, job->directory, "copy"),
                         .own_wal = path_join(wal, job->data_dir, "pg_wal"),
                         .progress = report,
                         .ctx = job};
    snprintf(ret->user, sizeof(ret->user), "%s", member_text(job->login, "user"));
}
