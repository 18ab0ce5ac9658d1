#ifndef PGQUORUM_PEER_H
#define PGQUORUM_PEER_H

#include "pgquorum/raft/dispute.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/ports.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/raft/storage.h"

#include <string.h>

/* The peer channel: one authenticated connection per pair of nodes, hello, frames in classes, heartbeat
 * and redial (design section 5). Sans-I/O above port_net; the same in production and simulation.
 *
 * Who dials: of two nodes the one with the lower id; the other one too when they have been apart for 2 s: the
 * first may not know it (yet, or any more), or not its new address. A node that is not in the membership yet (joining) dials
 * everybody. After 400 ms of silence the dialler opens a second connection beside the first; the
 * first finished hello wins and what the old one still buffers is dropped (C5). The acceptor closes a
 * connection that has been silent for 1500 ms, or longer with a long ttl.
 *
 * Hello (fixed size, both ways, right after TLS): magic, protocol version, cluster id, generation, node
 * id, incarnation, flags, name, address, digest of the first list. It is answered by a verdict; nothing
 * else is parsed before. A fresh node (empty Raft directory) says so. */

enum {
    /* What goes out regularly (ping, renewal, status) goes so much earlier when this process is awake anyway, and so
     * much later in the hope for that: the Raft leader's heartbeat wakes all nodes each 200 ms. One moment of work for
     * all of it is most of what an idle node saves. */
    PEERS_EARLY_MS = 20,
    PEERS_LATE_MS = 30,
    PEER_IP_LEN = 46,
};

enum frame_kind { /* on the wire: never renumber */
    FRAME_PING = 1,    /* keeps the line alive when nothing else is sent for about 200 ms */
    FRAME_RAFT = 2,
    FRAME_RENEW = 3,   /* lease_renew, then the holder's status */
    FRAME_PROMISE = 4,
    FRAME_ASK = 5,     /* taker's questions and answers */
    FRAME_ANSWER = 6,
    FRAME_STATUS = 7,  /* member_status */
    FRAME_PROPOSE = 8, /* forwarded proposal to the Raft leader */
    FRAME_OUTCOME = 9,
    FRAME_JOIN = 10,     /* a node without an id asks a member to take it in */
    FRAME_ADMITTED = 11, /* its id, or why not */
    FRAME_RELAY = 12,    /* an API request or its answer */
    FRAME_COMMITTED = 13, /* a newer claim than the hello had */
    FRAME_KINDS
};
enum frame_class { CLASS_URGENT = 0, CLASS_NORMAL = 1, CLASS_BULK = 2, CLASS_NR };

enum hello_verdict { /* on the wire: never renumber */
    HELLO_OK = 1,
    HELLO_REFUSED_VERSION = 2,
    HELLO_REFUSED_CLUSTER = 3,     /* another cluster id */
    HELLO_REFUSED_GENERATION = 4,  /* an older generation of this cluster */
    HELLO_REFUSED_LIST = 5,        /* fresh node with another first list */
    HELLO_REFUSED_DUPLICATE = 6,   /* live node of that name, other incarnation */
    HELLO_REFUSED_INCARNATION = 7, /* this id is known under another incarnation: join instead */
    HELLO_REFUSED_UNKNOWN = 8,     /* not a member */
    HELLO_REFUSED_NAME = 9,        /* certificate's name is not the node's */
    HELLO_REFUSED_UNSEEN = 10,     /* fresh, and the refuser has not seen it at the first formation */
    HELLO_REFUSED_REMOVED = 11,    /* was a member, and is none any more */
    HELLO_REFUSED_COPY = 12,       /* a node of this very Raft directory is running */
    HELLO_REFUSED_PASSED = 13,     /* one has run since this directory was last used */
    HELLO_REFUSED_APART = 14,      /* both clusters were recovered from the same one, without each other */
    HELLO_REFUSED_RECALLED = 15,   /* an older generation, of a node that is still a member after a takeover */
    HELLO_REFUSED_DIVERGED = 16,   /* other committed entries; only to a node whose hello shows them */
};
/* The refusal is a normal step of a bootstrap or join. `joined`: the refused node has been a member. */
bool hello_verdict_routine(enum hello_verdict v, bool joined);
const char *hello_verdict_text(enum hello_verdict v);

/* A node that has no id yet (it is joining) says 0 in its hello. The nodes that accept it name it by this
 * bit and its incarnation for as long as it stays connected: peers_send and the frame hook use that. */
#define PEER_GUEST (UINT64_C(1) << 63)
/* Set in the ids of the first list. Every later id is the index of the node's ADMIT in the log. */
#define PEER_FIRST_LIST (UINT64_C(1) << 62)

struct peer_info { /* one known peer */
    uint64_t id;           /* 0 while unknown; PEER_GUEST | incarnation: a node without one */
    char address[ADDR_LEN];
    char name[NAME_LEN];   /* "" until a hello was seen */
    char says_at[ADDR_LEN]; /* its own address by its last hello; "" once that was recorded (peers_recorded) */
    char ip[PEER_IP_LEN];  /* if it goes by a name: where it was at its last connection; "" unknown */
    uint64_t incarnation;  /* of the last accepted hello, 0 none */
    uint32_t format_max;   /* newest command format that it knows, by that hello */
    bool connected;        /* hello finished both ways */
    uint64_t connections;  /* so far; each new one drops the frames that were queued */
    bool fresh;            /* said so in its last hello */
    bool joined;           /* said in its last hello that it belongs to the cluster below */
    uint8_t cluster_id[16];
    uint64_t generation;
    uint64_t heard_ms;     /* last frame, 0 never */
    enum hello_verdict refused; /* last verdict received from or given to it, HELLO_OK none */
    char refusal[REASON_LEN];   /* why it is not connected: that verdict, or what the network said */
    enum text_code refusal_code;
    bool too_old; /* that refusal is for its release, which cannot share a cluster with this one (release.h) */
    struct commit_point committed; /* by its last hello, if that was accepted */
    struct dispute dispute;
};

/* It answers, but one of the two nodes refuses the other's hello, secret or certificate. */
static inline bool peer_is_refused(const struct peer_info *info)
{
    return !info->connected && info->refusal_code != CODE_NONE;
}

enum peer_scope { SCOPE_UNSTATED, SCOPE_SAME, SCOPE_OTHER };

struct peer_greeting { /* the hello of another node, whether it is accepted or not */
    const char *name, *address;
    enum peer_scope scope;
    bool calls;        /* it has dialled this node */
    bool certified;    /* it has shown a certificate for its name */
    bool established;  /* its cluster has or had several members, or was recovered */
    bool new_nonvoter; /* it takes no part in a bootstrap, and its data directory names no members */
};

struct peers_hooks {
    void *ctx;
    void (*frame)(void *ctx, uint64_t from, enum frame_kind kind, const void *bytes, size_t len);
    void (*changed)(void *ctx); /* connected, lost, fresh seen, refused */
    /* Does the replicated state know this (id, name, incarnation)? id 0: a node that wants to join.
     * Without this hook the peers of the set are accepted and no others. A node that is not in the set
     * but is accepted here is a guest: in the list until its connection ends. Returns the verdict for a hello that
     * passed the checks the channel makes itself. `founder`: a first-list node of a formed cluster that
     * says "fresh" may pass when its incarnation was seen at formation. */
    enum hello_verdict (*judge)(void *ctx, uint64_t id, const char *name, uint64_t incarnation, uint64_t turn,
                                bool fresh, const char *cert_name);
    /* Is this node of an older generation a member of ours? May be NULL. */
    bool (*recalls)(void *ctx, uint64_t id, uint64_t incarnation);
    /* We were refused: DUPLICATE (exit 1, by->refusal is the line to say), CLUSTER, ... Called at each
     * attempt; `by` is valid during the call only. */
    void (*refused)(void *ctx, const struct peer_info *by, enum hello_verdict v);
    /* Before a hello is judged; may be NULL. It must not call a function of this header. */
    void (*greeted)(void *ctx, const struct peer_greeting *g);
    /* Fills the zeroed claim of a hello that is about to be sent. This and the next may be NULL. */
    void (*claim)(void *ctx, struct claim *ret);
    /* Has a node of our cluster and generation committed other entries than we have? */
    bool (*differs)(void *ctx, const struct commit_point *other);
};

struct peers_config {
    const struct port_clock *clock;
    const struct port_net *net;
    const struct identity *identity; /* borrowed; peers_identity_changed() after a change. A node of
                                        the first list has its id from the beginning (peers_first_id),
                                        before `joined`; id 0: it wants to join */
    uint8_t list_digest[16];         /* of the sorted first list of the file: as peers_cluster_id */
    struct log *log;
};

struct peers;
int peers_new(const struct peers_config *cfg, const struct peers_hooks *hooks, struct peers **ret);
void peers_free(struct peers *p); /* never from inside a hook; the port stays open, nobody listens */
/* The set to talk to (self left out): id (0: unknown, learned from the hello), address, perhaps name.
 * Known ones are kept with their connections, others are closed; guests stay. ERR_INVALID: more than
 * MEMBERS_MAX; ERR_NOMEM. */
int peers_set(struct peers *p, const struct peer_info *list, unsigned n);
/* Other addresses (at most VOTERS_MAX) where members of the set may answer: tried while one of them is missing, and now
 * and then all the same, for there may be somebody with whom the cluster was recovered without this node. */
void peers_seeds(struct peers *p, const char *const *addresses, unsigned n);
/* All of them at once that are not in the set: for a node that has just started and must not miss anybody. */
void peers_seeds_all(struct peers *p);
bool peers_seeds_asked(const struct peers *p); /* whoever answers there has told who he is */
/* What the hello says of us has changed (id, cluster, generation, fresh; a node starts as fresh when its
 * identity is not `joined`): every connection is made anew. Nothing happens when it has not. */
void peers_identity_changed(struct peers *p, uint64_t generation, bool fresh);
/* The turn of our Raft directory (storage_write_turn) and our address, for new connections: those that are there stay. */
void peers_turn(struct peers *p, uint64_t turn);
/* What new connections say of this node, as in peer_greeting. */
void peers_describe(struct peers *p, bool established, bool new_nonvoter);
/* The log has commands of this format: nodes that do not know it are disconnected and refused from now on. */
void peers_require_format(struct peers *p, uint32_t format);
/* The address that this node gives is in its record: what its old connection says is no news any more. */
void peers_recorded(struct peers *p, uint64_t id);
/* Who belongs to the cluster has changed: guests with an id are judged anew, and those who are refused now lose their
 * connection. They hear why when they come again. */
void peers_judge_guests(struct peers *p);
/* Whoever knows the Raft secret can call under any name. True if this node has made the current connection itself, to
 * that peer's address in the set; if not, it begins to replace the connection with such a one. */
bool peers_call_back(struct peers *p, uint64_t id);
/* Compares the logs on the connections that stand. Call it whenever the node runs; it needs no timer of its own. */
void peers_compare(struct peers *p);
/* Lets a connection be silent, and a handshake take, half of the ttl: at most 10 s, and at least 1.5 and 2 s. This
 * costs no safety, since a lease rests on the times of renewals and promises, never on the state of a connection. */
void peers_follow_ttl(struct peers *p, uint32_t ttl_ms);
/* Ends the connections that were opened until since_ms. A member's gets a handshake's time to be replaced first, so
 * that it sees no gap. Repeat the call until it returns true: none is left. */
bool peers_renew(struct peers *p, uint64_t since_ms);
uint64_t peers_due_ms(struct peers *p);
void peers_run(struct peers *p);
/* Queue a frame. FRAME_RENEW: at most one unsent per peer, newest replaces older; it is sent once more
 * when the connection is replaced within 500 ms. Everything else that was queued is lost with the
 * connection. Frames of one class arrive in order; of several classes they may overtake each other.
 * ERR_CONN when not connected, ERR_BUSY when the queue of that class is full, ERR_TOOBIG above
 * FRAME_LEN_MAX. */
int peers_send(struct peers *p, uint64_t to, enum frame_kind kind, enum frame_class cls,
               const void *bytes, size_t len);
/* Borrowed, until the next call that is not const (guests come and go). */
unsigned peers_list(const struct peers *p, const struct peer_info **ret);
const struct peer_info *peers_find(const struct peers *p, uint64_t id);
/* The last node outside the set whose hello was refused, while it keeps calling; NULL none. */
const struct peer_info *peers_stranger(const struct peers *p);

/* Identity of the first list. Canonical form of an address: lower case, explicit port, IPv6 in brackets
 * and in its shortest form; ERR_INVALID for anything that cannot be dialled. peers_first_id: 0 for an
 * invalid address. */
uint64_t peers_first_id(const char *scope, const char *self_addr);
void peers_cluster_id(const char *namespace_, const char *scope, const char *const *addrs, unsigned n,
                      uint8_t ret[16]);
int peers_canonical_address(const char *address, char ret[ADDR_LEN]);

#endif
