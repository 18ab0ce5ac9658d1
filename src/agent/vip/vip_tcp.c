#include "vip_tcp.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/file_head.h"
#include "vip_netlink.h"

#include <errno.h>
#include <fcntl.h>
#include <libmnl/libmnl.h>
#include <linux/inet_diag.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* ---- listing ---- */

/* The file has a line "Tcp: NAME..." and then one "Tcp: VALUE...". PassiveOpens is the sixth value. */
uint64_t vip_tcp_accepted(void)
{
    fd_auto fd = open("/proc/self/net/snmp", O_RDONLY | O_CLOEXEC);
    char text[4096] = "";
    const char *names = fd >= 0 && read(fd, text, sizeof(text) - 1) > 0 ? strstr(text, "\nTcp: ") : NULL;
    const char *value = names != NULL ? strstr(names + 1, "\nTcp: ") : NULL;

    for (int i = 0; i < 6 && value != NULL; i++)
        value = strchr(value + 1, ' ');
    return value != NULL ? strtoull(value, NULL, 10) : 0;
}

struct listing {
    const int *ports;
    struct vip_connections *found;
};

static int read_socket(const struct nlmsghdr *header, void *ctx)
{
    const struct listing *listing = ctx;
    const struct vip_address *address = &listing->found->address;
    const struct inet_diag_msg *socket = mnl_nlmsg_get_payload(header);
    struct vip_connection connection = {0};

    if (mnl_nlmsg_get_payload_len(header) < sizeof(*socket))
        return MNL_CB_OK;
    if (memcmp(socket->id.idiag_src, address->bytes, vip_address_size(address)) != 0 ||
        !ANY_OF(listing->ports, VIP_PORTS, port, *port == ntohs(socket->id.idiag_sport)))
        return MNL_CB_OK;
    memcpy(connection.client, socket->id.idiag_dst, vip_address_size(address));
    connection.client_port = socket->id.idiag_dport;
    connection.port = socket->id.idiag_sport;
    vip_connections_add(listing->found, &connection);
    return MNL_CB_OK;
}

/* A client still waits if it has not acknowledged the server's close. */
int vip_tcp_list(const int ports[VIP_PORTS], struct vip_connections *ret)
{
    struct listing listing = {ports, ret};
    const struct {
        struct nlmsghdr header;
        struct inet_diag_req_v2 query;
    } request = {
        .header = {.nlmsg_len = sizeof(request),
                   .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                   .nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP},
        .query = {.sdiag_family = (uint8_t)ret->address.family,
                  .sdiag_protocol = IPPROTO_TCP,
                  .idiag_states = 1U << TCP_ESTABLISHED | 1U << TCP_CLOSE_WAIT | 1U << TCP_FIN_WAIT1},
    };

    return vip_netlink_exchange(NETLINK_SOCK_DIAG, &request.header, read_socket, &listing);
}

/* ---- tickle ACKs ---- */

union socket_address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

static union socket_address socket_address(uint32_t family, const uint8_t bytes[16])
{
    union socket_address address;

    memset(&address, 0, sizeof(address));
    address.any.sa_family = (sa_family_t)family;
    if (family == AF_INET)
        memcpy(&address.v4.sin_addr, bytes, sizeof(address.v4.sin_addr));
    else
        memcpy(&address.v6.sin6_addr, bytes, sizeof(address.v6.sin6_addr));
    return address;
}

static uint32_t sum_of_words(const void *bytes, size_t len)
{
    const uint8_t *at = bytes;
    uint32_t sum = 0;

    for (size_t i = 0; i < len; i += 2)
        sum += (uint32_t)at[i] << 8 | at[i + 1];
    return sum;
}

/* RFC 9293, section 3.1. The pseudo-headers of both families have the same sum, since unused bytes are zero. */
static uint16_t checksum(const struct vip_address *from, const struct vip_connection *to, const struct tcphdr *header)
{
    uint32_t sum = IPPROTO_TCP + sizeof(*header);

    sum += sum_of_words(from->bytes, sizeof(from->bytes)) + sum_of_words(to->client, sizeof(to->client));
    sum += sum_of_words(header, sizeof(*header));
    while (sum > UINT16_MAX)
        sum = (sum & UINT16_MAX) + (sum >> 16);
    return htons((uint16_t)~sum);
}

/* Errors are ignored: the client may be gone, and a later round tries again. */
static void send_tickle(int fd, const struct vip_address *from, const struct vip_connection *to)
{
    union socket_address client = socket_address(from->family, to->client);
    struct tcphdr header = {.th_sport = to->port,
                            .th_dport = to->client_port,
                            .th_off = sizeof(header) / 4,
                            .th_flags = TH_ACK,
                            .th_win = htons(1024)};

    header.th_sum = checksum(from, to, &header);
    (void)sendto(fd, &header, sizeof(header), MSG_DONTWAIT, &client.any, sizeof(client));
}

/* Sends to the client of the connection at *index, and advances that past its connections. Each client gets a socket
 * of its own, because packets for one that does not answer ARP stay in the socket's buffer. */
static int tickle_client(const struct vip_connections *connections, size_t *index)
{
    const struct vip_address *from = &connections->address;
    const uint8_t *client = vip_connections_at(connections, *index)->client;
    union socket_address source = socket_address(from->family, from->bytes);
    fd_auto fd = socket((int)from->family, SOCK_RAW | SOCK_CLOEXEC, IPPROTO_TCP);

    if (fd < 0 || bind(fd, &source.any, sizeof(source)) != 0)
        return errno;
    for (; *index < vip_connections_count(connections); ++*index) {
        const struct vip_connection *connection = vip_connections_at(connections, *index);

        if (memcmp(connection->client, client, sizeof(connection->client)) != 0)
            break;
        send_tickle(fd, from, connection);
    }
    return 0;
}

int vip_tcp_tickle(const struct vip_connections *connections)
{
    size_t index = 0;
    int error = 0;

    while (error == 0 && index < vip_connections_count(connections))
        error = tickle_client(connections, &index);
    return error;
}
