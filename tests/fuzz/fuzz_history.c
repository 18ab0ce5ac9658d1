#include "fuzz.h"

#include "pgquorum/base/err.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>

/* A timeline history file. What is taken grows in timeline, is written and read again the same,
 * and tells a position on each timeline whether it diverged. */

enum { LINES_MAX = 64, TIMELINE = 1000 };

static void check_compare(const struct pg_history_line *lines, unsigned n)
{
    uint64_t left = UINT64_MAX; /* where timeline i was left, at the latest */

    for (unsigned i = n; i-- > 0;) {
        struct history_position at = {.timeline = lines[i].timeline};
        enum pg_finding diverged;

        left = lines[i].lsn < left ? lines[i].lsn : left;
        diverged = left < lines[i].lsn ? PG_FOUND_TWIN : PG_FOUND_DIVERGED;
        at.lsn = at.end = left;
        assert(history_compare(lines, n, TIMELINE, &at) == PG_FOUND_SAME);
        at.primary = true; /* began its last checkpoint where the others left: it wrote more */
        assert(history_compare(lines, n, TIMELINE, &at) == diverged);
        if (at.lsn > 0) {
            at.lsn--;
            assert(history_compare(lines, n, TIMELINE, &at) == PG_FOUND_SAME);
        }
        at.primary = false;
        at.lsn = left;
        if (at.lsn < UINT64_MAX) {
            at.lsn++;
            assert(history_compare(lines, n, TIMELINE, &at) == diverged);
        }
    }
}

static void check_written(const struct pg_history_line *lines, unsigned n)
{
    struct pg_history_line again[LINES_MAX];
    char lsn[LSN_LEN];
    struct buf out;
    unsigned again_n;
    size_t len;

    buf_init(&out, SIZE_MAX / 2);
    for (unsigned i = 0; i < n; i++) {
        lsn_text(lines[i].lsn, lsn);
        buf_printf(&out, "%u\t%s\t%s\n", lines[i].timeline, lsn, lines[i].reason);
    }
    assert(history_parse(buf_cstr(&out), TIMELINE, again, LINES_MAX, &again_n, NULL) == 0);
    assert(again_n == n);
    for (unsigned i = 0; i < n; i++) {
        assert(again[i].timeline == lines[i].timeline);
        assert(again[i].lsn == lines[i].lsn);
        len = strlen(lines[i].reason);
        while (len > 0 && lines[i].reason[len - 1] == '\r') /* a long reason was cut there; not the line's end */
            len--;
        assert(strncmp(again[i].reason, lines[i].reason, len) == 0);
    }
    buf_close(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct pg_history_line lines[LINES_MAX];
    char *text = fuzz_text(bytes, len), errmsg[ERRMSG_LEN] = "";
    unsigned n = 0;
    int rv = history_parse(text, TIMELINE, lines, LINES_MAX, &n, errmsg);

    assert(rv == 0 || rv == ERR_MALFORMED || rv == ERR_TOOBIG);
    assert(rv == 0 || errmsg[0] != 0);
    if (rv == 0) {
        assert(n <= LINES_MAX);
        for (unsigned i = 0; i < n; i++) {
            assert(lines[i].timeline > 0);
            assert(lines[i].timeline < TIMELINE);
            assert(i == 0 || lines[i].timeline > lines[i - 1].timeline);
            assert(memchr(lines[i].reason, 0, sizeof lines[i].reason) != NULL);
        }
        check_written(lines, n);
        check_compare(lines, n);
    }
    free(text);
    return 0;
}
