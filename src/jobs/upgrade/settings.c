/* Copies a member's configuration files to the new version in a major upgrade, and checks that this version accepts
 * them. Each member keeps its own files, because ALTER SYSTEM and the local configuration are not replicated. */

#include "report.h"

#include "jobs/backup/copy_private.h"
#include "jobs/common/job.h"
#include "os/fs.h"
#include "pgdata/conf/conf_messages.h"
#include "pgdata/conf/server_program.h"
#include "pgdata/files/debian_clusters.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "tree.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define LEFT_OUT "# Left out by pgquorum upgrade: "

enum { DEFAULT_ORIGINS = 10 };

struct carry {
    struct report *report;
    const char *new_dir;
    bool judged;            /* the copy is only for settings_judge() */
    bool stays;             /* the configuration directory is elsewhere, and serves both versions */
    char conf[PG_PATH_LEN]; /* the copy of the file that the agent generates */
};

/* ---- copying ---- */

/* Whether a file at the top of the data directory, or of Debian's configuration directory, is copied as configuration.
 * tree_carry() links the operator's other files in the data directory. */
static bool is_configuration(const char *name, const struct stat *st)
{
    static const char *const others[] = {"*.signal",   "pgsql_tmp*",  "*.log",       "log",   KEPT_COPY_FILE,
                                         "start.conf", "pg_ctl.conf", "environment", "pgdata"};

    if (ANY_OF(others, LENGTH_OF(others), other, fnmatch(*other, name, 0) == 0))
        return false;
    return tree_is_carried(name) && (st->st_size < FILE_LEN_MAX || fnmatch("*.conf", name, 0) == 0);
}

static bool has_configuration(const char *directory)
{
    char pattern[PG_PATH_LEN];
    glob_t found = {0};
    bool has = glob(path_join(pattern, directory, "*.conf"), 0, NULL, &found) == 0;

    globfree(&found);
    return has;
}

/* A link that leads out of its directory is made absolute if the copy is to work in another place. */
static bool copy_entry(const char *from, const char *to, const struct stat *st, bool moves)
{
    mode_t mask = st->st_uid == geteuid() ? 0750 : 0700; /* the group may read a key only if root owns it */
    char target[PG_PATH_LEN] = "";
    text_auto *bytes = NULL;
    size_t len;
    bool ok;
    int fd;

    (void)unlink(to); /* the target may be a hard link of the original */
    if (S_ISLNK(st->st_mode)) {
        ok = readlink(from, target, sizeof(target) - 1) > 0;
        if (moves && strstr(target, "..") != NULL)
            real_path(from, target);
        return ok && symlink(target, to) == 0;
    }
    if (!S_ISREG(st->st_mode))
        return true;
    bytes = file_read(from, &len);
    fd = bytes != NULL ? open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, st->st_mode & mask) : -1;
    return fd >= 0 && write_all(fd, bytes, len) == 0 && close(fd) == 0;
}

/* pg_basebackup leaves out links, so a file or conf.d that moves into the data directory is copied as what it names. */
static void follow_link(struct carry *c, const char *path, bool top, struct stat *st)
{
    struct stat named;

    if (stat(path, &named) != 0 || access(path, R_OK) != 0)
        return;
    if (S_ISREG(named.st_mode) || (top && fnmatch("*.d", path, 0) == 0))
        *st = named;
    else
        report_line(c->report, "risk", "base backups will lack the link %s; include its files by their paths", path);
}

/* Of the data directory's own subdirectories, only those for configuration count. */
static bool copy_directory(struct carry *c, const char *source, const char *target)
{
    const struct backup_job *job = c->report->job;
    bool is_data = source == job->data_dir, top = is_data || source == job->config_dir;
    bool outside = !starts_with(source, job->data_dir), moves = c->judged || outside;
    char from[PG_PATH_LEN], to[PG_PATH_LEN];
    dir_auto *list = opendir(source);
    bool ok = list != NULL || report_refuse(c->report, "cannot read %s: %s", source, strerror(errno));
    struct stat st;

    while (ok) {
        const char *name = directory_next(list);

        if (name == NULL)
            break;
        if (name[0] == '.' || lstat(path_join(from, source, name), &st) != 0)
            continue;
        if (S_ISLNK(st.st_mode) && outside && !c->stays && (!top || is_configuration(name, &st)))
            follow_link(c, from, top, &st);
        path_join(to, target, name);
        if (S_ISDIR(st.st_mode) && (!is_data || fnmatch("*.d", name, 0) == 0 || has_configuration(from))) {
            (void)mkdir(to, st.st_mode & 0750);
            ok = copy_directory(c, from, to);
        } else if ((!top || is_configuration(name, &st)) && !copy_entry(from, to, &st, moves)) {
            ok = report_refuse(c->report, "cannot copy %s to %s: %s", from, to, strerror(errno));
        }
    }
    return ok;
}

/* ---- editing the copy ---- */

/* Turns line `number` of a file into a comment. If `number` is 0, does so with the lines that say where Debian's files
 * are. */
static bool leave_out(struct carry *c, const char *path, unsigned number)
{
    static const char *const places[] = {"data_directory", "hba_file", "ident_file", "external_pid_file", NULL};
    char *text = file_read(path, NULL), *rest = text, name[NAME_LEN];
    buf_auto out = {.max = 2 * FILE_LEN_MAX};

    for (unsigned n = 1; rest != NULL && *rest != '\0'; n++) {
        const char *line = strsep(&rest, "\n");
        bool left = number != 0 ? n == number : sscanf(line, " %63[a-z_]", name) == 1 && text_listed(places, name);

        if (number == 0 && !c->stays && fnmatch("include_if_exists*'../*", line + strspn(line, " \t"), 0) == 0) {
            report_line(c->report, "refused", "make the path of include_if_exists in %s absolute",
                        strrchr(path, '/') + 1);
        }
        buf_printf(&out, "%s%s\n", left ? LEFT_OUT : "", line);
    }
    return text == NULL || copy_write(&c->report->programs, "", path, buf_cstr(&out)) ||
           report_refuse(c->report, "%s", c->report->job->repository.errmsg);
}

/* Has the new version's `postgres -C` read the copied configuration. `extra` is NULL or one more option. With one, we
 * ask for shared_memory_size, which makes the server load its libraries too. */
static bool ask_server(struct carry *c, const char *extra)
{
    char conf[PG_PATH_LEN + 32], data[PG_PATH_LEN + 32];

    snprintf(conf, sizeof(conf), "--config-file=%s", c->conf);
    snprintf(data, sizeof(data), "--data_directory=%s", c->new_dir);
    return report_run(c->report, NULL,
                      (const char *[]){"postgres", "-C", extra != NULL ? "shared_memory_size" : "port", "-D",
                                       c->new_dir, conf, data, "--lc_messages=C", "--log_min_messages=warning",
                                       "--log_line_prefix=", extra, NULL});
}

/* Handles a parameter that the new version lacks. Its line is commented out in the copy. If the agent generates the
 * file, or the original stays in use, that would not last, so the operator must remove the parameter. */
static bool handle_unknown(struct carry *c, const char *name, const char *path, unsigned line)
{
    static const char *const translated[] = {"wal_keep_segments", "promote_trigger_file", NULL};
    const char *copied = starts_with(path, c->new_dir) ? path + strlen(c->new_dir) + 1 : NULL;
    bool generated = strcmp(path, c->conf) == 0, system = same_text(copied, "postgresql.auto.conf");
    struct report *r = c->report;

    if (generated && c->judged && !text_listed(translated, name)) {
        report_line(r, "refused",
                    "PostgreSQL %u has no parameter %s; remove it with `pgquorum edit-config -p %s=`, or "
                    "from this member's file",
                    r->to, name, name);
    } else if (!generated && (copied == NULL || (c->stays && !system))) {
        report_line(r, "refused", "PostgreSQL %u has no parameter %s; remove it from %s, line %u", r->to, name,
                    copied != NULL ? copied : path, line);
    } else if (!generated) {
        report_line(r, "risk", "PostgreSQL %u has no parameter %s, so the value from %s is left out", r->to, name,
                    system ? "ALTER SYSTEM" : copied);
    }
    return copied != NULL && leave_out(c, path, line);
}

/* The server names all unknown parameters at once. */
static bool leave_out_unknown(struct carry *c)
{
    static const char mark[] = "unrecognized configuration parameter \"";
    char name[2 * NAME_LEN], path[PG_PATH_LEN];
    bool ok = true;
    unsigned line;

    if (ask_server(c, NULL))
        return true;
    for (const char *at = strstr(buf_cstr(&c->report->output), mark); at != NULL; at = strstr(at + 1, mark)) {
        if (sscanf(at + strlen(mark), "%127[^\"]\" in file \"%1023[^\"]\" line %u", name, path, &line) != 3)
            continue;
        real_path(path, path); /* a link may lead to a file that is in use */
        ok = handle_unknown(c, name, path, line) && ok;
    }
    return ok;
}

/* Up to PostgreSQL 17, max_replication_slots also limits the replication origins. Version 18 has a parameter for that,
 * and does not start with more origins than it allows, so the old limit is carried over. */
static bool allow_origins(struct carry *c)
{
    const char *limit = upgrade_job_of(c->report->job->arguments).origins;
    char path[PG_PATH_LEN];
    const char *text = file_read(path_join(path, c->new_dir, "postgresql.auto.conf"), NULL);
    char *more;

    if (strtol(limit, NULL, 10) <= DEFAULT_ORIGINS)
        return true;
    if (asprintf(&more, "%s\nmax_active_replication_origins = %s\n", text != NULL ? text : "", limit) <= 0 ||
        !copy_write(&c->report->programs, "", path, more))
        return report_refuse(c->report, "cannot write %s", path);
    return true;
}

/* Copies and edits the files. Debian's configuration directory belongs to one major version, so its files move into the
 * new data directory (agent/postgres/io/layout.h). */
static bool carry(struct carry *c)
{
    const struct backup_job *job = c->report->job;
    const char *base = member_text(json_object_get(job->host, "postgresql"), "config_base_name");
    bool apart = !same_file(job->config_dir, job->data_dir), ok;
    unsigned debian = debian_config_major(job->config_dir);
    char path[PG_PATH_LEN];

    base = base[0] != '\0' ? base : "postgresql";
    c->stays = apart && (debian == 0 || debian == c->report->to);
    snprintf(c->conf, sizeof(c->conf), "%.900s/%.80s.conf", c->new_dir, base);
    ok = copy_directory(c, job->data_dir, c->new_dir) && allow_origins(c) &&
         (copy_write(&c->report->programs, c->new_dir, KEPT_UPGRADED_FILE, "") ||
          report_refuse(c->report, "%s", job->repository.errmsg));
    if (!ok || (c->stays && !c->judged)) { /* only postgresql.auto.conf is left to do */
        path_join(c->conf, "", "/dev/null");
        return ok && leave_out_unknown(c);
    }
    snprintf(path, sizeof(path), "%.900s/%.80s.base.conf", c->new_dir, base);
    if (apart && !(copy_directory(c, job->config_dir, c->new_dir) && leave_out(c, c->conf, 0) && leave_out(c, path, 0)))
        return false;
    return leave_out_unknown(c);
}

bool upgrade_carry_settings(struct backup_job *job, const char *new_dir)
{
    struct report r;

    report_init(&r, job);
    return (carry(&(struct carry){.report = &r, .new_dir = new_dir}) && r.found.refused == NULL) ||
           job_fail(job, "%s", r.found.refused) != NULL;
}

/* ---- judging ---- */

static bool judge_rules(const struct carry *c, const char *parameter)
{
    struct report *r = c->report;
    const char *original = member_text(r->facts, parameter), *path = original;
    struct server_program program = {.major = r->to};
    char error[REASON_LEN], copy[PG_PATH_LEN];

    if (!c->stays && starts_with(original, r->job->config_dir) && !same_file(r->job->config_dir, r->job->data_dir))
        path = path_join(copy, c->new_dir, original + strlen(r->job->config_dir) + 1);
    path_join(program.exe, r->programs.bin_dir, "postgres");
    path_join(program.data_dir, "", r->paths.other);
    if (!server_program_test(&program, json_pack("{s:s}", parameter, path), &r->output))
        return report_refuse(r, "PostgreSQL %u could not be started to try %s", r->to, path);
    return !conf_access_error(buf_cstr(&r->output), path, 0, error) ||
           report_refuse(r, "PostgreSQL %u rejects %s: %s", r->to, original, error);
}

bool settings_judge(struct report *r)
{
    struct carry c = {.report = r, .new_dir = r->paths.other, .judged = true};
    char error[REASON_LEN];

    if (!carry(&c))
        return false;
    if (!ask_server(&c, "--ssl=off")) {
        conf_parameter_error(buf_cstr(&r->output), error);
        return report_refuse(r, "PostgreSQL %u rejects this member's settings: %s", r->to, report_complaint(error));
    }
    return judge_rules(&c, "hba_file") && judge_rules(&c, "ident_file");
}
