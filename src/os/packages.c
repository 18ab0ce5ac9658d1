/* Knows the package managers, and their names for PostgreSQL's server (packages.h). */

#include "packages.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "program.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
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

bool packages_are_busy(bool keep_out)
{
    static const char *const locks[] = {"/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock", "/var/lib/rpm/.rpm.lock"};

    EACH_OF(locks, LENGTH_OF(locks), path) {
        struct flock lock = {.l_type = F_WRLCK};
        int fd = open(*path, O_RDWR | O_CLOEXEC);
        bool is_held;

        if (fd < 0)
            continue;
        is_held = keep_out ? fcntl(fd, F_SETLK, &lock) != 0 : fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
        if (is_held || !keep_out)
            close(fd);
        if (is_held)
            return true;
    }
    return false;
}

/* Debian's list has a package again for each of its updates. */
static void add_package(char list[REASON_LEN], const char *line)
{
    char padded[REASON_LEN + 4], item[NAME_LEN + 4];
    int len = (int)strcspn(line, "\n");

    snprintf(padded, sizeof(padded), ", %s,", list);
    snprintf(item, sizeof(item), " %.*s,", len, line);
    if (len > 0 && strstr(padded, item) == NULL)
        text_append(list, REASON_LEN, "%s%.*s", list[0] != '\0' ? ", " : "", len, line);
}

/* It exits with 1 for a reboot, but also for any error, so only its list of packages says yes. */
static int ask_dnf(char ret[REASON_LEN])
{
    enum { LIMIT_MS = 60000 };
    static const char bullet[] = "\n  * ";
    const struct program dnf = {.argv = (const char *[]){"dnf", "--cacheonly", "--disablerepo=*",
                                                         "--disableplugin=subscription-manager", "needs-restarting",
                                                         "--reboothint", NULL},
                                .input = "",
                                .capture = CAPTURE_STDOUT,
                                .limit_ms = LIMIT_MS};
    buf_auto output = {.max = 1 << 16};

    if (program_run(&dnf, &output) == 0)
        return 0;
    for (const char *at = buf_cstr(&output); (at = strstr(at, bullet)) != NULL; at++)
        add_package(ret, at + strlen(bullet));
    if (ret[0] != '\0')
        return 1;
    snprintf(ret, REASON_LEN, "`dnf needs-restarting`, from the package dnf-plugins-core, fails there");
    return -1;
}

int packages_need_reboot(char ret[REASON_LEN])
{
    const struct manager *m = find_manager();
    char line[NAME_LEN];
    FILE *list;

    ret[0] = '\0';
    if (access("/run/reboot-required", F_OK) != 0)
        return m != NULL && same_text(m->name, "dnf") ? ask_dnf(ret) : 0;
    list = fopen("/run/reboot-required.pkgs", "re");
    if (list == NULL)
        return 1;
    while (fgets(line, sizeof(line), list) != NULL)
        add_package(ret, line);
    fclose(list);
    return 1;
}
