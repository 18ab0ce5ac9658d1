#include "fuzz.h"

#include "raft/transport/frame.h"

#include <assert.h>

/* Frames of the peer channel. The first byte is the size of the pieces (0: byte by byte); however the bytes
 * are cut, the same frames come out and the same word is said about what is wrong. Every frame that was read
 * is queued, cut into fragments and read once more. */

struct seen {
    struct buf log; /* kind, length and contents of each frame */
    struct frame_queue queue;
};

static bool note(void *ctx, enum frame_kind kind, const void *bytes, size_t len)
{
    struct seen *s = ctx;

    assert(kind >= FRAME_PING);
    assert(kind < FRAME_KINDS);
    assert(len <= FRAME_LEN_MAX);
    buf_u8(&s->log, (uint8_t)kind);
    buf_u64(&s->log, len);
    buf_append(&s->log, bytes, len);
    assert(!s->log.failed);
    return frame_queue_push(&s->queue, kind, bytes, len, SIZE_MAX) == 0;
}

static void seen_init(struct seen *s)
{
    *s = (struct seen){.log = {0}};
    buf_init(&s->log, SIZE_MAX / 2);
}

static void seen_close(struct seen *s)
{
    buf_close(&s->log);
    frame_queue_clear(&s->queue);
}

static const char *read_all(struct seen *s, const uint8_t *bytes, size_t len, size_t piece)
{
    const char *wrong = NULL;
    struct frame_reader r;

    frame_reader_init(&r);
    for (size_t at = 0; at < len && wrong == NULL; at += piece) {
        size_t n = len - at < piece ? len - at : piece;

        wrong = frame_reader_feed(&r, bytes + at, n, note, s);
    }
    frame_reader_close(&r);
    return wrong;
}

static void same(const struct seen *a, const struct seen *b)
{
    assert(a->log.len == b->log.len);
    assert(a->log.len == 0 || memcmp(a->log.bytes, b->log.bytes, a->log.len) == 0);
}

static void check_again(struct seen *s)
{
    static const uint8_t nothing[1];
    uint8_t fragment[FRAGMENT_SIZE];
    struct frame_reader r;
    struct seen again;
    enum frame_class class = CLASS_URGENT;

    seen_init(&again);
    frame_reader_init(&r);
    while (s->queue.first != NULL) {
        size_t n = frame_queue_fragment(&s->queue, class, fragment);
        const char *wrong;

        assert(n <= sizeof fragment);
        wrong = frame_reader_feed(&r, n > 0 ? fragment : nothing, n, note, &again);
        assert(wrong == NULL);
        frame_queue_advance(&s->queue);
    }
    assert(s->queue.bytes == 0);
    same(s, &again);
    frame_reader_close(&r);
    seen_close(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct seen whole, pieces;
    const char *wrong, *wrong_pieces;

    if (len == 0)
        return 0;
    seen_init(&whole);
    seen_init(&pieces);
    wrong = read_all(&whole, bytes + 1, len - 1, len);
    wrong_pieces = read_all(&pieces, bytes + 1, len - 1, (size_t)bytes[0] + 1);
    assert((wrong == NULL) == (wrong_pieces == NULL));
    assert(wrong == NULL || strcmp(wrong, wrong_pieces) == 0);
    same(&whole, &pieces);
    check_again(&whole);
    seen_close(&whole);
    seen_close(&pieces);
    return 0;
}
