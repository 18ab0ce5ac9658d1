#include "omit_zeros.h"

#include "pgdata/conf/module_protocol.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/pgparse.h"
#include "receiver.h"
#include "server.h"
#include "server_abi.h"
#include "short_message.h"

#include <libpq-fe.h>
#include <stdlib.h>
#include <string.h>

static char buffer[WAL_MESSAGE_MAX];

/* ---- the sender ---- */

static struct comm_methods ours;
static const struct comm_methods *servers;

static void put_stream_message(char type, const char *data, size_t len)
{
    size_t short_len = type == COPY_DATA ? short_message_make(data, len, buffer) : 0;

    if (short_len != 0)
        servers->putmessage_noblock(type, buffer, short_len);
    else
        servers->putmessage_noblock(type, data, len);
}

void omit_zeros_attach_sender(void)
{
    if (!am_walsender || am_db_walsender || !server_setting_is_on(MODULE_OMIT_ZEROS))
        return;
    servers = server_replace_output(&ours);
    ours.putmessage_noblock = put_stream_message;
}

/* ---- the receiver ---- */

static receive_function *servers_receive;

static int receive_message(void *connection, char **message, int *socket)
{
    int len = servers_receive(connection, message, socket);

    if (len <= 0 || (*message)[0] != SHORT_WAL_DATA)
        return len;
    len = (int)short_message_expand(*message, (size_t)len, buffer);
    if (len == 0)
        server_fail("the upstream server has sent a malformed WAL message");
    *message = buffer;
    return len;
}

/* Adds the request to the owner's options. Those in a service file are out of reach, so such a connection stays as it
 * is. */
static bool add_request(const PQconninfoOption *options, struct buf *ret)
{
    const char *owners = getenv("PGOPTIONS");
    bool has_service = getenv("PGSERVICE") != NULL;
    buf_auto both = {.max = ret->max};

    for (const PQconninfoOption *option = options; option->keyword != NULL; option++) {
        if (option->val != NULL && strcmp(option->keyword, "options") == 0)
            owners = option->val;
        else
            conninfo_append(ret, option->keyword, option->val);
        has_service = has_service || (option->val != NULL && strcmp(option->keyword, "service") == 0);
    }
    buf_printf(&both, "%s -c " MODULE_OMIT_ZEROS "=on", owners != NULL ? owners : "");
    conninfo_append(ret, "options", buf_cstr(&both));
    return (owners != NULL || !has_service) && !both.failed && !ret->failed;
}

bool omit_zeros_ask(const char *conninfo, struct buf *ret)
{
    PQconninfoOption *options;
    bool asks;

    if (!server_setting_is_on(MODULE_FOLLOWS_MEMBER))
        return false;
    options = LIBPQ(PQconninfoParse)(conninfo, NULL);
    asks = options != NULL && add_request(options, ret);
    LIBPQ(PQconninfoFree)
    (options);
    if (asks) {
        servers_receive = server_receiver_functions()->receive;
        server_receiver_functions()->receive = receive_message;
    }
    return asks;
}
