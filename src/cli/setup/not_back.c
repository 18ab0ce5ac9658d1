/* The list that ends `init` for the data of another cluster: what is older than the rows or is not back, and the
 * commands for each. It is stored, because the run that starts the cluster may be a later one. A trial copy prints a
 * summary in its place. */

#include "rebuild.h"

#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "init.h"
#include "jobs/backup/copy.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/config/managed.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>

enum { LINE_WIDTH = 100 };

#define INDENT "                  "
#define TRIAL_SUBJECT "jobs"       /* only the list of a trial copy has this entry */
#define DETACHED_SUBJECT "servers" /* a trial copy by 0.9.0 lacks it, and its foreign servers work */

/* ---- making the list ---- */

/* Appends an entry, and takes `text`. Returns the entry's array of commands. */
static json_t *add(json_t *list, const char *subject, json_t *text)
{
    json_t *commands = json_array();

    json_array_append_new(list, json_pack("{s:s, s:o, s:o}", "subject", subject, "text", text, "commands", commands));
    return commands;
}

static void run(json_t *commands, const char *arguments)
{
    json_array_append_new(commands, json_sprintf("sudo pgquorum %s", arguments));
}

static bool from_a_backup(const struct rebuild *r)
{
    return r->plan != NULL;
}

static bool is_trial(const struct rebuild *r)
{
    return !cli_flag(r->s->cli, "original-gone");
}

static const json_t *new_config(const struct rebuild *r)
{
    return section_at(r->description, "config.bootstrap.dcs");
}

static void add_rows(const struct rebuild *r, json_t *list)
{
    if (from_a_backup(r))
        return; /* the plan has named the last commit */
    run(add(list, "rows",
            json_string("This is the data of one member. If that was a standby, or had been stopped before the others, "
                        "it may lack the cluster's last commits. Check the newest rows.")),
        "psql");
}

/* WAL has neither rules nor settings, so they are those of the backup's files. */
static void add_rules_and_settings(const struct rebuild *r, json_t *list)
{
    char time[COPY_TIME_LEN], age[2 * COPY_TIME_LEN] = "those that this member last knew", subnet[2 * NAME_LEN] = "";
    json_t *commands;

    if (from_a_backup(r))
        snprintf(age, sizeof(age), "as of the backup of %.19s%s", copy_time_text(r->backup_us, time), time + 26);
    if (r->admits_subnet)
        snprintf(subnet, sizeof(subnet), " This host's network %s has been added.", r->s->subnet);
    commands = add(list, "rules",
                   json_sprintf("The rules of pg_hba.conf are %s. A network that you shut out later is ADMITTED "
                                "AGAIN, and one that you admitted later is missing.%s",
                                age, subnet));
    run(commands, "allow");
    run(commands, "allow --remove NETWORK");
    run(commands, "allow NETWORK");

    commands = add(list, "settings", json_sprintf("Settings and permanent slots are %s. Repeat later changes.", age));
    run(commands, "show-config");
    run(commands, "edit-config");
}

static void add_trust(const struct rebuild *r, json_t *list)
{
    buf_auto command = {.max = 2 * PATH_MAX};
    char path[PATH_MAX];
    json_t *commands;

    if (json_given(r->left_out, INSTALLED) != NULL) {
        commands = add(list, "trust",
                       json_string("The keys of your own certificates are not back, so clients that verify the server "
                                   "refuse it. Install them again, with the same options as before."));
        run(commands, "certificate install FILE...");
        return;
    }
    commands = add(list, "trust",
                   json_string("The CA is new, so clients that verify the server refuse it until "
                               "they have this file. Your roles keep their passwords; that of the API is new."));
    buf_printf(&command, "sudo cat");
    buf_shell_word(&command, managed_clients_file(r->s->cli->config, path));
    json_array_append_new(commands, json_string(buf_cstr(&command)));
}

static void add_address(const struct rebuild *r, json_t *list)
{
    const char *kept = cluster_vip_of_site(json_object_get(new_config(r), CLUSTER_VIP_KEY), r->s->site);
    const char *text = "The cluster has no virtual IP; one from `init --vip` was only in the lost hosts' files. Set it "
                       "again, or give the clients a new connection string.";
    json_t *commands;

    if (cli_flag(r->s->cli, "vip") || (kept != NULL && strcmp(kept, CLUSTER_VIP_NONE) != 0))
        return;
    if (json_given(r->left_out, CLUSTER_VIP_KEY) != NULL)
        text = "Clients do not reach this copy, because the virtual IP is left out. Give it only ANOTHER address while "
               "the original may run.";
    else if (is_trial(r))
        text = "This copy has no virtual IP. Give it only ANOTHER address than the original's while that may run.";
    commands = add(list, "address", json_string(text));
    run(commands, "vip set ADDRESS/PREFIX");
    run(commands, "dsn -f uri");
}

static void add_notifications(const struct rebuild *r, json_t *list)
{
    static const char *const channels[][2] = {{"url", "notify url"},
                                              {"mail", "notify mail ADDRESS --server URL"},
                                              {"command", "notify command COMMAND"},
                                              {"heartbeat", "notify heartbeat"}};
    json_t *commands = add(list, "notifications",
                           json_string("Nobody is told of alarms, because the receivers are secrets of the original."));

    for (size_t i = 0; i < LENGTH_OF(channels); i++) {
        if (json_given(json_object_get(r->left_out, "notify"), channels[i][0]) != NULL)
            run(commands, channels[i][1]);
    }
    if (json_array_size(commands) == 0)
        run(commands, channels[0][1]);
}

static void add_name(const struct rebuild *r, json_t *list)
{
    buf_auto option = {.max = 8 * NAME_LEN};

    if (r->former[0] == '\0' || strcmp(r->former, defaults_scope(r->s)) == 0 || !from_a_backup(r))
        return;
    buf_shell_word(&option, "--scope");
    buf_shell_word(&option, r->former);
    run(add(list, "name",
            json_sprintf("The cluster is called %s in metrics and messages, and the original was %s. To get that name "
                         "back, reset this host before clients write or hosts join, and repeat `init` with %s",
                         defaults_scope(r->s), r->former, buf_cstr(&option))),
        "reset --dissolve");
}

static void add_pooler(const struct rebuild *r, json_t *list)
{
    if (cli_flag(r->s->cli, "pgbouncer"))
        return;
    run(add(list, "hosts' files",
            json_string("What the original had only in its hosts' files is not back, such as sites, tags and "
                        "PgBouncer. If its clients used PgBouncer:")),
        "pgbouncer setup");
}

static void add_consumers(json_t *list)
{
    json_t *commands = add(list, "replication",
                           json_string("Subscriptions are disabled; `doctor` names them. The consumers of replication "
                                       "slots must start over."));

    run(commands, "doctor");
    run(commands, "slots");
}

static void add_backups(const struct rebuild *r, json_t *list)
{
    if (from_a_backup(r) && !is_trial(r))
        return;
    run(add(list, "backups",
            json_string("This cluster archives no WAL and takes no backups. Give it another repository than the "
                        "original's, or a new stanza.")),
        "backup setup --repository REPOSITORY --stanza NAME");
}

static void add_held_back(const struct rebuild *r, json_t *list)
{
    EACH_KEY(r->left_out, path) {
        if (starts_with(path, "postgresql.")) {
            run(add(list, "hooks", json_sprintf("%s is left out, because it may act on the original cluster.", path)),
                "edit-config");
        }
    }
    if (!is_trial(r))
        return;
    run(add(list, TRIAL_SUBJECT,
            json_string("This copy runs no background jobs (such as pg_cron's), subscriptions or parallel queries. "
                        "Statements that you or a scheduler outside PostgreSQL run here can still reach other systems, "
                        "as through a connection string in a dblink call.")),
        "restore allow-jobs");
    (void)add(list, DETACHED_SUBJECT,
              json_string("Foreign servers and subscriptions reach nothing. To turn one on again, see "
                          "docs/restore/staging.md#what-a-copy-does-not-run."));
}

void not_back_record(const struct rebuild *r)
{
    json_auto_t *list = json_array();
    text_auto *text = NULL;
    char path[PATH_MAX];

    add_rows(r, list);
    add_rules_and_settings(r, list);
    add_trust(r, list);
    add_address(r, list);
    add_notifications(r, list);
    add_name(r, list);
    add_pooler(r, list);
    add_consumers(list);
    add_backups(r, list);
    add_held_back(r, list);
    json_object_set(r->s->result, "not_back", list);

    text = json_dumps(list, JSON_INDENT(2));
    path_join(path, r->s->cli->config->raft.data_dir, FROM_BACKUP_FILE);
    if (text == NULL || file_store(r->s, path, text, 0600) != 0)
        setup_warn(r->s, "cannot write %s, so `pgquorum reset` would leave the data directory in place", path);
}

/* ---- showing it ---- */

/* The length of the first line of a text that is broken at spaces. */
static size_t line_len(const char *text)
{
    size_t width = LINE_WIDTH - strlen(INDENT);
    const char *space = strlen(text) > width ? memrchr(text, ' ', width + 1) : NULL;

    return space != NULL ? (size_t)(space - text) : strlen(text);
}

static void show_entry(const struct setup *s, const json_t *entry)
{
    const char *subject = member_text(entry, "subject"), *text = member_text(entry, "text");

    while (*text != '\0') {
        size_t len = line_len(text);

        setup_say(s, "  %-*s%.*s", (int)strlen(INDENT) - 2, subject, (int)len, text);
        text += len + strspn(text + len, " ");
        subject = "";
    }
    EACH_ITEM(json_object_get(entry, "commands"), command)
        setup_say(s, INDENT "    %s", json_string_value(command));
}

/* For scripts that pass on only the warnings of the JSON output. */
static void record_warning(const struct setup *s, const json_t *entry)
{
    buf_auto text = {.max = CONFIG_LEN_MAX};

    buf_printf(&text, "%s", member_text(entry, "text"));
    EACH_ITEM(json_object_get(entry, "commands"), command)
        buf_printf(&text, " `%s`", json_string_value(command));
    json_array_append_new(json_object_get(s->result, "warnings"), json_string(buf_cstr(&text)));
}

/* The list, which this also adds to the result; NULL none. */
static const json_t *load(struct setup *s)
{
    char path[PATH_MAX];
    buf_auto stored = {0};

    path_join(path, s->cli->config->raft.data_dir, FROM_BACKUP_FILE);
    if (json_object_get(s->result, "not_back") == NULL && file_load(s, path, &stored))
        json_add(s->result, "not_back", json_from_text(buf_cstr(&stored))); /* releases up to 0.6.0 stored no list */
    return json_object_get(s->result, "not_back");
}

static bool has_subject(const json_t *list, const char *subject)
{
    EACH_ITEM(list, entry) {
        if (member_is(entry, "subject", subject))
            return true;
    }
    return false;
}

/* A repeated command may have taken the backups over. */
bool not_back_is_trial(struct setup *s)
{
    return has_subject(load(s), TRIAL_SUBJECT) && !cli_flag(s->cli, "original-gone");
}

/* The original still runs, so its owner needs only to know how the copy differs, and what it still shares. */
static void show_trial(const struct setup *s, const json_t *list)
{
    setup_say(s, "\nThis is a copy. It takes no backups, and runs no background jobs, subscriptions or hooks.");
    setup_say(s, "%s passwords and pg_hba.conf STILL WORK here: docs/restore/staging.md",
              has_subject(list, DETACHED_SUBJECT) ? "Foreign servers are off, but the original's"
                                                  : "The original's foreign tables,");
    setup_say(s, "If it is to replace the original, first read docs/restore/cluster.md#what-is-not-back.");
}

void not_back_show(struct setup *s)
{
    const json_t *list = load(s);
    bool trial = not_back_is_trial(s);

    if (trial)
        show_trial(s, list);
    else if (json_array_size(list) > 0)
        setup_say(s, "\nOlder than the rows, or not back:");
    EACH_ITEM(list, entry) {
        if (!trial)
            show_entry(s, entry);
        if (!s->resumed)
            record_warning(s, entry);
    }
}
