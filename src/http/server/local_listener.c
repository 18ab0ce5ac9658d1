#include "local_listener.h"

#include "pgquorum/base/acceptor.h"
#include "pgquorum/base/api_socket.h"
#include "pgquorum/base/log.h"

#include <errno.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct local_listener {
    struct http *http;
    struct acceptor *acceptor;
    char own_user[HTTP_USER_LEN];
};

static bool serve(void *ctx, int fd)
{
    struct local_listener *l = ctx;
    struct ucred caller;
    socklen_t len = sizeof(caller);

    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &caller, &len) != 0 || (caller.uid != 0 && caller.uid != geteuid())) {
        close(fd);
        return true;
    }
    connection_adopt(l->http, fd, HTTP_VIA_SOCKET, caller.uid == 0 ? "root" : l->own_user, l->http->config->name);
    return true;
}

static void closed(void *ctx)
{
    struct local_listener *l = ctx;
    struct http *h = l->http;

    free(l);
    http_released(h);
}

static void name_own_user(char ret[HTTP_USER_LEN])
{
    struct passwd entry, *found = NULL;
    char texts[4096];

    if (getpwuid_r(geteuid(), &entry, texts, sizeof(texts), &found) == 0 && found != NULL)
        snprintf(ret, HTTP_USER_LEN, "%s", found->pw_name);
    else
        snprintf(ret, HTTP_USER_LEN, "uid-%u", (unsigned)geteuid());
}

struct local_listener *local_listener_open(struct http *h, const char *directory)
{
    struct local_listener *l = calloc(1, sizeof(*l));
    struct acceptor_user user = {.serve = serve, .closed = closed, .ctx = l, .log = h->log, .name = "API socket"};
    int fd = l != NULL ? api_socket_listen(directory) : -ENOMEM;
    int rv = fd < 0 ? fd : acceptor_open(h->loop, fd, &user, &l->acceptor);

    if (rv != 0) {
        log_warning(h->log, "API: cannot listen on %s/%s: %s; commands on this host need the API's credentials",
                    directory, API_SOCKET_NAME, strerror(-rv));
        free(l);
        return NULL;
    }
    l->http = h;
    name_own_user(l->own_user);
    h->open++;
    return l;
}

void local_listener_close(struct local_listener *l)
{
    if (l != NULL)
        acceptor_close(l->acceptor);
}
