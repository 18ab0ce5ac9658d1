#include "gate.h"

#include "pgdata/conf/module_protocol.h"
#include "server.h"
#include "server_abi.h"

#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>

enum { SLEEP_MS = 100 };

/* ---- shut or open ---- */

static _Atomic int64_t *shut_until_ms; /* shared by the postmaster's children; NULL: there is no gate */

static int64_t now_ms(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static bool is_shut(void)
{
    return shut_until_ms != NULL && *shut_until_ms != 0 && now_ms() < *shut_until_ms;
}

/* Anybody can take that name, and then call a function that runs as a superuser. So the session's user counts. */
static bool is_draining_agent(void)
{
    return server_has_client() && strcmp(application_name, MODULE_DRAIN) == 0 && superuser_arg(GetSessionUserId());
}

static bool is_exempt(void)
{
    return !server_has_client() || am_walsender || get_backup_status() != ABI_SESSION_BACKUP_NONE ||
           strncmp(application_name, MODULE_OWN_SESSION, strlen(MODULE_OWN_SESSION)) == 0;
}

/* ---- the answer to a commit ---- */

/* A client's message is known by its start time. */
static volatile int64_t committing_message; /* 0 none */
static volatile sig_atomic_t exit_postponed;

static void deliver_exit(void)
{
    if (!exit_postponed)
        return;
    exit_postponed = false;
    raise(SIGTERM);
    if (InterruptPending)
        ProcessInterrupts();
}

/* The order matters: each termination comes either before the test, or finds committing_message set. The message of the
 * exit would also send a buffered result, which some drivers take for the commit. */
void gate_begin_commit(void)
{
    if (!server_has_client())
        return;
    committing_message = GetCurrentStatementStartTimestamp();
    if (ProcDiePending && is_shut()) {
        whereToSendOutput = ABI_DestNone;
        ProcessInterrupts();
    }
}

bool gate_postpones_exit(void)
{
    if (committing_message == 0 || committing_message != GetCurrentStatementStartTimestamp())
        return false;
    if (!is_shut() || server_stops())
        return false;
    exit_postponed = true;
    return true;
}

/* ---- the wait ---- */

static bool admitted;            /* this transaction has passed */
static int64_t admitted_message; /* so has the rest of this message, as after a commit in a CALL or a script */
static bool shown_waiting;

/* Before version 17 a library cannot name a wait event, and postgres_fdw has the nameless one too. */
static void show_waiting(bool waiting)
{
    if (waiting != shown_waiting)
        pgstat_report_appname(waiting ? MODULE_AT_GATE : application_name);
    shown_waiting = waiting;
}

bool gate_holds_session(void)
{
    return shown_waiting;
}

/* Unlike server_sleep(), this wakes at a signal, because the shutdown waits for each session. */
static void await_opening(void)
{
    show_waiting(true);
    do {
        (void)WaitLatch(MyLatch, ABI_WL_LATCH_SET | ABI_WL_TIMEOUT | ABI_WL_EXIT_ON_PM_DEATH, SLEEP_MS,
                        ABI_PG_WAIT_EXTENSION);
        ResetLatch(MyLatch);
        if (InterruptPending)
            ProcessInterrupts();
    } while (is_shut());
    show_waiting(false);
}

void gate_pass(void)
{
    committing_message = 0;
    deliver_exit();
    if (admitted)
        return;
    /* The agent may shut the gate again just as it opens, and must not miss a session that still showed as waiting. */
    while (is_shut() && admitted_message != GetCurrentStatementStartTimestamp() && !is_exempt())
        await_opening();
    admitted = true;
}

void gate_pass_prepared(void)
{
    admitted = true;
    gate_pass();
}

void gate_event(unsigned event)
{
    if (event != ABI_XACT_EVENT_COMMIT && event != ABI_XACT_EVENT_PREPARE && event != ABI_XACT_EVENT_ABORT)
        return;
    if (event == ABI_XACT_EVENT_ABORT || ActivePortal != NULL) /* a statement that goes on has no answer yet */
        committing_message = 0;
    if (admitted)
        admitted_message = GetCurrentStatementStartTimestamp();
    admitted = false;
    show_waiting(false); /* after a cancel request */
}

/* A prepared statement is not parsed again, so this is the first hook that every query reaches. */
static void on_executor(void *query, int flags)
{
    if (is_draining_agent())
        *shut_until_ms = now_ms() + MODULE_GATE_MS;
    gate_pass();
    standard_ExecutorStart(query, flags);
}

bool gate_init(void)
{
    void *page;

    if (ExecutorStart_hook != NULL)
        return false;
    page = mmap(NULL, sizeof(*shut_until_ms), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (page == MAP_FAILED)
        return false;
    shut_until_ms = page;
    ExecutorStart_hook = on_executor;
    return true;
}
