#include "fuzz.h"

#include "raft/transport/frame.h"
#include "sim.h"

#include <assert.h>

/* Frames of an authenticated member to a running one: questions and answers about the lease, proposals and their
 * outcomes. The input is a row of them: which kind (u8), length (u16, little-endian), contents. Whatever they say,
 * the node goes on, and the lock stays with one holder per epoch. */

enum { FORM_MS = 30000, STEP_MS = 20, FRAMES_MAX = 32 };

static void send_frame(struct sim *s, enum frame_kind kind, const uint8_t *bytes, size_t len)
{
    uint8_t fragment[FRAGMENT_SIZE];
    size_t size = frame_whole(kind, CLASS_URGENT, bytes, len < FRAGMENT_MAX ? len : FRAGMENT_MAX, fragment);

    fake_send(&s->world, 1, 0, fragment, size);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    static const enum frame_kind kinds[] = {FRAME_ASK, FRAME_ANSWER, FRAME_PROPOSE, FRAME_OUTCOME};
    struct sim *s = malloc(sizeof *s);
    size_t at = 0;
    bool formed;

    assert(s != NULL);
    sim_init(s, 1, 3, 3);
    formed = sim_until(s, FORM_MS, sim_healthy);
    assert(formed);
    for (unsigned i = 0; i < FRAMES_MAX && len - at >= 3; i++) {
        enum frame_kind kind = kinds[bytes[at] % 4u];
        size_t n = bytes[at + 1] | (size_t)bytes[at + 2] << 8;

        at += 3;
        n = n < len - at ? n : len - at;
        send_frame(s, kind, bytes + at, n);
        at += n;
        sim_run(s, STEP_MS);
    }
    assert(s->nodes[0].agent_up || s->nodes[0].exited);
    assert(strncmp(s->failure, "S9", 2) != 0);
    sim_close(s);
    free(s);
    return 0;
}
