/* The files of a container. They are written at every start, from `init`'s defaults and the variables. Every member has
 * the section `bootstrap`; the Raft group, which forms only when all members agree, decides who uses it. */

#include "container.h"

#include "cli/setup/init.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/pgdata/pgconf.h"

#include <errno.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define FIRST_START "first-start.sh"

static const unsigned char first_start[] = {
#embed "../../../conf/first-start.sh"
};

/* Writes a file into the configuration directory, and returns its path in `ret`. Takes ownership of `text`. */
static int store(struct setup *s, const char *name, json_t *text, char ret[PG_PATH_LEN])
{
    const char *path = path_join(ret, s->directory, name);
    int error = text != NULL ? file_store(s, path, json_string_value(text), 0600) : ENOMEM;

    json_decref(text);
    return write_outcome(s, path, error);
}

static int describe_host(struct container *c)
{
    struct setup *s = &c->setup;
    const char *volume = container_volume(s->cli), *major = container_variable(c, "PG_MAJOR", "0"), *name;
    char host[HOST_NAME_MAX + 1] = "", data_dir[SETUP_PATH_LEN];

    (void)gethostname(host, sizeof(host) - 1);
    host[strcspn(host, ".")] = '\0';
    name = container_setting(s->cli, "NAME", host);
    if (json_object_get(c->members, name) == NULL) {
        return setup_fail(s, SETUP_USAGE,
                          "PGQUORUM_MEMBERS does not list this member, %s; add it, or correct "
                          "PGQUORUM_NAME",
                          name);
    }
    if (volume[0] != '/' || strlen(volume) > SETUP_PATH_LEN / 2 || strchr(volume, '\'') != NULL)
        return setup_fail(s, SETUP_USAGE, "PGQUORUM_VOLUME: expected a short absolute path without quotes");
    s->uid = geteuid();
    s->gid = getegid();
    s->port = DEFAULT_PORT;
    s->raft_port = DEFAULT_RAFT_PORT;
    s->api_port = CLI_PORT;
    s->more_names = container_words(c, "PGQUORUM_TLS_NAMES", MEMBER_SEPARATORS);
    snprintf(s->name, sizeof(s->name), "%s", name);
    snprintf(s->address, sizeof(s->address), "%s", member_text(c->members, name));
    snprintf(s->file, sizeof(s->file), "%s/" CONTAINER_FILE, volume);
    snprintf(s->directory, sizeof(s->directory), "%s/config", volume);
    snprintf(s->raft_dir, sizeof(s->raft_dir), "%s/raft", volume);
    snprintf(data_dir, sizeof(data_dir), "%s/data", volume);
    snprintf(s->data_dir, sizeof(s->data_dir), "%s", container_setting(s->cli, "POSTGRESQL_DATA_DIR", data_dir));
    snprintf(s->bin_dir, sizeof(s->bin_dir), "%s", container_setting(s->cli, "POSTGRESQL_BIN_DIR", ""));
    if (strlen(major) > 2 || major[strspn(major, "0123456789")] != '\0')
        return setup_fail(s, SETUP_USAGE, "PG_MAJOR: expected a major version such as 17, not '%s'", major);
    if (setup_find_postgres(s, data_major(s->data_dir) == 0 ? (unsigned)strtoul(major, NULL, 10) : 0) != 0)
        return setup_fail(s, SETUP_FAILED, "use another image, or correct PG_MAJOR");
    return 0;
}

/* Kubernetes' fsGroup makes a volume's files writable for the group, and PostgreSQL refuses such a data directory. */
static int prepare_volume(struct setup *s)
{
    struct stat st;

    if ((mkdir(s->directory, 0700) != 0 && errno != EEXIST) || chmod(s->directory, 0700) != 0 ||
        (stat(s->data_dir, &st) == 0 && (st.st_mode & S_IWGRP) != 0 && chmod(s->data_dir, 0700) != 0)) {
        return setup_fail(s, SETUP_FAILED,
                          "cannot use the volume %s: %s. It must be writable for user ID %u, which "
                          "must own its contents",
                          container_volume(s->cli), strerror(errno), (unsigned)s->uid);
    }
    return 0;
}

/* Gives the container's user ID a name through nss_wrapper, because initdb and pg_upgrade refuse an ID without one. */
static int name_user(struct setup *s)
{
    const char *others = getenv("LD_PRELOAD");
    char passwd[PG_PATH_LEN], group[PG_PATH_LEN], preload[PATH_MAX];
    int rv;

    if (getpwuid(s->uid) != NULL)
        return 0;
    rv = store(s, "passwd", json_sprintf("postgres:x:%u:%u::/tmp:/bin/sh\n", s->uid, s->gid), passwd);
    if (rv == 0)
        rv = store(s, "group", json_sprintf("postgres:x:%u:\n", s->gid), group);
    if (rv != 0)
        return rv;
    snprintf(preload, sizeof(preload), "%s libnss_wrapper.so", others != NULL ? others : "");
    setenv("LD_PRELOAD", preload, 1);
    setenv("NSS_WRAPPER_PASSWD", passwd, 1);
    setenv("NSS_WRAPPER_GROUP", group, 1);
    return 0;
}

/* "--name=value" and "--name", in the form of bootstrap.initdb. */
static int add_initdb_options(struct container *c, json_t *options)
{
    json_auto_t *words = container_words(c, "POSTGRES_INITDB_ARGS", " \t\r\n");

    EACH_ITEM(words, item) {
        const char *word = json_string_value(item), *equals = strchr(word, '=');

        if (!starts_with(word, "--") || word[2] == '=' || strpbrk(word, "'\"\\") != NULL) {
            return setup_fail(&c->setup, SETUP_USAGE,
                              "POSTGRES_INITDB_ARGS: expected --name=value or --name without quotes, not %s", word);
        }
        if (equals != NULL)
            json_array_append_new(options, json_pack("{s%:s}", word + 2, (size_t)(equals - word - 2), equals + 1));
        else
            json_array_append_new(options, json_string(word + 2));
    }
    return 0;
}

static int describe_database(struct container *c, json_t *bootstrap)
{
    struct setup *s = &c->setup;
    const char *user = container_variable(c, "POSTGRES_USER", "postgres");
    const char *password = container_variable(c, "POSTGRES_PASSWORD", NULL);
    const char *database = container_variable(c, "POSTGRES_DB", user);
    const char *scripts = container_variable(c, "PGQUORUM_INITDB_DIR", "/docker-entrypoint-initdb.d");
    char path[PG_PATH_LEN];
    int rv;

    if (password == NULL ? data_major(s->data_dir) == 0 : strpbrk(password, "\r\n") != NULL) {
        return setup_fail(s, SETUP_USAGE,
                          "set POSTGRES_PASSWORD or POSTGRES_PASSWORD_FILE to the password of %s, on "
                          "one line",
                          user);
    }
    if (!config_name_valid(user) || role_reserved(user))
        return setup_fail(s, SETUP_USAGE, "POSTGRES_USER: the name %s is reserved or not valid; choose another", user);
    if (!config_name_valid(database) || strchr(database, '=') != NULL || strchr(scripts, '\'') != NULL) {
        return setup_fail(s, SETUP_USAGE,
                          "expected at most %d bytes without / and = in POSTGRES_DB, and no quotes in "
                          "PGQUORUM_INITDB_DIR",
                          NAME_LEN - 1);
    }
    rv = store(s, FIRST_START, json_stringn((const char *)first_start, sizeof(first_start)), path);
    if (rv != 0)
        return rv;
    json_object_update_new(section_at(bootstrap, "superuser"),
                           json_pack("{s:s, s:s*}", "username", user, "password", password));
    json_object_set_new(bootstrap, "post_initdb", json_sprintf("bash '%s' '%s'", path, scripts));
    setenv("POSTGRES_USER", user, 1);
    setenv("POSTGRES_DB", database, 1);
    return add_initdb_options(c, json_object_get(bootstrap, "initdb"));
}

static int derive_secrets(struct container *c, json_t *description)
{
    static const char *const sections[][2] = {{"raft", "config.raft"},
                                              {"api", "config.restapi.authentication"},
                                              {"superuser", "config.postgresql.authentication.superuser"},
                                              {"replication", "config.postgresql.authentication.replication"}};
    int failed = json_object_set_new(description, "api", container_authority(c));

    for (size_t i = 0; i < LENGTH_OF(sections); i++) {
        failed |= json_object_set_new(section_at(description, sections[i][1]), "password",
                                      container_password(c, sections[i][0]));
    }
    defaults_add_tls(description);
    return failed == 0 ? 0 : setup_fail(&c->setup, SETUP_FAILED, "cannot derive the secrets");
}

/* Sets the Raft partners and the access rules. No rule names a member, since containers' addresses change and need not
 * resolve back to a name. The socket can use `trust`, because only this user can open it. */
static void describe_network(struct container *c, json_t *config)
{
    struct setup *s = &c->setup;
    json_t *partners = json_array();
    char address[ADDR_LEN];

    EACH_PAIR(c->members, name, host) {
        join_address(json_string_value(host), (unsigned)s->raft_port, address);
        if (strcmp(name, s->name) != 0)
            json_array_append_new(partners, json_string(address));
    }
    s->own = json_pack("{s:s, s:{s:b, s:o}, s:{s:{s:s}}}", "scope", c->scope, "raft", "auto_bootstrap", true,
                       "partner_addrs", partners, "postgresql", "parameters", "unix_socket_permissions", "0700");
    json_object_set_new(section_at(config, "bootstrap.dcs.postgresql"), "pg_hba",
                        json_pack("[s, s, s, s, s, s]", "local all all trust", "local replication all trust",
                                  "host all all 127.0.0.1/32 " INIT_METHOD, "host all all ::1/128 " INIT_METHOD,
                                  "hostssl replication replicator all " INIT_METHOD,
                                  "hostssl all all all " INIT_METHOD));
}

/* Passes the server's parameters to first-start.sh, since some extensions cannot be created without theirs. This
 * modifies `settings`. */
static void export_parameters(json_t *settings)
{
    json_t *parameters = section_at(settings, "bootstrap.dcs.postgresql.parameters");
    char text[PATH_MAX];
    buf_auto lines = {.max = 1 << 16};

    json_object_update(parameters, section_at(settings, "postgresql.parameters"));
    EACH_PAIR(parameters, name, value) {
        if (pgconf_scalar(value, text, sizeof(text)))
            buf_printf(&lines, "%s=%s\n", name, text);
    }
    setenv("FIRST_START_PARAMETERS", buf_cstr(&lines), 1);
}

static int add_settings(struct container *c)
{
    const char *text = container_variable(c, "PGQUORUM_SETTINGS", "{}");
    char errmsg[ERRMSG_LEN] = "expected a map of keys";
    json_auto_t *settings = NULL;
    bool valid = yaml_parse(text, strlen(text), &settings, errmsg) == 0 && json_is_object(settings);
    json_auto_t *copy = json_deep_copy(settings);

    json_object_update_recursive(c->setup.own, settings); /* nothing, unless it is valid */
    export_parameters(copy);
    return valid ? 0 : setup_fail(&c->setup, SETUP_USAGE, "PGQUORUM_SETTINGS: %s", errmsg);
}

int container_configure(struct container *c)
{
    struct setup *s = &c->setup;
    json_auto_t *description = NULL;
    uint64_t memory_mb = 0;
    int rv;

    rv = describe_host(c);
    if (rv == 0)
        rv = container_check_mounts(s);
    if (rv == 0)
        rv = prepare_volume(s);
    if (rv == 0)
        rv = container_check_secret(c);
    if (rv == 0)
        rv = memory_available(s, &memory_mb);
    if (rv != 0)
        return rv;
    description = defaults_new_cluster(s, memory_mb);
    if (description == NULL)
        return SETUP_FAILED;
    describe_network(c, section_at(description, "config"));
    rv = describe_database(c, section_at(description, "config.bootstrap"));
    if (rv == 0)
        rv = derive_secrets(c, description);
    if (rv == 0)
        rv = add_settings(c);
    if (rv == 0)
        rv = setup_rewrite(s, description);
    return rv == 0 ? name_user(s) : rv;
}
