/* The agent has no right to reboot its host. It asks pgquorum-reboot@.service, which systemd starts as root for each
 * connection to pgquorum-reboot.socket. That unit reboots only if the operating system itself asks for it.
 *
 * The request is the line "check" or "reboot". The answer is the name of an enum host_state, a space, and the detail.
 */
#ifndef PGQUORUM_REBOOT_UNIT_H
#define PGQUORUM_REBOOT_UNIT_H

#include "pgquorum/raft/status.h"

#define REBOOT_UNIT_VERB "reboot-unit"

/* The unit's program, with the connection as its standard input and output. Returns the exit code. */
int reboot_unit_main(void);
/* Blocks for at most 70 seconds. */
struct host_status reboot_unit_ask(bool reboots);

#endif
