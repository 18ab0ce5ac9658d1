/* init --adopt: an existing server's settings and access rules become those of the cluster. A base backup does not
 * copy Debian's /etc/postgresql, so they have to be in pgquorum's configuration to reach the other members. */

#include "init.h"

#include "cli/config/generate.h"
#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "cli/setup/sizing.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/host_parameters.h"
#include "pgquorum/config/secret_settings.h"
#include "pgquorum/pgdata/pgconf.h"
#include "rules.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { BACKUPS_MAX = 100 };

struct adoption {
    struct setup *s;
    struct existing server;
    char config_dir[SETUP_PATH_LEN], base_name[SETUP_PATH_LEN];
    json_t *hba, *ident;
    json_t *facts, *settings; /* settings: what files and command line give, by name */
    json_t *description;
    json_t *local, *dynamic; /* its two `postgresql` sections */
};

/* ---- before the server is stopped ---- */

static int check_layout(struct adoption *a)
{
    static const char *const relocations[] = {"hba_file", "ident_file"};
    const char *file = a->server.config_file, *name = strrchr(file, '/'), *suffix = strrchr(file, '.');
    char base_file[PATH_MAX];

    if (name == NULL || suffix == NULL || strcmp(suffix, ".conf") != 0)
        return setup_fail(a->s, SETUP_FAILED, "the name of %s must end in .conf", file);
    snprintf(a->config_dir, sizeof(a->config_dir), "%.*s", (int)(name - file), file);
    snprintf(a->base_name, sizeof(a->base_name), "%.*s", (int)(suffix - name - 1), name + 1);
    snprintf(base_file, sizeof(base_file), "%s/%s.base.conf", a->config_dir, a->base_name);
    if (access(base_file, F_OK) == 0) {
        return setup_fail(a->s, SETUP_FAILED,
                          "pgquorum keeps %s as %s, but that file exists; rename it, also in any line that includes it",
                          file, base_file);
    }
    if (!account_can(a->s, "-w", a->config_dir))
        return setup_fail(a->s, SETUP_FAILED, "the user %s must be able to write to %s", a->s->user, a->config_dir);
    for (size_t i = 0; i < LENGTH_OF(relocations); i++) {
        if (existing_pins(a->s, relocations[i])) {
            return setup_fail(a->s, SETUP_FAILED, "ALTER SYSTEM has set %s; move that setting to %s", relocations[i],
                              file);
        }
    }
    return 0;
}

static int read_rules(struct adoption *a)
{
    char errmsg[ERRMSG_LEN];

    a->hba = rules_read(a->s, a->server.hba_file, errmsg);
    if (a->hba != NULL && access(a->server.ident_file, F_OK) != 0 && errno == ENOENT)
        a->ident = json_array();
    else if (a->hba != NULL)
        a->ident = rules_read(a->s, a->server.ident_file, errmsg);
    return a->ident != NULL ? 0 : setup_fail(a->s, SETUP_FAILED, "%s", errmsg);
}

static bool tls_is_pinned(const struct setup *s)
{
    return existing_pins(s, "ssl") || existing_pins(s, "ssl_cert_file") || existing_pins(s, "ssl_key_file");
}

/* Whether PostgreSQL gets a certificate from the cluster's authority, rather than keeping its TLS settings. */
static bool gets_authority(const struct adoption *a)
{
    bool own = a->server.ssl && strstr(a->server.ssl_cert_file, "ssl-cert-snakeoil") == NULL;

    return !own && !tls_is_pinned(a->s);
}

/* No mode suits such a server: a synchronous one changes what its commits wait for, and without one a failover can lose
 * commits, however careful its settings are. */
static int check_mode(struct setup *s, struct server_replication server)
{
    const char *conflict = default_mode_conflict(NULL, NULL, server);

    if (conflict == NULL || cli_flag(s->cli, "synchronous-mode"))
        return 0;
    return setup_fail(s, SETUP_UNDECIDED,
                      "you must choose the replication mode, because %s. Nothing was changed. Repeat the command with "
                      "one of:\n"
                      "  --synchronous-mode quorum\n"
                      "      Commits wait for the members that you join, and for no other standby. Once they have "
                      "joined, a failover loses no acknowledged commit.\n"
                      "  --synchronous-mode off\n"
                      "      Your settings stay in effect, but a failover can lose commits",
                      conflict);
}

static int prepare(struct adoption *a)
{
    struct setup *s = a->s;
    char situation[2 * CLI_TEXT_LEN], raft_dir[SETUP_PATH_LEN];
    int rv;

    rv = existing_inspect(s, &a->server);
    if (rv == 0)
        rv = check_layout(a);
    if (rv == 0)
        rv = read_rules(a);
    if (rv == 0)
        rv = check_mode(s, existing_replication(s, &a->server));
    if (rv == 0)
        rv = init_choose_address(s);
    if (rv == 0)
        rv = setup_check_raft_dir(s, defaults_scope(s), raft_dir);
    if (rv == 0)
        rv = setup_check_certificates(s, FILES_AUTHORITY | FILES_API | (gets_authority(a) ? FILES_POSTGRES : 0));
    if (rv != 0)
        return rv;
    if (cli_text(s->cli, "port") == NULL)
        s->port = a->server.port;
    rv = setup_check_ports(s, a->server.pid != 0 && s->port == a->server.port);
    if (rv != 0 || a->server.pid == 0)
        return rv;
    snprintf(situation, sizeof(situation),
             "PostgreSQL is running on %s. Adopting it needs one restart, which disconnects its clients.", s->data_dir);
    return setup_consent(s, situation, "Restart it now?",
                         "  --stop-existing\n      to stop it now, so that pgquorum can start it");
}

/* ---- settings ---- */

static const char *setting(const struct adoption *a, const char *name, const char *fallback)
{
    const json_t *value = json_object_get(json_object_get(a->facts, "system"), name);

    if (value == NULL || json_object_get(json_object_get(a->facts, "command_line"), name) != NULL)
        value = json_object_get(a->settings, name);
    return json_is_string(value) ? json_string_value(value) : fallback;
}

static bool setting_is_on(const struct adoption *a, const char *name)
{
    json_auto_t *value = json_string(setting(a, name, "off"));
    bool on = false;

    (void)value_parse_bool(value, &on);
    return on;
}

/* Secrets are not put into the Raft log, which a witness has too. The ssl parameters name files of the host. */
static bool stays_local(const char *name, const json_t *value)
{
    return generate_keeps_local(name) || starts_with(name, "ssl") ||
           setting_may_be_secret("postgresql.parameters", name, value);
}

static void copy_parameters(struct adoption *a)
{
    json_t *local = section_at(a->local, "parameters"), *dynamic = section_at(a->dynamic, "parameters");

    EACH_PAIR(a->settings, name, value) {
        if (!generate_omits(name))
            json_object_set(stays_local(name, value) ? local : dynamic, name, value);
    }
    /* The agent passes these on the command line, which wins over ALTER SYSTEM. */
    EACH_KEY(json_object_get(a->facts, "system"), name) {
        if (pgconf_is_controlled(name) && !generate_omits(name))
            json_object_set_new(dynamic, name, json_string(setting(a, name, "")));
    }
    json_object_del(local, "config_file");
    json_object_del(local, "hba_file");
    json_object_del(local, "ident_file");
    json_object_del(dynamic, "unix_socket_directories");
    if (json_object_get(dynamic, "stats_temp_directory") != NULL) /* only pg_ctlcluster creates Debian's */
        json_object_set_new(dynamic, "stats_temp_directory", json_string("pg_stat_tmp"));
}

/* A base backup copies what ALTER SYSTEM has set, which wins over any file of the new host. So such a value moves to
 * the local file too; unpin_host_parameters() removes it later. */
static void keep_host_parameters(struct adoption *a)
{
    json_t *local = section_at(a->local, "parameters"), *dynamic = section_at(a->dynamic, "parameters");
    buf_auto kept = {.max = CLI_TEXT_LEN};
    const char *name;

    generate_keep_host_parameters(dynamic, local);
    for (size_t i = 0; (name = host_parameter_at(i)) != NULL; i++) {
        json_auto_t *value = json_string(setting(a, name, NULL));

        json_object_del(local, name);
        if (host_parameter_stays(name, value)) {
            json_object_set(local, name, value);
            buf_printf(&kept, "%s%s = '%s'", kept.len > 0 ? ", " : "", name, json_string_value(value));
        }
    }
    if (kept.len > 0) {
        setup_warn(a->s,
                   "these settings describe this host, so they stay in %s, and new hosts get PostgreSQL's "
                   "defaults: %s",
                   a->s->file, buf_cstr(&kept));
    }
}

static void enable_replication(struct adoption *a)
{
    json_t *dynamic = section_at(a->dynamic, "parameters");
    json_auto_t *refused = json_object();
    struct pgconf_in in = {
        .dynamic = a->dynamic, .major = a->s->major, .scope = "", .listen_addresses = "", .refused = refused};
    json_auto_t *used = pgconf_parameters(&in, NULL);

    EACH_PAIR(refused, name, value) {
        setup_warn(a->s, "%s changes from '%s' to '%s': %s", name, member_text(dynamic, name), member_text(used, name),
                   json_string_value(value));
        json_object_del(dynamic, name);
    }
    if (json_object_del(dynamic, "wal_log_hints") == 0 && !setting_is_on(a, "wal_log_hints"))
        setup_warn(a->s, "wal_log_hints changes to on, for pg_rewind");
}

/* Keeps the server's existing replication slots working. */
static void keep_consumers(struct adoption *a)
{
    const char *slots = member_text(a->facts, "slots");

    if (slots[0] != '\0') {
        setup_warn(a->s, "these replication slots are kept, but survive a failover only once they are permanent: %s",
                   slots);
    } else if (setting(a, "max_slot_wal_keep_size", NULL) == NULL) {
        sizing_bound_slots(a->s, section_at(a->dynamic, "parameters"));
    }
}

/* Returns the former listen_addresses with this member's address added, or "*" where a list would not do. */
static json_t *listen_address(const struct adoption *a)
{
    const struct setup *s = a->s;
    char hosts[ADDR_LEN] = ",", wanted[SETUP_HOST_LEN + 2];
    const char *old = setting(a, "listen_addresses", "localhost");
    size_t len = 1;

    for (; *old != '\0' && len < sizeof(hosts) - 2 * sizeof(s->ip); old++) {
        if (*old != ' ' && *old != '"')
            hosts[len++] = *old;
    }
    if (*old != '\0' || strpbrk(hosts, "*:") != NULL || strstr(hosts, ",0.0.0.0") != NULL ||
        strchr(s->ip, ':') != NULL || strcmp(s->address, s->ip) != 0 || cli_text(s->cli, "vip") != NULL)
        return json_sprintf("*:%d", s->port);
    if (len > 1)
        hosts[len++] = ',';
    snprintf(wanted, sizeof(wanted), ",%s,", s->address);
    if (strstr(hosts, wanted) != NULL)
        return json_sprintf("%.*s:%d", (int)len - 2, hosts + 1, s->port);
    return json_sprintf("%s%s:%d", hosts + 1, s->address, s->port);
}

static void describe_host(struct adoption *a)
{
    const char *sockets = setting(a, "unix_socket_directories", NULL), *database = member_text(a->facts, "database");
    const char *external = member_text(a->facts, "external");
    json_t *own;

    a->s->own = json_object();
    own = section_at(a->s->own, "postgresql");
    json_object_set_new(own, "listen", listen_address(a));
    if (sockets != NULL)
        json_object_set_new(section_at(own, "parameters"), "unix_socket_directories", json_string(sockets));
    if (strcmp(a->base_name, "postgresql") != 0)
        json_object_set_new(own, "config_base_name", json_string(a->base_name));
    if (strcmp(database, "postgres") != 0)
        json_object_set_new(a->local, "database", json_string(database));
    if (!same_directory(a->config_dir, a->s->data_dir)) {
        json_object_set_new(own, "config_dir", json_string(a->config_dir));
        return;
    }
    /* The standbys get a copy of the file, with the paths of this host in it. */
    if (json_object_get(json_object_get(a->facts, "files"), "data_directory") != NULL)
        json_object_set_new(section_at(a->local, "parameters"), "data_directory", json_string(a->s->data_dir));
    if (external[0] != '\0') {
        setup_warn(a->s, "%s includes files that a base backup does not copy; put them on each new host first: %s",
                   a->server.config_file, external);
    }
}

/* ---- TLS and access ---- */

static void choose_tls(struct adoption *a)
{
    const char *cert = a->server.ssl_cert_file;

    if (gets_authority(a)) {
        defaults_add_tls(a->description);
        return;
    }
    if (!a->server.ssl) {
        setup_warn(a->s, "TLS stays off, because ALTER SYSTEM has set ssl or its files; replication is not encrypted");
        return;
    }
    /* The members cannot verify that certificate. Their own rules ask for SCRAM, by which a server proves itself. */
    EACH_PAIR(section_at(a->local, "authentication"), name, role) {
        json_object_set_new(role, "sslmode", json_string("require"));
        json_object_set_new(role, "channel_binding", json_string("require"));
    }
    if (cert[0] == '/')
        setup_warn(a->s, "the server keeps its certificate; put %s and its key on each new host first", cert);
}

static void store_rules(struct adoption *a, const char *key, json_t *rules)
{
    if (json_array_size(rules) > 0)
        json_object_set(rules_stay_local(rules) ? a->local : a->dynamic, key, rules);
}

static bool trusts_network(const char *rule)
{
    static const char *const loopback[] = {" 127.", " ::1/", " ::1 ", " localhost ", " samehost ", NULL};

    return starts_with(rule, "host") && strstr(rule, " trust") != NULL && !contains_any(rule, loopback);
}

/* pgquorum's own rules come first and name only its two roles, so no other login changes. */
static void describe_access(struct adoption *a)
{
    const char *type = a->server.ssl || !tls_is_pinned(a->s) ? "hostssl" : "host";
    json_auto_t *rules = defaults_own_rules(type, ADOPTED_REPLICATOR);

    EACH_ITEM(a->hba, rule) {
        if (trusts_network(json_string_value(rule))) {
            setup_warn(a->s, "every member listens on the network, where this rule asks for no password: %s",
                       json_string_value(rule));
        }
    }
    json_array_extend(rules, a->hba);
    defaults_add_allowed(a->s, type, rules);
    store_rules(a, "pg_hba", rules);
    store_rules(a, "pg_ident", a->ident);
}

static int describe(struct adoption *a)
{
    a->description = defaults_description(a->s, ADOPTED_REPLICATOR);
    if (a->description == NULL)
        return SETUP_FAILED;
    a->local = section_at(a->description, "config.postgresql");
    a->dynamic = section_at(a->description, "config.bootstrap.dcs.postgresql");
    a->settings = json_object();
    json_object_update(a->settings, json_object_get(a->facts, "files"));
    json_object_update(a->settings, json_object_get(a->facts, "command_line"));
    copy_parameters(a);
    keep_host_parameters(a);
    enable_replication(a);
    keep_consumers(a);
    mode_name_default(section_at(a->description, "config.bootstrap.dcs")); /* else the agent would choose */
    describe_host(a);
    choose_tls(a);
    describe_access(a);
    return 0;
}

/* ---- with the server stopped ---- */

static bool holds_other_text(const struct setup *s, const char *path, const char *text)
{
    buf_auto stored = {0};

    return file_load_as_account(s, path, &stored) ? strcmp(buf_cstr(&stored), text) != 0 : errno != ENOENT;
}

/* Takes a numbered name if `ret` holds another text, because the copy of an earlier adoption may be the only
 * original. */
static int store_copy(const struct setup *s, const char *path, const char *text, char ret[PATH_MAX])
{
    for (unsigned n = 2; holds_other_text(s, ret, text); n++) {
        if (n > BACKUPS_MAX)
            return EEXIST;
        snprintf(ret, PATH_MAX, "%.*s" BACKUP_SUFFIX ".%u", 2 * SETUP_PATH_LEN, path, n);
    }
    return file_store(s, ret, text, 0600);
}

/* Keeps a copy of a file that the agent will overwrite. */
static int back_up(struct adoption *a, const char *name)
{
    char path[PATH_MAX], copy[PATH_MAX];
    buf_auto text = {0};
    int error;

    snprintf(path, sizeof(path), "%s/%s", a->config_dir, name);
    snprintf(copy, sizeof(copy), "%s/%s" BACKUP_SUFFIX, a->config_dir, name);
    error = file_load_as_account(a->s, path, &text) ? store_copy(a->s, path, buf_cstr(&text), copy) : errno;
    if (error == 0 || error == ENOENT)
        return 0;
    return setup_fail(a->s, SETUP_FAILED, "cannot copy %s to %s: %s", path, copy, strerror(error));
}

/* Only once the local file has them, so that a failed adoption leaves the server as it was. */
static int unpin_host_parameters(struct adoption *a)
{
    EACH_PAIR(json_object_get(a->facts, "system"), name, value) {
        if (!host_parameter_stays(name, value) && strcmp(name, "unix_socket_directories") != 0)
            continue;
        if (existing_unpin(a->s, name) != 0)
            return SETUP_FAILED;
        setup_say(a->s, "Moved %s from postgresql.auto.conf to %s.", name, a->s->file);
    }
    return 0;
}

static int take_over(struct adoption *a)
{
    struct setup *s = a->s;
    int rv = existing_stop(s, &a->server);

    if (rv != 0)
        return rv;
    a->facts = existing_facts(s, &a->server);
    if (a->facts == NULL)
        return SETUP_FAILED;
    rv = check_mode(s, (struct server_replication){.remote_apply = member_flag(a->facts, "remote_apply")});
    if (rv == 0)
        rv = describe(a);
    if (rv == 0)
        rv = existing_create_roles(s, &a->server, section_at(a->local, "authentication"));
    if (rv == 0)
        rv = back_up(a, "pg_hba.conf");
    if (rv == 0)
        rv = back_up(a, "pg_ident.conf");
    if (rv == 0)
        rv = existing_disable(s, &a->server);
    if (rv == 0)
        rv = setup_write(s, a->description);
    if (rv != 0)
        return rv;
    existing_forget(s);
    setup_say(s, "Added the roles " AGENT_SUPERUSER " and " ADOPTED_REPLICATOR ".");
    setup_say(s, "The original files stay in %s, as %s.base.conf and *" BACKUP_SUFFIX ".", a->config_dir, a->base_name);
    return unpin_host_parameters(a);
}

int adopt(struct setup *s)
{
    struct adoption a = {.s = s};
    int rv = prepare(&a);

    if (rv == 0)
        rv = init_check_last(s);
    if (rv == 0)
        rv = setup_lock(s);
    if (rv == 0) {
        rv = take_over(&a);
        if (rv != 0 && access(s->file, F_OK) != 0)
            existing_restore(s, &a.server);
    }
    json_decref(a.server.options);
    json_decref(a.hba);
    json_decref(a.ident);
    json_decref(a.facts);
    json_decref(a.settings);
    json_decref(a.description);
    return rv;
}
