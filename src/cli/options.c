#include "help.h"
#include "internal.h"

#include "pgquorum/base/nearest.h"

#include <stdarg.h>
#include <string.h>

/* Options may stand before or after positional arguments and, for the global ones, before or after
 * the verb. What the verb defines itself hides a global option of the same letter. An option may also stand before its
 * subcommand, so any subcommand's option is taken at first, and subcommand_check() judges it at the end. */

static const struct cli_option *option_in(const struct cli_option *options, char letter,
                                          const char *name, size_t name_len)
{
    EACH_OPTION(options, o) {
        if (letter != 0 && o->letter == letter)
            return o;
        if (name != NULL && o->name != NULL && strlen(o->name) == name_len &&
            strncmp(o->name, name, name_len) == 0)
            return o;
    }
    return NULL;
}

static bool option_global(const struct cli_option *o)
{
    return o->name != NULL && option_in(cli_global_options, 0, o->name, strlen(o->name)) == o;
}

static const struct cli_option *option_find(const struct cli *cli, char letter, const char *name,
                                            size_t name_len)
{
    const struct cli_option *o = NULL;

    if (cli->verb != NULL) {
        o = option_in(cli->verb->options, letter, name, name_len);
        EACH_SUBCOMMAND(cli->verb, each) {
            if (o == NULL)
                o = option_in(each->options, letter, name, name_len);
        }
    }
    return o != NULL ? o : option_in(cli_global_options, letter, name, name_len);
}

int cli_usage_error(const struct cli *cli, const char *fmt, ...)
{
    char name[NAME_LEN];
    const char *gap = cli->verb != NULL ? " " : "";
    json_auto_t *text = NULL;
    va_list args;

    help_name(cli->verb, cli->subcommand, name);
    help_print_usage(cli, cli->io.err);
    fprintf(cli->io.err, "Try '%s%s%s --help' for help.\n\n", cli->program, gap, name);
    va_start(args, fmt);
    text = output_text(fmt, args);
    va_end(args);
    (void)cli_error(cli, "%s", json_string_value(text));
    return 2;
}

/* ---- parsing ---- */

struct parse {
    struct cli *cli;
    int argc, at;
    char **argv;
    bool help;
    bool only_texts; /* after "--" */
};

static int option_take(struct parse *p, const struct cli_option *o, const char *value)
{
    struct cli *cli = p->cli;

    if (value != NULL && strstr(o->help, REPEATS) == NULL && o->name != NULL && cli_flag(cli, o->name))
        cli_warn(cli, "--%s is given more than once; only the last value is used", o->name);
    if (!option_global(o)) {
        if (cli->args.options_nr == CLI_ARGS_MAX)
            return cli_usage_error(cli, "Too many options");
        cli->args.options[cli->args.options_nr].option = o;
        cli->args.options[cli->args.options_nr++].value = value;
    } else if (o->letter == 'c') {
        cli->config_file = value;
    } else if (o->letter == 'k') {
        cli->insecure = true;
    } else if (o->value != NULL) {
        cli->nodes = value;
    } else {
        p->help = true;
    }
    return 0;
}

static int no_such_option(const struct cli *cli, const char *text, size_t len)
{
    const struct cli_option *lists[] = {cli->subcommand != NULL ? cli->subcommand->options : NULL,
                                        cli->verb != NULL ? cli->verb->options : NULL, cli_global_options};
    char name[CLI_TEXT_LEN];
    struct nearest search;

    snprintf(name, sizeof(name), "%.*s", (int)len, text);
    search = nearest_begin(name);
    for (size_t i = 0; i < sizeof(lists) / sizeof(lists[0]); i++)
        EACH_OPTION(lists[i], o)
            if (o->name != NULL && o->help[0] != '\0')
                nearest_offer(&search, o->name);
    if (search.best == NULL)
        return cli_usage_error(cli, "No such option: --%s", name);
    return cli_usage_error(cli, "No such option: --%s. Did you mean --%s?", name, search.best);
}

static int option_long(struct parse *p, const char *text)
{
    const char *equals = strchr(text, '=');
    size_t len = equals != NULL ? (size_t)(equals - text) : strlen(text);
    const struct cli_option *o = option_find(p->cli, 0, text, len);

    if (o == NULL)
        return no_such_option(p->cli, text, len);
    if (o->value == NULL && equals != NULL)
        return cli_usage_error(p->cli, "Option '--%s' does not take a value.", o->name);
    if (o->value == NULL)
        return option_take(p, o, NULL);
    if (equals != NULL)
        return option_take(p, o, equals + 1);
    if (p->at >= p->argc)
        return cli_usage_error(p->cli, "Option '--%s' requires an argument.", o->name);
    return option_take(p, o, p->argv[p->at++]);
}

/* "-et", "-f json", "-fjson" */
static int option_letters(struct parse *p, const char *text)
{
    for (; *text != '\0'; text++) {
        const struct cli_option *o = option_find(p->cli, *text, NULL, 0);
        int rv;

        if (o == NULL)
            return cli_usage_error(p->cli, "No such option: -%c", *text);
        if (o->value != NULL && text[1] == '\0' && p->at >= p->argc)
            return cli_usage_error(p->cli, "Option '-%c' requires an argument.", *text);
        if (o->value != NULL)
            return option_take(p, o, text[1] != '\0' ? text + 1 : p->argv[p->at++]);
        rv = option_take(p, o, NULL);
        if (rv != 0)
            return rv;
    }
    return 0;
}

/* NULL after the usage error, which suggests the only command with the same beginning, or else the nearest. */
static const struct cli_verb *verb_find(const struct cli *cli, const char *name)
{
    size_t n, alike_nr = 0;
    const struct cli_verb *verbs = cli_verbs(&n);
    struct nearest search = nearest_begin(name);
    const char *alike = NULL;

    for (size_t i = 0; i < n; i++) {
        if (strcmp(verbs[i].name, name) == 0)
            return &verbs[i];
        nearest_offer(&search, verbs[i].name);
        if (strncmp(verbs[i].name, name, strlen(name)) == 0 ||
            strncmp(verbs[i].name, name, strlen(verbs[i].name)) == 0) {
            alike = verbs[i].name;
            alike_nr++;
        }
    }
    if (search.best == NULL && alike_nr != 1)
        cli_usage_error(cli, "No such command '%s'.", name);
    else
        cli_usage_error(cli, "No such command '%s'. Did you mean '%s'?", name, alike_nr == 1 ? alike : search.best);
    return NULL;
}

static const struct cli_verb *subcommand_named(const struct cli_verb *verb, const char *name)
{
    EACH_SUBCOMMAND(verb, each) {
        if (strcmp(each->name, name) == 0)
            return each;
    }
    return NULL;
}

/* name NULL: none was given. */
static int no_such_subcommand(struct cli *cli, const char *name)
{
    struct nearest search = nearest_begin(name != NULL ? name : "");
    char names[CLI_TEXT_LEN] = "";

    cli->subcommand = NULL;
    EACH_SUBCOMMAND(cli->verb, each) {
        if (each->name[0] != '\0') {
            nearest_offer(&search, each->name);
            text_append_item(names, sizeof(names), each[1].name != NULL ? ", " : " or ", each->name);
        }
    }
    if (name == NULL)
        return cli_usage_error(cli, "Expected %s.", names);
    if (search.best != NULL)
        return cli_usage_error(cli, "No such subcommand '%s'. Did you mean '%s'?", name, search.best);
    if (names[0] == '\0')
        return cli_usage_error(cli, "No such subcommand: this command has none.");
    /* The argument is not quoted, since it may be a URL with a secret. */
    return cli_usage_error(cli, "No such subcommand. Expected %s.", names);
}

int help_verb(struct cli *cli)
{
    const struct cli_args *args = &cli->args;

    cli->verb = NULL;
    if (args->texts_nr > 0 && (cli->verb = verb_find(cli, args->texts[0])) == NULL)
        return 2;
    if (args->texts_nr > 1 && (cli->subcommand = subcommand_named(cli->verb, args->texts[1])) == NULL)
        return no_such_subcommand(cli, args->texts[1]);
    help_print(cli, cli_flag(cli, "all"));
    return 0;
}

static int verb_take(struct parse *p, const char *name)
{
    const struct cli_verb *verb = verb_find(p->cli, name);

    if (verb == NULL)
        return 2;
    if (verb->run == NULL)
        return cli_usage_error(p->cli, "'%s' comes first: %s %s %s", name, p->cli->program, name, verb->usage);
    p->cli->verb = verb;
    p->cli->subcommand = subcommand_named(verb, "");
    if (same_text(verb->usage, PASSED_ON) && p->at < p->argc && strcmp(p->argv[p->at], "--help") != 0) {
        p->only_texts = true;
        p->at += strcmp(p->argv[p->at], "--") == 0;
    }
    return 0;
}

/* As many arguments as the longest alternative of the usage names. */
static unsigned texts_max(const char *usage)
{
    static const char options[] = "[OPTIONS]", between[] = " []{}|";
    unsigned n = 0, most = 0;

    if (strstr(usage, "...") != NULL)
        return CLI_ARGS_MAX;
    if (strncmp(usage, options, sizeof(options) - 1) == 0)
        usage += sizeof(options) - 1;
    while (*usage != '\0') {
        size_t len = strcspn(usage, between);

        if (*usage == '|')
            n = 0;
        else if (len > 0 && ++n > most)
            most = n;
        usage += len > 0 ? len : 1;
    }
    return most;
}

static bool is_named(const struct cli_verb *subcommand)
{
    return subcommand != NULL && subcommand->name[0] != '\0';
}

static int text_take(struct parse *p, const char *text)
{
    struct cli *cli = p->cli;
    struct cli_args *args = &cli->args;
    const struct cli_verb *form = cli->subcommand != NULL ? cli->subcommand : cli->verb;

    if (cli->verb == NULL)
        return verb_take(p, text);
    if (cli->verb->subcommands != NULL && args->texts_nr == 0) {
        const struct cli_verb *named = subcommand_named(cli->verb, text);

        if (is_named(named))
            cli->subcommand = named;
        else if (cli->subcommand == NULL || texts_max(cli->subcommand->usage) == 0)
            return no_such_subcommand(cli, text);
    } else if (args->texts_nr == CLI_ARGS_MAX || args->texts_nr == texts_max(form->usage) + is_named(cli->subcommand)) {
        if (form->surplus != NULL)
            return cli_usage_error(cli, "%s", form->surplus);
        return cli_usage_error(cli, "Got unexpected extra argument (%s)", text);
    }
    args->texts[args->texts_nr++] = text;
    return 0;
}

static int refuse_foreign_option(const struct cli *cli, const char *option)
{
    char owners[CLI_TEXT_LEN] = "", name[NAME_LEN];

    EACH_SUBCOMMAND(cli->verb, each) {
        if (option_in(each->options, 0, option, strlen(option)) != NULL) {
            text_append(owners, sizeof(owners), "%s`%s`%s", owners[0] != '\0' ? ", " : "",
                        help_name(cli->verb, each, name), is_named(each) ? "" : " without a subcommand");
        }
    }
    return cli_usage_error(cli, "--%s is an option of %s.", option, owners);
}

/* A subcommand has at most one required argument, which follows "[OPTIONS] " in its usage. */
static int subcommand_check(struct cli *cli)
{
    const char *argument;

    if (cli->subcommand == NULL)
        return no_such_subcommand(cli, NULL);
    EACH_OF(cli->args.options, cli->args.options_nr, given) {
        const char *name = given->option->name;

        if (option_in(cli->subcommand->options, 0, name, strlen(name)) == NULL &&
            option_in(cli->verb->options, 0, name, strlen(name)) == NULL)
            return refuse_foreign_option(cli, name);
    }
    argument = strchr(cli->subcommand->usage, ' ');
    if (argument != NULL && argument[1] != '[' && cli->args.texts_nr < 2)
        return cli_usage_error(cli, "Missing argument '%.*s'.", (int)strcspn(argument + 1, "."), argument + 1);
    return 0;
}

static bool has_result(const struct cli *cli)
{
    const struct cli_option *format = option_find(cli, 0, "format", strlen("format"));

    return format != NULL && strcmp(format->help, RESULT_HELP) == 0;
}

/* The last --format among arguments that could not all be parsed; NULL none. */
static const char *format_among(int argc, char **argv)
{
    const char *format = NULL;

    for (int at = 1; at < argc && strcmp(argv[at], "--") != 0; at++) {
        if (same_text(argv[at], "--format") || same_text(argv[at], "-f"))
            format = at + 1 < argc ? argv[at + 1] : NULL;
        else if (starts_with(argv[at], "--format="))
            format = argv[at] + strlen("--format=");
        else if (starts_with(argv[at], "-f"))
            format = argv[at] + strlen("-f");
    }
    return format;
}

static int format_take(struct cli *cli)
{
    const char *format = cli_text(cli, "format");

    if (same_text(format, "json"))
        output_use_json(cli);
    else if (format != NULL && strcmp(format, "pretty") != 0)
        return cli_usage_error(cli, "--format: expected pretty or json, not '%s'", format);
    return 0;
}

int options_parse(struct cli *cli, int argc, char **argv)
{
    struct parse parse = {.cli = cli, .argc = argc, .at = 1, .argv = argv};
    struct parse *p = &parse;
    int rv = 0;

    while (rv == 0 && p->at < argc) {
        const char *text = argv[p->at++];

        if (p->only_texts || text[0] != '-' || text[1] == '\0')
            rv = text_take(p, text);
        else if (strcmp(text, "--") == 0)
            p->only_texts = true;
        else if (text[1] == '-')
            rv = option_long(p, text + 2);
        else
            rv = option_letters(p, text + 1);
    }
    if (rv == 0 && !p->help && cli->verb != NULL && cli->verb->subcommands != NULL)
        rv = subcommand_check(cli);
    if (rv != 0 && has_result(cli) && same_text(format_among(argc, argv), "json"))
        output_use_json(cli);
    if (rv != 0)
        return rv + 1;
    if (p->help || argc <= 1) {
        help_print(cli, false);
        return 1;
    }
    if (cli->verb == NULL)
        return cli_usage_error(cli, "Missing command.") + 1;
    rv = has_result(cli) ? format_take(cli) : 0;
    return rv != 0 ? rv + 1 : 0;
}

/* The place of the last one with this name among the given options; -1 none. */
static int option_given(const struct cli *cli, const char *name)
{
    for (unsigned i = cli->args.options_nr; i-- > 0;) {
        const struct cli_option *o = cli->args.options[i].option;

        if (o->name != NULL ? strcmp(o->name, name) == 0 : name[0] == o->letter && name[1] == '\0')
            return (int)i;
    }
    return -1;
}

bool cli_flag(const struct cli *cli, const char *name)
{
    return option_given(cli, name) >= 0;
}

const char *cli_text(const struct cli *cli, const char *name)
{
    return cli_flag(cli, name) ? cli->args.options[option_given(cli, name)].value : NULL;
}
