/* The guards that precede the emptying of a data directory. */

#include "agent/postgres/io/files.h"
#include "os/fs.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static void an_unreadable_marker_lets_nothing_be_deleted(void **state)
{
    char root[] = "/tmp/pgquorum-files-XXXXXX", data[PG_PATH_LEN], marker[PG_PATH_LEN], rows[PG_PATH_LEN];
    char aside[PG_PATH_LEN];
    struct files *files = files_new();

    (void)state;
    assert_non_null(mkdtemp(root));
    files_add(files, FILE_MKDIR, path_join(data, root, "data"), NULL, NULL, 0700, false);
    files_add(files, FILE_WRITE, path_join(rows, data, "rows"), NULL, "rows", 0600, false);
    /* Not even root can read a directory as a file. */
    files_add(files, FILE_MKDIR, path_join(marker, root, "marker"), NULL, NULL, 0700, false);
    files_add(files, FILE_EXPECT_CLAIMED, data, marker, NULL, 0, false);
    files_add(files, FILE_RENAME, data, path_join(aside, root, "aside"), NULL, 0, false);
    files->job.run(&files->job);
    assert_int_not_equal(files->job.err, 0);
    assert_true(has_file(data, "rows"));
    job_free(&files->job);
    assert_int_equal(directory_unlink(&(struct job){0}, root), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_unreadable_marker_lets_nothing_be_deleted),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
