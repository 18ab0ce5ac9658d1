#include "certificates.h"

#include "pgquorum/base/tls.h"

#include <openssl/crypto.h>
#include <stdio.h>
#include <string.h>

enum { READ_EVERY_MS = 60000 };

static void read_files(struct work *work)
{
    struct certificates *c = (struct certificates *)work;

    for (unsigned use = 0; use < CERTIFICATE_USES; use++) {
        if (c->wanted[use] && c->paths[use][0] != 0)
            c->expiry[use] = tls_file_read(c->paths[use]).expiry;
    }
    OPENSSL_thread_stop();
}

static void files_read(struct work *work)
{
    struct certificates *c = (struct certificates *)work;

    c->reading = false;
    c->read = true;
}

static void want(struct certificates *c, enum certificate_use use, const char *directory, const char *file)
{
    c->wanted[use] = true;
    if (file == NULL || file[0] == 0)
        c->paths[use][0] = 0;
    else if (directory == NULL || file[0] == '/')
        snprintf(c->paths[use], sizeof(c->paths[use]), "%s", file);
    else
        snprintf(c->paths[use], sizeof(c->paths[use]), "%s/%s", directory, file);
}

static void want_clients(struct certificates *c, const struct config *config)
{
    const struct config_postgresql *postgresql = &config->postgresql;

    want(c, CERTIFICATE_SUPERUSER, NULL, postgresql->superuser.sslcert);
    want(c, CERTIFICATE_SUPERUSER_CA, NULL, postgresql->superuser.sslrootcert);
    want(c, CERTIFICATE_REPLICATION, NULL, postgresql->replication.sslcert);
    want(c, CERTIFICATE_REPLICATION_CA, NULL, postgresql->replication.sslrootcert);
    want(c, CERTIFICATE_REWIND, NULL, postgresql->rewind.sslcert);
    want(c, CERTIFICATE_REWIND_CA, NULL, postgresql->rewind.sslrootcert);
    want(c, CERTIFICATE_CTL, NULL, config->ctl.certfile);
    want(c, CERTIFICATE_CTL_CA, NULL, config->ctl.cacert);
}

/* Starts the task that reads the wanted files. Most nodes have no certificate files, and then no task is needed. */
static void begin_reading(struct certificates *c)
{
    for (unsigned use = 0; use < CERTIFICATE_USES; use++) {
        c->expiry[use] = (struct tls_expiry){0};
        c->reading = c->reading || (c->wanted[use] && c->paths[use][0] != 0);
    }
    c->read = !c->reading;
    c->work = (struct work){.run = read_files, .done = files_read};
    if (c->reading)
        c->port->submit(c->port->ctx, &c->work);
}

static bool publish(struct certificates *c, struct local_status *status)
{
    bool changed = false;

    for (unsigned use = 0; use < CERTIFICATE_USES; use++) {
        if (c->wanted[use] && memcmp(&status->expiry[use], &c->expiry[use], sizeof(c->expiry[use])) != 0) {
            status->expiry[use] = c->expiry[use];
            changed = true;
        }
        c->wanted[use] = false;
    }
    c->read = false;
    return changed;
}

bool certificates_run(struct certificates *c, const struct config *config, const struct pg_tls *server, uint64_t now_ms,
                      struct local_status *status)
{
    bool server_reloaded = server != NULL && server->loaded_us != c->server_loaded_us;

    if (c->read)
        return publish(c, status);
    if (c->reading || (!server_reloaded && now_ms < c->due_ms))
        return false;
    c->due_ms = now_ms + READ_EVERY_MS;
    want_clients(c, config);
    if (server_reloaded) {
        c->server_loaded_us = server->loaded_us;
        want(c, CERTIFICATE_SERVER, config->postgresql.data_dir, server->cert_file);
        want(c, CERTIFICATE_SERVER_CA, config->postgresql.data_dir, server->ca_file);
    }
    begin_reading(c);
    return false;
}
