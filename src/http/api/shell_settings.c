#include "http/internal.h"

#include <string.h>
#include <strings.h>

/* Settings of the dynamic configuration by which whoever changes them runs programs on the database hosts: as
 * commands; as libraries of PostgreSQL; as a superuser who is let in without a password; by files that PostgreSQL reads
 * its settings from, or log files that are written there; or with data and passwords from and for a server of his own. */

static const char *const parameters[] = {
    "archive_command",         "restore_command",          "archive_cleanup_command",
    "recovery_end_command",    "ssl_passphrase_command",   "archive_library",
    "shared_preload_libraries", "session_preload_libraries", "local_preload_libraries",
    "dynamic_library_path",    "jit_provider",              "hba_file",
    "ident_file",              "log_directory",             "log_filename",
    "include",                 "include_if_exists",         "include_dir",
    "extension_control_path",  "oauth_validator_libraries", "data_directory",
    "hosts_file",
    "unix_socket_directories", /* the agent logs in there */
    "ssl_ca_file",             "krb_server_keyfile", /* who these vouch for is let in */
    /* procedural languages: code that every session runs, the machine that runs it, the compiler */
    "plperl.on_init",          "plperl.on_plperl_init",     "plperl.on_plperlu_init",
    "pltcl.start_proc",        "pltclu.start_proc",         "plv8.start_proc",
    "pllua.on_init",           "pllua.on_trusted_init",     "pllua.on_untrusted_init",
    "pllua.on_common_init",    "pljava.libjvm_location",    "pljava.vmoptions",
    "pljava.module_path",      "pljava.classpath",          "plrust.path_override",
};

static const char *const sections[] = {
    "backup", /* where all data is sent */
    "certificate", /* whom the members trust */
    "notify", /* it names a command, and could silence the alarms */
    "postgresql.callbacks",
    "postgresql.pre_promote",
    "postgresql.before_stop",
    "postgresql.bin_name",
    "postgresql.bin_dir",
    "postgresql.create_replica_methods", /* a method without a command is one by its name */
    "postgresql.create_replica_method",
    "postgresql.basebackup", /* options, which can be abbreviated: another server, a file with a restore_command */
    "postgresql.rewind",
    "standby_cluster.create_replica_methods",
    "postgresql.agent_rules",
    "postgresql.background_workers",
    "postgresql.pg_hba",
    "postgresql.pg_hba_primary",
    "postgresql.pg_hba_replica",
    "postgresql.pg_hba_standby_leader",
    "postgresql.pg_ident",
    "postgresql.pg_ident_primary",
    "postgresql.pg_ident_replica",
    "postgresql.pg_ident_standby_leader",
    "postgresql.pg_hosts", /* a line can have a passphrase command */
    "postgresql.pg_hosts_primary",
    "postgresql.pg_hosts_replica",
    "postgresql.pg_hosts_standby_leader",
};

static const json_t *at_path(const json_t *document, const char *path)
{
    for (const char *dot; (dot = strchr(path, '.')) != NULL; path = dot + 1)
        document = json_object_getn(document, path, (size_t)(dot - path));
    return json_object_get(document, path);
}

/* Writes the dotted path, and is true. */
#define found(ret, len, ...) (snprintf(ret, len, __VA_ARGS__), true)

static bool differs(const json_t *before, const json_t *after)
{
    return before != after && !json_equal(before, after);
}

/* Names of parameters do not depend on case: one that `to` has in any spelling and `from` has not, or not so. */
static bool parameter_new(const json_t *from, const json_t *to, const char *name)
{
    EACH_PAIR(to, key, value) {
        if (strcasecmp(key, name) == 0 && differs(json_object_get(from, key), value))
            return true;
    }
    return false;
}

static bool parameters_differ(const json_t *before, const json_t *after, const char *where, char *ret, size_t len)
{
    const json_t *from = at_path(before, where), *to = at_path(after, where);

    for (size_t i = 0; i < sizeof parameters / sizeof parameters[0]; i++) {
        if (parameter_new(from, to, parameters[i]) || parameter_new(to, from, parameters[i]))
            return found(ret, len, "%s.%s", where, parameters[i]);
    }
    return false;
}

/* The server that a standby cluster follows gets passwords of this one. To follow nobody any more is harmless. */
static bool source_differs(const json_t *before, const json_t *after, char *ret, size_t len)
{
    static const char *const keys[] = {"host", "port"};
    const json_t *from = json_object_get(before, "standby_cluster"), *to = json_object_get(after, "standby_cluster");

    for (size_t i = 0; i < sizeof keys / sizeof keys[0] && json_is_object(to); i++) {
        if (differs(json_object_get(from, keys[i]), json_object_get(to, keys[i])))
            return found(ret, len, "standby_cluster.%s", keys[i]);
    }
    return false;
}

/* Sections of methods (create_replica_methods) bring a command of their own. */
static bool methods_differ(const json_t *before, const json_t *after, char *ret, size_t len)
{
    const json_t *from = json_object_get(before, "postgresql"), *to = json_object_get(after, "postgresql");

    EACH_PAIR(to, key, value) {
        if (json_object_get(value, "command") != NULL && differs(json_object_get(from, key), value))
            return found(ret, len, "postgresql.%.100s.command", key);
    }
    return false;
}

/* PostgreSQL loads the output plugin of a logical slot from a path as well. */
static bool plugins_differ(const json_t *before, const json_t *after, char *ret, size_t len)
{
    static const char *const keys[] = {"slots", "permanent_slots", "permanent_replication_slots"};

    for (size_t i = 0; i < sizeof keys / sizeof keys[0]; i++) {
        EACH_PAIR(json_object_get(after, keys[i]), name, slot) {
            const json_t *plugin = json_object_get(slot, "plugin");

            if (strchr(member_text(slot, "plugin"), '/') != NULL &&
                differs(json_object_get(json_object_get(json_object_get(before, keys[i]), name), "plugin"), plugin))
                return found(ret, len, "%s.%.64s.plugin", keys[i], name);
        }
    }
    return false;
}

static const char *const maps[] = {"postgresql.parameters",         "postgresql.parameters_primary",
                                   "postgresql.parameters_replica", "postgresql.parameters_standby_leader",
                                   "postgresql.recovery_conf",      "standby_cluster"};

bool parameter_named_twice(const json_t *document, char *ret, size_t len)
{
    for (size_t i = 0; i < sizeof maps / sizeof maps[0]; i++) {
        json_auto_t *seen = json_object();

        EACH_KEY(at_path(document, maps[i]), key) {
            char name[128];
            size_t n = strlen(key);

            if (n >= sizeof name) /* no parameter */
                continue;
            text_lower(name, sizeof name, key);
            if (json_object_get(seen, name) != NULL)
                return found(ret, len, "%s.%s", maps[i], name);
            json_object_set_new(seen, name, json_true());
        }
    }
    return false;
}

bool shell_setting_changed(const json_t *before, const json_t *after, char *ret, size_t len)
{
    for (size_t i = 0; i < sizeof maps / sizeof maps[0]; i++) {
        if (parameters_differ(before, after, maps[i], ret, len))
            return true;
    }
    for (size_t i = 0; i < sizeof sections / sizeof sections[0]; i++) {
        if (differs(at_path(before, sections[i]), at_path(after, sections[i])))
            return found(ret, len, "%s", sections[i]);
    }
    return source_differs(before, after, ret, len) || methods_differ(before, after, ret, len) ||
           plugins_differ(before, after, ret, len);
}
