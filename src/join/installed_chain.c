#include "pgquorum/join/installed_chain.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>

enum { BUFFER_LEN = 1 << 17 }; /* more than the longest chain that a client accepts */
enum { ROUND_TRIPS_MAX = 4 };

STACK_OF(X509) * chain_read(const char *pem)
{
    STACK_OF(X509) *chain = sk_X509_new_null();
    BIO *bio = BIO_new_mem_buf(pem, -1);

    while (bio != NULL) {
        X509 *cert = PEM_read_bio_X509(bio, NULL, NULL, (char[]){""});

        if (cert == NULL)
            break;
        if (sk_X509_push(chain, cert) <= 0)
            X509_free(cert);
    }
    BIO_free(bio);
    ERR_clear_error(); /* the end of the text counts as one */
    return chain;
}

void chain_free(STACK_OF(X509) * *chain)
{
    sk_X509_pop_free(*chain, X509_free);
}

json_t *bio_take_text(BIO *bio)
{
    char *bytes = NULL;
    long len = BIO_get_mem_data(bio, &bytes);
    json_t *text = json_stringn(bytes, (size_t)len);

    BIO_free(bio);
    return text;
}

json_t *chain_only_certificates(const char *pem)
{
    chain_auto *chain = chain_read(pem);
    BIO *bio = sk_X509_num(chain) > 0 ? BIO_new(BIO_s_mem()) : NULL;

    if (bio == NULL)
        return NULL;
    for (int i = 0; i < sk_X509_num(chain); i++)
        (void)PEM_write_bio_X509(bio, sk_X509_value(chain, i));
    return bio_take_text(bio);
}

static bool use_chain(SSL *server, const char *pem)
{
    chain_auto *chain = chain_read(pem);
    X509 *leaf = sk_X509_shift(chain);
    BIO *bio = BIO_new_mem_buf(pem, -1);
    EVP_PKEY *key = bio != NULL ? PEM_read_bio_PrivateKey(bio, NULL, NULL, (char[]){""}) : NULL;
    bool loaded = leaf != NULL && key != NULL && SSL_use_cert_and_key(server, leaf, key, chain, 1) == 1;

    EVP_PKEY_free(key);
    BIO_free(bio);
    X509_free(leaf);
    return loaded;
}

static bool has_failed(const SSL *ssl, int result)
{
    return result != 1 && SSL_get_error(ssl, result) != SSL_ERROR_WANT_READ;
}

static bool shake_hands(SSL *client, SSL *server)
{
    BIO *client_end, *server_end;

    if (BIO_new_bio_pair(&client_end, BUFFER_LEN, &server_end, BUFFER_LEN) != 1)
        return false;
    SSL_set_bio(client, client_end, client_end);
    SSL_set_bio(server, server_end, server_end);
    for (unsigned trip = 0; trip < ROUND_TRIPS_MAX; trip++) {
        if (has_failed(client, SSL_connect(client)) || has_failed(server, SSL_accept(server)))
            return false;
        if (SSL_is_init_finished(client) && SSL_is_init_finished(server))
            return true;
    }
    return false;
}

const char *chain_handshake_error(const char *pem)
{
    SSL_CTX *context = SSL_CTX_new(TLS_method());
    SSL *client = SSL_new(context), *server = SSL_new(context);
    bool works = client != NULL && server != NULL && use_chain(server, pem) && shake_hands(client, server);
    const char *reason = ERR_reason_error_string(ERR_peek_error());

    SSL_free(client);
    SSL_free(server);
    SSL_CTX_free(context);
    ERR_clear_error();
    if (works)
        return NULL;
    return reason != NULL ? reason : "unknown error of OpenSSL";
}
