#include "os/procfs.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

/* A process's parent, start time and death, whatever it is called. */

static void test_one_process(void **state)
{
    static const char name[] = "a) R 7 (b"; /* looks like the next fields */
    uint64_t ticks;
    siginfo_t info;
    int pid, ready[2];
    char byte;

    (void)state;
    assert_int_equal(pipe(ready), 0);
    pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        prctl(PR_SET_NAME, name);
        if (write(ready[1], "", 1) != 1)
            _exit(1);
        for (;;)
            pause();
    }
    assert_int_equal(read(ready[0], &byte, 1), 1);
    ticks = process_start_ticks(pid);
    assert_true(ticks >= process_start_ticks(getpid()));
    assert_int_equal(process_parent(pid), getpid());
    assert_false(process_zombie(pid));

    assert_int_equal(kill(pid, SIGKILL), 0);
    assert_int_equal(waitid(P_PID, (id_t)pid, &info, WEXITED | WNOWAIT), 0);
    assert_true(process_zombie(pid));
    assert_int_equal(process_start_ticks(pid), 0);
    assert_int_equal(process_parent(pid), getpid());

    assert_int_equal(waitpid(pid, NULL, 0), pid);
    assert_false(process_zombie(pid));
    assert_int_equal(process_start_ticks(pid), 0);
    assert_int_equal(process_parent(pid), 0);
    close(ready[0]);
    close(ready[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_process),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
