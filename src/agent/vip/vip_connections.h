/* Lists of the TCP connections that clients have at the virtual IP, and the message that carries one. Pure. */
#ifndef PGQUORUM_VIP_CONNECTIONS_H
#define PGQUORUM_VIP_CONNECTIONS_H

#include "pgquorum/base/buf.h"
#include "pgquorum/base/vip_address.h"

enum { VIP_CONNECTIONS_MAX = 16384 };

/* Also the layout on the wire. All fields are in network byte order. */
struct vip_connection {
    uint8_t client[16]; /* as in struct vip_address */
    uint16_t client_port, port;
};

struct vip_connections {
    struct vip_address address; /* only its family and bytes count */
    struct buf list;            /* of struct vip_connection */
};

/* Empties the list, and keeps its memory. It may be zeroed before. */
void vip_connections_reset(struct vip_connections *c, const struct vip_address *address);
bool vip_connections_are_at(const struct vip_connections *c, const struct vip_address *address);
size_t vip_connections_count(const struct vip_connections *c);
const struct vip_connection *vip_connections_at(const struct vip_connections *c, size_t index);
/* A full list takes no more. */
void vip_connections_add(struct vip_connections *c, const struct vip_connection *connection);
void vip_connections_copy(const struct vip_connections *from, struct vip_connections *to);
/* Afterwards each client's connections are adjacent. */
void vip_connections_sort(struct vip_connections *c);
bool vip_connections_contain(const struct vip_connections *sorted, const struct vip_connection *connection);
/* Those of `now` that `before` lacks. Both are sorted. */
void vip_connections_added(const struct vip_connections *before, const struct vip_connections *now,
                           struct vip_connections *ret);

/* The first byte of a message for dcs_relay(), above those of enum confided. On the wire: never renumber. The address
 * follows as its length and 16 bytes, and then the connections. */
enum vip_message { VIP_MESSAGE_ALL = 96, VIP_MESSAGE_ADDED = 97 };

void vip_connections_encode(const struct vip_connections *c, enum vip_message type, struct buf *out);
/* Applies a message to the list. False, without a change, if it is of another type or malformed. */
bool vip_connections_apply(struct vip_connections *c, const void *message, size_t len);

#endif
