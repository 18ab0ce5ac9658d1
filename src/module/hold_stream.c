#include "hold_stream.h"

#include "messages.h"
#include "server.h"
#include "server_abi.h"

#include <endian.h>
#include <poll.h>
#include <stddef.h>
#include <string.h>
#include <sys/param.h>

enum { SLEEP_MAX_MS = 20, KEEPALIVE_MS = 500, ALL_ENTRIES = 0 }; /* instead of the hash of one entry of a cache */

enum { DATA_ROW = 'D' }; /* a type of message */

static struct comm_methods ours;
static const struct comm_methods *servers;
static size_t priority_offset;

/* ---- what the standbys have ---- */

/* A confirmed position that is known to be the end of a record. WAL is flushed and sent up to the end of a record or of
 * a page, so only a position at a page's border can be inside a record. Replay always ends with a record. */
static uint64_t confirmed_record_end(void)
{
    static uint64_t end;
    uint64_t replayed = WalSndCtl->lsn[ABI_SYNC_REP_WAIT_APPLY];
    uint64_t confirmed = server_confirmed_lsn();

    if (confirmed % WAL_PAGE_MIN > WAL_PAGE_HEADER_MAX)
        end = confirmed;
    else if (replayed <= confirmed)
        end = MAX(end, replayed);
    return end;
}

/* ---- the wait ---- */

/* Such a consumer would wait for itself. */
static bool is_listed_as_standby(void)
{
    int priority;

    if (!am_db_walsender)
        return false;
    memcpy(&priority, (const char *)MyWalSnd + priority_offset, sizeof(priority));
    return priority > 0;
}

/* Whether this process's consumer must wait for the standbys. */
static bool consumers_wait(void)
{
    if (server_reload() && am_db_walsender) /* as in the sender's own loops, which do not run meanwhile */
        SyncRepInitConfig();
    return server_commits_wait() && !is_listed_as_standby();
}

/* A sender that outlived its consumer would keep the slot, and one of the max_wal_senders that the standbys need. */
static bool consumer_has_left(void)
{
    struct pollfd connection = {.events = POLLRDHUP};

    if (!server_has_client())
        return false;
    connection.fd = *(const int *)(const void *)MyProcPort;
    return poll(&connection, 1, 0) > 0;
}

/* Keeps the consumer from giving up. The sender reads no reply before the wait ends. It needs one then, or it would
 * time the consumer out. */
static void send_keepalive(bool wants_reply)
{
    struct keepalive message = {.type = KEEPALIVE,
                                .lsn = htobe64(MIN(MyWalSnd->sent_lsn, confirmed_record_end())),
                                .time = htobe64((uint64_t)GetCurrentTimestamp()),
                                .wants_reply = wants_reply};

    if (wants_reply || !servers->is_send_pending())
        servers->putmessage_noblock(COPY_DATA, (const char *)&message, sizeof(message));
    (void)servers->flush_if_writable();
}

/* Waits until the standbys have confirmed `lsn`, or a record that ends after `record_start`. Returns false if
 * consumers do not wait.
 *
 * PostgreSQL's own wait has no timeout and loads no settings, so this one polls. A fast shutdown only asks a sender to
 * finish its work, so one that is still held ends itself. */
static bool await_standbys(uint64_t lsn, uint64_t record_start, bool streaming)
{
    long waited_ms = 0, keepalives = 0;

    while (server_confirmed_lsn() < lsn && confirmed_record_end() <= record_start) {
        long sleep_ms = MIN(1 + waited_ms / 8, SLEEP_MAX_MS);

        if (!consumers_wait())
            return false;
        if (waited_ms / KEEPALIVE_MS > keepalives) {
            keepalives++;
            if (server_stops() || consumer_has_left())
                raise(SIGTERM);
            else if (streaming)
                send_keepalive(keepalives == 1);
        }
        server_sleep(sleep_ms);
        waited_ms += sleep_ms;
        SetLatch(MyLatch); /* the sender must look for new WAL again before it sleeps */
    }
    return true;
}

/* ---- the messages ---- */

/* A row's own position would not do, because consumers pass rows on before they see the commit. So this waits for the
 * record that is being decoded. Its start is known, and it ends within the flushed WAL. */
static void await_decoded_record(void)
{
    static uint64_t released_start;
    uint64_t start = MyWalSnd->sent_lsn;

    if (start < confirmed_record_end() || start == released_start || !consumers_wait())
        return;
    if (await_standbys(GetFlushRecPtr(NULL), start, true))
        released_start = start;
}

/* Consumers also confirm and store the position in a keepalive. They may have asked to start beyond the WAL. */
static void await_position(const char *data)
{
    struct keepalive message;

    memcpy(&message, data, sizeof(message));
    if (consumers_wait())
        (void)await_standbys(MIN(be64toh(message.lsn), GetFlushRecPtr(NULL)), UINT64_MAX, true);
}

static void put_stream_message(char type, const char *data, size_t len)
{
    if (type == COPY_DATA && len > 0 && data[0] == WAL_DATA)
        await_decoded_record();
    else if (type == COPY_DATA && len >= sizeof(struct keepalive) && data[0] == KEEPALIVE)
        await_position(data);
    servers->putmessage_noblock(type, data, len);
}

/* A row from a sender that has a slot is the result of CREATE_REPLICATION_SLOT. That slot's snapshot is built from the
 * WAL, so a table's first copy would have the rows of commits that still wait. */
static int put_message(char type, const char *data, size_t len)
{
    if (type == DATA_ROW && MyReplicationSlot != NULL && consumers_wait())
        (void)await_standbys(GetFlushRecPtr(NULL), UINT64_MAX, false);
    return servers->putmessage(type, data, len);
}

void hold_stream_attach(void)
{
    if (!am_db_walsender)
        return;
    priority_offset = SENDER_PRIORITY_OFFSET(server_major());
    servers = server_replace_output(&ours);
    ours.putmessage = put_message;
    ours.putmessage_noblock = put_stream_message;
}

/* ---- consumers that poll with SQL ---- */

/* The caches are also emptied while an error is passed on, and at any time when too many invalidations have queued up.
 * A standby's worker that synchronizes slots must load new settings itself. */
static bool is_about_to_decode(void)
{
    if (MyReplicationSlot == NULL || MyDatabaseId == 0 || (am_walsender && ActivePortal == NULL))
        return false;
    return CurrentMemoryContext != ErrorContext && !HistoricSnapshotActive() && !RecoveryInProgress();
}

/* The functions that read or advance a logical slot empty the catalog caches once they hold the slot and have fixed the
 * end of the WAL that they will read. Nothing is decoded yet, so a canceled wait consumes no change. PostgreSQL 17
 * waits for a failover slot's standbys in the same place. */
static void on_invalidation(uintptr_t unused, int cache, uint32_t hash)
{
    uint64_t flushed;

    (void)unused, (void)cache;
    if (hash != ALL_ENTRIES || !is_about_to_decode())
        return;
    flushed = GetFlushRecPtr(NULL);
    if (flushed % WAL_PAGE_MIN == 0) /* it may be inside a record, which the function reads to its end */
        (void)await_standbys(UINT64_MAX, flushed - 1, false);
    else
        (void)await_standbys(flushed, UINT64_MAX, false);
}

void hold_stream_init(void)
{
    CacheRegisterSyscacheCallback(ABI_AGGFNOID, on_invalidation, 0); /* any cache would do; this one rarely changes */
}
