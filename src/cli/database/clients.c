/* The clients of the source's database, which must have stopped for `database import --finish` (import.h).
 *
 * A provider's monitoring never stops, so the operator may name roles whose sessions do not count. Such a session still
 * counts while it has a transaction ID, and what it has committed is found like any other client's write. */

#include "import.h"

#include "cli/internal.h"
#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

enum {
    CLIENTS_END_MS = 3000,
    POLL_MS = 20,
};

enum { WHAT, ROLE, APPLICATION, ADDRESS, MAY_IGNORE };

/* A session of another role shows little more than its user; autovacuum has none. A slot's consumer only reads, and so
 * does pg_cron's scheduler. A role may be ignored if the login cannot end its sessions, and if it owns no table: an
 * owner is the application. $3 has the ignored roles. */
static const char clients_sql[] =
    "SELECT format('the session %s of %I', pid, usename), usename, application_name, host(client_addr),"
    " NOT ($3::jsonb ? usename) AND NOT me.rolsuper AND (r.rolsuper OR NOT pg_has_role(r.oid, 'USAGE')"
    "  AND NOT pg_has_role('pg_signal_backend', 'USAGE')) AND NOT EXISTS (SELECT" DUMPED_RELATIONS
    "  AND e.oid IS NULL AND (relowner = r.oid OR NOT r.rolsuper AND pg_has_role(r.oid, relowner, 'MEMBER')))"
    " FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid JOIN pg_roles me ON me.rolname = current_user"
    " WHERE datname = current_database() AND pid <> pg_backend_pid() AND application_name <> 'pg_cron scheduler'"
    " AND pid NOT IN (SELECT active_pid FROM pg_replication_slots WHERE active)"
    " AND (backend_xid IS NOT NULL OR NOT ($3::jsonb ? usename))"
    " UNION ALL SELECT format('the prepared transaction %L', gid), owner, NULL, NULL, false FROM pg_prepared_xacts"
    " WHERE database = current_database()";

static PGresult *read_clients(struct import *im)
{
    text_auto *schemas = json_dumps(im->excluded_schemas, 0), *extensions = json_dumps(im->excluded_extensions, 0);
    text_auto *ignored = json_dumps(im->ignored_roles, 0);

    return DB_ROWS(&im->source.server, clients_sql, schemas, extensions, ignored);
}

static const char *or_unknown(const char *text)
{
    return text[0] != '\0' ? text : "unknown";
}

static void say_clients(struct import *im, const PGresult *clients)
{
    json_auto_t *roles = json_object();
    json_t *list = json_array();

    for (int i = 0; i < PQntuples(clients); i++) {
        const char *application = PQgetvalue(clients, i, APPLICATION), *address = PQgetvalue(clients, i, ADDRESS);
        json_t *client = json_object();

        setup_say(im->setup, "    %s; application %s, address %s", PQgetvalue(clients, i, WHAT),
                  or_unknown(application), or_unknown(address));
        json_add_text(client, "role", PQgetvalue(clients, i, ROLE));
        json_add_text(client, "application", application);
        json_add_text(client, "address", address);
        json_array_append_new(list, client);
        if (result_flag(clients, i, MAY_IGNORE))
            json_add_true(roles, PQgetvalue(clients, i, ROLE), true);
    }
    json_add(im->setup->result, "clients", list);
    EACH_KEY(roles, role) {
        buf_auto option = {.max = STATEMENT_MAX};

        append_shell_words(&option, SQL_WORDS("--ignore-role", role));
        setup_say(im->setup, "The login may not end the sessions of %s. If they only monitor the server, add %s", role,
                  buf_cstr(&option));
    }
}

void clients_list(struct import *im)
{
    result_auto *clients = read_clients(im);

    if (PQntuples(clients) > 0)
        setup_say(im->setup, "These clients of the source must stop first:");
    say_clients(im, clients);
}

/* The backend of a client that has just left, such as our pg_dump, may take a moment to end. */
void clients_refuse(struct import *im)
{
    struct wait wait = wait_begin(im->setup->cli, NULL, CLIENTS_END_MS, POLL_MS);

    for (;;) {
        result_auto *clients = read_clients(im);

        if (PQntuples(clients) == 0)
            return;
        if (!wait_again(&wait)) {
            setup_say(im->setup, "These clients are still at the source:");
            say_clients(im, clients);
            db_fail(im->setup,
                    "the source's database is still in use by %d client(s), such as %s. Stop the "
                    "application, its jobs and its pooler",
                    PQntuples(clients), result_text(clients, 0, WHAT));
        }
    }
}
