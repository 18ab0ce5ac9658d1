/* This host's package manager: its commands, its locks, and whether its updates need a reboot. */
#ifndef PGQUORUM_OS_PACKAGES_H
#define PGQUORUM_OS_PACKAGES_H

#include "pgquorum/base/limits.h"

enum { INSTALL_HINT_LEN = 96 };

/* Such as "apt install postgresql-17". `major` 0 stands for the distribution's own version. Returns `ret`. */
const char *postgres_install_hint(unsigned major, char ret[INSTALL_HINT_LEN]);
/* "apt", "dnf" or "zypper", each of which takes `install PACKAGE...`; NULL if this host has none of them. */
const char *package_manager(void);
/* The first words of a command that prints "PACKAGE: FILE" for the files that follow, and perhaps for others. The list
 * ends with NULL. NULL without a package manager. */
const char *const *package_owner_query(void);

/* These two block, and need root. */

/* Whether an installation holds a lock of dpkg or rpm. With `keep_out`, this process otherwise holds them until it
 * exits. */
bool packages_are_busy(bool keep_out);
/* 1 if the operating system asks for a reboot, with the packages that it names; 0 if not; -1 with the error. */
int packages_need_reboot(char ret[REASON_LEN]);

#endif
