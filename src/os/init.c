#include "init.h"

#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

/* Processes whose parent has died, a killed postmaster's for one, become children of process 1. Those that it does not
 * wait for stay as zombies, until there is no number left for a new one. libuv waits only for what it has started. */

static void collect(pid_t agent)
{
    int status;
    pid_t pid;

    while ((pid = waitpid(-1, &status, WNOHANG)) > 0) {
        if (pid == agent)
            _exit(WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status)); /* and the kernel ends the rest */
    }
}

void init_run(void)
{
    static const int passed[] = {SIGHUP, SIGINT, SIGTERM}; /* process 1 ignores what it has not asked for */
    sigset_t set, before;
    pid_t agent;
    int signal;

    if (getpid() != 1)
        return;
    sigemptyset(&set);
    sigaddset(&set, SIGCHLD);
    for (size_t i = 0; i < sizeof(passed) / sizeof(passed[0]); i++)
        sigaddset(&set, passed[i]);
    sigprocmask(SIG_BLOCK, &set, &before);
    agent = fork();
    if (agent < 0) {
        perror("pgquorum: fork");
        _exit(1);
    }
    if (agent == 0) {
        sigprocmask(SIG_SETMASK, &before, NULL);
        return;
    }
    for (;;) {
        if (sigwait(&set, &signal) != 0)
            continue;
        if (signal == SIGCHLD)
            collect(agent);
        else
            (void)kill(agent, signal);
    }
}
