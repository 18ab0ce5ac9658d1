/* logs: the newest lines of this host's agent and PostgreSQL, each marked with its source. They come from the journal,
 * or else from the agent's memory, and from the files of log.dir and of the logging collector. With --since or
 * --until it prints all lines of that period. */

#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/terminal/controls.h"
#include "cli/wait.h"
#include "jobs/backup/copy.h"
#include "log_period.h"
#include "os/program.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { LINES_DEFAULT = 50, LINES_MAX = 1000000, FOLLOW_MS = 1000, OVERLAP_BYTES = 512 };

struct logs {
    const struct cli *cli;
    int64_t lines;
    bool muted;    /* it only finds the ends of the logs */
    json_t *shown; /* "cursor" of the journal, and by source the end of the text that is printed */
};

/* Clients choose parts of PostgreSQL's lines, so no control character reaches the terminal. */
static void print_line(const struct logs *l, const char *source, const char *before, const char *text, size_t len)
{
    buf_auto line = {.max = len + 1};

    if (l->muted)
        return;
    buf_append(&line, text, len);
    controls_hide(line.bytes, line.len, "\t");
    fprintf(l->cli->io.out, "%-8s | %s%s\n", source, before, buf_cstr(&line));
}

/* PostgreSQL's lines pass through tee (start_log.c), and have their own time and level. */
static void print_entry(const void *ctx, const char *line, size_t len)
{
    static const char *const of_postgres[] = {"tee", "cat", "postgres", NULL};
    const struct logs *l = ctx;
    json_auto_t *entry = json_loadb(line, len, 0, NULL);
    const json_t *bytes = json_object_get(entry, "MESSAGE"); /* an array, unless it is printable */
    const char *program = member_text(entry, "_COMM"), *source = same_text(program, "systemd") ? "systemd" : "agent";
    char time[COPY_TIME_LEN], before[2 * COPY_TIME_LEN] = "", priority = member_text(entry, "PRIORITY")[0];
    buf_auto text = {.max = len + 1};

    if (entry == NULL)
        return;
    buf_printf(&text, "%s", member_text(entry, "MESSAGE"));
    for (size_t i = 0; i < json_array_size(bytes); i++)
        buf_append(&text, &(char){(char)json_integer_value(json_array_get(bytes, i))}, 1);
    if (text_listed(of_postgres, program)) {
        source = "postgres";
    } else {
        snprintf(before, sizeof(before), "%s %s%s",
                 copy_time_text(strtoull(member_text(entry, "__REALTIME_TIMESTAMP"), NULL, 10), time),
                 priority == '2' || priority == '3' ? "ERROR: " : "", priority == '4' ? "WARNING: " : "");
    }
    print_line(l, source, before, buf_cstr(&text), text.len);
    json_object_set(l->shown, "cursor", json_object_get(entry, "__CURSOR"));
}

/* `to` may be NULL. */
static void run_journalctl(const struct logs *l, const char *from, const char *to)
{
    const char *const argv[] = {"journalctl", "--unit=pgquorum", "--output=json", "--all", "--quiet", from, to, NULL};
    buf_auto errors = {.max = ERRMSG_LEN};

    (void)program_run(&(struct program){.argv = argv, .capture = CAPTURE_STDERR, .line = print_entry, .ctx = l},
                      &errors);
}

/* Returns whether the journal has ever had a line of the unit. */
static bool print_journal(const struct logs *l)
{
    const char *cursor = member_text(l->shown, "cursor");
    json_auto_t *from =
        cursor[0] != '\0' ? json_sprintf("--after-cursor=%s", cursor) : json_sprintf("--lines=%d", (int)l->lines);

    run_journalctl(l, json_string_value(from), NULL);
    return json_object_get(l->shown, "cursor") != NULL;
}

/* `text` is the end of a log. Prints the whole lines after those of the last call, or at first the newest ones. */
static void print_new(const struct logs *l, const char *name, const char *text)
{
    const char *shown = json_string_value(json_object_get(l->shown, name)), *end = strrchr(text, '\n');
    const char *at = shown != NULL ? strstr(text, shown) : NULL;
    size_t whole = end != NULL ? (size_t)(end + 1 - text) : 0, kept = whole < OVERLAP_BYTES ? whole : OVERLAP_BYTES;
    int64_t left = 0;

    for (const char *next = strchr(text, '\n'); next != NULL; next = strchr(next + 1, '\n'))
        left++;
    at = at != NULL ? at + strlen(shown) : text;
    while (at < text + whole) {
        if (shown != NULL || left <= l->lines)
            print_line(l, starts_with(name, "agent") ? "agent" : "postgres", "", at, strcspn(at, "\n"));
        left--;
        at = strchr(at, '\n') + 1;
    }
    json_object_set_new(l->shown, name, json_stringn_nocheck(text + whole - kept, kept));
}

static uid_t owner_of_files(const struct cli *cli)
{
    return cli->config_owner != 0 ? cli->config_owner : geteuid();
}

/* False, with errmsg, if there is no log to read. */
static bool print_logs(const struct logs *l, char errmsg[ERRMSG_LEN])
{
    const struct cli *cli = l->cli;
    bool journal = print_journal(l);
    json_auto_t *texts = journal ? NULL : request_local(cli, "GET", "/logs", NULL, errmsg);

    texts = texts != NULL ? texts : json_object();
    support_read_logs(texts, cli->config->log.dir, cli->config->postgresql.data_dir, owner_of_files(cli));
    if (json_object_get(texts, "agent_file") != NULL)
        json_object_del(texts, "agent");
    EACH_KEY(texts, name)
        print_new(l, name, member_text(texts, name));
    return journal || json_object_size(texts) > 0;
}

static void print_read_line(const void *ctx, const char *source, const char *line, size_t len)
{
    print_line(ctx, source, "", line, len);
}

/* Call after print_logs(), which has found out whether the journal is in use. */
static void print_period(const struct logs *l, const struct cli_period *period)
{
    const struct cli *cli = l->cli;
    const struct log_reader reader = {cli, period, owner_of_files(cli), print_read_line, l};
    json_auto_t *from = json_sprintf("--since=@%" PRId64, period->since_s);
    json_auto_t *to = json_sprintf("--until=@%" PRId64, period->until_s + 1);
    bool journal = json_object_get(l->shown, "cursor") != NULL, agent_has_file;
    char errmsg[ERRMSG_LEN];
    json_auto_t *recent = journal ? NULL : request_local(cli, "GET", "/logs", NULL, errmsg);

    if (journal)
        run_journalctl(l, json_string_value(from), json_string_value(to));
    agent_has_file = log_period_of_agent(&reader, cli->config->log.dir);
    if (!agent_has_file)
        log_period_of_text(&reader, "agent", member_text(recent, "agent"));
    log_period_of_text(&reader, "postgres", member_text(recent, "postgresql"));
    if ((!log_period_of_collector(&reader, cli->config->postgresql.data_dir) || !agent_has_file) && !journal)
        fprintf(cli->io.err, "Note: without the journal or log files, only the most recent lines are known\n");
}

int logs_verb(struct cli *cli)
{
    json_auto_t *shown = json_object();
    struct logs l = {.cli = cli, .lines = LINES_DEFAULT, .shown = shown};
    struct wait wait = wait_begin(cli, NULL, WAIT_FOREVER, FOLLOW_MS);
    const char *lines = cli_text(cli, "lines");
    char errmsg[ERRMSG_LEN] = "";
    struct cli_period period;
    int rv = period_get(cli, &period);

    if (rv != 0)
        return rv;
    if (period.given && lines != NULL)
        return cli_usage_error(cli, "--since and --until print all lines of the period, so --lines does not apply.");
    if (cli_text(cli, "until") != NULL && cli_flag(cli, "follow"))
        return cli_usage_error(cli, "--follow cannot be combined with --until.");
    l.muted = period.given;
    if (lines != NULL && (!value_parse_int_text(lines, NULL, &l.lines) || l.lines < 1 || l.lines > LINES_MAX))
        return cli_usage_error(cli, "--lines: expected 1 to %d", LINES_MAX);
    rv = cli_open(cli);
    if (rv != 0)
        return rv;
    if (!print_logs(&l, errmsg))
        return cli_error(cli, "the journal has no line of pgquorum that this user may read, and: %s", errmsg);
    l.muted = false;
    if (period.given)
        print_period(&l, &period);
    while (cli_flag(cli, "follow") && fflush(cli->io.out) == 0 && wait_again(&wait))
        (void)print_logs(&l, errmsg);
    return 0;
}
