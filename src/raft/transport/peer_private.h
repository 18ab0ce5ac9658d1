#ifndef PGQUORUM_RAFT_PEER_PRIVATE_H
#define PGQUORUM_RAFT_PEER_PRIVATE_H

#include "frame.h"
#include "hello.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/base/rate.h"

/* The peer channel's inside: peer.c (the list, time, dialling), peer_link.c (one connection: hello,
 * verdict, frames, replacement), peer_send.c (queues, pings), peer_seeds.c and peer_addresses.c (members that have
 * moved), peer_committed.c (logs that diverge on a connection).
 *
 * Hooks may call any function of peer.h but peers_free. So a link or a peer that ends is only
 * marked, and is freed when the outermost call returns (peers_leave). */

enum {
    PEERS_MAX = MEMBERS_MAX + 16, /* the set, and guests */
    PENDING_MAX = 64,             /* inbound links that have not said who they are */
    DIALS_MAX = 3,
    PING_MS = 180, /* and PEERS_LATE_MS: just above the Raft leader's heartbeat, which makes it needless */
    SILENT_DIAL_MS = 400,
    FRESH_DIAL_MS = 2000,
    ASK_DIAL_MS = 5000, /* between dials of one that does not know us, or whose part it is to dial */
    REDIAL_MS = 300,
    SILENCE_MIN_MS = 1500, /* the limits of peers_follow_ttl() */
    SILENCE_MAX_MS = 10000,
    LIVE_MS = 2000, /* duplicate names: a frame within this time */
    HANDSHAKE_MIN_MS = 2000,
    REFUSED_MS = 100,  /* a refused link waits so long for the other one's verdict */
    REFUSING_MS = 500, /* and so long until ours has left */
    BACKOFF_MIN_MS = 100,
    BACKOFF_MAX_MS = 1000,
    STALLED_MS = 5000, /* no back-off so long after silence: a lease may hang on the next attempt */
    REFUSAL_KEPT_MS = 3 * ASK_DIAL_MS, /* a refusal that is not repeated is reported for so long */
    STABLE_MS = 1000,  /* a connection that lasted as long resets the back-off */
    RENEW_KEEP_MS = 500,
    STALL_MS = 500, /* this process did not run for so long: do not blame the peers ... */
    GRACE_MS = 200, /* ... until what waits in the sockets was read */
    LOG_MS = 10000,
    URGENT_QUEUE_MAX = 1 << 20,
    QUEUE_MAX = 16 << 20,
    PORT_QUEUE_MAX = 32 << 10, /* what may wait in the port, where nothing can overtake it */
    BULK_BURST = 4,            /* fragments per turn, so that a snapshot does not hold the loop */
};

enum link_state { LINK_DIALING, LINK_HELLO, LINK_VERDICT, LINK_UP, LINK_REFUSING, LINK_DEAD };

struct link {
    struct link *next;
    struct peers *peers;
    struct peer *peer; /* NULL: inbound and not identified, or dialled at a seed */
    struct net_conn *conn;
    struct net_user user;
    enum link_state state;
    bool inbound, heard_hello;
    uint64_t called_id; /* of the peer whose address in the set was dialled; 0: inbound, or a seed */
    bool deaf;         /* the other end says that it does not hear us */
    bool told_deaf;    /* we said so */
    bool ip_known;     /* it has confirmed peer_info.ip */
    uint64_t ping_ms;  /* last ping */
    uint64_t since_ms; /* opened (DIALING: dialled; REFUSING: refused) */
    uint64_t heard_ms;
    size_t fixed_len; /* of a hello or verdict that is arriving */
    uint8_t fixed[HELLO_SIZE];
    struct hello hello; /* theirs */
    struct hello shown; /* ours, as it was sent */
    enum hello_verdict verdict; /* ours */
    bool heard_verdict;
    bool diverged; /* by either verdict */
    char cert_name[NAME_LEN];
    struct frame_reader reader;
};

struct peer {
    unsigned index; /* into infos */
    bool removed, listed;
    bool id_given; /* by the set; otherwise learned */
    bool call_back; /* dial, although the current link works */
    bool crossed;  /* beside the current link there is one that goes first, and is not up yet */
    bool gone;     /* the other end closed the last connection: it is not alive under that name */
    bool mistook_us; /* its last refusal called this node a copy, but may have been about our former connection */
    struct peer *next_removed;
    struct link *current;
    uint64_t added_ms;
    uint64_t lost_ms; /* the last connection ended */
    uint64_t refused_ms; /* the last refusal, by either side */
    uint64_t dialled_ms, backoff_ms, up_ms, sent_ms;
    uint64_t stalled_ms; /* when the last connection was lost by silence, else 0 */
    struct frame_queue queues[CLASS_NR];
    uint8_t *renew; /* newest RENEW */
    size_t renew_len;
    uint64_t renew_ms;
    bool renew_unsent;
    bool more; /* bulk goes on in the next turn */
    char passed[PEER_IP_LEN]; /* where another member reaches it, "" none */
    uint64_t passed_ms;
    bool passed_untried, dialled_passed;
};

struct peers {
    struct port_clock clock;
    const struct port_net *net;
    const struct identity *identity;
    struct log *log;
    struct peers_hooks hooks;
    struct net_timeouts timeouts;
    uint8_t list_digest[16];
    uint64_t generation;
    bool fresh, established, new_nonvoter;
    uint64_t life; /* random, of this process */
    uint64_t turn;
    uint32_t format; /* command format that a peer must know, 0 any */
    struct hello own; /* what we say of ourselves */
    uint8_t own_bytes[HELLO_SIZE];
    unsigned n;
    struct peer *peers[PEERS_MAX];
    struct peer_info infos[PEERS_MAX];
    struct peer *removed;
    struct link *links; /* newest first */
    unsigned depth;
    bool due_known;  /* since the last peers_leave: nothing here changes but between enter and leave */
    uint64_t due_ms;
    uint64_t run_ms;   /* last peers_enter from outside */
    uint64_t grace_ms; /* until then nobody counts as silent: this process was stopped */
    uint64_t compare_ms; /* peers_compare() does nothing before */
    struct rate_gate strangers;
    struct peer_info stranger; /* peers_stranger() */
    char seeds[VOTERS_MAX][ADDR_LEN];
    unsigned seeds_nr, seed_turn;
    uint64_t seed_ms; /* the next one is not dialled before */
    uint64_t seed_idle_ms; /* nor before this one while nobody is missing */
};

/* peer.c */
void peers_ping(struct peers *p); /* whoever is to be pinged about now */
uint64_t peers_now_ms(const struct peers *p);
struct peer_info *peers_info(struct peers *p, const struct peer *peer);
void peers_changed(struct peers *p);
void peers_enter(struct peers *p);
void peers_leave(struct peers *p);
struct peer *peers_find_peer(const struct peers *p, uint64_t id); /* NULL: not in the list */
bool peers_same_address(const char *a, const char *b);
struct peer *peer_add(struct peers *p, bool listed); /* NULL: no room */
/* Take a peer out of the list. Its connections end. */
void peer_remove(struct peers *p, struct peer *peer);
/* A guest whose last connection ended is forgotten. NULL is accepted. */
void peer_forget_guest(struct peers *p, struct peer *peer);

/* peer_link.c */
/* Newest first in p->links; conn is set by the caller. NULL: out of memory. */
struct link *link_new(struct peers *p, struct peer *peer, bool inbound);
void link_free(struct link *l);
void link_drop(struct link *l); /* close without telling anybody */
/* A link ends: reason is for log and list; NULL: to connect anew as what this node is now. by_peer: the
 * other end has closed it. */
void link_end(struct link *l, enum net_end end, const char *reason);
void link_accept_cb(void *ctx, struct net_conn *conn, const char *cert_name);
uint64_t link_due_ms(const struct link *l);
void link_run(struct link *l, uint64_t now_ms);

/* Dialled at a seed, and nobody has answered who is missed. */
bool link_is_seed(const struct link *l);
/* Both ends have shown a log, and the two should be the same one. */
bool link_is_comparable(const struct link *l);

/* peer_committed.c */
void link_take_committed(struct link *l, const void *bytes, size_t len);

/* peer_addresses.c */
void peer_pass_addresses(struct peers *p, struct peer *to);
void link_forget_other_ip(struct link *l); /* for a new connection */
void link_take_addresses(struct link *l, const uint8_t *bytes, size_t len);
/* Call it once for each dial. True if that goes to the passed address, which is then in `ret`. */
bool peer_dials_passed(struct peers *p, struct peer *peer, char ret[ADDR_LEN]);

/* peer_seeds.c */
uint64_t peers_seeds_due_ms(const struct peers *p);
void peers_seeds_run(struct peers *p);

/* peer_send.c */
size_t link_queued(const struct link *l); /* bytes waiting in the port */
/* Give the port what it takes without making urgent frames wait there. */
void peer_pump(struct peer *peer);
void peer_clear_queues(struct peer *peer);
/* Only of a connected peer. */
uint64_t peer_ping_due_ms(const struct peers *p, const struct peer *peer);
void peer_ping(struct peers *p, struct peer *peer);
/* peer_committed.c: decides what a caller with another secret is told. */
void peers_set_refusal(struct peers *p, bool has_majority);

#endif
