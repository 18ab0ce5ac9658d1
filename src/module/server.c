#include "server.h"

#include "pgdata/conf/module_protocol.h"
#include "server_abi.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int server_number(const char *setting)
{
    return atoi(GetConfigOption(setting, false, false));
}

int server_major(void)
{
    return server_number("server_version_num") / 10000;
}

bool server_setting_is_on(const char *setting)
{
    const char *value = GetConfigOption(setting, true, false);

    return value != NULL && strcmp(value, "on") == 0;
}

bool server_statement_is(void *statement, const char *name)
{
    union command_tag tag = CreateCommandTag(statement);

    return strcmp(GetCommandTagName != NULL ? GetCommandTagName(tag.number) : tag.name, name) == 0;
}

/* Some background workers make up a MyProcPort. */
bool server_has_client(void)
{
    return MyProcPort != NULL && MyBgworkerEntry == NULL;
}

bool server_reload(void)
{
    if (!ConfigReloadPending)
        return false;
    ConfigReloadPending = false;
    ProcessConfigFile(ABI_PGC_SIGHUP);
    return true;
}

bool server_commits_wait(void)
{
    if (SyncRepStandbyNames == NULL || SyncRepStandbyNames[0] == '\0' || RecoveryInProgress())
        return false;
    return server_setting_is_on(MODULE_MANAGED_SET);
}

uint64_t server_confirmed_lsn(void)
{
    return WalSndCtl->lsn[ABI_SYNC_REP_WAIT_FLUSH];
}

struct receiver_functions *server_receiver_functions(void)
{
    return (struct receiver_functions *)(void *)&WalReceiverFunctions[RECEIVER_FUNCTIONS_INDEX(server_major())];
}

const struct comm_methods *server_replace_output(struct comm_methods *ours)
{
    const struct comm_methods *servers = PqCommMethods;

    memcpy(ours, servers, COMM_METHODS_LEN(server_major()));
    PqCommMethods = ours;
    return servers;
}

void server_fail(const char *message)
{
    if (errstart(ERROR_LEVEL(server_major()), NULL, 0, NULL, NULL)) {
        errmsg_internal("%s", message);
        errfinish(NULL, 0, NULL);
    }
    abort();
}

/* The postmaster writes this status before it signals its children. It overwrites the file in place, which needs no
 * free space. */
bool server_stops(void)
{
    char text[4096] = "";
    int saved_errno = errno;
    int fd = open("postmaster.pid", O_RDONLY | O_CLOEXEC);
    bool stops = fd >= 0 && read(fd, text, sizeof(text) - 1) > 0 && strstr(text, "\n" ABI_PM_STATUS_STOPPING) != NULL;

    if (fd >= 0)
        close(fd);
    errno = saved_errno;
    return stops;
}

void server_sleep(long ms)
{
    (void)WaitLatch(MyLatch, ABI_WL_TIMEOUT | ABI_WL_EXIT_ON_PM_DEATH, ms, ABI_PG_WAIT_EXTENSION);
    if (InterruptPending)
        ProcessInterrupts();
}
