#ifndef PGQUORUM_SYSTEMD_H
#define PGQUORUM_SYSTEMD_H

#include <stdint.h>

/* systemd's notification protocol: datagrams to NOTIFY_SOCKET. Outside of systemd nothing happens. */

/* "READY=1", "STATUS=...", several divided by newlines. Never blocks. */
void systemd_notify(const char *text);
/* How often WATCHDOG=1 is to be sent: half of what the unit allows. 0: not at all. */
uint64_t systemd_watchdog_ms(void);

#endif
