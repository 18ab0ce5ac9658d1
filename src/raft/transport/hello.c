#include "hello.h"

#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"

#include <arpa/inet.h>
#include <assert.h>
#include <ctype.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- hello and verdict ----
 *
 * hello: magic 8, version u32, flags u32, cluster id 16, generation u64, id u64, incarnation u64,
 * list digest 16, name NAME_LEN, address ADDR_LEN, life u64, turn u64, command format u32, scope digest u64,
 * the claim (as in claim_encode), zeroes up to HELLO_SIZE. Texts are padded with zeroes and end with
 * one. verdict: magic 4, verdict u8, diverged u8, zeroes. All numbers little-endian. No release checks the zeroes. */

static const char hello_magic[8] = {'p', 'g', 'q', 'u', 'o', 'r', 'u', 'm'};
static const char verdict_magic[4] = {'p', 'g', 'q', 'v'};

/* Do not reuse 4, 8 and 64: the previous release always sets them. */
enum { FLAG_FRESH = 1, FLAG_JOINED = 2, FLAG_ESTABLISHED = 16, FLAG_NEW_NONVOTER = 32 };
enum { CLAIM_VOTES = 1, CLAIM_MAJORITY = 2, CLAIM_PRIMARY = 4, CLAIM_AWAY = 8 };
enum { VERDICT_DIVERGED_AT = sizeof verdict_magic + 1 };

void claim_encode(const struct claim *c, struct buf *out)
{
    buf_u64(out, c->committed.index);
    buf_u64(out, c->committed.digest);
    buf_u64(out, c->committed.proposer);
    buf_u64(out, c->committed.proposed_index);
    buf_u64(out, c->committed.configuration_index);
    buf_u64(out, c->committed.voters);
    buf_u64(out, c->committed.voters_index);
    buf_u32(out, c->committed.inherited_timeline);
    buf_u64(out, c->committed.records_index);
    buf_u8(out, (uint8_t)((c->committed.votes ? CLAIM_VOTES : 0) | (c->majority ? CLAIM_MAJORITY : 0) |
                          (c->primary ? CLAIM_PRIMARY : 0) | (c->committed.away ? CLAIM_AWAY : 0)));
}

void claim_decode(struct reader *r, struct claim *c)
{
    uint8_t flags;

    c->committed.index = reader_u64(r);
    c->committed.digest = reader_u64(r);
    c->committed.proposer = reader_u64(r);
    c->committed.proposed_index = reader_u64(r);
    c->committed.configuration_index = reader_u64(r);
    c->committed.voters = reader_u64(r);
    c->committed.voters_index = reader_u64(r);
    c->committed.inherited_timeline = reader_u32(r);
    c->committed.records_index = reader_u64(r);
    flags = reader_u8(r);
    c->committed.votes = (flags & CLAIM_VOTES) != 0;
    c->committed.away = (flags & CLAIM_AWAY) != 0;
    c->majority = (flags & CLAIM_MAJORITY) != 0;
    c->primary = (flags & CLAIM_PRIMARY) != 0;
}

static void put_text(struct buf *out, const char *text, size_t size)
{
    size_t len = strlen(text);

    assert(len < size);
    buf_append(out, text, len);
    while (len++ < size)
        buf_u8(out, 0);
}

void hello_encode(const struct hello *h, uint8_t ret[HELLO_SIZE])
{
    struct buf out;

    buf_init(&out, HELLO_SIZE);
    buf_append(&out, hello_magic, sizeof hello_magic);
    buf_u32(&out, h->version);
    buf_u32(&out, (h->fresh ? FLAG_FRESH : 0u) | (h->joined ? FLAG_JOINED : 0u) |
                      (h->established ? FLAG_ESTABLISHED : 0u) | (h->new_nonvoter ? FLAG_NEW_NONVOTER : 0u));
    buf_append(&out, h->cluster_id, sizeof h->cluster_id);
    buf_u64(&out, h->generation);
    buf_u64(&out, h->id);
    buf_u64(&out, h->incarnation);
    buf_append(&out, h->list_digest, sizeof h->list_digest);
    put_text(&out, h->name, NAME_LEN);
    put_text(&out, h->address, ADDR_LEN);
    buf_u64(&out, h->life);
    buf_u64(&out, h->turn);
    buf_u32(&out, h->format_max);
    buf_u64(&out, h->scope_digest);
    claim_encode(&h->claim, &out);
    memset(ret, 0, HELLO_SIZE);
    if (!out.failed) /* out of memory: zeroes, which the other end takes for garbage */
        memcpy(ret, out.bytes, out.len);
    buf_close(&out);
}

static int get_text(struct reader *r, char *ret, size_t size)
{
    const uint8_t *bytes = reader_bytes(r, size);

    if (bytes == NULL || memchr(bytes, 0, size) == NULL)
        return ERR_MALFORMED;
    memcpy(ret, bytes, size);
    for (const char *c = ret; *c != 0; c++) {
        if (iscntrl((unsigned char)*c)) /* goes into logs */
            return ERR_MALFORMED;
    }
    return 0;
}

bool hello_plausible(const uint8_t *bytes, size_t len)
{
    return memcmp(bytes, hello_magic, len < sizeof hello_magic ? len : sizeof hello_magic) == 0;
}

int hello_decode(const uint8_t bytes[HELLO_SIZE], struct hello *ret)
{
    struct hello h = {0};
    const uint8_t *at;
    struct reader r;
    uint32_t flags;

    reader_init(&r, bytes, HELLO_SIZE);
    at = reader_bytes(&r, sizeof hello_magic);
    if (at == NULL || memcmp(at, hello_magic, sizeof hello_magic) != 0)
        return ERR_MALFORMED;
    h.version = reader_u32(&r);
    if (h.version != HELLO_VERSION) {
        *ret = h;
        return 0;
    }
    flags = reader_u32(&r);
    h.fresh = (flags & FLAG_FRESH) != 0;
    h.joined = (flags & FLAG_JOINED) != 0;
    h.established = (flags & FLAG_ESTABLISHED) != 0;
    h.new_nonvoter = (flags & FLAG_NEW_NONVOTER) != 0;
    at = reader_bytes(&r, sizeof h.cluster_id);
    assert(at != NULL);
    memcpy(h.cluster_id, at, sizeof h.cluster_id);
    h.generation = reader_u64(&r);
    h.id = reader_u64(&r);
    h.incarnation = reader_u64(&r);
    at = reader_bytes(&r, sizeof h.list_digest);
    assert(at != NULL);
    memcpy(h.list_digest, at, sizeof h.list_digest);
    if (get_text(&r, h.name, NAME_LEN) != 0 || get_text(&r, h.address, ADDR_LEN) != 0)
        return ERR_MALFORMED;
    h.life = reader_u64(&r);
    h.turn = reader_u64(&r);
    h.format_max = reader_u32(&r);
    h.scope_digest = reader_u64(&r);
    claim_decode(&r, &h.claim);
    if (h.name[0] == 0 || h.incarnation == 0 || h.id >> 63 != 0)
        return ERR_MALFORMED;
    *ret = h;
    return 0;
}

void verdict_encode(enum hello_verdict v, uint8_t ret[VERDICT_SIZE])
{
    memset(ret, 0, VERDICT_SIZE);
    memcpy(ret, verdict_magic, sizeof verdict_magic);
    ret[sizeof verdict_magic] = (uint8_t)v;
}

int verdict_decode(const uint8_t bytes[VERDICT_SIZE], enum hello_verdict *ret)
{
    if (memcmp(bytes, verdict_magic, sizeof verdict_magic) != 0 || bytes[sizeof verdict_magic] == 0)
        return ERR_MALFORMED;
    *ret = (enum hello_verdict)bytes[sizeof verdict_magic];
    return 0;
}

void verdict_mark_diverged(uint8_t bytes[VERDICT_SIZE])
{
    bytes[VERDICT_DIVERGED_AT] = 1;
}

bool verdict_says_diverged(const uint8_t bytes[VERDICT_SIZE])
{
    return bytes[VERDICT_DIVERGED_AT] == 1;
}

bool hello_verdict_routine(enum hello_verdict v, bool joined)
{
    return v == HELLO_REFUSED_UNSEEN || v == HELLO_REFUSED_RECALLED || (v == HELLO_REFUSED_UNKNOWN && !joined);
}

const char *hello_verdict_text(enum hello_verdict v)
{
    switch (v) {
    case HELLO_OK:
        return "accepted";
    case HELLO_REFUSED_VERSION:
        return "the versions of pgquorum are incompatible: upgrade the node with the older one";
    case HELLO_REFUSED_CLUSTER:
        return "the nodes belong to different clusters";
    case HELLO_REFUSED_GENERATION:
        return "the cluster was recovered without it: to rejoin the node, stop pgquorum there, "
               "run 'pgquorum raft reseed' and start it";
    case HELLO_REFUSED_RECALLED:
        return "another member has taken over: the node rejoins automatically";
    case HELLO_REFUSED_LIST:
        return "the new nodes have different lists of nodes (raft.self_addr, raft.partner_addrs)";
    case HELLO_REFUSED_DUPLICATE:
        return "there is already a node of that name running";
    case HELLO_REFUSED_INCARNATION:
        return "the cluster knows this node with another Raft directory: it must join again";
    case HELLO_REFUSED_UNKNOWN:
        return "the node is not a member of the cluster and must join first";
    case HELLO_REFUSED_NAME:
        return "the name in the certificate is not the name of the node";
    case HELLO_REFUSED_UNSEEN:
        return "the node is new and was not seen here at bootstrap: it connects to a member that saw it, or else joins "
               "as a new member";
    case HELLO_REFUSED_REMOVED:
        return "the node was removed from the cluster, or replaced by a node of the same name; to rejoin it, stop it, "
               "empty its raft.data_dir and start it";
    case HELLO_REFUSED_COPY:
        return "a node with the same Raft directory is already running: this node is a copy; stop it, empty its "
               "raft.data_dir, give it a name and an address of its own, and start it";
    case HELLO_REFUSED_PASSED:
        return "it was restored from a snapshot, or another copy of its Raft directory was started: keep "
               "any other copy off; to rejoin this node, stop it, run 'pgquorum raft reseed', start it";
    case HELLO_REFUSED_DIVERGED:
        return "the two Raft logs have different committed entries";
    case HELLO_REFUSED_APART:
        return "the cluster was recovered separately on both nodes: these are two clusters now. Decide whose data stays; on "
               "the other one stop pgquorum, run 'pgquorum raft reseed', start it: its later writes are lost";
    }
    return "refused for a reason that this version does not know";
}

/* ---- identity of the first list ---- */

static void sha256(const void *bytes, size_t len, uint8_t ret[EVP_MAX_MD_SIZE])
{
    unsigned ret_len = 0;
    int rv = EVP_Digest(bytes, len, ret, &ret_len, EVP_sha256(), NULL);

    assert(rv == 1);
    assert(ret_len == 32);
}

static bool host_valid(const char *host)
{
    if (host[0] == 0 || host[0] == '-')
        return false;
    for (; *host != 0; host++) {
        if (!isalnum((unsigned char)*host) && *host != '-' && *host != '.' && *host != '_')
            return false;
    }
    return true;
}

int peers_canonical_address(const char *address, char ret[ADDR_LEN])
{
    char host[ADDR_LEN], text[INET6_ADDRSTRLEN];
    uint8_t numeric[sizeof(struct in6_addr)];
    unsigned port;
    int len;

    if (address_split(address, host, &port) != 0 || port == 0)
        return ERR_INVALID;
    if (inet_pton(AF_INET6, host, numeric) == 1) {
        inet_ntop(AF_INET6, numeric, text, sizeof text);
        len = snprintf(ret, ADDR_LEN, "[%s]:%u", text, port);
        return len < ADDR_LEN ? 0 : ERR_INVALID;
    }
    for (char *c = host; *c != 0; c++)
        *c = (char)tolower((unsigned char)*c);
    if (!host_valid(host) || strlen(host) + sizeof ":65535" > ADDR_LEN)
        return ERR_INVALID;
    snprintf(ret, ADDR_LEN, "%.*s:%u", (int)(ADDR_LEN - sizeof ":65535"), host, port);
    return 0;
}

static uint64_t digest_of(const char *scope, const char *address)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    buf_auto text = {.max = 4096};
    uint64_t id = 0;

    buf_str(&text, scope);
    buf_str(&text, address);
    assert(!text.failed);
    sha256(text.bytes, text.len, digest);
    for (unsigned i = 0; i < 8; i++)
        id = id << 8 | digest[i];
    return (id & (UINT64_MAX >> 1)) | PEER_FIRST_LIST;
}

uint64_t peers_first_id(const char *scope, const char *self_addr)
{
    char address[ADDR_LEN];

    return peers_canonical_address(self_addr, address) == 0 ? digest_of(scope, address) : 0;
}

uint64_t hello_scope_digest(const char *scope)
{
    return digest_of(scope, "");
}

static int compare_address(const void *a, const void *b)
{
    return strcmp(a, b);
}

void peers_cluster_id(const char *namespace_, const char *scope, const char *const *addrs,
                      unsigned n, uint8_t ret[16])
{
    char sorted[MEMBERS_MAX][ADDR_LEN];
    uint8_t digest[EVP_MAX_MD_SIZE];
    buf_auto text = {.max = (size_t)2 * MEMBERS_MAX * ADDR_LEN};

    assert(n <= MEMBERS_MAX);
    for (unsigned i = 0; i < n; i++) {
        if (peers_canonical_address(addrs[i], sorted[i]) != 0)
            snprintf(sorted[i], ADDR_LEN, "%s", addrs[i]);
    }
    qsort(sorted, n, ADDR_LEN, compare_address);
    buf_str(&text, namespace_);
    buf_str(&text, scope);
    buf_u32(&text, n);
    for (unsigned i = 0; i < n; i++)
        buf_str(&text, sorted[i]);
    assert(!text.failed);
    sha256(text.bytes, text.len, digest);
    memcpy(ret, digest, 16);
}
