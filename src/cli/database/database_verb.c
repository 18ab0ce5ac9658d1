/* `pgquorum database` manages an application's databases and roles on the primary. This file checks the arguments and
 * has the subcommands create, list, password and repair-roles. For `import`, see import.h. */

#include "import.h"
#include "lag.h"

#include "cli/client/login.h"
#include "cli/client/old_release.h"
#include "cli/internal.h"
#include "cli/setup/account.h"
#include "cli/setup/application.h"
#include "cli/setup/db.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>

/* ---- create ---- */

static int create(struct setup *s, const struct cluster *c, const char *name)
{
    const char *reader = cli_text(s->cli, "read-only-user");
    const char *locale = cli_text(s->cli, "locale");
    json_auto_t *options = json_pack("{s:s*, s:s*, s:s*}", "encoding", cli_text(s->cli, "encoding"), "lc_collate",
                                     locale, "lc_ctype", locale);
    int rv;

    if (locale != NULL)
        check_members_locale(s, c, locale);
    rv = db_failed(s) ? SETUP_FAILED : application_create(s, name, options);
    if (rv != 0)
        return rv;
    json_object_set_new(s->result, "dry_run", json_boolean(cli_flag(s->cli, "dry-run")));
    if (cli_flag(s->cli, "dry-run")) {
        setup_say(s, "Dry run: nothing %s.", s->changed ? "was created" : "is missing");
        return 0;
    }
    setup_say(s, "The database %s is ready.", name);
    application_show_role(s, name, member_text(s->result, "owner"), false);
    password_show(s, member_text(s->result, "owner"), "password_file");
    if (reader != NULL) {
        application_show_role(s, name, reader, true);
        password_show(s, reader, "read_only_password_file");
    }
    return 0;
}

/* ---- list ---- */

static int list(struct setup *s, const struct cluster *c, const char *unused)
{
    static const struct column columns[] = {
        {.title = "Database"}, {.title = "Owner"},  {.title = "Size", .right = true},
        {.title = "Encoding"}, {.title = "Locale"}, {.title = "Sessions", .right = true},
    };
    db_auto db = {.setup = s, .purpose = "list the databases"};
    json_auto_t *table = NULL, *imports = NULL;
    result_auto *found = NULL;

    (void)unused;
    db_open_leader(&db, c, NULL, DB_TIME_LIMIT);
    found = DB_ROWS(&db,
                    "SELECT json_agg(d),"
                    " json_agg(json_build_array(name, owner, pg_size_pretty(bytes), encoding, locale, sessions)) FROM ("
                    " SELECT datname AS name, pg_get_userbyid(datdba) AS owner, pg_database_size(oid) AS bytes,"
                    "  pg_encoding_to_char(encoding) AS encoding,"
                    "  coalesce(to_json(p)->>'datlocale', to_json(p)->>'daticulocale', datcollate) AS locale,"
                    "  (SELECT count(*) FROM pg_stat_activity WHERE datid = p.oid AND backend_type = 'client backend'"
                    "   AND usename <> session_user) AS sessions"
                    " FROM pg_database p WHERE datname NOT IN ('template0', 'template1') ORDER BY 1) d");
    imports = db_failed(s) ? NULL : imports_describe(db.conn, c);
    if (imports == NULL)
        db_report(&db);
    if (db_failed(s))
        return SETUP_FAILED;
    json_object_set_new(s->result, "databases", json_from_text(result_text(found, 0, 0)));
    table = json_from_text(result_text(found, 0, 1));
    if (!s->json)
        table_print(s->cli->io.out, FORMAT_PRETTY, NULL, columns, LENGTH_OF(columns), table);
    EACH_ITEM(json_object_get(s->result, "databases"), database) {
        const char *name = member_text(database, "name");

        if (starts_with(name, STAGE_PREFIX))
            setup_say(s, "%s is an unfinished import. If that no longer runs, the next import removes it.", name);
    }
    json_object_set(s->result, "imports", imports);
    EACH_ITEM(imports, each)
        setup_say(s, "%s Its temporary name is %s.", member_text(each, "text"), member_text(each, "slot"));
    return 0;
}

/* ---- password ---- */

static int password(struct setup *s, const struct cluster *c, const char *role)
{
    db_auto db = {.setup = s, .purpose = "set the password"};
    result_auto *found = NULL;
    text_auto *chosen = NULL;

    if (role_is_ours(s, role) || same_text(role, "postgres"))
        return setup_fail(s, SETUP_USAGE, "%s is not an application's role; see `pgquorum help rotate`", role);
    if (cli_flag(s->cli, "prompt")) {
        chosen = cli_ask_secret(s->cli, "New password: ", s->cli->io.err);
        if (chosen == NULL || chosen[0] == '\0' || strlen(chosen) > PASSWORD_LEN_MAX)
            return setup_fail(s, SETUP_USAGE, "expected a password of 1 to %d bytes", PASSWORD_LEN_MAX);
    }
    db_open_leader(&db, c, NULL, DB_TIME_LIMIT);
    found = DB_ROWS(&db, "SELECT rolcanlogin, rolvaliduntil < now() FROM pg_roles WHERE rolname = $1", role);
    if (PQntuples(found) == 0)
        db_fail(s, "there is no role %s; `pgquorum database list` shows the databases' owners", role);
    DB_RUN(&db, "BEGIN");
    if (result_flag(found, 0, 1))
        DB_EXECUTE(&db, "SELECT format('ALTER ROLE %I VALID UNTIL ''infinity''', $1::text)", role);
    password_renew(&db, role, chosen);
    DB_RUN(&db, "COMMIT");
    if (db_failed(s))
        return SETUP_FAILED;
    s->changed = true;
    setup_say(s, "The role %s has a new password%s.", role,
              !result_flag(found, 0, 0) || result_flag(found, 0, 1) ? ", and may now log in" : "");
    password_show(s, role, "password_file");
    setup_say(s, "Open sessions continue. If another host has such a file, it is outdated: delete it.");
    return 0;
}

/* ---- repair-roles ---- */

/* If the agent's own role is broken, the primary's host still admits the user postgres through its socket. */
static void open_any_superuser(struct db *db, const struct cluster *c)
{
    static const char usable[] = "SELECT FROM pg_roles WHERE rolname = user AND rolsuper AND NOT pg_is_in_recovery()";
    struct setup *s = db->setup;
    result_auto *as_agent = NULL, *as_user = NULL;
    account_auto scope = {0};

    db_attach(db, db_connect(s, (struct login){.member = cluster_leader(c)}));
    as_agent = DB_TRY(db, usable);
    if (PQntuples(as_agent) > 0 || account_require(s, &scope) != 0)
        return;
    db_attach(db, connect_locally(s->cli->config, &(struct config_role){.username = s->user}));
    as_user = DB_TRY(db, usable);
    if (PQntuples(as_user) == 0) {
        db_fail(s,
                "cannot log in to the primary as a superuser. Run this on the primary's host, where `sudo -u %s "
                "psql` must work",
                s->user);
    }
}

static void repair_role(struct db *db, const struct config_role *role, const char *attribute)
{
    if (role->username == NULL)
        return;
    DB_EXECUTE(db, "SELECT format('CREATE ROLE %I', $1::text) WHERE to_regrole(quote_ident($1)) IS NULL",
               role->username);
    DB_EXECUTE(db,
               "SELECT format('ALTER ROLE %I LOGIN %s CONNECTION LIMIT -1 VALID UNTIL ''infinity''', $1::text,"
               " $2::text)",
               role->username, attribute);
    if (role->password != NULL)
        password_set(db, role->username, role->password);
}

/* Gives the agent's roles their rights and configured passwords back. The commit does not wait for a standby, because
 * none can connect while the replication role is broken. */
static int repair_roles(struct setup *s, const struct cluster *c, const char *unused)
{
    const struct config_postgresql *postgresql = &s->cli->config->postgresql;
    db_auto db = {.setup = s, .purpose = "repair the roles"};

    (void)unused;
    open_any_superuser(&db, c);
    db_stop_logging(&db);
    DB_RUN(&db, "BEGIN");
    repair_role(&db, &postgresql->superuser, "SUPERUSER");
    repair_role(&db, &postgresql->replication, "REPLICATION");
    repair_role(&db, &postgresql->rewind, "");
    DB_RUN(&db, "COMMIT");
    if (db_failed(s))
        return SETUP_FAILED;
    s->changed = true;
    setup_say(s, "The cluster's own roles have their rights again, and the passwords of this host's configuration.\n"
                 "The members try their logins again within minutes, or at once after `pgquorum reload --force`.");
    return 0;
}

/* ---- the command ---- */

static const struct subcommand {
    const char *name;
    const char *argument; /* if it must be a name; else NULL */
    int (*run)(struct setup *s, const struct cluster *c, const char *argument);
    bool always_writes;
} subcommands[] = {
    {"create", "NAME", create, false},    {"import", NULL, import_database, true},    {"list", NULL, list, false},
    {"password", "ROLE", password, true}, {"repair-roles", NULL, repair_roles, true},
};

/* --finish and --cancel end an import that follows its source, and take few of the other options. */
static int check_ending(struct setup *s, const char *flag, const char *const *allowed)
{
    const struct cli_args *args = &s->cli->args;

    if (args->texts_nr > 1)
        return setup_fail(s, SETUP_USAGE, "--%s takes no SOURCE; --dbname NAME chooses among imports", flag);
    EACH_OF(args->options, args->options_nr, given) {
        const char *name = given->option->name;

        if (!text_listed(SQL_WORDS(flag, "dbname", "format"), name) && !text_listed(allowed, name))
            return setup_fail(s, SETUP_USAGE, "--%s does not go with --%s", name, flag);
    }
    return 0;
}

static int check_import(struct setup *s)
{
    if (cli_flag(s->cli, "finish"))
        return check_ending(s, "finish", SQL_WORDS("check", "ignore-role"));
    if (cli_flag(s->cli, "cancel"))
        return check_ending(s, "cancel", SQL_WORDS("force"));
    if (s->cli->args.texts_nr < 2)
        return setup_fail(s, SETUP_USAGE, "expected a SOURCE, --finish or --cancel");
    if (cli_flag(s->cli, "ignore-role"))
        return setup_fail(s, SETUP_USAGE, "--ignore-role is an option of `database import --finish`");
    if (cli_flag(s->cli, "force"))
        return setup_fail(s, SETUP_USAGE, "--force is an option of `database import --cancel`");
    return 0;
}

static int check_arguments(struct setup *s, const struct subcommand *chosen)
{
    static const char *const names[] = {"--owner", "--read-only-user", "--dbname", "--locale", "--encoding"};

    if (chosen->run == import_database && check_import(s) != 0)
        return SETUP_USAGE;
    EACH_OF(names, LENGTH_OF(names), flag) {
        if (setup_check_name(s, *flag, cli_text(s->cli, *flag + strlen("--"))) != 0)
            return SETUP_USAGE;
    }
    return chosen->argument != NULL ? setup_check_name(s, chosen->argument, s->cli->args.texts[1]) : 0;
}

static int need_release(struct setup *s)
{
    document_auto struct api_status status = api_status_take(setup_get(s, "/patroni"));
    char errmsg[ERRMSG_LEN];

    return status_release_refused(&status, errmsg) ? setup_fail(s, SETUP_FAILED, "%s", errmsg) : 0;
}

static int run_subcommand(struct setup *s)
{
    const struct cli_args *args = &s->cli->args;
    const struct subcommand *chosen = FIND_NAMED(subcommands, LENGTH_OF(subcommands), s->cli->subcommand->name);
    cluster_auto c = {0};

    assert(chosen != NULL);
    if (check_arguments(s, chosen) != 0)
        return SETUP_USAGE;
    if (!s->resumed)
        return setup_fail(s, SETUP_FAILED, CLI_NO_CLUSTER);
    if (s->witness)
        return setup_fail(s, SETUP_FAILED, "a witness has no database passwords; run this on a database host");
    if (need_release(s) != 0)
        return SETUP_FAILED;
    c.api = api_cluster_take(setup_get(s, "/cluster"));
    c.state = setup_get(s, "/state");
    s->running = c.api.present;
    if (chosen->always_writes && member_in_role(cluster_leader(&c), API_STANDBY_LEADER))
        return setup_fail(s, SETUP_FAILED, STANDBY_CLUSTER_READ_ONLY);
    return chosen->run(s, &c, args->texts_nr > 1 ? args->texts[1] : NULL);
}

int database_verb(struct cli *cli)
{
    struct setup s;
    int rv;

    cli->config_file = cli_node_file(cli);
    rv = setup_open(&s, cli, "database");
    return setup_close(&s, rv == 0 ? run_subcommand(&s) : rv);
}
