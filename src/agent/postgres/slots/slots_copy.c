/* Slots of a server that is about to start. A primary keeps the positions it had; a standby gets copies.
 *
 * Up to PostgreSQL 16 a standby cannot make a logical slot at the position of the primary's. But the server reads
 * its slots from pg_replslot when it starts, and the primary's state files are fit for it: same databases, same
 * WAL. So before the start of a standby
 *
 *   1. the primary is asked for the state files of the declared slots, and for the snapshot of running
 *      transactions that decoding begins with (pg_logical/snapshots),
 *   2. WAL from restart_lsn that is missing here is fetched, within limits (slots_wal.c),
 *   3. what is usable is put in place: its WAL is there, and there is room for the slot.
 *
 * A slot that this member has already with the same generation stays: it was the primary's own. Whatever fails,
 * the standby starts all the same: slots_plan() tells what is missing. Copied logical slots get no note of their
 * generation before they are known to be decodable (docs/reference/slots.md, clause 4).
 *
 * From PostgreSQL 17 on the same is done where its own synchronisation cannot work (slot_state.h). */

#include "slots_copy.h"
#include "agent/postgres/pg.h"
#include "pgdata/files/slot_marker.h"
#include "pgdata/formats/slot_state.h"
#include "agent/postgres/slots/slots_wal.h"
#include "pgdata/wal/segment.h"
#include "os/fs.h"
#include "os/group_access.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    OPEN_MS = 1500, /* a standby that starts is needed, too */
    QUERY_MS = 3000,
    STATE_MAX = 4096, /* bytes of a state file */
    SNAPSHOT_MAX = 1 << 20,
    CHECKSUM_AT = 4,
    VERSION_AT = 8,
    RESTART_LSN_AT = 96, /* in ReplicationSlotOnDisk: behind its head, name, database, persistency and xmins */
};
static const uint32_t STATE_MAGIC = 0x1051CA1;

struct copy {
    char name[NAME_LEN];
    bool logical;
    bool synced; /* PostgreSQL advances it, and invalidates it if it loses rows */
    uint64_t generation;
    uint64_t restart_lsn;
    uint64_t confirmed_lsn; /* of our own slot, when the server last told */
    uint8_t *state, *snapshot; /* snapshot NULL: decoding needs none */
    size_t state_len, snapshot_len;
};

struct copies {
    struct job job;
    char data_dir[PG_PATH_LEN];
    uint32_t segment_size, block_size, timeline;
    unsigned slots_max;
    bool syncs_slots, no_sync; /* PostgreSQL 17 or newer; as in slot_route */
    uint64_t replayed_lsn;       /* as in slot_route */
    unsigned nr, fetched;
    struct copy copies[SERVER_SLOTS_MAX];
    struct buf said; /* lines for the log */
};

static void copies_close(struct job *job)
{
    struct copies *copies = (struct copies *)(void *)job;

    for (unsigned i = 0; i < copies->nr; i++) {
        free(copies->copies[i].state);
        free(copies->copies[i].snapshot);
    }
    buf_close(&copies->said);
}

/* ---- reading the upstream's answers ---- */

static uint8_t *unhex(const char *text, size_t max, size_t *ret_len)
{
    size_t len = strlen(text) / 2;
    uint8_t *bytes = len == 0 || len > max ? NULL : malloc(len);

    for (size_t i = 0; bytes != NULL && i < len; i++) {
        int high = hex_digit(text[2 * i]), low = hex_digit(text[2 * i + 1]);

        if (high > 15 || low > 15) {
            free(bytes);
            return NULL;
        }
        bytes[i] = (uint8_t)(high * 16 + low);
    }
    *ret_len = len;
    return bytes;
}

/* PostgreSQL writes in the order of its machine, and primary and standby are of one kind. */
static bool read_state(struct copy *copy)
{
    uint32_t magic;

    if (copy->state == NULL || copy->state_len < RESTART_LSN_AT + sizeof(copy->restart_lsn))
        return false;
    memcpy(&magic, copy->state, sizeof(magic));
    memcpy(&copy->restart_lsn, copy->state + RESTART_LSN_AT, sizeof(copy->restart_lsn));
    return magic == STATE_MAGIC && copy->restart_lsn != 0;
}

static bool checksum_fits(const uint8_t *state, size_t len)
{
    uint32_t checksum = crc32c(0, state + VERSION_AT, len - VERSION_AT);

    return memcmp(state + CHECKSUM_AT, &checksum, sizeof(checksum)) == 0;
}

static void update_checksum(uint8_t *state, size_t len)
{
    uint32_t checksum = crc32c(0, state + VERSION_AT, len - VERSION_AT);

    memcpy(state + CHECKSUM_AT, &checksum, sizeof(checksum));
}

/* False: the copy is not installed. */
static bool choose_keeper(const struct copies *copies, struct copy *copy)
{
    enum slot_updater keeper;

    if (!copy->logical || !copies->syncs_slots)
        return true;
    keeper = slot_state_copy_updater(copy->state, copy->state_len, copies->no_sync, copies->replayed_lsn);
    if (keeper == UPDATER_NONE || !checksum_fits(copy->state, copy->state_len))
        return false;
    slot_state_set_updater(copy->state, copy->state_len, keeper);
    update_checksum(copy->state, copy->state_len);
    copy->synced = keeper == UPDATER_POSTGRES;
    return true;
}

static void read_states(struct copies *copies, const PGresult *res)
{
    for (int i = 0; i < PQntuples(res) && copies->nr < SERVER_SLOTS_MAX; i++) {
        struct copy *copy = &copies->copies[copies->nr];

        memset(copy, 0, sizeof(*copy));
        snprintf(copy->name, sizeof(copy->name), "%s", PQgetvalue(res, i, 0));
        copy->logical = PQgetvalue(res, i, 1)[0] == 't';
        copy->generation = strtoull(PQgetvalue(res, i, 2), NULL, 10);
        copy->state = unhex(PQgetvalue(res, i, 3), STATE_MAX, &copy->state_len);
        if (copy->generation != 0 && read_state(copy) && choose_keeper(copies, copy))
            copies->nr++;
        else
            free(copy->state);
    }
}

/* ---- in the pool ---- */

static void remove_flat(const char *path)
{
    dir_auto *dir = opendir(path);

    for (const char *name; (name = directory_next(dir)) != NULL;) {
        if (name[0] != '.')
            unlinkat(dirfd(dir), name, 0);
    }
    rmdir(path);
}

/* PostgreSQL refuses to start with more slots than max_replication_slots. */
static unsigned count_slots(const char *replslot)
{
    dir_auto *dir = opendir(replslot);
    unsigned n = 0;

    for (const char *name; (name = directory_next(dir)) != NULL;)
        n += strchr(name, '.') == NULL;
    return n;
}

static bool install_snapshot(const struct copies *copies, const struct copy *copy)
{
    char path[PG_PATH_LEN + 64];

    if (copy->snapshot == NULL)
        return true;
    snprintf(path, sizeof(path), "%s/pg_logical/snapshots/%" PRIX32 "-%" PRIX32 ".snap", copies->data_dir,
             (uint32_t)(copy->restart_lsn >> 32), (uint32_t)copy->restart_lsn);
    return access(path, F_OK) == 0 || write_synced(path, copy->snapshot, copy->snapshot_len);
}

/* A directory that ends in .tmp is removed by PostgreSQL when it starts: a half-made one does no harm. */
static bool install_files(const struct copy *copy, const char *replslot, const char *slot_dir)
{
    char made[PG_PATH_LEN + 128], path[PG_PATH_LEN + 160], text[24];

    snprintf(made, sizeof(made), "%s.tmp", slot_dir);
    remove_flat(made);
    if (group_access_mkdir(made) != 0)
        return false;
    snprintf(path, sizeof(path), "%s/state", made);
    if (!write_synced(path, copy->state, copy->state_len))
        return false;
    snprintf(path, sizeof(path), "%s/" SLOT_NOTE_FILE, made);
    snprintf(text, sizeof(text), "%" PRIu64 "\n", !copy->logical || copy->synced ? copy->generation : 0);
    if (!write_synced(path, text, strlen(text)) || !directory_synced(made))
        return false;
    remove_flat(slot_dir);
    return rename(made, slot_dir) == 0 && directory_synced(replslot);
}

static void install(struct copies *copies, const struct copy *copy)
{
    char replslot[PG_PATH_LEN + 16], slot_dir[PG_PATH_LEN + 96];
    bool exists;

    snprintf(replslot, sizeof(replslot), "%s/pg_replslot", copies->data_dir);
    snprintf(slot_dir, sizeof(slot_dir), "%s/%s", replslot, copy->name);
    exists = access(slot_dir, F_OK) == 0;
    if (exists && slot_marker_generation(slot_dir) == copy->generation)
        return;
    if (!slots_wal_exists(copies->data_dir, copy->restart_lsn, copies->segment_size))
        buf_printf(&copies->said, "replication slot %s is not copied yet: WAL that it needs is not here\n", copy->name);
    else if (!exists && count_slots(replslot) >= copies->slots_max)
        buf_printf(&copies->said, "replication slot %s is not copied: max_replication_slots is %u\n", copy->name,
                   copies->slots_max);
    else if (!install_snapshot(copies, copy) || !install_files(copy, replslot, slot_dir))
        buf_printf(&copies->said, "replication slot %s is not copied: %s\n", copy->name, strerror(errno));
    else
        buf_printf(&copies->said, "replication slot %s: copied from the primary\n", copy->name);
}

static void install_run(struct job *job)
{
    struct copies *copies = (struct copies *)(void *)job;

    for (unsigned i = 0; i < copies->nr; i++)
        install(copies, &copies->copies[i]);
}

/* ---- our own slots, changed in place ---- */

static bool state_load(const char *slot_dir, uint8_t state[STATE_MAX], size_t *ret_len)
{
    char path[PG_PATH_LEN + 128];
    fd_auto fd = -1;
    ssize_t len;

    snprintf(path, sizeof(path), "%s/state", slot_dir);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    len = fd >= 0 ? read(fd, state, STATE_MAX) : -1;
    *ret_len = (size_t)len;
    return len >= RESTART_LSN_AT + 2 * (ssize_t)sizeof(uint64_t) && checksum_fits(state, *ret_len);
}

static bool state_save(const char *slot_dir, uint8_t state[STATE_MAX], size_t len)
{
    char path[PG_PATH_LEN + 128], made[PG_PATH_LEN + 128];

    update_checksum(state, len);
    snprintf(path, sizeof(path), "%s/state", slot_dir);
    snprintf(made, sizeof(made), "%s/state.tmp", slot_dir); /* removed by PostgreSQL when it starts */
    return write_synced(made, state, len) && rename(made, path) == 0 && directory_synced(slot_dir);
}

/* PostgreSQL saves at checkpoints how far the consumer of a logical slot is. After a crash it would go back there, and
 * send again what came since. What it had told us was confirmed: that is saved now, as the next checkpoint would have
 * done. Clause 2, never beyond: the slot must be the same one, by its note, and its WAL must still reach so far. */
static void keep_run(struct job *job)
{
    enum { LEN_12 = 176, CONFIRMED_AT_12 = 104, CONFIRMED_AT = 112 }; /* version 13 has put a field before it */
    struct copies *copies = (struct copies *)(void *)job;

    EACH_OF(copies->copies, copies->nr, copy) {
        uint64_t page = (copy->confirmed_lsn - 1) / copies->block_size * copies->block_size, restart_lsn, saved_lsn;
        char slot_dir[PG_PATH_LEN + 96], path[PG_PATH_LEN + 64], name[WAL_NAME_LEN];
        uint8_t state[STATE_MAX];
        size_t len, at;

        wal_name(copies->timeline, page / copies->segment_size, copies->segment_size, name);
        snprintf(path, sizeof(path), "%s/pg_wal/%s", copies->data_dir, name);
        snprintf(slot_dir, sizeof(slot_dir), "%s/pg_replslot/%.*s", copies->data_dir, NAME_LEN, copy->name);
        if (slot_marker_generation(slot_dir) != copy->generation || !wal_page_written(path, page, copies->segment_size) ||
            !state_load(slot_dir, state, &len))
            continue;
        at = len == LEN_12 ? CONFIRMED_AT_12 : CONFIRMED_AT;
        memcpy(&restart_lsn, state + RESTART_LSN_AT, sizeof(restart_lsn));
        memcpy(&saved_lsn, state + at, sizeof(saved_lsn));
        if (saved_lsn < restart_lsn || saved_lsn >= copy->confirmed_lsn)
            continue;
        memcpy(state + at, &copy->confirmed_lsn, sizeof(copy->confirmed_lsn));
        (void)state_save(slot_dir, state, len); /* else some changes come again */
    }
}

void seq_keep_positions(struct pg *pg, op_next after)
{
    const struct pg_facts *facts = &pg->facts;
    struct copies *copies = job_new(sizeof(*copies), keep_run);

    if (copies == NULL) {
        after(pg, 0);
        return;
    }
    snprintf(copies->data_dir, sizeof(copies->data_dir), "%s", pg->data_dir);
    copies->segment_size = pg->control.control.wal_segment_size;
    copies->block_size = pg->control.wal_block_size;
    copies->timeline = facts->timeline;
    EACH_OF(facts->slots, facts->slots_nr, slot) {
        struct copy *copy = &copies->copies[copies->nr];

        if (!slot->logical || slot->temporary || slot->generation == 0 || slot->confirmed_lsn == 0)
            continue;
        memcpy(copy->name, slot->name, sizeof(copy->name));
        copy->generation = slot->generation;
        copy->confirmed_lsn = slot->confirmed_lsn;
        copies->nr++;
    }
    op_job(pg, &copies->job, after);
}

/* Passes a slot between PostgreSQL's synchronisation and the agent. The worker gives up at a slot that is not its own,
 * such as a former primary's, and the agent cannot advance one that is. Only a verified copy changes hands; false: it
 * must be removed. */
static bool adopt(const char *slot_dir, bool no_sync)
{
    uint8_t state[STATE_MAX];
    enum slot_updater keeper;
    size_t len;

    if (!state_load(slot_dir, state, &len))
        return false;
    keeper = slot_state_wanted_updater(state, len, no_sync);
    if (keeper == slot_state_updater(state, len))
        return keeper != UPDATER_NONE;
    if (slot_marker_generation(slot_dir) == 0)
        return false;
    slot_state_set_updater(state, len, keeper);
    return state_save(slot_dir, state, len);
}

static void adopt_run(struct job *job)
{
    struct copies *copies = (struct copies *)(void *)job;

    for (unsigned i = 0; i < copies->nr; i++) {
        char slot_dir[PG_PATH_LEN + 96];

        snprintf(slot_dir, sizeof(slot_dir), "%s/pg_replslot/%s", copies->data_dir, copies->copies[i].name);
        if (!adopt(slot_dir, copies->no_sync))
            remove_flat(slot_dir);
    }
}

/* ---- the sequence ---- */

struct copying {
    struct copies *copies; /* owned until it is submitted as a job */
};

static void copying_close(void *state)
{
    struct copies *copies = ((struct copying *)state)->copies;

    if (copies != NULL)
        copies_close(&copies->job);
    free(copies);
}

OP_STATE(struct copying, copying_close);

/* The standby starts in any case, unless its order was cancelled. */
static void finish(struct pg *pg, int err)
{
    if (err != 0 && pg->op.abort_err == 0)
        log_info(pg->cfg.log, "replication slots are not copied from the primary: %s", pg->op.result.errmsg);
    if (pg->op.abort_err == 0)
        pg->op.result.errmsg[0] = '\0';
    op_sql_close(pg);
    op_return(pg, pg->op.abort_err);
}

static void copied(struct pg *pg, int err)
{
    struct copies *copies = (struct copies *)(void *)pg->op.done_job;
    char *line, *at;

    if (copies != NULL && copies->said.len > 0) {
        (void)buf_cstr(&copies->said);
        for (line = strtok_r((char *)copies->said.bytes, "\n", &at); line != NULL; line = strtok_r(NULL, "\n", &at))
            log_info(pg->cfg.log, "%s", line);
    }
    finish(pg, err);
}

/* WAL for one after the other; what does not come keeps only its own slot out. */
static void fetch_wal(struct pg *pg, int err)
{
    struct copies *copies = self(pg)->copies;

    if (pg->op.abort_err != 0) {
        finish(pg, err);
    } else if (copies->fetched < copies->nr) {
        seq_fetch_wal(pg, copies->copies[copies->fetched++].restart_lsn, fetch_wal);
    } else {
        self(pg)->copies = NULL; /* the job's end frees it */
        op_job(pg, &copies->job, copied);
    }
}

static void got_snapshots(struct pg *pg, int err)
{
    struct copies *copies = self(pg)->copies;
    int column = 0;

    if (err != 0 || PQntuples(pg->op.res) != 1) {
        finish(pg, err != 0 ? err : ERR_SQL);
        return;
    }
    for (unsigned i = 0; i < copies->nr; i++) {
        struct copy *copy = &copies->copies[i];

        if (copy->logical && column < PQnfields(pg->op.res))
            copy->snapshot = unhex(PQgetvalue(pg->op.res, 0, column++), SNAPSHOT_MAX, &copy->snapshot_len);
    }
    fetch_wal(pg, 0);
}

static void got_states(struct pg *pg, int err)
{
    struct copies *copies = self(pg)->copies;
    const char *separator = "SELECT ";
    buf_auto query = {.max = 1 << 16};

    if (err != 0) {
        finish(pg, err);
        return;
    }
    read_states(copies, pg->op.res);
    EACH_OF(copies->copies, copies->nr, copy) {
        if (!copy->logical)
            continue;
        buf_printf(&query, "%sencode(pg_read_binary_file('pg_logical/snapshots/%" PRIX32 "-%" PRIX32 ".snap', 0, %d, true), 'hex')",
                   separator, (uint32_t)(copy->restart_lsn >> 32), (uint32_t)copy->restart_lsn, SNAPSHOT_MAX);
        separator = ", ";
    }
    if (copies->nr == 0)
        finish(pg, 0);
    else if (query.len > 0 || query.failed)
        op_sql_query(pg, buf_cstr(&query), QUERY_MS, got_snapshots);
    else
        fetch_wal(pg, 0);
}

/* The rewind role may call pg_read_binary_file. Only slots with a note are the recorded ones. */
static void ask_states(struct pg *pg, int err)
{
    static const char from[] = "encode(pg_read_binary_file('pg_replslot/' || slot_name || '/";
    buf_auto query = {.max = 1 << 16};

    if (err != 0) {
        finish(pg, err);
        return;
    }
    buf_printf(&query,
               "SELECT slot_name, slot_type = 'logical', %s" SLOT_NOTE_FILE "', 0, 20, true), 'escape'),"
               " %sstate', 0, %d, true), 'hex') FROM pg_replication_slots WHERE NOT temporary AND slot_name IN (",
               from, from, STATE_MAX);
    for (unsigned i = 0; i < pg->slots.wanted_nr; i++)
        buf_printf(&query, "%s'%s'", i > 0 ? ", " : "", pg->slots.wanted[i].name);
    buf_printf(&query, ")");
    op_sql_query(pg, buf_cstr(&query), QUERY_MS, got_states);
}

static const json_t *parameter(const struct pg *pg, const char *name)
{
    return json_object_get(json_object_get(pg->dynamic, "parameters"), name);
}

static struct copies *copies_new(const struct pg *pg, void (*run)(struct job *job))
{
    struct copies *copies = job_new(sizeof(*copies), run);
    int64_t slots_max;

    if (copies == NULL)
        return NULL;
    copies->job.close = copies_close;
    buf_init(&copies->said, 1 << 16);
    snprintf(copies->data_dir, sizeof(copies->data_dir), "%s", pg->data_dir);
    copies->segment_size = pg->control.control.wal_segment_size;
    copies->slots_max = value_parse_int(parameter(pg, "max_replication_slots"), NULL, &slots_max) && slots_max > 0 &&
                                slots_max < INT32_MAX
                            ? (unsigned)slots_max
                            : 10;
    copies->syncs_slots = pg->major >= PG_SYNCS_SLOTS / 10000;
    copies->no_sync = pg->slots.route.no_sync;
    /* Any other start may follow a rewind or a base backup. */
    copies->replayed_lsn = pg->op.order.kind == PG_ORDER_RESTART ? pg->slots.route.replayed_lsn : 0;
    return copies;
}

bool slots_are_copied(const struct pg *pg)
{
    return pg->slots.wanted_nr > 0 && pg_allows_logical_slots(pg, json_string_value(parameter(pg, "wal_level")));
}

static void ask_primary(struct pg *pg, int err)
{
    const struct pg_upstream *primary = &pg->slots.route.primary;
    struct sql_params params = {.n = 0};

    self(pg)->copies = err == 0 && slots_are_copied(pg) ? copies_new(pg, install_run) : NULL;
    if (self(pg)->copies == NULL) {
        op_return(pg, pg->op.abort_err);
        return;
    }
    (void)settings_server_params(pg, primary->host[0] != '\0' ? primary : &pg->op.order.upstream, settings_rewind_role(pg),
                                 0, &params);
    op_sql_open_within(pg, &params, OPEN_MS, ask_states);
}

void seq_copy_slots(struct pg *pg, op_next after)
{
    struct copies *copies;

    op_enter(pg, &sequence, after);
    if (pg->op.order.upstream.host[0] == '\0')
        pg->op.order.upstream = pg->upstream; /* a restart */
    if ((pg->slots.wanted_nr == 0 && !pg->slots.route.no_sync) || pg->op.order.upstream.host[0] == '\0' ||
        pg->control.control.wal_segment_size == 0) {
        op_return(pg, 0);
        return;
    }
    copies = pg->major >= PG_SYNCS_SLOTS / 10000 ? copies_new(pg, adopt_run) : NULL;
    if (copies == NULL) {
        ask_primary(pg, 0);
        return;
    }
    for (unsigned i = 0; i < pg->slots.wanted_nr; i++) {
        if (pg->slots.wanted[i].logical)
            memcpy(copies->copies[copies->nr++].name, pg->slots.wanted[i].name, NAME_LEN);
    }
    /* Also those that are no longer wanted, so that the agent can drop them. adopt() may see a slot twice. */
    for (unsigned i = 0; copies->no_sync && i < pg->facts.slots_nr && copies->nr < SERVER_SLOTS_MAX; i++) {
        if (pg->facts.slots[i].synced && (pg->facts.slots[i].generation != 0 || pg->slots.route.sync_stuck))
            memcpy(copies->copies[copies->nr++].name, pg->facts.slots[i].name, NAME_LEN);
    }
    op_job(pg, &copies->job, ask_primary);
}

/* ---- before a promotion ---- */

static bool doubted(const struct pg *pg, const char *name)
{
    return names_contain(pg->slots.doubted, pg->slots.doubted_nr, name);
}

bool slots_unready(const struct pg *pg, struct buf *query)
{
    const char *separator = "SELECT ";

    EACH_OF(pg->facts.slots, pg->facts.slots_nr, slot) {
        if (!slot->logical || slot->temporary || slot->synced || (slot->generation != 0 && !doubted(pg, slot->name)))
            continue;
        for (unsigned k = 0; k < pg->slots.wanted_nr; k++) {
            if (strcmp(pg->slots.wanted[k].name, slot->name) != 0)
                continue;
            buf_printf(query, "%spg_drop_replication_slot('%s')", separator, slot->name);
            separator = ", ";
        }
    }
    return query->len > 0;
}
