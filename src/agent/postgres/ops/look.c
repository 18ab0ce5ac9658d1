/* LOOK: what is in the data directory, and does a server run on it? A running one is adopted. Between two inspections,
 * the operations that change the directory report here. */

#include "look.h"
#include "pgdata/conf/recovery_target.h"
#include "pgdata/files/lock_file.h"
#include "pgdata/files/upgrade_files.h"
#include "pgdata/files/claim.h"
#include "agent/postgres/archive/received_wal.h"
#include "agent/postgres/fast_shutdown.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/pg.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ADOPT_MS = 3000 };

struct look {
    struct job job;
    char data_dir[PG_PATH_LEN], marker[PG_PATH_LEN], marker2[PG_PATH_LEN], exe[PG_PATH_LEN];
    char conf[PG_PATH_LEN], reinits_path[PG_PATH_LEN], in_effect_path[PG_PATH_LEN];
    bool exe_in_bin_dir; /* else `exe` is as bin_name gives it */
    struct layout layout;
    /* found */
    struct adopted adopted;
    struct reinit_record reinits;
    enum pg_data data;
    char words[REASON_LEN];
    char real_dir[PG_PATH_LEN];
    struct guard_inode inode;
    unsigned major;
    bool listed, standby_signal, recovery_signal, half_rewound, lent, untouched;
    bool upgrading, upgraded; /* unresolved; resolved, with leftovers */
    bool converting;          /* a server that runs is pg_upgrade's: it has no clients, and RECLAIM stops it */
    const char *foreign; /* marker of a copy that was made into another directory, NULL none */
    int pid;
    uint64_t start_ticks;
    bool swept; /* processes of a server whose postmaster is dead were found, and killed */
    char *dynamic_json;
    char dynamic_words[REASON_LEN];
    char provenance[PROVENANCE_LEN], start_record[START_RECORD_LEN], inheritance[INHERITANCE_LEN];
    uint64_t started_ns;
    bool new_copy;
    char target[REASON_LEN];
    bool shut_out;
};

/* ---- in the pool ---- */

static bool marked(struct look *look, const char *marker)
{
    char text[CLAIM_LEN];

    if (!file_head(marker, text, sizeof(text)) && access(marker, F_OK) != 0) /* a read error must not hide it */
        return false;
    if (!claim_fits(text, look->real_dir, true))
        look->foreign = marker;
    look->half_rewound = look->half_rewound || strcmp(text, "rewind\n") == 0;
    look->lent = look->lent || strncmp(text, CLAIM_LENT, strlen(CLAIM_LENT)) == 0;
    return true;
}

/* Without its records, data with commits that the primary lacks would be rewound, and no copy kept. */
static void read_record(struct look *look, enum pg_file which, char *ret, size_t size)
{
    char path[PG_PATH_LEN];

    path_join(path, look->real_dir, pg_file_names[which]);
    if (file_head(path, ret, size)) {
        if (ret[0] == '\0')
            snprintf(ret, size, RECORD_TORN);
    } else if (errno != ENOENT) {
        look->data = PG_DATA_UNREADABLE;
        snprintf(look->words, sizeof(look->words), "cannot read %.150s: %s", path, strerror(errno));
    }
}

/* A rewind leaves a backup_label too. So does a primary that crashes during an exclusive backup, up to PostgreSQL 14. */
static bool is_base_backup(const struct look *look)
{
    char path[PG_PATH_LEN], label[512];

    if (!file_head(path_join(path, look->real_dir, "backup_label"), label, sizeof(label)))
        return false;
    return strstr(label, "\nBACKUP METHOD: streamed\n") != NULL ||
           (strstr(label, "\nBACKUP METHOD: pg_start_backup\n") != NULL && look->standby_signal);
}

static void look_at_directory(struct look *look)
{
    bool stale;
    int empty = directory_empty(look->data_dir), error = errno;

    real_path(look->data_dir, look->real_dir);
    look->inode = guard_inode_of(look->data_dir);
    look->listed = empty >= 0;
    if (empty < 0) {
        look->data = PG_DATA_UNREADABLE;
        snprintf(look->words, sizeof(look->words), "cannot read %.150s: %s", look->data_dir, strerror(error));
        return;
    }
    look->upgraded = upgrade_resolved(look->real_dir);
    look->lent = look->upgrading = upgrade_unresolved(look->real_dir); /* S54 */
    if (empty > 0) {
        look->data = PG_DATA_EMPTY;
        return;
    }
    look->major = data_major(look->real_dir);
    look->standby_signal = has_file(look->real_dir, "standby.signal");
    look->converting = look->upgrading && upgrade_is_held(look->real_dir);
    look->pid = look->converting ? 0 : server_in(look->real_dir, &look->start_ticks, &stale);
    if (marked(look, look->marker) || marked(look, look->marker2) || look->upgrading)
        look->data = PG_DATA_HALF;
    if (look->foreign != NULL) {
        look->data = PG_DATA_UNREADABLE;
        snprintf(look->words, sizeof(look->words),
                 "%.60s was put here after a base backup into another directory had been interrupted: if its data "
                 "is good, remove %.80s", look->data_dir, look->foreign);
    } else if (look->data == PG_DATA_HALF) {
    } else if (look->major == 0 || !has_file(look->real_dir, "global/pg_control")) {
        look->data = PG_DATA_UNREADABLE;
        snprintf(look->words, sizeof(look->words), "%.150s is not a PostgreSQL data directory",
                 look->data_dir);
    } else {
        look->data = PG_DATA_USED;
        look->untouched = files_untouched(look->real_dir);
        look->recovery_signal = has_file(look->real_dir, "recovery.signal");
        look->dynamic_json = kept_config_read(look->real_dir, look->dynamic_words);
        look->new_copy = is_base_backup(look);
        if (!look->standby_signal) /* a replica method may leave a target behind */
            recovery_target_options(look->real_dir, look->target, sizeof(look->target));
        look->started_ns = start_time_read(look->real_dir);
        read_record(look, PG_FILE_PROVENANCE, look->provenance, sizeof(look->provenance));
        read_record(look, PG_FILE_STARTS, look->start_record, sizeof(look->start_record));
    }
}

/* A backend that is busy does not notice that its postmaster is dead, and may still answer a commit: that
 * no server was found may be said only when none of its processes is left. */
static void sweep(struct look *look)
{
    char path[PG_PATH_LEN], text[32];
    int single = file_head(path_join(path, look->real_dir, "postmaster.pid"), text, sizeof(text)) ? -atoi(text) : 0;
    int left;

    if (look->pid != 0 || look->data == PG_DATA_EMPTY || look->converting)
        return;
    if (single > 0 && process_start_ticks(single) != 0)
        return; /* an operator's `postgres --single` has no postmaster */
    look->swept = guard_kill_postgres(0, 0, look->real_dir, look->inode, look->exe, 1) > 0;
    if (!look->swept)
        return;
    left = guard_kill_postgres(0, 0, look->real_dir, look->inode, look->exe, KILL_ROUNDS);
    if (left != 0)
        job_error(&look->job, ERR_BUSY,
                  "%d processes of a PostgreSQL without postmaster survived SIGKILL: they hang in the kernel, most "
                  "likely on the disk of %s",
                  left, look->real_dir);
}

/* Puts the file of that name in another directory. */
static void move_path(char path[PG_PATH_LEN], const char *directory)
{
    char name[PG_PATH_LEN / 4];

    snprintf(name, sizeof(name), "%.250s", basename(path));
    snprintf(path, PG_PATH_LEN, "%.700s%s%s", directory, directory[0] != '\0' ? "/" : "", name);
}

/* A restore may have emptied a lent directory. It needs the programs that ran last. */
static void find_layout(struct look *look)
{
    json_auto_t *last = look->lent && look->major == 0 ? json_load_file(look->in_effect_path, 0, NULL) : NULL;
    struct layout *layout = &look->layout;

    layout_find(layout, last != NULL ? (unsigned)member_count(last, "major") : look->major);
    if (look->exe_in_bin_dir || layout->bin_dir[0] != '\0')
        move_path(look->exe, layout->bin_dir);
    move_path(look->conf, layout->config_moved || layout->config_dir[0] == '\0' ? look->data_dir : layout->config_dir);
}

static void look_at_server(struct look *look)
{
    char path[PG_PATH_LEN];

    adopted_read(look->real_dir, look->conf, &look->adopted);
    path_join(path, look->real_dir, pg_file_names[PG_FILE_INHERITANCE]);
    (void)file_head(path, look->inheritance, sizeof(look->inheritance));
    snprintf(path, sizeof(path), "%.*spg_hba.conf", (int)(basename(look->conf) - look->conf), look->conf);
    look->shut_out = shut_out_found(path);
}

static void look_run(struct job *job)
{
    struct look *look = (struct look *)(void *)job;
    char text[64];

    if (file_head(look->reinits_path, text, sizeof(text)))
        (void)sscanf(text, "%u %" SCNu64 " %" SCNu64, &look->reinits.count, &look->reinits.first_us, &look->reinits.last_us);
    look_at_directory(look);
    find_layout(look);
    if (strchr(look->exe, '/') != NULL)
        real_path(look->exe, look->exe);
    sweep(look);
    if (look->pid != 0)
        look_at_server(look);
}

static void look_close(struct job *job)
{
    free(((struct look *)(void *)job)->dynamic_json);
}

/* ---- on the loop ---- */

struct found_server {
    int pid; /* 0 none */
    uint64_t start_ticks;
    bool listed, has_target;
};
OP_STATE(struct found_server, NULL);

static void unreadable(struct pg *pg, const char *words)
{
    pg->facts.data = PG_DATA_UNREADABLE;
    snprintf(pg->facts.data_errmsg, sizeof(pg->facts.data_errmsg), "%.250s", words);
    pg->facts.data_code = CODE_NONE;
}

static void ended(struct pg *pg, int err)
{
    (void)err; /* no control data or no answer yet: the facts say so */
    op_end(pg, pg->op.abort_err);
}

static int adopted_known(struct pg *pg)
{
    if (pg->process.pid == 0 || pg->facts.run == PG_RUN_UP)
        return 1;
    return pg_now_ms(pg) - pg->op.began_ms > ADOPT_MS;
}

static void adopt(struct pg *pg, int err)
{
    char errmsg[ERRMSG_LEN];
    int pid = self(pg)->pid;

    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    if (pg->facts.data == PG_DATA_USED && err != 0)
        unreadable(pg, pg->op.result.errmsg);
    if (pid == 0 || pg->process.pid != 0) {
        op_end(pg, 0);
        return;
    }
    pg_new_address(pg);
    if (process_adopt(pg, pid, self(pg)->start_ticks, errmsg) != 0) {
        log_info(pg->cfg.log, "the server found is not adopted: %s", errmsg);
        op_end(pg, 0);
        return;
    }
    log_info(pg->cfg.log, "adopted the running PostgreSQL (pid %d)", pid);
    fast_shutdown_resume_sessions(pg);
    received_wal_adopt(pg);
    op_until(pg, adopted_known, 20, ended);
}

static void find_backlog(struct pg *pg, int err)
{
    if (err == 0 && self(pg)->has_target)
        pg->facts.hand_restore.timeline = control_timeline(&pg->facts.control);
    if (err != 0)
        adopt(pg, err);
    else
        seq_backlog(pg, BACKLOG_FIND, adopt);
}

static void control(struct pg *pg, int err)
{
    unsigned binary = err == 0 ? pg->binary_major : 0;
    char words[REASON_LEN];

    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    pg->facts.replaceable = binary != 0 && self(pg)->listed;
    if (binary == 0) {
        snprintf(words, sizeof(words), "%.200s", pg->op.result.errmsg);
        unreadable(pg, words);
        adopt(pg, 0); /* a server may run all the same: it must be known */
        return;
    }
    if (pg->major == 0)
        pg->major = binary;
    if (pg->facts.data == PG_DATA_USED && pg->major != binary) {
        snprintf(words, sizeof(words),
                 "the data directory is of PostgreSQL %u, the binaries are of %u", pg->major,
                 binary);
        unreadable(pg, words);
        adopt(pg, 0);
        return;
    }
    if (pg->facts.data == PG_DATA_USED || pg->facts.data == PG_DATA_HALF)
        seq_control(pg, find_backlog);
    else
        adopt(pg, 0);
}

static void looked(struct pg *pg, int err)
{
    struct look *look = (struct look *)(void *)pg->op.done_job;
    struct pg_facts *facts = &pg->facts;

    if (look != NULL && look->swept)
        log_warning(pg->cfg.log, "killed the remaining PostgreSQL processes after the postmaster's exit");
    if (op_return_if_error(pg, err))
        return;
    pg->vanished = look->data == PG_DATA_EMPTY &&
                   (pg->vanished || (facts->data == PG_DATA_USED && facts->server_version != 0)); /* a server ran on it */
    facts->data = pg->vanished ? PG_DATA_UNREADABLE : look->data;
    snprintf(facts->data_errmsg, sizeof(facts->data_errmsg), "%s",
             pg->vanished ? "its data was there a moment ago, and it is empty now: mount its volume again; or, if it "
                            "is meant to be empty, restart pgquorum"
                          : look->words);
    facts->data_code = pg->vanished ? CODE_DATA_VANISHED : CODE_NONE;
    data_take_dynamic_json(pg, &look->dynamic_json, look->dynamic_words);
    data_set_signals(pg, look->standby_signal, look->recovery_signal);
    snprintf(pg->real_dir, sizeof(pg->real_dir), "%s", look->real_dir);
    if (pg->process.pid == 0) {
        snprintf(pg->exe, sizeof(pg->exe), "%s", look->exe);
        pg->data_inode = look->inode;
        pg->adopted = look->adopted;
        shut_out_set(pg, look->shut_out);
    }
    if (look->data == PG_DATA_EMPTY)
        control_set(pg, &(struct controldata){0});
    pg->major = look->major;
    layout_take(pg, &look->layout);
    facts->half_rewound = look->half_rewound;
    facts->lent = look->lent && facts->data == PG_DATA_HALF;
    facts->untouched = look->untouched;
    memcpy(facts->provenance, look->provenance, sizeof(facts->provenance));
    memcpy(facts->start_record, look->start_record, sizeof(facts->start_record));
    memcpy(facts->inheritance, look->inheritance, sizeof(facts->inheritance));
    facts->new_copy = look->new_copy && look->pid == 0;
    if (pg->process.pid == 0)
        starts_found(pg, look->started_ns);
    pg->upgrading = look->upgrading;
    if (look->upgraded)
        leftovers_found(pg);
    facts->reinits = look->reinits;
    self(pg)->pid = look->pid;
    self(pg)->listed = look->listed;
    self(pg)->has_target = look->target[0] != '\0';
    if (self(pg)->has_target) {
        facts->hand_restore = (struct pg_hand_restore){.unfinished = look->recovery_signal};
        facts->hand_restore.found_us = pg->cfg.clock->wall_us(pg->cfg.clock->ctx);
        memcpy(facts->hand_restore.target, look->target, sizeof(look->target));
    }
    self(pg)->start_ticks = look->start_ticks;
    seq_version(pg, control);
}

void order_look(struct pg *pg)
{
    struct look look = {.job = {.run = look_run, .close = look_close}, .exe_in_bin_dir = pg_bin_dir(pg)[0] != '\0'};

    snprintf(look.data_dir, sizeof(look.data_dir), "%s", pg->data_dir);
    snprintf(look.marker, sizeof(look.marker), "%s", pg->marker);
    snprintf(look.marker2, sizeof(look.marker2), "%s", pg->marker2);
    pg_bin(pg, "postgres", look.exe);
    settings_conf_path(pg, look.conf);
    in_effect_path(pg, look.in_effect_path, sizeof(look.in_effect_path));
    layout_init(&look.layout, pg);
    reinits_path(pg, look.reinits_path);
    op_enter(pg, &sequence, op_end);
    op_job(pg, JOB_COPY(look), looked);
}

/* ---- reports of other operations ---- */

void data_set(struct pg *pg, enum pg_data data, bool half_rewound)
{
    pg->facts.data = data;
    pg->facts.half_rewound = half_rewound;
    pg->facts.lent = pg->facts.untouched = false;
}

void data_set_lent(struct pg *pg, bool upgrading)
{
    pg->upgrading = upgrading;
    data_set(pg, PG_DATA_HALF, false);
    pg->facts.lent = true;
}

void data_look_again(struct pg *pg)
{
    pg->facts.data = PG_DATA_UNKNOWN;
    pg->facts.lent = false;
}

void data_set_signals(struct pg *pg, bool standby_signal, bool recovery_signal)
{
    pg->facts.standby_signal = standby_signal;
    pg->facts.recovery_signal = recovery_signal;
}

void data_started(struct pg *pg)
{
    struct pg_hand_restore *restore = &pg->facts.hand_restore;

    pg->facts.new_copy = false;
    if (restore->unfinished && !restore->passed) {
        log_warning(pg->cfg.log, "the data directory was restored outside pgquorum; its recovery target is ignored, and "
                                 "it replays to the end. To restore the cluster: pgquorum restore %s", restore->target);
        restore->passed = true;
    }
}

void data_set_reinits(struct pg *pg, const struct reinit_record *reinits)
{
    pg->facts.reinits = *reinits;
}

void data_take_dynamic_json(struct pg *pg, char **text, const char errmsg[REASON_LEN])
{
    text_replace(&pg->facts.dynamic_json, *text);
    *text = NULL;
    memcpy(pg->facts.dynamic_errmsg, errmsg, REASON_LEN);
}
