#include "delivery.h"

#include "os/curl_config.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <time.h>

enum {
    DEADLINE_MS = 30000,
    TEXT_MAX = 60000, /* child_options.input */
};

/* ---- curl ---- */

/* curl reads its options from the standard input, so the mail's text cannot go there and is passed as a form field.
 * A login requires TLS, so that the password is never sent in the clear. */
static void mail_options(const json_t *secret, unsigned receiver, const json_t *message, struct buf *out)
{
    const json_t *to = json_object_get(secret, "to");
    time_t now = time(NULL);
    char date[NAME_LEN] = "";
    buf_auto text = {.max = TEXT_MAX};
    struct tm tm;

    if (json_given(secret, "login") != NULL) {
        buf_printf(out, "ssl-reqd\n");
        curl_option(out, "user", "", member_text(secret, "login"));
    }
    curl_option(out, "mail-from", "", member_text(secret, "from"));
    for (size_t i = 0; i < json_array_size(to); i++) {
        const char *address = json_is_string(json_array_get(to, i)) ? json_string_value(json_array_get(to, i)) : "";

        if (i == receiver)
            curl_option(out, "mail-rcpt", "", address);
        buf_printf(&text, "%s%s", i > 0 ? ", " : "", address);
    }
    curl_option(out, "header", "From: ", member_text(secret, "from"));
    curl_option(out, "header", "To: ", buf_cstr(&text));
    curl_option(out, "header", "Subject: ", member_text(message, "subject"));
    (void)strftime(date, sizeof(date), "%a, %d %b %Y %H:%M:%S +0000", gmtime_r(&now, &tm));
    curl_option(out, "header", "Date: ", date);
    buf_printf(out, "header = \"Message-ID: <%lld.%" PRIu64 "@pgquorum.invalid>\"\n", (long long)now, uv_hrtime());
    buf_clear(&text);
    buf_printf(&text, "=\"");
    curl_quote(member_text(message, "text"), "\r\n", &text);
    buf_printf(&text, "\";type=text/plain;charset=utf-8;encoder=quoted-printable");
    curl_option(out, "form", "", buf_cstr(&text));
}

static void curl_options(const struct channel *c, const json_t *secret, const json_t *message, const char *body,
                         struct buf *out)
{
    buf_printf(out, "silent\ngloboff\nconnect-timeout = 10\nmax-time = 25\noutput = /dev/null\n");
    curl_option(out, "write-out", "", "%{response_code}");
    curl_option(out, "proto", "=", c->kind == CHANNEL_MAIL ? "smtp,smtps" : "http,https");
    curl_option(out, "url", "", member_text(secret, "url"));
    if (json_given(secret, "ca_file") != NULL)
        curl_option(out, "cacert", "", member_text(secret, "ca_file"));
    if (c->kind == CHANNEL_MAIL) {
        mail_options(secret, c->receiver, message, out);
    } else if (c->kind == CHANNEL_URL) {
        curl_option(out, "header", "", "Content-Type: application/json");
        curl_option(out, "header", "", "Expect:");
        curl_option(out, "data-raw", "", body);
    }
}

/* curl's own messages may quote the URL, so only its exit status and the server's code are used. */
static const char *curl_error(const struct child_result *result, long code, char ret[ERRMSG_LEN])
{
    static const char *const causes[] = {
        [3] = "the URL is malformed",
        [6] = "the host name cannot be resolved",
        [7] = "cannot connect to the server",
        [28] = "the server did not answer in time",
        [35] = "the TLS handshake failed",
        [60] = "the server's certificate is not trusted",
        [64] = "the server offers no TLS, which a login needs",
        [67] = "the server refused the login",
        [77] = "the CA certificates cannot be read",
    };
    const char *cause = (size_t)result->status < sizeof(causes) / sizeof(causes[0]) ? causes[result->status] : NULL;

    if (result->err == ERR_TIMEOUT || cause != NULL)
        return cause != NULL ? cause : causes[28];
    if (code >= 300)
        errmsg_set(ret, "the server answered with code %ld", code);
    else
        errmsg_set(ret, "curl failed with exit code %d, signal %d", result->status, result->signal);
    return ret;
}

/* Whether the server has rejected the message for good. HTTP's 408 and 429 ask for another attempt. */
static bool is_refusal(enum channel_kind kind, long code)
{
    if (kind == CHANNEL_MAIL)
        return code / 100 == 5;
    return code / 100 == 4 && code != 408 && code != 429;
}

/* ---- the child process ---- */

static void ended(void *ctx, const struct child_result *result)
{
    struct delivery *d = ctx;
    enum channel_kind kind = d->channel->kind;
    long code = kind != CHANNEL_COMMAND ? strtol(result->output, NULL, 10) : 0;
    char errmsg[ERRMSG_LEN];

    d->child = NULL;
    if (result->err == 0 && (kind == CHANNEL_COMMAND || code / 100 == 2))
        d->done(d, DELIVERY_ACCEPTED, NULL);
    else if (kind == CHANNEL_COMMAND)
        d->done(d, DELIVERY_FAILED, result->errmsg);
    else
        d->done(d, is_refusal(kind, code) ? DELIVERY_REFUSED : DELIVERY_FAILED, curl_error(result, code, errmsg));
}

/* As with a callback, there is no shell, and the output goes to the agent's standard error. */
static int start_command(struct delivery *d, const char *command, const json_t *message, const char *body, char *errmsg)
{
    json_auto_t *subject = json_sprintf("NOTIFY_SUBJECT=%s", member_text(message, "subject"));
    json_auto_t *text = json_sprintf("NOTIFY_TEXT=%s", member_text(message, "text"));
    const char *argv[PG_ARGV_MAX], *extra[] = {json_string_value(subject), json_string_value(text), NULL};
    struct child_options options = {
        .argv = argv, .extra = extra, .input = body, .inherit = true, .timeout_ms = DEADLINE_MS};
    buf_auto words = {.max = TEXT_MAX};
    unsigned n;
    int rv = words_split(command, &words, &n);

    if (rv != 0)
        return rv;
    (void)argv_append(argv, 0, &words, n);
    return child_start(d->loop, &d->open_handles, &options, ended, d, &d->child, errmsg);
}

/* -q keeps curl from reading ~/.curlrc. */
static int start_curl(struct delivery *d, const json_t *secret, const json_t *message, const char *body, char *errmsg)
{
    struct child_options options = {.argv = (const char *[]){"curl", "-q", "--config", "-", NULL},
                                    .timeout_ms = DEADLINE_MS};
    buf_auto input = {.max = TEXT_MAX};
    int rv = ERR_NOMEM;

    curl_options(d->channel, secret, message, body, &input);
    options.input = buf_cstr(&input);
    if (!input.failed)
        rv = child_start(d->loop, &d->open_handles, &options, ended, d, &d->child, errmsg);
    if (rv == ERR_CHILD)
        errmsg_set(errmsg, "curl cannot be started: install it on this host");
    return rv;
}

unsigned delivery_receivers(const json_t *secret)
{
    size_t recipients = json_array_size(json_object_get(secret, "to"));

    return recipients > 0 ? (unsigned)recipients : 1;
}

void delivery_start(struct delivery *d, struct channel *c, const json_t *secret, const json_t *message)
{
    char errmsg[ERRMSG_LEN] = "the message cannot be composed", *body = json_dumps(message, JSON_COMPACT);
    int rv = ERR_NOMEM;

    assert(d->child == NULL);
    d->channel = c;
    if (secret == NULL)
        errmsg_set(errmsg, "this member does not have the secret that the configuration names; set it up again");
    else if (body != NULL && c->kind == CHANNEL_COMMAND)
        rv = start_command(d, member_text(secret, "command"), message, body, errmsg);
    else if (body != NULL)
        rv = start_curl(d, secret, message, body, errmsg);
    free(body);
    if (rv != 0)
        d->done(d, DELIVERY_FAILED, errmsg);
}

void delivery_stop(struct delivery *d)
{
    child_abandon(&d->child);
}
