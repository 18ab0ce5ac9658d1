/* A container ends with its process 1, so nobody can stop the agent, run a command and start it again. Instead the
 * command locks the directory of the configuration file and stops the agent; the next agent waits for that lock. */

#include "container.h"

#include "cli/client/local.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"

#include <fcntl.h>
#include <libgen.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

enum { HOLD_S = 600, POLL_MS = 50 };

static int open_directory(const struct cli *cli)
{
    return container_file(cli) != NULL ? open(dirname(strdupa(container_file(cli))), O_RDONLY | O_CLOEXEC) : -1;
}

bool container_held(const struct cli *cli, bool wait)
{
    fd_auto fd = open_directory(cli);

    return fd >= 0 && flock(fd, wait ? LOCK_SH : LOCK_SH | LOCK_NB) != 0;
}

/* Why the running agent must not be stopped; NULL if it may. */
static const char *obstacle(const struct cli *cli)
{
    char errmsg[ERRMSG_LEN];
    document_auto struct api_cluster cluster = api_cluster_take(request_local(cli, "GET", "/cluster", NULL, errmsg));
    json_auto_t *primary = request_local(cli, "GET", "/primary", NULL, errmsg);
    const char *why = !cluster.present ? "this member's agent does not answer; try again, or restart it" : NULL;

    if (cluster.quorum.value)
        why = "this member is part of a majority, so it needs no repair";
    else if (primary != NULL)
        why = "this member accepts writes, as a primary does in pause; restart its container first, which ends that";
    return why;
}

int container_hold(const struct cli *cli)
{
    struct wait wait = wait_begin(cli, "the agent to stop", WAIT_FOREVER, POLL_MS); /* until the alarm */
    const char *why;
    pid_t agent;

    if (container_file(cli) == NULL)
        return 0;
    why = local_agent_pid(cli) != 0 ? obstacle(cli) : NULL;
    if (why != NULL)
        return cli_error(cli, "nothing was changed: %s", why);
    if (container_held(cli, false) || flock(open_directory(cli), LOCK_EX) != 0) /* the descriptor stays open */
        return cli_error(cli, "nothing was changed: another command is working on this member");
    alarm(HOLD_S); /* a command whose terminal is gone must not hold the agent for ever */
    agent = local_agent_pid(cli);
    if (agent <= 0)
        return 0;
    cli_say(cli, "Stopping this container's agent. It starts again when this command ends, in %d minutes at most.",
            HOLD_S / 60);
    (void)kill(agent, SIGTERM);
    while (local_agent_pid(cli) != 0)
        (void)wait_again(&wait);
    return 0;
}
