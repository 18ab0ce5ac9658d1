#include "outdated.h"

#include "connection.h"
#include "pgquorum/base/json.h"

void outdated_say(FILE *out, const struct cluster *c, const char *added, const char *removed)
{
    bool has_one_address = c != NULL && cluster_vips_nr(c) == 1;

    if (added == NULL && removed == NULL)
        return;
    fprintf(out, "\nConnection strings that list the hosts%s are now outdated\n",
            has_one_address ? "" : ", and files of `pgquorum dsn -f haproxy`,");
    if (added != NULL)
        fprintf(out, "  - if they lack %s: they stop working when that host becomes the primary.\n", added);
    if (removed != NULL)
        fprintf(out, "  - if they have %s: logins may wait for that host, or read old data there.\n", removed);
    fprintf(out, "Print them again with `pgquorum dsn`, and give them to the applications.\n%s\n",
            has_one_address ? "Strings with the virtual IP stay valid." : OUTDATED_HAPROXY);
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
