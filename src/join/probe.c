#include "probe.h"

static void closed_cb(uv_handle_t *handle)
{
    struct port_probe *probe = handle->data;

    probe->running = false;
    probe->done(probe->ctx);
}

static void finish(struct port_probe *probe, int status)
{
    if (!probe->running || uv_is_closing((uv_handle_t *)&probe->tcp))
        return;
    probe->status = status;
    uv_close((uv_handle_t *)&probe->tcp, closed_cb);
}

static void connected_cb(uv_connect_t *request, int status)
{
    finish(request->data, status);
}

void port_probe_start(struct port_probe *probe, uv_loop_t *loop, const char *host, unsigned port)
{
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } address;
    int rv;

    probe->status = uv_tcp_init(loop, &probe->tcp);
    if (probe->status != 0)
        return;
    probe->running = true;
    probe->tcp.data = probe->connect.data = probe;
    rv = uv_ip4_addr(host, (int)port, &address.v4) == 0 ? 0 : uv_ip6_addr(host, (int)port, &address.v6);
    if (rv == 0)
        rv = uv_tcp_connect(&probe->connect, &probe->tcp, &address.any, connected_cb);
    if (rv != 0)
        finish(probe, rv);
}

void port_probe_cancel(struct port_probe *probe)
{
    finish(probe, UV_ETIMEDOUT);
}
