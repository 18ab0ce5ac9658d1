/* migrate: write this node's file from Patroni's, check it against the running cluster, and print the next steps. */

#include "cli/config/validate.h"
#include "cli/internal.h"
#include "migrate.h"
#include "os/fs.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/dynconf.h"

#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define NOT_THE_OWNER "the checks must run as the owner of postgresql.data_dir, or as root"

enum { DEFAULT_RAFT_PORT = 7008, PORT_MAX = 65535 };

/* 0 or the exit code. */
static int read_options(struct migration *m)
{
    const char *port = cli_text(m->cli, "raft-port"), *witness = cli_text(m->cli, "witness");
    const char *password_file = cli_text(m->cli, "raft-password-file"), *output = cli_text(m->cli, "output"), *slash;
    char host[ADDR_LEN], directory[CLI_TEXT_LEN] = "";
    int64_t number = DEFAULT_RAFT_PORT;
    int witness_port, len;

    m->output = output != NULL ? output : CLI_NODE_FILE;
    if (m->cli->args.texts_nr == 0)
        return cli_usage_error(m->cli, "Missing argument 'PATRONI_YML'.");
    if (port != NULL && (!value_parse_int_text(port, NULL, &number) || number < 1 || number > PORT_MAX))
        return cli_usage_error(m->cli, "--raft-port must be a number from 1 to %d", PORT_MAX);
    if (witness != NULL && config_split_address(witness, 0, host, sizeof(host), &witness_port) != 0)
        return cli_usage_error(m->cli, "--witness must be HOST:PORT");
    m->raft_port = (int)number;
    if ((password_file != NULL ? password_file : m->output)[0] != '/' && getcwd(directory, sizeof(directory)) == NULL)
        return cli_error(m->cli, "cannot name the current directory: %s", strerror(errno));
    slash = strrchr(m->output, '/');
    len = snprintf(m->password_file, sizeof(m->password_file), "%s%s%.*s%s", directory, directory[0] != '\0' ? "/" : "",
                   password_file == NULL && slash != NULL ? (int)(slash + 1 - m->output) : 0, m->output,
                   password_file != NULL ? password_file : "raft.password");
    if (len >= CLI_TEXT_LEN || strlen(m->output) >= CLI_TEXT_LEN)
        return cli_usage_error(m->cli, "a path has at most %d bytes", CLI_TEXT_LEN - 1);
    return 0;
}

static bool check_patroni_file(struct migration *m)
{
    const struct config *config = m->cli->config;
    const char *data_dir = config->postgresql.data_dir;
    struct stat st;

    if (same_file(m->cli->config_file, m->output))
        finding_error(&m->findings, "--output names Patroni's own file, which you need to go back");
    if (json_object_get(config->document, "citus") != NULL)
        finding_error(&m->findings, "pgquorum does not manage Citus clusters");
    if (config->scope == NULL || config->name == NULL || data_dir == NULL) {
        return finding_error(&m->findings, "scope, name or postgresql.data_dir is missing or not text; if Patroni gets "
                                           "it from PATRONI_* variables, set them for this command too");
    }
    if (stat(data_dir, &st) != 0) {
        return finding_error(&m->findings,
                             "postgresql.data_dir %s: %s; run this command on that host, as root or as "
                             "the owner, in Patroni's working directory",
                             data_dir, strerror(errno));
    }
    if (st.st_uid == 0 && m->cli->config_owner != 0) /* the checks would run its bin_dir as root */
        finding_error(&m->findings, "postgresql.data_dir %s belongs to root, so PostgreSQL cannot run in it", data_dir);
    m->owner = st.st_uid;
    m->group = st.st_gid;
    return m->findings.errors == 0;
}

static bool write_or_keep(struct migration *m)
{
    char passfile[CLI_TEXT_LEN];

    if (access(m->output, F_OK) == 0 && !cli_flag(m->cli, "force")) {
        cli_say(m->cli, "Checking the existing %s; --force writes it again", m->output);
        return true;
    }
    migrate_passfile(m->cli->config, passfile);
    return migrate_write(m, passfile);
}

static bool take_owners_groups(const struct migration *m)
{
    const struct passwd *user = getpwuid(m->owner);

    return (user != NULL ? initgroups(user->pw_name, m->group) : setgroups(0, NULL)) == 0;
}

/* File permissions and peer authentication are checked as the user that will run the agent. */
static bool become_owner(struct migration *m)
{
    if (geteuid() == m->owner)
        return true;
    if (geteuid() == 0 && take_owners_groups(m) && setgid(m->group) == 0 && setuid(m->owner) == 0)
        return true;
    return finding_error(&m->findings, NOT_THE_OWNER);
}

/* This login is made as that user too, but root has yet to write the files. */
static bool check_mode_as_owner(struct migration *m)
{
    gid_t own_group = getegid();
    bool chosen;

    if (geteuid() != 0 || m->owner == 0)
        return migrate_check_mode(m);
    if (!take_owners_groups(m) || setegid(m->group) != 0 || seteuid(m->owner) != 0)
        return finding_error(&m->findings, NOT_THE_OWNER);
    chosen = migrate_check_mode(m);
    if (seteuid(0) != 0 || setegid(own_group) != 0)
        return finding_error(&m->findings, "cannot become root again: %s", strerror(errno));
    return chosen;
}

/* A copy made by hand often gets the default mode. */
static void check_private(struct migration *m, const char *path)
{
    struct stat st;

    if (stat(path, &st) == 0 && (st.st_mode & (S_IROTH | S_IWOTH)) != 0)
        finding_warning(&m->findings, "%s holds a secret and is open to every user; run chmod 600 on it", path);
}

static void check(struct migration *m)
{
    struct config *config = validate_file(&m->findings, m->output, CONFIG_CHECK);
    const struct config *patroni = m->cli->config;

    check_private(m, m->output);
    check_private(m, m->password_file);
    if (config != NULL && m->findings.errors == 0) {
        if (strcmp(config->scope, patroni->scope) != 0 || strcmp(config->name, patroni->name) != 0) {
            finding_error(&m->findings, "%s is the file of %s in cluster %s; use --force or --output", m->output,
                          config->name, config->scope);
        }
        validate_ports(&m->findings, config, true);
        migrate_check_patroni(m, config);
        migrate_check_postgres(m, config);
    }
    config_free(config);
}

static void print_steps(const struct migration *m)
{
    const struct cli *cli = m->cli;

    cli_say(cli, "\nRemaining steps (PostgreSQL keeps running until the last one):");
    if (m->self == m->leader) {
        cli_say(cli, "1. Copy %s to each other member, with its owner and mode, and run this command there.",
                m->password_file);
    } else {
        cli_say(cli, "1. Run this command on each other member, if you have not yet.");
    }
    if (cli_text(cli, "witness") != NULL) {
        cli_say(cli, "   Start `pgquorum witness` at %s, with that password and all members in raft.partner_addrs.",
                cli_text(cli, "witness"));
    }
    cli_say(cli, "2. Suspend whatever routes clients by Patroni's REST API or store, such as HAProxy's health checks.");
    cli_say(cli, "3. patronictl -c %s pause --wait", cli->config_file);
    cli_say(cli, "4. On the leader, %s, first and then on the others: systemctl disable --now patroni",
            member_name(m->leader));
    cli_say(cli, "   The unit must have KillMode=process, or systemd stops PostgreSQL too.");
    cli_say(cli, "   Then on every member: systemctl mask patroni");
    cli_say(cli, "   A disabled unit can still be started, and would overwrite PostgreSQL's files.");
    cli_say(cli, "5. On every member: systemctl enable --now pgquorum");
    if (strcmp(m->output, CLI_NODE_FILE) != 0)
        cli_say(cli, "   The unit's ExecStart must name %s.", m->output);
    cli_say(cli, "6. When `pgquorum list` shows the leader and all standbys, resume the health checks.");
    cli_say(cli, "7. For faster failover: pgquorum edit-config -s ttl=3 -s loop_wait=1 -s retry_timeout=1");
    cli_say(cli, "8. Load the commit module, which restarts PostgreSQL: pgquorum restart --rolling --pending");
    cli_say(cli, "   Until then a failover can lose a commit that a driver's timeout has canceled.");
}

int migrate_verb(struct cli *cli)
{
    struct migration m = {.cli = cli, .findings = {.cli = cli}};
    int rv = read_options(&m);

    if (rv != 0)
        return rv;
    cli->config_file = cli->args.texts[0];
    rv = cli_open(cli);
    if (rv != 0)
        return rv;
    if (check_patroni_file(&m) && migrate_read_patroni(&m) && migrate_check_keys(&m) && check_mode_as_owner(&m) &&
        write_or_keep(&m) && become_owner(&m))
        check(&m);
    rv = findings_verdict(&m.findings, cli->io.out, cli->config->name != NULL ? cli->config->name : cli->config_file,
                          "ready to migrate", "not ready to migrate");
    if (rv == 0)
        print_steps(&m);
    json_document_close(&m.cluster);
    dynconf_close(&m.dynconf);
    return rv;
}
