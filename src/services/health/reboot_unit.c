#include "reboot_unit.h"

#include "os/packages.h"
#include "os/program.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

enum {
    ANSWER_S = 70,   /* longer than dnf may take */
    DOUBT_S = 5,     /* the shutdown itself can make systemctl fail, and then soon ends this unit */
    SHUTDOWN_S = 60, /* logind may delay the shutdown, and no installation must begin meanwhile */
};

static const char *const words[] = {[HOST_CURRENT] = "current ",
                                    [HOST_OUTDATED] = "outdated ",
                                    [HOST_INSTALLING] = "installing ",
                                    [HOST_REBOOTING] = "rebooting ",
                                    [HOST_FAILED] = "failed "};

/* ---- as root ---- */

static struct host_status serve(bool reboots)
{
    const struct program reboot = {
        .argv = (const char *[]){"systemctl", "reboot", NULL}, .input = "", .capture = CAPTURE_STDOUT};
    struct host_status host = {.state = HOST_INSTALLING};
    buf_auto output = {.max = 1 << 16};
    int needed;

    if (packages_are_busy(false))
        return host;
    needed = packages_need_reboot(host.detail);
    host.state = needed < 0 ? HOST_FAILED : needed > 0 ? HOST_OUTDATED : HOST_CURRENT;
    if (!reboots || host.state != HOST_OUTDATED)
        return host;
    if (packages_are_busy(true))
        return (struct host_status){.state = HOST_INSTALLING};
    if (program_run(&reboot, &output) == 0)
        return (struct host_status){.state = HOST_REBOOTING};
    sleep(DOUBT_S);
    return (struct host_status){HOST_FAILED, "`systemctl reboot` has failed; see the journal of pgquorum-reboot@"};
}

int reboot_unit_main(void)
{
    char request[NAME_LEN];
    struct host_status host;

    if (fgets(request, sizeof(request), stdin) == NULL)
        return 1;
    host = serve(same_text(request, "reboot\n"));
    printf("%s%s", words[host.state], host.detail);
    fflush(stdout);
    shutdown(STDOUT_FILENO, SHUT_WR);
    if (host.state == HOST_REBOOTING)
        sleep(SHUTDOWN_S);
    return 0;
}

/* ---- in the agent ---- */

/* Returns the connection, or -1 with errno. */
static int send_request(const char *request)
{
    const struct sockaddr_un address = {AF_UNIX, "/run/pgquorum-reboot.sock"};
    const struct timeval limit = {.tv_sec = ANSWER_S};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0), error;

    if (fd < 0)
        return -1;
    if (setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof(limit)) == 0 &&
        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof(limit)) == 0 &&
        connect(fd, (const struct sockaddr *)&address, sizeof(address)) == 0 &&
        send(fd, request, strlen(request), MSG_NOSIGNAL) > 0)
        return fd;
    error = errno;
    close(fd);
    errno = error;
    return -1;
}

struct host_status reboot_unit_ask(bool reboots)
{
    struct host_status host = {.state = HOST_FAILED};
    int fd = send_request(reboots ? "reboot\n" : "check\n");
    char answer[REASON_LEN] = "";

    if (fd < 0) {
        snprintf(host.detail, sizeof(host.detail), "its agent cannot reach pgquorum-reboot.socket (%s)",
                 strerror(errno));
        return host;
    }
    (void)recv(fd, answer, sizeof(answer) - 1, MSG_WAITALL);
    close(fd);
    utf8_sanitize(answer, strlen(answer));
    for (host.state = HOST_CURRENT; host.state < LENGTH_OF(words); host.state++) {
        if (starts_with(answer, words[host.state])) {
            snprintf(host.detail, sizeof(host.detail), "%s", answer + strlen(words[host.state]));
            return host;
        }
    }
    if (reboots) /* the shutdown may have ended the unit */
        return (struct host_status){.state = HOST_REBOOTING};
    return (struct host_status){HOST_FAILED, "pgquorum-reboot@.service has not answered; see its journal"};
}
