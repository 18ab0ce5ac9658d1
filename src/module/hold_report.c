#include "hold_report.h"

#include "messages.h"
#include "server.h"
#include "server_abi.h"

#include <string.h>

enum { PATIENCE_US = 1000000 };

static send_function *servers_send;
static uint64_t released; /* the last position that the publisher was told; big-endian, as it is only compared */

/* A position of the publisher that waits for the standbys. No later one replaces it, so lagging standbys reach it. */
static struct {
    uint64_t position;
    uint64_t local_lsn; /* its rows end before this; 0: nothing waits */
} withheld;

/* A new worker takes the commits of the one before it for flushed, though they were asynchronous. */
static void flush_earlier_commits(void)
{
    uint64_t end = GetXLogInsertRecPtr();

    if (end % (uint64_t)wal_segment_size == WAL_PAGE_HEADER_MAX) /* the next record would follow a header */
        end -= WAL_PAGE_HEADER_MAX;
    else if (end % (uint64_t)server_number("wal_block_size") == WAL_PAGE_HEADER_MIN)
        end -= WAL_PAGE_HEADER_MIN;
    XLogFlush(end);
}

static void withhold(uint64_t position)
{
    if (released == 0)
        flush_earlier_commits();
    withheld.position = position;
    withheld.local_lsn = GetFlushRecPtr(NULL);
}

/* Returns whether the withheld position is released now. */
static bool try_release(void)
{
    (void)server_reload(); /* a busy worker puts that off */
    if (server_confirmed_lsn() < withheld.local_lsn && server_commits_wait())
        return false;
    released = withheld.position;
    withheld.local_lsn = 0;
    return true;
}

/* An idle worker sends its next report only after wal_receiver_status_interval, and the publisher's commits may wait
 * for that. So a report waits for standbys that keep up. If they do not, the worker goes on, and nobody times out. */
static void release_up_to(uint64_t position)
{
    bool standbys_lag = withheld.local_lsn != 0;
    int64_t began_us = GetCurrentTimestamp();

    if ((standbys_lag && !try_release()) || position == released)
        return;
    withhold(position);
    while (!try_release() && !standbys_lag && (uint64_t)(GetCurrentTimestamp() - began_us) < PATIENCE_US)
        server_sleep(1);
}

/* A report without a flushed position moves no slot, and the publisher's shutdown does not wait for a better one. */
static void send_message(void *connection, const char *message, int len)
{
    uint64_t released_before = released;
    struct report report;

    if (len < (int)sizeof(report) || message[0] != STATUS_UPDATE) {
        servers_send(connection, message, len);
        return;
    }
    memcpy(&report, message, sizeof(report));
    if (report.flushed != 0 && report.flushed != released) {
        release_up_to(report.flushed);
        report.flushed = released != released_before ? released : 0;
    }
    servers_send(connection, (const char *)&report, sizeof(report));
}

/* A subscription's worker commits at least once before it connects to its publisher. Other workers send no report. */
void hold_report_attach(void)
{
    if (servers_send != NULL)
        return;
    servers_send = server_receiver_functions()->send;
    server_receiver_functions()->send = send_message;
}
