#include "internal.h"

#include <signal.h>
#include <string.h>
#include <unistd.h>

static const char *program_name(const char *path)
{
    const char *slash = strrchr(path, '/');

    return slash != NULL ? slash + 1 : path;
}

int cli_run(const struct cli_streams *streams, int argc, char **argv)
{
    struct cli cli = {.io = *streams};
    int rv;

    cli.program = argc > 0 ? program_name(argv[0]) : "pgquorum";
    cli.terminal = fileno(streams->out) >= 0 && isatty(fileno(streams->out));
    cli.colours = cli.terminal && cli_environ(&cli, "NO_COLOR") == NULL;
    output_open(&cli);
    rv = options_parse(&cli, argc, argv);
    rv = rv != 0 ? rv - 1 : cli.verb->run(&cli);
    cli_close(&cli);
    rv = output_close(&cli, rv);
    if (fflush(streams->out) != 0 && rv == 0)
        rv = 1;
    return rv;
}

static void interrupted_cb(int signo)
{
    static const char words[] = "\nAborted!\n";

    (void)signo;
    if (write(STDERR_FILENO, words, sizeof(words) - 1) < 0)
        _exit(1);
    _exit(1);
}

int cli_main(int argc, char **argv)
{
    struct cli_streams streams = {
        .in = stdin, .out = stdout, .err = stderr, .environ_vars = environ};
    struct sigaction interrupt = {.sa_handler = interrupted_cb}, ignore = {.sa_handler = SIG_IGN};

    sigaction(SIGINT, &interrupt, NULL);
    sigaction(SIGPIPE, &ignore, NULL); /* a node that closes is an answer too */
    return cli_run(&streams, argc, argv);
}
