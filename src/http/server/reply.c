#include "http/internal.h"

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/conceal.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/config/secret_settings.h"

#include <stdio.h>
#include <string.h>

static const char *reply_reason(int code)
{
    static const char *const reasons[600] = {
        [200] = "OK",
        [202] = "Accepted",
        [302] = "Found",
        [400] = "Bad Request",
        [401] = "Unauthorized",
        [403] = "Forbidden",
        [404] = "Not Found",
        [409] = "Conflict",
        [411] = "Length Required",
        [412] = "Precondition Failed",
        [413] = "Request Entity Too Large",
        [414] = "Request-URI Too Long",
        [421] = "Misdirected Request",
        [422] = "Unprocessable Entity",
        [431] = "Request Header Fields Too Large",
        [500] = "Internal Server Error",
        [501] = "Not Implemented",
        [502] = "Bad Gateway",
        [503] = "Service Unavailable",
        [505] = "HTTP Version Not Supported",
    };

    return code >= 0 && code < 600 && reasons[code] != NULL ? reasons[code] : "Unknown";
}

static const char *connection_line(const struct http_request *r)
{
    if (!r->keep_alive)
        return "Connection: close\r\n";
    return r->old ? "Connection: keep-alive\r\n" : "";
}

void reply_status(struct http_request *r, int code)
{
    buf_printf(connection_out(r), "HTTP/1.1 %d %s\r\nContent-Length: 0\r\n%s\r\n", code, reply_reason(code),
               connection_line(r));
    connection_answered(r, code);
}

void reply_body(struct http_request *r, int code, const char *content_type, const char *extra,
                const void *body, size_t len)
{
    struct buf *out = connection_out(r);
    buf_printf(out, "HTTP/1.1 %d %s\r\nDate: %s\r\nContent-Type: %s\r\nContent-Length: %zu\r\n%s", code,
               reply_reason(code), http_date(r->http), content_type, len, connection_line(r));
    buf_append(out, r->http->headers.bytes, r->http->headers.len);
    if (r->answer_code != CODE_NONE)
        buf_printf(out, TEXT_CODE_HEADER ": %s\r\n", text_code_name(r->answer_code));
    r->answer_code = CODE_NONE;
    buf_printf(out, "%s\r\n", extra != NULL ? extra : "");
    buf_append(out, body, len);
    connection_answered(r, code);
}

/* Clients of Patroni expect text as text/html. It may repeat what the request said: a browser must not run that. */
static const char only_text[] = "Content-Security-Policy: default-src 'none'; sandbox\r\n";

void reply_text(struct http_request *r, int code, const char *text)
{
    reply_body(r, code, "text/html", only_text, text, strlen(text));
}

void reply_textf(struct http_request *r, int code, const char *fmt, ...)
{
    char text[1024];

    FORMAT_ARGUMENTS(text, sizeof text, fmt);
    reply_text(r, code, text);
}

/* The allowlist counts too, or a caller outside it could try passwords here. */
bool conceal_needed(const struct http_request *r)
{
    return !access_authenticated(r) || access_judge(r->http->access, r, true) != ACCESS_GRANTED;
}

json_t *conceal_json(const struct http *h, json_t *value)
{
    const json_t *parameters = json_object_get(agent_dynconf(h->agent)->postgresql, "parameters");
    json_t *copy = conceal_document(value, parameters, FOR_ANYBODY);

    json_decref(value);
    return copy;
}

static void append_cause(const struct http_request *r, const char *text, struct buf *out)
{
    if (conceal_needed(r))
        conceal_text(text, FOR_ANYBODY, out);
    else
        buf_printf(out, "%s", text);
}

void reply_verdict(struct http_request *r, bool yes, const char *text)
{
    buf_auto line = {.max = HTTP_OUT_MAX};

    append_cause(r, text, &line);
    buf_append(&line, "\n", 1);
    reply_body(r, yes ? 200 : 503, "text/plain; charset=utf-8", only_text, line.bytes, line.len);
}

void reply_failure(struct http_request *r, int code, const char *what, const char *cause)
{
    buf_auto text = {.max = HTTP_OUT_MAX};

    buf_printf(&text, "%s", what);
    append_cause(r, cause, &text);
    reply_text(r, code, buf_cstr(&text));
}

void reply_json(struct http_request *r, int code, const char *extra, json_t *value)
{
    reply_json_verbatim(r, code, extra, conceal_needed(r) ? conceal_json(r->http, value) : value);
}

void reply_json_verbatim(struct http_request *r, int code, const char *extra, json_t *value)
{
    text_auto *text = value == NULL ? NULL : json_dumps(value, JSON_ENCODE_ANY | JSON_REAL_PRECISION(15));

    json_decref(value);
    if (text == NULL)
        reply_error(r, 500, err_text(ERR_NOMEM));
    else
        reply_body(r, code, "application/json", extra, text, strlen(text));
}

void reply_config(struct http_request *r, const char *extra, const json_t *document, uint64_t version)
{
    json_t *shown = conceal_needed(r) ? secret_settings_hide(document) : json_deep_copy(document);
    char headers[256];

    snprintf(headers, sizeof headers, "ETag: \"%llu%s\"\r\n%s", (unsigned long long)version,
             json_equal(shown, document) ? "" : ETAG_HIDDEN, extra);
    reply_json_verbatim(r, 200, headers, shown);
}

void reply_error(struct http_request *r, int code, const char *message)
{
    char page[512];

    snprintf(page, sizeof page,
             "<!DOCTYPE html>\n<html><head><title>Error response</title></head><body>\n"
             "<h1>Error response</h1>\n<p>Error code: %d</p>\n<p>Message: %s.</p>\n"
             "</body></html>\n",
             code, message != NULL ? message : reply_reason(code));
    r->keep_alive = false;
    reply_body(r, code, "text/html;charset=utf-8", only_text, page, strlen(page));
}
