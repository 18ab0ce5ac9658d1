/* Accepts connections on the API's Unix socket. The kernel names the caller, and only root and the agent's own user
 * are served. Their requests need no further credentials. */
#ifndef PGQUORUM_HTTP_LOCAL_LISTENER_H
#define PGQUORUM_HTTP_LOCAL_LISTENER_H

#include "http/internal.h"

struct local_listener;

/* Blocks. Logs a failure and returns NULL: the node can run without the socket. */
struct local_listener *local_listener_open(struct http *h, const char *directory);
/* Leaves the socket file, because removing it could block on a stalled disk. Takes NULL. */
void local_listener_close(struct local_listener *l);

#endif
