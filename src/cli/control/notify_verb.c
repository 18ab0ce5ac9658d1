/* `pgquorum notify` sets up, tests and shows the channels through which the cluster sends notifications. A channel's
 * settings may hold credentials, so they go to this host's agent as a secret, and the dynamic configuration gets only
 * its ID. */

#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/agent/findings/notify.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The wait for a test allows for four deliveries, because mail goes to one recipient after another. */
enum { POLL_MS = 20, TEST_MS = 120000, SECRET_MS = 10000 };

/* Prints the error if it returns NULL. */
static json_t *ask(const struct cli *cli, const char *method, const char *path, const json_t *body)
{
    char errmsg[ERRMSG_LEN], *text = json_dumps(body, 0);
    json_t *answer = request_local(cli, method, path, text, errmsg);

    if (answer == NULL)
        (void)cli_error(cli, "%s", errmsg);
    free(text);
    return answer;
}

/* ---- showing and testing ---- */

static void show_failure(const struct cli *cli, const char *label, const char *member, const json_t *report,
                         const char *error)
{
    json_auto_t *time = json_time(member_count(report, "error_us") / 1000000 * 1000000, ' ');

    if (time != NULL)
        cli_say(cli, "%-10s %s on %s at %s: %s", "", label, member, json_string_value(time), error);
}

/* Shows each member that has a problem, or else the last failure. */
static void show_failures(const struct cli *cli, json_t *reports, const char *channel)
{
    const json_t *last = NULL;
    const char *member = "";
    bool shown = false;

    EACH_PAIR(reports, name, channels) {
        const json_t *report = json_object_get(channels, channel);

        if (channel_problem(report)[0] != 0) {
            show_failure(cli, "FAILING", name, report, channel_problem(report));
            result_warn(cli, "%s is failing on %s: %s", channel, name, channel_problem(report));
            shown = true;
        }
        if (member_count(report, "error_us") > member_count(last, "error_us")) {
            last = report;
            member = name;
        }
    }
    if (last != NULL && !shown)
        show_failure(cli, "last failure", member, last, member_text(last, "error"));
}

/* The settings in the secret with this ID; NULL if this member does not have it. */
static json_t *settings_load(const struct cli *cli, const char *id)
{
    json_auto_t *file = id[0] != 0 ? secret_load(cli->config->raft.data_dir, id) : NULL;

    return json_from_text(member_text(file, "text"));
}

static int show(const struct cli *cli, const json_t *section)
{
    json_auto_t *reports = ask(cli, "GET", "/notify", NULL);

    for (enum channel_kind kind = 0; kind < CHANNELS && reports != NULL; kind++) {
        const char *id = member_text(section, channel_names[kind]);
        json_auto_t *secret = settings_load(cli, id);

        cli_say(cli, "%-10s %s", channel_names[kind],
                id[0] == 0       ? "off"
                : secret != NULL ? member_text(secret, "shown")
                                 : "on, but this member does not have its secret");
        json_array_append_new(result_list(cli, "channels"),
                              json_pack("{s:s, s:b, s:O?}", "name", channel_names[kind], "on", id[0] != 0, "target",
                                        json_object_get(secret, "shown")));
        show_failures(cli, reports, channel_names[kind]);
    }
    return reports == NULL;
}

/* Has the agent send a test message, so that the test runs with the agent's user and restrictions. `candidate` is the
 * ID of a secret to try, or "" for the configured one. */
static int test(const struct cli *cli, const char *channel, const char *candidate)
{
    const char *state = candidate[0] != 0 ? "the former set-up stays, because" : "it is set up, but";
    struct wait wait = wait_begin(cli, "the test message", TEST_MS, POLL_MS);
    json_auto_t *started = NULL;
    char path[URL_LEN];

    snprintf(path, sizeof(path), "/notify?channel=%s&candidate=%s", channel, candidate);
    started = ask(cli, "POST", path, NULL);
    if (started == NULL)
        return 1;
    do {
        json_auto_t *reports = ask(cli, "GET", "/notify", NULL);
        const json_t *report = json_object_get(json_object_get(reports, cli->config->name), channel);

        if (reports == NULL)
            return 1;
        if (candidate[0] != 0)
            report = json_object_get(report, "candidate");
        if (member_count(report, "tested") < member_count(started, "test"))
            continue;
        if (candidate[0] != 0 && !member_is(report, "id", candidate))
            return cli_error(cli, "%s: another command is setting it up", channel);
        if (member_flag(report, "test_failed"))
            return cli_error(cli, "%s: %s the test failed: %s", channel, state, member_text(report, "error"));
        cli_say(cli, "%s: the test was delivered by %s", channel, cli->config->name);
        json_array_append_new(result_list(cli, "delivered"), json_string(channel));
        return 0;
    } while (wait_again(&wait));
    return cli_error(cli, "%s: %s the test has not ended; see `pgquorum notify` later", channel, state);
}

static int test_all(const struct cli *cli, const json_t *section)
{
    int rv = 0;

    if (json_object_size(section) == 0)
        return cli_error(cli, "no notification is set up; see `pgquorum notify --help`");
    for (enum channel_kind kind = 0; kind < CHANNELS; kind++) {
        if (json_given(section, channel_names[kind]) != NULL)
            rv |= test(cli, channel_names[kind], "");
    }
    return rv;
}

/* ---- setting up ---- */

/* Printable ASCII without a space, and without any of `forbidden`. */
static bool is_word(const char *text, const char *forbidden)
{
    const char *at = text;

    while (*at > ' ' && *at <= '~' && strchr(forbidden, *at) == NULL)
        at++;
    return *at == 0 && at > text;
}

/* Checks a URL and adds it to `secret`, with a form for display that has neither login nor path. `scheme` is "http" or
 * "smtp", and also admits https or smtps. */
static bool take_url(json_t *secret, const char *url, const char *scheme)
{
    const char *rest = url != NULL && starts_with(url, scheme) ? url + strlen(scheme) : "", *host, *at;
    size_t len;

    if (*rest == 's')
        rest++;
    if (!starts_with(rest, "://") || !is_word(url, ""))
        return false;
    host = rest + 3;
    at = memrchr(host, '@', strcspn(host, "/?#"));
    host = at != NULL ? at + 1 : host;
    len = strcspn(host, "/?#");
    json_add_text(secret, "url", url);
    json_add(secret, "shown",
             json_sprintf("%.*s://%.*s%s", (int)(rest - url), url, (int)len, host, host[len] ? "/..." : ""));
    return len > 0;
}

static bool is_address(const char *text)
{
    return is_word(text, "<>,;\"") && strchr(text + 1, '@') != NULL;
}

/* A pipe may still supply the secret if nothing is to be asked. */
static int need_input(const struct cli *cli, const char *what)
{
    if (!cli_wants_result(cli) || !isatty(fileno(cli->io.in)))
        return 0;
    return cli_usage_error(cli, "--format json asks nothing: give the %s on the standard input.", what);
}

static int describe_mail(const struct cli *cli, json_t *secret)
{
    const char *user = cli_text(cli, "user"), *server = cli_text(cli, "server"), *from = cli_text(cli, "from");
    json_auto_t *to = json_array();
    text_auto *password = NULL;
    int rv;

    for (unsigned i = 1; i < cli->args.texts_nr; i++) {
        if (!is_address(cli->args.texts[i]))
            return cli_usage_error(cli, "Expected mail addresses, such as dba@example.com.");
        json_array_append_new(to, json_string(cli->args.texts[i]));
    }
    if (!take_url(secret, server, "smtp") || strchr(server, '@') != NULL)
        return cli_usage_error(cli, "Expected --server smtp://HOST[:PORT] or smtps://HOST[:PORT].");
    from = from != NULL ? from : cli->args.texts[1];
    if (!is_address(from) || (user != NULL && !is_word(user, ":")))
        return cli_usage_error(cli, "Expected a mail address for --from, and a name without a colon for --user.");
    json_object_set(secret, "to", to);
    json_add_text(secret, "from", from);
    json_add(secret, "shown",
             json_sprintf("to %s%s through %s", cli->args.texts[1], json_array_size(to) > 1 ? " ..." : "", server));
    if (user == NULL)
        return 0;
    rv = need_input(cli, "password");
    if (rv != 0)
        return rv;
    password = cli_ask_secret(cli, "Password: ", cli->io.err);
    json_add(secret, "login", password != NULL && password[0] != 0 ? json_sprintf("%s:%s", user, password) : NULL);
    return json_given(secret, "login") != NULL ? 0 : cli_error(cli, "expected a password on the standard input");
}

static int describe_command(const struct cli *cli, json_t *secret)
{
    buf_auto words = {.max = SECRET_TEXT_MAX};
    unsigned n;

    if (words_split(cli->args.texts[1], &words, &n) == 0) {
        json_add_text(secret, "command", cli->args.texts[1]);
        json_add(secret, "shown", json_sprintf("%s%s", buf_cstr(&words), n > 1 ? " ..." : ""));
    }
    return json_given(secret, "command") != NULL ? 0 : cli_usage_error(cli, "Expected one command, in quotes.");
}

static int describe_url(const struct cli *cli, json_t *secret)
{
    text_auto *url = NULL;
    int rv = need_input(cli, "URL");

    if (rv != 0)
        return rv;
    url = cli_ask_secret(cli, "URL: ", cli->io.err);
    if (url != NULL) { /* a pasted URL may end in blanks */
        size_t len = strlen(url);

        while (len > 0 && strchr(" \t", url[len - 1]) != NULL)
            len--;
        url[len] = 0;
    }
    if (take_url(secret, url, "http"))
        return 0;
    return cli_error(cli, "expected a URL that begins with https:// or http://, without spaces");
}

/* `id` NULL turns the channel off. Returns the new configuration. */
static json_t *store(const struct cli *cli, enum channel_kind kind, const char *id)
{
    json_auto_t *patch = json_pack("{s:{s:s?}}", "notify", channel_names[kind], id);

    return ask(cli, "PATCH", "/config", patch);
}

/* The secret is not in the Raft log. Until the others have it, they could not report the loss of this host. */
static void await_secret(const struct cli *cli, const char *id)
{
    struct wait wait = wait_begin(cli, "the other members to get the secret", SECRET_MS, POLL_MS);
    char path[URL_LEN];

    snprintf(path, sizeof(path), "/notify?lacking=%s", id);
    for (;;) {
        json_auto_t *lacking = ask(cli, "GET", path, NULL);

        if (json_array_size(lacking) == 0)
            return;
        if (!wait_again(&wait)) {
            cli_warn(cli, "%s does not have the secret yet, and cannot notify; see `pgquorum logs` there",
                     json_string_value(json_array_get(lacking, 0)));
            return;
        }
    }
}

/* A first set-up is stored even if its test fails, since the cause may pass. A replacement is tested first. */
static int switch_to(const struct cli *cli, enum channel_kind kind, const char *id, const json_t *secret)
{
    json_auto_t *before = ask(cli, "GET", "/config", NULL), *after = NULL;
    const char *former_id = member_text(json_object_get(before, "notify"), channel_names[kind]);
    json_auto_t *former = settings_load(cli, former_id);
    bool replaces = former_id[0] != 0;

    if (before == NULL || (replaces && test(cli, channel_names[kind], id) != 0))
        return 1;
    after = store(cli, kind, id);
    if (after == NULL)
        return 1;
    result_set_changed(cli, !json_equal(former, secret));
    await_secret(cli, id);
    return replaces ? 0 : test(cli, channel_names[kind], "");
}

static int turn_off(const struct cli *cli, enum channel_kind kind, const json_t *section)
{
    json_auto_t *after = store(cli, kind, NULL);

    if (after == NULL)
        return 1;
    result_set_changed(cli, json_given(section, channel_names[kind]) != NULL);
    return show(cli, json_object_get(after, "notify"));
}

static int set_up(const struct cli *cli, enum channel_kind kind)
{
    json_auto_t *secret = json_object();
    const char *ca_file = cli_text(cli, "ca-file");
    char id[SECRET_ID_LEN], *text;
    int rv;

    if (ca_file != NULL && ca_file[0] != '/')
        return cli_usage_error(cli, "--ca-file: expected an absolute path, which is valid on every member.");
    if (kind == CHANNEL_MAIL)
        rv = describe_mail(cli, secret);
    else if (kind == CHANNEL_COMMAND)
        rv = describe_command(cli, secret);
    else
        rv = describe_url(cli, secret);
    if (rv != 0)
        return rv;
    json_add_text(secret, "ca_file", ca_file);
    text = json_dumps(secret, JSON_COMPACT);
    rv = cli_secret_add(cli, channel_names[kind], text, SECRET_EVERY_WITNESS, id);
    free(text);
    return rv != 0 ? rv : switch_to(cli, kind, id, secret);
}

int notify_verb(struct cli *cli)
{
    const char *action = cli->subcommand->name;
    bool off = same_text(action, "off"), testing = same_text(action, "test");
    json_auto_t *config = NULL, *reports = NULL;
    char errmsg[ERRMSG_LEN];
    enum channel_kind kind = channel_named(off ? cli->args.texts[1] : action);
    int rv;

    if (off && kind == CHANNELS)
        return cli_usage_error(cli, "Expected url, mail, command or heartbeat.");
    rv = cli_open(cli);
    if (rv == 0)
        rv = own_agent_need_release(cli);
    if (rv != 0)
        return rv;
    reports = request_local(cli, "GET", "/notify", NULL, errmsg);
    if (reports == NULL)
        return cli_error(cli, "%s", errmsg);
    if (kind < CHANNELS && !off)
        return set_up(cli, kind);
    config = ask(cli, "GET", "/config", NULL);
    if (config == NULL)
        return 1;
    if (off)
        return turn_off(cli, kind, json_object_get(config, "notify"));
    if (testing)
        return test_all(cli, json_object_get(config, "notify"));
    return show(cli, json_object_get(config, "notify"));
}
