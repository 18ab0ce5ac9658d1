/* The certificate authority that `init` creates, and the certificates that it issues: P-256 keys, in PEM. */
#ifndef PGQUORUM_AUTHORITY_H
#define PGQUORUM_AUTHORITY_H

#include "pgquorum/base/limits.h"
#include "pgquorum/join/validity.h"

#include <jansson.h>
#include <openssl/types.h>

#define AUTHORITY_ORGANISATION "pgquorum authority" /* in its subject */

enum { AUTHORITY_SEED_LEN = 32, CERTIFICATE_NAMES_MAX = 64 }; /* in one that `init`, `join` or a container writes */
/* {"ca_cert", "ca_key"}; NULL on failure. The key is random if `seed` is NULL. All authorities of one scope and seed
 * verify each other's certificates. */
json_t *certificate_authority(const char *scope, const unsigned char *seed, struct validity validity);
/* The same authority with a lasting certificate. It keeps its name and key, so either certificate verifies all that it
 * has issued and will issue. NULL if its key is missing or wrong. */
json_t *certificate_authority_lasting(const json_t *authority);
/* {"cert", "key"} of a server with these host names and addresses (NULL-terminated). Self-signed if `authority` is
 * NULL. NULL on failure. */
json_t *certificate_issue(const json_t *authority, const char *const *names, struct validity validity);
/* A lasting one, for a program that is both a server and a client. */
json_t *certificate_issue_peer(const json_t *authority, const char *const *names);
/* Of the first certificate in `pem`, which may be NULL. */
struct validity certificate_validity(const char *pem);
json_t *certificate_names(const char *pem); /* an array of its host names and addresses */
json_t *certificate_names_of(const X509 *cert);

enum certificate_verdict {
    CERTIFICATE_FOREIGN, /* unreadable, or from another kind of authority than `init`'s */
    CERTIFICATE_UNFIT,   /* from a former authority, or without one of the names */
    CERTIFICATE_FIT,
};
/* Judges the first certificate in `pem`, which may be NULL, apart from its dates. `authority` needs no key. */
enum certificate_verdict certificate_judge(const char *pem, const json_t *authority, const json_t *names);

/* ---- the operator's certificates, which `pgquorum certificate` installs (config/managed.h) ---- */

enum { INSTALLED_MARGIN_S = 300 }; /* it is withdrawn so long before it expires, since clocks differ */

/* Returns the first certificate in `list` that is for the member of this name and address; borrowed, NULL none. */
json_t *installed_for(const json_t *list, const char *member, const char *host);
/* The name by which a client verifies that member with this entry; `host` if the entry has none for it. */
void installed_name(const json_t *entry, const char *member, const char *host, char ret[ADDR_LEN]);

#endif
