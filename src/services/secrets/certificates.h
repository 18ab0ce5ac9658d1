#ifndef PGQUORUM_CERTIFICATES_H
#define PGQUORUM_CERTIFICATES_H

#include "pgquorum/agent/local_status.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/ports.h"
#include "pgquorum/config/config.h"

/* Reads the expiry dates of the certificates that other programs use, on the thread pool.
 *
 * PostgreSQL loads its files at a start or reload, so they are read only then: a renewed file does not count before
 * the server uses it. libpq and the CLI read theirs for each connection, so those are read every minute. */

enum { CERTIFICATE_PATH_LEN = 2 * PG_TLS_FILE_LEN };

struct certificates {
    struct work work; /* must be the first field */
    const struct port_work *port;
    bool reading, read;
    uint64_t due_ms;           /* for the clients' files; set to 0 after a reload */
    uint64_t server_loaded_us; /* pg_tls.loaded_us when the server's files were read */
    bool wanted[CERTIFICATE_USES];
    char paths[CERTIFICATE_USES][CERTIFICATE_PATH_LEN]; /* "" none */
    struct tls_expiry expiry[CERTIFICATE_USES];
};

/* Call in every turn of the loop; server is NULL on a witness. True if status->expiry has changed. */
bool certificates_run(struct certificates *c, const struct config *config, const struct pg_tls *server, uint64_t now_ms,
                      struct local_status *status);

#endif
