/* Runs pg_upgrade --link on a stopped primary. It starts both servers several times; nothing but pg_upgrade may reach
 * them, and they must not write to the tables. */

#include "member.h"

#include "jobs/common/lock_table.h"
#include "jobs/upgrade/report.h"
#include "os/fs.h"
#include "os/job.h"
#include "os/program.h"
#include "os/session.h"
#include "pgdata/files/upgrade_files.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    JOBS_MAX = 8,
    SPARE_LOCK_WORKERS = 100, /* in place of the background workers, which are turned off */
    SLOT_CHECKSUM_AT = 4,     /* in ReplicationSlotOnDisk; it covers all that follows */
    SLOT_DATABASE_AT = 80
};

/* Background workers include those of subscriptions. The socket is in a private directory. A large cache would only
 * slow the start. */
#define BOTH_SERVERS                                                                               \
    "-c max_worker_processes=0 -c synchronous_standby_names= -c ssl=off -c logging_collector=off " \
    "-c log_destination=stderr -c shared_buffers=128MB -c hba_file='%s' -c %s=%u "

/* pg_upgrade refuses a logical slot with unread changes, and ignores a physical one. So the slot's database OID is
 * cleared. Disguised as physical, the slot still keeps its WAL and its catalog rows, so a cancel can put the original
 * back. */
static int disguise_slot(struct member_upgrade *m, const char *name)
{
    char state[PG_PATH_LEN], temporary[PG_PATH_LEN + 8];
    text_auto *bytes = NULL;
    uint32_t checksum;
    size_t len = 0;
    bool ok;

    snprintf(state, sizeof(state), "%.900s/pg_replslot/%.64s/state", m->paths.data, name);
    snprintf(temporary, sizeof(temporary), "%s.tmp", state);
    if (strchr(name, '/') != NULL || access(state, F_OK) != 0 || upgrade_save_slot(&m->io, &m->paths, name, state) != 0)
        return m->io.err;
    bytes = file_read(state, &len);
    ok = len > SLOT_DATABASE_AT + sizeof(uint32_t);
    if (ok) {
        memset(bytes + SLOT_DATABASE_AT, 0, sizeof(uint32_t));
        checksum = crc32c(0, bytes + SLOT_CHECKSUM_AT + sizeof(checksum), len - SLOT_CHECKSUM_AT - sizeof(checksum));
        memcpy(bytes + SLOT_CHECKSUM_AT, &checksum, sizeof(checksum));
    }
    ok = ok && write_synced(temporary, bytes, len) && rename(temporary, state) == 0;
    return ok ? 0 : file_failed(&m->io, "set aside", state);
}

/* The logical slots that pg_upgrade has carried over keep their generation, on the new first timeline. */
static int carry_generations(struct member_upgrade *m)
{
    char path[PG_PATH_LEN], note[PG_PATH_LEN], text[48];
    dir_auto *slots = opendir(path_join(path, m->paths.other, "pg_replslot"));

    if (slots == NULL)
        return file_failed(&m->io, "open", path);
    while (m->io.err == 0) {
        const char *name = directory_next(slots);

        if (name == NULL)
            break;
        snprintf(note, sizeof(note), "pg_replslot/%s/" SLOT_NOTE_FILE, name);
        if (!file_head(path_join(path, m->paths.data, note), text, sizeof(text)))
            continue;
        snprintf(text, sizeof(text), "%llu 1\n", strtoull(text, NULL, 10));
        write_atomically(&m->io, path_join(path, m->paths.other, note), text, 0600, false);
    }
    return m->io.err;
}

static int run(struct member_upgrade *m, const char *hba)
{
    const struct upgrade_paths *p = &m->paths;
    const char *new_bin_dir = upgrade_new_bin_dir(m->job);
    char program[PG_PATH_LEN], old_server[4 * PG_PATH_LEN], new_server[2 * PG_PATH_LEN], jobs[24];
    long processors = sysconf(_SC_NPROCESSORS_ONLN);
    unsigned jobs_nr = processors > 0 && processors < JOBS_MAX ? (unsigned)processors : JOBS_MAX;
    unsigned workers = SPARE_LOCK_WORKERS + lock_table_workers(p->data, jobs_nr, m->old.max_locks_per_transaction);
    const char *argv[] = {"env",
                          "-C",
                          p->work,
                          "LC_ALL=C",
                          path_join(program, new_bin_dir, "pg_upgrade"),
                          "--link",
                          "--no-sync",
                          "--jobs",
                          jobs,
                          "--old-bindir",
                          upgrade_old_bin_dir(m->job),
                          "--new-bindir",
                          new_bin_dir,
                          "--old-datadir",
                          p->data,
                          "--new-datadir",
                          p->other,
                          "--old-options",
                          old_server,
                          "--new-options",
                          new_server,
                          "--username",
                          upgrade_job_of(m->job->arguments).user,
                          "--socketdir",
                          p->work,
                          NULL};
    buf_auto output = {.max = 64 << 20};
    int status;

    /* The new server also runs once the files are linked. A login trigger would then damage the old directory. */
    session_export(SESSION_SUPERUSER, data_major(p->data), "-c session_preload_libraries= -c local_preload_libraries=");
    snprintf(jobs, sizeof(jobs), "%u", jobs_nr);
    /* With archive_mode off, its checkpoints would remove WAL that a cancel still has to archive. */
    snprintf(old_server, sizeof(old_server), BOTH_SERVERS "-c config_file='%s' -c archive_command= %s", hba,
             lock_table_parameter(data_major(p->data)), workers, member_text(m->job->host, "config_file"),
             data_major(p->data) >= 15 ? "-c archive_library=" : "");
    snprintf(new_server, sizeof(new_server), BOTH_SERVERS "-c archive_mode=off", hba,
             lock_table_parameter(data_major(p->other)), workers);
    status =
        program_run(&(struct program){.argv = argv, .input = "", .capture = CAPTURE_STDOUT | CAPTURE_STDERR}, &output);
    if (status < 0)
        file_failed(&m->io, "run", program);
    else if (status > 0)
        pg_upgrade_explain(m, status, buf_cstr(&output));
    return m->io.err;
}

/* Completes the new catalogs before any member has them, so that no client ever sees them incomplete, whatever happens
 * after the commit. A table that was partitioned since the check still cancels the upgrade. This reads no table's rows,
 * and so writes nothing to the files that both versions share. */
static int complete_catalogs(struct member_upgrade *m)
{
    struct backup_job job = *m->job;
    struct report r;

    report_init(&r, &job);
    job.login = scratch_login(&r);
    if (scratch_start(&r)) {
        (void)(report_connect(&r) && indexes_check_partitions(&r) && indexes_mark(&r) && role_settings_restore(&r));
        PQfinish(r.conn);
        (void)scratch_stop(&r);
    }
    return r.found.refused != NULL ? member_fail(m, r.found.refused) : 0;
}

int pg_upgrade_run(struct member_upgrade *m)
{
    /* initdb's files trust everyone. The script would delete the data directory, whose path stays. */
    static const char *const unwanted[] = {"delete_old_cluster.sh", "data/postgresql.conf", "data/postgresql.auto.conf",
                                           "data/pg_hba.conf", "data/pg_ident.conf"};
    const json_t *lost = upgrade_job_of(m->job->arguments).slots_lost;
    char path[PG_PATH_LEN];

    if (data_major(m->paths.data) >= 17) {
        for (size_t i = 0; i < json_array_size(lost) && m->io.err == 0; i++)
            disguise_slot(m, json_string_value(json_array_get(lost, i)));
    }
    path_join(path, m->paths.work, "pg_hba.conf");
    if (m->io.err != 0 || write_atomically(&m->io, path, "local all all trust\n", 0600, false) != 0 ||
        run(m, path) != 0 || complete_catalogs(m) != 0)
        return m->io.err;
    for (size_t i = 0; i < sizeof(unwanted) / sizeof(unwanted[0]); i++) {
        if (file_unlink(&m->io, path_join(path, m->paths.work, unwanted[i])) != 0)
            return m->io.err;
    }
    return carry_generations(m);
}
