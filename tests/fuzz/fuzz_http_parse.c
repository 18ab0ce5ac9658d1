#include "fuzz.h"

#include "http/internal.h"

#include <assert.h>

/* Requests on one connection, cut at every point (long inputs: at sixteen): the same requests come out, and
 * the same code refuses what is refused. */

enum { WHOLE_MAX = 256, CUTS = 16 };

static void note_text(struct buf *log, const char *text)
{
    buf_printf(log, "%s|", text == NULL ? "(none)" : text);
}

static void note(struct buf *log, struct parser *p)
{
    struct http_request r = {0};

    parser_request(p, &r);
    assert(r.path != NULL);
    assert(r.query != NULL);
    assert(strchr(r.path, '?') == NULL);
    assert(strlen(r.path) <= HTTP_HEAD_MAX);
    assert(r.body_len <= HTTP_BODY_MAX);
    assert(r.body[r.body_len] == 0);
    note_text(log, r.method_name);
    note_text(log, r.path);
    note_text(log, r.query);
    note_text(log, r.authorization);
    note_text(log, r.if_match);
    buf_printf(log, "%d%d%d%zu:", r.keep_alive, r.old, r.has_length, r.body_len);
    buf_append(log, r.body, r.body_len);
}

/* 0, or the code that refuses the rest. */
static int feed(struct parser *p, const char *bytes, size_t len, struct buf *log)
{
    while (len > 0) {
        size_t taken = 0;
        int code = parser_take(p, bytes, len, &taken);

        if (code != 0) {
            assert(code >= 400);
            assert(code < 600);
            return code;
        }
        assert(taken > 0 || p->stage == PARSER_COMPLETE);
        bytes += taken;
        len -= taken;
        if (p->stage == PARSER_COMPLETE)
            note(log, p);
    }
    return 0;
}

static void parse(const char *bytes, size_t len, size_t cut, struct buf *log)
{
    struct parser p;
    int code;

    parser_init(&p);
    buf_clear(log);
    code = feed(&p, bytes, cut, log);
    if (code == 0)
        code = feed(&p, bytes + cut, len - cut, log);
    buf_printf(log, "end %d", code);
    assert(!log->failed);
    parser_close(&p);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    size_t step = len <= WHOLE_MAX ? 1 : len / CUTS;
    struct buf whole, pieces;

    buf_init(&whole, SIZE_MAX / 2);
    buf_init(&pieces, SIZE_MAX / 2);
    parse((const char *)bytes, len, len, &whole);
    for (size_t cut = 1; cut < len; cut += step) {
        parse((const char *)bytes, len, cut, &pieces);
        assert(pieces.len == whole.len);
        assert(memcmp(pieces.bytes, whole.bytes, whole.len) == 0);
    }
    buf_close(&whole);
    buf_close(&pieces);
    return 0;
}
