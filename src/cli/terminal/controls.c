#include "controls.h"

#include "os/fs.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* A byte that is no UTF-8 counts as a character. */
static size_t decode(const char *at, const char *end, uint32_t *ret_code)
{
    size_t len = utf8_decode(at, (size_t)(end - at), ret_code);

    return len > 0 ? len : 1;
}

static bool is_control(uint32_t code)
{
    return code < 0x20 || (code >= 0x7f && code < 0xa0);
}

void controls_hide(void *text, size_t len, const char *kept)
{
    char *bytes = text;

    for (size_t at = 0; at < len;) {
        uint32_t code;
        size_t size = utf8_decode(bytes + at, len - at, &code);

        if (is_control(code) && (code == 0 || strchr(kept, (int)code) == NULL))
            memset(bytes + at, '?', size);
        at += size > 0 ? size : 1;
    }
}

static bool has_control(const char *at, const char *end)
{
    while (at < end) {
        uint32_t code;

        at += decode(at, end, &code);
        if (is_control(code))
            return true;
    }
    return false;
}

/* Writes a control character as `escape` and four digits. */
static void append_escaped(struct buf *out, const char *at, const char *end, const char *escape, bool doubles_backslash)
{
    while (at < end) {
        uint32_t code;
        size_t len = decode(at, end, &code);

        if (is_control(code))
            buf_printf(out, "%s%04" PRIX32, escape, code);
        else if (code == '\\' && doubles_backslash)
            buf_printf(out, "\\\\");
        else
            buf_append(out, at, len);
        at += len;
    }
}

/* Returns the end of what the quote at `start` opens. A doubled quote does not close it. */
static const char *quoted_end(const char *start)
{
    const char *at = start;

    while (*at == *start) {
        const char *closing = strchr(at + 1, *start);

        if (closing == NULL)
            return at + strlen(at);
        at = closing + 1;
    }
    return at;
}

static void append_quoted(struct buf *out, const char *start, const char *end, bool follows_e)
{
    if (!has_control(start, end)) {
        buf_append(out, start, (size_t)(end - start));
    } else if (*start == '"') {
        buf_printf(out, "U&");
        append_escaped(out, start, end, "\\", true);
    } else {
        buf_printf(out, "%s", follows_e ? "" : "E");
        append_escaped(out, start, end, "\\u", !follows_e);
    }
}

void sql_show(struct buf *out, const char *text)
{
    for (const char *at = text, *end; *at != '\0'; at = end) {
        if (*at == '"' || *at == '\'') {
            end = quoted_end(at);
            append_quoted(out, at, end, at > text && at[-1] == 'E');
        } else {
            size_t start = out->len;

            end = at + strcspn(at, "\"'");
            buf_append(out, at, (size_t)(end - at));
            controls_hide(out->bytes + start, out->len - start, "\n");
        }
    }
}

const char *sql_shown(const char *text, char ret[SQL_SHOWN_LEN])
{
    buf_auto shown = {.max = FILE_LEN_MAX};

    sql_show(&shown, text);
    snprintf(ret, SQL_SHOWN_LEN, "%s", buf_cstr(&shown));
    return ret;
}
