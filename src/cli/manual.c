#include "help.h"
#include "internal.h"

#include <string.h>

/* What is made from the table of verbs for others to read: the manual page and bash's completion. */

/* troff reads a dot or quote at the start of a line, a backslash and a minus in its own way. */
static void roff_text(FILE *out, const char *text)
{
    for (const char *at = text; *at != '\0'; at++) {
        if (*at == '\\')
            fputs("\\e", out);
        else if (*at == '-')
            fputs("\\-", out);
        else if ((*at == '.' || *at == '\'') && (at == text || at[-1] == '\n'))
            fprintf(out, "\\&%c", *at);
        else
            fputc(*at, out);
    }
}

static void roff_options(FILE *out, const struct cli_option *options)
{
    EACH_OPTION(options, o) {
        if (o->help[0] == '\0')
            continue;
        fputs(".TP\n", out);
        if (o->letter != 0)
            fprintf(out, "\\fB\\-%c\\fR%s", o->letter, o->name != NULL ? ", " : "");
        if (o->name != NULL) {
            fputs("\\fB\\-\\-", out);
            roff_text(out, o->name);
            fputs("\\fR", out);
        }
        fprintf(out, "%s%s%s\n", o->value != NULL ? " \\fI" : "", o->value != NULL ? o->value : "",
                o->value != NULL ? "\\fR" : "");
        roff_text(out, o->help);
        fputs("\n", out);
    }
}

static void roff_paragraphs(FILE *out, const char *label, const char *text)
{
    while (text != NULL && *text != '\0') {
        size_t len = strcspn(text, "\n");
        text_auto *paragraph = strndup(text, len);

        fprintf(out, ".PP\n%s", label);
        roff_text(out, paragraph != NULL ? paragraph : "");
        fputs("\n", out);
        text += len + (text[len] == '\n');
    }
}

/* subcommand NULL: the verb has none. */
static void roff_command(FILE *out, const struct cli_verb *verb, const struct cli_verb *subcommand)
{
    const struct cli_verb *form = subcommand != NULL ? subcommand : verb;
    char name[NAME_LEN];

    fputs(".SS ", out);
    roff_text(out, help_name(verb, subcommand, name));
    fputs(" ", out);
    roff_text(out, form->usage);
    fputs("\n", out);
    roff_text(out, form->summary);
    fputs(".\n", out);
    roff_paragraphs(out, "", form->details);
    roff_paragraphs(out, "\\fB" HELP_LOSES "\\fR ", form->loses);
    roff_options(out, form->options);
    if (subcommand != NULL)
        roff_options(out, verb->options);
    roff_paragraphs(out, "Example: pgquorum ", form->example);
}

int manual_verb(struct cli *cli)
{
    static const char files[] =
        ".SH FILES\n.TP\n.I /etc/pgquorum/pgquorum.yml\nThe configuration of this host's node, which is also used to "
        "find the others. Without it: \\fI~/.config/patroni/patronictl.yaml\\fR, \\fI/etc/patroni/patroni.yml\\fR.\n"
        ".SH ENVIRONMENT\n.TP\n.B PATRONICTL_CONFIG_FILE, DCS_URL\nAs \\fB\\-c\\fR and \\fB\\-d\\fR.\n.TP\n"
        ".B PATRONI_*, PGQUORUM_*\nValues of the configuration, which win over the file.\n.TP\n.B NO_COLOR\n"
        "No colours, also on a terminal.\n"
        ".SH EXIT STATUS\n0 done, 1 failed or refused, 2 wrong usage. \\fBinit\\fR, \\fBjoin\\fR and \\fBreset\\fR "
        "also use 3 (a decision is needed; the message names the option), 4 (timeout), 5 (refused because of the "
        "cluster) and 6 (a check has failed). With \\fB\\-\\-format json\\fR, a command that needs a "
        "confirmation exits with 3.\n";
    FILE *out = cli->io.out;
    size_t n;
    const struct cli_verb *verbs = cli_verbs(&n);

    fprintf(out,
            ".TH PGQUORUM 1 \"\" \"pgquorum %s\"\n.SH NAME\npgquorum \\- PostgreSQL high availability without another "
            "service\n.SH SYNOPSIS\n.B pgquorum\n[\\fIOPTIONS\\fR] \\fICOMMAND\\fR [\\fIARGUMENTS\\fR]\n.br\n.B "
            "patronictl\n[\\fIOPTIONS\\fR] \\fICOMMAND\\fR [\\fIARGUMENTS\\fR]\n.SH DESCRIPTION\n"
            "pgquorum keeps a PostgreSQL cluster available when a server dies. One agent runs on each database host "
            "(\\fBpgquorum run\\fR); all other commands ask the agents' REST API and work from anywhere.\n"
            ".SH OPTIONS\nThey may come before or after the command.\n",
            PGQUORUM_VERSION);
    roff_options(out, cli_global_options);
    fputs(".SH COMMANDS\n", out);
    for (size_t i = 0; i < n; i++) {
        if (verbs[i].subcommands == NULL)
            roff_command(out, &verbs[i], NULL);
        EACH_SUBCOMMAND(&verbs[i], each)
            roff_command(out, &verbs[i], each);
    }
    fputs(files, out);
    return 0;
}

/* ---- completion ---- */

static void words_write(FILE *out, const struct cli_option *options)
{
    EACH_OPTION(options, o) {
        if (o->name == NULL)
            fprintf(out, " -%c", o->letter);
        else if (o->help[0] != '\0')
            fprintf(out, " --%s", o->name);
    }
}

/* The script's key is the verb, or "VERB SUBCOMMAND". */
static void case_write(FILE *out, const struct cli_verb *verb, const struct cli_verb *subcommand)
{
    char name[NAME_LEN];

    fprintf(out, "        '%s') words='", help_name(verb, subcommand, name));
    EACH_SUBCOMMAND(verb, each) {
        if (subcommand == NULL && each->name[0] == '\0')
            words_write(out, each->options);
        else if (subcommand == NULL)
            fprintf(out, " %s", each->name);
    }
    if (subcommand != NULL)
        words_write(out, subcommand->options);
    words_write(out, verb->options);
    fputs(" --help'", out);
    if (verb->usage != NULL && strstr(verb->usage, "MEMBER") != NULL)
        fputs("; if [[ $current != -* ]]; then words+=\" $(_pgquorum_members)\"; fi", out);
    fputs(" ;;\n", out);
}

int completion_verb(struct cli *cli)
{
    static const char end[] =
        "    esac\n"
        "    case $previous in\n"
        "        -c | --config-file | --apply | --replace | --file) compopt -o default; COMPREPLY=(); return ;;\n"
        "        -f | --format)\n"
        "            if [[ $verb$previous == query-f ]]; then compopt -o default; COMPREPLY=(); return; fi\n"
        "            words='pretty tsv json yaml'\n"
        "            if [[ $verb == dsn ]]; then words='host plain uri framework jdbc go pgx asyncpg node postgres.js haproxy'; fi ;;\n"
        "        -r | --role) words='leader primary standby-leader replica standby any' ;;\n"
        "        --candidate | --leader | --primary | -m | --member) words=$(_pgquorum_members) ;;\n"
        "    esac\n"
        "    mapfile -t COMPREPLY < <(compgen -W \"$words\" -- \"$current\")\n"
        "    if [[ ${#COMPREPLY[@]} -eq 0 && $current != -* ]]; then compopt -o default; fi\n"
        "}\n"
        "complete -F _pgquorum pgquorum patronictl\n";
    FILE *out = cli->io.out;
    size_t n;
    const struct cli_verb *verbs = cli_verbs(&n);

    fputs("# bash completion of pgquorum, written by `pgquorum completion`\n"
          "_pgquorum_members() { # of the cluster that the options before the verb name\n"
          "    local i=1 options=()\n"
          "    while [[ ${COMP_WORDS[i]} == -* && i -lt COMP_CWORD ]]; do\n"
          "        options+=(\"${COMP_WORDS[i]}\")\n"
          "        if [[ ${COMP_WORDS[i]} != -k && ${COMP_WORDS[i]} != --insecure ]]; then\n"
          "            i=$((i + 1))\n"
          "            options+=(\"${COMP_WORDS[i]/#\\~\\//$HOME/}\")\n"
          "        fi\n"
          "        i=$((i + 1))\n"
          "    done\n"
          "    \"${COMP_WORDS[0]}\" \"${options[@]}\" list -f tsv 2>/dev/null | awk -F '\\t' 'NR > 1 {print $2}'\n"
          "}\n"
          "_pgquorum() {\n"
          "    local current=${COMP_WORDS[COMP_CWORD]} previous=${COMP_WORDS[COMP_CWORD - 1]} verb='' words word\n"
          "    for word in \"${COMP_WORDS[@]:1:COMP_CWORD - 1}\"; do\n"
          "        case ${verb:+$verb }$word in\n            ",
          out);
    for (size_t i = 0; i < n; i++) {
        fprintf(out, "%s%s", i > 0 ? " | " : "", verbs[i].name);
        EACH_SUBCOMMAND(&verbs[i], each) {
            if (each->name[0] != '\0')
                fprintf(out, " | '%s %s'", verbs[i].name, each->name);
        }
    }
    fputs(") verb=${verb:+$verb }$word ;;\n        esac\n    done\n    case $verb in\n        '') words='", out);
    for (size_t i = 0; i < n; i++)
        fprintf(out, "%s%s", i > 0 ? " " : "", verbs[i].name);
    words_write(out, cli_global_options);
    fputs("' ;;\n", out);
    for (size_t i = 0; i < n; i++) {
        case_write(out, &verbs[i], NULL);
        EACH_SUBCOMMAND(&verbs[i], each) {
            if (each->name[0] != '\0')
                case_write(out, &verbs[i], each);
        }
    }
    fputs(end, out);
    return 0;
}
