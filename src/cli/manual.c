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
    for (const struct cli_option *o = options; o != NULL && !cli_option_ends(o); o++) {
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
        fputs(".SS ", out);
        roff_text(out, verbs[i].name);
        fputs(" ", out);
        roff_text(out, verbs[i].usage);
        fputs("\n", out);
        roff_text(out, verbs[i].summary);
        fputs(".\n", out);
        roff_options(out, verbs[i].options);
        fputs(".PP\nExample: \\fBpgquorum ", out);
        roff_text(out, verbs[i].example);
        fputs("\\fR\n", out);
    }
    fputs(files, out);
    return 0;
}

/* ---- completion ---- */

static void words_write(FILE *out, const struct cli_option *options)
{
    for (const struct cli_option *o = options; o != NULL && !cli_option_ends(o); o++) {
        if (o->name == NULL)
            fprintf(out, " -%c", o->letter);
        else if (o->help[0] != '\0')
            fprintf(out, " --%s", o->name);
    }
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
          "        case $word in\n            ",
          out);
    for (size_t i = 0; i < n; i++)
        fprintf(out, "%s%s", i > 0 ? " | " : "", verbs[i].name);
    fputs(") verb=$word; break ;;\n        esac\n    done\n    case $verb in\n        '') words='", out);
    for (size_t i = 0; i < n; i++)
        fprintf(out, "%s%s", i > 0 ? " " : "", verbs[i].name);
    words_write(out, cli_global_options);
    fputs("' ;;\n", out);
    for (size_t i = 0; i < n; i++) {
        fprintf(out, "        %s) words='", verbs[i].name);
        words_write(out, verbs[i].options);
        fputs(" --help'", out);
        if (strstr(verbs[i].usage, "MEMBER") != NULL)
            fputs("; if [[ $current != -* ]]; then words+=\" $(_pgquorum_members)\"; fi", out);
        fputs(" ;;\n", out);
    }
    fputs(end, out);
    return 0;
}
