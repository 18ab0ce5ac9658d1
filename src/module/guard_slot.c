#include "guard_slot.h"

#include "messages.h"
#include "pgdata/conf/module_protocol.h"
#include "server.h"
#include "server_abi.h"

#include <endian.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { IGNORED_TYPE = '-' }; /* a worker ignores messages of types that it does not know */

enum {
    LIMIT_EVERY_US = 200000, /* each new limit costs a flush of the WAL */
    REPORT_EVERY_US = 1000000,
};

static start_function *servers_start;
static send_function *servers_send;
static receive_function *servers_receive;

static enum { CHECKING_SLOT, SEEKING_LAST_COMMIT, APPLYING } phase;
static uint64_t slot_start;
static uint64_t last_commit; /* where the last commit that was applied here ends at the source; 0: there is none */
static uint64_t seek_lsn;    /* how far the source has searched for it */

static uint16_t limit_origin, times_origin; /* 0: the import has none */
static uint64_t limit;
static int64_t limit_stored_us;
static const struct change *pending_commit; /* the message that the worker is applying, if that is a commit */
static struct report last_report;
static int64_t reported_us;

/* The last marked position that is not after `lsn`. */
static uint64_t marked(uint64_t lsn)
{
    return lsn - (lsn - MODULE_SLOT_MARK) % MODULE_SLOT_MODULUS;
}

static void store(uint16_t origin, uint64_t value)
{
    if (origin != 0)
        replorigin_advance(origin, value, 0, true, true);
}

static void store_limit(uint64_t value)
{
    limit = value;
    store(limit_origin, value);
    XLogFlush(XactLastRecEnd);
}

static void stop_worker(uint64_t reason)
{
    fprintf(stderr, "pgquorum: the import's worker stops, because %s\n",
            reason == MODULE_SOURCE_REVERTED
                ? "the source has lost a commit that was imported, as it does when it is reverted to a snapshot"
                : "the source's slot is not where the import has left it");
    if (limit != reason)
        store_limit(reason);
    proc_exit(1);
}

/* The low 32 bits of the microseconds tell commits apart. A crash can lose the commit whose time was just stored, so
 * the origin has the time before it too. */
static void store_time(const struct change *commit)
{
    uint32_t time = (uint32_t)be64toh(commit->commit_time);
    uint64_t times = replorigin_get_progress(times_origin, false);

    if ((uint32_t)times != time)
        store(times_origin, times << 32 | time);
}

static bool has_stored_time(const struct change *commit)
{
    uint32_t time = (uint32_t)be64toh(commit->commit_time);
    uint64_t times = replorigin_get_progress(times_origin, false);

    return times_origin == 0 || time == (uint32_t)times || time == times >> 32;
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
    limit = limit_origin != 0 ? replorigin_get_progress(limit_origin, false) : UINT64_MAX;
    if (limit == MODULE_SOURCE_REVERTED)
        stop_worker(MODULE_SOURCE_REVERTED);
    if (position == 0 || (position != slot_start && (position != marked(position) || position > limit)))
        stop_worker(MODULE_SLOT_MOVED);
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
    if (change.kind == COMMIT && seek_lsn == last_commit && has_stored_time(&change))
        phase = APPLYING;
    else if (seek_lsn >= last_commit)
        stop_worker(MODULE_SOURCE_REVERTED);
}

/* What may be confirmed now, of all up to `flushed`. 0: nothing. */
static uint64_t confirmable(uint64_t flushed)
{
    uint64_t position = marked(flushed);

    if (limit_origin == 0 || position == limit)
        return position;
    if (reported_us >= limit_stored_us && reported_us < limit_stored_us + LIMIT_EVERY_US)
        return 0;
    store_limit(position);
    limit_stored_us = reported_us;
    return position;
}

/* The publisher's shutdown waits until the last report has the exact position as flushed, or else as written if it has
 * no flushed one. So a second report follows the marked one. */
static void send_report(void *connection, struct report report)
{
    reported_us = GetCurrentTimestamp();
    if (phase == SEEKING_LAST_COMMIT) {
        report.written = htobe64(seek_lsn);
        report.flushed = report.applied = 0;
    }
    last_report = report;
    last_report.wants_reply = false;
    if (report.flushed != 0) {
        report.flushed = htobe64(confirmable(be64toh(report.flushed)));
        servers_send(connection, (const char *)&report, sizeof(report));
        report.flushed = 0;
    }
    servers_send(connection, (const char *)&report, sizeof(report));
}

static void send_message(void *connection, const char *message, int len)
{
    struct report report;

    if (len < (int)sizeof(report) || message[0] != STATUS_UPDATE) {
        servers_send(connection, message, len);
    } else if (phase != CHECKING_SLOT) {
        memcpy(&report, message, sizeof(report));
        send_report(connection, report);
    }
}

/* A keepalive queues behind the rows. So a worker that applies them slowly would be silent for longer than the source's
 * wal_sender_timeout, and would then begin the same transaction again. */
static void repeat_report(void *connection)
{
    if (last_report.type == STATUS_UPDATE && (uint64_t)(GetCurrentTimestamp() - reported_us) >= REPORT_EVERY_US)
        send_report(connection, last_report);
}

static void note_commit(const char *message, int len)
{
    static struct change change;

    if (len < (int)sizeof(change) || message[0] != WAL_DATA || message[offsetof(struct change, kind)] != COMMIT)
        return;
    memcpy(&change, message, sizeof(change));
    pending_commit = &change;
}

static int receive_message(void *connection, char **message, int *socket)
{
    int len;

    pending_commit = NULL;
    repeat_report(connection);
    len = servers_receive(connection, message, socket);
    if (len > 0 && phase == CHECKING_SLOT)
        check_slot(keepalive_lsn(*message, len));
    else if (len > 0 && phase == SEEKING_LAST_COMMIT)
        seek_last_commit(*message, len);
    else
        note_commit(*message, len);
    return len;
}

static uint64_t setting_number(const char *name)
{
    const char *value = GetConfigOption(name, true, false);

    return value != NULL ? strtoull(value, NULL, 10) : 0;
}

static void attach(void)
{
    struct receiver_functions *functions;

    slot_start = setting_number(MODULE_SLOT_START);
    if (slot_start == 0)
        return;
    limit_origin = (uint16_t)setting_number(MODULE_SLOT_LIMIT);
    times_origin = (uint16_t)setting_number(MODULE_COMMIT_TIMES);
    functions = server_receiver_functions();
    servers_start = functions->start;
    servers_receive = functions->receive;
    servers_send = functions->send;
    functions->start = start_stream;
    functions->receive = receive_message;
    functions->send = send_message;
}

/* The worker's own origin advances only with a transaction that has written. */
void guard_slot_commit(void)
{
    if (servers_send == NULL)
        attach();
    else if (pending_commit != NULL && GetTopTransactionIdIfAny() != 0)
        store_time(pending_commit);
}
