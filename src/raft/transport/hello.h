#ifndef PGQUORUM_RAFT_HELLO_H
#define PGQUORUM_RAFT_HELLO_H

#include "pgquorum/raft/peer.h"

/* The first bytes of a connection, of fixed size: hello both ways, then a verdict both ways. */

enum {
    HELLO_VERSION = 2, /* of the peer protocol: both ends must speak the same */
    HELLO_SIZE = 512,
    VERDICT_SIZE = 8,
};

struct hello {
    uint32_t version;
    bool fresh;  /* empty Raft directory */
    bool joined; /* cluster_id and generation are valid */
    bool established;  /* as in peer_greeting */
    bool new_nonvoter; /* as in peer_greeting */
    uint8_t cluster_id[16];
    uint64_t generation, id, incarnation;
    uint8_t list_digest[16];
    char name[NAME_LEN], address[ADDR_LEN];
    uint64_t life; /* random, of the process */
    uint64_t turn; /* of the Raft directory (storage_write_turn) */
    uint32_t format_max; /* newest command format that it knows */
    uint64_t scope_digest; /* 0 only from a release that is refused */
    struct claim claim;
};

uint64_t hello_scope_digest(const char *scope); /* never 0 */
void claim_encode(const struct claim *c, struct buf *out);
void claim_decode(struct reader *r, struct claim *c);
void hello_encode(const struct hello *h, uint8_t ret[HELLO_SIZE]);
/* May these first len bytes become a hello? */
bool hello_plausible(const uint8_t *bytes, size_t len);
/* ERR_MALFORMED: not ours at all. A hello of another version gives its version only. */
int hello_decode(const uint8_t bytes[HELLO_SIZE], struct hello *ret);
void verdict_encode(enum hello_verdict v, uint8_t ret[VERDICT_SIZE]);
int verdict_decode(const uint8_t bytes[VERDICT_SIZE], enum hello_verdict *ret);
/* Beside any refusal, an encoded verdict can say that the two logs have diverged. */
void verdict_mark_diverged(uint8_t bytes[VERDICT_SIZE]);
bool verdict_says_diverged(const uint8_t bytes[VERDICT_SIZE]);

struct handshake_side {
    const struct hello *hello;
    enum hello_verdict judged; /* by the other side */
};

/* What `self` concludes from a refused handshake, without the time and the text. Pure. */
struct dispute dispute_settle(const struct handshake_side *self, const struct handshake_side *peer, bool diverged);

#endif
