#include "early_login.h"

#include "server.h"
#include "server_abi.h"

#include <stdio.h>
#include <string.h>

enum { WORKER_SLEEP_MS = 100 };

static bool clients_are_shut_out(void)
{
    FILE *rules = fopen(GetConfigOption("hba_file", false, false), "re");
    char line[sizeof(SHUT_OUT_NOTICE)];
    bool found = false;

    if (rules == NULL)
        return false;
    while (!found && fgets(line, sizeof(line), rules) != NULL)
        found = strcmp(line, SHUT_OUT_NOTICE) == 0;
    fclose(rules);
    return found;
}

void early_login_change_error(void)
{
    if (MyProcPort == NULL || geterrcode() != ABI_ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION)
        return;
    if (clients_are_shut_out()) {
        errcode(ABI_ERRCODE_CANNOT_CONNECT_NOW);
        errmsg_internal("the database system is starting up: pgquorum admits clients when a standby has caught up");
    }
}

/* A parallel worker serves a session that has been admitted. Another may not have unblocked its signals yet. */
void early_login_keep_worker(void)
{
    if (MyBgworkerEntry == NULL || ParallelWorkerNumber >= 0)
        return;
    while (clients_are_shut_out()) {
        if (server_stops())
            proc_exit(1);
        server_sleep(WORKER_SLEEP_MS);
    }
}
