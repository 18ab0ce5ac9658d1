/* pgquorum container: writes the configuration, then runs the agent and restarts it whenever it ends. */

#include "container.h"

#include "cli/client/local.h"
#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/wait.h"
#include "os/init.h"
#include "os/procfs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    AFTER_STOP_MS = 100, /* a killed agent's successor must renew the lease in time */
    AFTER_ERROR_MS = 3000
};

/* Returns only on failure. `code` is the exit code of the agent before. */
static int start_agent(struct cli *cli, const char *file, int code)
{
    char program[PATH_MAX] = "";

    signal(SIGINT, SIG_DFL);
    if (code != 0)
        wait_once(code > 128 ? AFTER_STOP_MS : AFTER_ERROR_MS);
    (void)container_held(cli, true);
    if (code == EXIT_REMOVED && !container_may_return(cli))
        return EXIT_REMOVED;
    alarm(0); /* a removed member's return calls container_hold(), whose alarm would survive exec */
    fflush(NULL);
    if (process_program(getpid(), program, sizeof(program))) /* a package upgrade may have replaced the file */
        execl(program, program, "run", file, NULL);
    return cli_error(cli, "cannot start the agent: %s", strerror(errno));
}

/* Stops a PostgreSQL that still runs because the container was stopped while it had no agent. The wait ends at the
 * latest with the container runtime's SIGKILL. */
static void stop_postgres(const struct setup *s)
{
    pid_t postmaster = postmaster_of(s, s->data_dir);

    if (postmaster != 0 && kill(postmaster, SIGINT) == 0)
        (void)waitpid(postmaster, NULL, 0);
}

/* Checks the file together with the variables that override it. With an invalid configuration the container would
 * keep running while its agent fails again and again. */
static int check_file(const struct cli *cli, const char *file)
{
    struct config_report report;
    struct config *config = NULL;
    int rv = config_load(file, cli->io.environ_vars, CONFIG_RUN, &config, &report);

    if (rv != 0)
        rv = cli_error(cli, "the variables make an invalid configuration:\n%s", buf_cstr(&report.errors));
    config_free(config);
    config_report_close(&report);
    return rv;
}

static int run(struct container *c)
{
    struct cli *cli = c->setup.cli;
    int rv, code = 0;

    if (geteuid() == 0)
        return cli_error(cli, "PostgreSQL must not run as root; give the container any other user ID");
    if (getpid() != 1 && container_file(cli) != NULL && cli_open(cli) == 0 && local_agent_pid(cli) != 0)
        return cli_error(cli, "an agent already runs on the volume %s", container_volume(cli));
    cli_close(cli);
    init_defer_signals();
    rv = container_configure(c);
    if (rv == 0)
        rv = check_file(cli, c->setup.file);
    if (rv == 0)
        rv = container_apply_new_secret(c);
    if (rv != 0)
        return rv;
    if (init_supervise(INIT_SUPERVISE, &code))
        return start_agent(cli, c->setup.file, code);
    stop_postgres(&c->setup);
    return code == 128 + SIGTERM || code == EXIT_REMOVED ? 0 : code;
}

int container_verb(struct cli *cli)
{
    const char *word = cli->subcommand->name;
    int (*action)(struct container *) = run;
    struct container c;
    int rv;

    if (same_text(word, "scale"))
        action = container_scale;
    else if (same_text(word, "new-secret"))
        action = container_new_secret;
    rv = container_open(&c, cli);
    if (rv == 0)
        rv = action(&c);
    container_close(&c);
    return rv;
}
