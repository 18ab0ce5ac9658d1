/* The commit module: a library that runs inside PostgreSQL (docs/internals/commit-module.md).
 *
 * A cancel request ends a commit's wait for its standbys, and PostgreSQL then reports success. The request arrives as
 * SIGINT, so this module blocks that signal while a commit may wait:
 *
 *   open --- pre-commit ---> held --- abort, or a commit inside a statement ---> open, and a cancel is delivered
 *                              `----- a commit that ends its statement ---> open, and a cancel is postponed
 *
 * Invariant: while `held`, SIGINT is blocked and QueryCancelPending is false. */
#include "hold_cancel.h"

#include "early_login.h"
#include "server_abi.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define LIBRARIES "shared_preload_libraries"

static sigset_t cancel_signal;
static bool held;
static int64_t canceled_message; /* the start time of the client's message whose cancel is postponed; 0 none */

/* ---- commits ---- */

/* Background workers give SIGINT meanings of their own, and some make up a MyProcPort. */
static bool serves_client(void)
{
    return MyProcPort != NULL && MyBgworkerEntry == NULL;
}

/* S184. The postmaster's death ends every wait for a standby too, and those rows become visible. A session that still
 * runs could find one, and report the success of a retry without any write. It exits without a message, which would
 * also send the results that it has buffered. */
static void exit_without_postmaster(void)
{
    if (serves_client() && !PostmasterIsAliveInternal())
        _exit(2);
}

static bool client_may_wait(void)
{
    return serves_client() && GetTopTransactionIdIfAny() != 0 &&
           synchronous_commit > ABI_SYNCHRONOUS_COMMIT_LOCAL_FLUSH;
}

static void hold(void)
{
    sigprocmask(SIG_BLOCK, &cancel_signal, NULL);
    held = true;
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

static void release(bool statement_complete)
{
    if (!held)
        return;
    if (statement_complete)
        postpone_cancel();
    held = false;
    sigprocmask(SIG_UNBLOCK, &cancel_signal, NULL);
}

static void on_transaction(unsigned event, void *unused)
{
    (void)unused;
    switch (event) {
    case ABI_XACT_EVENT_PRE_COMMIT:
    case ABI_XACT_EVENT_PRE_PREPARE:
        exit_without_postmaster();
        if (client_may_wait())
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

static void on_statement(void)
{
    if (canceled_message != 0 && canceled_message == GetCurrentStatementStartTimestamp())
        raise(SIGINT);
    canceled_message = 0;
}

/* ---- loading ---- */

static int number_setting(const char *name)
{
    return atoi(GetConfigOption(name, false, false));
}

/* The server refuses a library whose block differs from its own. This one depends on none of the three limits. */
const struct magic_block *Pg_magic_func(void)
{
    static struct magic_block block;
    int major = number_setting("server_version_num") / 10000;

    block.len = MAGIC_LEN(major);
    block.version = major * 100;
    block.max_arguments = number_setting("max_function_args");
    block.max_index_keys = number_setting("max_index_keys");
    block.name_len = number_setting("max_identifier_length") + 1;
    block.float_by_value = true;
    if (major == 12)
        block.float8_by_value = true;
    else
        snprintf(block.product, sizeof(block.product), "PostgreSQL");
    return &block;
}

/* The agent has put the module first in the list, and its path has no comma. The server goes on loading from its own
 * copy of the list. */
static void show_owners_libraries(void)
{
    const char *comma = strchr(GetConfigOption(LIBRARIES, false, false), ',');

    SetConfigOption(LIBRARIES, comma != NULL ? comma + 1 : "", ABI_PGC_POSTMASTER, ABI_PGC_S_ARGV);
}

/* Does nothing unless the agent has asked for the module. As the first library, it has no earlier hook to call. */
void _PG_init(void) /* NOLINT(bugprone-reserved-identifier): PostgreSQL's name */
{
    const char *request = GetConfigOption(MODULE_PARAMETER, true, false);
    char proof[64];

    if (request == NULL || strcmp(request, MODULE_NOT_LOADED) != 0 || post_parse_analyze_hook != NULL)
        return;
    sigemptyset(&cancel_signal);
    sigaddset(&cancel_signal, SIGINT);
    RegisterXactCallback(on_transaction, NULL);
    post_parse_analyze_hook = on_statement;
    early_login_init();
    show_owners_libraries();
    snprintf(proof, sizeof(proof), MODULE_LOADED, (int)getpid());
    SetConfigOption(MODULE_PARAMETER, proof, ABI_PGC_POSTMASTER, ABI_PGC_S_ARGV);
}
