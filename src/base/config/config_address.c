/* Parses and classifies the host:port values of the configuration. */
#include "loading.h"
#include "pgquorum/err.h"

#include <string.h>
#include <strings.h>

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

void config_first_host(const char *address, char host[ADDR_LEN], int *ret_port)
{
    if (address == NULL || config_split_address(address, PEER_PORT, host, ADDR_LEN, ret_port) != 0)
        host[0] = 0;
    host[strcspn(host, ",")] = 0;
}

bool host_is_wildcard(const char *host)
{
    return host[0] == 0 || strcmp(host, "*") == 0 || strcmp(host, "0.0.0.0") == 0 ||
           strcmp(host, "::") == 0;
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
