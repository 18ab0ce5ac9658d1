/* Parses and classifies the host:port values of the configuration. */
#include "loading.h"
#include "pgquorum/base/err.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/* One to five digits and nothing else; 0: it is no number. */
static int parse_port(const char *digits)
{
    return strlen(digits) <= 5 && digits[strspn(digits, "0123456789")] == 0 ? (int)strtol(digits, NULL, 10) : 0;
}

static bool may_be_in_host(char c)
{
    return (unsigned char)c > ' ' && strchr("/@[]\"'\\\x7f", c) == NULL;
}

static int split_one(const char *address, int default_port, char *ret_host, size_t host_len, int *ret_port)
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

/* "a, [b], c:port" gives the hosts "a,b,c". Only the last item has a port. */
static bool split_list(const char *list, int default_port, char ret_hosts[ADDR_LEN], int *ret_port)
{
    size_t at = 0;
    bool last = false;

    while (!last) {
        size_t len = strcspn(list, ","), blanks = strspn(list, " \t");
        char item[ADDR_LEN];

        snprintf(item, sizeof(item), "%.*s", (int)(len - blanks), list + blanks);
        for (char *end = item + strlen(item); end > item && (end[-1] == ' ' || end[-1] == '\t'); end--)
            end[-1] = 0;
        list += len;
        last = *list == 0;
        if (split_one(item, last ? default_port : 1, ret_hosts + at, ADDR_LEN - at, ret_port) != 0 ||
            (!last && *ret_port != 1))
            return false;
        at += strlen(ret_hosts + at);
        if (!last) {
            ret_hosts[at++] = ',';
            list++;
        }
    }
    return true;
}

int config_split_address(const char *address, int default_port, char *ret_host, size_t host_len, int *ret_port)
{
    char hosts[ADDR_LEN];
    int port;

    if (strchr(address, ',') == NULL || strlen(address) >= ADDR_LEN ||
        !split_list(address, default_port, hosts, &port) || strlen(hosts) >= host_len)
        return split_one(address, default_port, ret_host, host_len, ret_port);
    memcpy(ret_host, hosts, strlen(hosts) + 1);
    *ret_port = port;
    return 0;
}

void config_first_host(const char *address, char host[ADDR_LEN], int *ret_port)
{
    if (address == NULL || config_split_address(address, PEER_PORT, host, ADDR_LEN, ret_port) != 0)
        host[0] = 0;
    host[strcspn(host, ",")] = 0;
}

bool host_is_wildcard(const char *host)
{
    return host[0] == 0 || strcmp(host, "*") == 0 || strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0;
}

bool host_is_loopback(const char *host)
{
    return strcasecmp(host, "localhost") == 0 || strcmp(host, "::1") == 0 ||
           (strncmp(host, "127.", 4) == 0 && strspn(host, "0123456789.") == strlen(host));
}

bool address_is_loopback(const char *address)
{
    char host[ADDR_LEN];
    int port;

    config_first_host(address, host, &port);
    return host_is_loopback(host);
}
