#include "guard_slot.h"

#include "hold_cancel.h"
#include "messages.h"
#include "server.h"
#include "server_abi.h"

#include <endian.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static send_function *servers_send;
static receive_function *servers_receive;
static uint64_t slot_start;
static bool slot_is_checked;

/* The last marked position that is not after `lsn`. */
static uint64_t marked(uint64_t lsn)
{
    return lsn - (lsn - MODULE_SLOT_MARK) % MODULE_SLOT_MODULUS;
}

/* A sender that has had no report begins with a keepalive, which has the position of the slot that it has taken. */
static bool shows_intact_slot(const char *message, int len)
{
    struct keepalive keepalive;
    uint64_t position;

    if (len < (int)sizeof(keepalive) || message[0] != KEEPALIVE)
        return false;
    memcpy(&keepalive, message, sizeof(keepalive));
    position = be64toh(keepalive.lsn);
    return position == slot_start || position == marked(position);
}

static int receive_message(void *connection, char **message, int *socket)
{
    int len = servers_receive(connection, message, socket);

    if (len <= 0 || slot_is_checked)
        return len;
    if (!shows_intact_slot(*message, len)) {
        fputs("pgquorum: the import's worker stops, because the source's slot is not where the import has left it\n",
              stderr);
        proc_exit(1);
    }
    slot_is_checked = true;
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
    if (!slot_is_checked)
        return;
    memcpy(&report, message, sizeof(report));
    if (report.flushed != 0) {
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

    if (servers_send != NULL || WalReceiverFunctions == NULL)
        return;
    start = GetConfigOption(MODULE_SLOT_START, true, false);
    if (start == NULL)
        return;
    slot_start = strtoull(start, NULL, 10);
    functions = server_receiver_functions();
    servers_receive = functions->receive;
    servers_send = functions->send;
    functions->receive = receive_message;
    functions->send = send_message;
}
