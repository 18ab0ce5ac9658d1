#include "cli/internal.h"
#include "foreign.h"
#include "old_release.h"
#include "request.h"

#include "os/clock.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_value.h"

#include <string.h>
#include <strings.h>
#include <sys/param.h>

/* Finding nodes (decisions.md "Finding and using nodes from the CLI"): everybody whose address is
 * known is asked at once for /cluster and /state. An answer of a node that sees a quorum wins at
 * once; without one, the youngest answer counts, after those members were asked too that only an
 * answer named.
 *
 * Only answers of one cluster count: this host's, as its agent or else its Raft directory knows it. If the user names
 * the nodes, or this is no member, it is the cluster to which most of the addresses belong. */

enum { NODES_MAX = 2 * MEMBERS_MAX };

struct node {
    char base[URL_LEN];
    char cluster_url[URL_LEN + 16], state_url[URL_LEN + 16];
    bool asked;
    bool unverified;        /* its answers only tell that it is of another cluster */
    struct cluster_ids ids; /* valid once its document is */
};

struct search {
    const struct cli *cli;
    const char *scope;       /* that is looked for; NULL: any */
    bool for_host;           /* for this host's cluster, and `ours` has not been read yet */
    bool has_local;          /* node 0 is this host's agent */
    struct cluster_ids ours; /* all unknown until the cluster is chosen */
    struct node nodes[NODES_MAX];
    size_t nodes_nr;
    struct http_call calls[2 * NODES_MAX]; /* of node i: 2 * i /cluster, 2 * i + 1 /state */
    struct api_cluster documents[NODES_MAX]; /* present once they are decoded */
};

/* ---- whom to ask ---- */

static const char *base_make(const char *scheme, const char *host, int port, char ret[URL_LEN])
{
    snprintf(ret, URL_LEN, strchr(host, ':') != NULL ? "%s://[%s]:%d" : "%s://%s:%d", scheme, host, port);
    return ret;
}

static void node_add(struct search *s, const char *base)
{
    struct node *node = &s->nodes[s->nodes_nr];

    if (s->nodes_nr == NODES_MAX || ANY_OF(s->nodes, s->nodes_nr, known, strcasecmp(known->base, base) == 0))
        return;
    snprintf(node->base, sizeof(node->base), "%s", base);
    snprintf(node->cluster_url, sizeof(node->cluster_url), "%s/cluster", base);
    snprintf(node->state_url, sizeof(node->state_url), "%s/state", base);
    s->nodes_nr++;
}

static const char *own_scheme(const struct cli *cli)
{
    return cli->config->restapi.certfile != NULL ? "https" : "http";
}

static const char *own_host(const char *host)
{
    static const char *const any[] = {"", "*", "0.0.0.0", "::", NULL};

    return text_listed(any, host) ? "127.0.0.1" : host;
}

/* "[scheme://]host[:port][/...]" */
static int given_add(const struct cli *cli, struct search *s, const char *text, size_t len)
{
    char address[ADDR_LEN], host[ADDR_LEN], base[URL_LEN];
    const char *scheme = own_scheme(cli), *at;
    int port;

    if (len >= sizeof(address))
        return cli_error(cli, "%.*s: too long for an address", (int)len, text);
    memcpy(address, text, len);
    address[len] = '\0';
    at = strstr(address, "://");
    if (at != NULL && !starts_with(address, "https://") && !starts_with(address, "http://"))
        return cli_error(cli, "Unknown dcs scheme: %.*s", (int)(at - address), address);
    if (at != NULL)
        scheme = starts_with(address, "https") ? "https" : "http";
    at = at != NULL ? at + strlen("://") : address;
    address[(at - address) + (ptrdiff_t)strcspn(at, "/")] = '\0';
    if (config_split_address(at, CLI_PORT, host, sizeof(host), &port) != 0)
        return cli_error(cli, "%s: not an address; expected host[:port]", at);
    node_add(s, base_make(scheme, own_host(host), port, base));
    return 0;
}

static int nodes_given(const struct cli *cli, struct search *s, const char *list)
{
    int rv = 0;

    for (; rv == 0 && *(list += strspn(list, ",")) != '\0'; list += strcspn(list, ","))
        rv = given_add(cli, s, list, strcspn(list, ","));
    return rv;
}

static bool own_address(const struct cli *cli, char ret_host[ADDR_LEN], int *ret_port)
{
    const struct config *config = cli->config;
    const char *own = config->restapi.connect_address != NULL ? config->restapi.connect_address
                                                              : config->restapi.listen;

    return own != NULL && config_split_address(own, CLI_PORT, ret_host, ADDR_LEN, ret_port) == 0;
}

bool cluster_own_base(const struct cli *cli, char ret[URL_LEN])
{
    char host[ADDR_LEN];
    int port;

    return own_address(cli, host, &port) && base_make(own_scheme(cli), own_host(host), port, ret) != NULL;
}

static void nodes_configured(const struct cli *cli, struct search *s)
{
    const struct config *config = cli->config;
    int port = CLI_PORT, raft_port;
    char host[ADDR_LEN], base[URL_LEN];

    s->for_host = true;
    s->has_local = own_address(cli, host, &port);
    if (s->has_local)
        node_add(s, base_make(own_scheme(cli), own_host(host), port, base));
    else
        port = CLI_PORT;
    for (size_t i = 0; i < config->raft.partner_addrs.n; i++)
        if (config_split_address(config->raft.partner_addrs.items[i], CLI_PORT, host, sizeof(host),
                                 &raft_port) == 0)
            node_add(s, base_make(own_scheme(cli), host, port, base));
}

static int nodes_first(const struct cli *cli, struct search *s)
{
    const char *given = cli->nodes != NULL ? cli->nodes : cli_environ(cli, "DCS_URL");
    int rv = 0;

    s->for_host = cli->nodes_are_own;
    if (given != NULL && given[0] != '\0')
        rv = nodes_given(cli, s, given);
    else
        nodes_configured(cli, s);
    if (rv == 0 && s->nodes_nr == 0)
        rv = cli_error(cli, "no node is known: name some with -d host:port,... or a configuration "
                            "file with -c");
    return rv;
}

unsigned cluster_addresses(const struct cli *cli, char (*ret)[URL_LEN], unsigned max)
{
    struct search s = {0};
    unsigned n = 0;

    for (bool known = nodes_first(cli, &s) == 0; known && n < max && n < s.nodes_nr; n++)
        memcpy(ret[n], s.nodes[n].base, URL_LEN);
    return n;
}

/* ---- asking ---- */

static bool has_state(const struct search *s, size_t i)
{
    return s->calls[2 * i + 1].err == 0 && s->calls[2 * i + 1].status == 200;
}

/* The node's document, once both of its answers are there. */
static const struct api_cluster *node_document(struct search *s, size_t i)
{
    struct http_call *cluster = &s->calls[2 * i];
    struct api_cluster document;
    json_auto_t *state = NULL;

    if (s->documents[i].present)
        return &s->documents[i];
    if (!s->nodes[i].asked || !cluster->done || cluster->err != 0 || cluster->status != 200 ||
        !s->calls[2 * i + 1].done)
        return NULL;
    document = api_cluster_take(json_loads(buf_cstr(&cluster->answer), 0, NULL));
    if (document.members == NULL) {
        json_document_close(&document);
        return NULL;
    }
    state = has_state(s, i) ? json_loads(buf_cstr(&s->calls[2 * i + 1].answer), 0, NULL) : NULL;
    s->nodes[i].ids = cluster_ids_of_answers(&document, state);
    s->documents[i] = document;
    return &s->documents[i];
}

static bool document_quorum(const struct api_cluster *document)
{
    return !document->quorum.known || document->quorum.value;
}

/* ---- which cluster ---- */

static bool in_scope(struct search *s, size_t i)
{
    const char *scope = s->nodes[i].ids.scope;

    return node_document(s, i) != NULL && (s->scope == NULL || scope[0] == '\0' || strcmp(scope, s->scope) == 0);
}

/* Call it once the local agent has answered or failed. */
static void choose_by_host(struct search *s)
{
    if (!s->for_host)
        return;
    s->for_host = false;
    if (s->has_local && in_scope(s, 0) && cluster_ids_known(&s->nodes[0].ids))
        s->ours = s->nodes[0].ids;
    else
        s->ours = cluster_ids_of_host(s->cli);
}

/* How many of the addresses answer for the cluster of node i, or are those of its members. */
static size_t addresses_of_cluster(struct search *s, size_t i)
{
    const struct api_cluster *document = &s->documents[i];
    char base[URL_LEN];
    size_t n = 0;

    for (size_t k = 0; k < s->nodes_nr; k++) {
        bool belongs = in_scope(s, k) && cluster_ids_compare(&s->nodes[i].ids, &s->nodes[k].ids) == CLUSTER_SAME;

        for (size_t m = 0; !belongs && m < document->members_nr; m++)
            belongs = member_base(&document->members[m], base) && strcasecmp(base, s->nodes[k].base) == 0;
        n += belongs;
    }
    return n;
}

/* Sets s->ours, unless no node knows its cluster yet. 0 or the exit code. */
static int choose_cluster(struct search *s)
{
    size_t best = 0, most = 0, rival = s->nodes_nr;

    choose_by_host(s);
    if (cluster_ids_known(&s->ours))
        return 0;
    for (size_t i = 0; i < s->nodes_nr; i++) {
        size_t n = in_scope(s, i) && cluster_ids_known(&s->nodes[i].ids) ? addresses_of_cluster(s, i) : 0;

        if (n > most) {
            best = i;
            most = n;
            rival = s->nodes_nr;
        } else if (n > 0 && n == most && cluster_ids_compare(&s->nodes[best].ids, &s->nodes[i].ids) == CLUSTER_OTHER) {
            rival = i;
        }
    }
    if (rival < s->nodes_nr)
        return cli_error(s->cli, "%s and %s belong to different clusters; name the nodes of only one with -d",
                         s->nodes[best].base, s->nodes[rival].base);
    if (most > 0)
        s->ours = s->nodes[best].ids;
    return 0;
}

static enum cluster_match node_match(struct search *s, size_t i)
{
    return in_scope(s, i) ? cluster_ids_compare(&s->ours, &s->nodes[i].ids) : CLUSTER_OTHER;
}

/* ---- which answer ---- */

static bool node_suffices(struct search *s, size_t i)
{
    if (!in_scope(s, i) || !document_quorum(&s->documents[i]) || !has_state(s, i))
        return false;
    if (cluster_ids_known(&s->ours))
        return node_match(s, i) == CLUSTER_SAME;
    /* A node with fewer members than there are addresses may be the one that does not belong. */
    return s->documents[i].members_nr >= s->nodes_nr;
}

static bool enough_cb(void *ctx, struct http_call *call)
{
    struct search *s = ctx;

    (void)call;
    if (s->has_local && !(s->calls[0].done && s->calls[1].done))
        return false;
    choose_by_host(s);
    for (size_t i = 0; i < s->nodes_nr; i++) {
        if (node_suffices(s, i))
            return true;
    }
    return false;
}

/* Ask those that were not asked yet. */
static void search_ask(const struct cli *cli, struct search *s, unsigned timeout_ms)
{
    size_t first = 0;

    while (first < s->nodes_nr && s->nodes[first].asked)
        first++;
    for (size_t i = first; i < s->nodes_nr; i++) {
        s->nodes[i].asked = true;
        s->calls[2 * i].url = s->nodes[i].cluster_url;
        s->calls[2 * i + 1].url = s->nodes[i].state_url;
    }
    request_run(cli, &s->calls[2 * first], 2 * (s->nodes_nr - first), timeout_ms, enough_cb, s);
    for (size_t i = first; i < s->nodes_nr; i++)
        s->nodes[i].unverified = foreign_identify(cli, &s->calls[2 * i], timeout_ms);
}

/* Forgets the answers, but not the addresses. */
static void search_close(struct search *s)
{
    for (size_t i = 0; i < s->nodes_nr; i++) {
        json_document_close(&s->documents[i]);
        s->documents[i] = (struct api_cluster){0};
        s->nodes[i].asked = false;
    }
    for (size_t i = 0; i < 2 * s->nodes_nr; i++) {
        http_call_close(&s->calls[i]);
        s->calls[i] = (struct http_call){0};
    }
}

/* Nobody has answered in time: on a machine that is that busy an operator needs an answer all the more. */
static void search_patiently(const struct cli *cli, struct search *s)
{
    bool slow = false;

    for (size_t i = 0; i < s->nodes_nr; i++)
        slow = slow || s->calls[2 * i].err == ERR_TIMEOUT;
    if (!slow)
        return;
    fprintf(cli->io.err, "No node has answered within %d ms: asking again, for at most %d s\n", CLI_FIND_MS,
            CLI_PATIENT_MS / 1000);
    fflush(cli->io.err);
    search_close(s);
    search_ask(cli, s, CLI_PATIENT_MS);
}

/* A node whose Raft directory is new answers as well, and knows of nobody. */
static bool document_blank(const struct api_cluster *document)
{
    return document->members_nr == 0;
}

/* The first complete answer with a quorum cancels the other calls, and some of those nodes had answered /cluster only. */
static bool node_better(struct search *s, size_t one, size_t other)
{
    const struct api_cluster *a = &s->documents[one], *b = &s->documents[other];

    if ((node_match(s, one) == CLUSTER_OTHER) != (node_match(s, other) == CLUSTER_OTHER))
        return node_match(s, other) == CLUSTER_OTHER;
    if (document_quorum(a) != document_quorum(b))
        return document_quorum(a);
    if (document_quorum(a) && has_state(s, one) != has_state(s, other))
        return has_state(s, one);
    if (document_quorum(a) && s->has_local && other == 0 && !document_blank(b))
        return false;
    if (document_blank(a) != document_blank(b))
        return document_blank(b);
    return MAX(a->age_ms.value, 0) < MAX(b->age_ms.value, 0);
}

/* Index of the best answer, nodes_nr when there is none. */
static size_t search_best(struct search *s)
{
    size_t best = s->nodes_nr;

    for (size_t i = 0; i < s->nodes_nr; i++) {
        if (node_document(s, i) != NULL && (best == s->nodes_nr || node_better(s, i, best)))
            best = i;
    }
    return best;
}

/* Members that an answer names: nodes on one host have different REST ports. */
static void nodes_named(struct search *s, const struct api_cluster *document)
{
    char base[URL_LEN];

    EACH_OF(document->members, document->members_nr, member) {
        if (member_base(member, base))
            node_add(s, base);
    }
}

static int search_failed(const struct cli *cli, const struct search *s, const char *name)
{
    cli_error(cli, "no node%s%s answers", name != NULL ? " of cluster " : "",
              name != NULL ? name : "");
    for (size_t i = 0; i < s->nodes_nr; i++) {
        const struct http_call *call = &s->calls[2 * i];

        if (s->documents[i].present)
            fprintf(cli->io.err, "  %s: another cluster answers there\n", s->nodes[i].base);
        else if (call->err == 0)
            fprintf(cli->io.err, "  %s: status %d to /cluster\n", s->nodes[i].base, call->status);
        else
            fprintf(cli->io.err, "  %s: %s\n", s->nodes[i].base, call->errmsg);
    }
    if (s->has_local)
        fputs("If this host's agent is down, see `pgquorum logs`. If there are other members, ask one with -d HOST\n", cli->io.err);
    return 1;
}

static void cluster_take(const struct cli *cli, struct search *s, size_t best, const char *name, struct cluster *ret)
{
    const char *scope = s->documents[best].scope;

    memset(ret, 0, sizeof(*ret));
    snprintf(ret->name, sizeof(ret->name), "%s", name != NULL ? name : scope);
    if (scope[0] != '\0' && strcmp(scope, ret->name) != 0) { /* nothing is known of that one */
        cli_warn(cli, "the nodes that answer belong to cluster %s, not %s", scope, ret->name);
        ret->api = api_cluster_take(json_pack("{s:[]}", "members"));
        ret->state = json_object();
        ret->quorum = true;
    } else {
        snprintf(ret->base, sizeof(ret->base), "%s", s->nodes[best].base);
        ret->quorum = document_quorum(&s->documents[best]);
        ret->api = api_cluster_take(json_loads(buf_cstr(&s->calls[2 * best].answer), 0, NULL)); /* it may have been asked again */
        if (has_state(s, best))
            ret->state = json_loads(buf_cstr(&s->calls[2 * best + 1].answer), 0, NULL);
    }
}

json_t *with_config_in_use(json_t *state)
{
    json_t *in_use = json_object_get(state, "config_in_use");

    if (in_use != NULL)
        json_object_set(state, "config", in_use);
    return state;
}

/* Subcommands decide by /state, so a missing answer must not pass for an empty state. */
static int cluster_need_state(const struct cli *cli, struct cluster *c)
{
    if (c->state == NULL)
        c->state = cli_get_json(cli, c->base, "/state");
    if (json_is_object(with_config_in_use(c->state)))
        return 0;
    return cli_error(cli, "%s answers /cluster but not /state: try again, or name another node with -d", c->base);
}

/* Returns 0, or prints why the agent's release is refused and returns 1. `c` is NULL to judge only that agent. */
static int agent_need_release(const struct cli *cli, const char *base, const struct cluster *c)
{
    call_auto call = {0};
    document_auto struct api_status status = cli_get_status(cli, base, CLI_PATIENT_MS, &call);
    char errmsg[ERRMSG_LEN];
    bool refused;

    refused = c != NULL ? cluster_release_refused(c, &status, errmsg) : status_release_refused(&status, errmsg);
    return refused ? cli_error(cli, "%s", errmsg) : 0;
}

int own_agent_need_release(const struct cli *cli)
{
    char base[URL_LEN];

    return cluster_own_base(cli, base) ? agent_need_release(cli, base, NULL) : 0;
}

/* Reports the answers of another cluster, and keeps later requests away from it. */
static int search_note_foreign(struct cli *cli, struct search *s, size_t best)
{
    if (!foreign_begin(cli, cluster_ids_known(&s->ours) ? &s->ours : &s->nodes[best].ids))
        return cli_error(cli, "out of memory");
    for (size_t i = 0; i < s->nodes_nr; i++) {
        if (s->documents[i].present && (has_state(s, i) || i == best))
            foreign_judge(cli, s->nodes[i].base, &s->nodes[i].ids);
    }
    foreign_probe_members(cli, &s->documents[best]);
    return 0;
}

/* `switchover node3`: the argument names the cluster, but the user has meant a member. */
static int refuse_member_name(const struct cli *cli, const char *name, const char *scope)
{
    EACH_OPTION(cli->verb->options, o) {
        if (same_text(o->name, "candidate") || same_text(o->name, "member"))
            return cli_usage_error(cli, "%s is a member, not a cluster. Did you mean `%s %s --%s %s`?", name,
                                   cli->program, cli->verb->name, o->name, name);
    }
    return cli_usage_error(cli, "%s is a member, but this argument names the whole cluster, %s, and can be left out",
                           name, scope);
}

static int search_finish(struct cli *cli, struct search *s, const char *name, struct cluster *ret)
{
    size_t best = search_best(s);
    int rv = 0;

    if (best == s->nodes_nr || s->nodes[best].unverified)
        return search_failed(cli, s, name);
    if (name != NULL && !in_scope(s, best) &&
        members_named(&s->documents[best], name) != NULL)
        return refuse_member_name(cli, name, s->documents[best].scope);
    /* cluster_take reports a cluster with another name than the one asked for. */
    if (name == NULL || in_scope(s, best))
        rv = cluster_ids_compare(&s->ours, &s->nodes[best].ids) == CLUSTER_OTHER ? search_failed(cli, s, name)
                                                                                 : search_note_foreign(cli, s, best);
    if (rv != 0)
        return rv;
    cluster_take(cli, s, best, name, ret);
    rv = cluster_need_state(cli, ret);
    if (rv == 0 && release_check_is_due(cli, ret))
        rv = agent_need_release(cli, ret->base, ret);
    if (rv != 0)
        cluster_close(ret);
    return rv;
}

static int cluster_search(struct cli *cli, const char *name, struct cluster *ret)
{
    __attribute__((cleanup(search_close))) struct search search = {.cli = cli};
    struct search *s = &search;
    uint64_t end_ms = monotonic_ms() + CLI_TOTAL_MS, now_ms;
    size_t best;
    int rv = nodes_first(cli, s);

    if (rv != 0)
        return rv;
    s->scope = name == NULL && s->for_host ? cli->config->scope : name;
    s->for_host = s->for_host && s->scope != NULL && same_text(s->scope, cli->config->scope);
    search_ask(cli, s, CLI_FIND_MS);
    choose_by_host(s);
    best = search_best(s);
    if (best == s->nodes_nr || node_match(s, best) == CLUSTER_OTHER)
        search_patiently(cli, s);
    if ((rv = choose_cluster(s)) != 0)
        return rv;
    best = search_best(s);
    if (best < s->nodes_nr && node_match(s, best) != CLUSTER_OTHER && !document_quorum(&s->documents[best])) {
        nodes_named(s, &s->documents[best]);
        now_ms = monotonic_ms();
        search_ask(cli, s, now_ms < end_ms ? (unsigned)(end_ms - now_ms) : 1);
    }
    return search_finish(cli, s, name, ret);
}

int cluster_find(struct cli *cli, const char *name, struct cluster *ret)
{
    int rv = cli_open(cli);

    return rv != 0 ? rv : cluster_search(cli, name != NULL ? name : cli->config->scope, ret);
}

int cluster_find_any(struct cli *cli, struct cluster *ret)
{
    int rv = cli_open(cli);

    return rv != 0 ? rv : cluster_search(cli, NULL, ret);
}

void cluster_close(struct cluster *c)
{
    json_document_close(&c->api);
    json_decref(c->state);
    memset(c, 0, sizeof(*c));
}

#define NO_QUORUM "no quorum: this is the last state known to %s"

void cluster_say_quorum(const struct cli *cli, const struct cluster *c)
{
    if (c->quorum)
        return;
    fprintf(cli->io.err, NO_QUORUM "\n", c->base);
    result_warn(cli, NO_QUORUM, c->base);
}

int cluster_need_quorum(const struct cli *cli, const struct cluster *c)
{
    return c->quorum ? 0
                     : cli_error(cli, "no quorum: %s reaches no majority of the voters, so nothing can be changed; "
                                      "`list` shows the missing members", c->base);
}

/* ---- what the answers say ---- */

const struct api_member *cluster_member(const struct cluster *c, const char *name)
{
    return members_named(&c->api, name);
}

const struct api_member *cluster_leader(const struct cluster *c)
{
    return members_leader(&c->api);
}

const char *cluster_unreachable_site(const struct cluster *c)
{
    EACH_OF(c->api.sites, c->api.sites_nr, site) {
        if (!site->reachable)
            return site->name;
    }
    return NULL;
}

bool cluster_paused(const struct cluster *c)
{
    return c->api.pause;
}

int64_t cluster_setting(const struct cluster *c, const char *key)
{
    return dynconf_number(json_object_get(c->state, "config"), key);
}

/* ---- requests ---- */

bool cli_call(const struct cli *cli, const char *base, const char *method, const char *path,
              const char *body, unsigned timeout_ms, struct http_call *ret)
{
    char url[URL_LEN + CLI_TEXT_LEN];

    if (base[0] == '\0') { /* who answered serves another cluster: not for him */
        ret->err = ERR_NOTFOUND;
        snprintf(ret->errmsg, sizeof(ret->errmsg), "none of its nodes is known");
        return false;
    }
    if (!foreign_allows(cli, base, timeout_ms, ret))
        return false;
    snprintf(url, sizeof(url), "%s%s", base, path);
    ret->url = url;
    ret->method = method;
    ret->body = body;
    if (strcmp(method, "GET") == 0)
        request_run(cli, ret, 1, timeout_ms, NULL, NULL);
    else
        request_change(cli, base, ret, timeout_ms);
    ret->url = NULL;
    return ret->err == 0;
}

bool cluster_read(const struct cli *cli, const struct cluster *c, const char *path, struct http_call *ret)
{
    char consistent[CLI_TEXT_LEN];

    snprintf(consistent, sizeof(consistent), "%s%cconsistent=true", path, strchr(path, '?') != NULL ? '&' : '?');
    if (c->quorum && cli_call(cli, c->base, "GET", consistent, NULL, CLI_PATIENT_MS, ret) && ret->status != 503)
        return true;
    if (c->quorum && c->base[0] != '\0') {
        fprintf(cli->io.err, "no majority has answered in time; this is the local state of %s\n", c->base);
        http_call_close(ret);
    }
    return cli_call(cli, c->base, "GET", path, NULL, CLI_CALL_MS, ret);
}

/* One node; true when it need not be tried elsewhere. */
static bool call_try(const struct cli *cli, const char *base, const char *method, const char *path,
                     const char *body, unsigned timeout_ms, struct http_call *ret)
{
    http_call_close(ret);
    return cli_call(cli, base, method, path, body, timeout_ms, ret) || ret->sent;
}

static bool call_any(const struct cli *cli, const struct cluster *c, const struct api_member *first, const char *method,
                     const char *path, const char *body, unsigned timeout_ms, struct http_call *ret)
{
    char base[URL_LEN];

    buf_init(&ret->answer, 0);
    if (first != NULL && first->state == API_UNREACHABLE)
        first = NULL; /* the others know that it is silent: its turn comes last */
    if (first != NULL && member_base(first, base) &&
        call_try(cli, base, method, path, body, timeout_ms, ret))
        return ret->err == 0;
    if (call_try(cli, c->base, method, path, body, timeout_ms, ret))
        return ret->err == 0;
    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (member != first && member_base(member, base) && strcmp(base, c->base) != 0 &&
            call_try(cli, base, method, path, body, timeout_ms, ret))
            return ret->err == 0;
    }
    return false;
}

bool cluster_call(const struct cli *cli, const struct cluster *c, const struct api_member *first,
                  const char *method, const char *path, const char *body, unsigned timeout_ms,
                  struct http_call *ret)
{
    const struct api_member *own = cli->config->name != NULL ? cluster_member(c, cli->config->name) : NULL;
    struct http_call again = {.if_match = ret->if_match};
    bool answered = call_any(cli, c, first, method, path, body, timeout_ms, ret);
    char base[URL_LEN];

    /* Any member takes these requests. The local agent may be unable to forward to the one that refused. */
    if (!answered || !request_refused(ret) || own == NULL || own == first || !member_base(own, base))
        return answered;
    if (!call_try(cli, base, method, path, body, timeout_ms, &again) || request_refused(&again)) {
        http_call_close(&again);
        return true;
    }
    http_call_close(ret);
    *ret = again;
    return ret->err == 0;
}

json_t *cli_get_json(const struct cli *cli, const char *base, const char *path)
{
    call_auto call = {0};
    bool good = cli_call(cli, base, "GET", path, NULL, CLI_CALL_MS, &call) && call.status == 200;

    return good ? json_loads(buf_cstr(&call.answer), 0, NULL) : NULL;
}

json_t *member_get_json(const struct cli *cli, const struct api_member *member, const char *path)
{
    char base[URL_LEN];

    return member_base(member, base) ? cli_get_json(cli, base, path) : NULL;
}

struct api_status cli_get_status(const struct cli *cli, const char *base, unsigned timeout_ms, struct http_call *call)
{
    bool answered = cli_call(cli, base, "GET", "/patroni", NULL, timeout_ms, call);

    return api_status_take(answered ? json_from_text(buf_cstr(&call->answer)) : NULL);
}
