#include "pgquorum/base/vip_address.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define EXPECTED "an IP address with the prefix length of its subnet, such as 10.0.0.100/24 or 2001:db8::100/64"

static bool ipv4_usable(const struct vip_address *address)
{
    uint32_t number, host_mask = address->prefix < 32 ? UINT32_MAX >> address->prefix : 0;
    uint8_t first = address->bytes[0];

    memcpy(&number, address->bytes, sizeof(number));
    number = ntohl(number) & host_mask;
    if (address->prefix < 31 && (number == 0 || number == host_mask))
        return false;
    return first != 0 && first != IN_LOOPBACKNET && first < 224;
}

static bool ipv6_usable(const struct vip_address *address)
{
    struct in6_addr ip;

    memcpy(&ip, address->bytes, sizeof(ip));
    return !IN6_IS_ADDR_UNSPECIFIED(&ip) && !IN6_IS_ADDR_LOOPBACK(&ip) && !IN6_IS_ADDR_MULTICAST(&ip) &&
           !IN6_IS_ADDR_LINKLOCAL(&ip) && !IN6_IS_ADDR_V4MAPPED(&ip);
}

const char *vip_address_parse(const char *text, struct vip_address *ret)
{
    struct vip_address address = {0};
    char host[INET6_ADDRSTRLEN] = "";
    size_t len = strcspn(text, "/"), digits;

    if (text[len] != '/' || len >= sizeof(host))
        return EXPECTED;
    memcpy(host, text, len);
    text += len + 1;
    digits = strspn(text, "0123456789");
    address.family = strchr(host, ':') != NULL ? AF_INET6 : AF_INET;
    if (digits == 0 || digits > 3 || text[digits] != 0 || inet_pton((int)address.family, host, address.bytes) != 1)
        return EXPECTED;
    address.prefix = (uint32_t)strtoul(text, NULL, 10);
    if (address.prefix == 0 || address.prefix > 8 * vip_address_size(&address))
        return "a prefix length of 1 to 32 for IPv4, or 1 to 128 for IPv6";
    if (address.family == AF_INET && !ipv4_usable(&address))
        return "the address of a host, not a network, broadcast, loopback or multicast address";
    if (address.family == AF_INET6 && !ipv6_usable(&address))
        return "a global or unique local unicast address";
    *ret = address;
    return NULL;
}

bool vip_interface_valid(const char *name)
{
    for (const char *at = name; *at != 0; at++) {
        if ((unsigned char)*at <= ' ' || *at == '/' || *at == ':')
            return false;
    }
    return name[0] != 0 && strlen(name) < VIP_INTERFACE_LEN;
}

const char *vip_address_text(const struct vip_address *address, char ret[VIP_TEXT_LEN])
{
    if (inet_ntop((int)address->family, address->bytes, ret, VIP_TEXT_LEN) == NULL)
        ret[0] = 0;
    return ret;
}

const char *vip_address_with_prefix(const struct vip_address *address, char ret[VIP_TEXT_LEN])
{
    size_t len = strlen(vip_address_text(address, ret));

    if (len > 0)
        snprintf(ret + len, VIP_TEXT_LEN - len, "/%u", (unsigned)address->prefix);
    return ret;
}

size_t vip_address_size(const struct vip_address *address)
{
    return address->family == AF_INET ? sizeof(struct in_addr) : sizeof(struct in6_addr);
}

bool vip_address_matches(const struct vip_address *address, const uint8_t *bytes, unsigned bits)
{
    unsigned whole = bits / 8, rest = bits % 8;

    if (memcmp(address->bytes, bytes, whole) != 0)
        return false;
    return rest == 0 || (address->bytes[whole] ^ bytes[whole]) >> (8 - rest) == 0;
}
