#include "cli/client/request.h"
#include "cli/internal.h"
#include "config_outcome.h"
#include "edit_file.h"

#include "os/fs.h"
#include "os/program.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/nesting.h"
#include "pgquorum/config/secret_settings.h"
#include "pgquorum/base/secret_keys.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

/* show-config and edit-config. An edit is a compare-and-set: the version that was read goes back as
 * If-Match. */

enum { TEXT_MAX = 1 << 20 };
#define TO_SEE_HIDDEN "run the command with sudo on a member, or set ctl.authentication"
#define TOO_LARGE "The configuration is too large to be shown as YAML; GET /config has it as JSON"
#define NOT_STORED "Config modification failed: status code=%d, (%s)"

struct edit {
    struct cli *cli;
    struct cluster cluster;
    struct http_call read; /* has the version */
    json_t *old, *config;
    struct buf before, after; /* what is shown */
    bool records;             /* the outcome goes into the JSON result */
};

static void edit_close(struct edit *e)
{
    buf_close(&e->before);
    buf_close(&e->after);
    json_decref(e->config);
    json_decref(e->old);
    http_call_close(&e->read);
    cluster_close(&e->cluster);
}

#define edit_auto __attribute__((cleanup(edit_close))) struct edit

static bool has_hidden_values(const struct http_call *read)
{
    return strstr(read->etag, ETAG_HIDDEN) != NULL;
}

/* version NULL: the one in use. True with *ret_config NULL: the node says that there is none. False: the error is printed. */
static bool config_get(const struct cli *cli, const struct cluster *c, const char *version, struct http_call *ret,
                       json_t **ret_config)
{
    char path[CLI_TEXT_LEN] = "/config";

    if (version != NULL)
        snprintf(path, sizeof(path), "/config?version=%llu", strtoull(version, NULL, 10));
    *ret_config = NULL;
    if (cluster_read(cli, c, path, ret) && (ret->status == 404 || ret->status == 502))
        return true;
    *ret_config = request_json(cli, ret, JSON_OBJECT, "the configuration");
    return *ret_config != NULL;
}

/* Reads the cluster's configuration into `old` and `before`. `named`: an argument may name the cluster. */
static int edit_open(struct edit *e, bool named)
{
    struct cli *cli = e->cli;
    int rv = cluster_find(cli, named && cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &e->cluster);

    if (rv != 0)
        return rv;
    cluster_say_quorum(cli, &e->cluster);
    if (e->cluster.api.scope[0] != '\0' && /* else they are another cluster's nodes */
        !config_get(cli, &e->cluster, NULL, &e->read, &e->old))
        return 1;
    if (e->old == NULL)
        return cli_error(cli, "The config key does not exist in the cluster %s", e->cluster.name);
    e->before.max = e->after.max = TEXT_MAX;
    yaml_dump(e->old, &e->before);
    return 0;
}

/* An earlier version; NULL: the error is printed. One that is to be stored again must be `whole`, because its hidden
 * values would stand for the present ones. */
static json_t *config_earlier(const struct cli *cli, const struct cluster *c, const char *version, bool whole)
{
    call_auto call = {0};
    json_t *config = NULL;

    if (config_get(cli, c, version, &call, &config) && config == NULL)
        (void)cli_error(cli, "There is no version %s; show-config --versions lists them", version);
    if (whole && has_hidden_values(&call)) {
        (void)cli_error(cli, "Version %s has values that are hidden without a login; " TO_SEE_HIDDEN, version);
        json_replace(&config, NULL);
    }
    return config;
}

static int versions_print(const struct cli *cli, const struct cluster *c)
{
    static const struct column columns[] = {{"Version", true, NULL}, {"Time", false, NULL}, {"Author", false, NULL}};
    json_auto_t *versions = NULL, *rows = json_array();
    enum format format;
    int rv = format_get(cli, &format);

    if (rv != 0)
        return rv;
    versions = request_read(cli, c, "/config?versions=true", JSON_ARRAY, "the versions");
    if (versions == NULL)
        return 1;
    EACH_ITEM(versions, version)
        json_array_append_new(rows, json_pack("[O,O,O]", json_object_get(version, "version"),
                                              json_object_get(version, "time"), json_object_get(version, "author")));
    table_print(cli->io.out, format, NULL, columns, sizeof(columns) / sizeof(columns[0]), rows);
    return 0;
}

int show_config_verb(struct cli *cli)
{
    const char *version = cli_text(cli, "version"), *since = cli_text(cli, "diff");
    edit_auto e = {.cli = cli};
    int rv = edit_open(&e, true);

    if (rv != 0)
        return rv;
    if (version != NULL || since != NULL)
        e.config = config_earlier(cli, &e.cluster, version != NULL ? version : since, false);
    if (cli_flag(cli, "versions"))
        return versions_print(cli, &e.cluster);
    if (e.config != NULL)
        yaml_dump(e.config, &e.after);
    else if (version != NULL || since != NULL)
        return 1;
    if (e.after.failed || (version == NULL && e.before.failed))
        return cli_error(cli, TOO_LARGE);
    if (has_hidden_values(&e.read))
        fputs("Values that can hold a secret are hidden; to see them, " TO_SEE_HIDDEN ".\n", cli->io.err);
    if (version == NULL && since != NULL)
        diff_print(cli->io.out, buf_cstr(&e.after), buf_cstr(&e.before));
    else
        cli_say(cli, "%s", buf_cstr(version != NULL ? &e.after : &e.before));
    return 0;
}

/* ---- the new document ---- */

/* Set one value by its path; a map left empty is removed. Below postgresql.parameters the rest of
 * the path is one name, dots included. */
static void path_set(json_t *object, const char *path, json_t *value, unsigned depth,
                     bool parameters)
{
    size_t len = depth == 2 && parameters ? strlen(path) : strcspn(path, ".");
    char key[CLI_TEXT_LEN];
    json_t *child;

    snprintf(key, sizeof(key), "%.*s", (int)len, path);
    if (path[len] == '\0') {
        if (value == NULL || json_is_null(value))
            json_object_del(object, key);
        else
            json_object_set(object, key, value);
        return;
    }
    child = json_object_get(object, key);
    if (!json_is_object(child)) {
        child = json_object();
        json_object_set_new(object, key, child);
    }
    parameters = depth == 0 ? strcmp(key, "postgresql") == 0
                            : depth == 1 && parameters && strcmp(key, "parameters") == 0;
    path_set(child, path + len + 1, value, depth + 1, parameters);
    if (json_object_size(child) == 0)
        json_object_del(object, key);
}

static int pair_set(const struct cli *cli, json_t *config, const char *prefix, const char *pair)
{
    const char *equals = strchr(pair, '=');
    char path[CLI_TEXT_LEN], errmsg[ERRMSG_LEN] = "";
    json_auto_t *value = NULL;
    size_t len;

    if (equals == NULL)
        return cli_error(cli, "Invalid parameter setting %s", pair);
    pair += strspn(pair, " ");
    for (len = (size_t)(equals - pair); len > 0 && pair[len - 1] == ' ';)
        len--;
    snprintf(path, sizeof(path), "%s%.*s", prefix, (int)len, pair);
    equals++;
    if (equals[strspn(equals, " ")] != '\0' &&
        yaml_parse(equals, strlen(equals), &value, errmsg) != 0)
        return cli_error(cli, "Invalid parameter setting %s: %s", cli_wants_result(cli) ? path : pair, errmsg);
    path_set(config, path, value, 0, false);
    return 0;
}

/* The YAML map in a file, "-" for standard input. `merged_into` is as for edit_file_parse(). NULL: the error is printed.
 * Close *ret_text in any case. */
static json_t *document_read(const struct cli *cli, const char *path, const json_t *merged_into, struct buf *ret_text)
{
    FILE *file = strcmp(path, "-") == 0 ? cli->io.in : fopen(path, "re");
    char errmsg[ERRMSG_LEN] = "";
    json_t *document = NULL;

    buf_close(ret_text);
    if (file == NULL)
        cli_error(cli, "%s: %s", path, strerror(errno));
    else if (!stream_read(file, TEXT_MAX, ret_text))
        cli_error(cli, "%s cannot be read", path);
    else if ((document = edit_file_parse(buf_cstr(ret_text), ret_text->len, merged_into, errmsg)) == NULL)
        cli_error(cli, "%s: %s", path, errmsg);
    if (file != NULL && file != cli->io.in)
        fclose(file);
    return document;
}

static bool edited_by_options(const struct cli *cli)
{
    return cli_flag(cli, "set") || cli_flag(cli, "pg") || cli_flag(cli, "apply") || cli_flag(cli, "replace") ||
           cli_flag(cli, "restore");
}

static bool reads_input(const struct cli *cli)
{
    return same_text(cli_text(cli, "apply"), "-") || same_text(cli_text(cli, "replace"), "-");
}

/* restore or replace, then apply, then the single values. 0 or the exit code. */
static int options_apply(struct edit *e)
{
    const struct cli *cli = e->cli;
    const char *restore = cli_text(cli, "restore");
    const char *apply = cli_text(cli, "apply"), *replace = cli_text(cli, "replace");
    json_auto_t *patch = NULL;
    buf_auto text = {0};
    int rv = 0;

    e->config = restore != NULL ? config_earlier(cli, &e->cluster, restore, true) : json_deep_copy(e->old);
    if (e->config != NULL && replace != NULL) {
        json_replace(&e->config, document_read(cli, replace, NULL, &text));
    }
    if (e->config == NULL || (apply != NULL && (patch = document_read(cli, apply, e->config, &text)) == NULL))
        return 1;
    if (patch != NULL)
        dynconf_merge(e->config, patch);
    for (unsigned i = 0; rv == 0 && i < cli->args.options_nr; i++) {
        const struct cli_option *o = cli->args.options[i].option;

        if (o->letter == 's' || o->letter == 'p')
            rv = pair_set(cli, e->config, o->letter == 'p' ? "postgresql.parameters." : "", cli->args.options[i].value);
    }
    return rv;
}

/* ---- the editor ---- */

static bool program_found(const struct cli *cli, const char *command)
{
    const char *path = cli_environ(cli, "PATH");
    char file[CLI_TEXT_LEN];

    while (path != NULL && *path != '\0') {
        size_t len = strcspn(path, ":");

        snprintf(file, sizeof(file), "%.*s/%.*s", (int)len, path, (int)strcspn(command, " "), command);
        if (access(file, X_OK) == 0)
            return true;
        path += len;
        path += *path == ':';
    }
    return false;
}

/* The command in a variable, or else the first of two programs that is installed; NULL none. */
static const char *command_for(const struct cli *cli, const char *variable, const char *first, const char *second)
{
    const char *command = cli_environ(cli, variable);

    if (command != NULL && command[0] != '\0')
        return command;
    if (program_found(cli, first))
        return first;
    return program_found(cli, second) ? second : NULL;
}

/* Run `command file` by the shell; the exit code, -1 when it could not be run. */
static int shell_run(const char *command, const char *file)
{
    char script[CLI_TEXT_LEN];
    const char *const argv[] = {"sh", "-c", script, "sh", file, NULL};
    int status;

    snprintf(script, sizeof(script), "%s \"$1\"", command);
    status = program_run(&(struct program){.argv = argv, .path = "/bin/sh"}, NULL);
    if (status < 0)
        return -1;
    return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}

static bool file_fill(int fd, const char *text)
{
    bool good = write_all(fd, text, strlen(text)) == 0;

    return close(fd) == 0 && good;
}

/* Lets the user edit the text: `after` is what the file held then. 0 or the exit code. */
static int editor_run(struct edit *e)
{
    const struct cli *cli = e->cli;
    const char *editor = command_for(cli, "EDITOR", "editor", "vi"), *dir = cli_environ(cli, "TMPDIR");
    char path[CLI_TEXT_LEN];
    int fd, code;

    if (e->before.failed)
        return cli_error(cli, TOO_LARGE ". Change it with --set or --apply");
    if (editor == NULL)
        return cli_error(cli, "EDITOR environment variable is not set. editor or vi are not available");
    snprintf(path, sizeof(path), "%s/%s-config-XXXXXX.yaml", dir != NULL ? dir : "/tmp", e->cluster.name);
    fd = mkstemps(path, 5);
    if (fd < 0 || !file_fill(fd, buf_cstr(&e->before)))
        return cli_error(cli, "%s: %s", path, strerror(errno));
    fflush(cli->io.out);
    code = shell_run(editor, path);
    e->config = code == 0 ? document_read(cli, path, NULL, &e->after) : NULL;
    unlink(path);
    return code != 0 ? cli_error(cli, "Editor exited with return code %d", code) : e->config == NULL;
}

/* ---- showing and storing ---- */

static void changes_print(const struct cli *cli, const char *before, const char *after)
{
    const char *pager = cli->terminal ? command_for(cli, "PAGER", "less -FRX", "more") : NULL;
    const char *const argv[] = {"sh", "-c", pager, NULL};
    text_auto *diff = NULL;
    size_t len;
    FILE *paged = pager != NULL ? open_memstream(&diff, &len) : NULL;

    if (paged != NULL)
        diff_print(paged, before, after);
    if (paged == NULL || fclose(paged) != 0 ||
        program_run(&(struct program){.argv = argv, .path = "/bin/sh", .input = diff}, NULL) < 0)
        diff_print(cli->io.out, before, after);
}

static int config_put(const struct cli *cli, const struct cluster *c, const char *etag,
                      const json_t *config, uint64_t *ret_version)
{
    call_auto call = {.if_match = etag[0] != '\0' ? etag : NULL};
    bool empty = json_object_size(config) == 0; /* PUT takes no empty document */
    text_auto *body = empty ? NULL : json_dumps(config, 0);
    const char *path = cli_flag(cli, "no-check") ? "/config?no_check=true" : "/config";
    int rv = 0;

    (void)cluster_call(cli, c, cluster_leader(c), empty ? "DELETE" : "PUT", path, body, CLI_CALL_MS, &call);
    if (call.err != 0 ? call.sent : call.status == 200 || http_call_code(&call) == CODE_OUTCOME_UNKNOWN)
        result_set_changed(cli, true);
    if (call.err != 0)
        rv = cli_error(cli, "Config modification %s: %s",
                       call.sent ? "may or may not have happened, check with show-config" : "failed",
                       call.errmsg);
    else if (call.status == 412 || call.status == 409)
        rv = cli_error(cli, "Config modification aborted due to concurrent changes");
    else if (call.status != 200)
        rv = cli_error(cli, NOT_STORED, call.status, buf_cstr(&call.answer));
    else
        cli_say(cli, "Configuration changed");
    *ret_version = strtoull(call.etag + strcspn(call.etag, "0123456789"), NULL, 10);
    return rv;
}

static int edit_store(const struct cli *cli, const char *etag, const json_t *config, struct config_outcome *outcome,
                      uint64_t *ret_version)
{
    uint64_t version;
    bool sure = false;
    int rv;

    if (!cli_flag(cli, "force")) {
        config_outcome_print(outcome, false, true);
        if (cli_wants_result(cli))
            return prompt_refuse(cli);
        if (reads_input(cli))
            return cli_say(cli, "Use --force option to apply changes");
        if (prompt_confirm(cli, &sure, "Apply these changes?") != 0)
            return 1;
        if (!sure)
            return 0;
    }
    rv = config_put(cli, outcome->cluster, etag, config, &version);
    if (rv != 0)
        return rv;
    *ret_version = version;
    fflush(cli->io.out);
    config_outcome_confirm(outcome, version);
    config_outcome_print(outcome, true, cli_flag(cli, "quiet"));
    if (config_outcome_refused(outcome) && !cli_flag(cli, "no-check"))
        return cli_error(cli, "the change is stored, but PostgreSQL refuses a part of it");
    return 0;
}

/* The flow after the new document is known. */
static int edit_finish(struct edit *e)
{
    const struct cli *cli = e->cli;
    struct config_outcome outcome;
    bool dry_run = cli_flag(cli, "dry-run");
    uint64_t version = 0; /* once it is stored */
    int rv = 0;

    if (e->before.failed || e->after.failed)
        fputs("The changes are not shown, because the configuration is too large as YAML.\n", cli->io.err);
    else if (!cli_flag(cli, "quiet") && !cli_wants_result(cli)) /* a value may be a secret */
        changes_print(cli, buf_cstr(&e->before), buf_cstr(&e->after));
    config_outcome_predict(&outcome, cli, &e->cluster, e->old, e->config);
    if (dry_run || config_outcome_refused(&outcome))
        config_outcome_print(&outcome, false, false);
    if (config_outcome_refused(&outcome) || (dry_run && outcome.invalid))
        rv = cli_error(cli, "the change is refused, and nothing was stored");
    else if (outcome.rejected != 0) /* in the words that the leader's refusal would have */
        rv = cli_error(cli, NOT_STORED, outcome.rejected, outcome.rejection);
    else if (dry_run)
        cli_say(cli, "Dry run: nothing was stored");
    else
        rv = edit_store(cli, e->read.etag, e->config, &outcome, &version);
    if (e->records)
        config_outcome_record(&outcome, version != 0);
    if (e->records && version != 0)
        json_add(cli->result, "version", json_integer((json_int_t)version));
    if (dry_run)
        result_set_changed(cli, rv == 0);
    config_outcome_close(&outcome);
    return rv;
}

int edit_config_verb(struct cli *cli)
{
    edit_auto e = {.cli = cli, .records = true};
    char errmsg[ERRMSG_LEN];
    int rv;

    json_add(cli->result, "dry_run", json_boolean(cli_flag(cli, "dry-run")));
    json_add(cli->result, "restart_needed", json_false());
    json_add(cli->result, "settings", json_array());
    if (cli_wants_result(cli) && !edited_by_options(cli))
        return cli_usage_error(cli, "--format json opens no editor: give --set, --pg, --apply, --replace or --restore.");
    rv = edit_open(&e, true);
    if (rv != 0 || (rv = cluster_need_quorum(cli, &e.cluster)) != 0) /* before anybody edits in vain */
        return rv;
    if ((rv = edited_by_options(cli) ? options_apply(&e) : editor_run(&e)) != 0)
        return rv;
    /* The leader checks the same, but only after the question. */
    if (!secret_settings_restore(e.config, e.old, errmsg) || !nesting_allowed(e.config, e.old, errmsg))
        return cli_error(cli, "%s", errmsg);
    secret_keys_keep(e.config, e.old); /* as the agent will */
    if (dynconf_expand_new_slots(e.old, e.config) || edited_by_options(cli)) {
        buf_clear(&e.after);
        yaml_dump(e.config, &e.after);
    }
    if (!json_equal(e.old, e.config))
        return edit_finish(&e);
    if (!cli_flag(cli, "quiet"))
        cli_say(cli, "Not changed");
    return 0;
}

int config_change(struct cli *cli, config_changer change, void *ctx)
{
    static const struct cli_option force = {0, "force", NULL, ""};
    edit_auto e = {.cli = cli};
    int rv = edit_open(&e, false);

    e.config = json_deep_copy(e.old);
    if (rv != 0 || (rv = change(cli, &e.cluster, e.config, ctx)) != 0 || json_equal(e.old, e.config) ||
        (rv = cluster_need_quorum(cli, &e.cluster)) != 0)
        return rv;
    yaml_dump(e.config, &e.after);
    cli->terminal = false; /* no pager */
    if (!cli_flag(cli, "dry-run"))
        cli->args = (struct cli_args){.options = {{&force, NULL}}, .options_nr = 1};
    return edit_finish(&e);
}
