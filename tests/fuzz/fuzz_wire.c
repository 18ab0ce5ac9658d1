#include "fuzz.h"

#include "raft/engine/engine_configuration.h"
#include "raft/engine/wire.h"

#include <assert.h>

/* Raft messages and memberships: every encoding is the only one of its contents, no part of one is a whole
 * one, and newer formats are told from damage. */

enum { PREFIXES_MAX = 512 }; /* all prefixes of inputs up to this length are tried */

static void check_message(const uint8_t *bytes, size_t len, struct wire_message *m)
{
    struct buf out;
    int rv = wire_decode(bytes, len, m);

    assert(rv == 0 || rv == ERR_MALFORMED || rv == ERR_NEWER);
    assert((rv == ERR_NEWER) <= (len > 0 && bytes[0] > WIRE_FORMAT));
    if (rv != 0)
        return;
    assert(m->entries_nr <= WIRE_ENTRIES_MAX);
    buf_init(&out, WIRE_LEN_MAX);
    wire_encode(m, &out);
    assert(!out.failed);
    assert(out.len == len);
    assert(memcmp(out.bytes, bytes, len) == 0);
    for (size_t n = 0; n < len && len <= PREFIXES_MAX; n++)
        assert(wire_decode(bytes, n, m) != 0);
    out.bytes[0] = WIRE_FORMAT + 1;
    assert(wire_decode(out.bytes, out.len, m) == ERR_NEWER);
    buf_close(&out);
}

static void check_configuration(const uint8_t *bytes, size_t len)
{
    struct engine_configuration c, part;
    struct buf out;

    if (engine_configuration_decode(bytes, len, &c) != 0)
        return;
    assert(engine_configuration_valid(&c));
    assert(engine_configuration_voters(&c) >= 1);
    buf_init(&out, len);
    engine_configuration_encode(&c, &out);
    assert(!out.failed);
    assert(out.len == len);
    assert(memcmp(out.bytes, bytes, len) == 0);
    buf_close(&out);
    for (size_t n = 0; n < len && len <= PREFIXES_MAX; n++)
        assert(engine_configuration_decode(bytes, n, &part) != 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct wire_message *m = malloc(sizeof *m);

    assert(m != NULL);
    check_message(bytes, len, m);
    check_configuration(bytes, len);
    free(m);
    return 0;
}
