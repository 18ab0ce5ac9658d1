/* Knows the package managers, and their names for PostgreSQL's server (packages.h). */

#include "packages.h"

#include "pgquorum/base/array.h"

#include <stdio.h>
#include <unistd.h>

/* apt is first, because Debian also offers the others as tools. */
static const struct manager {
    const char *path, *name;
    const char *own_version;    /* the distribution's package */
    const char *before, *after; /* a major version, in the name of its package */
} managers[] = {
    {"/usr/bin/apt-get", "apt", "postgresql", "postgresql-", ""},
    {"/usr/bin/dnf", "dnf", "postgresql-server", "postgresql", "-server"},
    {"/usr/bin/zypper", "zypper", "postgresql-server", "postgresql", "-server"},
};

const char *postgres_install_hint(unsigned major, char ret[INSTALL_HINT_LEN])
{
    const struct manager *m = FIRST_OF(managers, LENGTH_OF(managers), known, access(known->path, X_OK) == 0);

    if (m == NULL)
        snprintf(ret, INSTALL_HINT_LEN, "with this system's package manager");
    else if (major == 0)
        snprintf(ret, INSTALL_HINT_LEN, "%s install %s", m->name, m->own_version);
    else
        snprintf(ret, INSTALL_HINT_LEN, "%s install %s%u%s", m->name, m->before, major, m->after);
    return ret;
}
