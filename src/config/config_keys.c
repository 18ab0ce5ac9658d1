/* The keys of configuration.md sections 2 to 5: what each may hold, where it goes, what of it
 * works. */
#include "config_keys.h"

#include "pgquorum/base/array.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/nearest.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <inttypes.h>
#include <limits.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define AT(member) offsetof(struct config, member)
#define DYN_AT(member) offsetof(struct dynconf, member)
#define NONE KEY_NOWHERE
#define BOTH (KEY_RUN | KEY_WITNESS)

#define ROLE(role, user_flags, user_example)                                                       \
    {"postgresql.authentication." #role, KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},               \
        {"postgresql.authentication." #role ".username",                                           \
         KEY_TEXT,                                                                                 \
         user_flags,                                                                               \
         AT(postgresql.role.username),                                                             \
         0,                                                                                        \
         0,                                                                                        \
         0,                                                                                        \
         NULL,                                                                                     \
         user_example},                                                                            \
        ROLE_KEY(role, password, KEY_SECRET), ROLE_KEY(role, sslmode, 0),                          \
        ROLE_KEY(role, sslcert, 0), ROLE_KEY(role, sslkey, 0),                                     \
        ROLE_KEY(role, sslpassword, KEY_SECRET), ROLE_KEY(role, sslrootcert, 0),                   \
        ROLE_KEY(role, sslcrl, 0), ROLE_KEY(role, sslcrldir, 0), ROLE_KEY(role, gssencmode, 0),    \
        ROLE_KEY(role, channel_binding, 0), ROLE_KEY(role, sslnegotiation, 0)

#define ROLE_KEY(role, key, flags)                                                                 \
    {                                                                                              \
        "postgresql.authentication." #role "." #key, KEY_TEXT, flags, AT(postgresql.role.key), 0,  \
            0, 0, NULL, NULL                                                                       \
    }

/* clang-format off */
static const struct config_key keys[] = {
    /* path, type, flags, place, default, min, max, words, example */
    {"name", KEY_TEXT, BOTH | KEY_NO_RELOAD, AT(name), 0, 0, 0, NULL, "name: node1"},
    {"scope", KEY_TEXT, BOTH | KEY_NO_RELOAD, AT(scope), 0, 0, 0, NULL, "scope: main"},
    {"site", KEY_TEXT, 0, AT(site), 0, 0, 0, NULL, NULL},
    {"namespace", KEY_TEXT, KEY_NO_RELOAD, AT(namespace_), 0, 0, 0, "/service", NULL},
    {"thread_pool_size", KEY_INT, KEY_UNUSED, NONE, 5, 5, INT_MAX, NULL, NULL},
    {"thread_stack_size", KEY_SIZE, KEY_UNUSED, NONE, 0, 0, INT64_MAX, NULL, NULL},

    {"log", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"log.type", KEY_CHOICE, 0, NONE, 0, 0, 0, "plain|json", NULL},
    {"log.level", KEY_ENUM, 0, AT(log.level), 1, 0, 0, "DEBUG|INFO|WARNING,WARN|ERROR|CRITICAL,FATAL", NULL},
    {"log.traceback_level", KEY_TEXT, KEY_UNUSED, NONE, 0, 0, 0, NULL, NULL},
    {"log.format", KEY_ANY, 0, AT(log.format), 0, 0, 0, NULL, NULL},
    {"log.dateformat", KEY_TEXT, 0, AT(log.dateformat), 0, 0, 0, NULL, NULL},
    {"log.static_fields", KEY_MAP, 0, AT(log.static_fields), 0, 0, 0, NULL, NULL},
    {"log.max_queue_size", KEY_INT, KEY_UNUSED, NONE, 1000, 0, INT_MAX, NULL, NULL},
    {"log.dir", KEY_TEXT, 0, AT(log.dir), 0, 0, 0, NULL, NULL},
    {"log.file_num", KEY_INT, 0, AT(log.file_num), 4, 0, INT_MAX, NULL, NULL},
    {"log.file_size", KEY_SIZE, 0, AT(log.file_size), 25000000, 0, INT64_MAX, NULL, NULL},
    {"log.mode", KEY_INT, 0, AT(log.mode), 0, 0, 0777, NULL, NULL},
    {"log.loggers", KEY_MAP, KEY_UNUSED, NONE, 0, 0, 0, NULL, NULL},
    {"log.deduplicate_heartbeat_logs", KEY_BOOL, 0, NONE, 0, 0, 0, NULL, NULL}, /* always so here */
    {"log.trace", KEY_TEXT, KEY_RESTART, AT(log.trace), 0, 0, 0, NULL, NULL},

    {"restapi", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"restapi.listen", KEY_ADDRESS, BOTH, AT(restapi.listen), 0, 0, 0, NULL, "restapi: {listen: '0.0.0.0:8008'}"},
    {"restapi.listen_loopback", KEY_BOOL, 0, AT(restapi.listen_loopback), 0, 0, 0, NULL, NULL},
    {"restapi.connect_address", KEY_ADDRESS, 0, AT(restapi.connect_address), 8008, 0, 0, NULL, NULL},
    {"restapi.authentication", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"restapi.authentication.username", KEY_TEXT, 0, AT(restapi.username), 0, 0, 0, NULL, NULL},
    {"restapi.authentication.password", KEY_TEXT, KEY_SECRET, AT(restapi.password), 0, 0, 0, NULL, NULL},
    {"restapi.authentication.accepted_password", KEY_TEXT, KEY_SECRET, AT(restapi.accepted_password), 0, 0, 0, NULL, NULL},
    {"restapi.certfile", KEY_TEXT, 0, AT(restapi.certfile), 0, 0, 0, NULL, NULL},
    {"restapi.keyfile", KEY_TEXT, 0, AT(restapi.keyfile), 0, 0, 0, NULL, NULL},
    {"restapi.keyfile_password", KEY_TEXT, KEY_SECRET, AT(restapi.keyfile_password), 0, 0, 0, NULL, NULL},
    {"restapi.cafile", KEY_TEXT, 0, AT(restapi.cafile), 0, 0, 0, NULL, NULL},
    {"restapi.ciphers", KEY_TEXT, 0, AT(restapi.ciphers), 0, 0, 0, NULL, NULL},
    {"restapi.verify_client", KEY_ENUM, 0, AT(restapi.verify_client), 0, 0, 0, "none|optional|required", NULL},
    {"restapi.allow_http", KEY_BOOL, 0, AT(restapi.allow_http), 0, 0, 0, NULL, NULL},
    {"restapi.allowlist", KEY_TEXTS, 0, AT(restapi.allowlist), 0, 0, 0, NULL, NULL},
    {"restapi.allowlist_include_members", KEY_BOOL, 0, AT(restapi.allowlist_include_members), 0, 0, 0, NULL, NULL},
    {"restapi.allow_unauthenticated", KEY_BOOL, 0, AT(restapi.allow_unauthenticated), 0, 0, 0, NULL, NULL},
    {"restapi.http_extra_headers", KEY_MAP, 0, AT(restapi.http_extra_headers), 0, 0, 0, NULL, NULL},
    {"restapi.https_extra_headers", KEY_MAP, 0, AT(restapi.https_extra_headers), 0, 0, 0, NULL, NULL},
    {"restapi.request_queue_size", KEY_INT, KEY_RESTART, AT(restapi.request_queue_size), 5, 0, 4096, NULL, NULL},
    {"restapi.server_tokens", KEY_CHOICE, 0, AT(restapi.server_tokens), 0, 0, 0, "Original|Minimal|ProductOnly", NULL},
    {"restapi.handshake_timeout", KEY_SCALAR, KEY_UNUSED, NONE, 0, 0, 0, NULL, NULL},
    {"restapi.request_timeout", KEY_SCALAR, KEY_UNUSED, NONE, 0, 0, 0, NULL, NULL},
    {"restapi.thread_pool_size", KEY_INT, KEY_UNUSED, NONE, 5, 5, INT_MAX, NULL, NULL},

    {"ctl", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"ctl.insecure", KEY_BOOL, 0, AT(ctl.insecure), 0, 0, 0, NULL, NULL},
    {"ctl.cacert", KEY_TEXT, 0, AT(ctl.cacert), 0, 0, 0, NULL, NULL},
    {"ctl.certfile", KEY_TEXT, 0, AT(ctl.certfile), 0, 0, 0, NULL, NULL},
    {"ctl.keyfile", KEY_TEXT, 0, AT(ctl.keyfile), 0, 0, 0, NULL, NULL},
    {"ctl.keyfile_password", KEY_TEXT, KEY_SECRET, AT(ctl.keyfile_password), 0, 0, 0, NULL, NULL},
    {"ctl.authentication", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"ctl.authentication.username", KEY_TEXT, 0, AT(ctl.username), 0, 0, 0, NULL, NULL},
    {"ctl.authentication.password", KEY_TEXT, KEY_SECRET, AT(ctl.password), 0, 0, 0, NULL, NULL},

    {"watchdog", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"watchdog.mode", KEY_ENUM, 0, AT(watchdog.mode), 1, 0, 0, "off,false,disable,disabled|automatic,auto|required,require", NULL},
    {"watchdog.device", KEY_TEXT, 0, AT(watchdog.device), 0, 0, 0, "/dev/watchdog", NULL},
    {"watchdog.safety_margin", KEY_INT, 0, AT(watchdog.safety_margin), INT_MIN, -1, 3600, NULL, NULL},
    {"watchdog.driver", KEY_TEXT, 0, AT(watchdog.driver), 0, 0, 0, "default", NULL},

    {"vip", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"vip.address", KEY_TEXT, 0, AT(vip.address), 0, 0, 0, NULL, NULL},
    {"vip.interface", KEY_TEXT, 0, AT(vip.interface), 0, 0, 0, NULL, NULL},

    {"pgbouncer", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"pgbouncer.include_file", KEY_TEXT, 0, AT(pgbouncer.include_file), 0, 0, 0, NULL, NULL},
    {"pgbouncer.databases", KEY_MAP, 0, AT(pgbouncer.databases), 0, 0, 0, NULL, NULL},
    {"pgbouncer.manage_access", KEY_BOOL, 0, AT(pgbouncer.manage_access), 0, 0, 0, NULL, NULL},
    {"pgbouncer.pool_mode", KEY_CHOICE, 0, AT(pgbouncer.pool_mode), 0, 0, 0, "session|transaction", NULL},
    {"pgbouncer.host", KEY_TEXT, 0, AT(pgbouncer.host), 0, 0, 0, "/var/run/postgresql", NULL},
    {"pgbouncer.port", KEY_INT, 0, AT(pgbouncer.port), 6432, 1, 65535, NULL, NULL},
    {"pgbouncer.remote", KEY_ADDRESSES, 0, AT(pgbouncer.remote), 0, 0, 0, NULL, NULL},
    {"pgbouncer.username", KEY_TEXT, 0, AT(pgbouncer.username), 0, 0, 0, "pgbouncer", NULL},
    {"pgbouncer.password", KEY_TEXT, KEY_SECRET, AT(pgbouncer.password), 0, 0, 0, NULL, NULL},
    {"pgbouncer.sslmode", KEY_CHOICE, 0, AT(pgbouncer.sslmode), 2, 0, 0, "disable|allow|prefer|require|verify-ca|verify-full", NULL},
    {"pgbouncer.sslrootcert", KEY_TEXT, 0, AT(pgbouncer.sslrootcert), 0, 0, 0, NULL, NULL},
    {"pgbouncer.drain_timeout", KEY_MS, 0, AT(pgbouncer.drain_timeout_ms), 5000, 100, 60000, NULL, NULL},
    {"pgbouncer.pause_timeout", KEY_MS, 0, AT(pgbouncer.pause_timeout_ms), 30000, 1000, 120000, NULL, NULL},

    {"tags", KEY_SECTION, KEY_OPEN, NONE, 0, 0, 0, NULL, NULL},
    {"tags.nofailover", KEY_SCALAR, 0, NONE, 0, 0, 0, NULL, NULL},
    {"tags.failover_priority", KEY_INT, 0, AT(tags.failover_priority), 1, INT_MIN, INT_MAX, NULL, NULL},
    {"tags.noloadbalance", KEY_SCALAR, 0, NONE, 0, 0, 0, NULL, NULL},
    {"tags.clonefrom", KEY_SCALAR, 0, NONE, 0, 0, 0, NULL, NULL},
    {"tags.nosync", KEY_SCALAR, 0, NONE, 0, 0, 0, NULL, NULL},
    {"tags.sync_priority", KEY_INT, 0, AT(tags.sync_priority), 1, INT_MIN, INT_MAX, NULL, NULL},
    {"tags.replicatefrom", KEY_TEXT, 0, AT(tags.replicatefrom), 0, 0, 0, NULL, NULL},
    {"tags.nostream", KEY_SCALAR, 0, NONE, 0, 0, 0, NULL, NULL},

    {"raft", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"raft.self_addr", KEY_ADDRESS, 0, AT(raft.self_addr), 0, 0, 0, NULL, NULL}, /* required: config.c */
    {"raft.bind_addr", KEY_ADDRESS, 0, AT(raft.bind_addr), 0, 0, 0, NULL, NULL},
    {"raft.partner_addrs", KEY_ADDRESSES, 0, AT(raft.partner_addrs), 0, 0, 0, NULL, NULL},
    {"raft.data_dir", KEY_TEXT, KEY_RESTART, AT(raft.data_dir), 0, 0, 0, NULL, NULL},
    {"raft.password", KEY_TEXT, KEY_SECRET, AT(raft.password), 0, 0, 0, NULL, NULL},
    {"raft.accepted_password", KEY_TEXT, KEY_SECRET, AT(raft.accepted_password), 0, 0, 0, NULL, NULL},
    {"raft.certfile", KEY_TEXT, 0, AT(raft.certfile), 0, 0, 0, NULL, NULL},
    {"raft.keyfile", KEY_TEXT, 0, AT(raft.keyfile), 0, 0, 0, NULL, NULL},
    {"raft.keyfile_password", KEY_TEXT, KEY_SECRET, AT(raft.keyfile_password), 0, 0, 0, NULL, NULL},
    {"raft.cafile", KEY_TEXT, 0, AT(raft.cafile), 0, 0, 0, NULL, NULL},
    {"raft.voter", KEY_BOOL, KEY_RESTART, AT(raft.voter), 1, 0, 0, NULL, NULL},
    {"raft.auto_bootstrap", KEY_BOOL, KEY_RESTART, AT(raft.auto_bootstrap), 1, 0, 0, NULL, NULL},
    {"raft.auto_reseed", KEY_BOOL, KEY_RESTART, AT(raft.auto_reseed), 0, 0, 0, NULL, NULL},
    {"raft.initial_primary", KEY_TEXT, 0, AT(raft.initial_primary), 0, 0, 0, NULL, NULL},
    {"raft.election_timeout", KEY_MS, KEY_RESTART, AT(raft.election_timeout_ms), 500, 50, 60000, NULL, NULL},
    {"raft.heartbeat", KEY_MS, KEY_RESTART, AT(raft.heartbeat_ms), 200, 10, 10000, NULL, NULL},
    {"raft.min_timeout", KEY_SCALAR, KEY_TIMING, NONE, 0, 0, 0, NULL, NULL},
    {"raft.max_timeout", KEY_SCALAR, KEY_TIMING, NONE, 0, 0, 0, NULL, NULL},
    {"raft.connection_timeout", KEY_SCALAR, KEY_TIMING, NONE, 0, 0, 0, NULL, NULL},
    {"raft.append_entries_period", KEY_SCALAR, KEY_TIMING, NONE, 0, 0, 0, NULL, NULL},
    {"raft.connection_retry_time", KEY_SCALAR, KEY_TIMING, NONE, 0, 0, 0, NULL, NULL},
    {"raft.leader_fallback_timeout", KEY_SCALAR, KEY_TIMING, NONE, 0, 0, 0, NULL, NULL},

    {"etcd", KEY_ANY, KEY_STORE, NONE, 0, 0, 0, NULL, NULL},
    {"etcd3", KEY_ANY, KEY_STORE, NONE, 0, 0, 0, NULL, NULL},
    {"consul", KEY_ANY, KEY_STORE, NONE, 0, 0, 0, NULL, NULL},
    {"zookeeper", KEY_ANY, KEY_STORE, NONE, 0, 0, 0, NULL, NULL},
    {"exhibitor", KEY_ANY, KEY_STORE, NONE, 0, 0, 0, NULL, NULL},
    {"kubernetes", KEY_ANY, KEY_STORE, NONE, 0, 0, 0, NULL, NULL},
    {"citus", KEY_ANY, KEY_LATER, NONE, 0, 0, 0, NULL, NULL},

    {"postgresql", KEY_SECTION, KEY_OPEN, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.listen", KEY_LISTEN, KEY_RUN | KEY_LOCAL, AT(postgresql.listen), 5432, 0, 0, NULL, "postgresql: {listen: '0.0.0.0:5432'}"},
    {"postgresql.connect_address", KEY_ADDRESS, KEY_LOCAL, AT(postgresql.connect_address), 5432, 0, 0, NULL, NULL},
    {"postgresql.proxy_address", KEY_ADDRESS, KEY_LOCAL, AT(postgresql.proxy_address), 5432, 0, 0, NULL, NULL},
    {"postgresql.data_dir", KEY_TEXT, KEY_RUN | KEY_LOCAL | KEY_RESTART | KEY_NO_RELOAD, AT(postgresql.data_dir), 0, 0, 0, NULL, "postgresql: {data_dir: /var/lib/postgresql/main}"},
    {"postgresql.config_dir", KEY_TEXT, KEY_LOCAL, AT(postgresql.config_dir), 0, 0, 0, NULL, NULL},
    {"postgresql.config_base_name", KEY_TEXT, KEY_LOCAL, AT(postgresql.config_base_name), 0, 0, 0, "postgresql", NULL},
    {"postgresql.custom_conf", KEY_TEXT, KEY_LOCAL, AT(postgresql.custom_conf), 0, 0, 0, NULL, NULL},
    {"postgresql.pgpass", KEY_TEXT, KEY_LOCAL, AT(postgresql.pgpass), 0, 0, 0, NULL, NULL},
    {"postgresql.bin_dir", KEY_TEXT, KEY_LOCAL, AT(postgresql.bin_dir), 0, 0, 0, NULL, NULL},
    {"postgresql.bin_name", KEY_SECTION, KEY_LOCAL, AT(postgresql.bin_name), 0, 0, 0, NULL, NULL},
    {"postgresql.bin_name.pg_ctl", KEY_TEXT, KEY_UNUSED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.bin_name.initdb", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.bin_name.pg_controldata", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.bin_name.pg_basebackup", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.bin_name.postgres", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.bin_name.pg_isready", KEY_TEXT, KEY_UNUSED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.bin_name.pg_rewind", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.database", KEY_TEXT, KEY_LOCAL, AT(postgresql.database), 0, 0, 0, "postgres", NULL},
    {"postgresql.agent_rules", KEY_BOOL, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.use_unix_socket", KEY_BOOL, KEY_LOCAL, AT(postgresql.use_unix_socket), 0, 0, 0, NULL, NULL},
    {"postgresql.use_unix_socket_repl", KEY_BOOL, KEY_LOCAL, AT(postgresql.use_unix_socket_repl), 0, 0, 0, NULL, NULL},
    {"postgresql.krbsrvname", KEY_TEXT, KEY_LOCAL, AT(postgresql.krbsrvname), 0, 0, 0, NULL, NULL},
    {"postgresql.authentication", KEY_SECTION, KEY_LOCAL, NONE, 0, 0, 0, NULL, NULL},
    ROLE(superuser, KEY_RUN, "postgresql: {authentication: {superuser: {username: postgres, password: ...}}}"),
    ROLE(replication, KEY_RUN, "postgresql: {authentication: {replication: {username: replicator, password: ...}}}"),
    ROLE(rewind, 0, NULL),
    {"postgresql.parameters", KEY_MAP, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.parameters_primary", KEY_MAP, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.parameters_replica", KEY_MAP, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.parameters_standby_leader", KEY_MAP, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_hba", KEY_LINES, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_hba_primary", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_hba_replica", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_hba_standby_leader", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_ident", KEY_LINES, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_ident_primary", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_ident_replica", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_ident_standby_leader", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_hosts", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_hosts_primary", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_hosts_replica", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_hosts_standby_leader", KEY_LINES, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.recovery_conf", KEY_MAP, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pg_ctl_timeout", KEY_SECONDS, KEY_COPIED, NONE, 60, 0, SECONDS_MAX, NULL, NULL},
    {"postgresql.callbacks", KEY_SECTION, KEY_OPEN | KEY_NOT_IN_TRIAL, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.callbacks.on_reload", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.callbacks.on_restart", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.callbacks.on_role_change", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.callbacks.on_start", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.callbacks.on_stop", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.pre_promote", KEY_TEXT, KEY_NOT_IN_TRIAL, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.before_stop", KEY_TEXT, KEY_NOT_IN_TRIAL, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.standby_feedback", KEY_BOOL, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.allow_alter_system", KEY_BOOL, KEY_DYNAMIC | KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.background_workers", KEY_BOOL, KEY_DYNAMIC | KEY_COPIED, NONE, 1, 0, 0, NULL, NULL},
    {"postgresql.use_slots", KEY_BOOL, KEY_DYNAMIC | KEY_COPIED, NONE, 1, 0, 0, NULL, NULL},
    {"postgresql.use_pg_rewind", KEY_BOOL, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.rewind", KEY_OPTIONS, KEY_COPIED | KEY_LENIENT, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.remove_data_directory_on_rewind_failure", KEY_BOOL, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.remove_data_directory_on_diverged_timelines", KEY_BOOL, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.create_replica_methods", KEY_TEXTS, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.create_replica_method", KEY_TEXTS, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.basebackup", KEY_OPTIONS, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"postgresql.gentle_basebackup", KEY_BOOL, KEY_COPIED, NONE, 1, 0, 0, NULL, NULL},

    {"bootstrap", KEY_SECTION, KEY_OPEN, AT(bootstrap), 0, 0, 0, NULL, NULL},
    {"bootstrap.method", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.initdb", KEY_OPTIONS, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.superuser", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.superuser.username", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.superuser.password", KEY_TEXT, KEY_SECRET, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.pg_hba", KEY_LINES, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.post_initdb", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.post_bootstrap", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.post_init", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.users", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL}, /* removed; config.c says so */
    {"bootstrap.dcs", KEY_SECTION, 0, NONE, 0, 0, 0, NULL, NULL},
    /* The dynamic configuration. dynconf.c reads the rows with KEY_IN_DYNCONF; other keys have their own parsers. */
    {"bootstrap.dcs.ttl", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(ttl_ms), 3, 1, 3600, NULL, NULL},
    {"bootstrap.dcs.loop_wait", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(loop_wait_ms), 1, 1, 3600, NULL, NULL},
    {"bootstrap.dcs.retry_timeout", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(retry_timeout_ms), 1, 1, 3600, NULL, NULL},
    {"bootstrap.dcs.maximum_lag_on_failover", KEY_SIZE, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(maximum_lag_on_failover), 1048576, 0, INT64_MAX, NULL, NULL},
    {"bootstrap.dcs.maximum_lag_on_syncnode", KEY_SIZE, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(maximum_lag_on_syncnode), -1, -1, INT64_MAX, NULL, NULL},
    {"bootstrap.dcs.max_timelines_history", KEY_INT, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(max_timelines_history), 0, 0, INT32_MAX, NULL, NULL},
    {"bootstrap.dcs.check_timeline", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(check_timeline), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.primary_start_timeout", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(primary_start_timeout_ms), 300, 0, SECONDS_MAX, "master_start_timeout", NULL},
    {"bootstrap.dcs.master_start_timeout", KEY_SCALAR, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.primary_stop_timeout", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(primary_stop_timeout_ms), 0, 0, SECONDS_MAX, "master_stop_timeout", NULL},
    {"bootstrap.dcs.master_stop_timeout", KEY_SCALAR, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.primary_race_backoff", KEY_SCALAR, KEY_UNUSED | KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.storage_timeout", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(storage_timeout_ms), 10, 1, 3600, NULL, NULL},
    {"bootstrap.dcs.promotion_timeout", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(promotion_timeout_ms), 10, 1, 3600, NULL, NULL},
    {"bootstrap.dcs.primary_hang_timeout", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(primary_hang_timeout_ms), 15, 0, 3600, NULL, NULL},
    {"bootstrap.dcs.boot_timeout", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(boot_timeout_ms), 30, 0, 3600, NULL, NULL},
    {"bootstrap.dcs.failover_catch_up_timeout", KEY_SCALAR, KEY_UNUSED | KEY_NEVER_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.maximum_replay_on_switchover", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(maximum_replay_on_switchover_ms), 10, 0, 86400, NULL, NULL},
    {"bootstrap.dcs.crash_election", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(crash_election), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.crash_handover", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(crash_handover), 1, 0, 0, NULL, NULL},
    {"bootstrap.dcs.synchronous_mode", KEY_SCALAR, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.synchronous_mode_strict", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(sync_strict), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.synchronous_node_count", KEY_INT, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(sync_node_count), 1, INT32_MIN, INT32_MAX, NULL, NULL},
    {"bootstrap.dcs.synchronous_cross_site", KEY_SCALAR, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.manage_synchronized_standby_slots", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(manages_awaited_slots), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.failsafe_mode", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(failsafe_mode), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.pause", KEY_BOOL, KEY_IN_DYNCONF | KEY_NEVER_COPIED, DYN_AT(pause), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.member_slots_ttl", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(member_slots_ttl_ms), 1800, 0, SECONDS_MAX, NULL, NULL},
    {"bootstrap.dcs.session_switchover", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(session_switchover), 1, 0, 0, NULL, NULL},
    {"bootstrap.dcs.alarm_full_after", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(alarm_full_after_ms), 30, 0, SECONDS_MAX, NULL, NULL},
    {"bootstrap.dcs.alarm_blocked_after", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(alarm_blocked_after_ms), 60, 0, SECONDS_MAX, NULL, NULL},
    {"bootstrap.dcs.alarm_vacuum_after", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(alarm_vacuum_after_ms), 3600, 0, SECONDS_MAX, NULL, NULL},
    {"bootstrap.dcs.alarm_failing_after", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(alarm_failing_after_ms), 120, 0, SECONDS_MAX, NULL, NULL},
    {"bootstrap.dcs.alarm_api_after", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(alarm_api_after_ms), 5, 0, SECONDS_MAX, NULL, NULL},
    {"bootstrap.dcs.activity_history", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, NONE, 1, 0, 0, NULL, NULL},
    {"bootstrap.dcs.read_only_intended", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(read_only_intended), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.member_slots_vacuum_ttl", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(member_slots_vacuum_ttl_ms), 0, 0, SECONDS_MAX, NULL, NULL},
    {"bootstrap.dcs.member_slots_protect_disk", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(member_slots_protect_disk), 1, 0, 0, NULL, NULL},
    {"bootstrap.dcs.disk_reserve", KEY_SIZE, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(disk_reserve), 0, 0, INT64_MAX, NULL, NULL},
    {"bootstrap.dcs.auto_reinit_per_day", KEY_INT, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(auto_reinit_per_day), 0, 0, 1000, NULL, NULL},
    {"bootstrap.dcs.maintenance_window", KEY_SCALAR, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.maintenance_reboot", KEY_SCALAR, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.scrub_every", KEY_SECONDS, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(scrub_every_ms), 604800, 0, SECONDS_MAX, NULL, NULL},
    {"bootstrap.dcs.scrub_rate", KEY_SIZE, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(scrub_rate), 33554432, 0, INT64_MAX, NULL, NULL},
    {"bootstrap.dcs.auto_heal", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(auto_heal), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.warm_standbys", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(warm_standbys), 1, 0, 0, NULL, NULL},
    {"bootstrap.dcs.warm_rate", KEY_SIZE, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(warm_rate), 134217728, 0, INT64_MAX, NULL, NULL},
    {"bootstrap.dcs.scope_in_application_name", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(scope_in_application_name), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.hold_commit_cancel", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(hold_commit_cancel), 1, 0, 0, NULL, NULL},
    {"bootstrap.dcs.site_mode", KEY_TEXT, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.notify", KEY_ANY, KEY_NOT_RESTORED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.certificate", KEY_ANY, KEY_NOT_RESTORED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.lasting_certificates", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(lasting_certificates), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup", KEY_SECTION, KEY_NOT_IN_TRIAL, NONE, 0, 0, 0, NULL, NULL}, /* backup_settings.c checks the values */
    {"bootstrap.dcs.backup.repository", KEY_ANY, KEY_NOT_RESTORED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.secret", KEY_ANY, KEY_NOT_RESTORED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.cipher_secret", KEY_ANY, KEY_NOT_RESTORED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.authority", KEY_ANY, KEY_NOT_RESTORED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.blocks", KEY_ANY, KEY_NOT_RESTORED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.give_up_wal", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.repository_id", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.stanza", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.start_time", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.s3_endpoint", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.s3_region", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.s3_ca_file", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.s3_uri_style", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.keep", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.full_every", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.incremental_every", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.verify_every", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.check_every", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.backup.processes", KEY_ANY, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.virtual_ip", KEY_SECTION, KEY_EXCLUSIVE, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.virtual_ip.address", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.virtual_ip.sites", KEY_MAP, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.vote_follows_primary", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(vote_follows_primary), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.returning_members", KEY_LIST, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.slots_strict", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(slots_strict), 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.slots_automatic", KEY_BOOL, KEY_IN_DYNCONF | KEY_COPIED, DYN_AT(slots_automatic), 1, 0, 0, NULL, NULL},
    {"bootstrap.dcs.slots", KEY_MAP, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.slots.NAME.type", KEY_CHOICE, KEY_OF_ENTRY, NONE, 0, 0, 0, "physical|logical", NULL},
    {"bootstrap.dcs.slots.NAME.database", KEY_TEXT, KEY_OF_ENTRY, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.slots.NAME.plugin", KEY_TEXT, KEY_OF_ENTRY, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.slots.NAME.keep_max", KEY_SIZE, KEY_OF_ENTRY, NONE, 10737418240, 0, INT64_MAX, NULL, NULL},
    {"bootstrap.dcs.slots.NAME.keep_max_action", KEY_CHOICE, KEY_OF_ENTRY, NONE, 0, 0, 0, "warn|drop", NULL},
    {"bootstrap.dcs.slots.NAME.alarm_after", KEY_SECONDS, KEY_OF_ENTRY, NONE, 180, 0, INT32_MAX, NULL, NULL},
    {"bootstrap.dcs.slots.NAME.cluster_type", KEY_CHOICE, KEY_OF_ENTRY, NONE, 0, 0, 0, "primary|standby", NULL},
    {"bootstrap.dcs.permanent_slots", KEY_MAP, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.permanent_replication_slots", KEY_MAP, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.ignore_slots", KEY_LIST, KEY_COPIED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.ignore_slots[].name", KEY_TEXT, KEY_OF_ENTRY, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.ignore_slots[].type", KEY_CHOICE, KEY_OF_ENTRY, NONE, 0, 0, 0, "physical|logical", NULL},
    {"bootstrap.dcs.ignore_slots[].database", KEY_TEXT, KEY_OF_ENTRY, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.ignore_slots[].plugin", KEY_TEXT, KEY_OF_ENTRY, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster", KEY_SECTION, KEY_NOT_RESTORED, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster.host", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster.port", KEY_SCALAR, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster.primary_slot_name", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster.application_name", KEY_SCALAR, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster.create_replica_methods", KEY_TEXTS, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster.restore_command", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster.archive_cleanup_command", KEY_TEXT, 0, NONE, 0, 0, 0, NULL, NULL},
    {"bootstrap.dcs.standby_cluster.recovery_min_apply_delay", KEY_SCALAR, 0, NONE, 0, 0, 0, NULL, NULL},
};
/* clang-format on */

#define KEYS_NR (sizeof(keys) / sizeof(keys[0]))

const struct config_key *config_key_at(size_t i)
{
    return i < KEYS_NR ? &keys[i] : NULL;
}

/* bootstrap.dcs.postgresql.X is described by postgresql.X. */
static const char *table_path(const char *path)
{
    size_t len = sizeof(DCS_PREFIX) - 1;

    if (strncmp(path, DCS_PREFIX, len) == 0 && strncmp(path + len, "postgresql", 10) == 0 &&
        (path[len + 10] == 0 || path[len + 10] == '.'))
        return path + len;
    return path;
}

const struct config_key *config_key_find(const char *path)
{
    path = table_path(path);
    return FIRST_OF(keys, KEYS_NR, key, strcmp(key->path, path) == 0);
}

/* Length of the section part, with the dot. */
static size_t section_len(const char *path)
{
    const char *dot = strrchr(path, '.');

    return dot == NULL ? 0 : (size_t)(dot - path) + 1;
}

const char *config_key_near(const char *path)
{
    const char *known = table_path(path);
    size_t len = section_len(known);
    struct nearest search = nearest_begin(known + len);

    for (size_t i = 0; i < KEYS_NR; i++)
        if (section_len(keys[i].path) == len && strncmp(keys[i].path, known, len) == 0)
            nearest_offer(&search, keys[i].path + len);
    return search.best == NULL ? NULL : search.best - len; /* the whole path of that key */
}

const char *config_key_elsewhere(const char *path)
{
    const char *leaf = path + section_len(path), *found = NULL, *same_top = NULL;
    size_t top_len = strcspn(path, ".") + 1, found_nr = 0, same_top_nr = 0;

    for (size_t i = 0; i < KEYS_NR; i++) {
        if ((keys[i].flags & KEY_OF_ENTRY) != 0 || strcmp(keys[i].path + section_len(keys[i].path), leaf) != 0)
            continue;
        found = keys[i].path;
        found_nr++;
        if (section_len(path) > 0 && strncmp(keys[i].path, path, top_len) == 0) {
            same_top = keys[i].path;
            same_top_nr++;
        }
    }
    if (same_top_nr == 1)
        return same_top;
    return found_nr == 1 ? found : NULL; /* in several sections: no guess */
}

/* ---- values ---- */

static void expected_words(const char *words, struct buf *out)
{
    size_t len;

    for (; *words != 0; words += len + (words[len] == '|')) {
        len = strcspn(words, "|");
        buf_printf(out, " %.*s", (int)strcspn(words, ",|"), words);
        if (words[len] == '|')
            buf_append(out, ",", 1);
    }
}

/* What a key's place in struct config holds. The numbers come last. */
enum holder { HOLDS_NOTHING, HOLDS_JSON, HOLDS_TEXT, HOLDS_LIST, HOLDS_BOOL, HOLDS_INT, HOLDS_SIZE };

static const struct {
    enum holder holder;
    const char *expected;
} types[] = {
    [KEY_SECTION] = {HOLDS_JSON, "a map"},
    [KEY_TEXT] = {HOLDS_TEXT, "text"},
    [KEY_CHOICE] = {HOLDS_TEXT, "one of"},
    [KEY_ENUM] = {HOLDS_INT, "one of"},
    [KEY_BOOL] = {HOLDS_BOOL, "a boolean (on or off)"},
    [KEY_INT] = {HOLDS_INT, "an integer"},
    [KEY_SIZE] = {HOLDS_SIZE, "a size in bytes, or with a unit such as 25MB"},
    [KEY_SECONDS] = {HOLDS_INT, "seconds, or a time with a unit such as 1min"},
    [KEY_MS] = {HOLDS_INT, "seconds such as 0.5, or a time with a unit such as 500ms"},
    [KEY_ADDRESS] = {HOLDS_TEXT, "host:port"},
    [KEY_LISTEN] = {HOLDS_TEXT, "host:port, several hosts separated by commas"},
    [KEY_TEXTS] = {HOLDS_LIST, "a list of texts"},
    [KEY_ADDRESSES] = {HOLDS_LIST, "a list of host:port"},
    [KEY_LINES] = {HOLDS_NOTHING, "a list of lines (texts)"},
    [KEY_MAP] = {HOLDS_JSON, "a map"},
    [KEY_LIST] = {HOLDS_NOTHING, "a list"},
    [KEY_OPTIONS] = {HOLDS_NOTHING, "a map or a list"},
    [KEY_SCALAR] = {HOLDS_NOTHING, "text, a number or a boolean"},
    [KEY_ANY] = {HOLDS_JSON, "a value"},
};

static enum holder holder_of(const struct config_key *key)
{
    assert(key->at == KEY_NOWHERE || types[key->type].holder != HOLDS_NOTHING);
    if (key->at == KEY_NOWHERE || (key->flags & KEY_IN_DYNCONF) != 0)
        return HOLDS_NOTHING;
    return types[key->type].holder;
}

/* A number of the dynamic configuration need only be a scalar here. dynconf.c checks its unit and bounds, because it
 * raises a value that is too small instead of refusing it. */
static bool is_dynamic_number(const struct config_key *key)
{
    return (key->flags & KEY_IN_DYNCONF) != 0 && key->type != KEY_BOOL;
}

void config_key_expected(const struct config_key *key, struct buf *out)
{
    if (is_dynamic_number(key)) {
        buf_printf(out, "%s", types[KEY_SCALAR].expected);
        return;
    }
    buf_printf(out, "%s", types[key->type].expected);
    if (key->type == KEY_CHOICE || key->type == KEY_ENUM)
        expected_words(key->words, out);
    else if (key->type == KEY_ADDRESS && key->dflt != 0)
        buf_printf(out, " or host");
    else if (key->type == KEY_MS)
        buf_printf(out, ", %" PRId64 "ms to %" PRId64 "ms", key->min, key->max);
    else if (strcmp(key->path, "log.mode") == 0)
        buf_printf(out, " such as 0640");
    else if ((key->type == KEY_INT || key->type == KEY_SECONDS) && key->max != 0)
        buf_printf(out, ", %" PRId64 " to %" PRId64, key->min, key->max);
}

/* Index of the choice that text names, -1 when it names none. The choice itself is *ret (len
 * bytes). */
static int find_word(const char *words, const char *text, const char **ret, size_t *ret_len)
{
    size_t len;

    for (int i = 0; *words != 0; i++) {
        *ret = words;
        *ret_len = strcspn(words, ",|");
        for (;; words += len + 1) {
            len = strcspn(words, ",|");
            if (strlen(text) == len && strncasecmp(words, text, len) == 0)
                return i;
            if (words[len] != ',')
                break;
        }
        words += len + (words[len] == '|');
    }
    return -1;
}

static const char *word_text(const json_t *value)
{
    if (json_is_boolean(value))
        return json_is_true(value) ? "true" : "off"; /* an unquoted off is a boolean in YAML 1.1 */
    return json_string_value(value);
}

/* Milliseconds from "500ms", "0.5s", or a bare number of seconds. */
static bool parse_ms(const json_t *value, int64_t *ret)
{
    char text[64];
    int len;

    if (json_is_string(value))
        len = snprintf(text, sizeof(text), "%ss", json_string_value(value));
    else if (json_is_integer(value))
        len = snprintf(text, sizeof(text), "%" JSON_INTEGER_FORMAT "s", json_integer_value(value));
    else if (json_is_real(value))
        len = snprintf(text, sizeof(text), "%.9fs", json_real_value(value));
    else
        return false;
    if (len < 0 || (size_t)len >= sizeof(text))
        return false;
    return value_parse_int_text(text, "ms", ret) ||
           (json_is_string(value) && value_parse_int_text(json_string_value(value), "ms", ret));
}

static bool parse_number(const struct config_key *key, const json_t *value, int64_t *ret)
{
    bool found = key->type == KEY_MS ? parse_ms(value, ret)
                                     : value_parse_int(value,
                                                       key->type == KEY_SIZE      ? "B"
                                                       : key->type == KEY_SECONDS ? "s"
                                                                                  : NULL,
                                                       ret);

    return found && ((key->min == 0 && key->max == 0) || (*ret >= key->min && *ret <= key->max));
}

static bool valid_address(const char *address, const struct config_key *key)
{
    char host[ADDR_LEN];
    int port;

    return address != NULL && strlen(address) < ADDR_LEN &&
           (key->type == KEY_LISTEN || strchr(address, ',') == NULL || strpbrk(address, " \t[") == NULL) &&
           config_split_address(address, (int)key->dflt, host, sizeof(host), &port) == 0;
}

static bool valid_item(const struct config_key *key, const json_t *item)
{
    if (key->type == KEY_ADDRESSES)
        return valid_address(json_string_value(item), key);
    return json_is_string(item);
}

static bool valid_items(const struct config_key *key, const json_t *value)
{
    if (json_is_string(value) && key->type != KEY_LINES)
        return valid_item(key, value);
    for (size_t i = 0; i < json_array_size(value); i++)
        if (!valid_item(key, json_array_get(value, i)))
            return false;
    return json_is_array(value);
}

/* Is the value of the key's type and within its bounds? Numbers are left in *ret. */
static bool valid_value(const struct config_key *key, const json_t *value, int64_t *ret)
{
    const char *word;
    size_t len;
    bool yes;

    *ret = 0;
    switch (is_dynamic_number(key) ? KEY_SCALAR : key->type) {
    case KEY_SECTION:
    case KEY_MAP:
        return json_is_object(value);
    case KEY_TEXT:
        return json_is_string(value);
    case KEY_CHOICE:
    case KEY_ENUM:
        if (word_text(value) == NULL)
            return false;
        *ret = find_word(key->words, word_text(value), &word, &len);
        return *ret >= 0 && ((key->flags & KEY_OF_ENTRY) == 0 || strncmp(word, word_text(value), len) == 0);
    case KEY_BOOL:
        if (!value_parse_bool(value, &yes))
            return false;
        *ret = yes;
        return true;
    case KEY_INT:
    case KEY_SIZE:
    case KEY_SECONDS:
    case KEY_MS:
        return parse_number(key, value, ret);
    case KEY_ADDRESS:
    case KEY_LISTEN:
        return valid_address(json_string_value(value), key);
    case KEY_TEXTS:
    case KEY_ADDRESSES:
    case KEY_LINES:
        return valid_items(key, value);
    case KEY_LIST:
        return json_is_array(value);
    case KEY_OPTIONS:
        return json_is_object(value) || json_is_array(value);
    case KEY_SCALAR:
        return json_is_string(value) || json_is_number(value) || json_is_boolean(value);
    case KEY_ANY:
        return true;
    }
    return false;
}

static int store_text(char **at, const char *text, size_t len)
{
    char *copy = strndup(text, len);

    if (copy == NULL)
        return ERR_NOMEM;
    text_replace(at, copy);
    return 0;
}

static void list_free(struct config_list *list)
{
    for (size_t i = 0; i < list->n; i++)
        free(list->items[i]);
    free(list->items);
    *list = (struct config_list){0};
}

static int store_list(struct config_list *at, const json_t *value)
{
    size_t n = json_is_array(value) ? json_array_size(value) : 1;
    struct config_list list = {.items = calloc(n + 1, sizeof(char *))};

    if (list.items == NULL)
        return ERR_NOMEM;
    for (; list.n < n; list.n++) {
        const json_t *item = json_is_array(value) ? json_array_get(value, list.n) : value;
        list.items[list.n] = strdup(json_string_value(item));
        if (list.items[list.n] == NULL) {
            list_free(&list);
            return ERR_NOMEM;
        }
    }
    list_free(at);
    *at = list;
    return 0;
}

static int store(const struct config_key *key, json_t *value, int64_t number, void *at)
{
    const char *text = json_string_value(value);
    size_t len = json_string_length(value);

    switch (holder_of(key)) {
    case HOLDS_JSON:
        json_decref(*(json_t **)at);
        *(json_t **)at = json_incref(value);
        return 0;
    case HOLDS_TEXT:
        if (key->type == KEY_CHOICE)
            find_word(key->words, word_text(value), &text, &len);
        return store_text(at, text, len);
    case HOLDS_LIST:
        return store_list(at, value);
    case HOLDS_BOOL:
        *(bool *)at = number != 0;
        return 0;
    case HOLDS_INT:
        assert(number >= INT_MIN);
        assert(number <= INT_MAX);
        *(int *)at = (int)number;
        return 0;
    case HOLDS_SIZE:
        *(uint64_t *)at = (uint64_t)number;
        return 0;
    default:
        return ERR_INVALID;
    }
}

bool config_key_valid(const struct config_key *key, const json_t *value)
{
    int64_t number;

    return valid_value(key, value, &number);
}

bool config_key_number(const struct config_key *key, const json_t *value, int64_t *ret)
{
    assert(key != NULL && (key->flags & KEY_IN_DYNCONF) == 0);
    if (value != NULL && valid_value(key, value, ret))
        return true;
    *ret = key->dflt;
    return value == NULL;
}

int config_key_store(const struct config_key *key, json_t *value, struct config *config)
{
    int64_t number;
    bool valid = valid_value(key, value, &number);

    assert(valid);
    if (!valid || holder_of(key) == HOLDS_NOTHING)
        return 0;
    return store(key, value, number, (char *)config + key->at);
}

int config_key_defaults(struct config *config)
{
    int rv = 0;

    for (const struct config_key *key = keys; key < keys + KEYS_NR && rv == 0; key++) {
        if (holder_of(key) >= HOLDS_BOOL)
            rv = store(key, NULL, key->dflt, (char *)config + key->at);
        else if (holder_of(key) == HOLDS_TEXT && key->type == KEY_TEXT && key->words != NULL)
            rv = store_text((char **)((char *)config + key->at), key->words, strlen(key->words));
    }
    return rv;
}

void config_key_free(struct config *config)
{
    for (const struct config_key *key = keys; key < keys + KEYS_NR; key++) {
        if (holder_of(key) == HOLDS_JSON)
            json_decref(*(json_t **)((char *)config + key->at));
        else if (holder_of(key) == HOLDS_TEXT)
            free(*(char **)((char *)config + key->at));
        else if (holder_of(key) == HOLDS_LIST)
            list_free((struct config_list *)((char *)config + key->at));
    }
}
