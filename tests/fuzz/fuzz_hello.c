#include "fuzz.h"

#include "raft/transport/hello.h"

#include <assert.h>

/* The first bytes of a peer connection, told apart by their length: a hello, a verdict, or else an address
 * as it stands in a hello. */

static void check_hello(const uint8_t *bytes)
{
    uint8_t again[HELLO_SIZE];
    struct hello h, back;

    if (hello_decode(bytes, &h) != 0)
        return;
    assert(hello_plausible(bytes, HELLO_SIZE));
    if (h.version != HELLO_VERSION) { /* only the version may be believed */
        assert(h.name[0] == 0);
        assert(h.id == 0);
        return;
    }
    assert(h.name[0] != 0);
    assert((h.id & PEER_GUEST) == 0);
    assert(memchr(h.name, 0, sizeof h.name) != NULL);
    assert(memchr(h.address, 0, sizeof h.address) != NULL);
    hello_encode(&h, again);
    assert(hello_decode(again, &back) == 0);
    assert(back.fresh == h.fresh);
    assert(back.joined == h.joined);
    assert(back.format_max == h.format_max);
    assert(back.id == h.id);
    assert(back.incarnation == h.incarnation);
    assert(back.generation == h.generation);
    assert(memcmp(back.cluster_id, h.cluster_id, sizeof h.cluster_id) == 0);
    assert(memcmp(back.list_digest, h.list_digest, sizeof h.list_digest) == 0);
    assert(strcmp(back.name, h.name) == 0);
    assert(strcmp(back.address, h.address) == 0);
}

static void check_verdict(const uint8_t *bytes)
{
    uint8_t again[VERDICT_SIZE];
    enum hello_verdict v;

    if (verdict_decode(bytes, &v) != 0)
        return;
    assert(hello_verdict_text(v) != NULL);
    verdict_encode(v, again);
    assert(memcmp(again, bytes, 5) == 0);
}

static void check_address(const uint8_t *bytes, size_t len)
{
    char *text = fuzz_text(bytes, len), once[ADDR_LEN], twice[ADDR_LEN];
    uint64_t id = peers_first_id("scope", text);

    if (peers_canonical_address(text, once) == 0) {
        assert(peers_canonical_address(once, twice) == 0);
        assert(strcmp(once, twice) == 0);
        assert(id != 0);
        assert((id & PEER_GUEST) == 0);
        assert(peers_first_id("scope", once) == id);
    } else {
        assert(id == 0);
    }
    free(text);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    if (len > 0)
        (void)hello_plausible(bytes, len < HELLO_SIZE ? len : HELLO_SIZE);
    if (len == HELLO_SIZE)
        check_hello(bytes);
    else if (len == VERDICT_SIZE)
        check_verdict(bytes);
    else
        check_address(bytes, len);
    return 0;
}
