/* The files that releases keep in and beside the data directory, where a package upgrade leaves them. Releases 0.5.0
 * to 0.9.0 use these names and texts: never change them. A failure here means that an upgraded member would forget
 * what its data has been through, or lose sight of data that it keeps. */

#include "http/samples/sample.h"
#include "jobs/backup/fetched_wal.h"
#include "jobs/common/job.h"
#include "jobs/scrub/place.h"
#include "os/fs.h"
#include "pgdata/conf/promotion_block.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/neighbours.h"
#include "pgdata/files/reserve_files.h"
#include "pgdata/wal/gap_record.h"
#include "pgquorum/agent/known_members.h"
#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/inheritance.h"
#include "pgquorum/agent/policy/provenance.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/timeline.h"
#include "scene.h"

#include <fcntl.h>
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static char directory[PG_PATH_LEN];

/* Each test works in an empty directory, beside `data` and `raft`. */
static int enter_directory(void **unused)
{
    (void)unused;
    snprintf(directory, sizeof(directory), "/tmp/released-files-XXXXXX");
    assert_non_null(mkdtemp(directory));
    assert_int_equal(chdir(directory), 0);
    assert_int_equal(mkdir("data", 0700), 0);
    assert_int_equal(mkdir("raft", 0700), 0);
    return 0;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st;
    (void)type;
    (void)walk;
    return remove(path);
}

static int remove_directory(void **unused)
{
    (void)unused;
    assert_int_equal(chdir("/"), 0);
    return nftw(directory, remove_entry, 4, FTW_DEPTH | FTW_PHYS);
}

static void put(const char *path, const char *text)
{
    assert_true(write_synced(path, text, strlen(text)));
}

static void test_names_in_the_data_directory(void **unused)
{
    (void)unused;
    assert_string_equal(KEPT_COPY_FILE, "pgquorum.copy");
    assert_string_equal(KEPT_CONFIG_FILE, "patroni.dynamic.json");
    assert_string_equal(KEPT_UPGRADED_FILE, "pgquorum.upgraded");
    assert_string_equal(KEPT_MEMBERS_FILE, "pgsql_tmp.pgquorum-members");
    assert_string_equal(KEPT_PROVENANCE_FILE, "pgsql_tmp.pgquorum-provenance");
    assert_string_equal(KEPT_UNTOUCHED_FILE, "pgsql_tmp.pgquorum-untouched");
    assert_string_equal(KEPT_SCRUB_FILE, "pgsql_tmp.pgquorum-scrub");
    assert_string_equal(KEPT_STARTS_FILE, "pgsql_tmp.pgquorum-starts");
    assert_string_equal(KEPT_INHERITANCE_FILE, "pgsql_tmp.pgquorum-inheritance");
    assert_string_equal(BLOCK_POINTER_FILE, "pgsql_tmp.pgquorum-block");
    assert_string_equal(SLOT_NOTE_FILE, "pgquorum");
    assert_string_equal(SLOT_NOTE_AUTOMATIC, " auto");
}

/* An agent that is replaced during a rejoin leaves PostgreSQL's log there, and the next one moves it back. */
static void test_log_beside_the_data_directory(void **unused)
{
    char path[PG_PATH_LEN];

    (void)unused;
    assert_string_equal(neighbour_path(path, "./data", NEIGHBOUR_LOG), "./data.pgquorum-log");
}

/* A restore that is parked across an upgrade leaves its WAL there, and the next agent must remove it. */
static void test_fetched_wal(void **unused)
{
    char path[PG_PATH_LEN];

    (void)unused;
    assert_string_equal(neighbour_path(path, "./data", NEIGHBOUR_FETCHED_WAL), "./data.pgquorum-fetched");
    assert_string_equal(FETCHED_WAL, "pgquorum.fetched");
}

/* Each flag has another pattern across the rows, so that no two can trade places. */
static const struct {
    const char *text;
    struct provenance meaning;
} provenances[] = {
    {"generation 8589728127\nnode 7171682213660700852\ntimeline 0\n"
     "standby 1\npromoted 0\nalone 0\nrewritten 1\nstray 0\nopened 0 0\nmember n1",
     {.generation = 8589728127, .node_id = 7171682213660700852, .standby = true, .rewritten = true}},
    {"generation 1\nnode 2\ntimeline 22\nstandby 0\npromoted 1\nalone 0\nrewritten 1\nstray 1\nopened 0 0\nmember n1",
     {.generation = 1, .node_id = 2, .timeline = 22, .promoted = true, .rewritten = true, .stray = true}},
    {"generation 18446744073709551615\nnode 3\ntimeline 1\n"
     "standby 0\npromoted 0\nalone 1\nrewritten 0\nstray 1\nopened 15783873763965879863 14\nmember n1",
     {.generation = GENERATION_SUPERSEDED,
      .node_id = 3,
      .timeline = 1,
      .alone = true,
      .stray = true,
      .opened = {.proposer = 15783873763965879863U, .index = 14}}},
};

/* It is written in the same way too, for a member that goes back to the release. */
static void test_provenance(void **unused)
{
    static struct scene s;

    (void)unused;
    EACH_OF(provenances, LENGTH_OF(provenances), stored) {
        struct provenance read = {0};
        char text[PROVENANCE_LEN];

        provenance_text(&stored->meaning, "n1", text);
        assert_string_equal(text, stored->text);

        scene_init(&s);
        s.v.raft.ready = false; /* so the agent learns nothing but what the file says */
        s.pg = (struct pg_facts){.data = PG_DATA_USED};
        snprintf(s.pg.provenance, sizeof(s.pg.provenance), "%s", stored->text);
        provenance_advance(&read, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
        provenance_text(&read, "n1", text);
        assert_string_equal(text, stored->text);
    }
}

static void test_start_record(void **unused)
{
    static const struct {
        const char *text;
        struct hand_start meaning;
    } records[] = {
        {"due 1\nunverified 0\nstarted 1798908768123456789\nseen 67860248\nmember n1",
         {.due = true, .started_ns = 1798908768123456789, .seen_lsn = 67860248}},
        {"due 0\nunverified 1\nstarted 2\nseen 3\nmember n1", {.unverified = true, .started_ns = 2, .seen_lsn = 3}},
    };
    static struct scene s;

    (void)unused;
    EACH_OF(records, LENGTH_OF(records), stored) {
        struct hand_start read = {0};
        char text[START_RECORD_LEN];

        hand_start_text(&stored->meaning, "n1", text);
        assert_string_equal(text, stored->text);

        scene_init(&s);
        s.pg = (struct pg_facts){.data = PG_DATA_USED, .starts.other_ns = stored->meaning.started_ns};
        snprintf(s.pg.start_record, sizeof(s.pg.start_record), "%s", stored->text);
        hand_start_advance(&read, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
        hand_start_text(&read, "n1", text);
        assert_string_equal(text, stored->text);
    }
}

static void test_scrub_place(void **unused)
{
    static const char stored[] =
        "1097418577\n"
        "{\"identity\":\"1 1 0 11/5.6 12/5.7/5.8 0\",\"began_us\":100,"
        "\"saved_us\":200,\"reported_us\":7,\"restarted\":true,"
        "\"directories\":{\"base/5 13/5.9\":{\"file\":\"base/5/200\",\"bytes\":40960}},"
        "\"bad\":[[\"base/5/200\",4,1]],\"overflow\":true,\"zeroes\":[[\"base/5/100.2\",2,3]]}";
    static struct backup_job job = {.major = 15};
    text_auto *written = NULL;
    struct relation_path file;
    struct place place;
    const char *why_void;

    (void)unused;
    put(KEPT_SCRUB_FILE, stored);
    place = place_load(&job, "1 1 0 11/5.6 12/5.7/5.8 0", 0, 7, 300, &why_void);
    assert_null(why_void);
    assert_true(relation_path_parse("base/5/200", job.major, &file));
    assert_int_equal(place_passed(&place, "base/5 13/5.9", &file, 81920), 40960);
    assert_int_equal(place.bad.all[0].block, 4);
    assert_int_equal(place.zeroes.all[0].blocks, 3);

    place_forget();
    assert_true(place_save(&job, &place, 200));
    written = file_read(KEPT_SCRUB_FILE, NULL);
    assert_string_equal(written, stored);
    json_decref(place.directories);
    free(place.bad.all);
    free(place.zeroes.all);
}

static void test_members(void **unused)
{
    char found[VOTERS_MAX][ADDR_LEN];

    (void)unused;
    put("members", "{\n \"scope\": \"demo\",\n \"namespace\": \"/service\",\n \"members\": {\n"
                   "  \"n1\": \"127.0.0.1:11021\",\n  \"n2\": \"127.0.0.1:11022\"\n }\n}");
    assert_int_equal(known_members_read("members", "demo", "/service", "n1", found), 1);
    assert_string_equal(found[0], "127.0.0.1:11022");
}

/* These stay in the archive too. test_ancestry.c has the entries of a restore. */
static void test_history_mark(void **unused)
{
#define MARK "# pgquorum: timeline 22 follows recovery 1 of cluster 28EAC3E0, generation 8589728127"
    struct recovery_mark mark;
    buf_auto written = {.max = sizeof(MARK) + 1};

    (void)unused;
    assert_true(history_text_mark_of(MARK "\n1\t0/40B7718\tno recovery target specified\n", 22, &mark));
    assert_int_equal(mark.count, 1);
    assert_int_equal(mark.cluster, 0x28EAC3E0);
    assert_int_equal(mark.generation, 8589728127);
    history_text_mark("", 22, &mark, &written);
    assert_string_equal(buf_cstr(&written), MARK);
}

static void test_kept_directories(void **unused)
{
    static const struct {
        const char *path;
        enum kept_kind kind;
    } directories[] = {
        {"./data.pgquorum-old", KEPT_OLD_DATA},     {"./data.pgquorum-kept", KEPT_OLD_DATA},
        {"./data.pgquorum-damaged", KEPT_OLD_DATA}, {"./data.pgquorum-files-40B7718", KEPT_FILES},
        {"./data.salvage-7", KEPT_COMMITS},
    };

    (void)unused;
    EACH_OF(directories, LENGTH_OF(directories), stored) {
        struct kept_data found[KEPT_KINDS] = {0};
        char note[PG_PATH_LEN];

        assert_int_equal(mkdir(stored->path, 0700), 0);
        put(path_join(note, stored->path, "pgquorum.salvage"), "what it holds");
        kept_find("./data", found);
        assert_string_equal(found[stored->kind].dir, stored->path);
        assert_string_equal(found[stored->kind].note, "what it holds");
        assert_int_equal(unlink(note), 0);
        assert_int_equal(rmdir(stored->path), 0);
    }
}

static struct kept_data kept_now(enum kept_kind kind)
{
    struct kept_data found[KEPT_KINDS] = {0};

    kept_find("./data", found);
    return found[kind];
}

/* A note is one line, whose words give its code. Released agents show all of the file. */
static void test_notes_of_kept_data(void **unused)
{
    char stored[REASON_LEN];

    (void)unused;
    assert_int_equal(mkdir("data.pgquorum-files-1", 0700), 0);
    assert_int_equal(kept_now(KEPT_FILES).code, CODE_LOSS_CERTAIN);
    put("data.pgquorum-files-1/pgquorum.salvage", "most likely VACUUM has shortened 1 file(s) on n2");
    assert_int_equal(kept_now(KEPT_FILES).code, CODE_LOSS_UNLIKELY);
    put("data.pgquorum-files-1/pgquorum.salvage", "`reinit` has replaced 1 file(s) that differed");
    assert_int_equal(kept_now(KEPT_FILES).code, CODE_LOSS_UNLIKELY);
    assert_int_equal(mkdir("data.pgquorum-files-2", 0700), 0);
    assert_int_equal(kept_write_note(&(struct job){0}, "data.pgquorum-files-2", "perhaps n2 has lost pages"), 0);
    assert_true(file_head("data.pgquorum-files-2/pgquorum.salvage", stored, sizeof(stored)));
    assert_string_equal(stored, "perhaps n2 has lost pages");
    assert_int_equal(kept_now(KEPT_FILES).code, CODE_LOSS_POSSIBLE);
    assert_string_equal(kept_now(KEPT_FILES).note, stored);

    assert_int_equal(mkdir("data.salvage-7", 0700), 0);
    put("data.salvage-7/pgquorum.salvage", "2 commits; it was promoted by hand");
    assert_int_equal(kept_now(KEPT_COMMITS).code, CODE_COMMITS_DOUBTED);
    assert_int_equal(kept_write_note(&(struct job){0}, "data.salvage-7", "2 commits"), 0);
    assert_int_equal(kept_now(KEPT_COMMITS).code, CODE_COMMITS_PROMISED);
}

static void test_reserve(void **unused)
{
    static const char *const files[] = {"data.pgquorum-reserve", "raft/disk.pgquorum-reserve"};
    struct reserve_status status;

    (void)unused;
    EACH_OF(files, LENGTH_OF(files), file) {
        put(*file, "room");
        reserve_files_run("data", "raft", RESERVE_DELETE, 0, &status);
        assert_false(has_file(".", *file));
    }
    assert_false(reserve_is_marked("raft"));
    put("raft/reserve-released", "");
    assert_true(reserve_is_marked("raft"));
}

static void test_inheritance(void **unused)
{
    static const char stored[] = "postmaster 4711 123456 1799053200000000\ncertain 1\ncommit_wait 2\n";
    static struct scene s;
    struct inheritance read;
    char text[INHERITANCE_LEN];

    (void)unused;
    scene_init(&s);
    s.pg = (struct pg_facts){.run = PG_RUN_UP, .query_ms = 1, .recovery = true, .adopted = true};
    s.pg.pid = 4711;
    s.pg.start_ticks = 123456;
    s.pg.postmaster_start_us = 1799053200000000;
    snprintf(s.pg.inheritance, sizeof(s.pg.inheritance), "%s", stored);
    read = inheritance_of(&s.pg);
    assert_true(read.position_certain);
    assert_int_equal(read.commit_wait, COMMIT_WAIT_NOT_ALL);

    s.v.sync.commit_wait = read.commit_wait;
    assert_true(inheritance_text(&s.v, text));
    assert_string_equal(text, stored);
}

static void test_given_up_wal(void **unused)
{
    char segment[WAL_NAME_LEN], errmsg[ERRMSG_LEN];

    (void)unused;
    put("raft/wal-given-up-7171682213660700852-0000000200000001000000A5", "");
    gap_record_read("raft", 7171682213660700852, segment);
    assert_string_equal(segment, "0000000200000001000000A5");
    assert_int_equal(gap_record_extend("raft", 7171682213660700852, "0000000200000001000000B0", errmsg), 0);
    assert_true(has_file("raft", "wal-given-up-7171682213660700852-0000000200000001000000B0"));
}

enum { STORED_MINUTE = 29984220, STORED_SLOT = 6300, STORED_SLOT_BYTES = 4096 };

static const char *const stored_figures[] = {
    "sessions_cpu",
    "sessions_disk",
    "sessions_lock",
    "sessions_standby",
    "sessions_other",
    "sessions_client",
    "primary",
    "commits_per_second",
    "errors_per_second",
    "rows_read_per_second",
    "connections",
    "connection_limit",
    "replay_lag_bytes",
    "cpu_percent",
    "disk_free_bytes",
    "disk_size_bytes",
    "primary_wal_bytes_per_second",
    "primary_commits_per_second",
    "primary_connections",
    "primary_waiting",
};

static void append_double(struct buf *out, double value)
{
    uint64_t bits;

    memcpy(&bits, &value, sizeof(bits));
    buf_u64(out, bits);
}

/* One minute. Its figures have the values 1, 2, 3 and so on, each measured for 60 s. */
static void put_activity_history(const char *path)
{
    buf_auto slot = {.max = STORED_SLOT_BYTES};
    fd_auto fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

    buf_u32(&slot, 0xc69ec8fe); /* CRC-32C */
    buf_u32(&slot, 485);        /* length */
    buf_u32(&slot, 1);          /* version */
    buf_u64(&slot, STORED_MINUTE);
    buf_u32(&slot, LENGTH_OF(stored_figures));
    for (unsigned i = 0; i < LENGTH_OF(stored_figures); i++) {
        append_double(&slot, i + 1);
        append_double(&slot, 60);
    }
    buf_str(&slot, "[{\"member\":\"n1\",\"agent\":\"started\",\"time\":\"2027-01-04T09:00:05+00:00\"}]");
    buf_str(&slot, "{\"errors\":{\"0badf00d\":{\"database\":\"app\",\"sqlstate\":\"40P01\",\"count\":3}}}");
    assert_int_equal(ftruncate(fd, 41287680), 0);
    assert_int_equal(pwrite(fd, slot.bytes, slot.len, (off_t)STORED_SLOT * STORED_SLOT_BYTES), slot.len);
}

static void test_activity_history(void **unused)
{
    fd_auto fd = -1;
    struct sample sample;
    const json_t *error;

    (void)unused;
    put_activity_history("raft/activity-history");
    fd = sample_file_open("raft/" SAMPLE_FILE);
    assert_true(sample_file_read(fd, STORED_MINUTE, READ_ALL, &sample));
    for (unsigned i = 0; i < LENGTH_OF(stored_figures); i++) {
        assert_string_equal(figure_rows[i].name, stored_figures[i]);
        assert_true(sample.figures.of[i].value == i + 1 && sample.figures.of[i].seconds == 60);
    }
    assert_string_equal(member_text(json_array_get(sample.events, 0), "agent"), "started");
    error = json_object_get(json_object_get(sample.details, "errors"), "0badf00d");
    assert_int_equal(member_count(error, "count"), 3);
    sample_close(&sample);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_names_in_the_data_directory),
        cmocka_unit_test(test_log_beside_the_data_directory),
        cmocka_unit_test(test_fetched_wal),
        cmocka_unit_test(test_provenance),
        cmocka_unit_test(test_start_record),
        cmocka_unit_test_setup_teardown(test_scrub_place, enter_directory, remove_directory),
        cmocka_unit_test_setup_teardown(test_members, enter_directory, remove_directory),
        cmocka_unit_test(test_history_mark),
        cmocka_unit_test_setup_teardown(test_kept_directories, enter_directory, remove_directory),
        cmocka_unit_test_setup_teardown(test_notes_of_kept_data, enter_directory, remove_directory),
        cmocka_unit_test_setup_teardown(test_reserve, enter_directory, remove_directory),
        cmocka_unit_test(test_inheritance),
        cmocka_unit_test_setup_teardown(test_given_up_wal, enter_directory, remove_directory),
        cmocka_unit_test_setup_teardown(test_activity_history, enter_directory, remove_directory),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
