#include "os/program.h"

#include <errno.h>
#include <setjmp.h>
#include <signal.h>
#include <spawn.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#define SHELL(script) ((const char *const[]){"sh", "-c", script, NULL})

static int run_expecting(struct program program, const char *expected)
{
    struct buf output;
    int status, error;

    buf_init(&output, 1 << 16);
    status = program_run(&program, &output);
    error = errno;
    assert_string_equal(buf_cstr(&output), expected);
    buf_close(&output);
    errno = error;
    return status;
}

static bool enter(const void *directory)
{
    return chdir(directory) == 0;
}

static bool has_output(const void *output)
{
    return ((const struct buf *)output)->len > 0;
}

static void test_streams_environment_and_status(void **state)
{
    char variable[] = "GIVEN=yes", path[] = "PATH=/usr/bin:/bin";
    struct program program = {.argv = SHELL("cat; echo \"$GIVEN$OURS\" >&2; exit 3"),
                              .environment = (char *[]){variable, path, NULL},
                              .input = "in ",
                              .capture = CAPTURE_STDOUT | CAPTURE_STDERR,
                              .ctx = "/"};

    (void)state;
    setenv("OURS", "leaked", 1);
    assert_int_equal(run_expecting(program, "in yes\n"), W_EXITCODE(3, 0));
    program.prepare = enter;
    assert_int_equal(run_expecting(program, "in yes\n"), W_EXITCODE(3, 0));
}

static void test_failed_preparation_runs_nothing(void **state)
{
    struct program program = {.argv = SHELL("pwd"), .capture = CAPTURE_STDOUT, .prepare = enter, .ctx = "/"};

    (void)state;
    assert_int_equal(run_expecting(program, "/\n"), 0);
    program.ctx = "/dev/null";
    assert_int_equal(run_expecting(program, ""), -1);
    assert_int_equal(errno, ENOTDIR);
}

/* A shell would run an empty file with success. */
static void test_damaged_or_missing_program(void **state)
{
    char path[] = "empty-program-XXXXXX", *absolute;
    struct program program = {.argv = (const char *const[]){"/nonexistent", NULL}, .ctx = "/"};
    int fd = mkstemp(path);
    pid_t pid;

    (void)state;
    assert_int_equal(fchmod(fd, 0700), 0);
    close(fd);
    if (posix_spawn(&pid, program.argv[0], NULL, NULL, (char *const *)program.argv, environ) == 0) {
        /* qemu-user has no real vfork(), so only the exit status can report the failure. */
        assert_int_equal(waitpid(pid, NULL, 0), pid);
        assert_int_equal(run_expecting(program, ""), W_EXITCODE(127, 0));
    } else {
        assert_int_equal(run_expecting(program, ""), -1);
        assert_int_equal(errno, ENOENT);
    }
    program.path = absolute = realpath(path, NULL);
    program.prepare = enter;
    assert_int_equal(run_expecting(program, ""), -1);
    assert_int_equal(errno, ENOEXEC);
    unlink(path);
    free(absolute);
}

static void test_time_limit(void **state)
{
    (void)state;
    assert_int_equal(run_expecting((struct program){.argv = SHELL("exec sleep 600"), .limit_ms = 1}, ""), SIGTERM);
}

static void test_trial(void **state)
{
    struct program program = {
        .argv = SHELL("cat; echo out; echo error >&2"), .capture = CAPTURE_STDERR, .silence_ms = 600000};
    struct buf output;

    (void)state;
    assert_int_equal(run_expecting(program, "error\n"), 0);
    program.argv = SHELL("echo begun >&2; exec sleep 600");
    program.cancelled = has_output;
    program.ctx = &output;
    buf_init(&output, 64);
    assert_int_equal(program_run(&program, &output), -1);
    assert_string_equal(buf_cstr(&output), "begun\n");
    buf_close(&output);
    program = (struct program){.argv = SHELL("exec sleep 600"), .capture = CAPTURE_STDOUT, .silence_ms = 1};
    assert_int_equal(run_expecting(program, ""), -1);
    assert_int_equal(waitpid(-1, NULL, WNOHANG), -1); /* no child is left */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_streams_environment_and_status),
        cmocka_unit_test(test_failed_preparation_runs_nothing),
        cmocka_unit_test(test_damaged_or_missing_program),
        cmocka_unit_test(test_time_limit),
        cmocka_unit_test(test_trial),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
