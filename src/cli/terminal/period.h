/* The options --since and --until. */
#ifndef PGQUORUM_CLI_PERIOD_H
#define PGQUORUM_CLI_PERIOD_H

#include "cli/internal.h"

struct cli_period {
    bool given;
    int64_t since_s, until_s; /* since 1970; 0 and the present where an option is absent */
};

/* 0 or the exit code. */
int period_get(const struct cli *cli, struct cli_period *ret);

#endif
