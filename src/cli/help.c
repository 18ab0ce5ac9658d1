#include "help.h"

#include "internal.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <libgen.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum { WIDTH_MIN = 60, WIDTH_MAX = 110, SHORT_NAMES = 13, LONG_NAMES = 23, OPTION_NAMES = 27 };

const char *help_name(const struct cli_verb *verb, const struct cli_verb *subcommand, char ret[NAME_LEN])
{
    snprintf(ret, NAME_LEN, "%s", verb != NULL ? verb->name : "");
    if (subcommand != NULL && subcommand->name[0] != '\0')
        text_append(ret, NAME_LEN, " %s", subcommand->name);
    return ret;
}

const char *help_manual_path(char ret[PATH_MAX])
{
    char program[PATH_MAX];

    if (realpath("/proc/self/exe", program) == NULL)
        return NULL;
    ret[0] = '\0';
    text_append(ret, PATH_MAX, "%s/share/doc/pgquorum/docs/README.md", dirname(dirname(program)));
    return access(ret, F_OK) == 0 ? ret : NULL;
}

/* ---- layout ---- */

static size_t line_width(const struct cli *cli)
{
    struct winsize size;

    if (cli->terminal && ioctl(fileno(cli->io.out), TIOCGWINSZ, &size) == 0 && size.ws_col >= WIDTH_MIN &&
        size.ws_col <= WIDTH_MAX)
        return size.ws_col - 1U;
    return WIDTH_MAX;
}

/* Prints an indented label, and beside it a text that is broken between words. A newline begins a paragraph. */
static void print_entry(const struct cli *cli, const char *label, int label_width, const char *text)
{
    FILE *out = cli->io.out;
    size_t width = line_width(cli), indent = 2 + (size_t)label_width, column = indent;

    if (strlen(label) < (size_t)label_width || label[0] == '\0')
        fprintf(out, "  %-*s", label_width, label);
    else
        fprintf(out, "  %s\n%*s", label, (int)indent, "");
    while (*text != '\0') {
        size_t len = strcspn(text, " \n");

        if (column > indent && column + 1 + len > width) {
            fprintf(out, "\n%*s", (int)indent, "");
            column = indent;
        }
        column += (size_t)fprintf(out, "%s%.*s", column > indent ? " " : "", (int)len, text);
        text += len;
        if (*text == '\n') {
            fprintf(out, "\n\n%*s", (int)indent, "");
            column = indent;
        }
        if (*text != '\0')
            text++;
    }
    fputc('\n', out);
}

static void print_options(const struct cli *cli, const struct cli_option *options)
{
    EACH_OPTION(options, o)
    {
        char label[NAME_LEN] = "    ";

        if (o->help[0] == '\0')
            continue;
        if (o->letter != 0)
            snprintf(label, sizeof(label), "-%c%s", o->letter, o->name != NULL ? ", " : "");
        if (o->name != NULL)
            text_append(label, sizeof(label), "--%s", o->name);
        if (o->value != NULL)
            text_append(label, sizeof(label), " %s", o->value);
        print_entry(cli, label, OPTION_NAMES, o->help);
    }
}

/* ---- one command ---- */

static bool has_named_subcommand(const struct cli *cli)
{
    return cli->subcommand != NULL && cli->subcommand->name[0] != '\0';
}

/* The row that describes the command as it was given; NULL if it needs a subcommand, and has none. */
static const struct cli_verb *given_form(const struct cli *cli)
{
    if (cli->verb->subcommands == NULL)
        return cli->verb;
    if (has_named_subcommand(cli))
        return cli->subcommand;
    return cli->verb->subcommands[0].name[0] == '\0' ? &cli->verb->subcommands[0] : NULL;
}

void help_print_usage(const struct cli *cli, FILE *out)
{
    const struct cli_verb *form = cli->verb != NULL ? given_form(cli) : NULL;
    char name[NAME_LEN];

    help_name(cli->verb, cli->subcommand, name);
    if (cli->verb == NULL)
        fprintf(out, "Usage: %s [OPTIONS] COMMAND [ARGS]...\n", cli->program);
    if (form != NULL)
        fprintf(out, "Usage: %s %s %s\n", cli->program, name, form->usage);
    if (cli->verb != NULL && cli->verb->subcommands != NULL && !has_named_subcommand(cli))
        fprintf(out, "%s %s %s SUBCOMMAND [OPTIONS] [ARGS]...\n", form != NULL ? "      " : "Usage:", cli->program,
                name);
}

static void print_subcommands(const struct cli *cli)
{
    fputs("\nSubcommands:\n", cli->io.out);
    EACH_SUBCOMMAND(cli->verb, each)
    print_entry(cli, each->name[0] != '\0' ? each->name : "(none)", SHORT_NAMES, each->summary);
}

static void print_form(const struct cli *cli, const struct cli_verb *form)
{
    FILE *out = cli->io.out;

    if (form->details != NULL) {
        fputc('\n', out);
        print_entry(cli, "", 0, form->details);
    }
    if (form->loses != NULL) {
        fputs("\n" HELP_LOSES "\n", out);
        print_entry(cli, "", 0, form->loses);
    }
    fprintf(out, "\nOptions%s:\n", same_text(form->usage, PASSED_ON) ? ", before the command" : "");
    print_options(cli, form->options);
    if (form != cli->verb)
        print_options(cli, cli->verb->options);
    print_options(cli, cli_global_options);
    if (form->example != NULL)
        fprintf(out, "\nExample:\n  %s %s\n", cli->program, form->example);
}

static void print_command(const struct cli *cli)
{
    const struct cli_verb *form = given_form(cli);
    bool lists = cli->verb->subcommands != NULL && !has_named_subcommand(cli);

    help_print_usage(cli, cli->io.out);
    fputc('\n', cli->io.out);
    print_entry(cli, "", 0, has_named_subcommand(cli) ? cli->subcommand->summary : cli->verb->summary);
    if (lists)
        print_subcommands(cli);
    if (form != NULL)
        print_form(cli, form);
    if (lists)
        fprintf(cli->io.out, "\nFor a subcommand's options: %s help %s SUBCOMMAND\n", cli->program, cli->verb->name);
}

/* ---- the list of commands ---- */

static void print_commands(const struct cli *cli, bool all)
{
    size_t n;
    const struct cli_verb *verbs = cli_verbs(&n);
    const char *task = NULL;
    FILE *out = cli->io.out;
    char manual[PATH_MAX];

    help_print_usage(cli, out);
    EACH_OF(verbs, n, verb) {
        if (!all && !verb->common)
            continue;
        if (!same_text(verb->task, task))
            fprintf(out, "\n%s:\n", verb->task);
        task = verb->task;
        print_entry(cli, verb->name, all ? LONG_NAMES : SHORT_NAMES, verb->summary);
    }
    fputs("\nOptions:\n", out);
    print_options(cli, cli_global_options);
    fputc('\n', out);
    if (!all)
        fprintf(out, "All commands, including those for repairs: %s help --all\n", cli->program);
    fprintf(out, "For a command's options and an example: %s help COMMAND\n", cli->program);
    fputs("The manual: https://HOST:8008/docs/ on any member", out);
    if (help_manual_path(manual) != NULL)
        fprintf(out, ", or %s", manual);
    fputc('\n', out);
}

/* The common commands are not those that a user of patronictl looks for. */
void help_print(const struct cli *cli, bool all)
{
    if (cli->verb != NULL)
        print_command(cli);
    else
        print_commands(cli, all || same_text(cli->program, "patronictl"));
}
