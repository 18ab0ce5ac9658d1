#include "pgdata/wal/longer_segment.h"
#include "pgdata/wal/prefetch.h"
#include "jobs/common/job.h"
#include "node/run.h"
#include "pgquorum/cli/cli.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/pgdata/timeline_archive.h"
#include "services/health/reboot_unit.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* The agent (with PostgreSQL or as a witness), or one of the command line's verbs (cli.h). By the names of Patroni's
 * programs, as links to this one, it takes their arguments: units and scripts need no change. */

/* Patroni has these as options of the agent. Where the first of them stands, 0: nowhere before `end`. */
static int agent_option(int end, char **argv)
{
    static const char *const options[] = {"--validate-config", "--generate-config", "--generate-sample-config"};

    for (int at = 1; at < end; at++) {
        for (size_t i = 0; i < sizeof(options) / sizeof(options[0]); i++) {
            if (strcmp(argv[at], options[i]) == 0)
                return at;
        }
    }
    return 0;
}

static int agent_main(int argc, char **argv, const char *verb)
{
    char *const first = argv[0];
    int rv;

    argv[0] = (char *)(uintptr_t)verb;
    rv = run_main(argc, argv, environ);
    argv[0] = first;
    return rv;
}

int main(int argc, char **argv)
{
    const char *name = strrchr(argv[0], '/'), *first = argc > 1 ? argv[1] : "";
    bool patroni;
    int option;

    name = name == NULL ? argv[0] : name + 1;
    patroni = strcmp(name, "patroni") == 0;
    if (strcmp(first, "--version") == 0 && strcmp(name, "patronictl") != 0) {
        printf("%s %s\n", name, patroni ? PATRONI_VERSION : PGQUORUM_VERSION);
        return 0;
    }
    if (argc == 3 && strcmp(first, "backup-job") == 0)
        return job_main(argv[2]);
    if (argc == 2 && strcmp(first, REBOOT_UNIT_VERB) == 0)
        return reboot_unit_main();
    if (argc == 4 && strcmp(first, LONGER_SEGMENT_VERB) == 0)
        return segment_is_longer(argv[2], argv[3]) ? 0 : 1;
    if (argc == 3 && strcmp(first, END_PREFETCH_VERB) == 0) {
        prefetch_end(argv[2]);
        return 0;
    }
    option = agent_option(patroni || argc < 2 ? argc : 2, argv);
    if (option != 0) { /* a verb comes first */
        char *verb = argv[option] + 2;

        memmove(&argv[2], &argv[1], (size_t)(option - 1) * sizeof(*argv));
        argv[1] = verb;
        return cli_main(argc, argv);
    }
    if (patroni)
        return agent_main(argc, argv, "run");
    if (strcmp(name, "patroni_raft_controller") == 0)
        return agent_main(argc, argv, "witness");
    if (strcmp(name, "patronictl") != 0 && (strcmp(first, "run") == 0 || strcmp(first, "witness") == 0))
        return run_main(argc - 1, argv + 1, environ);
    return cli_main(argc, argv);
}
