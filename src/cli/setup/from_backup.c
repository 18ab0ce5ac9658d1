/* `init --from-backup` creates a cluster from a pgBackRest repository. The data is restored and promoted before the
 * configuration file is written, so an error leaves the host as it was. The agent then finds a stopped primary, as
 * after --adopt. The original cluster may still run, so settings that could affect it are removed. */

#include "init.h"

#include "account.h"
#include "cli/backup/backup.h"
#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "cli/setup/sizing.h"
#include "cli/wait.h"
#include "jobs/backup/copy.h"
#include "jobs/common/pgbackrest.h"
#include "os/fs.h"
#include "pgdata/conf/role_sql.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/config/dynconf_copy.h"
#include "pgquorum/config/dynconf_stored.h"
#include "rules.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { STEP_END_MS = 3000,
       STEP_KILL_MS = 20 };

struct recovery {
    struct setup *s;
    struct backup_settings settings;
    struct copy_target target;
    struct pgbackrest repository;
    struct copy copy;
    char home[SETUP_PATH_LEN];
    json_t *section, *secret;
    json_t *info, *plan, *config, *description;
};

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
static json_t *inspect(struct recovery *r)
{
    struct pgbackrest_site site = {.settings = &r->settings, .directory = r->home, .secret = r->secret};
    json_t *info = pgbackrest_configure(&r->repository, &site) ? copy_info(&r->copy) : NULL;
    const char *given = member_text(r->secret, "cipher");

    if (info == NULL && r->settings.encrypted && r->copy.wrong_passphrase) {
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

static json_t *plan(struct recovery *r)
{
    return copy_plan(&r->copy, &r->target);
}

static json_t *replay(struct recovery *r)
{
    if (!copy_restore(&r->copy, r->plan) || !copy_replay(&r->copy, r->plan) || !copy_stop(&r->copy))
        return NULL;
    return json_is_object(r->copy.config) ? r->copy.config : json_object();
}

/* Promotes the restored data, and gives the agent's roles new passwords. Their alternate roles (agent_roles.h) lose
 * their logins, because the former hosts may know those passwords too. */
static json_t *promote(struct recovery *r)
{
    static const char *const roles[][2] = {{"superuser", "SUPERUSER LOGIN"}, {"replication", "REPLICATION LOGIN"}};
    struct copy_promotion promotion = {.timeline = (uint32_t)restore_plan_of(r->plan).top_timeline + 1};
    buf_auto sql = {.max = 1 << 16};

    if (cli_flag(r->s->cli, "original-gone"))
        promotion.replaces = (uint32_t)restore_plan_of(r->plan).head;
    promotion.no_workers = !cli_flag(r->s->cli, "original-gone");
    for (size_t i = 0; i < LENGTH_OF(roles); i++) {
        json_t *login = json_object_get(section_at(r->description, "config.postgresql.authentication"), roles[i][0]);
        struct config_role role = {.username = (char *)member_text(login, "username"),
                                   .password = (char *)member_text(login, "password")};

        role_append(&sql, NULL, &role, roles[i][1]);
        buf_printf(&sql, "UPDATE pg_authid SET rolcanlogin = false, rolpassword = NULL WHERE rolname = '%s%s';",
                   role.username, ROLE_ALTERNATE);
    }
    buf_printf(&sql, "\nALTER SYSTEM RESET archive_mode\nALTER SYSTEM RESET archive_command");
    promotion.sql = buf_cstr(&sql);
    return !sql.failed && copy_promote(&r->copy, r->plan, &promotion) != 0 ? json_object() : NULL;
}

static json_t *undo(struct recovery *r)
{
    return copy_release(&r->copy, r->plan) ? json_object() : NULL;
}

static json_t *remove_home(struct recovery *r)
{
    return directory_unlink(&(struct job){0}, r->home) == 0 ? json_object() : NULL;
}

/* Prints at most one line a second. */
static void show_progress(void *ctx, const char *line)
{
    static time_t shown;

    if (shown != time(NULL))
        setup_say(ctx, "    %s", line);
    shown = time(NULL);
}

static volatile pid_t running_step;

static void end_step(int number)
{
    if (running_step > 0)
        kill(running_step, number);
}

/* Runs a step in a child process, as the agent's user. Returns the result, or NULL with the error recorded. A signal
 * ends the step, and this process cleans up. */
static json_t *run_step(struct recovery *r, json_t *(*step)(struct recovery *r))
{
    static const int signals[] = {SIGINT, SIGTERM, SIGHUP};
    FILE *file = tmpfile();
    struct account_scope scope;
    json_auto_t *result = NULL;
    struct wait wait;

    fflush(NULL);
    running_step = file != NULL ? fork() : -1;
    if (running_step == 0 && account_require(r->s, &scope) == 0 && chdir("/") == 0) {
        account_keep(&scope);
        setpgid(0, 0);
        prctl(PR_SET_PDEATHSIG, SIGTERM);
        result = step(r);
        utf8_sanitize(r->repository.errmsg, strlen(r->repository.errmsg));
        json_dumpf(result != NULL ? result : json_string(r->repository.errmsg), file, JSON_ENCODE_ANY);
        fflush(NULL);
    }
    if (running_step == 0)
        _exit(0);
    for (size_t i = 0; i < LENGTH_OF(signals); i++)
        signal(signals[i], end_step);
    if (running_step > 0 && waitpid(running_step, NULL, 0) > 0 && fseek(file, 0, SEEK_SET) == 0)
        result = json_loadf(file, JSON_DECODE_ANY, NULL);
    /* The step's programs must not write during the cleanup, so wait until its process group is gone. */
    wait = wait_begin(r->s->cli, NULL, STEP_END_MS, STEP_KILL_MS);
    while (running_step > 0 && kill(-running_step, SIGKILL) == 0) {
        if (!wait_again(&wait))
            break;
    }
    for (size_t i = 0; i < LENGTH_OF(signals); i++)
        signal(signals[i], SIG_DFL);
    if (file != NULL)
        fclose(file);
    if (json_is_object(result))
        return json_incref(result);
    (void)setup_fail(r->s, SETUP_FAILED, "%s",
                     result != NULL ? json_string_value(result) : "the restore was interrupted");
    return NULL;
}

/* ---- the settings ---- */

/* Nothing may lead the new cluster to the original's archive. The schedule is kept for from_backup_take_over(). */
static void detach_from_archive(const struct recovery *r, json_t *config)
{
    static const char *const of_repository[] = {"repository", "secret", "cipher_secret", "authority", "blocks"};
    static const char *const parameters[] = {"archive_command", "archive_library", "archive_cleanup_command",
                                             "archive_mode", "restore_command"};
    json_t *postgresql = section_at(config, "postgresql");

    for (size_t i = 0; i < LENGTH_OF(of_repository); i++)
        json_object_del(json_object_get(config, "backup"), of_repository[i]);
    if (!cli_flag(r->s->cli, "original-gone"))
        json_object_del(config, "backup");
    json_object_del(postgresql, "create_replica_methods");
    EACH_PAIR(postgresql, key, value) {
        for (size_t i = 0; i < LENGTH_OF(parameters); i++)
            json_object_del(value, parameters[i]);
    }
    json_object_set_new(section_at(postgresql, "parameters"), "archive_mode", json_string("off"));
}

/* The original cluster's hooks may move its address, or fence its hosts. */
static void drop_hooks(struct setup *s, json_t *postgresql)
{
    static const char *const hooks[] = {"callbacks", "pre_promote", "before_stop"};

    for (size_t i = 0; i < LENGTH_OF(hooks); i++) {
        if (json_object_del(postgresql, hooks[i]) == 0)
            setup_warn(s, "postgresql.%s is left out, because it may act on the original cluster", hooks[i]);
    }
}

/* Turns background workers off, because a scheduler such as pg_cron would act on outside systems a second time. */
static void hold_jobs(struct setup *s, json_t *postgresql)
{
    json_object_set_new(postgresql, "background_workers", json_false());
    setup_warn(s, "this copy runs no background jobs (such as pg_cron's), subscriptions or parallel queries until you "
                  "run `pgquorum restore allow-jobs`");
    setup_warn(s, "statements that you or a scheduler outside PostgreSQL run here can still reach other systems, "
                  "through foreign tables, dblink or triggers");
}

static bool has_rule(const json_t *rules, const char *part)
{
    EACH_ITEM(rules, rule) {
        if (json_is_string(rule) && strstr(json_string_value(rule), part) != NULL)
            return true;
    }
    return false;
}

/* The rules for pgquorum's roles come first, as after --adopt, and those for the new network last. */
static json_t *merge_rules(const struct recovery *r, json_t *former, const char *replicator)
{
    json_t *wanted = defaults_own_rules("hostssl", replicator), *rules = json_array();
    size_t own = json_array_size(wanted);

    json_array_append_new(wanted, json_string("local all all peer"));
    json_array_append_new(wanted, json_sprintf("hostssl all all %s " INIT_METHOD, r->s->subnet));
    defaults_add_allowed(r->s, "hostssl", wanted);
    EACH_ITEM_AT(wanted, i, rule) {
        if (i == own)
            json_array_extend(rules, former);
        if (!has_rule(former, json_string_value(rule)))
            json_array_append(rules, rule);
    }
    json_decref(wanted);
    return rules;
}

/* A backup lacks the file if it was outside the data directory, as on Debian. */
static json_t *read_restored_rules(struct setup *s)
{
    char path[PATH_MAX], errmsg[ERRMSG_LEN];
    json_t *rules = rules_read(s, path_join(path, s->data_dir, "pg_hba.conf"), errmsg);

    if (rules != NULL)
        return rules;
    setup_warn(s, "%s. The cluster gets the default access rules; add yours to postgresql.pg_hba", errmsg);
    return json_array();
}

/* The release that took the backup may have stored a value that this one refuses. */
static void replace_invalid_values(struct recovery *r)
{
    text_auto *text = json_dumps(r->config, JSON_COMPACT);
    buf_auto warnings = {.max = CONFIG_LEN_MAX};
    json_auto_t *usable = dynconf_usable_document(text, NULL, &warnings, NULL);

    if (usable == NULL || json_equal(usable, r->config))
        return;
    setup_warn(r->s, "the backup's dynamic configuration: %s", dynconf_warnings_line(&warnings));
    json_replace(&r->config, json_incref(usable));
}

static void leave_out_keys(struct setup *s, json_t *config)
{
    struct data_origin origin = {.restored = true, .original_gone = cli_flag(s->cli, "original-gone")};
    json_auto_t *left_out = NULL;

    if (cli_flag(s->cli, "vip")) /* it goes into the node's file, which this key would override */
        json_object_del(config, CLUSTER_VIP_KEY);
    left_out = dynconf_leave_out(config, origin);
    if (json_given(left_out, "notify") != NULL)
        setup_warn(s, "no backup has the secrets of notifications: set them up again with `pgquorum notify`");
    if (json_given(left_out, "certificate") != NULL)
        setup_warn(s, "no backup has the keys of your certificates: run `pgquorum certificate install` again");
    if (json_given(left_out, CLUSTER_VIP_KEY) != NULL)
        setup_warn(s, "the virtual IP is left out, because the original may still use it: `pgquorum vip set` sets one");
}

static int describe(struct recovery *r)
{
    json_t *dynamic_rules = json_object_get(json_object_get(r->config, "postgresql"), "pg_hba");
    json_auto_t *rules = dynamic_rules != NULL ? json_incref(dynamic_rules) : read_restored_rules(r->s);
    const char *replicator = has_rule(rules, ADOPTED_REPLICATOR) ? ADOPTED_REPLICATOR : "replicator";
    bool local_rules = dynamic_rules == NULL && rules_stay_local(rules);
    json_t *config, *rules_home;

    r->description = defaults_description(r->s, replicator);
    if (r->description == NULL)
        return SETUP_FAILED;
    defaults_add_tls(r->description);
    if (json_object_size(r->config) > 0)
        json_object_set(section_at(r->description, "config.bootstrap"), "dcs", r->config);
    else
        setup_warn(r->s, "the backup has no dynamic configuration, so the cluster gets the defaults");
    config = section_at(r->description, "config.bootstrap.dcs");
    memory_fit(r->s, section_at(config, "postgresql.parameters"));
    sizing_check_wal(r->s, json_object_get(section_at(config, "postgresql.parameters"), "max_wal_size"), 0);
    leave_out_keys(r->s, config);
    detach_from_archive(r, config);
    if (!cli_flag(r->s->cli, "original-gone")) {
        drop_hooks(r->s, section_at(config, "postgresql"));
        hold_jobs(r->s, section_at(config, "postgresql"));
    }
    rules_home = local_rules ? section_at(r->description, "config") : config;
    json_object_set_new(section_at(rules_home, "postgresql"), "pg_hba", merge_rules(r, rules, replicator));
    json_object_set_new(section_at(config, "postgresql"), "agent_rules", json_true());
    return 0;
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

static int read_flags(struct recovery *r)
{
    const char *to = cli_text(r->s->cli, "to"), *timeline = cli_text(r->s->cli, "timeline");
    struct when time = {0};
    char *end = NULL;

    if (to != NULL && !when_parse(r->s->cli, to, &time))
        return setup_fail(r->s, SETUP_USAGE, "--to: cannot use '%s' as a time. %s", to, time.text);
    if (to != NULL)
        setup_say(r->s, "The target is %s.", time.text);
    r->target.time_us = time.us;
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

static int make_home(struct recovery *r)
{
    account_auto scope = {0};
    int rv = account_require(r->s, &scope);

    if (rv == 0 && mkdtemp(r->home) == NULL)
        rv = setup_fail(r->s, SETUP_FAILED, "cannot create %s", r->home);
    path_join(r->repository.config, r->home, BACKUP_CONFIG);
    snprintf(r->repository.stanza, sizeof(r->repository.stanza), "%s", r->settings.stanza);
    return rv;
}

static void record_origin(struct setup *s)
{
    char path[PATH_MAX];

    path_join(path, s->raft_dir, FROM_BACKUP_FILE);
    if (file_store(s, path, "`pgquorum init --from-backup` has created the data directory.\n", 0600) != 0)
        setup_warn(s, "cannot write %s, so `pgquorum reset` would leave the data directory in place", path);
}

static int restore(struct recovery *r)
{
    struct setup *s = r->s;
    bool existed = access(s->data_dir, F_OK) == 0;
    char target[COPY_TIME_LEN], commit[COPY_TIME_LEN];
    json_auto_t *promoted = NULL;
    int rv;

    sizing_check_compression(s);
    r->plan = run_step(r, plan);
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
    rv = setup_lock(s);
    if (rv == 0)
        rv = directory_make(s, s->data_dir, true);
    if (rv != 0)
        return rv;
    r->config = run_step(r, replay);
    replace_invalid_values(r);
    if (r->config != NULL && describe(r) == 0)
        promoted = run_step(r, promote);
    rv = promoted != NULL ? setup_write(s, r->description) : SETUP_FAILED;
    if (rv == 0)
        record_origin(s);
    if (rv == 0 || s->changed)
        return rv;
    json_decref(run_step(r, undo));
    if (existed)
        (void)directory_make(s, s->data_dir, true);
    return rv;
}

int from_backup(struct setup *s, json_t *secret)
{
    struct recovery r = {.s = s, .home = "/tmp/pgquorum-init-XXXXXX", .section = json_object(), .secret = secret};
    int rv;

    r.copy = (struct copy){.repository = &r.repository,
                           .data_dir = s->data_dir,
                           .member_dir = s->data_dir,
                           .bin_dir = s->bin_dir,
                           .home = r.home,
                           .fresh = true,
                           .attached = true,
                           .progress = show_progress,
                           .ctx = s};
    rv = read_flags(&r);
    if (rv == 0)
        rv = make_home(&r);
    if (rv == 0) {
        r.info = run_step(&r, inspect);
        json_object_update_existing(secret, r.info);
        if (starts_with(member_text(r.info, "cipher"), BYTE_ORDER_MARK))
            setup_warn(s, "the backups' passphrase begins with a byte order mark (bytes EF BB BF): note that down");
        rv = r.info != NULL ? init_check_host(s, (unsigned)member_count(r.info, "major")) : SETUP_FAILED;
        if (rv == 0)
            rv = restore(&r);
        json_decref(run_step(&r, remove_home));
    }
    if (rv == 0)
        setup_say(s, "The roles keep their passwords, apart from pgquorum's own. Subscriptions are disabled.");
    if (rv == 0 && !cli_flag(s->cli, "original-gone")) {
        setup_warn(s, "this cluster archives no WAL and takes no backups until you run `pgquorum backup setup` with "
                      "another repository or a new --stanza");
    }
    json_decref(r.section);
    json_decref(r.info);
    json_decref(r.plan);
    json_decref(r.config);
    json_decref(r.description);
    return rv;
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
    if (rv == 0 && json_given(c.document, "backups") == NULL)
        rv = backup_setup_run(&cli, &c, section, secret, true);
    return rv == 0 ? 0 : setup_fail(s, SETUP_FAILED, "the cluster runs, but takes no backups yet; repeat the command");
}
