#include "heartbeat.h"

#include "os/procfs.h"

#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

enum { HEARTBEAT_S = 30, HEARTBEAT_BYTES = 4 << 20 }; /* more than its own reading of /proc */

pid_t heartbeat_start(void (*beat)(void *ctx), void *ctx)
{
    pid_t parent = getpid(), pid = fork();
    uint64_t before = 0;

    if (pid != 0)
        return pid;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    sleep(HEARTBEAT_S);
    while (getppid() == parent) {
        struct procfs_work work = {0};

        procfs_add_descendants(parent, &work);
        if (work.io_bytes - before > HEARTBEAT_BYTES)
            beat(ctx);
        before = work.io_bytes;
        sleep(HEARTBEAT_S);
    }
    _exit(0);
}

void heartbeat_stop(pid_t pid)
{
    if (pid > 0 && kill(pid, SIGKILL) == 0)
        (void)waitpid(pid, NULL, 0);
}
