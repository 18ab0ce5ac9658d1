#include "server.h"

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
