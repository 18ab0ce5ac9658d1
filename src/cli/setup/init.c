/* `pgquorum init` sets up the first member of a new cluster, with a new database, an adopted one or a backup. It starts
 * the agent, waits for the primary, and prints how to connect and to join more hosts. A repeated run keeps the
 * configuration file and finishes the remaining steps. */

#include "init.h"

#include "account.h"
#include "cli/client/login.h"
#include "cli/internal.h"
#include "cli/join/token_verb.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/cluster_description.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/votes.h"

#include <libpq-fe.h>
#include <stdio.h>
#include <string.h>

enum { TOLERANT_MEMBERS = 3 };

/* ---- the first run ---- */

static int create(struct setup *s)
{
    json_auto_t *description = NULL;
    uint64_t memory_mb = 0;
    int rv;

    rv = memory_available(s, &memory_mb);
    if (rv == 0)
        rv = init_check_host(s, 0);
    if (rv != 0)
        return rv;
    setup_say(s, "Creating the cluster %s on %s (%s), with PostgreSQL %u in %s.", defaults_scope(s), s->name,
              s->address, s->major, s->data_dir);
    description = defaults_new_cluster(s, memory_mb);
    return description != NULL ? setup_write(s, description) : SETUP_FAILED;
}

/* ---- a repeated run ---- */

static int check_repeated(struct setup *s, const char *adopted)
{
    const struct config *config = s->cli->config;
    const char *const stored[][2] = {{"scope", config->scope}, {"vip", config->vip.address}};

    if (adopted[0] != '\0' && !same_directory(adopted, s->data_dir)) {
        return setup_fail(s, SETUP_FAILED,
                          "this host is already set up with the data directory %s, so %s was not "
                          "adopted",
                          s->data_dir, adopted);
    }
    if (cli_flag(s->cli, "from-backup") && json_object_get(config->bootstrap, "initdb") != NULL) {
        return setup_fail(s, SETUP_FAILED,
                          "this host is already set up with a new database, so nothing was restored; "
                          "see `pgquorum restore` and `pgquorum reset`");
    }
    if (cli_flag(s->cli, "pgbouncer") && !config->pgbouncer.manage_access) {
        return setup_fail(s, SETUP_FAILED,
                          "this host is already set up without --pgbouncer; run `pgquorum pgbouncer "
                          "setup` on each database host");
    }
    if (cli_flag(s->cli, "from-backup"))
        setup_say(s, "This host is set up already, so nothing is restored now.");
    for (size_t i = 0; i < LENGTH_OF(stored); i++) {
        const char *given = cli_text(s->cli, stored[i][0]);
        int rv = given != NULL ? setup_check_flag(s, stored[i][0], given, stored[i][1]) : 0;

        if (rv != 0)
            return rv;
    }
    return defaults_warn_of_new_flags(s);
}

/* ---- waiting ---- */

static const struct api_member *running_leader(const struct api_cluster *cluster)
{
    return FIRST_OF(cluster->members, cluster->members_nr, m, member_is_leader(m) && m->state == API_RUNNING);
}

/* Tries the replication login, which the next member will need for its base backup. */
static bool admits_standby(const struct setup *s, const struct api_member *leader, char progress[CLI_TEXT_LEN])
{
    const struct config *config = s->cli->config;
    conn_auto *conn = connect_as(config, (struct login){.role = &config->postgresql.replication, .member = leader});
    bool ok = PQstatus(conn) == CONNECTION_OK;

    if (!ok)
        snprintf(progress, CLI_TEXT_LEN, "waiting for a replication login: %s", login_error(SQL_ERROR(conn)));
    return ok;
}

static int check_writable(struct setup *s, void *ctx, char progress[CLI_TEXT_LEN])
{
    document_auto struct api_status node = api_status_take(setup_get(s, "/patroni"));
    json_auto_t *state = setup_get(s, "/state");
    document_auto struct api_cluster cluster = api_cluster_take(setup_get(s, "/cluster"));
    const struct api_member *leader = running_leader(&cluster);
    size_t *members = ctx;
    bool ready;

    snprintf(progress, CLI_TEXT_LEN, "%s", node.pgquorum.reason);
    ready = leader != NULL && cluster.quorum.value && member_text(state, "initialize")[0] != '\0' &&
            admits_standby(s, leader, progress);
    *members = cluster.members_nr;
    return ready ? 0 : SETUP_WAITING;
}

/* ---- what to do next ---- */

/* The file to give to clients in place of a configured one; NULL none. `rotate` leaves `init`'s file outdated. */
static const char *file_for_clients(const struct config *config, const char *configured, char ret[PATH_MAX])
{
    return file_is_named(configured, CLUSTER_CA_CERT) ? managed_clients_file(config, ret) : configured;
}

static void show_connection(struct setup *s)
{
    const struct config *config = s->cli->config;
    const struct config_postgresql *pg = &config->postgresql;
    char path[PATH_MAX];
    const char *ca = file_for_clients(config, pg->replication.sslrootcert, path);
    const char *api_ca = file_for_clients(config, config->restapi.cafile, path);
    const char *database = cli_text(s->cli, "database");
    bool own_roles = json_object_get(config->bootstrap, "initdb") != NULL;
    char api[URL_LEN] = "";

    (void)cluster_own_base(s->cli, api);
    json_object_set_new(s->result, "ca_file", ca != NULL ? json_string(ca) : json_null());
    json_object_set_new(s->result, "dashboard", json_sprintf("%s/dashboard", api));
    json_object_set_new(s->result, "api_ca_file", json_pack("s?", api_ca));
    setup_say(s, "\nConnect:");
    setup_say(s, "    here        sudo pgquorum psql");
    application_show(s, database);
    if (json_object_get(s->result, "password_file") != NULL)
        setup_say(s, "    password    of %s: in %s", database, member_text(s->result, "password_file"));
    if (json_object_get(config->bootstrap, "superuser") != NULL)
        setup_say(s, "    password    of postgres: under `bootstrap` in %s; change it as you like", s->file);
    else if (own_roles)
        setup_say(s, "    password    of %s: under `superuser` in %s", pg->superuser.username, s->file);
    setup_say(s, "    dashboard   %s/dashboard", api);
    setup_say(s, "                Every member serves it at its own address. If this host is lost, use another.");
    if (api_ca != NULL)
        setup_say(s, "                Its CA is %s.", api_ca);
}

static void show_join_command(struct setup *s, unsigned missing)
{
    char errmsg[ERRMSG_LEN];
    json_auto_t *token = token_create(s->cli, false, missing, JOIN_TTL_S, errmsg);

    if (token == NULL) {
        setup_warn(s, "no join token was created: %s. Run `pgquorum token create`", errmsg);
        return;
    }
    json_object_set(s->result, "token", json_object_get(token, "token"));
    json_object_set(s->result, "token_expires", json_object_get(token, "expires"));
    setup_say(s, "Within one hour, run this on %s:\n\n    sudo pgquorum join %s\n",
              missing == 1 ? "one more host" : "two more hosts", member_text(token, "token"));
    setup_say(s, "The third host can be a witness, without PostgreSQL: sudo pgquorum token create --witness");
    setup_say(s, TEXT_TWO_HOSTS ".");
}

static int show_next_steps(struct setup *s, size_t members)
{
    account_auto scope = {0};
    int rv;

    show_connection(s);
    setup_say(s, "To be told of a failure or a failover: sudo pgquorum notify url, or see `pgquorum notify --help`");
    if (members >= TOLERANT_MEMBERS)
        return 0;
    setup_say(s, "\nThere is no automatic failover until the cluster has three members.");
    rv = account_require(s, &scope);
    if (rv == 0)
        show_join_command(s, (unsigned)(TOLERANT_MEMBERS - members));
    return rv;
}

/* A trial copy prints one string and the join command. Its JSON result has the same fields as any other. */
static int show_few_steps(struct setup *s, size_t members)
{
    bool quiet = s->quiet;
    int rv;

    s->quiet = true;
    rv = show_next_steps(s, members);
    s->quiet = quiet;
    application_show_one(s, cli_text(s->cli, "database"), NULL);
    if (json_given(s->result, "password_file") != NULL)
        setup_say(s, "    password    in %s", member_text(s->result, "password_file"));
    if (json_given(s->result, "token") != NULL)
        setup_say(s, "To add a host within one hour:\n    sudo pgquorum join %s", member_text(s->result, "token"));
    return rv;
}

static int finish(struct setup *s, json_t *secret)
{
    size_t members = 0;
    int rv = setup_wait(s, check_writable, &members);

    if (rv == 0 && cli_flag(s->cli, "from-backup") && cli_flag(s->cli, "original-gone"))
        rv = from_backup_take_over(s, secret);
    if (rv == 0 && cli_flag(s->cli, "database"))
        rv = application_create(s, cli_text(s->cli, "database"), NULL);
    if (rv == 0)
        rv = pgbouncer_start(s);
    if (rv != 0)
        return rv;
    json_object_set_new(s->result, "members", json_integer((json_int_t)members));
    if (members == 1 && cli_flag(s->cli, "strict"))
        setup_say(s, "The cluster %s is running. Commits wait until a standby has joined.", s->cli->config->scope);
    else
        setup_say(s, "The cluster %s accepts writes.", s->cli->config->scope);
    return not_back_is_trial(s) ? show_few_steps(s, members) : show_next_steps(s, members);
}

static int check_backup_flags(struct setup *s)
{
    static const char *const flags[] = {"to", "backup", "timeline", "stanza", "passphrase-file"};
    bool restores = cli_flag(s->cli, "from-backup");

    if (restores && (cli_flag(s->cli, "adopt") || cli_flag(s->cli, "locale")))
        return setup_fail(s, SETUP_USAGE, "--from-backup excludes --adopt and --locale");
    if (!restores && !cli_flag(s->cli, "adopt") && cli_flag(s->cli, "original-gone"))
        return setup_fail(s, SETUP_USAGE, "--original-gone needs --from-backup or --adopt");
    for (size_t i = 0; !restores && i < LENGTH_OF(flags); i++) {
        if (cli_flag(s->cli, flags[i]))
            return setup_fail(s, SETUP_USAGE, "--%s needs --from-backup", flags[i]);
    }
    return 0;
}

static int run(struct setup *s, json_t *secret)
{
    char adopted[SETUP_PATH_LEN] = "";
    int rv;

    rv = defaults_check_flags(s);
    if (rv == 0)
        rv = check_backup_flags(s);
    if (rv == 0)
        rv = pgbouncer_check_mode(s);
    if (rv == 0)
        rv = setup_check_names(s, defaults_scope(s));
    if (rv == 0)
        rv = application_check_name(s);
    if (rv == 0)
        rv = setup_path_flag(s, "adopt", adopted);
    if (rv != 0)
        return rv;
    if (adopted[0] != '\0' && (cli_flag(s->cli, "data-dir") || cli_flag(s->cli, "locale")))
        return setup_fail(s, SETUP_USAGE, "--data-dir and --locale are for a new database, not for --adopt");
    if (cli_flag(s->cli, "pool-mode") && !cli_flag(s->cli, "pgbouncer"))
        return setup_fail(s, SETUP_USAGE, "--pool-mode needs --pgbouncer");
    if (s->resumed && !s->founder) {
        rv = setup_already_configured(s);
    } else if (s->resumed && s->witness) {
        rv = setup_fail(s, SETUP_FAILED, "%s has no section `postgresql`", s->file);
    } else if (s->resumed) {
        rv = check_repeated(s, adopted);
    } else if (adopted[0] != '\0') {
        memcpy(s->data_dir, adopted, sizeof(adopted));
        rv = cli_flag(s->cli, "original-gone") ? volume_adopt(s) : adopt(s);
    } else {
        rv = cli_flag(s->cli, "from-backup") ? from_backup(s, secret) : create(s);
    }
    if (rv == 0 && cli_flag(s->cli, "from-backup"))
        rv = from_backup_check_libraries(s);
    if (rv != 0)
        return rv;
    json_object_set_new(s->result, "scope", json_string(s->cli->config->scope));
    json_object_set_new(s->result, "data_dir", json_string(s->data_dir));
    rv = setup_start(s);
    if (rv == 0 && s->running)
        rv = finish(s, secret);
    if (rv == 0 && (cli_flag(s->cli, "from-backup") || cli_flag(s->cli, "original-gone")))
        not_back_show(s);
    return rv;
}

int init_verb(struct cli *cli)
{
    struct setup s;
    json_auto_t *secret = json_object();
    int rv = setup_open(&s, cli, "init");

    return setup_close(&s, rv == 0 ? run(&s, secret) : rv);
}
