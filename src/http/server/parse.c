#include "http/internal.h"

#include "pgquorum/base/api_socket.h"

#include <assert.h>
#include <string.h>
#include <strings.h>

/* llhttp 8 and 9 behind struct parser. The callbacks gather and bound, nothing more; at the end of
 * each message the parser is paused, so that requests are answered outside of it and in order. */

static const char *const header_names[HEADER_NR] = {
    [HEADER_AUTHORIZATION] = "authorization",
    [HEADER_IF_MATCH] = "if-match",
    [HEADER_EXPECT] = "expect",
    [HEADER_ORIGIN] = "origin",
    [HEADER_HOST] = "host",
    [HEADER_MEMBER] = API_SOCKET_MEMBER_HEADER,
    [HEADER_USER_AGENT] = "user-agent",
};

static int refuse(struct parser *p, int code)
{
    p->refusal = code;
    return -1;
}

static int head_append(struct parser *p, const char *at, size_t len, int code)
{
    p->head_bytes += len;
    if (p->head_bytes > HTTP_HEAD_MAX)
        return refuse(p, code);
    buf_append(&p->head, at, len);
    return p->head.failed ? refuse(p, code) : 0;
}

static int on_message_begin(llhttp_t *llhttp)
{
    struct parser *p = llhttp->data;

    buf_clear(&p->head);
    buf_clear(&p->body);
    p->head_bytes = 0;
    p->body_bytes = 0;
    memset(p->value_at, 0, sizeof p->value_at);
    p->field_len = 0;
    p->field_complete = false;
    p->header = HEADER_OTHER;
    p->has_length = false;
    p->expects_continue = p->url_split = p->drops_body = false;
    p->stage = PARSER_HEAD;
    return 0;
}

static int on_url(llhttp_t *llhttp, const char *at, size_t len)
{
    struct parser *p = llhttp->data;

    return head_append(p, at, len, 414);
}

static int on_header_field(llhttp_t *llhttp, const char *at, size_t len)
{
    struct parser *p = llhttp->data;

    if (p->field_complete) {
        p->field_complete = false;
        p->field_len = 0;
    }
    p->head_bytes += len;
    if (p->head_bytes > HTTP_HEAD_MAX)
        return refuse(p, 431);
    for (size_t i = 0; i < len && p->field_len < FIELD_LEN; i++)
        p->field[p->field_len++] = at[i];
    return 0;
}

static int on_header_field_complete(llhttp_t *llhttp)
{
    struct parser *p = llhttp->data;

    p->field_complete = true;
    p->head_bytes += 4; /* colon, space, end of line */
    p->header = HEADER_OTHER;
    for (int i = HEADER_OTHER + 1; i < HEADER_NR && p->stage == PARSER_HEAD; i++) { /* trailers do not count */
        if (p->field_len == strlen(header_names[i]) &&
            strncasecmp(p->field, header_names[i], p->field_len) == 0)
            p->header = (enum header)i;
    }
    if (p->header != HEADER_OTHER) {
        buf_u8(&p->head, 0); /* ends what stands before */
        p->value_at[p->header] = p->head.len;
    }
    return 0;
}

static int on_header_value(llhttp_t *llhttp, const char *at, size_t len)
{
    struct parser *p = llhttp->data;

    if (p->header != HEADER_OTHER)
        return head_append(p, at, len, 431);
    p->head_bytes += len;
    return p->head_bytes > HTTP_HEAD_MAX ? refuse(p, 431) : 0;
}

static const char *header_value(const struct parser *p, enum header header)
{
    return p->value_at[header] == 0 ? NULL : (const char *)p->head.bytes + p->value_at[header];
}

static int on_headers_complete(llhttp_t *llhttp)
{
    struct parser *p = llhttp->data;
    const char *expect;

    buf_u8(&p->head, 0);
    if (p->head.failed)
        return refuse(p, 431);
    llhttp->upgrade = 0; /* we speak HTTP/1 only; without this the parser would stop */
    p->has_length = (llhttp->flags & F_CONTENT_LENGTH) != 0;
    p->keep_alive = llhttp_should_keep_alive(llhttp) != 0;
    p->old = llhttp->http_major < 1 || llhttp->http_minor == 0;
    if (llhttp->http_major > 1)
        return refuse(p, 505);
    if (p->has_length && llhttp->content_length > HTTP_BODY_MAX)
        return refuse(p, 413);
    expect = header_value(p, HEADER_EXPECT);
    p->expects_continue = expect != NULL && strcasecmp(expect, "100-continue") == 0 && !p->old;
    p->stage = PARSER_BODY;
    return 0;
}

static int on_body(llhttp_t *llhttp, const char *at, size_t len)
{
    struct parser *p = llhttp->data;

    p->body_bytes += len;
    if (p->body_bytes > HTTP_BODY_MAX)
        return refuse(p, 413);
    if (p->has_length && !p->drops_body) /* bodies without a length are not read (section 1.2) */
        buf_append(&p->body, at, len);
    return p->body.failed ? refuse(p, 413) : 0;
}

static int on_message_complete(llhttp_t *llhttp)
{
    struct parser *p = llhttp->data;

    p->stage = PARSER_COMPLETE;
    return HPE_PAUSED;
}

void parser_init(struct parser *p)
{
    memset(p, 0, sizeof *p);
    buf_init(&p->head, HTTP_HEAD_MAX + 16);
    buf_init(&p->body, HTTP_BODY_MAX);
    llhttp_settings_init(&p->settings);
    p->settings.on_message_begin = on_message_begin;
    p->settings.on_url = on_url;
    p->settings.on_header_field = on_header_field;
    p->settings.on_header_field_complete = on_header_field_complete;
    p->settings.on_header_value = on_header_value;
    p->settings.on_headers_complete = on_headers_complete;
    p->settings.on_body = on_body;
    p->settings.on_message_complete = on_message_complete;
    llhttp_init(&p->llhttp, HTTP_REQUEST, &p->settings);
    p->llhttp.data = p;
}

void parser_close(struct parser *p)
{
    buf_close(&p->head);
    buf_close(&p->body);
}

int parser_take(struct parser *p, const char *bytes, size_t len, size_t *ret_taken)
{
    enum llhttp_errno err;

    assert(p->refusal == 0);
    if (p->stage == PARSER_COMPLETE)
        p->stage = PARSER_NOTHING;
    err = llhttp_execute(&p->llhttp, bytes, len);
    if (err == HPE_OK) {
        *ret_taken = len;
        return 0;
    }
    if (err != HPE_PAUSED) {
        if (p->refusal == 0)
            p->refusal = 400;
        return p->refusal;
    }
    assert(p->stage == PARSER_COMPLETE);
    *ret_taken = (size_t)(llhttp_get_error_pos(&p->llhttp) - bytes);
    assert(*ret_taken <= len);
    llhttp_resume(&p->llhttp);
    return 0;
}

/* ---- the request ---- */

static enum http_method method_of(unsigned method)
{
    static const enum http_method served[] = {
        [HTTP_GET] = HTTP_METHOD_GET,
        [HTTP_HEAD] = HTTP_METHOD_HEAD,
        [HTTP_OPTIONS] = HTTP_METHOD_OPTIONS,
        [HTTP_POST] = HTTP_METHOD_POST,
        [HTTP_PUT] = HTTP_METHOD_PUT,
        [HTTP_PATCH] = HTTP_METHOD_PATCH,
        [HTTP_DELETE] = HTTP_METHOD_DELETE,
    };

    return method < sizeof served / sizeof served[0] ? served[method] : HTTP_METHOD_OTHER;
}

/* Cut "/path?query" (or "http://host/path?query") in place. */
static void request_split_url(struct http_request *r, char *url)
{
    char *at = url, *mark;

    if (*at != '/' && (mark = strstr(at, "://")) != NULL) {
        at = strchr(mark + 3, '/');
        if (at == NULL)
            at = mark; /* "://host": no path of ours */
    }
    at[strcspn(at, "#")] = 0;
    mark = strchr(at, '?');
    r->query = "";
    if (mark != NULL) {
        *mark = 0;
        r->query = mark + 1;
    }
    r->path = at;
}

void parser_request(struct parser *p, struct http_request *r)
{
    unsigned method = p->llhttp.method;

    assert(p->stage >= PARSER_BODY);
    r->method = method_of(method);
    r->method_name = llhttp_method_name((llhttp_method_t)method);
    r->authorization = header_value(p, HEADER_AUTHORIZATION);
    r->if_match = header_value(p, HEADER_IF_MATCH);
    r->origin = header_value(p, HEADER_ORIGIN);
    r->host = header_value(p, HEADER_HOST);
    r->user_agent = header_value(p, HEADER_USER_AGENT);
    r->member = header_value(p, HEADER_MEMBER);
    r->has_length = p->has_length;
    r->keep_alive = p->keep_alive;
    r->old = p->old;
    r->body = buf_cstr(&p->body);
    r->body_len = p->body.len;
    if (!p->url_split)
        request_split_url(r, (char *)p->head.bytes);
    p->url_split = true;
}
