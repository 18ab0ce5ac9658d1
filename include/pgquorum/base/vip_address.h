#ifndef PGQUORUM_VIP_ADDRESS_H
#define PGQUORUM_VIP_ADDRESS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* The value of the `vip` section. It is part of the page shared with the guard, so its layout is fixed. */

enum {
    VIP_TEXT_LEN = 64,      /* an address with its prefix length */
    VIP_INTERFACE_LEN = 16, /* IFNAMSIZ */
};

struct vip_address {
    uint32_t family; /* AF_INET or AF_INET6; 0: there is no address */
    uint32_t prefix;
    uint8_t bytes[16];                 /* network byte order; unused ones are zero */
    char interface[VIP_INTERFACE_LEN]; /* "": the one that has an address in this subnet */
};

/* Parse "10.0.0.100/24" or "2001:db8::100/64". Returns NULL, or what was expected instead. */
const char *vip_address_parse(const char *text, struct vip_address *ret);
bool vip_interface_valid(const char *name);
/* Without the prefix length; "" if there is no address. */
const char *vip_address_text(const struct vip_address *address, char ret[VIP_TEXT_LEN]);
const char *vip_address_with_prefix(const struct vip_address *address, char ret[VIP_TEXT_LEN]);
size_t vip_address_size(const struct vip_address *address);
/* Do the first `bits` bits equal those of `bytes`, an address of the same family? */
bool vip_address_matches(const struct vip_address *address, const uint8_t *bytes, unsigned bits);

#endif
