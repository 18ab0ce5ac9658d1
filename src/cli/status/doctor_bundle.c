/* doctor --bundle: writes the findings, and each member's state and logs, into one text file without secrets. A part
 * that cannot be read is named in the file, and the others are still written. */

#include "cli/client/local.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "doctor.h"
#include "os/clock.h"
#include "os/program.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/secret_settings.h"
#include "pgquorum/raft/recovery.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BUNDLE_MS = 120000,
       JOURNAL_BYTES = 8 << 20 };

struct bundle {
    const struct cli *cli;
    FILE *file;
    json_t *secrets;
    uint64_t end_ms;
};

static void write_part(struct bundle *b, const char *whose, const char *title, const char *text, bool sql)
{
    json_auto_t *redacted = support_redact(text, b->secrets, sql);

    fprintf(b->file, "\n==== %s: %s\n%s", whose, title,
            redacted != NULL ? json_string_value(redacted) : "out of memory\n");
}

static void write_logs(struct bundle *b, const char *whose, json_t *logs)
{
    EACH_PAIR(logs, name, text) {
        const char *lines = json_string_length(text) > 0 ? json_string_value(text) : "(nothing was captured)";

        write_part(b, whose, name, lines, strncmp(name, "agent", strlen("agent")) != 0);
    }
}

/* The file is passed on, so it has no more of the dynamic configuration than a caller without credentials gets. */
static void hide_settings(json_t *answer, const char *key)
{
    const json_t *config = json_object_get(answer, key);

    if (config != NULL)
        json_object_set_new(answer, key, secret_settings_hide(config));
}

/* Returns false if the member did not answer. */
static bool write_route(struct bundle *b, const char *name, const char *base, const char *path)
{
    char url[URL_LEN + NAME_LEN];
    text_auto *text = NULL;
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
    EACH_ITEM(json_object_get(answer, "findings"), finding) {
        json_object_del(finding, "quote");
    }
    hide_settings(answer, "config");
    hide_settings(answer, "config_in_use");
    text = json_dumps(answer, JSON_INDENT(1));
    if (!answered || (logs && call.status != 200)) {
        const char *why = answered ? buf_cstr(&call.answer) : call.errmsg;

        write_part(b, name, "missing", why, false);
        fprintf(b->cli->io.err, "Warning: the logs of %s are missing (%.200s); run this there too\n", name, why);
    } else if (logs) {
        write_logs(b, name, answer);
    } else {
        write_part(b, name, path, text != NULL ? text : buf_cstr(&call.answer), false);
    }
    return answered;
}

static void write_member(struct bundle *b, const json_t *member)
{
    static const char *const paths[] = {"/patroni", "/findings", "/cluster", "/explain", "/raft", "/state", "/slots",
                                        "/config-status", "/backups", "/procedures", "/changes", "/activity",
                                        "/samples?since=-86400&step=900", "/logs", NULL};
    char base[URL_LEN];
    bool answers = member_base(member, base);

    for (const char *const *path = paths; answers && *path != NULL; path++)
        answers = write_route(b, member_text(member, "name"), base, *path);
}

/* Writes this host's log files and journal, which need no running agent and reach back before its start. */
static void write_this_host(struct bundle *b)
{
    static const char *const argv[] = {"journalctl", "--unit=pgquorum", "--lines=2000", "--output=short-iso-precise",
                                       "--all", "--no-pager", "--quiet", NULL};
    const struct config *config = b->cli->config;
    json_auto_t *logs = json_object();
    buf_auto journal = {.max = JOURNAL_BYTES};

    support_read_logs(logs, config->log.dir, config->postgresql.data_dir,
                      b->cli->config_owner != 0 ? b->cli->config_owner : geteuid());
    write_logs(b, "this host", logs);
    buf_printf(&journal, "\t\n"); /* it may begin within a message */
    (void)program_run(&(struct program){.argv = argv, .capture = CAPTURE_STDOUT, .silence_ms = CLI_CALL_MS}, &journal);
    write_part(b, "this host", "journal", buf_cstr(&journal), true);
}

/* The configuration file of `init` names only this host, but the Raft directory knows the others. */
static bool name_other_members(struct cli *cli, struct buf *nodes)
{
    struct identity identity;
    struct replay replay;
    bool known = local_replay(cli, &identity, &replay);

    for (unsigned i = 0; known && i < replay.state.members_nr; i++) {
        if (replay.state.members[i].api_url[0] != '\0')
            buf_printf(nodes, "%s%s", nodes->len > 0 ? "," : "", replay.state.members[i].api_url);
    }
    replay_close(&replay);
    cli->nodes_are_own = nodes->len > 0;
    cli->nodes = cli->nodes_are_own ? buf_cstr(nodes) : NULL;
    return cli->nodes_are_own;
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
        if (c.document == NULL && cli->config != NULL && cli->nodes == NULL && name_other_members(cli, &nodes))
            (void)report(cli, &c);
        fclose(cli->io.out);
    }
    cli->io = io;
    cli_timestamp(cli, 0, now, sizeof(now));
    fprintf(b.file, "pgquorum " PGQUORUM_VERSION " doctor --bundle, %s\n", now);
    if (cli->config != NULL) {
        support_config_secrets(secrets, cli->config);
        support_stored_secrets(secrets, cli->config->raft.data_dir);
        write_part(&b, "this host", "doctor", findings != NULL && len > 0 ? findings : "no member answers", false);
        write_this_host(&b);
    }
    EACH_ITEM(cluster_members(&c), member)
        write_member(&b, member);
    free(findings);
    cli->nodes = cli->nodes_are_own ? NULL : cli->nodes;
    if ((ferror(b.file) | fclose(b.file)) != 0)
        return cli_error(cli, "cannot write %s: %s", path, strerror(errno));
    cli_say(cli, "Wrote %s. Secrets are removed, but names and addresses are not: read it before you share it.", path);
    return 0;
}
