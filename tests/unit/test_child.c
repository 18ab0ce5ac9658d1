#include "os/child.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>

#include <cmocka.h>

enum { STALL_MS = 700 }; /* longer than a child's pipes are awaited after its exit */

struct run {
    uv_loop_t loop;
    unsigned handles, lines;
    const char *script;
    void (*line)(void *ctx, bool is_error, const char *line);
    int pid;
    char *output, *errors;
};

/* Returns the PID when the program has exited, which the loop has yet to see. */
static int run_unseen(struct run *r, const struct child_options *options, child_cb cb)
{
    char errmsg[ERRMSG_LEN];
    struct child *child;
    siginfo_t info;

    assert_int_equal(child_start(&r->loop, &r->handles, options, cb, r, &child, errmsg), 0);
    assert_int_equal(waitid(P_PID, (id_t)child_pid(child), &info, WEXITED | WNOWAIT), 0);
    return child_pid(child);
}

static void expect_success(void *ctx, const struct child_result *result)
{
    (void)ctx;
    assert_int_equal(result->err, 0);
}

static void keep_result(void *ctx, const struct child_result *result)
{
    struct run *r = ctx;

    expect_success(ctx, result);
    r->output = strdup(result->output);
    r->errors = strdup(result->errors);
}

static void start_and_stall(void *ctx, bool is_error, const char *line)
{
    struct run *r = ctx;
    struct child_options options = {.argv = (const char *[]){"sh", "-c", r->script, NULL}, .line = r->line};

    (void)is_error;
    (void)line;
    r->pid = run_unseen(r, &options, keep_result);
    uv_sleep(STALL_MS);
}

/* The script is reaped together with an earlier program, before the loop has ever polled its pipes. */
static void run_in_stalled_loop(struct run *r)
{
    struct child_options earlier = {.argv = (const char *[]){"echo", NULL}, .line = start_and_stall};

    assert_int_equal(uv_loop_init(&r->loop), 0);
    (void)run_unseen(r, &earlier, expect_success);
    assert_int_equal(uv_run(&r->loop, UV_RUN_DEFAULT), 0);
    assert_int_equal(r->handles, 0);
    assert_int_equal(uv_loop_close(&r->loop), 0);
}

static void run_close(struct run *r)
{
    free(r->output);
    free(r->errors);
}

static void test_a_stalled_loop_loses_no_output(void **state)
{
    struct run r = {.script = "echo out; echo error >&2"};

    (void)state;
    run_in_stalled_loop(&r);
    assert_string_equal(r.output, "out\n");
    assert_string_equal(r.errors, "error\n");
    run_close(&r);
}

static void expect_next_number(void *ctx, bool is_error, const char *line)
{
    struct run *r = ctx;

    assert_false(is_error);
    r->lines++;
    assert_int_equal(strtoul(line, NULL, 10), r->lines);
}

static void test_a_stalled_loop_loses_no_line(void **state)
{
    struct run r = {.script = "seq 3000; printf 3001", .line = expect_next_number};

    (void)state;
    run_in_stalled_loop(&r);
    assert_int_equal(r.lines, 3001);
    run_close(&r);
}

static void test_a_grandchild_does_not_hold_the_result(void **state)
{
    struct run r = {.script = "echo out; sleep 600 & yes >&2 &"};

    (void)state;
    run_in_stalled_loop(&r);
    assert_int_equal(kill(-r.pid, SIGKILL), 0);
    assert_string_equal(r.output, "out\n");
    run_close(&r);
}

static void expect_panic(void *ctx, const struct child_result *result)
{
    struct run *r = ctx;

    assert_string_equal(result->errmsg, "sh was killed by signal 6: PANIC:  no room");
    r->lines++;
}

static void test_an_abort_is_explained(void **state)
{
    const char *script = "ulimit -c 0; echo '[7] PANIC:  no room' >&2; kill -ABRT $$";
    struct child_options options = {.argv = (const char *[]){"sh", "-c", script, NULL}};
    struct run r = {0};

    (void)state;
    assert_int_equal(uv_loop_init(&r.loop), 0);
    (void)run_unseen(&r, &options, expect_panic);
    assert_int_equal(uv_run(&r.loop, UV_RUN_DEFAULT), 0);
    assert_int_equal(r.lines, 1);
    assert_int_equal(uv_loop_close(&r.loop), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_stalled_loop_loses_no_output),
        cmocka_unit_test(test_a_stalled_loop_loses_no_line),
        cmocka_unit_test(test_a_grandchild_does_not_hold_the_result),
        cmocka_unit_test(test_an_abort_is_explained),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
