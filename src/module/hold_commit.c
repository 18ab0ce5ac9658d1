#include "hold_commit.h"

#include "gate.h"
#include "server.h"
#include "server_abi.h"

#include <signal.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile sig_atomic_t held;

/* ---- cancel requests: the signal is blocked ---- */

static sigset_t cancel_signal;
static int64_t canceled_message; /* the start time of the client's message whose cancel is postponed; 0 none */

static void hold_cancel(void)
{
    sigprocmask(SIG_BLOCK, &cancel_signal, NULL);
    if (QueryCancelPending) { /* it came a moment ago, and would end the wait too */
        QueryCancelPending = false;
        raise(SIGINT);
    }
}

/* A statement that has committed must not fail, or the client would repeat it. A cancel delivered now would make it
 * fail as soon as the server logs its duration. So the cancel is kept for a further statement of the same message. */
static void postpone_cancel(void)
{
    const struct timespec no_wait = {0};

    while (sigtimedwait(&cancel_signal, NULL, &no_wait) == SIGINT) /* raise() and kill() can each have left one */
        canceled_message = GetCurrentStatementStartTimestamp();
}

void hold_commit_statement(void)
{
    if (canceled_message != 0 && canceled_message == GetCurrentStatementStartTimestamp())
        raise(SIGINT);
    canceled_message = 0;
}

/* ---- exits: the signals are intercepted, since a stop must get through ---- */

static struct sigaction servers_handlers[SIGTERM + 1];
static volatile sig_atomic_t terminated; /* the process has had a SIGTERM, and may not have acted on it yet */

/* The message with which a session ends would also send the result that it has buffered for the extended protocol, and
 * some drivers take that for the commit. A worker's own handler may only set a flag, which would not end the wait. */
static void end_in_silence(void)
{
    whereToSendOutput = ABI_DestNone;
    ProcDiePending = true;
    InterruptPending = true;
    SetLatch(MyLatch);
}

/* A library may have started threads, as PL/Python can. One of those gets a signal that the main thread has blocked. */
static void on_signal(int signo, siginfo_t *info, void *context)
{
    const struct sigaction *servers = &servers_handlers[signo];

    if (syscall(SYS_gettid) != getpid()) {
        (void)syscall(SYS_tgkill, getpid(), getpid(), signo);
        return;
    }
    if (signo == SIGTERM && gate_postpones_exit())
        return;
    if (signo == SIGTERM)
        terminated = true;
    if (held && signo == SIGTERM && !server_stops())
        return;
    if (held && signo != SIGINT)
        end_in_silence();
    if (servers->sa_flags & SA_SIGINFO)
        servers->sa_sigaction(signo, info, context);
    else
        servers->sa_handler(signo);
}

static void on_plain_signal(int signo)
{
    on_signal(signo, NULL, NULL);
}

/* In version 17, the kernel knows only a wrapper, which looks the handler up in a table. A library such as PostGIS
 * later puts its own handler into that table, and calls ours, so ours must not call the wrapper. */
static void intercept(int signo)
{
    struct sigaction ours;

    sigaction(signo, NULL, &ours);
    if (ours.sa_handler == SIG_DFL || ours.sa_handler == SIG_IGN)
        return;
    if (server_major() == 17) {
        servers_handlers[signo].sa_handler = pqsignal(signo, on_plain_signal);
        return;
    }
    servers_handlers[signo] = ours;
    ours.sa_sigaction = on_signal;
    ours.sa_flags |= SA_SIGINFO;
    sigaction(signo, &ours, NULL);
}

/* The handlers are wrapped at the first commit, when a worker has set its own, and never again: a library that has put
 * its handler in front of ours may call ours. */
static void intercept_once(void)
{
    static bool intercepting;
    sigset_t all, before;

    if (intercepting)
        return;
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, &before);
    intercept(SIGINT);
    intercept(SIGQUIT);
    intercept(SIGTERM);
    sigprocmask(SIG_SETMASK, &before, NULL);
    intercepting = true;
}

/* An earlier signal counts as if it came now. It would end the wait, or it was a stop's only one: a process that exits
 * commits once more to drop its temporary tables. */
static void hold_exit(void)
{
    if (ProcDiePending || terminated) {
        ProcDiePending = false;
        raise(SIGTERM);
    }
}

/* S184. The postmaster's death ends every wait for a standby too, and those rows become visible. A process that still
 * runs could find one, and report the success of a retry without any write. It exits without a message, which would
 * also send the results that it has buffered. */
static void exit_without_postmaster(void)
{
    if ((MyProcPort != NULL || MyBgworkerEntry != NULL) && !PostmasterIsAliveInternal())
        _exit(2);
}

/* ---- commits ---- */

static void hold(void)
{
    intercept_once(); /* also if this commit does not wait, since that of the exit may */
    gate_begin_commit();
    if (held || synchronous_commit <= ABI_SYNCHRONOUS_COMMIT_LOCAL_FLUSH)
        return;
    held = true;
    hold_cancel();
    hold_exit();
}

static void release(bool statement_complete)
{
    if (!held)
        return;
    if (ProcDiePending) /* or a subscription's worker would go on, and confirm the commit to its publisher */
        exit_without_postmaster();
    if (statement_complete && server_has_client())
        postpone_cancel();
    held = false;
    sigprocmask(SIG_UNBLOCK, &cancel_signal, NULL);
    if (terminated)
        raise(SIGTERM);
}

void hold_commit_event(unsigned event)
{
    switch (event) {
    case ABI_XACT_EVENT_PRE_COMMIT:
    case ABI_XACT_EVENT_PRE_PREPARE:
        exit_without_postmaster();
        if (GetTopTransactionIdIfAny() != 0)
            hold();
        break;
    case ABI_XACT_EVENT_COMMIT:
    case ABI_XACT_EVENT_PREPARE:
        release(ActivePortal == NULL); /* a CALL, for one, commits inside its portal and goes on */
        break;
    case ABI_XACT_EVENT_ABORT:
        release(false);
        break;
    default:
        break;
    }
}

/* COMMIT PREPARED waits before any callback. It runs only outside a transaction block, so its own transaction ends at
 * once, and that releases it. */
static void on_utility(void *statement, void *b, void *c, void *d, void *e, void *f, void *g, void *h)
{
    bool commits_prepared = !IsTransactionBlock() && server_statement_is(statement, "COMMIT PREPARED");

    if (commits_prepared || (!IsTransactionBlock() && server_statement_is(statement, "ROLLBACK PREPARED")))
        gate_pass_prepared();
    else
        gate_pass();
    if (commits_prepared)
        hold();
    standard_ProcessUtility(statement, b, c, d, e, f, g, h);
}

void hold_commit_init(void)
{
    sigemptyset(&cancel_signal);
    sigaddset(&cancel_signal, SIGINT);
    ProcessUtility_hook = on_utility;
}
