/* The address is added as a deprecated host address (/32 or /128) without a route. The kernel then prefers any other
 * source address, and never makes the host's own address a secondary of it, which would be deleted with it. The same
 * properties tell it from an address that something else has configured. */

#include "vip_netlink.h"

#include "pgquorum/base/vip_address.h"

#include <errno.h>
#include <libmnl/libmnl.h>
#include <linux/if_addr.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <string.h>

enum { REQUEST_LEN = 256, ANSWER_LEN = 16384, SEQUENCE = 1, SCAN_TRIES = 3 };

union request {
    struct nlmsghdr header;
    char bytes[REQUEST_LEN];
};

struct scanning {
    const struct vip_address *address;
    struct vip_scan found;
    unsigned target_rank;
    unsigned last_own; /* the interface of the last global IPv4 address that is no virtual IP */
};

/* One address of a dump. */
struct entry {
    size_t size; /* expected of the address */
    const uint8_t *bytes;
    uint32_t flags;
    struct ifa_cacheinfo lifetimes;
};

int vip_netlink_exchange(int bus, const struct nlmsghdr *request, mnl_cb_t callback, void *ctx)
{
    _Alignas(struct nlmsghdr) char answer[ANSWER_LEN];
    struct mnl_socket *socket = mnl_socket_open2(bus, SOCK_CLOEXEC | SOCK_NONBLOCK);
    int rv, error;

    if (socket == NULL)
        return errno;
    /* The kernel answers within the system calls, so there is nothing to wait for. */
    rv = mnl_socket_sendto(socket, request, request->nlmsg_len) < 0 ? MNL_CB_ERROR : MNL_CB_OK;
    while (rv == MNL_CB_OK) {
        ssize_t len = mnl_socket_recvfrom(socket, answer, sizeof(answer));

        rv = len < 0 ? MNL_CB_ERROR : mnl_cb_run(answer, (size_t)len, request->nlmsg_seq, 0, callback, ctx);
    }
    error = rv == MNL_CB_ERROR ? errno : 0;
    mnl_socket_close(socket);
    return error;
}

static struct ifaddrmsg *begin(union request *request, uint16_t type, uint16_t flags, const struct vip_address *address)
{
    struct ifaddrmsg *message;

    memset(request, 0, sizeof(*request));
    mnl_nlmsg_put_header(request->bytes);
    request->header.nlmsg_type = type;
    request->header.nlmsg_flags = NLM_F_REQUEST | flags;
    request->header.nlmsg_seq = SEQUENCE;
    message = mnl_nlmsg_put_extra_header(&request->header, sizeof(*message));
    message->ifa_family = (uint8_t)address->family;
    return message;
}

static void begin_change(union request *request, uint16_t type, uint16_t flags, const struct vip_address *address,
                         unsigned interface)
{
    struct ifaddrmsg *message = begin(request, type, NLM_F_ACK | flags, address);
    size_t size = vip_address_size(address);

    message->ifa_index = interface;
    message->ifa_prefixlen = (uint8_t)(8 * size);
    mnl_attr_put(&request->header, IFA_LOCAL, size, address->bytes);
    mnl_attr_put(&request->header, IFA_ADDRESS, size, address->bytes);
}

static int read_attribute(const struct nlattr *attribute, void *ctx)
{
    struct entry *entry = ctx;
    uint16_t type = mnl_attr_get_type(attribute);
    size_t len = mnl_attr_get_payload_len(attribute);

    /* With IFA_LOCAL, IFA_ADDRESS may be the other end of a point-to-point link. */
    if ((type == IFA_LOCAL || (type == IFA_ADDRESS && entry->bytes == NULL)) && len == entry->size)
        entry->bytes = mnl_attr_get_payload(attribute);
    else if (type == IFA_FLAGS && len == sizeof(entry->flags))
        entry->flags = mnl_attr_get_u32(attribute);
    else if (type == IFA_CACHEINFO && len >= sizeof(entry->lifetimes))
        memcpy(&entry->lifetimes, mnl_attr_get_payload(attribute), sizeof(entry->lifetimes));
    return MNL_CB_OK;
}

/* Whether the address is a virtual IP, of this cluster or of another one on the host. */
static bool is_virtual(const struct ifaddrmsg *message, const struct entry *entry)
{
    return message->ifa_prefixlen == 8 * entry->size && (entry->flags & IFA_F_NOPREFIXROUTE) != 0 &&
           entry->lifetimes.ifa_prefered == 0 && entry->lifetimes.ifa_valid != UINT32_MAX;
}

/* The longest match wins. Among equals, an address with a subnet wins over a host address, such as one on `lo`. */
static void consider_target(struct scanning *s, const struct ifaddrmsg *message, const struct entry *entry)
{
    unsigned bits = message->ifa_prefixlen < s->address->prefix ? message->ifa_prefixlen : s->address->prefix;
    unsigned rank = 2 * bits + (message->ifa_prefixlen < 8 * entry->size);

    if (bits > 0 && rank > s->target_rank && vip_address_matches(s->address, entry->bytes, bits)) {
        s->target_rank = rank;
        s->found.target = message->ifa_index;
    }
}

static int scan_entry(const struct nlmsghdr *header, void *ctx)
{
    struct scanning *s = ctx;
    const struct ifaddrmsg *message = mnl_nlmsg_get_payload(header);
    size_t size = vip_address_size(s->address);
    struct entry entry = {.size = size, .lifetimes = {.ifa_prefered = UINT32_MAX, .ifa_valid = UINT32_MAX}};

    mnl_attr_parse(header, sizeof(*message), read_attribute, &entry);
    if (message->ifa_family != s->address->family || entry.bytes == NULL)
        return MNL_CB_OK;
    if (memcmp(entry.bytes, s->address->bytes, size) == 0) {
        if (is_virtual(message, &entry))
            s->found.ours = message->ifa_index;
        else
            s->found.foreign = message->ifa_index;
    } else if (!is_virtual(message, &entry)) {
        consider_target(s, message, &entry);
        if (message->ifa_family == AF_INET && message->ifa_scope == RT_SCOPE_UNIVERSE) {
            s->found.first |= s->found.ours == message->ifa_index && s->last_own != message->ifa_index;
            s->last_own = message->ifa_index;
        }
    }
    return MNL_CB_OK;
}

int vip_netlink_scan(const struct vip_address *address, struct vip_scan *ret)
{
    struct scanning scanning;
    union request request;
    int error = EINTR; /* the addresses changed during the dump */

    begin(&request, RTM_GETADDR, NLM_F_DUMP, address);
    for (int i = 0; i < SCAN_TRIES && error == EINTR; i++) {
        scanning = (struct scanning){.address = address};
        error = vip_netlink_exchange(NETLINK_ROUTE, &request.header, scan_entry, &scanning);
    }
    if (address->interface[0] != 0)
        scanning.found.target = if_nametoindex(address->interface);
    *ret = scanning.found;
    return error;
}

int vip_netlink_set(const struct vip_address *address, unsigned interface, uint32_t lifetime_s)
{
    struct ifa_cacheinfo lifetimes = {.ifa_prefered = 0, .ifa_valid = lifetime_s};
    union request request;

    begin_change(&request, RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, address, interface);
    /* Duplicate address detection would keep the address unusable for a second. */
    mnl_attr_put_u32(&request.header, IFA_FLAGS, IFA_F_NOPREFIXROUTE | (address->family == AF_INET6 ? IFA_F_NODAD : 0));
    mnl_attr_put(&request.header, IFA_CACHEINFO, sizeof(lifetimes), &lifetimes);
    return vip_netlink_exchange(NETLINK_ROUTE, &request.header, NULL, NULL);
}

int vip_netlink_remove(const struct vip_address *address, unsigned interface)
{
    union request request;
    int error;

    begin_change(&request, RTM_DELADDR, 0, address, interface);
    error = vip_netlink_exchange(NETLINK_ROUTE, &request.header, NULL, NULL);
    return error == EADDRNOTAVAIL || error == ENODEV ? 0 : error;
}
