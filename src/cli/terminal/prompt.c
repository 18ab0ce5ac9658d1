#include "cli/internal.h"

#include <stdarg.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

bool prompt_possible(const struct cli *cli)
{
    return cli->terminal && fileno(cli->io.in) >= 0 && isatty(fileno(cli->io.in));
}

/* One line without its end. 0, or 1 after "Aborted!". */
static int line_read(const struct cli *cli, char *ret, size_t len)
{
    fflush(cli->io.out);
    if (fgets(ret, (int)len, cli->io.in) == NULL) {
        fputs("\n", cli->io.out);
        fflush(cli->io.out);
        fputs("Aborted!\n", cli->io.err);
        return 1;
    }
    ret[strcspn(ret, "\n")] = '\0';
    return 0;
}

int prompt_refuse(const struct cli *cli)
{
    (void)cli_error(cli, "this needs a confirmation, and --format json asks nothing. Nothing was changed. Repeat the "
                         "command with --force");
    return CLI_UNDECIDED;
}

int prompt_text(const struct cli *cli, const char *question, const char *fallback, char *ret,
                size_t len)
{
    int rv = 0;

    ret[0] = '\0';
    if (!cli_wants_result(cli)) {
        fprintf(cli->io.out, "%s [%s]: ", question, fallback);
        rv = line_read(cli, ret, len);
    }
    if (rv == 0 && ret[0] == '\0')
        snprintf(ret, len, "%s", fallback);
    return rv;
}

int prompt_confirm(const struct cli *cli, bool *ret, const char *fmt, ...)
{
    char answer[CLI_TEXT_LEN];
    va_list args;
    int rv;

    if (cli_wants_result(cli))
        return prompt_refuse(cli);
    for (;;) {
        va_start(args, fmt);
        vfprintf(cli->io.out, fmt, args);
        va_end(args);
        fputs(" [y/N]: ", cli->io.out);
        rv = line_read(cli, answer, sizeof(answer));
        if (rv != 0)
            return rv;
        *ret = strcasecmp(answer, "y") == 0 || strcasecmp(answer, "yes") == 0;
        if (*ret || answer[0] == '\0' || strcasecmp(answer, "n") == 0 ||
            strcasecmp(answer, "no") == 0)
            return 0;
        cli_say(cli, "Error: invalid input");
    }
}
