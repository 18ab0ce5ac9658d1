/* Small files in the data directory that follow the replicated state.
 *
 * patroni.dynamic.json: the dynamic configuration, where Patroni keeps its own copy. It is the way back to Patroni, and the
 * way here: a used data directory that founds a cluster brings its configuration along.
 *
 * The members (known_members.h): backups leave out what is named like that (PostgreSQL's manual, BASE_BACKUP), and so they
 * should, for a restored one may well found a cluster. pg_rewind removes it. The same holds for provenance.h
 * and hand_start.h. */

#include "kept_file.h"
#include "agent/postgres/pg.h"

#include "pgquorum/base/kept_files.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

enum { RETRY_MS = 2000 };

const char *const pg_file_names[PG_FILES] = {
    [PG_FILE_CONFIG] = KEPT_CONFIG_FILE,
    [PG_FILE_MEMBERS] = KEPT_MEMBERS_FILE,
    [PG_FILE_PROVENANCE] = KEPT_PROVENANCE_FILE,
    [PG_FILE_STARTS] = KEPT_STARTS_FILE,
    [PG_FILE_INHERITANCE] = KEPT_INHERITANCE_FILE,
};

static void written(struct pg *pg, struct job *job);

static void write_if_due(struct pg *pg, enum pg_file which)
{
    struct kept_file *file = &pg->kept_files[which];
    /* That record describes a running server, which a power cut ends. */
    enum file_kind kind = which == PG_FILE_INHERITANCE ? FILE_WRITE : FILE_MARK;
    char path[PG_PATH_LEN];
    struct files *files;

    if (!file->due || file->job != NULL || pg->closing || pg->facts.data != PG_DATA_USED ||
        pg_now_ms(pg) < file->retry_ms)
        return;
    files = files_new();
    if (files == NULL)
        return; /* the next call tries again */
    files_add(files, kind, path_join(path, pg->data_dir, pg_file_names[which]), NULL, file->text, 0600, false);
    file->due = false;
    file->job = &files->job;
    (void)job_submit(pg, &files->job, written);
}

static void written(struct pg *pg, struct job *job)
{
    enum pg_file which = 0;
    struct kept_file *file;

    while (pg->kept_files[which].job != job)
        which++;
    file = &pg->kept_files[which];
    file->job = NULL;
    if (which == PG_FILE_PROVENANCE)
        pg_changed(pg); /* an operation or the agent may be waiting for it */
    if (job->err == 0) {
        file->said = (struct log_once){0};
        write_if_due(pg, which);
        return;
    }
    file->due = file->text != NULL;
    file->retry_ms = pg_now_ms(pg) + RETRY_MS;
    memcpy(file->errmsg, job->errmsg, sizeof(file->errmsg));
    if (log_changed(&file->said, pg_now_ms(pg), 0, job->errmsg))
        log_warning(pg->cfg.log, "%s in the data directory is out of date: %s; retrying", pg_file_names[which],
                    job->errmsg);
}

void kept_file_want(void *ctx, enum pg_file which, const char *text)
{
    struct pg *pg = ctx;
    struct kept_file *file = &pg->kept_files[which];

    if (text == NULL || file->text == NULL || strcmp(text, file->text) != 0) {
        text_replace(&file->text, text != NULL ? strdup(text) : NULL);
        file->due = file->text != NULL;
        file->retry_ms = 0;
    }
    write_if_due(pg, which);
}

bool kept_file_pending(void *ctx, enum pg_file which)
{
    const struct pg *pg = ctx;

    return pg->kept_files[which].due || pg->kept_files[which].job != NULL;
}

void kept_file_retry(struct pg *pg, enum pg_file which)
{
    pg->kept_files[which].retry_ms = 0;
    write_if_due(pg, which);
}

const char *kept_file_failure(const struct pg *pg, enum pg_file which)
{
    const struct kept_file *file = &pg->kept_files[which];

    return file->due && file->retry_ms != 0 ? file->errmsg : NULL;
}

void kept_files_again(struct pg *pg)
{
    for (int i = 0; i < PG_FILES; i++)
        pg->kept_files[i].due = pg->kept_files[i].text != NULL;
}

char *kept_config_read(const char *data_dir, char words[REASON_LEN])
{
    char path[PG_PATH_LEN + 32], *text;
    struct stat st = {0};

    words[0] = '\0';
    if (stat(path_join(path, data_dir, pg_file_names[PG_FILE_CONFIG]), &st) != 0 && errno == ENOENT)
        return NULL;
    text = S_ISREG(st.st_mode) && st.st_size < CONFIG_LEN_MAX ? file_read(path, NULL) : NULL; /* a pipe would block */
    if (text == NULL)
        snprintf(words, REASON_LEN, "expected a readable file of less than %d bytes", CONFIG_LEN_MAX);
    return text;
}

void kept_files_close(struct pg *pg)
{
    for (int i = 0; i < PG_FILES; i++) {
        text_replace(&pg->kept_files[i].text, NULL);
    }
}
