/* The job "upgrade_check": can this member run the new major version of PostgreSQL, and does it lose anything by
 * that? */

#include "report.h"

#include "jobs/backup/copy_private.h"
#include "jobs/common/job.h"
#include "jobs/common/pgbackrest.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "os/packages.h"
#include "pgdata/files/debian_clusters.h"
#include "pgdata/files/upgrade_files.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/names.h"
#include "pgquorum/config/programs.h"
#include "pgquorum/pgdata/data_facts.h"
#include "pgquorum/pgdata/member_rules.h"

#include <errno.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    OLDEST_TARGET = 15,
    MATCHES_ROLES = 16, /* the first version whose pg_hba.conf takes regular expressions */
    RESERVE_MB = 128
};

/* ---- programs ---- */

static bool has_version(struct report *r, const char *bin_dir, char version[NAME_LEN])
{
    static const char *const names[] = {"initdb",    "pg_basebackup", "pg_controldata", "pg_ctl",
                                        "pg_dump",   "pg_dumpall",    "pg_resetwal",    "pg_restore",
                                        "pg_rewind", "pg_upgrade",    "psql",           "vacuumdb"};
    bool has = bin_dir[0] == '/';

    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        has = has && config_program_exists(bin_dir, names[i]);
    r->programs.bin_dir = bin_dir;
    return has && report_run(r, NULL, (const char *[]){"postgres", "--version", NULL}) &&
           sscanf(buf_cstr(&r->output), "%*[^)]) %63s", version) == 1 && strtoul(version, NULL, 10) == r->to;
}

/* Finds the new version's programs, and records their directory for the agent (pgquorum/config/programs.h). */
static bool find_programs(struct report *r, char version[NAME_LEN])
{
    static const char *const usual[] = {"/usr/lib/postgresql/", "/usr/pgsql-", "/usr/lib/postgresql"};
    static char place[BIN_DIR_LEN];
    const char *given = upgrade_job_of(r->job->arguments).bin_dir;
    char path[PG_PATH_LEN], text[2 * PG_PATH_LEN];
    bool found = has_version(r, r->programs.bin_dir, version);

    for (size_t i = 0; !found && given[0] == '\0' && i < sizeof(usual) / sizeof(usual[0]); i++) {
        snprintf(place, sizeof(place), "%s%u/bin", usual[i], r->to);
        found = has_version(r, place, version);
    }
    if (!found) {
        char hint[INSTALL_HINT_LEN];

        return report_refuse(r,
                             "the programs of PostgreSQL %u are not %s%s; install them (%s), or name their "
                             "directory with --bin-dir",
                             r->to, given[0] != '\0' ? "in " : "installed", given, postgres_install_hint(r->to, hint));
    }
    snprintf(path, sizeof(path), PROGRAMS_RECORD, member_text(r->job->host, "state_dir"), r->to);
    snprintf(text, sizeof(text), "%s\n%s\n", member_text(r->job->host, "configured_bin_dir"), r->programs.bin_dir);
    return copy_write(&r->programs, "", path, text) || report_refuse(r, "%s", r->job->repository.errmsg);
}

/* Checks, in an empty cluster, that the new version has the extensions and libraries in use: preloaded ones, and those
 * of functions, output plugins and sessions. */
static bool check_libraries(struct report *r)
{
    static const char sql[] =
        "SELECT format('LOAD %L', probin) FROM pg_proc WHERE prolang = 13 AND probin IS NOT NULL AND oid >= 16384 "
        "UNION SELECT format('LOAD %L', plugin) FROM pg_replication_slots WHERE plugin IS NOT NULL "
        "UNION SELECT format('LOAD %L', trim(' \"' FROM name)) FROM regexp_split_to_table("
        "current_setting('session_preload_libraries'), ',') name WHERE name <> '' "
        "UNION SELECT format('DO %L', format('BEGIN IF %1$L NOT IN (SELECT name FROM pg_available_extensions) THEN "
        "RAISE ''the extension %% is not installed'', %1$L; END IF; END', extname)) FROM pg_extension";
    json_t *statements = report_values_everywhere(r, sql);
    bool ok = true;
    PGconn *conn;

    if (statements == NULL || !scratch_start(r))
        return false;
    conn = sql_connect(SESSION_SUPERUSER, r->to,
                       SQL_WORDS("host", r->paths.work, "port", SCRATCH_PORT, "dbname", "template1"),
                       SQL_WORDS("user", member_text(r->facts, "user")));
    EACH_KEY(statements, statement) {
        const PGresult *res = PQexec(conn, statement);
        const char *error = PQresultErrorField(res, PG_DIAG_MESSAGE_PRIMARY);

        if (PQresultStatus(res) != PGRES_COMMAND_OK) {
            ok = report_refuse(r, "in PostgreSQL %u, %s; install its package for that version, or drop what uses it",
                               r->to, report_complaint(error != NULL ? error : PQerrorMessage(conn)));
        }
    }
    PQfinish(conn);
    return scratch_stop(r) && ok;
}

/* ---- disks ---- */

static void check_links(struct report *r, const char *directory)
{
    char first[PG_PATH_LEN], second[PG_PATH_LEN];

    path_join(first, directory, "pgsql_tmp.pgquorum-link");
    (void)unlink(path_join(second, directory, "pgsql_tmp.pgquorum-link2"));
    if (!write_synced(first, "", 0) || link(first, second) != 0)
        report_line(r, "refused", "cannot make hard links in %s: %s", directory, strerror(errno));
    (void)unlink(first);
    (void)unlink(second);
}

/* The data directory is exchanged with another, and then deleted with all that it holds. */
static bool check_place(struct report *r)
{
    char pattern[PG_PATH_LEN], path[PG_PATH_LEN];
    glob_t found = {0};

    if (strlen(r->paths.data) > DATA_DIR_MAX || strpbrk(r->paths.work, DATA_DIR_SPECIAL) != NULL) {
        return report_refuse(r, "pg_upgrade cannot work in %s: the path has a special character, or more than %d bytes",
                             r->paths.data, DATA_DIR_MAX);
    }
    (void)glob(r->paths.data, 0, NULL, &found);
    (void)glob(path_join(pattern, r->paths.data, "*"), GLOB_APPEND, NULL, &found);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        if (is_mount_point(found.gl_pathv[i])) {
            return report_refuse(r,
                                 "%s is a mount point, so the data directory cannot be replaced; move its contents "
                                 "into a subdirectory of that volume",
                                 found.gl_pathv[i]);
        }
    }
    check_links(r, r->paths.data);
    (void)glob(path_join(pattern, r->paths.data, "pg_tblspc/*"), 0, NULL, &found);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        real_path(found.gl_pathv[i], path);
        snprintf(pattern, sizeof(pattern), "%.900s/PG_%u_*", path, r->to);
        if (starts_with(path, r->paths.data) && path[strlen(r->paths.data)] == '/') {
            report_line(r, "refused", "the tablespace %s is inside the data directory; move it out", path);
        } else if (glob(pattern, 0, NULL, &(glob_t){0}) == 0) {
            report_line(r, "refused", "the tablespace %s already has files of PostgreSQL %u; move them away", path,
                        r->to);
        } else {
            check_links(r, path);
        }
    }
    return true;
}

/* The upgrade needs room for the catalogs four times: as a dump, as new files, as WAL and in the bundle. It
 * also needs room to rebuild indexes. */
static void check_room(struct report *r)
{
    json_t *sizes = report_values_everywhere(r, "SELECT sum(pg_total_relation_size(oid)) || ' ' || current_database() "
                                                "FROM pg_class WHERE oid < 16384 AND relkind = 'r' AND "
                                                "relname NOT IN ('pg_largeobject', 'pg_statistic')");
    uint64_t needed = ((uint64_t)RESERVE_MB << 20) + 4 * strtoull(member_text(r->facts, "wal_segment_size"), NULL, 10);
    struct statvfs fs = {0};

    EACH_KEY(sizes, size)
        needed += 4 * strtoull(size, NULL, 10);
    r->found.other_icu = indexes_other_icu(r);
    needed += indexes_room(r);
    if (statvfs(r->paths.work, &fs) != 0 || (uint64_t)fs.f_bavail * fs.f_frsize < needed) {
        report_line(r, "refused",
                    "there is too little room beside %s: %" PRIu64 " MB are free, and %" PRIu64 " MB are "
                    "needed",
                    r->paths.data, (uint64_t)fs.f_bavail * fs.f_frsize >> 20, needed >> 20);
    } else if (!can_exchange(r->paths.other)) {
        report_line(r, "refused", "cannot exchange directories beside %s: %s", r->paths.data, strerror(errno));
    }
}

/* Purging the old package deletes the data directory of each Debian cluster of that version. So the agent must be able
 * to unregister such a cluster before it starts the new data (io/layout.h, S55). */
static void check_debian(struct report *r)
{
    unsigned debian = debian_config_major(r->job->config_dir);
    char path[PG_PATH_LEN];
    glob_t found;

    debian_registrations(r->job->data_dir, r->to, &found);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        const char *directory = found.gl_pathv[i][0] != '\0' ? dirname(found.gl_pathv[i]) : NULL;

        if (directory != NULL && same_file(directory, r->job->data_dir)) {
            report_line(r, "refused",
                        "purging the old package would delete the upgraded data through %s; remove that "
                        "link, and do not name it in config_dir",
                        directory);
        } else if (directory != NULL && access(directory, W_OK) == 0) {
            report_line(r, "ok", "Debian's cluster in %s will be unregistered, so that a purge spares the data",
                        directory);
        } else if (directory != NULL) {
            report_line(r, "refused",
                        "purging the old package would delete the upgraded data, and the agent cannot "
                        "unregister Debian's cluster; let it write to %s",
                        directory);
        }
    }
    if (debian != 0 && debian != r->to) {
        report_line(r, "risk",
                    "the files in %s move into %s; edit them there from now on. A rewind or base backup "
                    "replaces them with another member's",
                    r->job->config_dir, r->job->data_dir);
    }
    snprintf(path, sizeof(path), "/etc/postgresql/%u/main/postgresql.conf", r->to);
    if (access(path, F_OK) == 0 && debian != r->to) {
        report_line(r, "risk",
                    "Debian's psql may connect to the cluster %u/main instead of this one; if that is the "
                    "empty one of the package, run `pg_dropcluster --stop %u main`",
                    r->to, r->to);
    }
}

/* ---- the archive ---- */

/* The timeline returns to 1: new files would meet old ones of the same name, and an old history file stops standbys. */
static void check_archive(struct report *r)
{
    static const char *const names[] = {"archive_command", "archive_library", "restore_command"};
    struct backup_job *job = r->job;
    bool renewed = upgrade_job_of(job->arguments).new_archive;
    bool needed =
        backup_settings_parse(json_object_get(job->host, "settings"), &job->settings, job->repository.errmsg) == 0 &&
        job_has_repository(job);

    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        const char *value = member_text(r->facts, names[i]);

        if (strstr(value, "pgbackrest") != NULL) {
            needed = true;
        } else if (strstr(value, "%") != NULL || strstr(value, " ") != NULL || (i == 1 && value[0] != '\0')) {
            report_line(r, renewed ? "risk" : "refused",
                        "%s uses an archive that is not pgBackRest's, where the WAL of both versions would have the "
                        "same names; %s",
                        names[i], renewed ? "the new version needs a new place" : "see docs/upgrade/major.md#backups");
        }
    }
    if (needed && pgbackrest_version(&job->repository, r->to) == 0)
        report_line(r, "refused", "%s", job->repository.errmsg);
}

/* ---- clients ---- */

static bool names_hba_file(const json_t *postgresql)
{
    return json_given_any_case(json_object_get(postgresql, "parameters"), "hba_file") != NULL;
}

/* Whether the agent will be able to keep clients out of the new version (agent/postgres/conf/shut_out.h). */
static bool can_shut_out(const struct report *r)
{
    const char *user = member_text(r->job->login, "user");
    char path[PG_PATH_LEN];
    text_auto *rules = file_read(path_join(path, r->job->config_dir, "pg_hba.conf"), NULL);

    if (rules == NULL || !same_file(path, member_text(r->facts, "hba_file")) ||
        names_hba_file(json_object_get(r->job->host, "dynamic")) ||
        names_hba_file(json_object_get(r->job->host, "postgresql")))
        return false;
    if (r->to >= MATCHES_ROLES)
        return true;
    return strstr(rules, AGENT_RULES_END) != NULL &&
           (same_text(user, AGENT_SUPERUSER) || same_text(user, AGENT_SUPERUSER ROLE_ALTERNATE));
}

/* ---- the job ---- */

static bool check_versions(struct report *r)
{
    if (member_flag(r->job->host, "standby_cluster"))
        return report_refuse(r, "a standby cluster cannot be upgraded; upgrade its source, and then create it again");
    if (r->to <= r->job->major)
        return report_refuse(r, "PostgreSQL %u runs here; --to must name a later major version", r->job->major);
    if (r->to > PG_NEWEST_MAJOR)
        report_line(r, "risk", PG_UNKNOWN_MAJOR, r->to);
    return r->to >= OLDEST_TARGET || report_refuse(r, "the new version must be PostgreSQL %d or later", OLDEST_TARGET);
}

/* Reports the data's on-disk format, which the procedure compares with the primary's. */
static void report_format(struct report *r)
{
    struct copy old = {.repository = &r->job->repository, .data_dir = r->job->data_dir, .bin_dir = r->job->bin_dir};
    struct controldata data;

    if (copy_control(&old, &data))
        r->found.format = strdup(data.format);
    else
        report_line(r, "refused", "%s", r->job->repository.errmsg);
}

json_t *job_upgrade_check(struct backup_job *job)
{
    char version[NAME_LEN];
    struct report r;

    report_init(&r, job);
    if (job->data_dir[0] == '\0') {
        check_archive(&r);
        r.found.can_shut_out = true; /* a witness has no clients */
        return upgrade_result_json(r.found);
    }
    if (!check_versions(&r) || !find_programs(&r, version) || !report_connect(&r) || !scratch_remove(&r) ||
        !check_place(&r))
        return upgrade_result_json(r.found);
    check_archive(&r);
    report_format(&r);
    check_debian(&r);
    r.found.can_shut_out = can_shut_out(&r);
    if (scratch_create(&r, false)) {
        check_room(&r);
        job_progress("checking libraries and settings");
        (void)(check_libraries(&r) && settings_judge(&r));
    }
    if (scratch_remove(&r) && r.found.refused == NULL) {
        report_line(&r, "ok", "PostgreSQL %s has the extensions and accepts the settings; there is room for it",
                    version);
    }
    return upgrade_result_json(r.found);
}
