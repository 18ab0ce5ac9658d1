#include "vip_connections.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

enum { RECORD_LEN = 20 };
static_assert(sizeof(struct vip_connection) == RECORD_LEN, "the layout on the wire");

void vip_connections_reset(struct vip_connections *c, const struct vip_address *address)
{
    c->address = *address;
    c->list.max = (size_t)VIP_CONNECTIONS_MAX * RECORD_LEN;
    buf_clear(&c->list);
}

bool vip_connections_are_at(const struct vip_connections *c, const struct vip_address *address)
{
    return c->address.family == address->family &&
           memcmp(c->address.bytes, address->bytes, sizeof(address->bytes)) == 0;
}

size_t vip_connections_count(const struct vip_connections *c)
{
    return c->list.len / RECORD_LEN;
}

const struct vip_connection *vip_connections_at(const struct vip_connections *c, size_t index)
{
    assert(index < vip_connections_count(c));
    return (const struct vip_connection *)(const void *)c->list.bytes + index;
}

void vip_connections_add(struct vip_connections *c, const struct vip_connection *connection)
{
    buf_append(&c->list, connection, RECORD_LEN);
}

void vip_connections_copy(const struct vip_connections *from, struct vip_connections *to)
{
    vip_connections_reset(to, &from->address);
    if (from->list.len > 0)
        buf_append(&to->list, from->list.bytes, from->list.len);
}

static int compare(const void *a, const void *b)
{
    return memcmp(a, b, RECORD_LEN);
}

void vip_connections_sort(struct vip_connections *c)
{
    if (c->list.len > 0)
        qsort(c->list.bytes, vip_connections_count(c), RECORD_LEN, compare);
}

bool vip_connections_contain(const struct vip_connections *sorted, const struct vip_connection *connection)
{
    size_t nr = vip_connections_count(sorted);

    return nr > 0 && bsearch(connection, sorted->list.bytes, nr, RECORD_LEN, compare) != NULL;
}

void vip_connections_added(const struct vip_connections *before, const struct vip_connections *now,
                           struct vip_connections *ret)
{
    vip_connections_reset(ret, &now->address);
    for (size_t i = 0; i < vip_connections_count(now); i++) {
        const struct vip_connection *connection = vip_connections_at(now, i);

        if (!vip_connections_contain(before, connection))
            vip_connections_add(ret, connection);
    }
}

void vip_connections_encode(const struct vip_connections *c, enum vip_message type, struct buf *out)
{
    buf_u8(out, (uint8_t)type);
    buf_u8(out, (uint8_t)vip_address_size(&c->address));
    buf_append(out, c->address.bytes, sizeof(c->address.bytes));
    if (c->list.len > 0)
        buf_append(out, c->list.bytes, c->list.len);
}

bool vip_connections_apply(struct vip_connections *c, const void *message, size_t len)
{
    struct vip_address address = {0};
    const uint8_t *bytes;
    uint8_t type, address_size;
    struct reader r;

    reader_init(&r, message, len);
    type = reader_u8(&r);
    address_size = reader_u8(&r);
    bytes = reader_bytes(&r, sizeof(address.bytes));
    if (r.failed || (type != VIP_MESSAGE_ALL && type != VIP_MESSAGE_ADDED))
        return false;
    if ((address_size != 4 && address_size != 16) || r.left % RECORD_LEN != 0)
        return false;

    address.family = address_size == 4 ? AF_INET : AF_INET6;
    memcpy(address.bytes, bytes, address_size);
    if (type == VIP_MESSAGE_ALL || !vip_connections_are_at(c, &address))
        vip_connections_reset(c, &address);
    while (r.left > 0) {
        struct vip_connection connection;

        memcpy(&connection, reader_bytes(&r, RECORD_LEN), RECORD_LEN);
        vip_connections_add(c, &connection);
    }
    return true;
}
