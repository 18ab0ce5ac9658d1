/* The commands with which an operator installs packages on this host. */
#ifndef PGQUORUM_OS_PACKAGES_H
#define PGQUORUM_OS_PACKAGES_H

enum { INSTALL_HINT_LEN = 96 };

/* Such as "apt install postgresql-17". `major` 0 stands for the distribution's own version. Returns `ret`. */
const char *postgres_install_hint(unsigned major, char ret[INSTALL_HINT_LEN]);
/* "apt", "dnf" or "zypper", each of which takes `install PACKAGE...`; NULL if this host has none of them. */
const char *package_manager(void);
/* The first words of a command that prints "PACKAGE: FILE" for the files that follow, and perhaps for others. The list
 * ends with NULL. NULL without a package manager. */
const char *const *package_owner_query(void);

#endif
