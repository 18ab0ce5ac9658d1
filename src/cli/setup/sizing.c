/* docs/reference/postgresql.md has the rules, and tests/bench/wal-size measures them. Each parameter here exists
 * in every supported version from the one that gets it, because a major upgrade refuses an unknown one. */

#include "sizing.h"

#include "cli/internal.h"
#include "cli/setup/hardware.h"
#include "cli/setup/private.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/join/needs.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    GIGABYTE = 1024,
    STEP_MB = 128,
    /* Shares are of the free space. */
    WAL_SHARE = 20,
    WAL_SHARE_SMALL = 8,       /* while that is less than the default */
    WAL_SHARE_TOO_LARGE = 4,   /* a standby can hold twice max_wal_size */
    WAL_DEFAULT_MB = GIGABYTE, /* PostgreSQL's */
    WAL_MAX_MB = 8 * GIGABYTE, /* a crash recovery may have to replay all of it */
    TINY_DISK_MB = GIGABYTE,
    TINY_KEEP_MB = 32,
    LZ4_SINCE = 15,
    SLOT_BOUND_SINCE = 13,
    SLOT_SHARE = 4,
    SLOT_MIN_MB = 256, /* twice wal_keep_size */
    SLOT_MAX_MB = 100 * GIGABYTE,
    PARALLEL_MAX = 64,
    PER_STATEMENT_MAX = 4, /* each may use work_mem */
    OTHER_WORKERS = 8,     /* for extensions and subscriptions; PostgreSQL's default for all workers */
    LINE_LEN = 100,
};

/* ---- the rules ---- */

static uint64_t round_down(uint64_t mb)
{
    return mb - mb % (mb >= GIGABYTE ? GIGABYTE : STEP_MB);
}

uint64_t sizing_wal_mb(uint64_t free_mb)
{
    uint64_t least = clamp(free_mb / WAL_SHARE_SMALL, STEP_MB, WAL_DEFAULT_MB);

    return round_down(clamp(free_mb / WAL_SHARE, least, WAL_MAX_MB));
}

uint64_t sizing_slot_mb(uint64_t free_mb)
{
    return round_down(clamp(free_mb / SLOT_SHARE, SLOT_MIN_MB, SLOT_MAX_MB));
}

/* One statement gets half of the cores at most, so that it leaves some to the other clients and the agent. */
json_t *sizing_workers(unsigned cores)
{
    unsigned parallel = MIN(cores, PARALLEL_MAX), per_statement = MIN(cores / 2, PER_STATEMENT_MAX);

    return json_pack("{s:o, s:o, s:o, s:o}", "max_worker_processes", json_sprintf("%u", parallel + OTHER_WORKERS),
                     "max_parallel_workers", json_sprintf("%u", parallel), "max_parallel_workers_per_gather",
                     json_sprintf("%u", per_statement), "max_parallel_maintenance_workers",
                     json_sprintf("%u", per_statement));
}

/* ---- a new cluster ---- */

static json_t *size_text(uint64_t mb)
{
    return mb % GIGABYTE == 0 ? json_sprintf("%" PRIu64 "GB", mb / GIGABYTE) : json_sprintf("%" PRIu64 "MB", mb);
}

void sizing_show(const struct setup *s, json_t *chosen)
{
    char line[CLI_TEXT_LEN] = "", item[CLI_TEXT_LEN];

    EACH_PAIR(chosen, name, value) {
        snprintf(item, sizeof(item), "%s = %s", name, json_string_value(value));
        if (strlen("    ") + strlen(line) + strlen(", ") + strlen(item) >= LINE_LEN) {
            setup_say(s, "    %s,", line);
            line[0] = '\0';
        }
        text_append_item(line, sizeof(line), ", ", item);
    }
    setup_say(s, "    %s", line);
}

void sizing_bound_slots(struct setup *s, json_t *parameters)
{
    uint64_t mb = sizing_slot_mb(hardware_disk(s->data_dir).free_mb);

    if (s->major < SLOT_BOUND_SINCE)
        setup_warn(s, "PostgreSQL %u cannot limit the WAL that replication slots keep; monitor the disk", s->major);
    else
        json_object_set_new(parameters, "max_slot_wal_keep_size", size_text(mb));
}

static bool has_lz4(const struct setup *s)
{
    char program[PATH_MAX];
    buf_auto output = {0};

    snprintf(program, sizeof(program), "%s/postgres", s->bin_dir);
    return needs_try_compression(&(struct needs_host){program, setup_run_as_account, s}, "lz4", &output);
}

/* pglz, which every build has, is not chosen: it saves as much as LZ4, for ten times the processor time. */
static void add_wal(struct setup *s, uint64_t free_mb, json_t *all)
{
    json_auto_t *chosen = json_pack("{s:o}", "max_wal_size", size_text(sizing_wal_mb(free_mb)));

    /* Frequent promotions double what it keeps, because each copies a segment. */
    if (free_mb < TINY_DISK_MB)
        json_object_set_new(chosen, "wal_keep_size", size_text(TINY_KEEP_MB));
    sizing_bound_slots(s, chosen);
    if (has_lz4(s))
        json_add_text(chosen, "wal_compression", "lz4");
    setup_say(s, "For %.1f GB of free disk; a larger WAL means fewer writes, but a longer crash recovery:",
              (double)free_mb / GIGABYTE);
    sizing_show(s, chosen);
    if (json_object_get(chosen, "wal_compression") == NULL)
        setup_say(s, "    wal_compression stays off, because this PostgreSQL has no lz4 for it");
    json_object_update(all, chosen);
}

/* 16 is the default of effective_io_concurrency from PostgreSQL 18. */
static void add_costs(const struct setup *s, enum disk_kind kind, json_t *all)
{
    static const char *const disks[] = {[DISK_SOLID] = "an SSD",
                                        [DISK_VIRTUAL] = "a virtual disk, taken for an SSD",
                                        [DISK_UNKNOWN] = "a disk of unknown kind, taken for an SSD"};
    json_auto_t *chosen = json_pack("{s:s, s:s}", "random_page_cost", "1.1", "effective_io_concurrency", "16");

    if (kind == DISK_ROTATING) {
        setup_say(s, "For a rotating disk, the planner keeps its default costs.");
        return;
    }
    setup_say(s, "For %s, where random reads are cheap:", disks[kind]);
    sizing_show(s, chosen);
    json_object_update(all, chosen);
}

static void add_workers(const struct setup *s, unsigned cores, json_t *all)
{
    json_auto_t *chosen = sizing_workers(cores);

    setup_say(s, "For %u %s:", cores, cores == 1 ? "core" : "cores");
    sizing_show(s, chosen);
    json_object_update(all, chosen);
}

void sizing_add(struct setup *s, json_t *parameters)
{
    struct hardware_disk disk = hardware_disk(s->data_dir);
    json_t *all = json_object();

    add_wal(s, disk.free_mb, all);
    add_costs(s, hardware_disk_kind("", disk.device), all);
    add_workers(s, hardware_cores(), all);
    json_object_update(parameters, all);
    json_object_set_new(s->result, "sizing", all);
}

/* ---- another host ---- */

/* A smaller value on this host alone would not help, because a standby removes WAL only up to a checkpoint of the
 * primary. This is no error, since a cluster that writes little never reaches max_wal_size. */
void sizing_check_wal(struct setup *s, const json_t *max_wal_size, uint64_t coming_bytes)
{
    uint64_t free_mb = hardware_disk(s->data_dir).free_mb, room_mb = free_mb - MIN(free_mb, coming_bytes >> 20);
    json_auto_t *wal = size_text(sizing_wal_mb(room_mb)), *slot = size_text(sizing_slot_mb(room_mb));
    bool bounds_slots = s->major >= SLOT_BOUND_SINCE;
    int64_t mb = 0;

    if (max_wal_size == NULL || !value_parse_int(max_wal_size, "MB", &mb) ||
        mb <= (int64_t)MAX(room_mb / WAL_SHARE_TOO_LARGE, STEP_MB))
        return;
    setup_warn(s,
               "with the cluster's max_wal_size of %" PRId64 " MB, WAL can fill this host's disk, which has %" PRIu64
               " MB beside the data. To fit it: sudo pgquorum edit-config -p max_wal_size=%s%s%s",
               mb, room_mb, json_string_value(wal), bounds_slots ? " -p max_slot_wal_keep_size=" : "",
               bounds_slots ? json_string_value(slot) : "");
}

/* This is no error, because a backup's settings are known only once it has been restored. */
void sizing_check_compression(struct setup *s)
{
    if (s->major >= LZ4_SINCE && !has_lz4(s)) {
        setup_warn(s, "this PostgreSQL was built without lz4. If the original cluster has wal_compression=lz4, as "
                      "`init` sets it, the restore will fail at its end; choose another build with --bin-dir");
    }
}
