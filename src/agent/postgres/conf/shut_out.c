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
#include <ctype.h>
#include <string.h>

enum { RULES_LINES = 3 }; /* the notice, and a rule each for sockets and TCP */

/* The database `all` matches logical replication too, but not physical replication. */
#define RULES_FORMAT SHUT_OUT_NOTICE "local all %s reject\nhost all %s all reject\n"

/* Appends a regular expression for this name. Any character that could be special becomes a wildcard. */
static void append_role(const char *name, struct buf *out)
{
    for (const char *at = name; at != NULL && *at != '\0'; at++)
        buf_printf(out, "%c", isalnum((unsigned char)*at) || *at == '_' ? *at : '.');
}

/* Writes the lines, and returns the text after which they belong: "" for the start of the file. */
static const char *build_rules(const struct pg *pg, struct buf *out)
{
    buf_auto others = {.max = FILE_LEN_MAX};

    if (pg->shut_out.generates_rules && member_rules_suffice(pg->config, pg->dynamic)) {
        buf_printf(out, RULES_FORMAT, "all", "all");
        return AGENT_RULES_END "\n";
    }
    buf_printf(&others, "\"/^(?!(");
    append_role(pg->config->postgresql.superuser.username, &others);
    buf_printf(&others, "|");
    append_role(pg->config->postgresql.replication.username, &others);
    buf_printf(&others, "|");
    append_role(pg->config->postgresql.rewind.username, &others);
    buf_printf(&others, ")$)\"");
    buf_printf(out, RULES_FORMAT, buf_cstr(&others), buf_cstr(&others));
    out->failed |= others.failed;
    return "";
}

/* Returns false if the text lacks `place`, after which the rules belong. */
static bool copy_with_rules(const char *text, const char *place, const char *rules, struct buf *out)
{
    const char *rest = strstr(text, place);

    if (rest == NULL)
        return false;
    rest += strlen(place);
    buf_printf(out, "%.*s%s%s", (int)(rest - text), text, rules, rest);
    return true;
}

/* ---- in the thread pool ---- */

bool shut_out_found(const char *path)
{
    text_auto *text = file_read(path, NULL);

    return text != NULL && strstr(text, SHUT_OUT_NOTICE) != NULL;
}

static int rewrite(struct files *files, const struct file_action *a, struct buf *text)
{
    struct file_action changed = *a;

    if (text->failed)
        return job_error(&files->job, ERR_NOMEM, "out of memory while building %s", a->path);
    changed.text = (char *)(uintptr_t)buf_cstr(text);
    return own_files_write(files, &changed);
}

/* a->other and a->text are the results of build_rules(). */
static int ensure_rules(struct files *files, const struct file_action *a)
{
    text_auto *found = file_read(a->path, NULL);
    buf_auto text = {.max = FILE_LEN_MAX};

    if (found != NULL && strstr(found, SHUT_OUT_NOTICE) != NULL)
        return 0;
    if (found == NULL || !copy_with_rules(found, a->other, a->text, &text))
        return job_error(&files->job, ERR_INVALID, "cannot keep clients out: %s lacks the agent's rules", a->path);
    return rewrite(files, a, &text);
}

static int remove_rules(struct files *files, const struct file_action *a)
{
    text_auto *found = file_read(a->path, NULL);
    const char *rules = found != NULL ? strstr(found, SHUT_OUT_NOTICE) : NULL;
    const char *rest = rules;
    buf_auto text = {.max = FILE_LEN_MAX};

    if (rules == NULL)
        return 0;
    for (unsigned i = 0; i < RULES_LINES && strchr(rest, '\n') != NULL; i++)
        rest = strchr(rest, '\n') + 1;
    buf_printf(&text, "%.*s%s", (int)(rules - found), found, rest);
    return rewrite(files, a, &text);
}

/* ---- on the loop ---- */

void shut_out_set(struct pg *pg, bool on)
{
    assert(pg->process.pid == 0 || pg->facts.recovery);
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
    buf_auto changed = {.max = text->max}, rules = {.max = FILE_LEN_MAX};
    const char *place = build_rules(pg, &rules);

    if (!pg->shut_out.wanted || text->failed || !copy_with_rules(buf_cstr(text), place, buf_cstr(&rules), &changed))
        return;
    buf_clear(text);
    buf_append(text, changed.bytes, changed.len);
    text->failed |= changed.failed || rules.failed;
}

void shut_out_add_action(const struct pg *pg, struct files *files)
{
    buf_auto rules = {.max = FILE_LEN_MAX};
    const char *place = build_rules(pg, &rules);
    char path[PG_PATH_LEN];

    path_join(path, pg->config_dir, "pg_hba.conf");
    files->failed |= rules.failed;
    files_add_call(files, pg->shut_out.wanted ? ensure_rules : remove_rules, path, place, buf_cstr(&rules));
}

void shut_out_reloaded(struct pg *pg, const struct files *files)
{
    if (!pg->facts.shut_out || pg->shut_out.wanted || !ANY_OF(files->actions, files->n, a, a->call == remove_rules))
        return;
    log_info(pg->cfg.log, "admitting clients");
    pg->facts.shut_out = false;
    pg_changed(pg);
}
