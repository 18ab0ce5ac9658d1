#include "resume_stream.h"

#include "messages.h"
#include "own_segment.h"
#include "pgdata/conf/module_protocol.h"
#include "pgquorum/base/lsn.h"
#include "receiver.h"
#include "server.h"
#include "server_abi.h"
#include "short_message.h"

#include <assert.h>
#include <endian.h>
#include <libpq-events.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

static struct receiver_functions servers;

/* ---- where the upstream's WAL ends ---- */

static struct {
    uint32_t timeline;
    uint64_t lsn;
} upstream;

/* The receiver runs IDENTIFY_SYSTEM before each stream, but does not pass the position on. */
static int on_libpq_event(PGEventId event, void *details, void *unused)
{
    const PGresult *result = event == PGEVT_RESULTCREATE ? ((PGEventResultCreate *)details)->result : NULL;
    int lsn_column = LIBPQ(PQfnumber)(result, "xlogpos"), timeline_column = LIBPQ(PQfnumber)(result, "timeline");

    (void)unused;
    if (lsn_column < 0 || timeline_column < 0 || LIBPQ(PQntuples)(result) != 1)
        return true;
    upstream.timeline = (uint32_t)strtoul(LIBPQ(PQgetvalue)(result, 0, timeline_column), NULL, 10);
    if (!lsn_parse(LIBPQ(PQgetvalue)(result, 0, lsn_column), &upstream.lsn))
        upstream.lsn = 0;
    return true;
}

/* 0 if that is unknown. The receiver has just fetched the upstream's history files. */
static uint64_t upstream_end(uint32_t timeline)
{
    struct List *history;

    if (upstream.timeline <= timeline)
        return upstream.timeline == timeline ? upstream.lsn : 0;
    history = readTimeLineHistory(upstream.timeline);
    return tliInHistory(timeline, history) ? tliSwitchPoint(timeline, history, NULL) : 0;
}

/* ---- the overlap ---- */

static struct {
    bool is_pending;  /* the stream was resumed, and the receiver has not got replayed_lsn yet */
    bool is_complete; /* the upstream has sent that much */
    struct own_segment own;
    uint64_t copied_lsn; /* the receiver's file has the segment up to here, or gets the rest from the upstream */
    uint64_t replayed_lsn;
    char *held; /* the upstream's first message, which follows the copied bytes; NULL none */
    int held_len;
    struct report withheld; /* the receiver's last report; type 0 none */
} overlap;

static char buffer[WAL_MESSAGE_MAX];

static void read_own(uint64_t lsn, size_t len, char *ret)
{
    assert(len <= sizeof(buffer) - sizeof(struct wal_data));
    if (pread(overlap.own.fd, ret, len, (off_t)(lsn % (uint64_t)wal_segment_size)) != (ssize_t)len)
        server_fail("could not read the standby's own WAL again");
}

static void end_overlap(void)
{
    if (overlap.is_pending)
        close(overlap.own.fd);
    memset(&overlap, 0, sizeof(overlap));
}

static bool agent_has_judged_damage(void)
{
    FILE *file = fopen(MODULE_OVERLAP_DAMAGED, "re");
    char line[LSN_LEN] = "";
    uint64_t lsn;

    if (file == NULL)
        return false;
    if (fgets(line, sizeof(line), file) == NULL)
        line[0] = '\0';
    fclose(file);
    return lsn_parse(line, &lsn) && lsn == overlap.replayed_lsn;
}

/* PostgreSQL starts another receiver after this error. */
static void ask_agent(void)
{
    FILE *file = fopen(MODULE_OVERLAP_DIFFERS ".new", "we");
    char lsn[LSN_LEN];

    lsn_text(overlap.replayed_lsn, lsn);
    if (file != NULL) {
        fputs(lsn, file);
        if (fclose(file) == 0)
            (void)rename(MODULE_OVERLAP_DIFFERS ".new", MODULE_OVERLAP_DIFFERS);
    }
    server_fail("the upstream server's WAL differs from the WAL that this standby has replayed; "
                "pgquorum compares the two before it streams");
}

/* Leaves the standby's own bytes in the message. Returns whether the message completes the overlap. */
static bool compare(char *message, size_t len)
{
    char *bytes = message + sizeof(struct wal_data);
    struct wal_data header;
    uint64_t lsn;

    memcpy(&header, message, sizeof(header));
    lsn = be64toh(header.start_lsn);
    if (lsn < overlap.own.resume_lsn || lsn >= overlap.replayed_lsn || len > WAL_MESSAGE_MAX)
        server_fail("the upstream server has not sent the WAL that was asked for");
    len = MIN(len - sizeof(header), overlap.replayed_lsn - lsn);
    read_own(lsn, len, buffer);
    if (memcmp(bytes, buffer, len) != 0 && !agent_has_judged_damage())
        ask_agent();
    memcpy(bytes, buffer, len);
    return lsn + len == overlap.replayed_lsn;
}

/* The header of the held message tells the receiver where the upstream's WAL ends. */
static int copy_own(char **ret_message)
{
    size_t len = MIN(overlap.own.resume_lsn - overlap.copied_lsn, sizeof(buffer) - sizeof(struct wal_data));
    struct wal_data header;

    memcpy(&header, overlap.held, sizeof(header));
    header.start_lsn = htobe64(overlap.copied_lsn);
    memcpy(buffer, &header, sizeof(header));
    read_own(overlap.copied_lsn, len, buffer + sizeof(header));
    overlap.copied_lsn += len;
    *ret_message = buffer;
    return (int)(sizeof(header) + len);
}

/* ---- reports ---- */

/* The upstream then counts this standby for no commit, and leaves its slot where it is. */
static void report_no_position(void *connection, bool wants_reply)
{
    struct report report = {
        .type = STATUS_UPDATE, .time = htobe64((uint64_t)GetCurrentTimestamp()), .wants_reply = wants_reply};

    servers.send(connection, (const char *)&report, sizeof(report));
}

/* The receiver does not repeat a report whose positions have not changed. */
static void release_report(void *connection)
{
    struct report report = overlap.withheld;

    (void)unlink(MODULE_OVERLAP_DIFFERS);
    (void)unlink(MODULE_OVERLAP_DAMAGED);
    end_overlap();
    if (report.type == STATUS_UPDATE)
        servers.send(connection, (const char *)&report, sizeof(report));
}

/* ---- the receiver's functions ---- */

static bool start_stream(void *connection, struct stream_options *options)
{
    struct segment_request request = {.segment_size = (uint32_t)wal_segment_size,
                                      .block_size = (uint32_t)server_number("wal_block_size"),
                                      .timeline = options->timeline,
                                      .upstream_lsn = upstream_end(options->timeline)};
    uint64_t segment_lsn = options->start_lsn;

    end_overlap();
    request.replayed_lsn = GetXLogReplayRecPtr(&request.replayed_timeline);
    if (request.replayed_lsn - request.replayed_lsn % request.segment_size != segment_lsn ||
        !own_segment_find(&request, &overlap.own))
        return servers.start(connection, options);
    assert(overlap.own.resume_lsn < MIN(request.replayed_lsn, request.upstream_lsn));
    overlap.is_pending = true;
    overlap.replayed_lsn = request.replayed_lsn;
    overlap.copied_lsn = overlap.own.timeline == options->timeline ? overlap.own.resume_lsn : segment_lsn;
    options->start_lsn = overlap.own.resume_lsn;
    return servers.start(connection, options);
}

static int receive_message(void *connection, char **message, int *socket)
{
    int len = overlap.held_len;

    if (overlap.held == NULL) {
        len = servers.receive(connection, message, socket);
        if (!overlap.is_pending || len <= (int)sizeof(struct wal_data) || (*message)[0] != WAL_DATA)
            return len;
        overlap.is_complete = compare(*message, (size_t)len);
        overlap.held = *message;
        overlap.held_len = len;
    }
    if (overlap.copied_lsn < overlap.own.resume_lsn)
        return copy_own(message);
    *message = overlap.held;
    overlap.held = NULL;
    if (overlap.is_complete)
        release_report(connection);
    return len;
}

static void send_message(void *connection, const char *message, int len)
{
    if (!overlap.is_pending || len != (int)sizeof(struct report) || message[0] != STATUS_UPDATE) {
        servers.send(connection, message, len);
        return;
    }
    memcpy(&overlap.withheld, message, sizeof(overlap.withheld));
    report_no_position(connection, overlap.withheld.wants_reply);
}

/* S336. The stream may have had a part of a record that the next timeline leaves out. The sender keeps the last report,
 * and would take it for a position on that timeline. */
static void end_stream(void *connection, uint32_t *ret_next_timeline)
{
    report_no_position(connection, false);
    servers.end(connection, ret_next_timeline);
}

void resume_stream_attach(struct receiver_connection *connection)
{
    struct receiver_functions *functions = server_receiver_functions();

    (void)LIBPQ(PQregisterEventProc)(connection->libpq, on_libpq_event, "pgquorum", NULL);
    servers = *functions;
    *functions = (struct receiver_functions){start_stream, end_stream, receive_message, send_message};
}
