#include "init.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

/* Processes whose parent has died, a killed postmaster's for one, become children of process 1. Those that it does not
 * wait for stay as zombies, until there is no number left for a new one. libuv waits only for what it has started. */

#define PARENT "PGQUORUM_INIT_PARENT" /* a variable, so that it survives an exec */

static sigset_t awaited; /* process 1 ignores what it has not asked for */

void init_defer_signals(void)
{
    static const int signals[] = {SIGCHLD, SIGHUP, SIGINT, SIGTERM};

    sigemptyset(&awaited);
    for (size_t i = 0; i < sizeof(signals) / sizeof(signals[0]); i++)
        sigaddset(&awaited, signals[i]);
    sigprocmask(SIG_BLOCK, &awaited, NULL);
}

/* Returns the agent's exit code. */
static int await_agent(pid_t agent, bool *stopping)
{
    int number, status;
    pid_t pid;

    for (;;) {
        if (sigwait(&awaited, &number) != 0)
            continue;
        *stopping = *stopping || number == SIGINT || number == SIGTERM;
        if (number != SIGCHLD)
            (void)kill(agent, number);
        while ((pid = waitpid(-1, &status, WNOHANG)) > 0) {
            if (pid == agent)
                return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
        }
    }
}

bool init_supervise(enum init_parent parent, int *code)
{
    bool stopping = false;

    init_defer_signals();
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1); /* like process 1, it inherits the postmaster of an agent that has ended */
    do {
        pid_t agent = fork();

        if (agent < 0) {
            perror("pgquorum: fork");
            _exit(1);
        }
        if (agent == 0) {
            setenv(PARENT, (char[]){(char)('0' + parent), '\0'}, 1);
            sigprocmask(SIG_UNBLOCK, &awaited, NULL);
            return true;
        }
        *code = await_agent(agent, &stopping);
        parent = parent == INIT_RUN ? INIT_NONE : INIT_SUPERVISE_AGAIN;
    } while (parent != INIT_NONE && !stopping);
    return false;
}

void init_run(void)
{
    int code;

    if (getpid() == 1 && !init_supervise(INIT_RUN, &code))
        _exit(code); /* and the kernel ends the rest */
}

enum init_parent init_parent(void)
{
    return getenv(PARENT) != NULL ? (enum init_parent)atoi(getenv(PARENT)) : INIT_NONE;
}
