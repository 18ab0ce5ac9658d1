#ifndef PGQUORUM_LOCAL_STATUS_H
#define PGQUORUM_LOCAL_STATUS_H

#include "pgquorum/base/limits.h"
#include "pgquorum/base/tls.h"
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* With this file, apt's daily unit runs `pgquorum reboot` at any time of the week. */
#define REBOOT_DROP_IN "/etc/systemd/system/apt-daily-upgrade.service.d/pgquorum.conf"

/* The state of this node's local configuration, as the REST API and doctor report it. */

enum certificate_use {
    CERTIFICATE_RAFT,
    CERTIFICATE_RAFT_CA,
    CERTIFICATE_API,
    CERTIFICATE_API_CA,
    CERTIFICATE_SERVER,
    CERTIFICATE_SERVER_CA,
    CERTIFICATE_SUPERUSER,
    CERTIFICATE_SUPERUSER_CA,
    CERTIFICATE_REPLICATION,
    CERTIFICATE_REPLICATION_CA,
    CERTIFICATE_REWIND,
    CERTIFICATE_REWIND_CA,
    CERTIFICATE_CTL,
    CERTIFICATE_CTL_CA,
    CERTIFICATE_USES
};

/* Each certificate is named by the setting that holds its path. */
static const char *const certificate_settings[CERTIFICATE_USES] = {
    [CERTIFICATE_RAFT] = "raft.certfile",
    [CERTIFICATE_RAFT_CA] = "raft.cafile",
    [CERTIFICATE_API] = "restapi.certfile",
    [CERTIFICATE_API_CA] = "restapi.cafile",
    [CERTIFICATE_SERVER] = "ssl_cert_file",
    [CERTIFICATE_SERVER_CA] = "ssl_ca_file",
    [CERTIFICATE_SUPERUSER] = "postgresql.authentication.superuser.sslcert",
    [CERTIFICATE_SUPERUSER_CA] = "postgresql.authentication.superuser.sslrootcert",
    [CERTIFICATE_REPLICATION] = "postgresql.authentication.replication.sslcert",
    [CERTIFICATE_REPLICATION_CA] = "postgresql.authentication.replication.sslrootcert",
    [CERTIFICATE_REWIND] = "postgresql.authentication.rewind.sslcert",
    [CERTIFICATE_REWIND_CA] = "postgresql.authentication.rewind.sslrootcert",
    [CERTIFICATE_CTL] = "ctl.certfile",
    [CERTIFICATE_CTL_CA] = "ctl.cacert",
};

struct watchdog_status {
    const char *state; /* "off", "absent", "ready", "armed" or "failed"; NULL on a witness */
    int timeout_s;     /* while armed */
    int minimum_ttl_s; /* the least ttl that the device's shortest timeout allows; 0 unknown */
    bool nowayout;
    bool doubles; /* see watchdog_traits */
    char error[REASON_LEN];
};

/* Another member's REST port, as this node finds it (services/health/api_watch.h). */
struct api_port {
    char name[NAME_LEN]; /* of the member; "" unused */
    uint64_t failing_ms; /* from the first to the last of the attempts that have failed since it answered */
};

struct local_status {
    struct tls_expiry expiry[CERTIFICATE_USES]; /* the REST server knows its own */
    struct watchdog_status watchdog;
    struct api_port api_ports[MEMBERS_MAX];
    const char *outdated_caller;     /* net_uv_outdated_caller(); may be NULL */
    json_t *changes;                 /* of the primary, for GET /changes; borrowed */
    json_t *repository;              /* the newest check (jobs.h), with the list of backups; NULL none */
    json_t *warm;                    /* the report of the newest job "warm"; NULL none */
    const char *names_flaw;          /* names.h; NULL none */
    char replaced_library[NAME_LEN]; /* a library that was updated after the agent loaded it; "" none */
    bool reboots_after_apt;          /* REBOOT_DROP_IN exists */
    bool reload_failed;              /* the last reload changed nothing */
    char restart_keys[REASON_LEN];   /* changed in the file, but waiting for a restart of the agent */
    char peer_problem[REASON_LEN];   /* why a new connection to a member fails with the reloaded credentials */
};

#endif
