/* doctor --bundle: writes the findings, and each member's state and logs, into one text file without secrets. A part
 * that cannot be read is named in the file, and the others are still written.
 *
 * The file is passed on, so each part goes through conceal.h here, whichever release the member runs. */

#include "cli/client/local.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "doctor.h"
#include "jobs/backup/copy.h"
#include "os/clock.h"
#include "os/program.h"
#include "pgquorum/agent/conceal.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/recovery.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    BUNDLE_MS = 120000,
    MESSAGE_LINES = 4, /* up to its context, after a detail and a hint */
    PART_BYTES = 8 << 20
};

struct bundle {
    const struct cli *cli;
    FILE *file;
    json_t *secrets;
    const json_t *parameters; /* of the dynamic configuration; may be NULL */
    uint64_t end_ms;
};

static void write_title(const struct bundle *b, const char *whose, const char *title)
{
    fprintf(b->file, "\n==== %s: %s\n", whose, title);
}

/* The cluster's own secrets are also removed by their value, in case a harmless message has one as a name. */
static void filter_lines(const struct bundle *b, const char *text, enum log_author author, struct buf *out)
{
    json_auto_t *redacted = support_redact(text, b->secrets, author == BY_OTHERS);

    conceal_log(redacted != NULL ? json_string_value(redacted) : "out of memory", author, out);
}

static void write_lines(const struct bundle *b, const char *text, enum log_author author)
{
    buf_auto shown = {.max = PART_BYTES};

    filter_lines(b, text, author, &shown);
    fputs(buf_cstr(&shown), b->file);
}

static void write_part(const struct bundle *b, const char *whose, const char *title, const char *text)
{
    write_title(b, whose, title);
    write_lines(b, text, BY_AGENT);
}

static void write_logs(const struct bundle *b, const char *whose, json_t *logs)
{
    EACH_PAIR(logs, name, text) {
        write_title(b, whose, name);
        if (json_string_length(text) > 0)
            write_lines(b, json_string_value(text), starts_with(name, "agent") ? BY_AGENT : BY_OTHERS);
        else
            fputs("(nothing was captured)\n", b->file);
    }
}

static void write_answer(const struct bundle *b, const char *whose, const char *path, json_t *answer)
{
    json_auto_t *shown = conceal_document(answer, b->parameters, FOR_SUPPORT);
    text_auto *text = json_dumps(shown, JSON_INDENT(1));
    json_auto_t *redacted = text != NULL ? support_redact(text, b->secrets, false) : NULL;

    write_title(b, whose, path);
    fputs(redacted != NULL ? json_string_value(redacted) : "out of memory\n", b->file);
}

/* Returns false if the member did not answer. */
static bool write_route(struct bundle *b, const char *name, const char *base, const char *path)
{
    char url[URL_LEN + NAME_LEN];
    call_auto call = {.url = url, .err = ERR_TIMEOUT, .errmsg = "the bundle's time is up"};
    bool answered, logs = strcmp(path, "/logs") == 0;
    json_auto_t *answer = NULL;

    snprintf(url, sizeof(url), "%s%s", base, path);
    if (monotonic_ms() < b->end_ms) {
        call = (struct http_call){.url = url};
        if (b->cli->nodes_are_own) /* this host's agent does not answer */
            request_run(b->cli, &call, 1, CLI_CALL_MS, NULL, NULL);
        else
            request_change(b->cli, base, &call, CLI_CALL_MS);
    }
    answered = call.err == 0;
    answer = json_loads(buf_cstr(&call.answer), 0, NULL);
    if (!answered || (logs && call.status != 200)) {
        const char *why = answered ? buf_cstr(&call.answer) : call.errmsg;

        write_part(b, name, "missing", why);
        fprintf(b->cli->io.err, "Warning: the logs of %s are missing (%.200s); run this there too\n", name, why);
    } else if (logs) {
        write_logs(b, name, answer);
    } else if (answer != NULL) {
        write_answer(b, name, path, answer);
    } else {
        write_part(b, name, path, buf_cstr(&call.answer));
    }
    return answered;
}

static void write_member(struct bundle *b, const struct api_member *member)
{
    static const char *const paths[] = {"/patroni",
                                        "/findings",
                                        "/cluster",
                                        "/explain",
                                        "/raft",
                                        "/state",
                                        "/slots",
                                        "/config-status",
                                        "/backups",
                                        "/procedures",
                                        "/changes",
                                        "/activity",
                                        "/samples?since=-86400&step=900",
                                        "/logs",
                                        NULL};
    char base[URL_LEN];
    bool answers = member_base(member, base);

    for (const char *const *path = paths; answers && *path != NULL; path++)
        answers = write_route(b, member->name, base, *path);
}

/* The unit's journal also has the output of PostgreSQL and of callbacks. Only the name of its process tells those from
 * the agent's. */
static bool is_by_agent(const json_t *entry)
{
    return starts_with(member_text(entry, "_COMM"), "pgquorum") || member_is(entry, "_COMM", "systemd");
}

/* Each line of PostgreSQL's message is an entry, and the later ones decide whether the first is shown. */
static void write_journal_entry(const struct bundle *b, const json_t *entries, size_t index)
{
    const json_t *entry = json_array_get(entries, index);
    buf_auto lines = {.max = PART_BYTES}, shown = {.max = PART_BYTES};
    char time[COPY_TIME_LEN];

    fprintf(b->file, "%s %s: ", copy_time_text(strtoull(member_text(entry, "__REALTIME_TIMESTAMP"), NULL, 10), time),
            member_text(entry, "_COMM"));
    if (is_by_agent(entry)) {
        write_lines(b, member_text(entry, "MESSAGE"), BY_AGENT);
        return;
    }
    for (size_t i = index; i < index + MESSAGE_LINES; i++)
        buf_printf(&lines, "%s\n", member_text(json_array_get(entries, i), "MESSAGE"));
    filter_lines(b, buf_cstr(&lines), BY_OTHERS, &shown);
    fprintf(b->file, "%.*s\n", (int)strcspn(buf_cstr(&shown), "\n"), buf_cstr(&shown));
}

/* A message with control characters is no JSON string, and is left out. */
static void write_journal(const struct bundle *b, const char *line)
{
    json_auto_t *entries = json_array();

    while (*line != '\0') {
        size_t len = strcspn(line, "\n");
        json_auto_t *entry = json_loadb(line, len, 0, NULL);
        const char *message = member_text(entry, "MESSAGE");

        if (message[0] != '\0' && message[0] != '\t') /* a tab continues a message of PostgreSQL */
            json_array_append(entries, entry);
        line += len + strspn(line + len, "\n");
    }
    for (size_t i = 0; i < json_array_size(entries); i++)
        write_journal_entry(b, entries, i);
}

/* Writes this host's log files and journal, which need no running agent and reach back before its start. */
static void write_this_host(struct bundle *b)
{
    static const char *const argv[] = {"journalctl",    "--unit=pgquorum", "--lines=2000",
                                       "--output=json", "--all",           "--output-fields=MESSAGE,_COMM",
                                       "--no-pager",    "--quiet",         NULL};
    const struct config *config = b->cli->config;
    json_auto_t *logs = json_object();
    buf_auto journal = {.max = PART_BYTES};

    support_read_logs(logs, config->log.dir, config->postgresql.data_dir,
                      b->cli->config_owner != 0 ? b->cli->config_owner : geteuid());
    write_logs(b, "this host", logs);
    write_title(b, "this host", "journal");
    (void)program_run(&(struct program){.argv = argv, .capture = CAPTURE_STDOUT, .silence_ms = CLI_CALL_MS}, &journal);
    write_journal(b, buf_cstr(&journal));
}

int doctor_bundle(struct cli *cli, const char *path, int (*report)(struct cli *cli, struct cluster *ret))
{
    json_auto_t *secrets = json_array();
    struct bundle b = {.cli = cli, .secrets = secrets, .end_ms = monotonic_ms() + BUNDLE_MS};
    struct cli_streams io = cli->io;
    cluster_auto c = {0};
    char now[NAME_LEN], *findings = NULL;
    buf_auto nodes = {.max = (size_t)MEMBERS_MAX * URL_LEN};
    size_t len;
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

    b.file = fd >= 0 ? fdopen(fd, "w") : NULL;
    if (b.file == NULL)
        return cli_error(cli, "cannot create %s: %s", path, strerror(errno));
    cli->colours = false;
    cli->io.out = open_memstream(&findings, &len);
    if (cli->io.out != NULL) {
        (void)report(cli, &c);
        if (!c.api.present && cli->config != NULL && cli->nodes == NULL && local_name_members(cli, &nodes))
            (void)report(cli, &c);
        fclose(cli->io.out);
    }
    cli->io = io;
    b.parameters = json_object_get(json_object_get(json_object_get(c.state, "config"), "postgresql"), "parameters");
    cli_timestamp(cli, 0, now, sizeof(now));
    fprintf(b.file, "pgquorum " PGQUORUM_VERSION " doctor --bundle, %s\n", now);
    if (cli->config != NULL) {
        support_config_secrets(secrets, cli->config);
        support_stored_secrets(secrets, cli->config->raft.data_dir);
        write_part(&b, "this host", "doctor", findings != NULL && len > 0 ? findings : "no member answers");
        write_this_host(&b);
    }
    EACH_OF(c.api.members, c.api.members_nr, member)
        write_member(&b, member);
    free(findings);
    cli->nodes = cli->nodes_are_own ? NULL : cli->nodes;
    if ((ferror(b.file) | fclose(b.file)) != 0)
        return cli_error(cli, "cannot write %s: %s", path, strerror(errno));
    cli_say(cli, "Wrote %s. Secrets are removed, but names and addresses are not: read it before you share it.", path);
    return 0;
}
