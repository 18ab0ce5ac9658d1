/* The commit module: a library that runs inside PostgreSQL (docs/internals/commit-module.md). Its invariant (S190):
 *
 *   No client, background worker or logical consumer learns of a commit that asked to be durable while a failover could
 *   still undo it.
 *
 * PostgreSQL keeps a commit invisible while its process waits for the standbys. Four parts keep the rest:
 *
 *   hold_commit.c  nothing but the server's stop ends that wait, and the process then says nothing
 *   hold_stream.c  a logical consumer, which reads commits from the WAL, waits too
 *   hold_report.c  a subscription tells its publisher only of rows that the standbys have
 *   early_login.c  after a crash, which has made all commits visible, workers wait for as long as clients do
 *
 * The others need a place in the server too:
 *
 *   gate.c          lets the open transactions end before a planned stop
 *   stop_log.c      keeps the statements that a stop ends out of the log
 *   guard_slot.c    stops an import whose slot was moved, or whose source or cluster was reverted
 *   alter_system.c  refuses a setting that only one member would have
 *   resume_stream.c lets a standby fetch only the WAL that it lacks
 *   omit_zeros.c    keeps the padding of a WAL segment off the network
 *
 * This file loads them. */
#include "alter_system.h"
#include "early_login.h"
#include "gate.h"
#include "guard_slot.h"
#include "hold_commit.h"
#include "hold_report.h"
#include "hold_stream.h"
#include "omit_zeros.h"
#include "pgdata/conf/module_protocol.h"
#include "receiver.h"
#include "server.h"
#include "server_abi.h"
#include "stop_log.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define LIBRARIES "shared_preload_libraries"

/* Every process that connects to a database commits one transaction at once, before it can read a table. */
static void on_transaction(unsigned event, void *unused)
{
    static bool connected;

    (void)unused;
    if (!connected && event == ABI_XACT_EVENT_PRE_COMMIT) {
        early_login_keep_worker();
        hold_stream_attach();
        omit_zeros_attach_sender();
        connected = true;
    }
    if (MyBgworkerEntry != NULL && event == ABI_XACT_EVENT_PRE_COMMIT) {
        hold_report_attach();
        guard_slot_commit();
    }
    gate_event(event);
    hold_commit_event(event);
}

static void on_statement(void *unused, const struct query *query)
{
    (void)unused;
    hold_commit_statement();
    if (query->utility_statement != NULL)
        alter_system_check(query->utility_statement);
}

/* The server's functions act on the message that is being reported, whose layout differs between versions. */
static void on_report(struct ErrorData *unused)
{
    (void)unused;
    early_login_change_error();
    stop_log_hide_statement();
}

/* The server refuses a library whose block differs from its own. This one depends on none of the three limits. */
const struct magic_block *Pg_magic_func(void)
{
    static struct magic_block block;
    int major = server_major();

    block.len = MAGIC_LEN(major);
    block.version = major * 100;
    block.max_arguments = server_number("max_function_args");
    block.max_index_keys = server_number("max_index_keys");
    block.name_len = server_number("max_identifier_length") + 1;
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

    if (request == NULL || strcmp(request, MODULE_NOT_LOADED) != 0)
        return;
    if (post_parse_analyze_hook != NULL || ProcessUtility_hook != NULL)
        return;
    RegisterXactCallback(on_transaction, NULL);
    post_parse_analyze_hook = on_statement;
    if (emit_log_hook == NULL)
        emit_log_hook = on_report;
    hold_commit_init();
    hold_stream_init();
    receiver_init();
    show_owners_libraries();
    snprintf(proof, sizeof(proof), MODULE_LOADED, (int)getpid());
    SetConfigOption(MODULE_PARAMETER, proof, ABI_PGC_POSTMASTER, ABI_PGC_S_ARGV);
    if (gate_init())
        SetConfigOption(MODULE_HAS_GATE, proof, ABI_PGC_POSTMASTER, ABI_PGC_S_ARGV);
    SetConfigOption(MODULE_HOLDS_ALL, proof, ABI_PGC_POSTMASTER, ABI_PGC_S_ARGV);
    SetConfigOption(MODULE_HOLDS_CONSUMERS, proof, ABI_PGC_POSTMASTER, ABI_PGC_S_ARGV);
    SetConfigOption(MODULE_REVISION_PARAMETER, MODULE_REVISION, ABI_PGC_POSTMASTER, ABI_PGC_S_ARGV);
}
