#include "http/internal.h"

#include <arpa/inet.h>
#include <assert.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/* Who may change something (rest-api.md 1.1). Names in the allowlist and in members' addresses are
 * resolved by the thread pool ahead of the requests: a request never waits for DNS, and an address
 * not known yet is refused. */

enum {
    ACCESS_HOSTS_MAX = 256,
    ACCESS_ADDRESSES_MAX = 16, /* of one name */
    CREDENTIALS_MAX = 512,
    RESOLVED_MS = 10000, /* then a name is looked up again when a request depends on it */
};

/* A name that has to be resolved. Lives until its look-up is back even if it is not wanted any
 * more. */
struct host {
    struct access *access; /* NULL: dropped, free when the look-up is back */
    struct http *http;
    struct host *next;
    char name[ADDR_LEN];
    bool member; /* of a member's api_url, else of the allowlist */
    bool wanted; /* from host_add() until the next hosts_sweep() */
    bool busy;
    uint64_t asked_ms; /* when the newest look-up began */
    uv_getaddrinfo_t lookup;
    uint8_t addresses[ACCESS_ADDRESSES_MAX][16];
    unsigned addresses_nr;
};

struct access {
    struct http *http;
    struct access_net *nets; /* of the allowlist */
    unsigned nets_nr;
    bool listed; /* the allowlist is not empty, whatever of it is usable */
    struct host *hosts;
    unsigned hosts_nr;
};

/* ---- addresses, pure ---- */

static void address_from_ip4(const void *ip4, uint8_t ret[16])
{
    memset(ret, 0, 10);
    memset(ret + 10, 0xff, 2);
    memcpy(ret + 12, ip4, 4);
}

bool access_address(const struct sockaddr *sa, uint8_t ret[16])
{
    if (sa->sa_family == AF_INET)
        address_from_ip4(&((const struct sockaddr_in *)sa)->sin_addr, ret);
    else if (sa->sa_family == AF_INET6)
        memcpy(ret, &((const struct sockaddr_in6 *)sa)->sin6_addr, 16);
    return sa->sa_family == AF_INET || sa->sa_family == AF_INET6;
}

bool access_parse_net(const char *text, struct access_net *ret)
{
    char address[INET6_ADDRSTRLEN + 2];
    size_t len = strcspn(text, "/"), digits = text[len] == '/' ? strspn(text + len + 1, "0123456789") : 0;
    struct access_net net = {0};
    unsigned offset = 0;
    struct in_addr ip4;

    if (len >= sizeof address || (text[len] == '/' && (digits == 0 || digits > 3 || text[len + 1 + digits] != 0)))
        return false;
    snprintf(address, sizeof address, "%.*s", (int)len, text);
    if (inet_pton(AF_INET, address, &ip4) == 1) {
        address_from_ip4(&ip4, net.bytes);
        offset = 96;
    } else if (inet_pton(AF_INET6, address, net.bytes) != 1) {
        return false;
    }
    net.bits = digits == 0 ? 128 : offset + (unsigned)strtoul(text + len + 1, NULL, 10);
    if (net.bits > 128)
        return false;
    *ret = net;
    return true;
}

bool access_in_net(const struct access_net *net, const uint8_t address[16])
{
    unsigned whole = net->bits / 8, rest = net->bits % 8;

    assert(net->bits <= 128);
    if (memcmp(net->bytes, address, whole) != 0)
        return false;
    return rest == 0 || (net->bytes[whole] ^ address[whole]) >> (8 - rest) == 0;
}

bool access_loopback(const uint8_t address[16])
{
    struct access_net ip4, ip6;
    bool parsed = access_parse_net("127.0.0.0/8", &ip4) && access_parse_net("::1", &ip6);

    assert(parsed);
    return access_in_net(&ip4, address) || access_in_net(&ip6, address);
}

/* ---- basic authentication, pure ---- */

/* Returns the length, or -1 if the text is not base64 or is too long. Padding is optional. */
static int base64_decode(const char *text, uint8_t ret[CREDENTIALS_MAX + 2])
{
    uint8_t padded[(CREDENTIALS_MAX + 2) / 3 * 4];
    size_t len = strcspn(text, "="), whole = (len + 3) / 4 * 4;

    if (whole > sizeof padded || text[len + strspn(text + len, "=")] != 0)
        return -1;
    memset(padded, 'A', whole);
    memcpy(padded, text, len);
    /* A shorter result means that OpenSSL has skipped white space. */
    return EVP_DecodeBlock(ret, padded, (int)whole) == (int)(whole / 4 * 3) ? (int)(len * 3 / 4) : -1;
}

bool access_basic(const char *header, const char *username, const char *password)
{
    uint8_t given[CREDENTIALS_MAX + 2] = {0}, wanted[CREDENTIALS_MAX] = {0};
    int given_len, wanted_len;

    wanted_len = snprintf((char *)wanted, sizeof wanted, "%s:%s", username,
                          password != NULL ? password : "");
    if (strncasecmp(header, "Basic ", 6) != 0)
        return false;
    header += 6;
    header += strspn(header, " ");
    given_len = base64_decode(header, given);
    if (given_len < 0 || wanted_len < 0 || wanted_len >= (int)sizeof wanted)
        return false;
    memset(given + given_len, 0, sizeof given - (size_t)given_len);
    return CRYPTO_memcmp(given, wanted, sizeof wanted) == 0 && given_len == wanted_len;
}

/* ---- names ---- */

static void host_resolved_cb(uv_getaddrinfo_t *lookup, int status, struct addrinfo *found)
{
    struct host *host = lookup->data;
    struct http *h = host->http;

    host->busy = false;
    if (host->access != NULL && status == 0) {
        host->addresses_nr = 0;
        for (struct addrinfo *at = found; at != NULL; at = at->ai_next) {
            if (host->addresses_nr < ACCESS_ADDRESSES_MAX &&
                access_address(at->ai_addr, host->addresses[host->addresses_nr]))
                host->addresses_nr++;
        }
    } else if (host->access != NULL) {
        log_warning(h->log, "API: cannot resolve %s: %s", host->name, uv_strerror(status));
    }
    if (host->access == NULL)
        free(host);
    uv_freeaddrinfo(found);
    http_released(h);
}

static void host_resolve(struct host *host)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM};

    if (host->busy)
        return;
    host->asked_ms = http_now(host->http);
    host->lookup.data = host;
    if (uv_getaddrinfo(host->http->loop, &host->lookup, host_resolved_cb, host->name, NULL,
                       &hints) != 0)
        return;
    host->busy = true;
    host->http->open++;
}

static void host_drop(struct access *a, struct host **at)
{
    struct host *host = *at;

    *at = host->next;
    a->hosts_nr--;
    host->access = NULL;
    if (host->busy)
        uv_cancel((uv_req_t *)&host->lookup); /* calls back in any case */
    else
        free(host);
}

static void host_add(struct access *a, const char *name, bool member)
{
    struct host *host;

    for (host = a->hosts; host != NULL; host = host->next) {
        if (host->member == member && strcasecmp(host->name, name) == 0) {
            host->wanted = true;
            return;
        }
    }
    if (a->hosts_nr >= ACCESS_HOSTS_MAX || strlen(name) >= sizeof host->name)
        return;
    host = calloc(1, sizeof *host);
    if (host == NULL)
        return;
    host->access = a;
    host->http = a->http;
    host->member = member;
    host->wanted = true;
    snprintf(host->name, sizeof host->name, "%s", name);
    host->next = a->hosts;
    a->hosts = host;
    a->hosts_nr++;
    host_resolve(host);
}

/* Drops the hosts of this kind that were not added again since the last sweep. */
static void hosts_sweep(struct access *a, bool member)
{
    for (struct host **at = &a->hosts, *host; (host = *at) != NULL;) {
        if (host->member == member && !host->wanted) {
            host_drop(a, at);
        } else {
            host->wanted = false;
            at = &host->next;
        }
    }
}

/* "https://host:port/patroni" -> host. */
static bool url_host(const char *url, char *ret, size_t len)
{
    const char *at = strstr(url, "://");
    char address[URL_LEN];
    int port;

    return at != NULL && snprintf(address, sizeof address, "%.*s", (int)strcspn(at + 3, "/"), at + 3) < URL_LEN &&
           config_split_address(address, 8008, ret, len, &port) == 0;
}

static bool host_has(const struct host *host, const uint8_t address[16])
{
    return ANY_OF(host->addresses, host->addresses_nr, entry, memcmp(*entry, address, 16) == 0);
}

/* ---- configuration ---- */

int access_new(struct http *h, struct access **ret)
{
    struct access *a = calloc(1, sizeof *a);

    if (a == NULL)
        return ERR_NOMEM;
    a->http = h;
    *ret = a;
    return 0;
}

void access_configure(struct access *a)
{
    const struct config_list *list = &a->http->config->restapi.allowlist;
    struct access_net *nets = calloc(list->n + 1, sizeof *nets);

    free(a->nets);
    a->nets = nets;
    a->nets_nr = 0;
    a->listed = list->n > 0;
    for (size_t i = 0; i < list->n && nets != NULL; i++) {
        if (access_parse_net(list->items[i], &nets[a->nets_nr]))
            a->nets_nr++;
        else
            host_add(a, list->items[i], false);
    }
    hosts_sweep(a, false);
    for (struct host *host = a->hosts; host != NULL; host = host->next) {
        if (!host->member)
            host_resolve(host); /* again at each load: addresses change */
    }
    access_members_changed(a);
}

void access_members_changed(struct access *a)
{
    const struct state *s = agent_state(a->http->agent);
    struct access_net net;
    char host[ADDR_LEN];

    if (a->http->config->restapi.allowlist_include_members) {
        for (unsigned i = 0; i < s->members_nr; i++) {
            if (url_host(s->members[i].api_url, host, sizeof host) && !access_parse_net(host, &net))
                host_add(a, host, true);
        }
    }
    hosts_sweep(a, true);
}

void access_close(struct access *a)
{
    while (a->hosts != NULL)
        host_drop(a, &a->hosts);
}

void access_free(struct access *a)
{
    if (a == NULL)
        return;
    assert(a->hosts == NULL);
    free(a->nets);
    free(a);
}

/* ---- the checks, in the order of 1.1 ---- */

/* The next request sees what has changed: members' names follow DNS, names of the allowlist are
 * resolved at load (again only while they could not be). */
static void host_refresh(struct host *host)
{
    if ((host->member || host->addresses_nr == 0) &&
        http_now(host->http) - host->asked_ms >= RESOLVED_MS)
        host_resolve(host);
}

static bool allowlisted(struct access *a, const uint8_t address[16], bool member)
{
    const struct config_restapi *restapi = &a->http->config->restapi;
    const struct state *s = agent_state(a->http->agent);
    struct access_net net;
    char name[ADDR_LEN];

    member = member && restapi->allowlist_include_members;
    if (!a->listed && !member)
        return true;
    if (ANY_OF(a->nets, a->nets_nr, entry, access_in_net(entry, address)))
        return true;
    for (struct host *host = a->hosts; host != NULL; host = host->next) {
        if (host->member && !member)
            continue;
        if (host_has(host, address))
            return true;
        host_refresh(host);
    }
    for (unsigned i = 0; member && i < s->members_nr; i++) {
        if (url_host(s->members[i].api_url, name, sizeof name) && access_parse_net(name, &net) &&
            access_in_net(&net, address))
            return true;
    }
    return false;
}

/* "localhost:8008", "10.0.0.1", "[::1]:8008". */
static bool host_is_address(const char *host)
{
    struct access_net net;
    char name[ADDR_LEN];
    int port;

    return config_split_address(host, 80, name, sizeof name, &port) == 0 &&
           (strcasecmp(name, "localhost") == 0 || access_parse_net(name, &net));
}

/* Browsers add the user's saved credentials to whatever any page asks for, and say which page it was. Where an
 * address alone is trusted, a name may not stand for it: the page's owner decides where his name leads. */
static bool foreign_page(const struct http_request *r)
{
    const struct config_restapi *restapi = &r->http->config->restapi;
    const char *at = r->origin != NULL ? strstr(r->origin, "://") : NULL;

    if (r->origin == NULL)
        return false;
    if (at == NULL || r->host == NULL || strcasecmp(at + 3, r->host) != 0)
        return true;
    return restapi->username == NULL && !(r->tls && restapi->verify_client != 0) && !host_is_address(r->host);
}

/* A forwarded request came over the Raft port. */
static bool lacks_tls(const struct http_request *r)
{
    return r->http->tls != NULL && !r->tls && !r->forwarded;
}

static bool knows_password(const struct config_restapi *restapi, const char *header)
{
    return access_basic(header, restapi->username, restapi->password) ||
           (restapi->accepted_password != NULL && access_basic(header, restapi->username, restapi->accepted_password));
}

bool access_authenticated(const struct http_request *r)
{
    const struct config_restapi *restapi = &r->http->config->restapi;

    if (r->via != HTTP_VIA_NETWORK)
        return true;
    if (restapi->username != NULL)
        return !lacks_tls(r) && r->authorization != NULL && /* let in before a reload asked for it */
               knows_password(restapi, r->authorization);
    return r->tls && restapi->verify_client != 0 && r->peer_certificate;
}

enum access_verdict access_judge(struct access *a, const struct http_request *r, bool member)
{
    const struct config_restapi *restapi = &a->http->config->restapi;
    bool by_certificate = (r->tls || r->forwarded) && restapi->verify_client != 0;
    uint8_t address[16];

    if (r->via != HTTP_VIA_NETWORK)
        return ACCESS_GRANTED;
    if (!access_address(r->peer, address))
        return ACCESS_DENIED;
    if (r->forwarded && access_loopback(address)) /* of the other member's host, so no allowlist means it */
        memset(address, 0, sizeof address);
    if (!allowlisted(a, address, member) || (r->forwarded && restapi->username == NULL))
        return ACCESS_DENIED;
    if (lacks_tls(r)) /* never 401, which would ask a browser for the password */
        return ACCESS_NO_TLS;
    if (foreign_page(r))
        return ACCESS_FOREIGN_PAGE;
    if (by_certificate && !r->peer_certificate)
        return ACCESS_NO_CERTIFICATE;
    if (restapi->username != NULL && r->authorization == NULL)
        return ACCESS_NO_CREDENTIALS;
    if (restapi->username != NULL)
        return knows_password(restapi, r->authorization) ? ACCESS_GRANTED : ACCESS_WRONG_CREDENTIALS;
    if (by_certificate || restapi->allow_unauthenticated || access_loopback(address))
        return ACCESS_GRANTED;
    return ACCESS_UNPROTECTED;
}

bool access_check(struct access *a, struct http_request *r, bool member)
{
    static const char *const refusals[] = {
        [ACCESS_DENIED] = "Access is denied",
        [ACCESS_NO_TLS] = "Access is denied: changes need TLS. Use https:// with the same address and port, and "
                          "trust the cluster's CA (for pgquorum, set ctl.cacert)",
        [ACCESS_FOREIGN_PAGE] = "Access is denied: a page of another site asked for this (Origin is not Host)",
        [ACCESS_NO_CERTIFICATE] = "client certificate required",
        [ACCESS_NO_CREDENTIALS] = "no auth header received",
        [ACCESS_WRONG_CREDENTIALS] = "not authenticated",
        [ACCESS_UNPROTECTED] = "Access is denied: restapi.authentication is not configured, so changes are accepted "
                               "from loopback addresses only, or from the pgquorum command of root or the agent's "
                               "user on a member (restapi.allow_unauthenticated: true lifts this)",
    };
    enum access_verdict verdict = access_judge(a, r, member);
    const char *text = refusals[verdict];

    if (verdict == ACCESS_NO_CREDENTIALS || verdict == ACCESS_WRONG_CREDENTIALS)
        reply_body(r, 401, "text/html", "WWW-Authenticate: Basic realm=\"Patroni\"\r\n", text, strlen(text));
    else if (verdict != ACCESS_GRANTED)
        reply_text(r, 403, text);
    return verdict == ACCESS_GRANTED;
}
