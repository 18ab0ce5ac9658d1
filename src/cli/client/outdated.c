#include "outdated.h"

#include "connection.h"
#include "pgquorum/base/json.h"

void outdated_say(FILE *out, const struct cluster *c, const char *added, const char *removed)
{
    if (added == NULL && removed == NULL)
        return;
    fputs("\nConnection strings that list the hosts, and files of `pgquorum dsn -f haproxy`, are now outdated\n", out);
    if (added != NULL)
        fprintf(out, "  - if they lack %s: they stop working when that host becomes the primary.\n", added);
    if (removed != NULL)
        fprintf(out, "  - if they have %s: logins may wait for that host, or read old data there.\n", removed);
    fputs("Print them again with `pgquorum dsn`, and give them to the applications.\n" OUTDATED_HAPROXY "\n", out);
    if (c != NULL && cluster_vips_nr(c) == 1)
        fputs("Strings with the virtual IP stay valid.\n", out);
}

const char *outdated_host(const struct cluster *c, const char *name)
{
    const struct api_member *member = cluster_member(c, name);

    if (member == NULL)
        return name;
    if (member->role == API_WITNESS)
        return NULL;
    return member->host[0] != '\0' ? member->host : name;
}
