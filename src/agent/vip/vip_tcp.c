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
#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SEND_WAIT_MS = 20 };
constexpr uint32_t HALF_RANGE = UINT32_C(1) << 31; /* of TCP's sequence numbers */

struct diag_request {
    struct nlmsghdr header;
    struct inet_diag_req_v2 query;
};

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

/* Calls `callback` with each socket of this family that is in one of these states. */
static int dump_sockets(uint32_t family, uint32_t states, mnl_cb_t callback, void *ctx)
{
    const struct diag_request request = {
        .header = {.nlmsg_len = sizeof(request),
                   .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                   .nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP},
        .query = {.sdiag_family = (uint8_t)family, .sdiag_protocol = IPPROTO_TCP, .idiag_states = states},
    };

    return vip_netlink_exchange(NETLINK_SOCK_DIAG, &request.header, callback, ctx);
}

/* Returns the socket of a dump's message and its connection, or NULL if it is not at this address. */
static const struct inet_diag_msg *socket_at(const struct nlmsghdr *header, const struct vip_address *address,
                                             struct vip_connection *ret)
{
    const struct inet_diag_msg *socket = mnl_nlmsg_get_payload(header);

    if (mnl_nlmsg_get_payload_len(header) < sizeof(*socket) ||
        memcmp(socket->id.idiag_src, address->bytes, vip_address_size(address)) != 0)
        return NULL;
    *ret = (struct vip_connection){.client_port = socket->id.idiag_dport, .port = socket->id.idiag_sport};
    memcpy(ret->client, socket->id.idiag_dst, vip_address_size(address));
    return socket;
}

struct listing {
    const int *ports;
    struct vip_connections *found;
};

static int list_socket(const struct nlmsghdr *header, void *ctx)
{
    const struct listing *listing = ctx;
    struct vip_connection connection;

    if (socket_at(header, &listing->found->address, &connection) != NULL &&
        ANY_OF(listing->ports, VIP_PORTS, port, *port == ntohs(connection.port)))
        vip_connections_add(listing->found, &connection);
    return MNL_CB_OK;
}

/* A client still waits if it has not acknowledged the server's close. */
int vip_tcp_list(const int ports[VIP_PORTS], struct vip_connections *ret)
{
    const uint32_t states = 1U << TCP_ESTABLISHED | 1U << TCP_CLOSE_WAIT | 1U << TCP_FIN_WAIT1;

    return dump_sockets(ret->address.family, states, list_socket, &(struct listing){ports, ret});
}

/* ---- closed sockets from this host's earlier time with the address ---- */

static int destroy_if_listed(const struct nlmsghdr *header, void *ctx)
{
    const struct vip_connections *connections = *(const struct vip_connections **)ctx;
    struct vip_connection connection;
    const struct inet_diag_msg *socket = socket_at(header, &connections->address, &connection);
    struct diag_request request = {
        .header = {.nlmsg_len = sizeof(request), .nlmsg_type = SOCK_DESTROY, .nlmsg_flags = NLM_F_REQUEST | NLM_F_ACK},
        .query = {.sdiag_family = (uint8_t)connections->address.family, .sdiag_protocol = IPPROTO_TCP},
    };

    if (socket == NULL || !vip_connections_contain(connections, &connection))
        return MNL_CB_OK;
    request.query.id = socket->id; /* with its cookie, so that no later socket is hit */
    (void)vip_netlink_exchange(NETLINK_SOCK_DIAG, &request.header, NULL, NULL);
    return MNL_CB_OK;
}

/* A client may have used the same port for a connection to this host, shortly before. That socket would answer the
 * client with an ACK, and not with a reset. In these two states it has nothing left to send. */
static void destroy_closed_sockets(const struct vip_connections *connections)
{
    const uint32_t states = 1U << TCP_FIN_WAIT2 | 1U << TCP_TIME_WAIT;

    (void)dump_sockets(connections->address.family, states, destroy_if_listed, (void *)&connections);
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

/* Returns false if the socket's buffer stays full. Other errors are ignored: a later round tries again. */
static bool send_header(int fd, const struct tcphdr *header, const union socket_address *client)
{
    struct pollfd room = {.fd = fd, .events = POLLOUT};

    if (poll(&room, 1, SEND_WAIT_MS) == 0)
        return false;
    (void)sendto(fd, header, sizeof(*header), MSG_DONTWAIT, &client->any, sizeof(*client));
    return true;
}

/* A stateful firewall or NAT passes old sequence and acknowledgment numbers, but drops those that are ahead of the
 * connection. Of two numbers that are half their range apart one is old, so one of the four ACKs passes.
 *
 * The connection tracking of older Linux kernels, such as 5.10, drops old numbers too. But it passes any SYN-ACK, which
 * the client answers with an ACK (RFC 5961, section 4). That packet comes last, because such a kernel sends only about
 * 1000 of those answers in a second, and having withheld one, it would ignore the ACKs as well. */
static const struct tickle {
    uint8_t flags;
    uint32_t seq, ack;
} tickles[] = {
    {TH_ACK, 0, 0},          {TH_ACK, 0, HALF_RANGE}, {TH_ACK, HALF_RANGE, 0}, {TH_ACK, HALF_RANGE, HALF_RANGE},
    {TH_SYN | TH_ACK, 0, 0},
};

static bool send_tickles(int fd, const struct vip_address *from, const struct vip_connection *to)
{
    union socket_address client = socket_address(from->family, to->client);

    EACH_OF(tickles, LENGTH_OF(tickles), tickle) {
        struct tcphdr header = {.th_sport = to->port,
                                .th_dport = to->client_port,
                                .th_seq = htonl(tickle->seq),
                                .th_ack = htonl(tickle->ack),
                                .th_off = sizeof(header) / 4,
                                .th_flags = tickle->flags,
                                .th_win = htons(1024)};

        header.th_sum = checksum(from, to, &header);
        if (!send_header(fd, &header, &client))
            return false;
    }
    return true;
}

/* Sends to the client of the connection at *index, and advances that past its connections. Each client gets a socket
 * of its own, because packets for one that does not answer ARP stay in the socket's buffer. */
static int tickle_client(const struct vip_connections *connections, size_t *index)
{
    const struct vip_address *from = &connections->address;
    const uint8_t *client = vip_connections_at(connections, *index)->client;
    union socket_address source = socket_address(from->family, from->bytes);
    fd_auto fd = socket((int)from->family, SOCK_RAW | SOCK_CLOEXEC, IPPROTO_TCP);
    bool has_room = true;

    if (fd < 0 || bind(fd, &source.any, sizeof(source)) != 0)
        return errno;
    for (; *index < vip_connections_count(connections); ++*index) {
        const struct vip_connection *connection = vip_connections_at(connections, *index);

        if (memcmp(connection->client, client, sizeof(connection->client)) != 0)
            break;
        has_room = has_room && send_tickles(fd, from, connection);
    }
    return 0;
}

int vip_tcp_tickle(const struct vip_connections *connections)
{
    size_t index = 0;
    int error = 0;

    destroy_closed_sockets(connections);
    while (error == 0 && index < vip_connections_count(connections))
        error = tickle_client(connections, &index);
    return error;
}
