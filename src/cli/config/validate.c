#include "validate.h"

#include "config_owner.h"
#include "os/fs.h"
#include "os/program.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/programs.h"
#include "pgquorum/base/scoped.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/* validate-config: what the agent would say about a file at its start, whether its ports are free, and whether the
 * other voters answer. */

/* The agent of this configuration holds the lock of its Raft directory: the ports are its own. */
static bool node_runs(const struct config *config)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    char path[CLI_TEXT_LEN];
    fd_auto fd = -1;

    if (config->raft.data_dir == NULL)
        return false;
    snprintf(path, sizeof(path), "%s/lock", config->raft.data_dir);
    fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        return errno == EACCES; /* nobody knows, and a wrong alarm helps nobody */
    return fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
}

bool port_taken(const char *host, int port)
{
    struct addrinfo hints = {.ai_flags = AI_PASSIVE | AI_NUMERICSERV, .ai_socktype = SOCK_STREAM}, *list, *at;
    bool any = host[0] == '\0' || strcmp(host, "*") == 0, taken = false;
    char service[16];
    int fd, on = 1;

    snprintf(service, sizeof(service), "%d", port);
    if (getaddrinfo(any ? NULL : host, service, &hints, &list) != 0)
        return false;
    for (at = list; at != NULL; at = at->ai_next) {
        fd = socket(at->ai_family, at->ai_socktype | SOCK_CLOEXEC, at->ai_protocol);
        if (fd < 0)
            continue;
        setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
        if (at->ai_family == AF_INET6)
            setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof(on));
        taken = taken || (bind(fd, at->ai_addr, at->ai_addrlen) != 0 && errno == EADDRINUSE);
        close(fd);
    }
    freeaddrinfo(list);
    return taken;
}

/* address: "host[,host...]:port", well-formed. */
static void port_check(struct findings *f, const char *path, const char *address, int default_port)
{
    char hosts[ADDR_LEN], *rest = hosts;
    int port;

    if (address == NULL || config_split_address(address, default_port, hosts, sizeof(hosts), &port) != 0)
        return;
    for (const char *host; (host = strsep(&rest, ",")) != NULL;) {
        if (port_taken(host, port)) {
            finding_error(f, "%s %s didn't pass validation: Port %d is already in use.", path, address, port);
            return;
        }
    }
}

void validate_ports(struct findings *f, const struct config *config, bool raft_only)
{
    if (node_runs(config))
        return;
    if (!raft_only)
        port_check(f, "restapi.listen", config->restapi.listen, CLI_PORT);
    if (!raft_only && !config->witness)
        port_check(f, "postgresql.listen", config->postgresql.listen, 5432);
    port_check(f, "raft.self_addr", config->raft.bind_addr, 7008);
}

/* NULL, or why nothing answers there. */
static const char *why_unreachable(const char *host, int port)
{
    struct addrinfo hints = {.ai_flags = AI_NUMERICSERV, .ai_socktype = SOCK_STREAM}, *list, *at;
    struct timeval patience = {.tv_sec = 1}; /* holds for connect(), too */
    const char *why = "it has no address";
    char service[16];
    int fd, rv;

    snprintf(service, sizeof(service), "%d", port);
    rv = getaddrinfo(host, service, &hints, &list);
    if (rv != 0)
        return gai_strerror(rv);
    for (at = list; at != NULL && why != NULL; at = at->ai_next) {
        fd = socket(at->ai_family, at->ai_socktype | SOCK_CLOEXEC, at->ai_protocol);
        if (fd < 0)
            continue;
        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof(patience));
        if (connect(fd, at->ai_addr, at->ai_addrlen) == 0)
            why = NULL;
        else
            why = errno == EINPROGRESS ? "no answer within a second" : strerror(errno);
        close(fd);
    }
    freeaddrinfo(list);
    return why;
}

/* Only a remark: the others may not have been started yet, and the file is right all the same. */
static void partners_check(struct findings *f, const struct config *config)
{
    char host[ADDR_LEN];
    int port;

    for (size_t i = 0; i < config->raft.partner_addrs.n; i++) {
        const char *partner = config->raft.partner_addrs.items[i], *why;

        if (config_split_address(partner, 7008, host, sizeof(host), &port) != 0)
            continue; /* config_load() has said so */
        why = why_unreachable(host, port);
        if (why != NULL)
            finding_warning(f, "raft.partner_addrs %s is not reachable: %s", partner, why);
    }
}

/* The first number that the program prints for --version; 0 none. */
static unsigned program_major(const char *path)
{
    const char *const argv[] = {path, "--version", NULL};
    buf_auto output = {.max = 1 << 16};

    (void)program_run(&(struct program){.argv = argv, .capture = CAPTURE_STDOUT}, &output);
    return (unsigned)strtoul(buf_cstr(&output) + strcspn(buf_cstr(&output), "0123456789\n"), NULL, 10);
}

/* A directory with something in it must be one of PostgreSQL's, of the version that bin_dir has. */
static void data_check(struct findings *f, const struct config *config)
{
    char found[BIN_DIR_LEN], path[PG_PATH_LEN];
    const char *data_dir = config->postgresql.data_dir, *bin_dir = programs_of_node(config, found);
    dir_auto *directory = NULL;
    unsigned of_data, of_program;

    if (data_dir == NULL || config->witness)
        return;
    if ((directory = opendir(data_dir)) == NULL && errno != ENOENT)
        finding_error(f,
                      "postgresql.data_dir %s cannot be read: %s; it must belong to the user that runs pgquorum, "
                      "who should run this check, too",
                      data_dir, strerror(errno));
    if (directory_next(directory) == NULL)
        return;
    of_data = data_major(data_dir);
    of_program = of_data != 0 && bin_dir != NULL ? program_major(path_join(path, bin_dir, "postgres")) : 0;
    if (of_data == 0)
        finding_error(f, "postgresql.data_dir %s doesn't look like a valid data directory", data_dir);
    else if (of_program != 0 && of_program != of_data)
        finding_error(f, "postgresql.data_dir %s is of PostgreSQL %u, but bin_dir has PostgreSQL %u", data_dir, of_data,
                      of_program);
}

static void warn_of_secret(void *ctx, const char *text)
{
    finding_warning(ctx, "%s; choose a long random one", text);
}

struct config *validate_file(struct findings *f, const char *path, enum config_use use)
{
    struct config *config = NULL;
    struct config_report report;
    unsigned before = f->errors;
    struct config_owner owner;
    int rv = config_owner_load(f->cli, path, use, &owner, &config, &report);

    account_keep(&owner.scope); /* data_check runs a program that the file names */
    if (config != NULL)
        (void)config_check_files(config, &report);
    findings_add_report(f, &report);
    if ((rv != 0 || report.errors_nr > 0) && f->errors == before)
        finding_error(f, "%s: %s", path != NULL ? path : "environment", err_text(rv != 0 ? rv : ERR_INVALID));
    if (f->errors > before)
        config_owner_explain(f->cli, &owner, path);
    config_report_close(&report);
    if (config == NULL)
        return NULL;
    data_check(f, config);
    validate_host(f, config);
    weak_secrets(config, warn_of_secret, f);
    return config;
}

/* A file that was written by hand may come from Patroni, whose default differs. This is no warning: the default is safe. */
static void announce_mode(const struct cli *cli, const struct config *config)
{
    const json_t *dcs = json_object_get(config->bootstrap, "dcs");

    if (config->witness || !config->raft.auto_bootstrap || mode_is_named(dcs))
        return;
    fputs("note: bootstrap.dcs does not set synchronous_mode. ", cli->io.err);
    if (mode_overrides_names(dcs, config->postgresql.settings))
        fputs("Beside your synchronous_standby_names it stays off, so a failover can lose commits.\n", cli->io.err);
    else
        fputs(TEXT_DEFAULT_MODE ".\n", cli->io.err);
}

int validate_config_verb(struct cli *cli)
{
    const char *path = cli->args.texts_nr > 0 ? cli->args.texts[0] : cli_node_file(cli);
    struct findings findings = {.cli = cli};
    struct config *config = validate_file(&findings, path, cli_flag(cli, "witness") ? CONFIG_WITNESS : CONFIG_CHECK);
    bool print = cli_flag(cli, "print");
    buf_auto text = {.max = 4 << 20};

    if (config != NULL && !cli_flag(cli, "ignore-listen-port"))
        validate_ports(&findings, config, false);
    if (config != NULL)
        partners_check(&findings, config);
    if (config != NULL && findings.errors == 0)
        announce_mode(cli, config);
    if (config != NULL && findings.errors == 0 && print) {
        yaml_dump(config->document, &text);
        if (text.failed)
            finding_error(&findings, "the configuration is too large to be printed as YAML");
        fputs(buf_cstr(&text), cli->io.out);
    }
    config_free(config);
    return findings_verdict(&findings, print ? cli->io.err : cli->io.out, path != NULL ? path : "environment", "valid",
                            "not valid");
}
