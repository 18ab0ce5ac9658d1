/* Completes a loaded configuration with the values that follow from other keys: default addresses and paths, PostgreSQL
 * settings and tags. */
#include "config/config_keys.h"
#include "loading.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/dynconf.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

/* Removes doubled and trailing slashes and "." parts, as PostgreSQL does. PostgreSQL would take another spelling of
 * hba_file for a change that needs a restart. */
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
    if (to > path + 1 && to[-1] == '/')
        to--;
    *to = 0;
}

/* Notes a failed allocation for config_derive(). */
static char *checked(struct loading *l, char *allocated)
{
    l->out_of_memory |= allocated == NULL;
    return allocated;
}

static void default_text(struct loading *l, char **at, const char *text)
{
    if (*at == NULL && text != NULL)
        *at = checked(l, strdup(text));
}

/* What the hosts of a `listen` value cover. */
struct listening {
    bool everywhere;   /* "*" and its kin are in it */
    bool localhost;    /* "localhost" reaches it */
    const char *first; /* "" when the list is empty */
    const char *outer; /* the first that is neither everywhere nor loopback, NULL without one */
};

/* hosts is cut into its parts, to which the result points. */
static struct listening judge_hosts(char *hosts)
{
    struct listening all = {.everywhere = hosts[0] == 0, .localhost = hosts[0] == 0, .first = hosts};
    char *rest = NULL;

    for (char *host = strtok_r(hosts, ",", &rest); host != NULL; host = strtok_r(NULL, ",", &rest)) {
        if (host_is_wildcard(host))
            all.everywhere = true;
        else if (!host_is_loopback(host) && all.outer == NULL)
            all.outer = host;
        if (host_is_wildcard(host) || strcasecmp(host, "localhost") == 0 || strcmp(host, "127.0.0.1") == 0)
            all.localhost = true;
    }
    return all;
}

/* Derives a missing connect_address from `listen`. If raft.self_addr is not a loopback address, the other nodes are on
 * other hosts. They then get the first listening address that is not loopback or, for a wildcard, the host of
 * raft.self_addr, at which they reach this node anyway. */
static void default_connect_address(struct loading *l, const char *path, char **at, const char *listen)
{
    char hosts[ADDR_LEN], self[ADDR_LEN];
    const char *host;
    struct listening all;
    int port, self_port;

    if (*at != NULL || listen == NULL || config_split_address(listen, 5432, hosts, sizeof(hosts), &port) != 0)
        return;
    all = judge_hosts(hosts);
    config_first_host(l->config->raft.self_addr, self, &self_port);
    host = all.localhost ? "localhost" : all.first;
    if (!all.everywhere && strcmp(path, "restapi.connect_address") == 0)
        host = all.first;
    if (!host_is_wildcard(self) && !host_is_loopback(self)) {
        if (all.outer != NULL) {
            host = all.outer;
        } else if (all.everywhere) {
            host = self;
            config_remark(l, path, "is not given; %s:%d is used, after raft.self_addr", host, port);
        }
    }
    if (asprintf(at, strchr(host, ':') != NULL ? "[%s]:%d" : "%s:%d", host, port) < 0)
        *at = checked(l, NULL);
}

/* Without brackets, "fd00::1:5441" can be an IPv6 address, or an address and a port. We read the end as a port, and add
 * brackets, if the whole is no valid address, if the rest is the loopback or wildcard address, or if connect_address
 * has that port. */
static int bracket_listen(struct loading *l)
{
    struct config_postgresql *p = &l->config->postgresql;
    const char *comma = p->listen != NULL ? strrchr(p->listen, ',') : NULL, *last, *colon;
    char host[ADDR_LEN], connect_host[ADDR_LEN], *bracketed, *end;
    int connect_port = 0;
    struct in6_addr ip6;
    long port;

    colon = p->listen != NULL ? strrchr(p->listen, ':') : NULL;
    if (colon == NULL || (comma != NULL && colon < comma))
        return 0;
    last = comma != NULL ? comma + 1 + strspn(comma + 1, " \t") : p->listen;
    snprintf(host, sizeof(host), "%.*s", (int)(colon - last), last);
    port = strtol(colon + 1, &end, 10);
    if (inet_pton(AF_INET6, host, &ip6) != 1 || *end != 0 || port < 1024 || port > 65535)
        return 0;
    if (p->connect_address != NULL)
        (void)config_split_address(p->connect_address, 5432, connect_host, sizeof(connect_host), &connect_port);
    if (inet_pton(AF_INET6, last, &ip6) == 1 && !host_is_loopback(host) && !host_is_wildcard(host) &&
        (port != connect_port || strcmp(last, connect_host) == 0)) {
        config_remark(l, "postgresql.listen", "%s is read as an address, with port 5432; for port %ld write [%s]:%ld",
                      last, port, host, port);
        return 0;
    }
    if (asprintf(&bracketed, "%.*s[%s]:%ld", (int)(last - p->listen), p->listen, host, port) < 0)
        return ERR_NOMEM;
    text_replace(&p->listen, bracketed);
    return 0;
}

static void copy_role(struct loading *l, struct config_role *to, const struct config_role *from)
{
    char *const *source = (char *const *)from;
    char **target = (char **)to;

    _Static_assert(sizeof(struct config_role) % sizeof(char *) == 0, "texts only");
    for (size_t i = 0; i < sizeof(*to) / sizeof(char *); i++) {
        text_replace(&target[i], source[i] != NULL ? checked(l, strdup(source[i])) : NULL);
    }
}

char *config_default_raft_dir(const char *scope, const char *name)
{
    static const char parent[] = "/var/lib/pgquorum/";
    char *path;

    if (scope == NULL || name == NULL || asprintf(&path, "%s%s-%s", parent, scope, name) < 0)
        return NULL;
    for (char *at = path + strlen(parent); *at != '\0'; at++) {
        if (*at == '/') /* a scope may have one, as in 15/main */
            *at = '-';
    }
    return path;
}

/* PostgreSQL's paths are absolute, and the agent writes this one into hba_file. */
static void complete_config_dir(struct loading *l, struct config_postgresql *postgresql)
{
    char *current, *absolute;

    default_text(l, &postgresql->config_dir, postgresql->data_dir);
    current = postgresql->config_dir != NULL && postgresql->config_dir[0] != '/' ? getcwd(NULL, 0) : NULL;
    if (current != NULL && asprintf(&absolute, "%s/%s", current, postgresql->config_dir) < 0) {
        l->out_of_memory = true;
    } else if (current != NULL) {
        text_replace(&postgresql->config_dir, absolute);
    }
    free(current);
    normalize_directory(postgresql->config_dir);
}

static void derive_defaults(struct loading *l)
{
    struct config *c = l->config;

    normalize_directory(c->postgresql.data_dir);
    default_text(l, &c->raft.bind_addr, c->raft.self_addr);
    if (c->raft.data_dir == NULL && c->scope != NULL && c->name != NULL)
        c->raft.data_dir = checked(l, config_default_raft_dir(c->scope, c->name));
    default_text(l, &c->raft.keyfile, c->raft.certfile); /* one file may hold both */
    default_text(l, &c->restapi.keyfile, c->restapi.certfile);
    default_text(l, &c->ctl.keyfile, c->ctl.certfile);
    default_text(l, &c->ctl.cacert, c->restapi.cafile);
    if (c->ctl.username == NULL) {
        default_text(l, &c->ctl.username, c->restapi.username);
        default_text(l, &c->ctl.password, c->restapi.password);
    }
    default_connect_address(l, "restapi.connect_address", &c->restapi.connect_address, c->restapi.listen);
    l->out_of_memory |= bracket_listen(l) != 0;
    default_connect_address(l, "postgresql.connect_address", &c->postgresql.connect_address, c->postgresql.listen);
    complete_config_dir(l, &c->postgresql);
    if (c->postgresql.rewind.username == NULL)
        copy_role(l, &c->postgresql.rewind, &c->postgresql.superuser);
}

/* The `postgresql` keys that may be dynamic as well, under their newest names. */
static void collect_settings(struct loading *l)
{
    json_t *section = config_value(l, "postgresql"), *settings = json_object(), *methods;
    const struct config_key *key;
    char path[PATH_LEN];

    l->config->postgresql.settings = settings;
    l->out_of_memory |= settings == NULL;
    EACH_PAIR(section, name, value) {
        bool old_name = strcmp(name, "create_replica_method") == 0;

        snprintf(path, sizeof(path), "postgresql.%s", name);
        key = config_key_find(path);
        if (json_is_null(value) || (key != NULL && (key->flags & (KEY_LOCAL | KEY_DYNAMIC)) != 0) ||
            (old_name && json_object_get(section, "create_replica_methods") != NULL))
            continue;
        if (json_object_set_new(settings, old_name ? "create_replica_methods" : name, json_deep_copy(value)) != 0)
            l->out_of_memory = true;
    }
    methods = json_object_get(settings, "create_replica_methods");
    if (json_is_string(methods)) /* one name counts as a list of one */
        l->out_of_memory |= json_object_set_new(settings, "create_replica_methods", json_pack("[O]", methods)) != 0;
}

/* nofailover and failover_priority, nosync and sync_priority: the boolean wins, a contradiction is
 * logged. Returns the boolean in effect. */
static bool settle_priority(struct loading *l, const json_t *tags, const char *boolean, const char *priority,
                            int *level)
{
    const json_t *given = json_object_get(tags, boolean);
    char path[PATH_LEN];
    bool yes;

    if (given == NULL || json_is_null(given))
        return *level <= 0;
    yes = value_is_truthy(given);
    if (json_object_get(tags, priority) != NULL && yes == (*level > 0)) {
        snprintf(path, sizeof(path), "tags.%s", boolean);
        config_remark(l, path, "Conflicting configuration between %s: %s and %s: %d. Defaulting to %s: %s", boolean,
                      yes ? "True" : "False", priority, *level, boolean, yes ? "True" : "False");
    }
    if (yes)
        *level = 0;
    return yes;
}

/* Chooses the tags that other members see. A standard tag that is false is left out, unless its priority is given. */
static void publish_tags(struct loading *l, json_t *tags)
{
    static const char *const quiet[][2] = {{"clonefrom", NULL},
                                           {"nofailover", "failover_priority"},
                                           {"noloadbalance", NULL},
                                           {"nosync", "sync_priority"},
                                           {"nostream", NULL}};
    json_t *published = json_object();

    l->config->tags.published = published;
    l->out_of_memory |= published == NULL;
    EACH_PAIR(tags, name, value) {
        bool shown = !json_is_null(value);

        for (size_t i = 0; i < sizeof(quiet) / sizeof(quiet[0]); i++) {
            if (strcmp(name, quiet[i][0]) == 0 && !value_is_truthy(value))
                shown = shown && quiet[i][1] != NULL && json_object_get(tags, quiet[i][1]) != NULL;
        }
        if (shown && json_object_set_new(published, name, json_deep_copy(value)) != 0)
            l->out_of_memory = true;
    }
}

static void collect_tags(struct loading *l)
{
    json_t *tags = config_value(l, "tags");
    struct config_tags *t = &l->config->tags;

    t->noloadbalance = value_is_truthy(json_object_get(tags, "noloadbalance"));
    t->clonefrom = value_is_truthy(json_object_get(tags, "clonefrom"));
    t->nostream = value_is_truthy(json_object_get(tags, "nostream"));
    t->nofailover = settle_priority(l, tags, "nofailover", "failover_priority", &t->failover_priority);
    t->nosync = settle_priority(l, tags, "nosync", "sync_priority", &t->sync_priority);
    publish_tags(l, tags);
}

int config_derive(struct loading *l)
{
    const json_t *type = config_value(l, "log.type");

    l->config->log.json = json_is_string(type) && strcasecmp(json_string_value(type), "json") == 0;
    collect_settings(l);
    collect_tags(l);
    derive_defaults(l);
    return l->out_of_memory ? ERR_NOMEM : 0;
}
