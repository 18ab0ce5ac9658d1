#include "own_files.h"

#include "agent/postgres/io/files.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

enum {
    RETRY_MS = 2000,
    UNSEEN_MS = 60000, /* a reload that refuses postgresql.conf does not show, but loads the access rules */
    LOG_EVERY_MS = 60000,
};

/* ---- in the thread pool ---- */

static const char *name_of(unsigned i)
{
    return i == 0 ? "postgresql.conf" : access_files[i - 1].name;
}

static unsigned index_of(const struct file_action *a)
{
    const char *name = strrchr(a->path, '/');

    for (unsigned i = 1; i < OWN_FILES; i++) {
        if (name != NULL && same_text(name + 1, name_of(i)))
            return i;
    }
    return 0; /* postgresql.config_base_name can change this file's name */
}

/* The text may hold passwords. A failure must not keep the server from reloading. */
static void save_foreign(const struct files *files, const char *name, const char *text)
{
    char copy[NAME_LEN], path[PG_PATH_LEN];
    struct job outcome = {0};

    snprintf(copy, sizeof(copy), FOREIGN_PREFIX "%s", name);
    (void)write_atomically(&outcome, path_join(path, files->foreign_dir, copy), text, 0600 | FILE_SECRET, true);
}

int own_files_write(struct files *files, const struct file_action *a)
{
    unsigned i = index_of(a);
    char **last = &files->own->texts[i];
    bool watched = files->foreign_dir[0] != '\0' && *last != NULL;
    text_auto *found = watched ? file_read(a->path, NULL) : NULL;
    bool foreign = watched && !same_text(found, *last) && !same_text(found, a->text);

    if (foreign)
        text_append_item(files->foreign, sizeof(files->foreign), ", ", name_of(i));
    /* Each start writes postgresql.conf again. An access file stays as it is if PostgreSQL refuses the new rules. */
    if (files_write(files, a, i != 0) != 0)
        return files->job.err;
    text_replace(last, strdup(a->text));
    if (foreign && found != NULL)
        save_foreign(files, name_of(i), found);
    return 0;
}

int own_files_keep(struct files *files, const struct file_action *a)
{
    struct file_action last = *a;

    last.text = files->own->texts[index_of(a)];
    return last.text != NULL && files->foreign_dir[0] != '\0' ? own_files_write(files, &last) : 0;
}

int own_files_release(struct files *files, const struct file_action *a)
{
    text_replace(&files->own->texts[index_of(a)], NULL);
    return 0;
}

/* ---- on the loop ---- */

bool own_files_check_begins(struct pg *pg)
{
    struct own_files *own = &pg->settings.own_files;
    bool reloaded = own->login_settings != pg->facts.login_settings;
    /* Foreign access rules may keep the agent from seeing the reload. */
    bool lasting = pg->facts.overwritten.remains || pg->facts.login_rejected;
    bool due = pg_now_ms(pg) >= own->checked_ms + (lasting ? RETRY_MS : UNSEEN_MS);

    if (pg->paused || pg->facts.run != PG_RUN_UP || !(reloaded || due))
        return false;
    own->login_settings = pg->facts.login_settings;
    own->checked_ms = pg_now_ms(pg);
    return true;
}

void own_files_watch(const struct pg *pg, struct files *files)
{
    assert(files->own == &pg->settings.own_files);
    if (pg->config->raft.data_dir != NULL)
        snprintf(files->foreign_dir, sizeof(files->foreign_dir), "%s", pg->config->raft.data_dir);
}

void own_files_written(struct pg *pg, const struct files *files)
{
    struct pg_overwritten *overwritten = &pg->facts.overwritten;
    struct own_files *own = &pg->settings.own_files;
    bool repeated = overwritten->remains; /* this was another attempt at the same text */
    uint64_t now_ms = pg_now_ms(pg);

    overwritten->remains = files->job.err != 0 && (repeated || files->foreign[0] != '\0');
    if (files->foreign[0] == '\0')
        return;
    if (!repeated)
        overwritten->count = pg_overwritten_recently(overwritten, now_ms) ? overwritten->count + 1 : 1;
    overwritten->last_ms = now_ms;
    snprintf(overwritten->files, sizeof(overwritten->files), "%s", files->foreign);
    if (!overwritten->remains && log_changed(&own->said, now_ms, LOG_EVERY_MS, files->foreign)) {
        log_warning(pg->cfg.log,
                    "something else has overwritten %s: pgquorum has put its own text back, and keeps the "
                    "other in %s/" FOREIGN_PREFIX "*",
                    files->foreign, files->foreign_dir);
    }
    pg_changed(pg);
}

void own_files_free(struct own_files *own)
{
    for (unsigned i = 0; i < OWN_FILES; i++)
        text_replace(&own->texts[i], NULL);
}
