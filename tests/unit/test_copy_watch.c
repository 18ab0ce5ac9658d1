#include "jobs/backup/copy_watch.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    MESSAGE_LEN = 600000, /* pgBackRest's list of a bundle with 2,500 files */
    RATE = 1 << 20
};

static char message[MESSAGE_LEN];
static volatile sig_atomic_t continued;

static void note_continued(int signo)
{
    (void)signo;
    continued = 1;
}

static void read_until_paused(void)
{
    int zero = open("/dev/zero", O_RDONLY);

    signal(SIGCONT, note_continued);
    while (!continued) {
        assert_true(read(zero, message, RATE / 100) > 0);
        usleep(2000);
    }
    close(zero);
}

/* Like pgBackRest, the writer does not repeat a short write. */
static void test_a_pause_cuts_no_write_into_a_pipe_short(void **state)
{
    struct copy copy = {.data_dir = "/nonexistent"};
    size_t received = 0;
    pid_t writer, watcher;
    int ends[2];
    ssize_t n;

    (void)state;
    assert_int_equal(pipe(ends), 0);
    writer = fork();
    if (writer == 0)
        _exit(write(ends[1], message, sizeof(message)) < 0);
    close(ends[1]);
    assert_int_equal(poll(&(struct pollfd){.fd = ends[0], .events = POLLIN}, 1, -1), 1);

    watcher = copy_watch_start(&copy, RATE, WATCH_READS);
    read_until_paused();
    assert_true(copy_watch_stop(&copy, watcher));

    while ((n = read(ends[0], message, sizeof(message))) > 0)
        received += (size_t)n;
    close(ends[0]);
    assert_int_equal(waitpid(writer, NULL, 0), writer);
    assert_int_equal(received, MESSAGE_LEN);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_a_pause_cuts_no_write_into_a_pipe_short)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
