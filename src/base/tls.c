#include "pgquorum/base/tls.h"

#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"

#include <assert.h>
#include <limits.h>
#include <openssl/bio.h>
#include <openssl/bn.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/ssl.h>
#include <openssl/x509.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* OpenSSL reads from and writes to two buffers through a BIO of our own: unlike its memory BIOs
 * they give their memory back when they are empty. */

enum {
    PSK_LEN = 32,
    PSK_ITERATIONS = 100000,
    /* The PSK identity is the same for every secret. So that a server with two can choose, the client names its own in
     * a private extension, which a server with one ignores. */
    PSK_HINT_EXTENSION = 0xFF71,
    PSK_HINT_LEN = 8,
    PSK_TIMEOUT_S = 1 << 30,
    BUFFER_MAX = 32 << 20,
    BUFFER_KEEP = 4 << 10, /* capacity kept while empty */
};

#define PSK_IDENTITY "pgquorum"
#define GUEST_PREFIX "pgquorum-join" /* a guest's identity: this, then its ID as u64 */

enum tls_kind { TLS_PSK, TLS_MUTUAL, TLS_SERVER, TLS_CLIENT };

struct psk {
    SSL_SESSION *session; /* NULL none */
    unsigned char hint[PSK_HINT_LEN];
};

struct tls_context {
    unsigned users;
    enum tls_kind kind;
    SSL_CTX *ctx;
    BIO_METHOD *method;
    struct psk psk, accepted;
    struct buf guest_identity; /* of a guest's own context, else empty */
    struct tls_context_facts facts;
};

struct tls {
    struct tls_context *context;
    SSL *ssl;
    struct buf in, out;
    size_t in_at, out_at; /* consumed so far */
    bool established, failed;
    bool verified;
    bool by_accepted; /* the client has named the second secret */
    enum secret_refusal refusal;
    tls_guest_find *guest_find;
    void *guest_ctx;
    bool guest;
    uint64_t guest_id;
    char peer_name[256];
    char errmsg[ERRMSG_LEN];
    enum net_end end;
};

/* ---- the BIO ---- */

static void buffer_consume(struct buf *b, size_t *at, size_t len)
{
    assert(len <= b->len - *at);
    *at += len;
    if (*at < b->len)
        return;
    *at = 0;
    if (b->cap > BUFFER_KEEP)
        buf_close(b);
    else
        buf_clear(b);
}

static int bio_read(BIO *bio, char *bytes, int len)
{
    struct tls *tls = BIO_get_data(bio);
    size_t n = tls->in.len - tls->in_at;

    BIO_clear_retry_flags(bio);
    if (len <= 0)
        return 0;
    if (n == 0) {
        BIO_set_retry_read(bio);
        return -1;
    }
    if (n > (size_t)len)
        n = (size_t)len;
    memcpy(bytes, tls->in.bytes + tls->in_at, n);
    buffer_consume(&tls->in, &tls->in_at, n);
    return (int)n;
}

static int bio_write(BIO *bio, const char *bytes, int len)
{
    struct tls *tls = BIO_get_data(bio);

    BIO_clear_retry_flags(bio);
    if (len <= 0)
        return 0;
    buf_append(&tls->out, bytes, (size_t)len);
    return tls->out.failed ? -1 : len;
}

static long bio_ctrl(BIO *bio, int cmd, long arg, void *ptr)
{
    (void)bio;
    (void)arg;
    (void)ptr;
    return cmd == BIO_CTRL_FLUSH ? 1 : 0;
}

static BIO_METHOD *bio_method_new(void)
{
    BIO_METHOD *method = BIO_meth_new(BIO_TYPE_SOURCE_SINK, "pgquorum buffers");

    if (method == NULL)
        return NULL;
    BIO_meth_set_read(method, bio_read);
    BIO_meth_set_write(method, bio_write);
    BIO_meth_set_ctrl(method, bio_ctrl);
    return method;
}

/* ---- contexts ---- */

static const char *openssl_text(void)
{
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());

    return reason == NULL ? "unknown error of OpenSSL" : reason;
}

static int context_new(enum tls_kind kind, struct tls_context **ret, char *errmsg)
{
    struct tls_context *c = calloc(1, sizeof *c);
    bool peer = kind == TLS_PSK || kind == TLS_MUTUAL;

    ERR_clear_error();
    if (c == NULL)
        goto err;
    c->users = 1;
    c->kind = kind;
    c->method = bio_method_new();
    c->ctx = SSL_CTX_new(TLS_method());
    if (c->method == NULL || c->ctx == NULL ||
        SSL_CTX_set_min_proto_version(c->ctx, peer ? TLS1_3_VERSION : TLS1_2_VERSION) != 1)
        goto err;
    SSL_CTX_set_mode(c->ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_options(c->ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION | SSL_OP_NO_TICKET |
                                    SSL_OP_CIPHER_SERVER_PREFERENCE);
    SSL_CTX_set_session_cache_mode(c->ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_num_tickets(c->ctx, 0);
    SSL_CTX_set_session_id_context(c->ctx, (const unsigned char *)PSK_IDENTITY,
                                   (unsigned)strlen(PSK_IDENTITY));
    SSL_CTX_set_max_cert_list(c->ctx, 32 << 10);
    SSL_CTX_set_app_data(c->ctx, c);
    /* both ends are ours: small key shares, whatever the library's default is */
    if (peer && SSL_CTX_set1_groups_list(c->ctx, "X25519:P-256") != 1 &&
        SSL_CTX_set1_groups_list(c->ctx, "P-256") != 1)
        goto err;
    *ret = c;
    return 0;

err:
    tls_context_free(c);
    return errmsg_fail(ERR_NOMEM, errmsg, "TLS cannot be set up: %s", openssl_text());
}

void tls_context_free(struct tls_context *c)
{
    if (c == NULL || --c->users > 0)
        return;
    SSL_CTX_free(c->ctx);
    SSL_SESSION_free(c->psk.session);
    SSL_SESSION_free(c->accepted.session);
    buf_close(&c->guest_identity);
    BIO_meth_free(c->method);
    free(c);
}

struct tls_context_facts tls_context_facts(const struct tls_context *c)
{
    return c != NULL ? c->facts : (struct tls_context_facts){0};
}

static void note_file(struct tls_context *c, const char *path, struct tls_file_facts *ret)
{
    if (c->kind == TLS_CLIENT)
        return;
    *ret = tls_file_read(path);
    c->facts.checksum = crc32c(c->facts.checksum, &ret->checksum, sizeof ret->checksum);
}

/* The common name, when it is one text without NUL bytes that fits; else ret stays as it is. */
static void common_name(const X509 *cert, char *ret, size_t size)
{
    int at = X509_NAME_get_index_by_NID(X509_get_subject_name(cert), NID_commonName, -1), len;
    unsigned char *text = NULL;

    if (at < 0)
        return;
    len = ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(X509_get_subject_name(cert), at)));
    if (len > 0 && (size_t)len < size && strlen((char *)text) == (size_t)len)
        memcpy(ret, text, (size_t)len + 1);
    OPENSSL_free(text);
}

static int load_certificate(struct tls_context *c, const struct tls_files *f, char *errmsg)
{
    const char *keyfile = f->keyfile == NULL ? f->certfile : f->keyfile;
    const char *password = f->keyfile_password != NULL ? f->keyfile_password : "";

    if (SSL_CTX_use_certificate_chain_file(c->ctx, f->certfile) != 1)
        return errmsg_fail(ERR_INVALID, errmsg, "cannot read the certificate %s: %s", f->certfile, openssl_text());
    /* OpenSSL takes this as the password, and would ask on the terminal without one. */
    SSL_CTX_set_default_passwd_cb_userdata(c->ctx, (void *)(uintptr_t)password);
    if (SSL_CTX_use_PrivateKey_file(c->ctx, keyfile, SSL_FILETYPE_PEM) != 1)
        return errmsg_fail(ERR_INVALID, errmsg, "cannot read the key %s%s: %s", keyfile,
                           f->keyfile_password == NULL ? " (no password is given for it)" : "", openssl_text());
    SSL_CTX_set_default_passwd_cb_userdata(c->ctx, NULL);
    if (SSL_CTX_check_private_key(c->ctx) != 1)
        return errmsg_fail(ERR_INVALID, errmsg, "the key %s does not belong to the certificate %s", keyfile,
                           f->certfile);
    note_file(c, f->certfile, &c->facts.certificate);
    common_name(SSL_CTX_get0_certificate(c->ctx), c->facts.name, sizeof c->facts.name);
    return 0;
}

static int load_ca(struct tls_context *c, const char *cafile, char *errmsg)
{
    STACK_OF(X509_NAME) * names;

    if (SSL_CTX_load_verify_locations(c->ctx, cafile, NULL) != 1)
        return errmsg_fail(ERR_INVALID, errmsg, "cannot read the CA certificates %s: %s", cafile, openssl_text());
    if (c->kind == TLS_CLIENT)
        return 0;
    note_file(c, cafile, &c->facts.ca);
    names = SSL_load_client_CA_file(cafile); /* tells clients which certificate to show */
    if (names != NULL)
        SSL_CTX_set_client_CA_list(c->ctx, names);
    return 0;
}

/* One per connection: a connection that breaks spoils its session. OpenSSL refuses a session that
 * is older than its timeout (5 minutes), also one that stands for an external secret, so it is made
 * young. */
static SSL_SESSION *psk_session_for_one(const struct psk *psk)
{
    SSL_SESSION *session = SSL_SESSION_dup(psk->session);

    if (session == NULL)
        return NULL;
#if OPENSSL_VERSION_NUMBER >= 0x30300000L
    SSL_SESSION_set_time_ex(session, time(NULL));
#else
    SSL_SESSION_set_time(session, (long)time(NULL));
#endif
    SSL_SESSION_set_timeout(session, PSK_TIMEOUT_S);
    return session;
}

/* The client offers the secret's session, the server finds it: TLS 1.3 then proves on both sides
 * that the other one knows the key, with a fresh (EC)DHE for forward secrecy. */
static int psk_use_cb(SSL *ssl, const EVP_MD *md, const unsigned char **id, size_t *id_len,
                      SSL_SESSION **session)
{
    struct tls_context *c = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));

    *session = NULL;
    if (md != NULL && !EVP_MD_is_a(md, "SHA256"))
        return 1;
    *session = psk_session_for_one(&c->psk);
    if (*session == NULL)
        return 0;
    *id = c->guest_identity.len > 0 ? c->guest_identity.bytes : (const unsigned char *)PSK_IDENTITY;
    *id_len = c->guest_identity.len > 0 ? c->guest_identity.len : strlen(PSK_IDENTITY);
    return 1;
}

static int psk_hint_add_cb(SSL *ssl, unsigned type, unsigned context, const unsigned char **out, size_t *out_len,
                           X509 *cert, size_t chain_index, int *alert, void *arg)
{
    const struct tls_context *c = arg;

    (void)ssl, (void)type, (void)context, (void)cert, (void)chain_index, (void)alert;
    *out = c->psk.hint;
    *out_len = PSK_HINT_LEN;
    return 1;
}

/* The hint proves nothing: the handshake then checks the secret that it selects. */
static int psk_hello_cb(SSL *ssl, int *alert, void *arg)
{
    struct tls *tls = BIO_get_data(SSL_get_rbio(ssl));
    const struct tls_context *c = arg;
    const unsigned char *hint;
    size_t len;

    if (SSL_client_hello_get0_ext(ssl, PSK_HINT_EXTENSION, &hint, &len) != 1 || len != PSK_HINT_LEN)
        return SSL_CLIENT_HELLO_SUCCESS;
    tls->by_accepted = c->accepted.session != NULL && CRYPTO_memcmp(hint, c->accepted.hint, PSK_HINT_LEN) == 0;
    if (tls->refusal == REFUSAL_PLAIN || tls->by_accepted || CRYPTO_memcmp(hint, c->psk.hint, PSK_HINT_LEN) == 0)
        return SSL_CLIENT_HELLO_SUCCESS;
    /* OpenSSL sends neither of these by itself. */
    *alert = tls->refusal == REFUSAL_HAS_MAJORITY ? SSL_AD_ACCESS_DENIED : SSL_AD_UNRECOGNIZED_NAME;
    return SSL_CLIENT_HELLO_ERROR;
}

/* NULL: out of memory. */
static SSL_SESSION *psk_session_of_key(SSL *ssl, const unsigned char key[PSK_LEN])
{
    static const unsigned char aes_128_gcm_sha256[2] = {0x13, 0x01};
    const SSL_CIPHER *cipher = ssl == NULL ? NULL : SSL_CIPHER_find(ssl, aes_128_gcm_sha256);
    SSL_SESSION *session = SSL_SESSION_new();

    if (cipher != NULL && session != NULL && SSL_SESSION_set1_master_key(session, key, PSK_LEN) == 1 &&
        SSL_SESSION_set_cipher(session, cipher) == 1 && SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) == 1 &&
        SSL_SESSION_set1_id_context(session, (const unsigned char *)PSK_IDENTITY, (unsigned)strlen(PSK_IDENTITY)) == 1)
        return session;
    SSL_SESSION_free(session);
    return NULL;
}

static SSL_SESSION *guest_session(struct tls *tls, const unsigned char *id, size_t id_len)
{
    const uint8_t *key;
    struct reader r;

    if (tls->guest_find == NULL || id_len != strlen(GUEST_PREFIX) + sizeof(uint64_t) ||
        memcmp(id, GUEST_PREFIX, strlen(GUEST_PREFIX)) != 0)
        return NULL;
    reader_init(&r, id + strlen(GUEST_PREFIX), sizeof(uint64_t));
    tls->guest = true;
    tls->guest_id = reader_u64(&r);
    key = tls->guest_find(tls->guest_ctx, tls->guest_id);
    return key == NULL ? NULL : psk_session_of_key(tls->ssl, key);
}

static int psk_find_cb(SSL *ssl, const unsigned char *id, size_t id_len, SSL_SESSION **session)
{
    struct tls_context *c = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
    struct tls *tls = BIO_get_data(SSL_get_rbio(ssl));

    if (id_len != strlen(PSK_IDENTITY) || memcmp(id, PSK_IDENTITY, id_len) != 0) {
        *session = guest_session(tls, id, id_len);
        return 1; /* without a session it goes on; there is no certificate, so it fails */
    }
    *session = psk_session_for_one(tls->by_accepted ? &c->accepted : &c->psk);
    return *session != NULL;
}

static int psk_session_new(struct tls_context *c, const char *password, const char *scope, struct psk *ret)
{
    static const unsigned char hint_label[] = "pgquorum hint";
    unsigned char key[PSK_LEN], hint[EVP_MAX_MD_SIZE] = {0};
    int rv = ERR_NOMEM;
    SSL *ssl = NULL;

    if (strlen(password) > INT_MAX || strlen(scope) > INT_MAX)
        return ERR_INVALID;
    if (PKCS5_PBKDF2_HMAC(password, (int)strlen(password), (const unsigned char *)scope,
                          (int)strlen(scope), PSK_ITERATIONS, EVP_sha256(), PSK_LEN, key) != 1)
        return ERR_NOMEM;
    ssl = SSL_new(c->ctx); /* only to look up the cipher */
    ret->session = psk_session_of_key(ssl, key);
    if (ret->session != NULL && HMAC(EVP_sha256(), key, PSK_LEN, hint_label, sizeof hint_label, hint, NULL) != NULL)
        rv = 0;
    memcpy(ret->hint, hint, PSK_HINT_LEN);
    c->facts.checksum = crc32c(c->facts.checksum, hint, PSK_HINT_LEN);
    SSL_free(ssl);
    OPENSSL_cleanse(key, sizeof key);
    return rv;
}

int tls_peer_psk_new(const char *password, const char *scope, struct tls_context **ret_context,
                     char *errmsg)
{
    struct tls_context *c;
    int rv = context_new(TLS_PSK, &c, errmsg);

    if (rv != 0)
        return rv;
    if (SSL_CTX_set_ciphersuites(c->ctx, "TLS_AES_128_GCM_SHA256") != 1 ||
        SSL_CTX_add_custom_ext(c->ctx, PSK_HINT_EXTENSION, SSL_EXT_CLIENT_HELLO, psk_hint_add_cb, NULL, c, NULL,
                               NULL) != 1 ||
        psk_session_new(c, password, scope, &c->psk) != 0) {
        errmsg_set(errmsg, "the shared secret cannot be used: %s", openssl_text());
        tls_context_free(c);
        return ERR_INVALID;
    }
    SSL_CTX_set_psk_use_session_callback(c->ctx, psk_use_cb);
    SSL_CTX_set_psk_find_session_callback(c->ctx, psk_find_cb);
    SSL_CTX_set_client_hello_cb(c->ctx, psk_hello_cb, c);
    /* A server that answers with a certificate instead of the secret meets an empty trust store. */
    SSL_CTX_set_verify(c->ctx, SSL_VERIFY_PEER, NULL);
    *ret_context = c;
    return 0;
}

int tls_peer_psk_accept(struct tls_context *c, const char *password, const char *scope, char *errmsg)
{
    assert(c->kind == TLS_PSK);
    assert(c->accepted.session == NULL);
    if (psk_session_new(c, password, scope, &c->accepted) != 0)
        return errmsg_fail(ERR_INVALID, errmsg, "the second shared secret cannot be used: %s", openssl_text());
    return 0;
}

int tls_guest_new(uint64_t id, const uint8_t key[TLS_GUEST_KEY_LEN], struct tls_context **ret_context, char *errmsg)
{
    struct tls_context *c;
    int rv = context_new(TLS_PSK, &c, errmsg);
    SSL *ssl;

    _Static_assert((int)TLS_GUEST_KEY_LEN == (int)PSK_LEN, "one kind of key");
    if (rv != 0)
        return rv;
    buf_init(&c->guest_identity, 64);
    buf_append(&c->guest_identity, GUEST_PREFIX, strlen(GUEST_PREFIX));
    buf_u64(&c->guest_identity, id);
    ssl = SSL_new(c->ctx); /* only to look up the cipher */
    c->psk.session = psk_session_of_key(ssl, key);
    SSL_free(ssl);
    if (c->psk.session == NULL || c->guest_identity.failed ||
        SSL_CTX_set_ciphersuites(c->ctx, "TLS_AES_128_GCM_SHA256") != 1) {
        errmsg_set(errmsg, "TLS cannot be set up: %s", openssl_text());
        tls_context_free(c);
        return ERR_NOMEM;
    }
    SSL_CTX_set_psk_use_session_callback(c->ctx, psk_use_cb);
    SSL_CTX_set_verify(c->ctx, SSL_VERIFY_PEER, NULL); /* no certificate is trusted */
    *ret_context = c;
    return 0;
}

static int context_with_files(enum tls_kind kind, const struct tls_files *files, int verify_mode, const char *ciphers,
                              struct tls_context **ret_context, char *errmsg)
{
    struct tls_context *c;
    int rv = context_new(kind, &c, errmsg);

    if (rv != 0)
        return rv;
    if (files->certfile != NULL)
        rv = load_certificate(c, files, errmsg);
    if (rv == 0 && files->cafile != NULL)
        rv = load_ca(c, files->cafile, errmsg);
    if (rv == 0 && ciphers != NULL && SSL_CTX_set_cipher_list(c->ctx, ciphers) != 1)
        rv = errmsg_fail(ERR_INVALID, errmsg, "ciphers: OpenSSL knows none of \"%s\"", ciphers);
    if (rv != 0) {
        tls_context_free(c);
        return rv;
    }
    SSL_CTX_set_verify(c->ctx, verify_mode, NULL);
    *ret_context = c;
    return 0;
}

int tls_peer_mutual_new(const struct tls_files *files, struct tls_context **ret_context, char *errmsg)
{
    if (files->certfile == NULL || files->cafile == NULL)
        return errmsg_fail(ERR_INVALID, errmsg, "TLS between nodes needs both raft.certfile and raft.cafile");
    return context_with_files(TLS_MUTUAL, files, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL, ret_context,
                              errmsg);
}

int tls_server_new(const struct tls_files *files, enum tls_verify verify, const char *ciphers,
                   struct tls_context **ret_context, char *errmsg)
{
    static const int modes[] = {
        [TLS_VERIFY_NONE] = SSL_VERIFY_NONE,
        [TLS_VERIFY_OPTIONAL] = SSL_VERIFY_PEER,
        [TLS_VERIFY_REQUIRED] = SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT,
    };

    assert((unsigned)verify <= TLS_VERIFY_REQUIRED);
    if (files->certfile == NULL)
        return errmsg_fail(ERR_INVALID, errmsg, "an HTTPS server needs a certfile");
    if (verify != TLS_VERIFY_NONE && files->cafile == NULL)
        return errmsg_fail(ERR_INVALID, errmsg, "verify_client needs a cafile");
    return context_with_files(TLS_SERVER, files, modes[verify], ciphers, ret_context, errmsg);
}

int tls_client_new(const struct tls_files *files, bool insecure, struct tls_context **ret_context,
                   char *errmsg)
{
    int verify_mode = insecure ? SSL_VERIFY_NONE : SSL_VERIFY_PEER;
    int rv = context_with_files(TLS_CLIENT, files, verify_mode, NULL, ret_context, errmsg);

    if (rv == 0 && files->cafile == NULL && !insecure)
        SSL_CTX_set_default_verify_paths((*ret_context)->ctx);
    return rv;
}

/* ---- streams ---- */

static int expect_server(SSL *ssl, const char *server_name)
{
    if (is_ip(server_name))
        return X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), server_name);
    return SSL_set_tlsext_host_name(ssl, server_name) == 1 && SSL_set1_host(ssl, server_name) == 1;
}

struct tls *tls_new(struct tls_context *context, bool server, const char *server_name)
{
    struct tls *tls = calloc(1, sizeof *tls);
    BIO *bio;

    ERR_clear_error();
    if (tls == NULL)
        return NULL;
    tls->context = context;
    context->users++;
    buf_init(&tls->in, BUFFER_MAX);
    buf_init(&tls->out, BUFFER_MAX);
    tls->ssl = SSL_new(context->ctx);
    bio = BIO_new(context->method);
    if (tls->ssl == NULL || bio == NULL) {
        BIO_free(bio);
        goto err_after_alloc;
    }
    BIO_set_data(bio, tls);
    BIO_set_init(bio, 1);
    SSL_set_bio(tls->ssl, bio, bio); /* takes the BIO over */
    if (server) {
        SSL_set_accept_state(tls->ssl);
        return tls;
    }
    SSL_set_connect_state(tls->ssl);
    if (server_name != NULL && context->kind == TLS_CLIENT && !expect_server(tls->ssl, server_name))
        goto err_after_alloc;
    SSL_do_handshake(tls->ssl); /* wants to read: the first flight is in `out` now */
    if (tls->out.len > 0)
        return tls;

err_after_alloc:
    tls_free(tls);
    return NULL;
}

void tls_free(struct tls *tls)
{
    if (tls == NULL)
        return;
    SSL_free(tls->ssl);
    buf_close(&tls->in);
    buf_close(&tls->out);
    tls_context_free(tls->context);
    free(tls);
}

void tls_allow_guests(struct tls *tls, tls_guest_find *find, void *ctx)
{
    tls->guest_find = find;
    tls->guest_ctx = ctx;
}

void tls_set_refusal(struct tls *tls, enum secret_refusal refusal)
{
    tls->refusal = refusal;
}

bool tls_is_guest(const struct tls *tls, uint64_t *ret_id)
{
    *ret_id = tls->guest_id;
    return tls->guest;
}

static void note_peer(struct tls *tls)
{
    X509 *cert = SSL_get1_peer_certificate(tls->ssl);

    if (cert == NULL)
        return;
    tls->verified = SSL_get_verify_result(tls->ssl) == X509_V_OK &&
                    SSL_get_verify_mode(tls->ssl) != SSL_VERIFY_NONE;
    common_name(cert, tls->peer_name, sizeof tls->peer_name);
    X509_free(cert);
}

static const char *not_tls_text(const struct tls *tls)
{
    return tls->context->kind == TLS_PSK || tls->context->kind == TLS_MUTUAL
               ? "the other end does not speak TLS 1.3 (an unrelated client, or a node without raft.password or "
                 "raft.certfile)"
               : "the other end does not speak TLS";
}

#define SECRET_DIFFERS "the peer refuses us: its shared secret (raft.password) or scope differs, "

/* Say what went wrong in the operator's words. */
static int tls_fail(struct tls *tls)
{
    unsigned long error = ERR_peek_error();
    int reason = ERR_GET_LIB(error) == ERR_LIB_SSL ? ERR_GET_REASON(error) : 0;
    bool alert = reason >= SSL_AD_REASON_OFFSET && reason < SSL_AD_REASON_OFFSET + 256;
    const char *text = ERR_reason_error_string(error);
    long verify = SSL_get_verify_result(tls->ssl);
    enum net_end end = NET_SECRET_REFUSED;
    int rv = ERR_AUTH;

    if (tls->failed)
        return ERR_AUTH;
    tls->failed = true;
    if (text == NULL)
        text = "connection damaged";
    if (tls->in.failed || tls->out.failed) {
        rv = errmsg_fail(ERR_NOMEM, tls->errmsg, "out of memory");
        end = NET_LOST;
    } else if (tls->established && !alert) {
        rv = errmsg_fail(ERR_MALFORMED, tls->errmsg, "damaged TLS stream: %s", text);
        end = NET_LOST;
    } else if (reason == SSL_R_WRONG_VERSION_NUMBER || reason == SSL_R_HTTP_REQUEST ||
               reason == SSL_R_UNSUPPORTED_PROTOCOL || reason == SSL_R_HTTPS_PROXY_REQUEST ||
               reason == SSL_R_UNKNOWN_PROTOCOL || reason == SSL_R_BAD_RECORD_TYPE) {
        rv = errmsg_fail(ERR_MALFORMED, tls->errmsg, "%s", not_tls_text(tls));
    } else if (tls->guest) {
        errmsg_set(tls->errmsg, "its join token is not one of this cluster");
        end = NET_LOST;
    } else if (tls->context->kind == TLS_PSK && reason == SSL_R_TLSV1_ALERT_ACCESS_DENIED) {
        errmsg_set(tls->errmsg, SECRET_DIFFERS "and it has a majority without this node");
        end = NET_HAS_MAJORITY;
    } else if (tls->context->kind == TLS_PSK && reason == SSL_R_TLSV1_UNRECOGNIZED_NAME) {
        errmsg_set(tls->errmsg, SECRET_DIFFERS "and it belongs to no cluster");
        end = NET_NO_CLUSTER;
    } else if (tls->context->kind == TLS_PSK && alert) {
        errmsg_set(tls->errmsg, SECRET_DIFFERS "or it uses certificates (%s)", text);
    } else if (tls->context->kind == TLS_PSK &&
               (reason == SSL_R_BINDER_DOES_NOT_VERIFY || reason == SSL_R_CALLBACK_FAILED ||
                reason == SSL_R_NO_SUITABLE_SIGNATURE_ALGORITHM ||
                reason == SSL_R_NO_SHARED_CIPHER || reason == SSL_R_CERTIFICATE_VERIFY_FAILED ||
                reason == SSL_R_BAD_PSK || reason == SSL_R_BAD_PSK_IDENTITY ||
                reason == SSL_R_NO_CERTIFICATE_SET)) {
        errmsg_set(tls->errmsg, "peer does not know the shared secret (raft.password)");
    } else if (reason == SSL_R_CERTIFICATE_VERIFY_FAILED) {
        errmsg_set(tls->errmsg, "the certificate of the other end is not accepted: %s",
                   X509_verify_cert_error_string(verify));
        end = NET_TLS_REFUSED;
    } else if (reason == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE) {
        errmsg_set(tls->errmsg, "the other end shows no certificate");
        end = NET_TLS_REFUSED;
    } else if (alert) {
        errmsg_set(tls->errmsg, "the other end refuses the connection: %s", text);
        end = NET_TLS_REFUSED;
    } else {
        rv = errmsg_fail(ERR_MALFORMED, tls->errmsg, "TLS handshake failed: %s", text);
        end = NET_TLS_REFUSED;
    }
    tls->end = end;
    ERR_clear_error();
    return rv;
}

static int tls_handshake(struct tls *tls)
{
    int rv = SSL_do_handshake(tls->ssl);

    if (rv != 1)
        return SSL_get_error(tls->ssl, rv) == SSL_ERROR_WANT_READ ? 0 : tls_fail(tls);
    if (tls->context->kind == TLS_PSK && !SSL_session_reused(tls->ssl)) {
        tls->failed = true;
        tls->end = NET_SECRET_REFUSED;
        return errmsg_fail(ERR_AUTH, tls->errmsg, "peer does not know the shared secret (raft.password)");
    }
    tls->established = true;
    note_peer(tls);
    return 0;
}

int tls_feed(struct tls *tls, const void *bytes, size_t len)
{
    if (tls->failed)
        return ERR_AUTH;
    ERR_clear_error();
    buf_append(&tls->in, bytes, len);
    if (tls->in.failed)
        return tls_fail(tls);
    return tls->established ? 0 : tls_handshake(tls);
}

bool tls_established(const struct tls *tls)
{
    return tls->established;
}

int tls_read(struct tls *tls, void *bytes, size_t max, size_t *ret_len)
{
    size_t len = 0;
    int rv;

    *ret_len = 0;
    if (tls->failed)
        return ERR_AUTH;
    if (!tls->established)
        return 0;
    ERR_clear_error();
    rv = SSL_read_ex(tls->ssl, bytes, max, &len);
    if (rv == 1) {
        *ret_len = len;
        return 0;
    }
    switch (SSL_get_error(tls->ssl, rv)) {
    case SSL_ERROR_WANT_READ:
        return 0;
    case SSL_ERROR_ZERO_RETURN:
        return errmsg_fail(ERR_CONN, tls->errmsg, "the other end closed the connection");
    default:
        return tls_fail(tls);
    }
}

int tls_write(struct tls *tls, const void *bytes, size_t len)
{
    size_t written = 0;

    assert(tls->established);
    if (tls->failed)
        return ERR_CONN;
    if (len == 0)
        return 0;
    ERR_clear_error();
    if (SSL_write_ex(tls->ssl, bytes, len, &written) != 1)
        return tls_fail(tls);
    assert(written == len); /* the BIO takes everything */
    return 0;
}

void tls_shutdown(struct tls *tls)
{
    ERR_clear_error();
    if (tls->established && !tls->failed)
        SSL_shutdown(tls->ssl);
    ERR_clear_error();
}

size_t tls_pending(const struct tls *tls, const void **ret_bytes)
{
    size_t len = tls->out.len - tls->out_at;

    *ret_bytes = len == 0 ? NULL : tls->out.bytes + tls->out_at;
    return len;
}

void tls_sent(struct tls *tls, size_t len)
{
    buffer_consume(&tls->out, &tls->out_at, len);
}

bool tls_peer_verified(const struct tls *tls)
{
    return tls->verified;
}

const char *tls_peer_name(const struct tls *tls)
{
    return tls->peer_name;
}

const char *tls_errmsg(const struct tls *tls)
{
    return tls->errmsg;
}

enum net_end tls_end(const struct tls *tls)
{
    return tls->end;
}
