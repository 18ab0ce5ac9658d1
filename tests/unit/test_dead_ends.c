/* This program stands for the postmaster: its forked children have its title. */

#include "os/procfs.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

/* Returns when the child sleeps. Without a title it keeps ours. */
static int sleeping_child(const char *title)
{
    struct procfs_sample sample;
    int pid = fork();

    assert_true(pid >= 0);
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (title != NULL)
            execlp("sleep", title, "600", NULL);
        else
            pause();
        _exit(1);
    }
    do {
        usleep(1000);
        procfs_sample(pid, &sample);
        assert_int_not_equal(sample.state, 'Z');
    } while (sample.state != 'S' || (title != NULL && strcmp(sample.title, title) != 0));
    return pid;
}

/* Kills the child, and returns the first signal that was fatal to it. */
static int ended_by(int pid)
{
    int status;

    kill(pid, SIGKILL);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    return WTERMSIG(status);
}

static void test_nothing_is_ended_while_the_server_works(void **state)
{
    static const char *const titles[] = {"postgres: demo: checkpointer", "postgres: demo: archiver",
                                         "postgres: demo: walsender replicator 127.0.0.1(4000) streaming 0/3000000"};

    (void)state;
    for (size_t i = 0; i < sizeof(titles) / sizeof(titles[0]); i++) {
        int silent = sleeping_child(NULL), worker = sleeping_child(titles[i]);
        unsigned ended = procfs_terminate_dead_ends(getpid());
        int silent_signal = ended_by(silent), worker_signal = ended_by(worker);

        assert_int_equal(ended, 0);
        assert_int_equal(silent_signal, SIGKILL);
        assert_int_equal(worker_signal, SIGKILL);
    }
}

static void test_only_the_silent_child_is_ended(void **state)
{
    int logger = sleeping_child("postgres: demo: logger"), silent = sleeping_child(NULL), starting = fork();

    (void)state;
    assert_true(starting >= 0);
    if (starting == 0) { /* a process that has yet to set its title */
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        for (;;)
            getppid();
    }
    assert_int_equal(procfs_terminate_dead_ends(getpid()), 1);
    assert_int_equal(ended_by(silent), SIGTERM);
    assert_int_equal(ended_by(starting), SIGKILL);
    assert_int_equal(ended_by(logger), SIGKILL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_nothing_is_ended_while_the_server_works),
        cmocka_unit_test(test_only_the_silent_child_is_ended),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
