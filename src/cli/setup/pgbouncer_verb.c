/* `pgquorum pgbouncer setup` adds a managed PgBouncer to a host of a running cluster. It appends a section to the
 * configuration file, reloads the agent, and starts PgBouncer as `init --pgbouncer` does. */

#include "account.h"
#include "init.h"

#include "cli/client/connection.h"
#include "cli/client/old_release.h"
#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"

#include <stdio.h>
#include <sys/stat.h>

/* The file keeps its text, comments included, and gets one more section. */
static int append_section(struct setup *s)
{
    cluster_auto cluster = {.api = api_cluster_take(setup_get(s, "/cluster"))};
    const char *mode = cluster_pools_by_transaction(&cluster) ? "transaction" : "session";
    json_auto_t *document = json_pack("{s:{s:s}}", "pgbouncer", "pool_mode", mode);
    char draft[PATH_MAX];
    buf_auto text = {0};
    struct stat st = {0};
    int rv = 0;

    snprintf(draft, sizeof(draft), "%s.new", s->file);
    if (!file_load_as_account(s, s->file, &text) || lstat(s->file, &st) != 0 || !S_ISREG(st.st_mode) ||
        st.st_uid != s->uid) {
        rv = setup_fail(s, SETUP_FAILED,
                        "%s is not a regular file of the user %s, so add a section `pgbouncer` with `include_file`, "
                        "`pool_mode` and `manage_access: true` yourself, and repeat the command",
                        s->file, s->user);
    }
    pgbouncer_describe(s, section_at(document, "pgbouncer"));
    buf_printf(&text, "\n# " PGBOUNCER_COMMENT "\n");
    yaml_dump(document, &text);
    if (rv == 0)
        rv = setup_write_draft(s, &text, draft, st.st_mode & 0666);
    if (rv == 0)
        rv = write_outcome(s, s->file, file_commit(s, draft, s->file));
    (void)file_remove(s, draft);
    if (rv != 0)
        return rv;
    s->changed = true;
    setup_say(s, "Added the section `pgbouncer` to %s.", s->file);
    return setup_load(s);
}

static int reload_agent(struct setup *s)
{
    struct account_scope scope;
    call_auto call = {0};
    char base[URL_LEN];
    bool taken = account_enter(s, &scope) && cluster_own_base(s->cli, base) &&
                 cli_call(s->cli, base, "POST", "/reload", NULL, CLI_CALL_MS, &call) && call.status / 100 == 2;

    account_leave(&scope);
    return taken ? 0 : setup_fail(s, SETUP_FAILED, "the agent did not reload; see its log, and repeat the command");
}

static int run(struct setup *s)
{
    const struct config_pgbouncer *section;
    document_auto struct api_status node = {0};
    char errmsg[ERRMSG_LEN];
    int rv;

    if (!s->resumed)
        return setup_fail(s, SETUP_FAILED, CLI_NO_CLUSTER);
    if (s->witness)
        return setup_fail(s, SETUP_FAILED, "%s is not the file of a database host; run this command on one", s->file);
    node = api_status_take(setup_get(s, "/patroni"));
    s->running = node.present;
    if (!s->running)
        return setup_fail(s, SETUP_FAILED, "PostgreSQL or its agent does not run on this host; see `pgquorum list`");
    if (status_release_refused(&node, errmsg))
        return setup_fail(s, SETUP_FAILED, "%s", errmsg);
    section = &s->cli->config->pgbouncer;
    if (section->configured && !section->manage_access) {
        return setup_fail(s, SETUP_UNDECIDED,
                          "%s has a section `pgbouncer`, which was left as it is. Remove it, or add `include_file`, "
                          "`pool_mode` and `manage_access: true` to it, and repeat the command",
                          s->file);
    }
    rv = pgbouncer_check_mode(s);
    if (rv == 0 && !section->configured) {
        rv = pgbouncer_check(s);
        if (rv == 0)
            rv = setup_lock_directory(s);
        if (rv == 0)
            rv = append_section(s);
    }
    if (rv == 0)
        rv = reload_agent(s);
    if (rv == 0)
        rv = pgbouncer_start(s);
    if (rv != 0)
        return rv;
    setup_say(s, "\nRun this command on each database host; those that join later get PgBouncer too. Connect:");
    application_show(s, NULL);
    return 0;
}

int pgbouncer_verb(struct cli *cli)
{
    struct setup s;
    int rv = setup_open(&s, cli, "pgbouncer");

    return setup_close(&s, rv == 0 ? run(&s) : rv);
}
