/* `init --from-backup` creates a cluster from a pgBackRest repository. The data is restored and promoted before the
 * configuration file is written, so an error leaves the host as it was. The agent then finds a stopped primary, as
 * after --adopt. The original cluster may still run, so settings that could affect it are removed. */

#include "init.h"

#include "account.h"
#include "cli/backup/backup.h"
#include "cli/client/target_zone.h"
#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "cli/setup/sizing.h"
#include "jobs/backup/copy.h"
#include "jobs/backup/fetched_wal.h"
#include "jobs/common/pgbackrest.h"
#include "os/fs.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/pgdata/pgparse.h"
#include "rebuild.h"
#include "unmet.h"

#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PREPARED_LIMIT "max_prepared_transactions"

/* ---- the steps, each in a process of the agent's user; NULL is a failure ---- */

static void add_stanzas_to_error(struct pgbackrest *b)
{
    buf_auto names = {.max = FILE_LEN_MAX};
    size_t len = strlen(b->errmsg);

    if (!pgbackrest_run(b, (const char *[]){"repo-ls", "backup", NULL}, &names))
        return;
    for (size_t i = 0; i < names.len; i++)
        names.bytes[i] = names.bytes[i] < ' ' ? ' ' : names.bytes[i];
    snprintf(b->errmsg + len, sizeof(b->errmsg) - len, ". %s%.*s",
             names.len > 0 ? "Choose one of its stanzas with --stanza: " : "It has no stanzas: check its path or mount",
             (int)names.len - 1, buf_cstr(&names));
}

/* Release 0.3.0 took a file's byte order mark for a part of the passphrase, so that is tried with and without one. The
 * result has the "cipher" that fits. */
static json_t *inspect(struct rebuild *r)
{
    struct pgbackrest_site site = {.settings = &r->settings, .directory = r->home, .secret = r->secret};
    json_t *info = pgbackrest_configure(&r->repository, &site) ? copy_info(&r->copy) : NULL;
    const char *given = member_text(r->secret, "cipher");

    if (info == NULL && r->settings.encrypted && r->repository.wrong_passphrase) {
        json_add(r->secret, "cipher",
                 starts_with(given, BYTE_ORDER_MARK) ? json_string(given + strlen(BYTE_ORDER_MARK))
                                                     : json_sprintf(BYTE_ORDER_MARK "%s", given));
        info = pgbackrest_configure(&r->repository, &site) ? copy_info(&r->copy) : NULL;
    }
    if (info == NULL && strstr(r->repository.errmsg, "missing stanza") != NULL)
        add_stanzas_to_error(&r->repository);
    json_object_set(info, "cipher", json_object_get(r->secret, "cipher"));
    return info;
}

static json_t *plan(struct rebuild *r)
{
    json_t *found = copy_plan(&r->copy, &r->target);
    buf_auto error = {.max = FILE_LEN_MAX};

    if (r->copy.rivals == NULL)
        return found;
    buf_printf(&error, "%s:", r->repository.errmsg);
    EACH_ITEM(r->copy.rivals, line)
        buf_printf(&error, "\n  %s", json_string_value(line));
    return json_string(buf_cstr(&error));
}

static uint32_t new_timeline(const struct rebuild *r)
{
    return (uint32_t)restore_plan_of(r->plan).top_timeline + 1;
}

static json_t *replay(struct rebuild *r)
{
    if (!copy_restore(&r->copy, r->plan) || !copy_replay_through(&r->copy, r->plan, new_timeline(r)))
        return NULL;
    return json_is_object(r->copy.config) ? r->copy.config : json_object();
}

/* If prepared transactions are open, the result has the original's limit for them. "closed" is as in struct copy. */
static json_t *promote(struct rebuild *r)
{
    struct copy_promotion promotion = {.timeline = new_timeline(r)};
    buf_auto sql = {.max = 1 << 16};
    char prepared[PG_PATH_LEN];
    struct controldata data;
    json_t *result;

    if (cli_flag(r->s->cli, "original-gone")) {
        promotion.replaces = (uint32_t)restore_plan_of(r->plan).head;
        promotion.unarchived = true;
    }
    promotion.trial = !cli_flag(r->s->cli, "original-gone");
    rebuild_statements(r, &sql);
    promotion.sql = buf_cstr(&sql);
    if (sql.failed || copy_promote(&r->copy, r->plan, &promotion) == 0 || !copy_control(&r->copy, &data))
        return NULL;
    result = rebuild_promoted(r);
    json_add(result, "closed", r->copy.closed);
    if (!directory_holds_only(path_join(prepared, r->copy.data_dir, "pg_twophase"), NULL))
        json_add(result, PREPARED_LIMIT, json_integer((json_int_t)data.max_prepared_transactions));
    return result;
}

static json_t *undo(struct rebuild *r)
{
    return copy_release(&r->copy, r->plan) ? json_object() : NULL;
}

static json_t *remove_home(struct rebuild *r)
{
    fetched_wal_remove(&r->copy);
    return directory_unlink(&(struct job){0}, r->home) == 0 ? json_object() : NULL;
}

/* ---- the command ---- */

/* Completes the section, and reads the secrets unless this command has done so. */
static int read_repository(struct setup *s, json_t *section, json_t *secret, struct backup_settings *ret)
{
    char errmsg[ERRMSG_LEN];

    json_add_text(section, "repository", cli_text(s->cli, "from-backup"));
    repository_options(s->cli, defaults_scope(s), section);
    if (backup_settings_parse(section, ret, errmsg) != 0)
        return setup_fail(s, SETUP_USAGE, "--from-backup: %s", errmsg);
    if (ret->type == REPOSITORY_MEMBER)
        return setup_fail(s, SETUP_USAGE, "--from-backup: copy that member's repository to a directory of this host");
    if (json_object_size(secret) == 0 && repository_secrets(s->cli, ret->type == REPOSITORY_S3, true, secret) != 0)
        return setup_fail(s, SETUP_USAGE, "the repository's secrets were not read");
    ret->encrypted = json_given(secret, "cipher") != NULL;
    return 0;
}

static int read_flags(struct rebuild *r)
{
    const char *to = cli_text(r->s->cli, "to"), *timeline = cli_text(r->s->cli, "timeline");
    char *end = NULL;

    if (to != NULL && !when_parse(r->s->cli, to, &r->to))
        return setup_fail(r->s, SETUP_USAGE, "--to: cannot use '%s' as a time. %s", to, r->to.text);
    if (to != NULL)
        setup_say(r->s, "The target is %s.", r->to.text);
    r->target.time_us = r->to.us;
    if (timeline != NULL) {
        unsigned long long id = strtoull(timeline, &end, 10);

        r->target.timeline = (uint32_t)id;
        if (id == 0 || id > UINT32_MAX || *end != '\0')
            return setup_fail(r->s, SETUP_USAGE, "--timeline: expected a timeline ID, not '%s'", timeline);
    }
    r->repository.label = r->target.backup = cli_text(r->s->cli, "backup");
    r->repository.until_s = r->target.time_us / 1000000;
    return read_repository(r->s, r->section, r->secret, &r->settings);
}

static int make_home(struct rebuild *r)
{
    account_auto scope = {0};
    int rv = account_require(r->s, &scope);

    if (rv == 0 && mkdtemp(r->home) == NULL)
        rv = setup_fail(r->s, SETUP_FAILED, "cannot create %s", r->home);
    path_join(r->repository.config, r->home, BACKUP_CONFIG);
    snprintf(r->repository.stanza, sizeof(r->repository.stanza), "%s", r->settings.stanza);
    return rv;
}

static uint64_t backup_start_us(const struct rebuild *r)
{
    EACH_ITEM(json_object_get(r->info, "backups"), row) {
        if (same_text(backup_row_of(row).label, restore_plan_of(r->plan).backup))
            return (uint64_t)backup_row_of(row).start * 1000000;
    }
    return 0;
}

/* The zone is known only once the backup's configuration files are restored. The archive keeps the later commits. */
static void show_target_in_zones(struct rebuild *r)
{
    account_auto scope = {0};

    if (!r->s->quiet && account_enter(r->s, &scope))
        target_show_in_file_zones(r->s->data_dir, &r->to, r->s->json ? r->s->cli->io.err : r->s->cli->io.out);
}

/* The settings are older than the rows, and PostgreSQL does not start without room for each prepared transaction. */
static void fit_prepared_transactions(struct rebuild *r, json_t *needed)
{
    json_t *parameters = section_at(r->description, "config.bootstrap.dcs.postgresql.parameters");
    const json_t *given = json_object_get(parameters, PREPARED_LIMIT);
    json_int_t limit = json_is_string(given) ? strtoll(json_string_value(given), NULL, 0) : json_integer_value(given);

    if (limit >= json_integer_value(needed))
        return;
    json_object_set(parameters, PREPARED_LIMIT, needed);
    setup_warn(r->s, "prepared transactions are open, so " PREPARED_LIMIT " is raised to %lld; see pg_prepared_xacts",
               (long long)json_integer_value(needed));
}

static int restore(struct rebuild *r)
{
    struct setup *s = r->s;
    bool existed = access(s->data_dir, F_OK) == 0;
    char target[COPY_TIME_LEN], commit[COPY_TIME_LEN];
    json_auto_t *promoted = NULL;
    int rv;

    sizing_check_compression(s);
    rv = setup_lock(s);
    if (rv == 0)
        rv = directory_make(s, s->data_dir, true); /* with its parent, where the plan leaves the WAL */
    if (rv != 0)
        return rv;
    r->copy.wal_dir = neighbour_path(r->wal_dir, s->data_dir, NEIGHBOUR_FETCHED_WAL);
    r->plan = rebuild_step(r, plan);
    if (r->plan == NULL)
        return SETUP_FAILED;
    setup_say(s, "Restoring the backup %s into %s, up to %s. The last commit is that of %s%s.",
              restore_plan_of(r->plan).backup, s->data_dir,
              r->target.time_us != 0 ? copy_time_text(r->target.time_us, target) : "the end of the archive",
              copy_time_text(restore_plan_of(r->plan).commit_us, commit),
              r->target.time_us != 0 ? "" : "; any later ones were not archived, and are missing");
    if (restore_plan_of(r->plan).doubtful)
        setup_warn(s, BACKUP_DOUBTFUL_WARNING, restore_plan_of(r->plan).backup);
    json_object_set_new(s->result, "last_commit", json_time(restore_plan_of(r->plan).commit_us, 'T'));
    r->config = rebuild_step(r, replay);
    r->backup_us = backup_start_us(r);
    if (r->config != NULL)
        show_target_in_zones(r);
    if (r->config != NULL && rebuild_describe(r) == 0)
        promoted = rebuild_step(r, promote);
    rebuild_describe_promoted(r, promoted);
    EACH_ITEM(json_object_get(promoted, "closed"), line) {
        setup_warn(s,
                   "cannot disable the foreign servers of the database %s. It refuses connections; if you allow "
                   "them, its foreign tables reach the original's servers",
                   json_string_value(line));
    }
    if (json_object_get(promoted, PREPARED_LIMIT) != NULL)
        fit_prepared_transactions(r, json_object_get(promoted, PREPARED_LIMIT));
    rv = promoted != NULL ? setup_write(s, r->description) : SETUP_FAILED;
    if (rv == 0)
        not_back_record(r);
    if (rv == 0 || s->changed)
        return rv;
    json_decref(rebuild_step(r, undo));
    if (existed)
        (void)directory_make(s, s->data_dir, true);
    return rv;
}

/* Appends the directory and its parents, as far as they do not exist. */
static void list_missing(json_t *paths, const char *directory)
{
    char path[PG_PATH_LEN];

    for (char *at = path_join(path, "", directory); strlen(at) > 1 && access(at, F_OK) != 0; at = dirname(at))
        json_array_append_new(paths, json_string_nocheck(at));
}

static void remove_if_empty(const json_t *paths)
{
    EACH_ITEM(paths, path)
        (void)rmdir(json_string_value(path));
}

int from_backup(struct setup *s, json_t *secret)
{
    struct rebuild r = {.s = s, .home = "/tmp/pgquorum-init-XXXXXX", .section = json_object(), .secret = secret};
    json_auto_t *missing = json_array();
    int rv;

    rebuild_open(&r);
    rv = read_flags(&r);
    if (rv == 0)
        rv = make_home(&r);
    if (rv == 0) {
        r.info = rebuild_step(&r, inspect);
        json_object_update_existing(secret, r.info);
        if (starts_with(member_text(r.info, "cipher"), BYTE_ORDER_MARK))
            setup_warn(s, "the backups' passphrase begins with a byte order mark (bytes EF BB BF): note that down");
        rv = r.info != NULL ? init_check_host(s, (unsigned)member_count(r.info, "major")) : SETUP_FAILED;
        if (rv == 0) {
            list_missing(missing, s->data_dir);
            list_missing(missing, s->directory);
            rv = restore(&r);
        }
        json_decref(rebuild_step(&r, remove_home));
        if (rv != 0 && !s->changed && s->lock_fd >= 0)
            remove_if_empty(missing);
    }
    rebuild_close(&r);
    return rv;
}

static void add_preloaded(json_t *names, const char *list)
{
    static const char separators[] = ", \"";

    for (list += strspn(list, separators); *list != '\0'; list += strspn(list, separators)) {
        size_t len = strcspn(list, separators);

        (void)json_object_setn_new(names, list, len, json_true());
        list += len;
    }
}

/* The restored data stays, so a repeated command goes on from here. Once the server runs, the file is outdated. */
int from_backup_check_libraries(struct setup *s)
{
    const json_t *postgresql = json_object_get(json_object_get(s->cli->config->bootstrap, "dcs"), "postgresql");
    const json_t *parameters = json_object_get(postgresql, "parameters");
    const char *path = member_text(parameters, "dynamic_library_path");
    json_auto_t *needs = json_pack("{s:s}", "library_path", path[0] != '\0' ? path : "$libdir");
    json_auto_t *unmet = NULL;
    char errors[ERRMSG_LEN] = "", pid_file[PATH_MAX];

    if (access(path_join(pid_file, s->data_dir, "postmaster.pid"), F_OK) == 0)
        return 0;
    add_preloaded(section_at(needs, "preloaded"), member_text(parameters, "shared_preload_libraries"));
    unmet = setup_unmet_needs(s, needs);
    EACH_ITEM(unmet, need) {
        text_append_item(errors, sizeof(errors), "; ", member_text(need, "error"));
    }
    if (errors[0] == '\0')
        return 0;
    return setup_fail(s, SETUP_FAILED,
                      "the data is restored, but PostgreSQL cannot start on this host: %s. Install that, or remove it "
                      "from shared_preload_libraries in %s. Then repeat the command",
                      errors, s->file);
}

int from_backup_take_over(struct setup *s, json_t *secret)
{
    json_auto_t *section = json_object();
    struct backup_settings settings;
    struct cli cli = *s->cli;
    cluster_auto c = {0};
    int rv;

    json_object_update(section, json_object_get(json_object_get(cli.config->bootstrap, "dcs"), "backup"));
    cli.io.out = s->json ? cli.io.err : cli.io.out;
    rv = read_repository(s, section, secret, &settings);
    if (rv == 0)
        rv = cluster_find(&cli, NULL, &c);
    if (rv == 0 && !c.api.backups.present)
        rv = backup_setup_run(&cli, &c, section, secret, true);
    return rv == 0 ? 0 : setup_fail(s, SETUP_FAILED, "the cluster runs, but takes no backups yet; repeat the command");
}
