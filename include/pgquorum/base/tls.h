#ifndef PGQUORUM_TLS_H
#define PGQUORUM_TLS_H

#include "pgquorum/base/refusal.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* TLS without sockets: ciphertext from the network goes in, ciphertext for the network comes out,
 * never blocking. Used by the peer channel, the REST server and the command line's HTTPS client.
 *
 * A context is shared by many streams and counts its users: it may be freed (or replaced on reload)
 * while streams still use it. Making one reads files and, for a secret, burns about 30 ms: at start
 * or on the thread pool. */

struct tls_context;

struct tls_files {
    const char *certfile;         /* PEM, the leaf first; NULL: none */
    const char *keyfile;          /* NULL: in certfile */
    const char *keyfile_password; /* NULL: none; it is never asked for */
    const char *cafile;           /* NULL: none */
};

enum tls_verify { TLS_VERIFY_NONE = 0, TLS_VERIFY_OPTIONAL = 1, TLS_VERIFY_REQUIRED = 2 };

/* All of these: 0 and *ret_context, or ERR_NOMEM, ERR_INVALID with words that name the file. */

/* Peers by shared secret: TLS 1.3 external PSK, no certificates. Key: PBKDF2-SHA256 of the
 * password, salted with the scope. */
int tls_peer_psk_new(const char *password, const char *scope, struct tls_context **ret_context,
                     char *errmsg);
/* A second secret that other nodes may connect with. This node connects with the first. */
int tls_peer_psk_accept(struct tls_context *context, const char *password, const char *scope, char *errmsg);
/* A guest connects to the port of such peers with a key of its own: a join token's. Its ID is sent in the clear. */
enum { TLS_GUEST_KEY_LEN = 32 };
int tls_guest_new(uint64_t id, const uint8_t key[TLS_GUEST_KEY_LEN], struct tls_context **ret_context, char *errmsg);
/* Peers by certificates of any CA in cafile, verified both ways. All of certfile and cafile are needed. */
int tls_peer_mutual_new(const struct tls_files *files, struct tls_context **ret_context,
                        char *errmsg);
/* HTTPS server: TLS 1.2 and newer. ciphers: OpenSSL list for TLS 1.2 or NULL. verify needs cafile.
 */
int tls_server_new(const struct tls_files *files, enum tls_verify verify, const char *ciphers,
                   struct tls_context **ret_context, char *errmsg);
/* HTTPS client. insecure: the server's certificate is not verified. cafile NULL: the system's. */
int tls_client_new(const struct tls_files *files, bool insecure, struct tls_context **ret_context,
                   char *errmsg);
void tls_context_free(struct tls_context *context); /* NULL is accepted */

/* Unix times, each the earliest among a file's certificates; 0: none could be read. */
struct tls_expiry {
    int64_t end_s;
    int64_t warn_s; /* from then on its renewal is late */
};

struct tls_file_facts {
    struct tls_expiry expiry;
    uint32_t checksum; /* of its certificates */
};
struct tls_file_facts tls_file_read(const char *path); /* blocking */

struct tls_context_facts { /* as of its creation; of peers and servers only */
    struct tls_file_facts certificate, ca;
    uint32_t checksum; /* of all its secrets and certificates */
    char name[256];    /* common name of the certificate */
};
struct tls_context_facts tls_context_facts(const struct tls_context *context); /* NULL: all zero */

struct tls;

/* A stream. server_name: for a client of tls_client_new the host name or address to verify and to
 * announce; NULL otherwise. NULL when out of memory. A client has its first bytes to send at once.
 */
struct tls *tls_new(struct tls_context *context, bool server, const char *server_name);
void tls_free(struct tls *tls); /* NULL is accepted */

/* Lets a server stream of tls_peer_psk_new also accept guests. find returns the key for an ID, or NULL. */
typedef const uint8_t *tls_guest_find(void *ctx, uint64_t id);
void tls_allow_guests(struct tls *tls, tls_guest_find *find, void *ctx);
/* What such a stream tells a client with another secret. */
void tls_set_refusal(struct tls *tls, enum secret_refusal refusal);
/* Whether the client has named a guest's key. It is then no peer, whatever else it has offered. */
bool tls_is_guest(const struct tls *tls, uint64_t *ret_id);

/* Take ciphertext from the network and go on with the handshake. ERR_AUTH (the other end is not who
 * it must be), ERR_MALFORMED (not TLS, or damaged), ERR_NOMEM; words in tls_errmsg. After an error
 * there may still be an alert to send: tls_pending. */
int tls_feed(struct tls *tls, const void *bytes, size_t len);
/* Handshake finished on this side. */
bool tls_established(const struct tls *tls);
/* Decrypted bytes, at most max. *ret_len 0: nothing for now. Errors as tls_feed; ERR_CONN: the
 * other end has closed orderly. Call until *ret_len is 0 after each tls_feed. */
int tls_read(struct tls *tls, void *bytes, size_t max, size_t *ret_len);
/* Encrypt; only when established. Everything is taken. */
int tls_write(struct tls *tls, const void *bytes, size_t len);
/* Announce the orderly end (close_notify becomes pending). */
void tls_shutdown(struct tls *tls);

/* Ciphertext to send: borrowed until the next call, and how many bytes of it were sent. */
size_t tls_pending(const struct tls *tls, const void **ret_bytes);
void tls_sent(struct tls *tls, size_t len);

/* The other end showed a certificate that was verified; its common name, "" without one. */
bool tls_peer_verified(const struct tls *tls);
const char *tls_peer_name(const struct tls *tls);
const char *tls_errmsg(const struct tls *tls);
enum net_end tls_end(const struct tls *tls); /* what that error means for a peer; NET_LOST if it is no refusal */

#endif
