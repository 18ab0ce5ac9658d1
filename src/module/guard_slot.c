#include "guard_slot.h"

#include "messages.h"
#include "pgdata/conf/module_protocol.h"
#include "server.h"
#include "server_abi.h"

#include <endian.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { IGNORED_TYPE = '-' }; /* a worker ignores messages of types that it does not know */

static start_function *servers_start;
static send_function *servers_send;
static receive_function *servers_receive;

static enum { CHECKING_SLOT, SEEKING_LAST_COMMIT, APPLYING } phase;
static uint64_t slot_start;
static uint64_t last_commit; /* where the last commit that was applied here ends at the source; 0: there is none */
static uint64_t seek_lsn;    /* how far the source has searched for it */

/* The last marked position that is not after `lsn`. */
static uint64_t marked(uint64_t lsn)
{
    return lsn - (lsn - MODULE_SLOT_MARK) % MODULE_SLOT_MODULUS;
}

static void stop_worker(const char *reason)
{
    fprintf(stderr, "pgquorum: the import's worker stops, because %s\n", reason);
    proc_exit(1);
}

/* Asks for all that the slot has, and not only for what follows the last commit. */
static bool start_stream(void *connection, struct stream_options *options)
{
    last_commit = options->start_lsn;
    options->start_lsn = 0;
    return servers_start(connection, options);
}

/* 0 if the message is no keepalive. */
static uint64_t keepalive_lsn(const char *message, int len)
{
    struct keepalive keepalive;

    if (len < (int)sizeof(keepalive) || message[0] != KEEPALIVE)
        return 0;
    memcpy(&keepalive, message, sizeof(keepalive));
    return be64toh(keepalive.lsn);
}

/* A sender that has had no report begins with a keepalive, which has the position of the slot that it has taken. */
static void check_slot(uint64_t position)
{
    if (position == 0 || (position != slot_start && position != marked(position)))
        stop_worker("the source's slot is not where the import has left it");
    seek_lsn = position;
    phase = last_commit != 0 && position < marked(last_commit) ? SEEKING_LAST_COMMIT : APPLYING;
    if (phase == SEEKING_LAST_COMMIT)
        fputs("pgquorum: the import's worker waits until the source has sent its last commit again\n", stderr);
}

/* The source describes each table and type only once, so the worker needs those messages. */
static void seek_last_commit(char *message, int len)
{
    struct change change = {0};

    if (message[0] == KEEPALIVE) {
        seek_lsn = keepalive_lsn(message, len);
    } else {
        memcpy(&change, message, (size_t)len < sizeof(change) ? (size_t)len : sizeof(change));
        if (change.kind == COMMIT)
            seek_lsn = be64toh(change.commit_end_lsn);
        if (change.kind != RELATION && change.kind != TYPE)
            message[0] = IGNORED_TYPE;
    }
    if (change.kind == COMMIT && seek_lsn == last_commit)
        phase = APPLYING;
    else if (seek_lsn >= last_commit)
        stop_worker("the source has lost a commit that was imported, as it does when it is reverted to a snapshot");
}

static int receive_message(void *connection, char **message, int *socket)
{
    int len = servers_receive(connection, message, socket);

    if (len > 0 && phase == CHECKING_SLOT)
        check_slot(keepalive_lsn(*message, len));
    else if (len > 0 && phase == SEEKING_LAST_COMMIT)
        seek_last_commit(*message, len);
    return len;
}

/* The publisher's shutdown waits until the last report has the exact position as flushed, or else as written if it has
 * no flushed one. So a second report follows the marked one. */
static void send_message(void *connection, const char *message, int len)
{
    struct report report;

    if (len < (int)sizeof(report) || message[0] != STATUS_UPDATE) {
        servers_send(connection, message, len);
        return;
    }
    if (phase == CHECKING_SLOT)
        return;
    memcpy(&report, message, sizeof(report));
    if (phase == SEEKING_LAST_COMMIT) {
        report.written = htobe64(seek_lsn);
        report.flushed = report.applied = 0;
    } else if (report.flushed != 0) {
        report.flushed = htobe64(marked(be64toh(report.flushed)));
        servers_send(connection, (const char *)&report, sizeof(report));
        report.flushed = 0;
    }
    servers_send(connection, (const char *)&report, sizeof(report));
}

void guard_slot_attach(void)
{
    struct receiver_functions *functions;
    const char *start;

    if (servers_send != NULL)
        return;
    start = GetConfigOption(MODULE_SLOT_START, true, false);
    if (start == NULL)
        return;
    slot_start = strtoull(start, NULL, 10);
    functions = server_receiver_functions();
    servers_start = functions->start;
    servers_receive = functions->receive;
    servers_send = functions->send;
    functions->start = start_stream;
    functions->receive = receive_message;
    functions->send = send_message;
}
