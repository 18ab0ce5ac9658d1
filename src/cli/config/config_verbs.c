#include "cli/client/request.h"
#include "cli/internal.h"
#include "config_outcome.h"

#include "os/fs.h"
#include "os/program.h"
#include "pgquorum/dynconf.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

/* show-config and edit-config. An edit is a compare-and-set: the version that was read goes back as
 * If-Match. */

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

/* The cluster's configuration. 0 or the exit code. */
static int config_read(struct cli *cli, struct cluster *ret_cluster, struct http_call *ret_call,
                       json_t **ret_config)
{
    int rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, ret_cluster);

    if (rv != 0)
        return rv;
    cluster_say_quorum(cli, ret_cluster);
    if (json_object_get(ret_cluster->document, "scope") == NULL) /* another cluster's nodes */
        rv = cli_error(cli, "The config key does not exist in the cluster %s", ret_cluster->name);
    else if (!config_get(cli, ret_cluster, NULL, ret_call, ret_config))
        rv = 1;
    else if (*ret_config == NULL)
        rv = cli_error(cli, "The config key does not exist in the cluster %s", ret_cluster->name);
    if (rv != 0) {
        http_call_close(ret_call);
        cluster_close(ret_cluster);
    }
    return rv;
}

/* An earlier version; NULL: the error is printed. */
static json_t *config_earlier(const struct cli *cli, const struct cluster *c, const char *version)
{
    struct http_call call = {0};
    json_t *config = NULL;

    if (config_get(cli, c, version, &call, &config) && config == NULL)
        (void)cli_error(cli, "There is no version %s; show-config --versions lists them", version);
    http_call_close(&call);
    return config;
}

static int versions_print(const struct cli *cli, const struct cluster *c)
{
    static const struct column columns[] = {{"Version", true, NULL}, {"Time", false, NULL}, {"Author", false, NULL}};
    json_auto_t *versions = NULL, *rows = json_array();
    json_t *version;
    enum format format;
    size_t i;
    int rv = format_get(cli, &format);

    if (rv != 0)
        return rv;
    versions = request_read(cli, c, "/config?versions=true", JSON_ARRAY, "the versions");
    if (versions == NULL)
        return 1;
    json_array_foreach(versions, i, version)
        json_array_append_new(rows, json_pack("[O,O,O]", json_object_get(version, "version"),
                                              json_object_get(version, "time"), json_object_get(version, "author")));
    table_print(cli->io.out, format, NULL, columns, sizeof(columns) / sizeof(columns[0]), rows);
    return 0;
}

static void config_dump(const json_t *config, struct buf *ret)
{
    buf_init(ret, 1 << 20);
    if (config != NULL)
        yaml_dump(config, ret);
}

int show_config_verb(struct cli *cli)
{
    const char *version = cli_text(cli, "version"), *since = cli_text(cli, "diff");
    json_t *config, *earlier = NULL;
    struct buf text, earlier_text;
    struct http_call call = {0};
    struct cluster c;
    int rv = config_read(cli, &c, &call, &config);

    if (rv != 0)
        return rv;
    if (version != NULL || since != NULL)
        earlier = config_earlier(cli, &c, version != NULL ? version : since);
    config_dump(config, &text);
    config_dump(earlier, &earlier_text);
    if (cli_flag(cli, "versions"))
        rv = versions_print(cli, &c);
    else if (version == NULL && since == NULL)
        cli_say(cli, "%s", buf_cstr(&text));
    else if (earlier == NULL)
        rv = 1;
    else if (version != NULL)
        cli_say(cli, "%s", buf_cstr(&earlier_text));
    else
        diff_print(cli->io.out, buf_cstr(&earlier_text), buf_cstr(&text));
    buf_close(&text);
    buf_close(&earlier_text);
    json_decref(earlier);
    json_decref(config);
    http_call_close(&call);
    cluster_close(&c);
    return rv;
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
    json_t *value = NULL;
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
        return cli_error(cli, "Invalid parameter setting %s: %s", pair, errmsg);
    path_set(config, path, value, 0, false);
    json_decref(value);
    return 0;
}

/* The YAML map in a file, "-" for standard input. 0 and *ret, or the exit code. */
static int document_read(const struct cli *cli, const char *path, json_t **ret)
{
    bool input = strcmp(path, "-") == 0;
    FILE *file = input ? cli->io.in : fopen(path, "re");
    char errmsg[ERRMSG_LEN] = "";
    struct buf text;
    bool whole;
    int rv = 0;

    if (file == NULL)
        return cli_error(cli, "%s: %s", path, strerror(errno));
    whole = stream_read(file, 1 << 20, &text);
    if (!input)
        fclose(file);
    *ret = NULL;
    if (!whole)
        rv = cli_error(cli, "%s cannot be read", path);
    else if (yaml_parse(buf_cstr(&text), text.len, ret, errmsg) != 0)
        rv = cli_error(cli, "%s: %s", path, errmsg);
    else if (!json_is_object(*ret))
        rv = cli_error(cli, "%s: not a YAML map", path);
    buf_close(&text);
    if (rv != 0)
        json_decref(*ret);
    return rv;
}

static bool edited_by_options(const struct cli *cli)
{
    return cli_flag(cli, "set") || cli_flag(cli, "pg") || cli_flag(cli, "apply") || cli_flag(cli, "replace") ||
           cli_flag(cli, "restore");
}

static bool reads_input(const struct cli *cli)
{
    const char *apply = cli_text(cli, "apply"), *replace = cli_text(cli, "replace");

    return (apply != NULL && strcmp(apply, "-") == 0) ||
           (replace != NULL && strcmp(replace, "-") == 0);
}

/* restore or replace, then apply, then the single values. 0 or the exit code. */
static int options_apply(const struct cli *cli, const struct cluster *c, json_t **config)
{
    const char *restore = cli_text(cli, "restore");
    const char *apply = cli_text(cli, "apply"), *replace = cli_text(cli, "replace");
    json_t *document;
    int rv = 0;

    if (restore != NULL) {
        document = config_earlier(cli, c, restore);
        if (document == NULL)
            return 1;
        json_decref(*config);
        *config = document;
    }
    if (replace != NULL) {
        rv = document_read(cli, replace, &document);
        if (rv != 0)
            return rv;
        json_decref(*config);
        *config = document;
    }
    if (apply != NULL) {
        rv = document_read(cli, apply, &document);
        if (rv != 0)
            return rv;
        dynconf_merge(*config, document);
        json_decref(document);
    }
    for (unsigned i = 0; rv == 0 && i < cli->args.options_nr; i++) {
        const struct cli_option *o = cli->args.options[i].option;

        if (o->letter == 's' || o->letter == 'p')
            rv = pair_set(cli, *config, o->letter == 'p' ? "postgresql.parameters." : "",
                          cli->args.options[i].value);
    }
    return rv;
}

/* ---- the editor ---- */

static bool program_found(const struct cli *cli, const char *name)
{
    const char *path = cli_environ(cli, "PATH");
    char file[CLI_TEXT_LEN];

    while (path != NULL && *path != '\0') {
        size_t len = strcspn(path, ":");

        snprintf(file, sizeof(file), "%.*s/%s", (int)len, path, name);
        if (access(file, X_OK) == 0)
            return true;
        path += len;
        path += *path == ':';
    }
    return false;
}

static const char *editor_name(const struct cli *cli)
{
    const char *editor = cli_environ(cli, "EDITOR");

    if (editor != NULL && editor[0] != '\0')
        return editor;
    if (program_found(cli, "editor"))
        return "editor";
    return program_found(cli, "vi") ? "vi" : NULL;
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

/* Let the user edit the text: *ret_text is what the file held then. 0 or the exit code. */
static int editor_run(const struct cli *cli, const struct cluster *c, const char *before,
                      struct buf *ret_text, json_t **config)
{
    const char *editor = editor_name(cli), *dir = cli_environ(cli, "TMPDIR");
    char path[CLI_TEXT_LEN];
    json_t *document;
    FILE *file;
    int fd, code, rv;

    if (editor == NULL)
        return cli_error(cli,
                         "EDITOR environment variable is not set. editor or vi are not available");
    snprintf(path, sizeof(path), "%s/%s-config-XXXXXX.yaml", dir != NULL ? dir : "/tmp", c->name);
    fd = mkstemps(path, 5);
    if (fd < 0 || !file_fill(fd, before))
        return cli_error(cli, "%s: %s", path, strerror(errno));
    fflush(cli->io.out);
    code = shell_run(editor, path);
    if (code != 0) {
        unlink(path);
        return cli_error(cli, "Editor exited with return code %d", code);
    }
    rv = document_read(cli, path, &document);
    file = fopen(path, "re");
    if (file != NULL) {
        buf_close(ret_text);
        (void)stream_read(file, 1 << 20, ret_text);
        fclose(file);
    }
    unlink(path);
    if (rv != 0)
        return rv;
    json_decref(*config);
    *config = document;
    return 0;
}

/* ---- showing and storing ---- */

/* NULL none */
static const char *pager_name(const struct cli *cli)
{
    const char *pager = cli_environ(cli, "PAGER");

    if (pager != NULL && pager[0] != '\0')
        return pager;
    if (program_found(cli, "less"))
        return "less -FRX";
    return program_found(cli, "more") ? "more" : NULL;
}

static void changes_print(const struct cli *cli, const char *before, const char *after)
{
    const char *pager = cli->terminal ? pager_name(cli) : NULL, *const argv[] = {"sh", "-c", pager, NULL};
    char *diff = NULL;
    size_t len;
    FILE *paged = pager != NULL ? open_memstream(&diff, &len) : NULL;

    if (paged != NULL)
        diff_print(paged, before, after);
    if (paged == NULL || fclose(paged) != 0 ||
        program_run(&(struct program){.argv = argv, .path = "/bin/sh", .input = diff}, NULL) < 0)
        diff_print(cli->io.out, before, after);
    free(diff);
}

static int config_put(const struct cli *cli, const struct cluster *c, const char *etag,
                      const json_t *config, uint64_t *ret_version)
{
    struct http_call call = {.if_match = etag[0] != '\0' ? etag : NULL};
    bool empty = json_object_size(config) == 0; /* PUT takes no empty document */
    char *body = empty ? NULL : json_dumps(config, 0);
    const char *path = cli_flag(cli, "no-check") ? "/config?no_check=true" : "/config";
    int rv = 0;

    (void)cluster_call(cli, c, cluster_leader(c), empty ? "DELETE" : "PUT", path, body, CLI_CALL_MS, &call);
    free(body);
    if (call.err != 0)
        rv = cli_error(cli, "Config modification %s: %s",
                       call.sent ? "may or may not have happened, check with show-config" : "failed",
                       call.errmsg);
    else if (call.status == 412 || call.status == 409)
        rv = cli_error(cli, "Config modification aborted due to concurrent changes");
    else if (call.status != 200)
        rv = cli_error(cli, "Config modification failed: status code=%d, (%s)", call.status,
                       buf_cstr(&call.answer));
    else
        cli_say(cli, "Configuration changed");
    *ret_version = strtoull(call.etag + strcspn(call.etag, "0123456789"), NULL, 10);
    http_call_close(&call);
    return rv;
}

static int edit_store(const struct cli *cli, const char *etag, const json_t *config, struct config_outcome *outcome)
{
    uint64_t version;
    bool sure = false;
    int rv;

    if (!cli_flag(cli, "force")) {
        config_outcome_print(outcome, false, true);
        if (reads_input(cli)) {
            cli_say(cli, "Use --force option to apply changes");
            return 0;
        }
        if (prompt_confirm(cli, &sure, "Apply these changes?") != 0)
            return 1;
        if (!sure)
            return 0;
    }
    rv = config_put(cli, outcome->cluster, etag, config, &version);
    if (rv != 0)
        return rv;
    fflush(cli->io.out);
    config_outcome_confirm(outcome, version);
    config_outcome_print(outcome, true, cli_flag(cli, "quiet"));
    if (config_outcome_refused(outcome) && !cli_flag(cli, "no-check"))
        return cli_error(cli, "the change is stored, but PostgreSQL refuses a part of it");
    return 0;
}

/* The flow after the new document is known; before and after are what is shown. */
static int edit_finish(const struct cli *cli, const struct cluster *c, const char *etag, const json_t *old,
                       const json_t *config, const char *before, const char *after)
{
    struct config_outcome outcome;
    bool dry_run = cli_flag(cli, "dry-run");
    int rv = 0;

    if (!cli_flag(cli, "quiet"))
        changes_print(cli, before, after);
    config_outcome_predict(&outcome, cli, c, old, config);
    if (dry_run || config_outcome_refused(&outcome))
        config_outcome_print(&outcome, false, false);
    if (config_outcome_refused(&outcome) || (dry_run && outcome.invalid))
        rv = cli_error(cli, "the change is refused, and nothing was stored");
    else if (dry_run)
        cli_say(cli, "Dry run: nothing was stored");
    else
        rv = edit_store(cli, etag, config, &outcome);
    config_outcome_close(&outcome);
    return rv;
}

int edit_config_verb(struct cli *cli)
{
    struct http_call call = {0};
    struct buf before, after;
    json_t *old, *config;
    struct cluster c;
    int rv = config_read(cli, &c, &call, &old);

    if (rv != 0)
        return rv;
    config = json_deep_copy(old);
    buf_init(&before, 1 << 20);
    buf_init(&after, 1 << 20);
    yaml_dump(old, &before);
    rv = cluster_need_quorum(cli, &c);
    if (rv != 0) {
        /* said, before anybody edits in vain */
    } else if (edited_by_options(cli)) {
        rv = options_apply(cli, &c, &config);
        if (rv == 0)
            yaml_dump(config, &after);
    } else {
        rv = editor_run(cli, &c, buf_cstr(&before), &after, &config);
    }
    if (rv == 0 && dynconf_expand_new_slots(old, config)) {
        buf_clear(&after);
        yaml_dump(config, &after);
    }
    if (rv == 0 && json_equal(old, config)) {
        if (!cli_flag(cli, "quiet"))
            cli_say(cli, "Not changed");
    } else if (rv == 0) {
        rv = edit_finish(cli, &c, call.etag, old, config, buf_cstr(&before), buf_cstr(&after));
    }
    buf_close(&before);
    buf_close(&after);
    json_decref(config);
    json_decref(old);
    http_call_close(&call);
    cluster_close(&c);
    return rv;
}
