/* The command with which an operator installs PostgreSQL on this host. */
#ifndef PGQUORUM_OS_PACKAGES_H
#define PGQUORUM_OS_PACKAGES_H

enum { INSTALL_HINT_LEN = 96 };

/* Such as "apt install postgresql-17". `major` 0 stands for the distribution's own version. Returns `ret`. */
const char *postgres_install_hint(unsigned major, char ret[INSTALL_HINT_LEN]);

#endif
