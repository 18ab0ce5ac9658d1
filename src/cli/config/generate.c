#include "generate.h"

#include "os/fs.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/base/scoped.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* generate-sample-config: a file to start from. The order of its sections is that of the documentation. */

static const char *const sections[] = {"scope",     "namespace",  "name",     "log", "restapi", "ctl", "raft",
                                       "bootstrap", "postgresql", "watchdog", "tags"};

void generate_address(char *ret, size_t len)
{
    struct ifaddrs *list = NULL, *at;

    snprintf(ret, len, "127.0.0.1"); /* a host without a network */
    if (getifaddrs(&list) != 0)
        return;
    for (at = list; at != NULL; at = at->ifa_next) {
        const struct sockaddr_in *sa = (const struct sockaddr_in *)(const void *)at->ifa_addr;

        if (sa == NULL || sa->sin_family != AF_INET || (at->ifa_flags & IFF_LOOPBACK) != 0 ||
            (at->ifa_flags & IFF_UP) == 0)
            continue;
        inet_ntop(AF_INET, &sa->sin_addr, ret, (socklen_t)len);
        break;
    }
    freeifaddrs(list);
}

json_t *generate_base(json_t *parameters)
{
    char address[ADDR_LEN], name[NAME_LEN] = FIXME;
    json_t *dcs = json_pack("{s:i, s:i, s:i, s:{s:b, s:b, s:o}}", "ttl", 3, "loop_wait", 1, "retry_timeout", 1,
                            "postgresql", "use_pg_rewind", 1, "use_slots", 1, "parameters", parameters);

    generate_address(address, sizeof(address));
    if (gethostname(name, sizeof(name)) != 0)
        snprintf(name, sizeof(name), FIXME);
    name[sizeof(name) - 1] = '\0';
    return json_pack("{s:s, s:s, s:{s:s}, s:{s:s+, s:s+, s:{s:s, s:s}}, s:{s:s+, s:[s, s], s:s},"
                     " s:{s:b, s:i, s:i, s:b, s:b, s:b}, s:{s:o}}",
                     "scope", FIXME, "name", name, "log", "level", "INFO", "restapi", "listen", address, ":8008",
                     "connect_address", address, ":8008", "authentication", "username", FIXME, "password", FIXME, "raft",
                     "self_addr", address, ":7008", "partner_addrs", FIXME, FIXME, "password", FIXME, "tags", "clonefrom",
                     1, "failover_priority", 1, "sync_priority", 1, "noloadbalance", 0, "nosync", 0, "nostream", 0,
                     "bootstrap", "dcs", dcs);
}

json_t *generate_parameters(void)
{
    return json_pack("{s:s, s:b, s:i, s:i, s:i, s:i, s:b, s:i, s:i, s:b, s:s}", "wal_level", "replica", "hot_standby", 1,
                     "max_connections", 100, "max_wal_senders", 10, "max_prepared_transactions", 0,
                     "max_locks_per_transaction", 128, "track_commit_timestamp", 0, "max_replication_slots", 10,
                     "max_worker_processes", 8, "wal_log_hints", 1, "wal_keep_size", "128MB");
}

/* What PATRONI_* and PGQUORUM_* variables say; NULL nothing. */
static json_t *environment_document(const struct cli *cli)
{
    struct config *config = NULL;
    struct config_report report;
    json_t *document = NULL;

    if (config_load(NULL, cli->io.environ_vars, CONFIG_CLI, &config, &report) == 0)
        document = json_deep_copy(config->document);
    config_free(config);
    config_report_close(&report);
    return document;
}

static void section_write(struct buf *out, json_t *document, const char *name)
{
    json_t *value = json_object_get(document, name);
    json_auto_t *one = json_pack("{s:O}", name, value);

    if (value == NULL)
        return;
    if (out->len > 0 && json_is_object(value))
        buf_printf(out, "\n");
    if (strcmp(name, "bootstrap") == 0)
        buf_printf(out, "# Read once, when the cluster is created: `dcs` becomes the dynamic configuration.\n"
                        "# Later edits here have no effect; use `pgquorum edit-config`.\n"
                        "# Local settings below win over dynamic ones.\n");
    if (strcmp(name, "raft") == 0)
        buf_printf(out, "# This node and the others, for the built-in store; `password` is shared by all.\n");
    yaml_dump(one, out);
    json_object_del(document, name);
}

/* The directories above the file. */
static void parents_make(const char *path)
{
    char directory[CLI_TEXT_LEN];

    for (const char *slash = strchr(path + 1, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        snprintf(directory, sizeof(directory), "%.*s", (int)(slash - path), path);
        /* What cannot be made shows when the file is opened. The agent's user must get through despite root's umask. */
        if (mkdir(directory, 0755) == 0)
            (void)chmod(directory, 0755);
    }
}

void generate_text(json_t *document, struct buf *out)
{
    for (size_t i = 0; i < sizeof(sections) / sizeof(sections[0]); i++)
        section_write(out, document, sections[i]);
    if (json_object_size(document) > 0)
        yaml_dump(document, out);
    json_decref(document);
}

int generate_file(const char *path, const char *text)
{
    fd_auto fd = -1;

    parents_make(path);
    fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600); /* passwords will stand in it */
    return fd >= 0 && write_all(fd, text, strlen(text)) == 0 && fsync(fd) == 0 ? 0 : errno;
}

int generate_write(const struct cli *cli, json_t *document)
{
    const char *path = cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL;
    json_auto_t *environment = environment_document(cli);
    buf_auto out = {.max = 4 << 20};
    int error = 0;

    if (environment != NULL)
        dynconf_merge(document, environment);
    generate_text(document, &out);
    if (out.failed)
        return cli_error(cli, "the configuration is too large to be written as YAML");
    if (path == NULL)
        fputs(buf_cstr(&out), cli->io.out);
    else
        error = generate_file(path, buf_cstr(&out));
    return error != 0 ? cli_error(cli, "%s: %s", path, strerror(error)) : 0;
}

static json_t *sample_postgresql(void)
{
    json_t *lines = json_pack("[s, s, s, s]", "local all all peer", "host all all 127.0.0.1/32 scram-sha-256",
                              "host replication replicator samenet scram-sha-256",
                              "host all all samenet scram-sha-256");
    char address[ADDR_LEN];

    generate_address(address, sizeof(address));
    return json_pack("{s:s+, s:s+, s:s, s:s, s:{s:{s:s, s:s}, s:{s:s, s:s}, s:{s:s, s:s}}, s:o, s:{s:s}}", "listen",
                     address, ":5432", "connect_address", address, ":5432", "data_dir", FIXME, "bin_dir", FIXME,
                     "authentication", "superuser", "username", "postgres", "password", FIXME, "replication", "username",
                     "replicator", "password", FIXME, "rewind", "username", "rewind_user", "password", FIXME, "pg_hba",
                     lines, "parameters", "password_encryption", "scram-sha-256");
}

int generate_sample_config_verb(struct cli *cli)
{
    json_t *document = generate_base(generate_parameters());

    json_object_set_new(document, "postgresql", sample_postgresql());
    return generate_write(cli, document);
}
