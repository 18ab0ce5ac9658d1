/* Chooses the address at which the other hosts reach this one, for `init` and `join`, and finds its subnet. A given
 * address or name must belong to a local interface. If the host has several, the operator must choose. */
#include "private.h"

#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"

#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

enum {
    CANDIDATES_MAX = 16,
    IP_LEN = 16,
};

struct ip {
    int family;
    size_t len;
    uint8_t bytes[IP_LEN];
};

static struct ip ip_of(const struct sockaddr *sa)
{
    struct ip ip = {.family = sa != NULL ? sa->sa_family : AF_UNSPEC};

    if (ip.family == AF_INET) {
        ip.len = sizeof(struct in_addr);
        memcpy(ip.bytes, (const char *)sa + offsetof(struct sockaddr_in, sin_addr), ip.len);
    } else if (ip.family == AF_INET6) {
        ip.len = sizeof(struct in6_addr);
        memcpy(ip.bytes, (const char *)sa + offsetof(struct sockaddr_in6, sin6_addr), ip.len);
    }
    return ip;
}

static bool link_local(const struct ip *ip)
{
    if (ip->family == AF_INET)
        return ip->bytes[0] == 169 && ip->bytes[1] == 254;
    return ip->bytes[0] == 0xfe && (ip->bytes[1] & 0xc0) == 0x80;
}

static bool has_address(const struct ifaddrs *entry, const struct ip *wanted)
{
    struct ip own = ip_of(entry->ifa_addr);

    if (own.family != wanted->family)
        return false;
    if (own.family == AF_INET && own.bytes[0] == IN_LOOPBACKNET)
        return wanted->bytes[0] == IN_LOOPBACKNET;
    return memcmp(own.bytes, wanted->bytes, own.len) == 0;
}

static void take_address(struct setup *s, struct ip ip, const struct ifaddrs *entry)
{
    struct ip mask = ip_of(entry->ifa_netmask);
    char network[INET6_ADDRSTRLEN];
    int prefix = 0;

    inet_ntop(ip.family, ip.bytes, s->ip, sizeof(s->ip));
    snprintf(s->address, sizeof(s->address), "%s", s->ip);
    for (size_t i = 0; i < ip.len; i++) {
        ip.bytes[i] &= mask.bytes[i];
        prefix += __builtin_popcount(mask.bytes[i]);
    }
    inet_ntop(ip.family, ip.bytes, network, sizeof(network));
    snprintf(s->subnet, sizeof(s->subnet), "%s/%d", network, prefix);
}

/* Loopback addresses do not count: Debian maps a host's own name to 127.0.1.1, which the other hosts cannot use. */
static int use_name(struct setup *s, const struct ifaddrs *list, const char *name)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found = NULL;
    char reverse[NI_MAXHOST] = "";
    int error = getaddrinfo(name, NULL, &hints, &found);

    s->ip[0] = '\0';
    for (const struct addrinfo *at = found; error == 0 && at != NULL && s->ip[0] == '\0'; at = at->ai_next) {
        struct ip ip = ip_of(at->ai_addr);

        for (const struct ifaddrs *entry = list; entry != NULL; entry = entry->ifa_next) {
            if (has_address(entry, &ip) && (entry->ifa_flags & IFF_LOOPBACK) == 0 && !link_local(&ip))
                take_address(s, ip, entry);
        }
        (void)getnameinfo(at->ai_addr, at->ai_addrlen, reverse, sizeof(reverse), NULL, 0, NI_NAMEREQD);
    }
    if (error == 0)
        freeaddrinfo(found);
    if (s->ip[0] == '\0') {
        return setup_fail(s, SETUP_FAILED,
                          "--address: %s does not resolve to a network address of this host (%s); "
                          "compare `getent ahosts %s` with `ip address`",
                          name, error != 0 ? gai_strerror(error) : "loopback does not count", name);
    }
    if (strcasecmp(reverse, name) != 0) {
        setup_warn(s, "%s does not resolve back to %s, so only rules of pg_hba for its network can admit this member",
                   s->ip, name);
    }
    snprintf(s->address, sizeof(s->address), "%s", name);
    return 0;
}

static int use_given(struct setup *s, const struct ifaddrs *list, const char *text)
{
    struct ip ip = {.family = strchr(text, ':') != NULL ? AF_INET6 : AF_INET};

    if (is_host_name(text))
        return use_name(s, list, text);
    ip.len = ip.family == AF_INET ? sizeof(struct in_addr) : sizeof(struct in6_addr);
    if (inet_pton(ip.family, text, ip.bytes) != 1 || (ip.family == AF_INET6 && link_local(&ip))) {
        return setup_fail(s, SETUP_USAGE,
                          "--address: expected a host name, or an IPv4 or a routable IPv6 address, "
                          "not '%s'",
                          text);
    }
    for (const struct ifaddrs *entry = list; entry != NULL; entry = entry->ifa_next) {
        if (has_address(entry, &ip)) {
            take_address(s, ip, entry);
            return 0;
        }
    }
    return setup_fail(s, SETUP_FAILED, "%s is not an address of this host; `ip address` lists them", text);
}

static unsigned find_candidates(const struct ifaddrs *list, int family, const struct ifaddrs *ret[CANDIDATES_MAX])
{
    unsigned n = 0;

    for (const struct ifaddrs *entry = list; entry != NULL && n < CANDIDATES_MAX; entry = entry->ifa_next) {
        struct ip ip = ip_of(entry->ifa_addr);

        if (ip.family == family && !link_local(&ip) && (entry->ifa_flags & (IFF_RUNNING | IFF_LOOPBACK)) == IFF_RUNNING)
            ret[n++] = entry;
    }
    return n;
}

static int choose_among(struct setup *s, const struct ifaddrs *list, const struct ifaddrs **candidates, unsigned n)
{
    char address[INET6_ADDRSTRLEN], first[INET6_ADDRSTRLEN], answer[CLI_TEXT_LEN];
    buf_auto text = {.max = CANDIDATES_MAX * ADDR_LEN};
    int rv;

    for (unsigned i = 0; i < n; i++) {
        struct ip ip = ip_of(candidates[i]->ifa_addr);

        inet_ntop(ip.family, ip.bytes, address, sizeof(address));
        if (i == 0)
            memcpy(first, address, sizeof(first));
        buf_printf(&text, "%s%s (%s)", i > 0 ? ", " : "", address, candidates[i]->ifa_name);
    }
    if (!s->interactive) {
        return setup_fail(s, SETUP_UNDECIDED, "this host has several addresses: %s. Choose one with --address",
                          buf_cstr(&text));
    }
    setup_say(s, "This host has several addresses: %s.", buf_cstr(&text));
    rv = prompt_text(s->cli, "At which one do the other hosts reach it?", first, answer, sizeof(answer));
    return rv == 0 ? use_given(s, list, answer) : rv;
}

int setup_choose_address(struct setup *s, const char *preferred)
{
    const char *given = cli_text(s->cli, "address") != NULL ? cli_text(s->cli, "address") : preferred;
    const struct ifaddrs *candidates[CANDIDATES_MAX];
    struct ifaddrs *list;
    unsigned n;
    int rv = 0;

    if (getifaddrs(&list) != 0)
        return setup_fail(s, SETUP_FAILED, "cannot list this host's addresses: %s", strerror(errno));
    n = find_candidates(list, AF_INET, candidates);
    if (n == 0)
        n = find_candidates(list, AF_INET6, candidates);
    if (given != NULL) {
        rv = use_given(s, list, given);
    } else if (n == 0) {
        rv = setup_fail(s, SETUP_UNDECIDED,
                        "this host has no network address. To try pgquorum on it alone, use --address 127.0.0.1");
    } else if (n == 1) {
        take_address(s, ip_of(candidates[0]->ifa_addr), candidates[0]);
    } else {
        rv = choose_among(s, list, candidates, n);
    }
    freeifaddrs(list);
    return rv;
}

void setup_endpoint(const struct setup *s, int port, char ret[ADDR_LEN])
{
    snprintf(ret, ADDR_LEN, strchr(s->address, ':') != NULL ? "[%s]:%d" : "%s:%d", s->address, port);
}
