#include "receiver.h"

#include "omit_zeros.h"
#include "pgquorum/base/scoped.h"
#include "resume_stream.h"
#include "server_abi.h"

#define LIBRARY "$libdir/libpqwalreceiver"

enum { CONNINFO_MAX = 1 << 16 };

static connect_function *servers_connect;

void (*receiver_symbol(const char *name))(void)
{
    return load_external_function(LIBRARY, name, true, NULL);
}

/* Subscriptions and the synchronization of slots use the same functions, but have a database. */
static struct receiver_connection *connect_to(const char *conninfo, void *b, void *c, void *d, void *e, void *f)
{
    buf_auto asking = {.max = CONNINFO_MAX};
    struct receiver_connection *connection;

    if (MyDatabaseId != 0)
        return servers_connect(conninfo, b, c, d, e, f);
    connection = servers_connect(omit_zeros_ask(conninfo, &asking) ? buf_cstr(&asking) : conninfo, b, c, d, e, f);
    if (connection != NULL)
        resume_stream_attach(connection);
    return connection;
}

void receiver_init(void)
{
    load_file(LIBRARY, false);
    servers_connect = *WalReceiverFunctions;
    *WalReceiverFunctions = connect_to;
}
