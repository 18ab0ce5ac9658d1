/* The local configuration: read the sources, walk the document by the table of keys, then judge
 * what several keys say together. Every remark names place, key and what is expected; everything
 * wrong is reported at once, not the first only. */
#include "pgquorum/config.h"

#include "config_keys.h"
#include "pgquorum/dynconf.h"
#include "pgquorum/err.h"

#include <assert.h>
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <sys/stat.h>
#include <strings.h>

#define DCS_PREFIX "bootstrap.dcs."

enum { REPORT_LEN_MAX = 1 << 18, PATH_LEN = 1024, WORDS_LEN = 512, PEER_PORT = 7008 };

struct loading {
    enum config_use use;
    struct config_source source;
    struct config *config;
    struct config_report *report;
    unsigned dcs_errors_nr; /* below bootstrap.dcs */
    bool out_of_memory;
};

/* ---- the report ---- */

static void report_line(struct buf *lines, const char *place, const char *path, const char *fmt,
                        va_list args)
{
    char text[1024];
    size_t start = lines->len;

    vsnprintf(text, sizeof(text), fmt, args);
    buf_printf(lines, "%s: %s%s%s", place, path == NULL ? "" : path, path == NULL ? "" : ": ",
               text);
    for (size_t i = start; i < lines->len; i++) /* one line each, whatever a key is called */
        if (lines->bytes[i] < 0x20 || lines->bytes[i] == 0x7f)
            lines->bytes[i] = '?';
    buf_append(lines, "\n", 1);
}

void config_error(struct config_report *report, const char *place, const char *path,
                  const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    report_line(&report->errors, place, path, fmt, args);
    va_end(args);
    report->errors_nr++;
}

void config_warning(struct config_report *report, const char *place, const char *path,
                    const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    report_line(&report->warnings, place, path, fmt, args);
    va_end(args);
    report->warnings_nr++;
}

void config_report_close(struct config_report *report)
{
    buf_close(&report->errors);
    buf_close(&report->warnings);
    buf_close(&report->ignored);
    report->errors_nr = 0;
    report->warnings_nr = 0;
}

static void problem(struct loading *l, const char *path, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
static void remark(struct loading *l, const char *path, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

/* What makes the configuration unusable. The client, which needs little of it, goes on, and is told what is wrong with that. */
static void problem(struct loading *l, const char *path, const char *fmt, ...)
{
    bool harmless = l->use == CONFIG_CLI, needed = strncmp(path, "ctl", 3) == 0 || strncmp(path, "restapi", 7) == 0;
    va_list args;

    va_start(args, fmt);
    report_line(!harmless ? &l->report->errors : needed ? &l->report->ignored : &l->report->warnings,
                config_source_place(&l->source, path), path, fmt, args);
    va_end(args);
    if (harmless)
        l->report->warnings_nr++;
    else
        l->report->errors_nr++;
    if (strncmp(path, "bootstrap.dcs", 13) == 0)
        l->dcs_errors_nr++;
}

static void remark(struct loading *l, const char *path, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    report_line(&l->report->warnings, config_source_place(&l->source, path), path, fmt, args);
    va_end(args);
    l->report->warnings_nr++;
}

/* ---- addresses ---- */

/* One to five digits and nothing else; 0: it is no number. */
static int parse_port(const char *digits)
{
    int port = 0;

    for (unsigned i = 0; i < 5 && *digits >= '0' && *digits <= '9'; i++)
        port = port * 10 + (*digits++ - '0');
    return *digits == 0 ? port : 0;
}

static bool may_be_in_host(char c)
{
    switch (c) {
    case '/':
    case '@':
    case '[':
    case ']':
    case '"':
    case '\'':
    case '\\':
    case 0x7f:
        return false;
    default:
        return (unsigned char)c > ' ';
    }
}

int config_split_address(const char *address, int default_port, char *ret_host, size_t host_len,
                         int *ret_port)
{
    const char *colon = strrchr(address, ':'), *host = address;
    size_t len = strlen(address);
    int port = default_port;

    if (address[0] == '[') { /* [v6]:port */
        const char *close = strchr(address, ']');
        if (close == NULL || (close[1] != 0 && close[1] != ':'))
            return ERR_INVALID;
        host = address + 1;
        len = (size_t)(close - host);
        if (len == 0 || strspn(host, "0123456789abcdefABCDEF:.%") < len)
            return ERR_INVALID;
        colon = close[1] == ':' ? close + 1 : NULL;
    } else if (colon != NULL && strchr(address, ':') != colon) {
        colon = NULL; /* several colons without brackets: an IPv6 address and no port */
    } else if (colon != NULL) {
        len = (size_t)(colon - address);
    }
    if (colon != NULL)
        port = parse_port(colon + 1);
    if (port < 1 || port > 65535 || len >= host_len)
        return ERR_INVALID;
    for (size_t i = 0; i < len; i++) {
        if (!may_be_in_host(host[i]))
            return ERR_INVALID;
    }
    memmove(ret_host, host, len);
    ret_host[len] = 0;
    *ret_port = port;
    return 0;
}

/* The first host of "host[,host...]:port". */
static void first_host(const char *address, char host[ADDR_LEN], int *ret_port)
{
    if (address == NULL || config_split_address(address, PEER_PORT, host, ADDR_LEN, ret_port) != 0)
        host[0] = 0;
    host[strcspn(host, ",")] = 0;
}

static bool is_wildcard(const char *host)
{
    return host[0] == 0 || strcmp(host, "*") == 0 || strcmp(host, "0.0.0.0") == 0 ||
           strcmp(host, "::") == 0;
}

static bool is_loopback(const char *host)
{
    return strcasecmp(host, "localhost") == 0 || strcmp(host, "::1") == 0 ||
           (strncmp(host, "127.", 4) == 0 && strspn(host, "0123456789.") == strlen(host));
}

static bool is_loopback_address(const char *address)
{
    char host[ADDR_LEN];
    int port;

    first_host(address, host, &port);
    return is_loopback(host);
}

static char *print_address(const char *host, int port)
{
    char *text;

    if (asprintf(&text, strchr(host, ':') != NULL ? "[%s]:%d" : "%s:%d", host, port) < 0)
        return NULL;
    return text;
}

/* ---- the walk ---- */

/* What stands there instead, for the message; never a secret. */
static void describe(const struct config_key *key, const json_t *value, char *text, size_t len)
{
    static const char *const kinds[] = {
        [JSON_OBJECT] = "a map",     [JSON_ARRAY] = "a list",  [JSON_STRING] = "this text",
        [JSON_INTEGER] = "a number", [JSON_REAL] = "a number", [JSON_TRUE] = "a boolean",
        [JSON_FALSE] = "a boolean",  [JSON_NULL] = "nothing"};
    /* A section is text when the spaces after its colons are missing, as in "password:word". */
    bool secret = (key->flags & KEY_SECRET) != 0 || key->type == KEY_SECTION;

    if (!secret && json_is_string(value) && json_string_length(value) <= 60)
        snprintf(text, len, "'%s'", json_string_value(value));
    else if (!secret && json_is_integer(value))
        snprintf(text, len, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    else
        snprintf(text, len, "%s", kinds[json_typeof(value)]);
}

static const char *expected(const struct config_key *key, char words[WORDS_LEN])
{
    struct buf b;

    buf_init(&b, WORDS_LEN - 1);
    config_key_expected(key, &b);
    snprintf(words, WORDS_LEN, "%s", buf_cstr(&b));
    buf_close(&b);
    return words;
}

static void wrong_value(struct loading *l, const struct config_key *key, const char *path,
                        const json_t *value)
{
    char found[96], words[WORDS_LEN];

    describe(key, value, found, sizeof(found));
    problem(l, path, "%s is not allowed; expected %s%s", found, expected(key, words),
            key->type == KEY_TEXT && (json_is_number(value) || json_is_boolean(value))
                ? " (put it in quotes)"
                : "");
}

/* Misspelt, in the wrong section, or simply unknown: kept and without effect, but said. */
static void unknown_key(struct loading *l, const char *section, unsigned section_flags,
                        const char *path, const json_t *value)
{
    const char *near = config_key_near(path), *elsewhere = config_key_elsewhere(path);

    if (elsewhere != NULL && strncmp(elsewhere, "bootstrap.dcs.", 14) == 0 && section[0] == 0)
        remark(l, path,
               "has no effect in the local file; it is dynamic: `pgquorum edit-config`, or %s "
               "before the "
               "cluster is created",
               elsewhere);
    else if (near != NULL)
        remark(l, path, "unknown key, ignored; did you mean %s%s?",
               strncmp(path, "bootstrap.dcs.postgresql.", 25) == 0 ? "bootstrap.dcs." : "", near);
    else if ((section_flags & KEY_OPEN) != 0 &&
             (strcmp(section, "tags") == 0 || json_is_object(value) ||
              strstr(section, "callbacks") != NULL))
        return; /* custom tags; sections of replica and bootstrap methods */
    else if (elsewhere != NULL)
        remark(l, path, "unknown key, ignored; did you mean %s?", elsewhere);
    else if (section[0] == 0)
        remark(l, path,
               "unknown key, ignored; expected name, scope, restapi, raft, postgresql, bootstrap, "
               "tags, log, "
               "ctl, watchdog");
    else
        remark(l, path, "unknown key, ignored; expected a key of the section %s", section);
}

static void note_flags(struct loading *l, const struct config_key *key, const char *path)
{
    bool below_dcs = strncmp(path, DCS_PREFIX, strlen(DCS_PREFIX)) == 0;

    if ((key->flags & KEY_LATER) != 0)
        remark(l, path, "%s is known but not implemented yet and has no effect", path);
    if ((key->flags & KEY_UNUSED) != 0)
        remark(l, path, "has no meaning in pgquorum and no effect");
    if ((key->flags & KEY_DYNAMIC) != 0 && !below_dcs)
        remark(l, path,
               "has no effect in the local file; it is dynamic: `pgquorum edit-config`, or "
               "bootstrap.dcs.%s before the cluster is created",
               path);
    if ((key->flags & KEY_LOCAL) != 0 && below_dcs)
        remark(l, path, "has no effect here; expected in the local `postgresql` section");
}

static bool is_list(const struct config_key *key)
{
    return key->type == KEY_TEXTS || key->type == KEY_ADDRESSES || key->type == KEY_LINES;
}

/* Of a list, the item that is wrong has a line of its own. */
static void wrong_list(struct loading *l, const struct config_key *key, const char *path,
                       const json_t *value)
{
    char item_path[PATH_LEN + 24];
    const json_t *item;

    for (size_t i = 0; i < json_array_size(value); i++) {
        item = json_array_get(value, i);
        if (json_is_string(item) && key->type != KEY_ADDRESSES)
            continue;
        if (key->type == KEY_ADDRESSES) {
            char host[ADDR_LEN];
            int port;
            if (json_is_string(item) &&
                config_split_address(json_string_value(item), (int)key->dflt, host, sizeof(host),
                                     &port) == 0)
                continue;
        }
        snprintf(item_path, sizeof(item_path), "%s[%zu]", path, i);
        problem(l, item_path, "expected %s", key->type == KEY_ADDRESSES ? "host:port" : "text");
        return;
    }
    wrong_value(l, key, path, value);
}

/* Templates write '' for a value that is not set. An empty credential or namespace is a value. */
static bool is_left_empty(const struct config_key *key, const json_t *value)
{
    return key->type == KEY_TEXT && json_is_string(value) && json_string_length(value) == 0 &&
           (key->flags & KEY_SECRET) == 0 && strstr(key->path, ".username") == NULL &&
           strcmp(key->path, "namespace") != 0;
}

static void walk(struct loading *l, const char *section, unsigned section_flags, json_t *object);

static void walk_key(struct loading *l, const char *section, unsigned section_flags,
                     const char *path, json_t *value)
{
    const struct config_key *key = config_key_find(path);
    bool below_dcs = strncmp(path, "bootstrap.dcs.", 14) == 0;
    int rv = 0;

    if (json_is_null(value))
        return; /* not given */
    if (key == NULL) {
        unknown_key(l, section, section_flags, path, value);
        if (strcmp(section, "tags") == 0 && (json_is_object(value) || json_is_array(value)))
            problem(l, path, "expected text, a number or a boolean");
        return;
    }
    if (is_left_empty(key, value))
        return;
    if (!config_key_valid(key, value))
        rv = ERR_INVALID;
    else if (!below_dcs) /* what stands there has no place of its own */
        rv = config_key_store(key, value, l->config);
    if (rv == ERR_NOMEM) {
        l->out_of_memory = true;
        return;
    }
    if (rv != 0 && json_is_array(value) && is_list(key))
        wrong_list(l, key, path, value);
    else if (rv != 0)
        wrong_value(l, key, path, value);
    else
        note_flags(l, key, path);
    if (key->type == KEY_SECTION && json_is_object(value))
        walk(l, path, key->flags, value);
}

/* The whole of a section the use has no need of is passed over. */
static bool needed(const struct loading *l, const char *key)
{
    return l->use != CONFIG_WITNESS ||
           (strcmp(key, "postgresql") != 0 && strcmp(key, "bootstrap") != 0 &&
            strcmp(key, "watchdog") != 0 && strcmp(key, "tags") != 0);
}

static void walk(struct loading *l, const char *section, unsigned section_flags, json_t *object)
{
    char path[PATH_LEN];

    for (void *at = json_object_iter(object); at != NULL; at = json_object_iter_next(object, at)) {
        const char *key = json_object_iter_key(at);
        if (section[0] == 0 && !needed(l, key))
            continue;
        if (snprintf(path, sizeof(path), "%s%s%s", section, section[0] == 0 ? "" : ".", key) <
            (int)sizeof(path))
            walk_key(l, section, section_flags, path, json_object_iter_value(at));
    }
}

/* ---- what must be there ---- */

/* The value at a path (keys without dots in them), NULL when absent or null. */
static json_t *at_path(const struct loading *l, const char *path)
{
    json_t *value = l->source.document;
    char key[64];
    size_t len;

    for (; value != NULL && *path != 0; path += len + (path[len] == '.')) {
        len = strcspn(path, ".");
        assert(len < sizeof(key));
        memcpy(key, path, len);
        key[len] = 0;
        value = json_object_get(value, key);
    }
    return json_is_null(value) ? NULL : value;
}

static void check_required(struct loading *l)
{
    unsigned flag = l->use == CONFIG_RUN || l->use == CONFIG_CHECK ? KEY_RUN : l->use == CONFIG_WITNESS ? KEY_WITNESS : 0;
    const struct config_key *key;
    char words[WORDS_LEN];

    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        json_t *value = at_path(l, key->path);
        if ((key->flags & flag) == 0 || (value != NULL && !json_is_string(value)))
            continue; /* of a wrong type: said already */
        if (value == NULL)
            problem(l, key->path, "is missing; expected %s, for example `%s`", expected(key, words),
                    key->example);
        else if (json_string_length(value) == 0)
            problem(l, key->path, "is empty; expected %s, for example `%s`", expected(key, words),
                    key->example);
    }
}

/* The host by which others seem to reach this node, for examples and defaults. */
static const char *own_host(const struct loading *l, char host[ADDR_LEN])
{
    const char *const addresses[] = {l->config->raft.self_addr, l->config->restapi.connect_address,
                                     l->config->postgresql.connect_address};
    int port;

    for (size_t i = 0; i < sizeof(addresses) / sizeof(addresses[0]); i++) {
        first_host(addresses[i], host, &port);
        if (!is_wildcard(host) && !is_loopback(host) && strchr(host, ':') == NULL)
            return host;
    }
    return "10.0.0.1";
}

static void require_raft(struct loading *l, const char *path, const char *why)
{
    char host[ADDR_LEN];

    problem(l, path,
            "%s; expected the addresses at which this and the other nodes talk to each other, for "
            "example "
            "`raft: {self_addr: '%s:%d', partner_addrs: ['10.0.0.2:%d', '10.0.0.3:%d'], password: "
            "a-long-random-text}`",
            why, own_host(l, host), PEER_PORT, PEER_PORT, PEER_PORT);
}

/* An external store is never silently replaced by ours. */
static void check_store(struct loading *l)
{
    const struct config_key *key;
    const char *store = NULL;

    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        if ((key->flags & KEY_STORE) == 0 || at_path(l, key->path) == NULL)
            continue;
        store = key->path;
        if (at_path(l, "raft") != NULL)
            remark(l, store,
                   "ignored; pgquorum keeps the cluster's state itself, see the `raft` section");
    }
    if (l->use == CONFIG_CLI)
        return;
    if (at_path(l, "raft") == NULL && store != NULL)
        require_raft(l, store,
                     "pgquorum keeps the cluster's state itself and uses no external store: the "
                     "section `raft` is missing");
    else if (at_path(l, "raft.self_addr") == NULL)
        require_raft(l, "raft.self_addr", "is missing");
}

void config_remove_stores(json_t *document)
{
    const struct config_key *key;

    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        if ((key->flags & KEY_STORE) != 0)
            (void)json_object_del(document, key->path);
    }
}

/* ---- what several keys say together ---- */

static bool scope_valid(const char *scope)
{
    for (const char *c = scope; *c != 0; c++) {
        if ((unsigned char)*c < ' ' || *c == 0x7f)
            return false;
    }
    return strlen(scope) < NAME_LEN;
}

bool config_name_valid(const char *name)
{
    return scope_valid(name) && strchr(name, '/') == NULL;
}

static void check_identity(struct loading *l)
{
    if (l->config->name != NULL && !config_name_valid(l->config->name))
        problem(l, "name", "expected at most %d bytes without slashes and control characters", NAME_LEN - 1);
    if (l->config->scope != NULL && !scope_valid(l->config->scope))
        problem(l, "scope", "expected at most %d bytes without control characters", NAME_LEN - 1);
    if (l->config->name != NULL &&
        strcmp(l->config->name, "__patroni_strict_sync_replica_placeholder__") == 0)
        problem(l, "name", "this name is reserved; expected another");
}

static void check_raft_secrets(struct loading *l)
{
    const struct config_raft *raft = &l->config->raft;
    bool local = is_loopback_address(raft->self_addr) &&
                 (raft->bind_addr == NULL || is_loopback_address(raft->bind_addr));

    for (size_t i = 0; i < raft->partner_addrs.n; i++)
        local = local && is_loopback_address(raft->partner_addrs.items[i]);
    if (raft->accepted_password != NULL && (raft->accepted_password[0] == 0 || raft->password == NULL))
        problem(l, "raft.accepted_password", "expected a second secret that is not empty, together with raft.password");
    if (raft->certfile != NULL && raft->cafile == NULL)
        problem(l, "raft.cafile",
                "is missing; expected the file of the certificate authority that signed the "
                "nodes' certificates, together with raft.certfile and raft.keyfile");
    if (raft->certfile == NULL && (raft->cafile != NULL || raft->keyfile != NULL))
        problem(l, "raft.certfile",
                "is missing; expected the file of this node's certificate, together with "
                "raft.cafile and raft.keyfile");
    if (raft->certfile == NULL && (raft->password == NULL || raft->password[0] == 0) && !local &&
        raft->self_addr != NULL)
        problem(
            l, "raft.password",
            "is missing; expected a secret shared by all nodes, or raft.certfile, raft.keyfile and "
            "raft.cafile: only addresses on loopback may do without");
}

/* A list of all voters, alike in every file, is a habit: this node's own address is taken out. */
static void drop_own_address(struct config_raft *raft)
{
    size_t kept = 0;

    for (size_t i = 0; i < raft->partner_addrs.n; i++) {
        if (raft->self_addr != NULL && strcmp(raft->partner_addrs.items[i], raft->self_addr) == 0)
            free(raft->partner_addrs.items[i]);
        else
            raft->partner_addrs.items[kept++] = raft->partner_addrs.items[i];
    }
    raft->partner_addrs.n = kept;
}

static void check_raft(struct loading *l)
{
    struct config_raft *raft = &l->config->raft;
    char timings[WORDS_LEN] = "", host[ADDR_LEN];
    const struct config_key *key;
    const char *first = NULL;
    int port;

    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        if ((key->flags & KEY_TIMING) == 0 || at_path(l, key->path) == NULL)
            continue;
        snprintf(timings + strlen(timings), sizeof(timings) - strlen(timings), "%s%s",
                 first == NULL ? "" : ", ", key->path);
        first = first == NULL ? key->path : first;
    }
    if (first != NULL)
        remark(l, first,
               "ignored, timings of another store: %s; see raft.election_timeout, raft.heartbeat",
               timings);
    if (raft->self_addr != NULL) {
        first_host(raft->self_addr, host, &port);
        if (is_wildcard(host))
            problem(l, "raft.self_addr",
                    "'%s' is not allowed; expected the one host:port at which the other "
                    "nodes reach this one (bind_addr may name every address)",
                    raft->self_addr);
    }
    drop_own_address(raft);
    if (raft->partner_addrs.n >= VOTERS_MAX)
        problem(l, "raft.partner_addrs", "expected at most %d other voters", VOTERS_MAX - 1);
    for (size_t i = 0; i < raft->partner_addrs.n; i++) {
        for (size_t j = 0; j < i; j++)
            if (strcmp(raft->partner_addrs.items[i], raft->partner_addrs.items[j]) == 0)
                problem(l, "raft.partner_addrs",
                        "'%s' is there twice; expected every other voter once",
                        raft->partner_addrs.items[i]);
    }
    if (raft->heartbeat_ms * 2 > raft->election_timeout_ms)
        problem(l, "raft.heartbeat",
                "%d ms is not allowed; expected at most half of raft.election_timeout "
                "(%d ms)",
                raft->heartbeat_ms, raft->election_timeout_ms);
    check_raft_secrets(l);
}

static void check_restapi(struct loading *l)
{
    const struct config_restapi *api = &l->config->restapi;

    if ((api->username == NULL) != (api->password == NULL))
        problem(l, "restapi.authentication", "expected both username and password");
    if (api->verify_client != 0 && api->certfile == NULL)
        remark(l, "restapi.verify_client", "has no effect without restapi.certfile");
    else if (api->verify_client != 0 && api->cafile == NULL)
        problem(l, "restapi.verify_client",
                "needs restapi.cafile; expected the file of the certificate "
                "authority that signed the clients' certificates");
    if (api->certfile == NULL && api->keyfile != NULL)
        remark(l, "restapi.keyfile", "has no effect without restapi.certfile");
}

static void check_tags(struct loading *l)
{
    static const char *const names[] = {"nofailover", "noloadbalance", "clonefrom", "nosync",
                                        "nostream"};
    char path[PATH_LEN];
    const json_t *value;

    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        snprintf(path, sizeof(path), "tags.%s", names[i]);
        value = at_path(l, path);
        if (json_is_string(value) && json_string_length(value) > 0)
            remark(l, path,
                   "text counts as true, whatever it says; expected true or false without quotes");
    }
}

/* Lines "key: remark" of dynconf_parse(). */
static void dcs_warnings(struct loading *l, const char *lines)
{
    char path[PATH_LEN];
    const char *colon;
    size_t len;

    for (; *lines != 0; lines += len + 1) {
        len = strcspn(lines, "\n");
        colon = strstr(lines, ": ");
        assert(colon != NULL);
        if (strncmp(lines, "postgresql.", 11) == 0)
            continue; /* keys of the local section there: said in the walk */
        snprintf(path, sizeof(path), "bootstrap.dcs.%.*s", (int)(colon - lines), lines);
        remark(l, path, "%.*s", (int)(len - (size_t)(colon + 2 - lines)), colon + 2);
    }
}

/* "key: expectation" of dynconf_parse(). True when the key was found and taken out of the document. */
static bool dcs_problem(struct loading *l, json_t *dcs, char *errmsg)
{
    char path[PATH_LEN], *colon = strstr(errmsg, ": "), *dot;

    snprintf(path, sizeof(path), "bootstrap.dcs.%.*s", colon == NULL ? 0 : (int)(colon - errmsg), errmsg);
    problem(l, path, "%s", colon == NULL ? errmsg : colon + 2);
    if (colon == NULL)
        return false;
    *colon = 0;
    dot = strchr(errmsg, '.');
    if (dot == NULL)
        return json_object_del(dcs, errmsg) == 0;
    *dot = 0;
    return json_object_del(json_object_get(dcs, errmsg), dot + 1) == 0;
}

/* bootstrap.dcs is a dynamic configuration: its own parser knows best. It stops at the first problem, so what is left is
 * read again without that. */
static void check_dcs(struct loading *l)
{
    const json_t *given = at_path(l, "bootstrap.dcs");
    char errmsg[ERRMSG_LEN], *text;
    struct dynconf dynconf;
    struct buf warnings;
    json_t *dcs;
    int rv;

    if (!json_is_object(given) || l->dcs_errors_nr > 0)
        return;
    buf_init(&warnings, REPORT_LEN_MAX);
    dcs = json_deep_copy(given);
    do {
        text = dcs != NULL ? json_dumps(dcs, JSON_COMPACT) : NULL;
        buf_clear(&warnings);
        rv = text != NULL ? dynconf_parse(text, strlen(text), &dynconf, &warnings, errmsg) : ERR_NOMEM;
        free(text);
    } while (rv == ERR_INVALID && dcs_problem(l, dcs, errmsg));
    json_decref(dcs);
    if (rv == ERR_NOMEM) {
        l->out_of_memory = true;
    } else if (rv == 0) {
        dcs_warnings(l, buf_cstr(&warnings));
        if (config_watchdog_forbids_ttl(&l->config->watchdog, dynconf.ttl_ms))
            problem(l, "watchdog.mode",
                    "a watchdog cannot be required with ttl 1; expected ttl 2 or more in "
                    "bootstrap.dcs, or mode automatic");
        dynconf_close(&dynconf);
    }
    buf_close(&warnings);
}

static void check_bootstrap(struct loading *l)
{
    if (at_path(l, "bootstrap.users") != NULL)
        remark(l, "bootstrap.users",
               "ignored; users are created by bootstrap.post_bootstrap, or by hand");
    if (json_is_string(at_path(l, "bootstrap.method")) &&
        strcmp(json_string_value(at_path(l, "bootstrap.method")), "initdb") != 0 &&
        config_bootstrap_method(l->config) == NULL)
        remark(l, "bootstrap.method",
               "names no section of bootstrap with a command: a new, empty cluster would be made by initdb");
    if (l->use != CONFIG_WITNESS)
        check_dcs(l);
}

/* ---- older layouts ---- */

/* `postgresql.replication`, `.superuser` and `.pg_rewind` of before the `authentication` section.
 */
static int adopt_legacy_roles(struct loading *l)
{
    static const char *const roles[][2] = {
        {"superuser", "superuser"}, {"replication", "replication"}, {"pg_rewind", "rewind"}};
    json_t *postgresql = at_path(l, "postgresql"), *role, *authentication;
    char place[PATH_LEN], path[PATH_LEN];

    if (!json_is_object(postgresql) || at_path(l, "postgresql.authentication") != NULL)
        return 0;
    authentication = json_object();
    if (authentication == NULL)
        return ERR_NOMEM;
    for (size_t i = 0; i < 3; i++) {
        role = json_object_get(postgresql, roles[i][0]);
        if (!json_is_object(role))
            continue;
        snprintf(path, sizeof(path), "postgresql.%s", roles[i][0]);
        snprintf(place, sizeof(place), "%s", config_source_place(&l->source, path));
        snprintf(path, sizeof(path), "postgresql.authentication.%s", roles[i][1]);
        if (json_object_set_new(l->source.places, path, json_string(place)) != 0 ||
            json_object_set(authentication, roles[i][1], role) != 0 ||
            json_object_del(postgresql, roles[i][0]) != 0 ||
            (i == 2 && json_object_get(postgresql, "use_pg_rewind") == NULL &&
             json_object_set_new(postgresql, "use_pg_rewind", json_true()) != 0)) {
            json_decref(authentication);
            return ERR_NOMEM;
        }
    }
    if (json_object_size(authentication) == 0) {
        json_decref(authentication);
        return 0;
    }
    return json_object_set_new(postgresql, "authentication", authentication) == 0 ? 0 : ERR_NOMEM;
}

/* `postgresql.name`, from before `name` moved to the top. */
static int adopt_legacy_name(struct loading *l)
{
    json_t *name = at_path(l, "postgresql.name"), *top = at_path(l, "name");

    if (name == NULL)
        return 0;
    if (top != NULL && !json_equal(top, name))
        remark(l, "postgresql.name", "ignored; the top-level `name` counts");
    if (top == NULL &&
        (json_object_set(l->source.document, "name", name) != 0 ||
         json_object_set_new(l->source.places, "name",
                             json_string(config_source_place(&l->source, "postgresql.name"))) != 0))
        return ERR_NOMEM;
    (void)json_object_del(at_path(l, "postgresql"), "name");
    return 0;
}

/* ---- what follows from the values ---- */

/* Without doubled and trailing slashes and "." parts, as PostgreSQL stores a path. It takes another spelling of hba_file
 * for a change that needs a restart. */
static void normalize_directory(char *path)
{
    char *to = path;

    if (path == NULL)
        return;
    for (const char *at = path; *at != 0; at++) {
        bool after_slash = to > path && to[-1] == '/';

        if (!after_slash || (*at != '/' && !(*at == '.' && (at[1] == '/' || at[1] == 0))))
            *to++ = *at;
    }
    to -= to > path + 1 && to[-1] == '/';
    *to = 0;
}

static int default_text(char **at, const char *text)
{
    if (*at != NULL || text == NULL)
        return 0;
    *at = strdup(text);
    return *at == NULL ? ERR_NOMEM : 0;
}

/* A list of listening hosts, judged. */
struct listening {
    bool everywhere;   /* "*" and its kin are in it */
    bool localhost;    /* "localhost" reaches it (configuration.md 3.1) */
    const char *first; /* "" when the list is empty */
    const char *outer; /* the first that is neither everywhere nor loopback, NULL without one */
};

/* hosts is cut into its parts, to which the result points. */
static struct listening judge_hosts(char *hosts)
{
    struct listening all = {
        .everywhere = hosts[0] == 0, .localhost = hosts[0] == 0, .first = hosts};
    char *rest = NULL;

    for (char *host = strtok_r(hosts, ",", &rest); host != NULL;
         host = strtok_r(NULL, ",", &rest)) {
        if (is_wildcard(host))
            all.everywhere = true;
        else if (!is_loopback(host) && all.outer == NULL)
            all.outer = host;
        if (is_wildcard(host) || strcasecmp(host, "localhost") == 0 ||
            strcmp(host, "127.0.0.1") == 0)
            all.localhost = true;
    }
    return all;
}

/* What others are told to connect to when nothing is said. Nodes on several hosts (self_addr is not
 * loopback): a listening address that is not this host's alone, or for "every address" the host of
 * self_addr, by which they reach this one anyway. */
static int default_connect_address(struct loading *l, const char *path, char **at,
                                   const char *listen)
{
    char hosts[ADDR_LEN], self[ADDR_LEN];
    const char *host;
    struct listening all;
    int port, self_port;

    if (*at != NULL || listen == NULL ||
        config_split_address(listen, 5432, hosts, sizeof(hosts), &port) != 0)
        return 0;
    all = judge_hosts(hosts);
    first_host(l->config->raft.self_addr, self, &self_port);
    host = all.localhost ? "localhost" : all.first;
    if (!all.everywhere && strcmp(path, "restapi.connect_address") == 0)
        host = all.first;
    if (!is_wildcard(self) && !is_loopback(self)) {
        if (all.outer != NULL) {
            host = all.outer;
        } else if (all.everywhere) {
            host = self;
            remark(l, path, "is not given; %s:%d is used, after raft.self_addr", host, port);
        }
    }
    *at = print_address(host, port);
    return *at == NULL ? ERR_NOMEM : 0;
}

static void check_connect_address(struct loading *l, const char *path, const char *address)
{
    char host[ADDR_LEN];
    int port;

    if (address == NULL || l->config->raft.self_addr == NULL)
        return;
    first_host(address, host, &port);
    if (is_wildcard(host))
        problem(l, path,
                "'%s' is not allowed; expected the one host:port at which others reach this node",
                address);
    else if (is_loopback(host) && !is_loopback_address(l->config->raft.self_addr))
        remark(l, path,
               "'%s' is reached from this host only; expected an address that the other nodes can "
               "use",
               address);
}

static int copy_role(struct config_role *to, const struct config_role *from)
{
    char *const *source = (char *const *)from;
    char **target = (char **)to;
    int rv = 0;

    _Static_assert(sizeof(struct config_role) % sizeof(char *) == 0, "texts only");
    for (size_t i = 0; i < sizeof(*to) / sizeof(char *) && rv == 0; i++) {
        free(target[i]);
        target[i] = NULL;
        rv = default_text(&target[i], source[i]);
    }
    return rv;
}

static int default_raft_dir(struct config *config)
{
    static const char parent[] = "/var/lib/pgquorum/";
    char *slash;

    if (config->raft.data_dir != NULL || config->scope == NULL || config->name == NULL)
        return 0;
    if (asprintf(&config->raft.data_dir, "%s%s-%s", parent, config->scope, config->name) < 0) {
        config->raft.data_dir = NULL;
        return ERR_NOMEM;
    }
    while ((slash = strchr(config->raft.data_dir + strlen(parent), '/')) != NULL) /* scope: 15/main */
        *slash = '-';
    return 0;
}

/* PostgreSQL's paths are absolute, and the agent writes this one into hba_file. */
static int complete_config_dir(struct config_postgresql *postgresql)
{
    char *current, *absolute;
    int rv = default_text(&postgresql->config_dir, postgresql->data_dir);

    if (rv != 0 || postgresql->config_dir == NULL)
        return rv;
    current = postgresql->config_dir[0] != '/' ? getcwd(NULL, 0) : NULL;
    if (current != NULL && asprintf(&absolute, "%s/%s", current, postgresql->config_dir) < 0) {
        rv = ERR_NOMEM;
    } else if (current != NULL) {
        free(postgresql->config_dir);
        postgresql->config_dir = absolute;
    }
    free(current);
    normalize_directory(postgresql->config_dir);
    return rv;
}

static int derive_defaults(struct loading *l)
{
    struct config *c = l->config;
    int rv = default_text(&c->raft.bind_addr, c->raft.self_addr);

    normalize_directory(c->postgresql.data_dir);
    if (rv == 0)
        rv = default_raft_dir(c);
    if (rv == 0 && c->raft.certfile != NULL) /* one file may hold both */
        rv = default_text(&c->raft.keyfile, c->raft.certfile);
    if (rv == 0 && c->restapi.certfile != NULL)
        rv = default_text(&c->restapi.keyfile, c->restapi.certfile);
    if (rv == 0 && c->ctl.certfile != NULL)
        rv = default_text(&c->ctl.keyfile, c->ctl.certfile);
    if (rv == 0)
        rv = default_text(&c->ctl.cacert, c->restapi.cafile);
    if (rv == 0 && c->ctl.username == NULL) {
        rv = default_text(&c->ctl.username, c->restapi.username);
        if (rv == 0)
            rv = default_text(&c->ctl.password, c->restapi.password);
    }
    if (rv == 0)
        rv = default_connect_address(l, "restapi.connect_address", &c->restapi.connect_address,
                                     c->restapi.listen);
    if (rv == 0)
        rv = default_connect_address(l, "postgresql.connect_address",
                                     &c->postgresql.connect_address, c->postgresql.listen);
    if (rv == 0)
        rv = complete_config_dir(&c->postgresql);
    if (rv == 0 && c->postgresql.rewind.username == NULL)
        rv = copy_role(&c->postgresql.rewind, &c->postgresql.superuser);
    return rv;
}

/* The `postgresql` keys that may be dynamic as well, under their newest names. */
static int collect_settings(struct loading *l)
{
    json_t *section = at_path(l, "postgresql"), *settings = json_object(), *value;
    const struct config_key *key;
    char path[PATH_LEN];
    int rv = 0;

    l->config->postgresql.settings = settings;
    if (settings == NULL)
        return ERR_NOMEM;
    if (!json_is_object(section))
        return 0;
    for (void *at = json_object_iter(section); at != NULL && rv == 0;
         at = json_object_iter_next(section, at)) {
        const char *name = json_object_iter_key(at);
        value = json_object_iter_value(at);
        snprintf(path, sizeof(path), "postgresql.%s", name);
        key = config_key_find(path);
        if (json_is_null(value) || (key != NULL && (key->flags & (KEY_LOCAL | KEY_DYNAMIC)) != 0))
            continue;
        if (strcmp(name, "create_replica_method") == 0) {
            if (json_object_get(section, "create_replica_methods") != NULL)
                continue;
            name = "create_replica_methods";
        }
        rv = json_object_set_new(settings, name, json_deep_copy(value)) == 0 ? 0 : ERR_NOMEM;
    }
    value = json_object_get(settings, "create_replica_methods");
    if (rv == 0 && json_is_string(value)) /* one name counts as a list of one */
        rv = json_object_set_new(settings, "create_replica_methods", json_pack("[O]", value)) == 0
                 ? 0
                 : ERR_NOMEM;
    return rv;
}

/* Truth as the reference sees it: numbers but 0, text but the empty one. */
static bool truthy(const json_t *value)
{
    if (json_is_integer(value))
        return json_integer_value(value) != 0;
    if (json_is_string(value))
        return json_string_length(value) > 0;
    return json_is_true(value) || json_is_real(value);
}

/* nofailover and failover_priority, nosync and sync_priority: the boolean wins, a contradiction is
 * logged. Returns the boolean in effect. */
static bool settle_priority(struct loading *l, const json_t *tags, const char *boolean,
                            const char *priority, int *level)
{
    const json_t *given = json_object_get(tags, boolean);
    char path[PATH_LEN];
    bool yes;

    if (given == NULL || json_is_null(given))
        return *level <= 0;
    yes = truthy(given);
    if (json_object_get(tags, priority) != NULL && yes == (*level > 0)) {
        snprintf(path, sizeof(path), "tags.%s", boolean);
        remark(l, path, "Conflicting configuration between %s: %s and %s: %d. Defaulting to %s: %s",
               boolean, yes ? "True" : "False", priority, *level, boolean, yes ? "True" : "False");
    }
    if (yes)
        *level = 0;
    return yes;
}

static int publish_tags(struct loading *l, const json_t *tags)
{
    static const char *const quiet[][2] = {{"clonefrom", NULL},
                                           {"nofailover", "failover_priority"},
                                           {"noloadbalance", NULL},
                                           {"nosync", "sync_priority"},
                                           {"nostream", NULL}};
    json_t *published = json_object(), *value;
    bool shown;

    l->config->tags.published = published;
    if (published == NULL)
        return ERR_NOMEM;
    for (void *at = json_object_iter((json_t *)(uintptr_t)tags); at != NULL;
         at = json_object_iter_next((json_t *)(uintptr_t)tags, at)) {
        value = json_object_iter_value(at);
        shown = !json_is_null(value);
        for (size_t i = 0; i < sizeof(quiet) / sizeof(quiet[0]); i++)
            if (strcmp(json_object_iter_key(at), quiet[i][0]) == 0 && !truthy(value))
                shown = shown && quiet[i][1] != NULL && json_object_get(tags, quiet[i][1]) != NULL;
        if (shown &&
            json_object_set_new(published, json_object_iter_key(at), json_deep_copy(value)) != 0)
            return ERR_NOMEM;
    }
    return 0;
}

static int collect_tags(struct loading *l)
{
    const json_t *tags = at_path(l, "tags");
    struct config_tags *t = &l->config->tags;

    t->noloadbalance = truthy(json_object_get(tags, "noloadbalance"));
    t->clonefrom = truthy(json_object_get(tags, "clonefrom"));
    t->nostream = truthy(json_object_get(tags, "nostream"));
    t->nofailover =
        settle_priority(l, tags, "nofailover", "failover_priority", &t->failover_priority);
    t->nosync = settle_priority(l, tags, "nosync", "sync_priority", &t->sync_priority);
    return publish_tags(l, tags);
}

static int collect(struct loading *l)
{
    const json_t *type = at_path(l, "log.type");
    int rv;

    l->config->log.json = json_is_string(type) && strcasecmp(json_string_value(type), "json") == 0;
    rv = collect_settings(l);
    if (rv == 0)
        rv = collect_tags(l);
    if (rv == 0)
        rv = derive_defaults(l);
    return rv;
}

/* ---- loading ---- */

static int load(struct loading *l)
{
    int rv = config_key_defaults(l->config);

    if (rv == 0)
        rv = adopt_legacy_roles(l);
    if (rv == 0)
        rv = adopt_legacy_name(l);
    if (rv != 0)
        return rv;
    walk(l, "", 0, l->source.document);
    check_required(l);
    check_store(l);
    check_identity(l);
    check_raft(l);
    check_restapi(l);
    check_tags(l);
    check_bootstrap(l);
    rv = collect(l);
    if (rv != 0 || l->out_of_memory)
        return ERR_NOMEM;
    check_connect_address(l, "restapi.connect_address", l->config->restapi.connect_address);
    check_connect_address(l, "postgresql.connect_address", l->config->postgresql.connect_address);
    l->config->document = json_incref(l->source.document);
    return l->report->errors_nr == 0 ? 0 : ERR_INVALID;
}

int config_load(const char *path, char *const *environ_vars, enum config_use use,
                struct config **ret_config, struct config_report *ret_report)
{
    struct loading l = {.use = use, .report = ret_report};
    int rv;

    *ret_report = (struct config_report){0};
    buf_init(&ret_report->errors, REPORT_LEN_MAX);
    buf_init(&ret_report->warnings, REPORT_LEN_MAX);
    buf_init(&ret_report->ignored, REPORT_LEN_MAX);
    rv = config_source_load(path, environ_vars, &l.source, ret_report);
    if (rv != 0)
        return rv;
    l.config = calloc(1, sizeof(*l.config));
    rv = l.config == NULL ? ERR_NOMEM : load(&l);
    config_source_close(&l.source);
    if (rv != 0 && (rv != ERR_INVALID || use != CONFIG_CHECK)) {
        config_free(l.config);
        return rv;
    }
    assert(rv != 0 || ret_report->errors_nr == 0);
    if (use == CONFIG_WITNESS) { /* whatever else looks at it: nothing of PostgreSQL is to be had here */
        l.config->witness = true;
        l.config->tags.nofailover = l.config->tags.noloadbalance = l.config->tags.nosync = true;
    }
    *ret_config = l.config;
    return rv;
}

static void file_problem(struct config_report *report, const char *key, const char *value,
                         const char *words)
{
    buf_printf(&report->errors, "%s %s %s\n", key, value, words);
    report->errors_nr++;
}

bool config_program_exists(const char *dir, const char *name)
{
    const char *at = dir != NULL ? dir : getenv("PATH");
    char path[4096];

    if (dir == NULL && strchr(name, '/') != NULL)
        return access(name, X_OK) == 0;
    while (at != NULL) {
        size_t len = dir != NULL ? strlen(at) : strcspn(at, ":");

        snprintf(path, sizeof(path), "%.*s/%s", (int)len, at, name);
        if (access(path, X_OK) == 0)
            return true;
        at = at[len] == ':' ? at + len + 1 : NULL;
    }
    return false;
}

int config_check_files(const struct config *config, struct config_report *report)
{
    static const char *const programs[] = {"postgres", "initdb", "pg_controldata", "pg_basebackup",
                                           "pg_rewind", "pg_waldump"};
    const char *bin_dir = config->postgresql.bin_dir;
    const char *data_dir = config->postgresql.data_dir;
    unsigned before = report->errors_nr;
    char words[256];
    struct stat st;

    if (bin_dir != NULL && (stat(bin_dir, &st) != 0 || !S_ISDIR(st.st_mode)))
        file_problem(report, "postgresql.bin_dir", bin_dir, "does not exist: it must be the directory with "
                                                            "PostgreSQL's programs");
    for (size_t i = 0;
         !config->witness && report->errors_nr == before && i < sizeof(programs) / sizeof(programs[0]); i++) {
        const char *name = json_string_value(json_object_get(config->postgresql.bin_name, programs[i]));

        if (config_program_exists(bin_dir, name != NULL ? name : programs[i]))
            continue;
        snprintf(words, sizeof(words),
                 bin_dir != NULL ? "does not contain %s"
                                 : "is not given, and %s is not in PATH: it must be the directory with PostgreSQL's "
                                   "programs, as /usr/lib/postgresql/15/bin",
                 name != NULL ? name : programs[i]);
        file_problem(report, "postgresql.bin_dir", bin_dir != NULL ? bin_dir : "", words);
    }
    if (data_dir != NULL && stat(data_dir, &st) == 0 && !S_ISDIR(st.st_mode))
        file_problem(report, "postgresql.data_dir", data_dir, "is not a directory");
    return report->errors_nr == before ? 0 : ERR_INVALID;
}

const json_t *config_bootstrap_method(const struct config *config)
{
    const char *method = json_string_value(json_object_get(config->bootstrap, "method"));
    const json_t *section = method != NULL ? json_object_get(config->bootstrap, method) : NULL;

    return json_is_string(json_object_get(section, "command")) ? section : NULL;
}

void config_free(struct config *config)
{
    if (config == NULL)
        return;
    config_key_free(config);
    json_decref(config->postgresql.settings);
    json_decref(config->tags.published);
    json_decref(config->document);
    free(config);
}

bool config_watchdog_forbids_ttl(const struct config_watchdog *watchdog, uint32_t ttl_ms)
{
    return watchdog->mode == 2 && ttl_ms < 2000;
}
