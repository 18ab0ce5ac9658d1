/* The checks that `init` makes for a new database, an adopted one and a backup alike.
 *
 * One keeps `init` from creating a second cluster on a host that an existing cluster still expects, as after a
 * reinstallation. Such a cluster keeps connecting to the Raft port, so `init` first listens there for a few seconds.
 * This host has no secret, so it recognizes a member's call by its first bytes and answers nothing. */

#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "init.h"
#include "os/clock.h"
#include "pgquorum/agent/vip.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/vip_address.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    /* Members call a missing one every second if its ID is higher than theirs, or else every 5 s (ASK_DIAL_MS). */
    LISTEN_MS = 5300,
    CONNECTIONS_MAX = 16,
};

/* A TLS ClientHello, or the greeting of a cluster without a secret. A port scan, a health check and a host that tries
 * to join with a token are no calls. */
static bool is_call(const char *bytes, size_t len)
{
    static const char greeting[] = "pgquorum", guest[] = "pgquorum-join";

    if (len >= strlen(greeting) && memcmp(bytes, greeting, strlen(greeting)) == 0)
        return true;
    return len > 5 && bytes[0] == 0x16 && bytes[1] == 3 && bytes[5] == 1 &&
           memmem(bytes, len, guest, strlen(guest)) == NULL;
}

static bool read_call(int fd, char ret_caller[SETUP_HOST_LEN])
{
    struct sockaddr_storage peer;
    socklen_t len = sizeof(peer);
    char bytes[4096];
    ssize_t n = read(fd, bytes, sizeof(bytes));

    return n > 0 && is_call(bytes, (size_t)n) && getpeername(fd, (struct sockaddr *)&peer, &len) == 0 &&
           getnameinfo((struct sockaddr *)&peer, len, ret_caller, SETUP_HOST_LEN, NULL, 0, NI_NUMERICHOST) == 0;
}

static void replace_connection(struct pollfd *slot, int fd)
{
    if (slot->fd >= 0)
        close(slot->fd);
    *slot = (struct pollfd){.fd = fd, .events = POLLIN};
}

/* A new connection takes the place of the oldest, so silent ones cannot hide a call. */
static bool wait_for_call(int listener, char ret_caller[SETUP_HOST_LEN])
{
    struct pollfd fds[CONNECTIONS_MAX + 1];
    int64_t end_ms = (int64_t)monotonic_ms() + LISTEN_MS;
    bool called = false;
    size_t next = 0;

    for (size_t i = 0; i <= CONNECTIONS_MAX; i++)
        fds[i] = (struct pollfd){.fd = i == CONNECTIONS_MAX ? listener : -1, .events = POLLIN};
    while (!called) {
        int64_t left_ms = end_ms - (int64_t)monotonic_ms();

        if (left_ms <= 0)
            break;
        if (poll(fds, CONNECTIONS_MAX + 1, (int)left_ms) <= 0)
            continue;
        for (size_t i = 0; i < CONNECTIONS_MAX; i++) {
            if (fds[i].revents == 0)
                continue;
            called = called || read_call(fds[i].fd, ret_caller);
            replace_connection(&fds[i], -1);
        }
        if (fds[CONNECTIONS_MAX].revents != 0) {
            replace_connection(&fds[next++ % CONNECTIONS_MAX],
                               accept4(listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC));
        }
    }
    for (size_t i = 0; i < CONNECTIONS_MAX; i++)
        replace_connection(&fds[i], -1);
    return called;
}

/* Fails if a cluster calls this host's Raft port, unless --ignore-callers is given. Takes some seconds. */
static int check_callers(struct setup *s)
{
    char address[ADDR_LEN], caller[SETUP_HOST_LEN];
    fd_auto listener = -1;

    if (cli_flag(s->cli, "ignore-callers"))
        return 0;
    setup_endpoint(s, s->raft_port, address);
    listener = tcp_listen(s->ip, (unsigned)s->raft_port);
    if (listener < 0)
        return setup_fail(s, SETUP_FAILED, "cannot listen on %s: %s", address, strerror(-listener));
    setup_say(s, "Checking for %d s that no existing cluster contacts %s.", LISTEN_MS / 1000, address);
    if (!wait_for_call(listener, caller))
        return 0;
    json_object_set_new(s->result, "caller", json_string(caller));
    return setup_fail(s, SETUP_UNDECIDED,
                      "an existing cluster expects a member at %s: %s has contacted it. `init` would create a second "
                      "cluster, so nothing was changed. To bring this host back into that cluster, run:\n"
                      "  on a member:  sudo pgquorum token create\n"
                      "  here:         sudo pgquorum join TOKEN\n"
                      "Add `--replace OLD_NAME` if this host had another name. If the cluster has lost its majority "
                      "for good, first run `pgquorum takeover` on a surviving member.\n"
                      "To create a separate cluster anyway, repeat the command with --ignore-callers",
                      address, caller);
}

int setup_check_vip(struct setup *s)
{
    const char *text = cli_text(s->cli, "vip");
    char shown[VIP_TEXT_LEN], owner[VIP_TEXT_LEN];
    struct vip_address vip;
    uint8_t own[sizeof(vip.bytes)] = {0};
    int error;

    if (text == NULL)
        return 0;
    if (vip_address_parse(text, &vip) != NULL)
        return setup_fail(s, SETUP_USAGE, "--vip: expected %s", vip_address_parse(text, &vip));
    if (strcmp(vip_address_text(&vip, shown), s->ip) == 0)
        return setup_fail(s, SETUP_USAGE, "--vip: %s is this host's own address; choose an unused one", shown);
    if (inet_pton((int)vip.family, s->ip, own) != 1 || !vip_address_matches(&vip, own, vip.prefix)) {
        setup_warn(s, "%s is outside this host's subnet %s; admit its clients with --allow, and see `pgquorum doctor`",
                   text, s->subnet);
    }
    error = vip_probe(&vip, owner);
    if (error != 0)
        setup_warn(s, "cannot check whether another machine has %s: %s", shown, strerror(error));
    if (owner[0] != '\0') {
        return setup_fail(s, SETUP_FAILED,
                          "--vip: another machine (%s) has %s, so nothing was changed; choose an "
                          "unused address",
                          owner, shown);
    }
    return 0;
}

int init_choose_address(struct setup *s)
{
    int rv = setup_choose_address(s, NULL);

    return rv != 0 ? rv : setup_check_vip(s);
}

int init_check_last(struct setup *s)
{
    int rv = check_callers(s);

    return rv == 0 && cli_flag(s->cli, "pgbouncer") ? pgbouncer_check(s) : rv;
}

int init_check_host(struct setup *s, unsigned major)
{
    int rv;

    rv = setup_find_postgres(s, major);
    if (rv == 0)
        rv = init_choose_address(s);
    if (rv == 0)
        rv = defaults_check_locale(s);
    if (rv == 0)
        rv = setup_check_certificates(s, FILES_POSTGRES | FILES_AUTHORITY | FILES_API);
    if (rv == 0)
        rv = setup_check_host(s);
    if (rv != 0)
        return rv;
    return init_check_last(s);
}
