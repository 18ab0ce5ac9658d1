#include "shut_out.h"

#include "agent/postgres/io/files.h"
#include "agent/postgres/pg.h"
#include "module/early_login.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/member_rules.h"

#include <assert.h>
#include <string.h>

/* The database `all` matches logical replication too, but not physical replication. */
#define RULES SHUT_OUT_NOTICE "local all all reject\nhost all all all reject\n"

/* Returns false if the text lacks the agent's rules, and so has no place for ours. */
static bool copy_with_rules(const char *text, struct buf *out)
{
    const char *rest = strstr(text, AGENT_RULES_END "\n");

    if (rest == NULL)
        return false;
    rest += strlen(AGENT_RULES_END "\n");
    buf_printf(out, "%.*s" RULES "%s", (int)(rest - text), text, rest);
    return true;
}

/* ---- in the thread pool ---- */

bool shut_out_found(const char *path)
{
    text_auto *text = file_read(path, NULL);

    return text != NULL && strstr(text, RULES) != NULL;
}

static int rewrite(struct files *files, const struct file_action *a, struct buf *text)
{
    struct file_action changed = *a;

    if (text->failed)
        return job_error(&files->job, ERR_NOMEM, "out of memory while building %s", a->path);
    changed.text = (char *)(uintptr_t)buf_cstr(text);
    return own_files_write(files, &changed);
}

static int ensure_rules(struct files *files, const struct file_action *a)
{
    text_auto *found = file_read(a->path, NULL);
    buf_auto text = {.max = FILE_LEN_MAX};

    if (found != NULL && strstr(found, RULES) != NULL)
        return 0;
    if (found == NULL || !copy_with_rules(found, &text))
        return job_error(&files->job, ERR_INVALID, "cannot keep clients out: %s lacks the agent's rules", a->path);
    return rewrite(files, a, &text);
}

static int remove_rules(struct files *files, const struct file_action *a)
{
    text_auto *found = file_read(a->path, NULL);
    const char *rules = found != NULL ? strstr(found, RULES) : NULL;
    buf_auto text = {.max = FILE_LEN_MAX};

    if (rules == NULL)
        return 0;
    buf_printf(&text, "%.*s%s", (int)(rules - found), found, rules + strlen(RULES));
    return rewrite(files, a, &text);
}

/* ---- on the loop ---- */

void shut_out_set(struct pg *pg, bool on)
{
    assert(pg->process.pid == 0);
    pg->shut_out.wanted = on;
    pg->facts.shut_out = on;
}

void shut_out_check(struct pg *pg)
{
    pg->facts.can_shut_out = pg->shut_out.generates_rules && member_rules_suffice(pg->config, pg->dynamic) &&
                             json_object_get(pg->in_effect.alter_system, "hba_file") == NULL;
}

void shut_out_add_rules(const struct pg *pg, struct buf *text)
{
    buf_auto changed = {.max = text->max};

    if (!pg->shut_out.wanted || text->failed || !copy_with_rules(buf_cstr(text), &changed))
        return;
    buf_clear(text);
    buf_append(text, changed.bytes, changed.len);
    text->failed |= changed.failed;
}

void shut_out_add_action(const struct pg *pg, struct files *files)
{
    char path[PG_PATH_LEN];

    path_join(path, pg->config_dir, "pg_hba.conf");
    files_add_call(files, pg->shut_out.wanted ? ensure_rules : remove_rules, path, NULL, NULL);
}

void shut_out_reloaded(struct pg *pg, const struct files *files)
{
    if (!pg->facts.shut_out || pg->shut_out.wanted || !ANY_OF(files->actions, files->n, a, a->call == remove_rules))
        return;
    log_info(pg->cfg.log, "admitting clients");
    pg->facts.shut_out = false;
    pg_changed(pg);
}
