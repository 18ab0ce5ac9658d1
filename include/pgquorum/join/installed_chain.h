/* What OpenSSL does with a certificate of `pgquorum certificate install` (authority.h). All texts are PEM.
 * These functions take some milliseconds, so the agent calls them on the thread pool. */
#ifndef PGQUORUM_INSTALLED_CHAIN_H
#define PGQUORUM_INSTALLED_CHAIN_H

#include <jansson.h>
#include <openssl/x509.h>
#include <stdbool.h>

/* The certificates in a text, in its order. Declare the variable as `chain_auto *`, which frees them. */
STACK_OF(X509) * chain_read(const char *pem);
void chain_free(STACK_OF(X509) * *chain);
#define chain_auto __attribute__((cleanup(chain_free))) STACK_OF(X509)

/* Frees a memory BIO, and returns what was written to it. */
json_t *bio_take_text(BIO *bio);
/* The certificates of a PEM text, without its keys and other text; NULL if it has none. */
json_t *chain_only_certificates(const char *pem);

/* Makes a TLS handshake in memory with this host's OpenSSL and its settings. The server has the chain and key in `pem`.
 * Returns why it fails, as a static text, or NULL. */
const char *chain_handshake_error(const char *pem);

/* Whether a certificate in `bundle` has the subject and the key of `root`. */
bool root_is_among(const char *root, const char *bundle);

/* What to trust in place of `root`, so that a server must have the names of an installed certificate (S115). The keys
 * of `chains` are the chains that the members present. NULL if there are none, or if one of them would be refused. */
json_t *root_limited_to(const char *root, const json_t *chains);

#endif
