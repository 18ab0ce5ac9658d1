/* Who may delete the data directory and its neighbours, and on what proof (S150), with real directories. */

#include "agent/postgres/io/files.h"
#include "jobs/scrub/old_data.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgdata/files/claim.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/shm.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#define DATA "host/data"
#define MARKER "marker"

static char root[] = "/tmp/pgquorum-neighbours-XXXXXX";
static enum { DISK_FREE, DISK_LOW, DISK_UNKNOWN } disk;

int real_statvfs(const char *path, struct statvfs *ret) __asm__("__real_statvfs");
int fake_statvfs(const char *path, struct statvfs *ret) __asm__("__wrap_statvfs");

int fake_statvfs(const char *path, struct statvfs *ret)
{
    if (real_statvfs(path, ret) != 0 || disk == DISK_UNKNOWN)
        return -1;
    ret->f_bavail = disk == DISK_LOW ? 0 : ret->f_blocks;
    return 0;
}

/* Creates the directories above the file too. */
static void put(const char *directory, const char *name, const char *text)
{
    char path[PG_PATH_LEN];

    path_join(path, directory, name);
    for (char *slash = strchr(path, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        *slash = '\0';
        (void)mkdir(path, 0700);
        *slash = '/';
    }
    assert_int_equal(write_atomically(&(struct job){0}, path, text, 0600, false), 0);
}

/* A whole data directory of PostgreSQL 16, and nothing else. */
static int reset_host(void **state)
{
    (void)state;
    assert_int_equal(directory_clear(&(struct job){0}, root, false), 0);
    disk = DISK_FREE;
    put(DATA, "PG_VERSION", "16\n");
    put(DATA, "global/pg_control", "control");
    return 0;
}

/* Whether data_delete() deletes a file in `path`. Its result and its log must agree with that. */
static bool deletes(const char *path, enum deletion_proof proof)
{
    struct job job = {.thread = 1};
    bool deleted;
    int rv;

    put(path, "rows", "rows");
    rv = data_delete(&job, DATA, path, proof, MARKER);
    deleted = !has_file(path, "rows");
    assert_int_equal(rv, deleted ? 0 : ERR_EXISTS);
    assert_int_equal(job.log != NULL, deleted);
    assert_non_null(strstr(job.log != NULL ? job.log : job.errmsg, path));
    free(job.log);
    return deleted;
}

static void claim(const char *directory)
{
    char text[CLAIM_LEN];

    claim_write("empty", directory, NULL, text);
    put(".", MARKER, text);
}

/* Makes the files bear the proof out. */
static void prove(const char *path, enum deletion_proof proof)
{
    char above[PG_PATH_LEN];

    put(path, "rows", "rows");
    if (proof == PROOF_MARKED)
        claim(DATA);
    else if (proof == PROOF_CLAIMED)
        claim(strstr(path, "/PG_1") != NULL ? path_join(above, path, "..") : path);
    else if (proof == PROOF_LINKED)
        put(".", MARKER, path);
    else if (proof == PROOF_DISK_LOW)
        disk = DISK_LOW;
    else if (proof == PROOF_DISABLED)
        assert_int_equal(unlink(DATA "/global/pg_control"), 0);
}

static void each_row_yields_only_to_its_proofs(void **state)
{
    static const struct {
        const char *path;
        unsigned proofs;
        bool stays; /* empty */
    } rows[NEIGHBOUR_KINDS] = {
        {DATA ".pgquorum-old", PROOF_GIVEN_UP | PROOF_CLEAN, false},
        {DATA ".pgquorum-kept", PROOF_CLEAN | PROOF_DISK_LOW, false},
        {DATA ".pgquorum-damaged", PROOF_CLEAN | PROOF_DISK_LOW, false},
        {DATA ".pgquorum-files-40B7718", 0, false},
        {DATA ".salvage-7", 0, false},
        {DATA ".pgquorum-copying", PROOF_ORIGINAL, false},
        {DATA ".failed", PROOF_SUPERSEDED, false},
        {DATA ".pgquorum-rewound", 0, false},
        {DATA ".pgquorum-proof", PROOF_RELEASED, false},
        {DATA ".restore-12", PROOF_RELEASED, false},
        {DATA ".restore-12.tablespaces-1700000000", PROOF_RELEASED, false},
        {DATA ".pgquorum-fetched", 0, false},
        {DATA ".upgrade", PROOF_UNUSED, false},
        {DATA ".unarchived-7300000000000000000", 0, false},
        {DATA ".pgquorum-empty", 0, false},
        {DATA ".pgquorum-unfinished-wal", 0, false},
        {DATA ".pgquorum-reserve", 0, false},
        {DATA ".pgquorum-log", 0, false},
        {DATA, PROOF_MARKED | PROOF_DISABLED, true},
        {DATA "/pg_tblspc/16400/PG_15_202209061", PROOF_DISABLED | PROOF_UNUSED, false},
        {DATA "/pg_wal/archive_status", PROOF_UNUSED, true},
        {DATA "/pg_wal/pgquorum.old", PROOF_UNUSED, false},
        {DATA "/pg_wal.pgquorum-moved", PROOF_MARKED, false},
        {DATA "/proof-data", PROOF_RELEASED, false},
        {"disk/PG_16_202307071", PROOF_CLAIMED, false},
        {"disk/PG_WAL", PROOF_CLAIMED | PROOF_LINKED, true},
    };

    EACH_OF(rows, NEIGHBOUR_KINDS, row) {
        assert_non_null(row->path); /* a new kind needs a line above */
        for (enum deletion_proof proof = 1; proof <= PROOF_UNUSED; proof <<= 1) {
            bool expected = (row->proofs & proof) != 0;

            reset_host(state);
            prove(row->path, proof);
            if (deletes(row->path, proof) != expected)
                fail_msg("%s with the proof %#x", row->path, proof);
            assert_int_equal(access(row->path, F_OK) == 0, !expected || row->stays);
        }
    }
}

static void a_renamed_directory_is_the_operators(void **state)
{
    (void)state;
    assert_false(deletes(DATA ".pgquorum-kept.mine", PROOF_CLEAN));
    assert_false(deletes(DATA ".restore-12.mine", PROOF_RELEASED));
    assert_false(deletes(DATA "2.pgquorum-old", PROOF_GIVEN_UP));
}

static void data_needs_its_own_marker(void **state)
{
    (void)state;
    assert_false(deletes(DATA, PROOF_MARKED));
    claim("/proc"); /* another file system */
    assert_false(deletes(DATA, PROOF_MARKED));
    put(".", DATA ".pgquorum-unfinished", "clone\n");
    assert_false(deletes(DATA, PROOF_MARKED));
    assert_int_equal(unlink(MARKER), 0);
    assert_int_equal(mkdir(MARKER, 0700), 0); /* not even root can read that as a file */
    assert_false(deletes(DATA, PROOF_MARKED));
    assert_int_equal(rmdir(MARKER), 0);
    assert_true(deletes(DATA, PROOF_MARKED));
}

static void a_restore_deletes_no_data_that_can_start(void **state)
{
    (void)state;
    assert_false(deletes(DATA, PROOF_DISABLED));
    assert_false(deletes(DATA "/pg_tblspc/16400/PG_16_202307071", PROOF_DISABLED));
}

static void a_directory_elsewhere_must_be_named(void **state)
{
    (void)state;
    assert_false(deletes("disk/wal", PROOF_CLAIMED));
    assert_false(deletes("disk/wal", PROOF_LINKED));
    claim(DATA);
    assert_false(deletes("disk/wal", PROOF_CLAIMED));
    assert_false(deletes("disk/PG_16_202307071", PROOF_CLAIMED));
    put(".", MARKER, "disk/other");
    assert_false(deletes("disk/wal", PROOF_LINKED));
}

/* As when a base backup begins while a scrub is about to end. */
static void nothing_goes_beside_an_unfinished_copy(void **state)
{
    (void)state;
    put(".", DATA ".pgquorum-unfinished", "clone\n");
    assert_false(deletes(DATA ".pgquorum-old", PROOF_CLEAN));
    disk = DISK_LOW;
    assert_false(deletes(DATA ".pgquorum-kept", PROOF_DISK_LOW));
    assert_false(deletes(DATA ".pgquorum-copying", PROOF_ORIGINAL));
    assert_int_equal(unlink(DATA ".pgquorum-unfinished"), 0);
    assert_int_equal(rename(DATA, "elsewhere"), 0);
    assert_false(deletes(DATA ".pgquorum-old", PROOF_CLEAN));
    assert_false(deletes(DATA ".failed", PROOF_SUPERSEDED));
}

static void an_upgrade_keeps_what_an_outcome_needs(void **state)
{
    (void)state;
    assert_false(deletes(DATA "/pg_tblspc/16400/PG_16_202307071", PROOF_UNUSED));
    put(DATA ".upgrade", "unresolved", "16 17 0\n");
    assert_false(deletes(DATA ".upgrade", PROOF_UNUSED));
    assert_true(deletes(DATA ".upgrade/data", PROOF_UNUSED));
    put(DATA ".upgrade", "unresolved", "16 17 7300000000000000000\n");
    assert_false(deletes(DATA ".upgrade/data", PROOF_UNUSED));
    assert_false(deletes(DATA "/pg_tblspc/16400/PG_17_202406281", PROOF_UNUSED));
    put(DATA ".upgrade", "unresolved", "unreadable");
    assert_false(deletes(DATA ".upgrade/data", PROOF_UNUSED));
    assert_int_equal(unlink(DATA ".upgrade/unresolved"), 0);
    assert_int_equal(unlink(DATA "/PG_VERSION"), 0);
    assert_false(deletes(DATA "/pg_tblspc/16400/PG_17_202406281", PROOF_UNUSED));
}

/* The operator reads rows from the old data. A process with a System V segment there counts as a server. */
static void nothing_goes_from_under_a_server(void **state)
{
    int segment = shmget(IPC_PRIVATE, 1, 0600), hold[2];
    void *attached = shmat(segment, NULL, 0);
    char pid_text[16];
    pid_t pid;

    (void)state;
    assert_int_equal(shmctl(segment, IPC_RMID, NULL), 0);
    assert_int_equal(pipe(hold), 0);
    put(DATA ".pgquorum-kept", "rows", "rows");
    assert_int_equal(chdir(DATA ".pgquorum-kept"), 0);
    pid = fork();
    if (pid == 0)
        _exit(close(hold[1]) != 0 || read(hold[0], pid_text, 1) != 0);
    assert_int_equal(chdir(root) + shmdt(attached) + close(hold[0]), 0);
    snprintf(pid_text, sizeof(pid_text), "%d\n", pid);
    put(DATA ".pgquorum-kept", "postmaster.pid", pid_text);
    assert_false(deletes(DATA ".pgquorum-kept", PROOF_CLEAN));
    close(hold[1]);
    assert_int_equal(waitpid(pid, NULL, 0), pid);
    assert_true(deletes(DATA ".pgquorum-kept", PROOF_CLEAN));
}

static void only_the_data_directorys_links_are_followed(void **state)
{
    (void)state;
    put("host/wal", "segment", "WAL");
    put(DATA ".pgquorum-old", "rows", "rows");
    assert_int_equal(symlink("../wal", DATA "/pg_wal") + symlink("../wal", DATA ".pgquorum-old/pg_wal"), 0);
    assert_true(deletes(DATA ".pgquorum-old", PROOF_GIVEN_UP));
    assert_true(has_file("host/wal", "segment"));
    claim(DATA);
    assert_true(deletes(DATA, PROOF_MARKED));
    assert_false(has_file("host/wal", "segment"));
}

static void a_rename_deletes_nothing(void **state)
{
    struct files *files = files_new();

    (void)state;
    put(DATA ".pgquorum-old", "rows", "rows");
    files_add(files, FILE_RENAME, DATA, DATA ".pgquorum-old", NULL, 0, false);
    files->job.run(&files->job);
    assert_int_not_equal(files->job.err, 0);
    assert_true(has_file(DATA ".pgquorum-old", "rows") && has_file(DATA, "PG_VERSION"));
    job_free(&files->job);
    assert_non_null(old_data_obstacle(DATA)); /* so that a base backup does not get that far */
}

static void only_old_data_gives_way_to_a_low_disk(void **state)
{
    (void)state;
    put(DATA ".pgquorum-files-40B7718", "rows", "rows");
    put(DATA ".salvage-7", "rows", "rows");
    assert_false(deletes(DATA ".pgquorum-kept", PROOF_DISK_LOW));
    disk = DISK_UNKNOWN;
    assert_false(deletes(DATA ".pgquorum-kept", PROOF_DISK_LOW));
    disk = DISK_LOW;
    assert_int_equal(kept_remove_old_data(&(struct job){0}, DATA, PROOF_DISK_LOW), 0);
    assert_false(kept_has_old_data(DATA));
    assert_true(has_file(DATA ".pgquorum-files-40B7718", "rows") && has_file(DATA ".salvage-7", "rows"));
}

static bool frees_without(const json_t *host, const char *uncompared)
{
    json_auto_t *result = json_pack("{s:[s]}", "uncompared", uncompared);
    struct comparison comparison = comparison_of(result);

    return comparison_frees_old_data(&comparison, host);
}

static void old_data_waits_for_the_members_that_follow_closely(void **state)
{
    json_auto_t *host =
        json_pack("{s:{}, s:[{s:s, s:b, s:b}, {s:s}, {s:s, s:b}]}", "leader", "others", "name", "primary", "leads",
                  true, "trails", true, "name", "close", "name", "delayed", "trails", true);

    (void)state;
    assert_true(frees_without(host, "delayed"));
    assert_false(frees_without(host, "close"));
    assert_false(frees_without(host, "primary"));
    assert_false(comparison_frees_old_data(&(struct comparison){.holder = "delayed", .error = ""}, host));
    assert_false(comparison_frees_old_data(&(struct comparison){.holder = "", .error = "undecided"}, host));
    json_object_del(host, "leader");
    assert_false(frees_without(host, "delayed"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_row_yields_only_to_its_proofs),
        cmocka_unit_test_setup(a_renamed_directory_is_the_operators, reset_host),
        cmocka_unit_test_setup(data_needs_its_own_marker, reset_host),
        cmocka_unit_test_setup(a_restore_deletes_no_data_that_can_start, reset_host),
        cmocka_unit_test_setup(a_directory_elsewhere_must_be_named, reset_host),
        cmocka_unit_test_setup(nothing_goes_beside_an_unfinished_copy, reset_host),
        cmocka_unit_test_setup(an_upgrade_keeps_what_an_outcome_needs, reset_host),
        cmocka_unit_test_setup(nothing_goes_from_under_a_server, reset_host),
        cmocka_unit_test_setup(only_the_data_directorys_links_are_followed, reset_host),
        cmocka_unit_test_setup(a_rename_deletes_nothing, reset_host),
        cmocka_unit_test_setup(only_old_data_gives_way_to_a_low_disk, reset_host),
        cmocka_unit_test(old_data_waits_for_the_members_that_follow_closely),
    };
    int failed;

    if (mkdtemp(root) == NULL || chdir(root) != 0)
        return 1;
    failed = cmocka_run_group_tests(tests, NULL, NULL);
    return directory_unlink(&(struct job){0}, root) != 0 || failed != 0;
}
