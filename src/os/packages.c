/* Knows the package managers, and their names for PostgreSQL's server (packages.h). */

#include "packages.h"

#include "pgquorum/base/array.h"

#include <stdio.h>
#include <unistd.h>

static const char *const dpkg_query[] = {"dpkg-query", "--search", NULL};
static const char *const rpm_query[] = {"rpm", "--query", "--queryformat=[%{=NAME}: %{FILENAMES}\\n]", "--file", NULL};

/* apt is first, because Debian also offers the others as tools. */
static const struct manager {
    const char *path, *name;
    const char *own_version;    /* the distribution's package */
    const char *before, *after; /* a major version, in the name of its package */
    const char *const *owner_query;
} managers[] = {
    {"/usr/bin/apt-get", "apt", "postgresql", "postgresql-", "", dpkg_query},
    {"/usr/bin/dnf", "dnf", "postgresql-server", "postgresql", "-server", rpm_query},
    {"/usr/bin/zypper", "zypper", "postgresql-server", "postgresql", "-server", rpm_query},
};

static const struct manager *find_manager(void)
{
    return FIRST_OF(managers, LENGTH_OF(managers), known, access(known->path, X_OK) == 0);
}

const char *package_manager(void)
{
    const struct manager *m = find_manager();

    return m != NULL ? m->name : NULL;
}

const char *const *package_owner_query(void)
{
    const struct manager *m = find_manager();

    return m != NULL ? m->owner_query : NULL;
}

const char *postgres_install_hint(unsigned major, char ret[INSTALL_HINT_LEN])
{
    const struct manager *m = find_manager();

    if (m == NULL)
        snprintf(ret, INSTALL_HINT_LEN, "with this system's package manager");
    else if (major == 0)
        snprintf(ret, INSTALL_HINT_LEN, "%s install %s", m->name, m->own_version);
    else
        snprintf(ret, INSTALL_HINT_LEN, "%s install %s%u%s", m->name, m->before, major, m->after);
    return ret;
}
