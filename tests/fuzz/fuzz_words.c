#include "fuzz.h"

#include "pgquorum/base/err.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>

/* Small texts that PostgreSQL and people write: LSNs, commands, progress lines, errors, and texts that go into
 * connection strings, password files and slot names. */

static void check_lsn(const char *text)
{
    char again[LSN_LEN];
    uint64_t lsn, back;

    if (!lsn_parse(text, &lsn))
        return;
    lsn_text(lsn, again);
    assert(lsn_parse(again, &back));
    assert(back == lsn);
}

static void check_words(const char *text)
{
    struct buf out, quoted, again;
    unsigned n = 0, again_n = 0;
    int rv;

    buf_init(&out, 1 << 20);
    buf_init(&quoted, 1 << 22);
    buf_init(&again, 1 << 20);
    rv = words_split(text, &out, &n);
    assert(rv == 0 || rv == ERR_INVALID || rv == ERR_TOOBIG);
    if (rv == 0) { /* quoted as a shell wants it, the same words come out */
        assert(n > 0);
        for (size_t at = 0; at < out.len; at++) {
            if (at == 0 || out.bytes[at - 1] == 0)
                buf_append(&quoted, " '", 2);
            if (out.bytes[at] == '\'')
                buf_append(&quoted, "'\\''", 4);
            else if (out.bytes[at] == 0)
                buf_append(&quoted, "'", 1);
            else
                buf_append(&quoted, &out.bytes[at], 1);
        }
        assert(words_split(buf_cstr(&quoted), &again, &again_n) == 0);
        assert(again_n == n);
        assert(again.len == out.len);
        assert(memcmp(again.bytes, out.bytes, out.len) == 0);
    }
    buf_close(&out);
    buf_close(&quoted);
    buf_close(&again);
}

static void check_slot(const char *text)
{
    char name[NAME_LEN];

    slot_name(text, name);
    assert(strlen(name) < NAME_LEN);
    assert(strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789_") == strlen(name));
}

/* libpq reads: key, '=', a text whose blanks, quotes and backslashes are escaped by a backslash. */
static void check_conninfo(const char *text)
{
    struct buf out, value;
    const char *at;

    buf_init(&out, 1 << 22);
    buf_init(&value, 1 << 22);
    conninfo_append(&out, "password", text);
    conninfo_append(&out, "host", "last");
    at = buf_cstr(&out) + strlen("password=");
    if (text[0] != '\0') {
        for (; *at != '\0' && strchr(" \t\n\r\f\v", *at) == NULL; at++) {
            assert(*at != '\'');
            if (*at == '\\')
                at++;
            assert(*at != '\0');
            buf_append(&value, at, 1);
        }
        assert(strcmp(buf_cstr(&value), text) == 0);
    } else {
        assert(strncmp(at, "''", 2) == 0);
        at += 2;
    }
    assert(strcmp(at, " host=last") == 0);
    buf_close(&out);
    buf_close(&value);
}

static void check_pgpass(const char *text)
{
    struct buf out;
    size_t n = 0;

    buf_init(&out, 1 << 22);
    pgpass_field(&out, text);
    for (const char *at = buf_cstr(&out); *at != '\0'; at++, n++) {
        assert(*at != ':');
        if (*at == '\\')
            at++;
        assert(text[0] == '\0' || *at == text[n]);
    }
    buf_close(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    char *text = fuzz_text(bytes, len);
    uint64_t done = 0, total = 0;
    unsigned percent = 0;

    check_lsn(text);
    check_words(text);
    check_slot(text);
    check_conninfo(text);
    check_pgpass(text);
    (void)refusal_advice(text);
    if (progress_parse(text, &done, &total, &percent))
        assert(percent <= 100);
    free(text);
    return 0;
}
