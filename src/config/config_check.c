/* Checks a node's configuration for missing keys and for keys that contradict each other. config_walk() has already
 * checked each value's type. All problems are collected, so that the operator sees them at once. */
#include "config/config_keys.h"
#include "loading.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/dynconf.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void check_required(struct loading *l)
{
    unsigned flag = l->use == CONFIG_RUN || l->use == CONFIG_CHECK ? KEY_RUN
                    : l->use == CONFIG_WITNESS                     ? KEY_WITNESS
                                                                   : 0;
    char words[WORDS_LEN];

    for (size_t i = 0; config_key_at(i) != NULL; i++) {
        const struct config_key *key = config_key_at(i);
        json_t *value = config_value(l, key->path);

        if ((key->flags & flag) == 0 || (value != NULL && !json_is_string(value)))
            continue; /* config_walk() has already reported a wrong type */
        if (json_string_length(value) == 0) {
            config_problem(l, key->path, "is %s; expected %s, for example `%s`", value == NULL ? "missing" : "empty",
                           config_expected(key, words), key->example);
        }
    }
}

/* The host by which others seem to reach this node, for examples and defaults. */
static const char *own_host(const struct loading *l, char host[ADDR_LEN])
{
    const char *const addresses[] = {l->config->raft.self_addr, l->config->restapi.connect_address,
                                     l->config->postgresql.connect_address};
    int port;

    for (size_t i = 0; i < sizeof(addresses) / sizeof(addresses[0]); i++) {
        config_first_host(addresses[i], host, &port);
        if (!host_is_wildcard(host) && !host_is_loopback(host) && strchr(host, ':') == NULL)
            return host;
    }
    return "10.0.0.1";
}

static void require_raft(struct loading *l, const char *path, const char *why)
{
    char host[ADDR_LEN];

    config_problem(l, path,
                   "%s; expected the addresses at which this and the other nodes connect to each other, for example "
                   "`raft: {self_addr: '%s:%d', partner_addrs: ['10.0.0.2:%d', '10.0.0.3:%d'], password: "
                   "a-long-random-text}`",
                   why, own_host(l, host), PEER_PORT, PEER_PORT, PEER_PORT);
}

/* An external store is never silently replaced by ours. */
static void check_store(struct loading *l)
{
    const char *store = NULL;

    for (size_t i = 0; config_key_at(i) != NULL; i++) {
        const struct config_key *key = config_key_at(i);

        if ((key->flags & KEY_STORE) == 0 || config_value(l, key->path) == NULL)
            continue;
        store = key->path;
        if (config_value(l, "raft") != NULL) {
            config_remark(l, store, "ignored; pgquorum keeps the cluster's state itself, see the `raft` section");
        }
    }
    if (l->use == CONFIG_CLI)
        return;
    if (config_value(l, "raft") == NULL && store != NULL) {
        require_raft(l, store,
                     "pgquorum keeps the cluster's state itself and uses no external store: the "
                     "section `raft` is missing (`pgquorum migrate FILE` converts a running Patroni's file)");
    } else if (config_value(l, "raft.self_addr") == NULL) {
        require_raft(l, "raft.self_addr", "is missing");
    }
}

void config_remove_stores(json_t *document)
{
    for (size_t i = 0; config_key_at(i) != NULL; i++) {
        const struct config_key *key = config_key_at(i);

        if ((key->flags & KEY_STORE) != 0)
            (void)json_object_del(document, key->path);
    }
}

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
        config_problem(l, "name", "expected at most %d bytes without slashes and control characters", NAME_LEN - 1);
    if (l->config->site != NULL && !config_name_valid(l->config->site)) { /* earlier releases ignored the key */
        config_remark(l, "site", "ignored; expected at most %d bytes without slashes and control characters",
                      NAME_LEN - 1);
        l->config->site[0] = '\0';
    }
    if (l->config->scope != NULL && !scope_valid(l->config->scope))
        config_problem(l, "scope", "expected at most %d bytes without control characters", NAME_LEN - 1);
    if (l->config->name != NULL && strcmp(l->config->name, "__patroni_strict_sync_replica_placeholder__") == 0)
        config_problem(l, "name", "this name is reserved; expected another");
}

static void check_raft_secrets(struct loading *l)
{
    const struct config_raft *raft = &l->config->raft;
    bool local =
        address_is_loopback(raft->self_addr) && (raft->bind_addr == NULL || address_is_loopback(raft->bind_addr));

    for (size_t i = 0; i < raft->partner_addrs.n; i++)
        local = local && address_is_loopback(raft->partner_addrs.items[i]);
    if (raft->accepted_password != NULL && (raft->accepted_password[0] == 0 || raft->password == NULL)) {
        config_problem(l, "raft.accepted_password",
                       "expected a second secret that is not empty, together with raft.password");
    }
    if (raft->certfile != NULL && raft->cafile == NULL) {
        config_problem(l, "raft.cafile",
                       "is missing; expected the file of the CA that signed the "
                       "nodes' certificates, together with raft.certfile and raft.keyfile");
    }
    if (raft->certfile == NULL && (raft->cafile != NULL || raft->keyfile != NULL)) {
        config_problem(l, "raft.certfile",
                       "is missing; expected the file of this node's certificate, together with "
                       "raft.cafile and raft.keyfile");
    }
    if (raft->certfile == NULL && (raft->password == NULL || raft->password[0] == 0) && !local &&
        raft->self_addr != NULL) {
        config_problem(l, "raft.password",
                       "is missing; expected a secret shared by all nodes, or raft.certfile, raft.keyfile and "
                       "raft.cafile: only loopback addresses need neither");
    }
}

/* Operators often put the same list of all voters into every file, so this node's own address is removed from it. */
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
    const char *first = NULL;
    int port;

    for (size_t i = 0; config_key_at(i) != NULL; i++) {
        const struct config_key *key = config_key_at(i);

        if ((key->flags & KEY_TIMING) == 0 || config_value(l, key->path) == NULL)
            continue;
        text_append_item(timings, sizeof(timings), ", ", key->path);
        first = first == NULL ? key->path : first;
    }
    if (first != NULL) {
        config_remark(l, first, "ignored, timings of another store: %s; see raft.election_timeout, raft.heartbeat",
                      timings);
    }
    if (raft->self_addr != NULL) {
        config_first_host(raft->self_addr, host, &port);
        if (host_is_wildcard(host)) {
            config_problem(l, "raft.self_addr",
                           "'%s' is not allowed; expected the one host:port at which the other nodes reach this node "
                           "(bind_addr may name every address)",
                           raft->self_addr);
        }
    }
    drop_own_address(raft);
    if (raft->partner_addrs.n >= VOTERS_MAX)
        config_problem(l, "raft.partner_addrs", "expected at most %d other voters", VOTERS_MAX - 1);
    for (size_t i = 0; i < raft->partner_addrs.n; i++) {
        for (size_t j = 0; j < i; j++) {
            if (strcmp(raft->partner_addrs.items[i], raft->partner_addrs.items[j]) == 0) {
                config_problem(l, "raft.partner_addrs", "'%s' is there twice; expected every other voter once",
                               raft->partner_addrs.items[i]);
            }
        }
    }
    if (raft->heartbeat_ms * 2 > raft->election_timeout_ms) {
        config_problem(l, "raft.heartbeat",
                       "%d ms is not allowed; expected at most half of raft.election_timeout "
                       "(%d ms)",
                       raft->heartbeat_ms, raft->election_timeout_ms);
    }
    check_raft_secrets(l);
}

static void check_restapi(struct loading *l)
{
    const struct config_restapi *api = &l->config->restapi;

    if ((api->username == NULL) != (api->password == NULL))
        config_problem(l, "restapi.authentication", "expected both username and password");
    if (api->verify_client != 0 && api->certfile == NULL) {
        config_remark(l, "restapi.verify_client", "has no effect without restapi.certfile");
    } else if (api->verify_client != 0 && api->cafile == NULL) {
        config_problem(l, "restapi.verify_client",
                       "needs restapi.cafile; expected the file of the CA "
                       "that signed the clients' certificates");
    }
    if (api->certfile == NULL && api->keyfile != NULL)
        config_remark(l, "restapi.keyfile", "has no effect without restapi.certfile");
}

static void check_tags(struct loading *l)
{
    static const char *const paths[] = {"tags.nofailover", "tags.noloadbalance", "tags.clonefrom", "tags.nosync",
                                        "tags.nostream"};

    for (size_t i = 0; i < sizeof(paths) / sizeof(paths[0]); i++) {
        if (json_string_length(config_value(l, paths[i])) > 0)
            config_remark(l, paths[i], "any text counts as true; expected true or false without quotes");
    }
}

/* Reports the warnings of dynconf_parse(), which are lines of the form "key: remark". */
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
            continue; /* config_walk() has already reported local keys in this section */
        snprintf(path, sizeof(path), "bootstrap.dcs.%.*s", (int)(colon - lines), lines);
        config_remark(l, path, "%.*s", (int)(len - (size_t)(colon + 2 - lines)), colon + 2);
    }
}

/* Reports an error of dynconf_parse(), of the form "key: expectation". Returns whether that key was removed from
 * `dcs`. */
static bool dcs_problem(struct loading *l, json_t *dcs, char *errmsg)
{
    char path[PATH_LEN], *colon = strstr(errmsg, ": "), *dot;

    snprintf(path, sizeof(path), "bootstrap.dcs.%.*s", colon == NULL ? 0 : (int)(colon - errmsg), errmsg);
    config_problem(l, path, "%s", colon == NULL ? errmsg : colon + 2);
    if (colon == NULL)
        return false;
    *colon = 0;
    dot = strchr(errmsg, '.');
    if (dot == NULL)
        return json_object_del(dcs, errmsg) == 0;
    *dot = 0;
    return json_object_del(json_object_get(dcs, errmsg), dot + 1) == 0;
}

/* bootstrap.dcs is a dynamic configuration, whose parser stops at the first bad key. To report them all, we remove that
 * key and parse again. */
static void check_dcs(struct loading *l)
{
    const json_t *given = config_value(l, "bootstrap.dcs");
    char errmsg[ERRMSG_LEN];
    struct dynconf dynconf;
    buf_auto warnings = {.max = REPORT_LEN_MAX};
    json_auto_t *dcs = json_deep_copy(given);
    int rv;

    if (!json_is_object(given) || l->dcs_errors_nr > 0)
        return;
    (void)dynconf_expand_new_slots(NULL, dcs);
    do {
        text_auto *text = json_dumps(dcs, JSON_COMPACT);

        buf_clear(&warnings);
        rv = text != NULL ? dynconf_parse(text, strlen(text), &dynconf, &warnings, errmsg) : ERR_NOMEM;
    } while (rv == ERR_INVALID && dcs_problem(l, dcs, errmsg));
    if (rv == ERR_NOMEM) {
        l->out_of_memory = true;
    } else if (rv == 0) {
        dcs_warnings(l, buf_cstr(&warnings));
        if (config_watchdog_forbids_ttl(&l->config->watchdog, dynconf.ttl_ms)) {
            config_problem(l, "watchdog.mode",
                           "a watchdog cannot be required with a ttl below 2; expected 2 or more in "
                           "bootstrap.dcs, or mode automatic");
        }
        dynconf_close(&dynconf);
    }
}

static void check_bootstrap(struct loading *l)
{
    if (config_value(l, "bootstrap.users") != NULL) {
        config_remark(l, "bootstrap.users", "ignored; users are created by bootstrap.post_bootstrap, or manually");
    }
    if (json_is_string(config_value(l, "bootstrap.method")) &&
        strcmp(json_string_value(config_value(l, "bootstrap.method")), "initdb") != 0 &&
        config_bootstrap_method(l->config) == NULL) {
        config_remark(l, "bootstrap.method",
                      "names no section of bootstrap with a command: a new, empty cluster would be made by initdb");
    }
    if (l->use != CONFIG_WITNESS)
        check_dcs(l);
}

void config_check_connect_address(struct loading *l, const char *path, const char *address)
{
    char host[ADDR_LEN];
    int port;

    if (address == NULL || l->config->raft.self_addr == NULL)
        return;
    config_first_host(address, host, &port);
    if (host_is_wildcard(host)) {
        config_problem(l, path, "'%s' is not allowed; expected the one host:port at which others reach this node",
                       address);
    } else if (host_is_loopback(host) && !address_is_loopback(l->config->raft.self_addr)) {
        config_remark(l, path,
                      "'%s' is reached from this host only; expected an address that the other nodes can "
                      "use",
                      address);
    }
}

void config_check_keys(struct loading *l)
{
    check_required(l);
    check_store(l);
    check_identity(l);
    check_raft(l);
    check_restapi(l);
    check_tags(l);
    check_bootstrap(l);
}
