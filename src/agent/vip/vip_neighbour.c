/* IPv4: the ARP probe and announcement of RFC 5227. IPv6: a neighbour solicitation and the unsolicited advertisement
 * of RFC 4861, section 7.2.6. */

#include "vip_neighbour.h"

#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <linux/filter.h>
#include <net/if.h>
#include <netinet/icmp6.h>
#include <netinet/if_ether.h>
#include <netpacket/packet.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

enum { READS_MAX = 16, ON_LINK_HOPS = 255 };

/* A solicitation or an advertisement with its link-layer address option. */
struct discovery {
    struct icmp6_hdr header;
    struct in6_addr target;
    struct nd_opt_hdr option;
    uint8_t mac[ETH_ALEN];
};

/* EOPNOTSUPP: the link is not Ethernet. */
static int read_mac(int fd, unsigned interface, uint8_t ret[ETH_ALEN])
{
    struct ifreq request = {0};

    if (if_indextoname(interface, request.ifr_name) == NULL || ioctl(fd, SIOCGIFHWADDR, &request) != 0)
        return errno;
    memcpy(ret, request.ifr_hwaddr.sa_data, ETH_ALEN);
    return request.ifr_hwaddr.sa_family == ARPHRD_ETHER ? 0 : EOPNOTSUPP;
}

/* A second interface of this host on the same network answers ARP requests too. */
static bool is_own_mac(const uint8_t mac[ETH_ALEN])
{
    struct ifaddrs *list;
    bool own = false;

    if (getifaddrs(&list) != 0)
        return false;
    for (const struct ifaddrs *at = list; at != NULL && !own; at = at->ifa_next) {
        const struct sockaddr_ll *link = (const void *)at->ifa_addr;

        own = link != NULL && link->sll_family == AF_PACKET && link->sll_halen == ETH_ALEN &&
              memcmp(link->sll_addr, mac, ETH_ALEN) == 0;
    }
    freeifaddrs(list);
    return own;
}

/* ---- IPv4 ---- */

static struct sockaddr_ll arp_broadcast(const struct vip_neighbour *n)
{
    struct sockaddr_ll link = {.sll_family = AF_PACKET, .sll_protocol = htons(ETH_P_ARP), .sll_halen = ETH_ALEN};

    link.sll_ifindex = (int)n->interface;
    memset(link.sll_addr, 0xff, ETH_ALEN);
    return link;
}

static bool arp_listen(const struct vip_neighbour *n)
{
    const uint8_t *ip = n->address.bytes;
    struct sock_filter sender_is_vip[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct ether_arp, arp_spa)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, (uint32_t)ip[0] << 24 | (uint32_t)(ip[1] << 16 | ip[2] << 8 | ip[3]), 0, 1),
        BPF_STMT(BPF_RET | BPF_K, sizeof(struct ether_arp)),
        BPF_STMT(BPF_RET | BPF_K, 0),
    };
    struct sockaddr_ll link = arp_broadcast(n);
    struct sock_fprog program;

    memset(&program, 0, sizeof(program));
    program.len = sizeof(sender_is_vip) / sizeof(sender_is_vip[0]);
    program.filter = sender_is_vip;
    return setsockopt(n->fd, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof(program)) == 0 &&
           bind(n->fd, (struct sockaddr *)&link, sizeof(link)) == 0;
}

static bool arp_send(const struct vip_neighbour *n, const uint8_t mac[ETH_ALEN], bool announcement)
{
    struct sockaddr_ll to = arp_broadcast(n);
    struct ether_arp packet = {.ea_hdr = {.ar_hrd = htons(ARPHRD_ETHER),
                                          .ar_pro = htons(ETH_P_IP),
                                          .ar_hln = ETH_ALEN,
                                          .ar_pln = sizeof(packet.arp_spa),
                                          .ar_op = htons(ARPOP_REQUEST)}};

    memcpy(packet.arp_sha, mac, ETH_ALEN);
    memcpy(packet.arp_tpa, n->address.bytes, sizeof(packet.arp_tpa));
    if (announcement)
        memcpy(packet.arp_spa, n->address.bytes, sizeof(packet.arp_spa));
    return sendto(n->fd, &packet, sizeof(packet), 0, (struct sockaddr *)&to, sizeof(to)) >= 0;
}

/* ---- IPv6 ---- */

static bool discovery_listen(const struct vip_neighbour *n)
{
    struct icmp6_filter filter;
    int hops = ON_LINK_HOPS, off = 0, interface = (int)n->interface;

    ICMP6_FILTER_SETBLOCKALL(&filter);
    ICMP6_FILTER_SETPASS(ND_NEIGHBOR_ADVERT, &filter);
    return setsockopt(n->fd, IPPROTO_ICMPV6, ICMP6_FILTER, &filter, sizeof(filter)) == 0 &&
           setsockopt(n->fd, SOL_SOCKET, SO_BINDTOIFINDEX, &interface, sizeof(interface)) == 0 &&
           setsockopt(n->fd, IPPROTO_IPV6, IPV6_MULTICAST_HOPS, &hops, sizeof(hops)) == 0 &&
           setsockopt(n->fd, IPPROTO_IPV6, IPV6_MULTICAST_LOOP, &off, sizeof(off)) == 0;
}

static bool discovery_send(const struct vip_neighbour *n, const uint8_t mac[ETH_ALEN], bool announcement)
{
    struct sockaddr_in6 to = {.sin6_family = AF_INET6, .sin6_scope_id = n->interface};
    struct discovery packet = {.option.nd_opt_len = 1};

    memcpy(&packet.target, n->address.bytes, sizeof(packet.target));
    memcpy(packet.mac, mac, ETH_ALEN);
    packet.header.icmp6_type = announcement ? ND_NEIGHBOR_ADVERT : ND_NEIGHBOR_SOLICIT;
    packet.header.icmp6_data32[0] = announcement ? ND_NA_FLAG_OVERRIDE : 0;
    packet.option.nd_opt_type = announcement ? ND_OPT_TARGET_LINKADDR : ND_OPT_SOURCE_LINKADDR;
    /* To all nodes, or to the solicited-node group, which ends with the last three bytes of the address. */
    inet_pton(AF_INET6, announcement ? "ff02::1" : "ff02::1:ff00:0", &to.sin6_addr);
    if (!announcement)
        memcpy(to.sin6_addr.s6_addr + 13, n->address.bytes + 13, 3);
    return sendto(n->fd, &packet, sizeof(packet), 0, (struct sockaddr *)&to, sizeof(to)) >= 0;
}

/* ---- both ---- */

int vip_neighbour_open(struct vip_neighbour *n, const struct vip_address *address, unsigned interface)
{
    const int flags = SOCK_CLOEXEC | SOCK_NONBLOCK;
    bool ipv4 = address->family == AF_INET;
    uint8_t mac[ETH_ALEN];
    int error;

    n->address = *address;
    n->interface = interface;
    n->fd = ipv4 ? socket(AF_PACKET, SOCK_DGRAM | flags, 0) : socket(AF_INET6, SOCK_RAW | flags, IPPROTO_ICMPV6);
    error = n->fd < 0 ? errno : read_mac(n->fd, interface, mac);
    if (error == 0 && !(ipv4 ? arp_listen(n) : discovery_listen(n)))
        error = errno;
    if (error != 0)
        vip_neighbour_close(n);
    if (error != EOPNOTSUPP)
        return error;
    /* A link without Ethernet addresses has no neighbours to tell. It counts as open, but has no socket, so nothing is
     * sent. vip_neighbour_close() has cleared the interface. */
    n->interface = interface;
    return 0;
}

static int send_packet(const struct vip_neighbour *n, bool announcement)
{
    bool (*send_one)(const struct vip_neighbour *, const uint8_t[ETH_ALEN], bool) =
        n->address.family == AF_INET ? arp_send : discovery_send;
    uint8_t mac[ETH_ALEN] = {0};
    int error;

    if (n->fd < 0)
        return 0;
    error = read_mac(n->fd, n->interface, mac);
    if (error == 0 && !send_one(n, mac, announcement))
        error = errno;
    return error;
}

int vip_neighbour_ask(const struct vip_neighbour *n)
{
    return send_packet(n, false);
}

int vip_neighbour_announce(const struct vip_neighbour *n)
{
    int error = send_packet(n, true);

    return error == 0 ? vip_neighbour_ask(n) : error;
}

bool vip_neighbour_heard(const struct vip_neighbour *n, char ret_who[VIP_TEXT_LEN])
{
    uint8_t mac[ETH_ALEN];
    bool heard = false;

    for (int i = 0; i < READS_MAX && n->fd >= 0 && !heard; i++) {
        union {
            struct ether_arp arp;
            struct discovery nd;
        } packet;
        ssize_t len = recv(n->fd, &packet, sizeof(packet), 0);

        if (len < 0)
            break;
        if (n->address.family == AF_INET && len == sizeof(packet.arp))
            memcpy(mac, packet.arp.arp_sha, ETH_ALEN);
        else if (n->address.family == AF_INET6 && len == sizeof(packet.nd) &&
                 packet.nd.option.nd_opt_type == ND_OPT_TARGET_LINKADDR &&
                 memcmp(&packet.nd.target, n->address.bytes, sizeof(packet.nd.target)) == 0)
            memcpy(mac, packet.nd.mac, ETH_ALEN);
        else
            continue;
        heard = !is_own_mac(mac);
    }
    if (heard) {
        snprintf(ret_who, VIP_TEXT_LEN, "%02x:%02x:%02x:%02x:%02x:%02x", mac[0], mac[1], mac[2], mac[3], mac[4],
                 mac[5]);
    }
    return heard;
}

void vip_neighbour_close(struct vip_neighbour *n)
{
    if (n->fd >= 0)
        close(n->fd);
    *n = (struct vip_neighbour){.fd = -1};
}
