/* Checks that this host can work with the running members: ports in both directions, platform, programs, memory and
 * disk space. `join TOKEN` does this before it uses up the token, so the command can be repeated after a failure. */
#include "joiner.h"

#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "cli/setup/sizing.h"
#include "os/tcp.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/traits.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/pgdata/pgparse.h"

#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    MEGABYTE = 1 << 20,
    WAL_RESERVE_MB = 256,
    RAFT_RESERVE_MB = 16,
};

struct checks {
    struct joiner *joiner;
    int listeners[JOIN_PORTS]; /* stand in for the agent and PostgreSQL; negative none */
    struct closed_ports closed;
    json_t *platform;      /* this host's */
    json_t *largest;       /* the answer of the member with the most data; owned */
    unsigned certificates; /* the FILES_* that this host will get */
    bool pgbouncer;        /* the member that will send its file manages one */
    bool compared;         /* with the platform of a member */
};

/* ---- ports ---- */

static void check_outbound(struct checks *checks, const struct join_member *member, enum join_port port,
                           const char *address)
{
    char errmsg[ERRMSG_LEN];
    fd_auto fd = -1;

    if (address[0] == 0)
        return;
    fd = tcp_connect(address, errmsg);
    if (fd < 0)
        closed_outbound(&checks->closed, member->name, port, address, errmsg);
}

static void check_services(struct checks *checks, const struct join_member *member)
{
    char api[ADDR_LEN] = "";

    (void)sscanf(member->api_url, "%*[a-z]://%255[^/]", api);
    check_outbound(checks, member, JOIN_PORT_API, api);
    if (!checks->joiner->setup.witness)
        check_outbound(checks, member, JOIN_PORT_POSTGRES, member->postgres);
}

static void check_inbound(struct checks *checks, const struct join_member *member, const json_t *errors)
{
    const struct join_request *request = &checks->joiner->request;
    char address[ADDR_LEN];

    for (enum join_port port = 0; port < JOIN_PORTS; port++) {
        const char *error = json_string_value(json_array_get(errors, port));

        if (error != NULL && error[0] == 0)
            continue;
        join_address(request->host, request->ports[port], address);
        closed_inbound(&checks->closed, member->name, port, address, error != NULL ? error : "no result");
    }
}

/* ---- the platform and its programs ---- */

static int compare_platform(struct checks *checks, const struct join_member *member, const json_t *platform)
{
    struct setup *setup = &checks->joiner->setup;
    struct traits here, there;
    char text[REASON_LEN];

    checks->compared = true;
    traits_read(checks->platform, &here);
    traits_read(platform, &there);
    for (enum trait trait = 0; trait < TRAITS; trait++) {
        if (!trait_differs(trait, &here, &there, member->name, text))
            continue;
        if (trait_harm(trait) == HARM_FORMAT) {
            return setup_fail(setup, JOIN_CHECK_FAILED,
                              "%s. A standby needs the same one; this host can still be a witness", text);
        }
        if (trait_harm(trait) == HARM_SORTING && !cli_flag(setup->cli, "ignore-collation")) {
            return setup_fail(setup, JOIN_CHECK_FAILED,
                              "%s. Indexes on text can give wrong results if the sort order differs. Use the same "
                              "operating system release, or --ignore-collation if no index depends on that library",
                              text);
        }
        setup_warn(setup, "%s", text);
    }
    return 0;
}

static bool can_run(struct setup *setup, const char *program)
{
    static const char script[] = "case $0 in /*) test -f \"$0\" && test -x \"$0\";; *) command -v -- \"$0\";; esac";

    return program_succeeds(setup, (const char *[]){"sh", "-c", script, program, NULL}, true);
}

static int check_programs(struct setup *setup, const struct join_member *member, const json_t *answer)
{
    json_t *programs = json_object_get(answer, "programs");

    if (member_flag(answer, "backups") && !can_run(setup, "pgbackrest")) {
        return setup_fail(setup, JOIN_CHECK_FAILED,
                          "this cluster takes backups, but pgBackRest is missing here. Install the package pgbackrest, "
                          "in the members' version, and repeat the command, or use --ignore-programs");
    }
    EACH_KEY(programs, key) {
        if (!can_run(setup, member_text(programs, key))) {
            return setup_fail(setup, JOIN_CHECK_FAILED,
                              "this host gets a copy of the file of %s, in which %s runs %s. The user %s cannot run "
                              "that here; install it and repeat the command, or use --ignore-programs",
                              member->name, key, member_text(programs, key), setup->user);
        }
    }
    return 0;
}

/* ---- disk space ---- */

static uint64_t total_bytes(const json_t *answer)
{
    uint64_t bytes = member_count(answer, "data_bytes");

    EACH_ITEM(json_object_get(answer, "tablespaces"), tablespace)
        bytes += member_count(tablespace, "bytes");
    return bytes;
}

/* What the directories so far need, by file system. */
struct demands {
    struct {
        dev_t device;
        uint64_t bytes;
    } items[JOIN_TABLESPACES_MAX + 2];
    size_t nr;
};

static uint64_t add_demand(struct demands *demands, dev_t device, uint64_t bytes)
{
    size_t i = 0;

    while (i < demands->nr && demands->items[i].device != device)
        i++;
    if (i == demands->nr)
        demands->items[demands->nr++].device = device;
    return demands->items[i].bytes += bytes;
}

/* The directory need not exist yet. */
static int check_space(struct setup *setup, struct demands *demands, const char *what, const char *directory,
                       uint64_t bytes)
{
    char copy[PATH_MAX], *path = copy;
    uint64_t free_mb, needed_mb;
    struct statvfs disk;
    struct stat st;

    if (cli_flag(setup->cli, "ignore-disk-space"))
        return 0;
    snprintf(copy, sizeof(copy), "%s", directory);
    while (stat(path, &st) != 0 || statvfs(path, &disk) != 0) {
        if (errno != ENOENT || strcmp(path, ".") == 0)
            return setup_fail(setup, JOIN_CHECK_FAILED, "cannot read the free space of %s: %s", path, strerror(errno));
        path = dirname(path);
    }
    free_mb = (uint64_t)disk.f_bavail * disk.f_frsize / MEGABYTE;
    needed_mb = add_demand(demands, st.st_dev, bytes) / MEGABYTE;
    if (free_mb >= needed_mb)
        return 0;
    return setup_fail(setup, JOIN_CHECK_FAILED,
                      "the file system of the %s %s needs at least %llu MB of disk space, but %llu MB are free. Free "
                      "some or use another file system; on a compressing one use --ignore-disk-space",
                      what, directory, (unsigned long long)needed_mb, (unsigned long long)free_mb);
}

static int check_disks(const struct checks *checks)
{
    const json_t *tablespaces = json_object_get(checks->largest, "tablespaces");
    struct setup *setup = &checks->joiner->setup;
    struct demands demands = {0};
    char raft_dir[SETUP_PATH_LEN];
    int rv = setup_check_raft_dir(setup, member_text(checks->joiner->facts, "scope"), raft_dir);

    if (rv == 0)
        rv = check_space(setup, &demands, "Raft directory", raft_dir, (uint64_t)RAFT_RESERVE_MB * MEGABYTE);
    if (rv != 0 || setup->witness)
        return rv;
    if (!checks->compared)
        return setup_fail(setup, SETUP_FAILED, "no member with a database answers; see `pgquorum list` on a member");
    rv = check_space(setup, &demands, "data directory", setup->data_dir,
                     member_count(checks->largest, "data_bytes") + (uint64_t)WAL_RESERVE_MB * MEGABYTE);
    for (size_t i = 0; rv == 0 && i < json_array_size(tablespaces) && i < JOIN_TABLESPACES_MAX; i++) {
        const json_t *tablespace = json_array_get(tablespaces, i);

        rv = check_space(setup, &demands, "tablespace", member_text(tablespace, "path"),
                         member_count(tablespace, "bytes"));
    }
    if (rv == 0) {
        sizing_check_wal(setup, json_object_get(checks->largest, "max_wal_size"),
                         member_count(checks->largest, "data_bytes"));
    }
    return rv;
}

/* ---- all of it ---- */

static int check_with_member(struct checks *checks, const struct join_member *member)
{
    struct setup *setup = &checks->joiner->setup;
    const char *raft = member->raft;
    char errmsg[ERRMSG_LEN];
    json_auto_t *answer = NULL;
    enum exchange_result result = join_exchange(checks->joiner, JOIN_PROBE, raft, &answer, errmsg);
    int rv = 0;

    if (result == EXCHANGE_UNREACHABLE) {
        closed_outbound(&checks->closed, member->name, JOIN_PORT_RAFT, raft, errmsg);
        check_services(checks, member);
        return 0;
    }
    if (result == EXCHANGE_REFUSED)
        return setup_fail(setup, JOIN_REFUSED, "%s", errmsg);
    if (result != EXCHANGE_ANSWERED) { /* it may be joining itself */
        setup_warn(setup, "the checks with %s were left out: %s", member->name, errmsg);
        return 0;
    }
    check_services(checks, member);
    check_inbound(checks, member, json_object_get(answer, "port_errors"));
    bucket_ca_note(checks->joiner, answer);
    if (!checks->compared && !cli_flag(setup->cli, "ignore-programs")) /* that member will send its file */
        rv = check_programs(setup, member, answer);
    if (rv == 0 && !checks->compared && !setup->witness) {
        checks->pgbouncer = member_flag(answer, "pgbouncer");
        rv = memory_check(setup, json_object_get(answer, "shared_buffers"));
        rv = rv == SETUP_FAILED ? JOIN_CHECK_FAILED : rv;
    }
    if (rv == 0 && json_object_get(answer, "platform") != NULL)
        rv = compare_platform(checks, member, json_object_get(answer, "platform"));
    if (total_bytes(answer) > total_bytes(checks->largest))
        json_replace(&checks->largest, json_incref(answer));
    if (member_flag(answer, "authority"))
        checks->certificates |= FILES_AUTHORITY | FILES_POSTGRES;
    if (member_flag(answer, "api_authority"))
        checks->certificates |= FILES_AUTHORITY | FILES_API;
    return rv;
}

/* Of two standbys with one replication slot, only one can stream. */
static int check_slot_name(struct joiner *joiner, const struct join_member *member)
{
    const char *name = member->name;
    char own[NAME_LEN], other[NAME_LEN];

    slot_name(joiner->setup.name, own);
    slot_name(name, other);
    if (strcmp(own, other) != 0 || joiner->setup.witness || member->witness || strcmp(name, joiner->setup.name) == 0 ||
        strcmp(name, joiner->request.replaces) == 0)
        return 0;
    return setup_fail(&joiner->setup, SETUP_USAGE,
                      "this host would share the replication slot %s with the member %s; choose another --name", own,
                      name);
}

int join_check(struct joiner *joiner)
{
    json_auto_t *platform = joiner->setup.witness ? NULL : join_platform(joiner->setup.bin_dir);
    struct checks checks = {.joiner = joiner, .platform = platform, .closed.text.max = 1 << 16};
    int rv = 0;

    /* A server that setup_write will stop may have a port; it then answers in our place. */
    for (int i = 0; i < JOIN_PORTS; i++)
        checks.listeners[i] = tcp_listen(joiner->setup.ip, joiner->request.ports[i]);
    for (size_t i = 0; i < joiner->roster.members_nr && rv == 0; i++) {
        rv = check_slot_name(joiner, &joiner->roster.members[i]);
        if (rv == 0 && joiner->roster.members[i].running)
            rv = check_with_member(&checks, &joiner->roster.members[i]);
    }
    for (int i = 0; i < JOIN_PORTS; i++) {
        if (checks.listeners[i] >= 0)
            close(checks.listeners[i]);
    }
    if (rv == 0)
        rv = closed_ports_fail(joiner, &checks.closed);
    buf_close(&checks.closed.text);
    if (rv == 0)
        rv = check_disks(&checks);
    if (rv == 0 && !joiner->setup.witness && !cli_flag(joiner->setup.cli, "ignore-programs"))
        rv = join_check_needs(joiner);
    json_decref(checks.largest);
    if (rv == 0)
        rv = setup_check_certificates(&joiner->setup, checks.certificates);
    return rv == 0 && checks.pgbouncer ? pgbouncer_check(&joiner->setup) : rv;
}
