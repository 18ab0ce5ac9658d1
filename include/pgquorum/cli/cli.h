#ifndef PGQUORUM_CLI_H
#define PGQUORUM_CLI_H

#include <stdint.h>
#include <stdio.h>

/* The command line client: a table of verbs, each a client of the REST API like any other. What the
 * verbs print and ask, word for word, is in spec/cli.md; a refused operation exits 1. */

struct cli;

struct cli_option {
    char letter;       /* 0: none */
    const char *name;  /* without the dashes, NULL none */
    const char *value; /* what stands for the value in the help; NULL: a flag */
    const char *help;  /* empty: accepted, but hidden */
};

/* A command such as `restore`, or a subcommand such as `restore table`. A list of subcommands ends with a row without a
 * name. The row named "" describes the command when no subcommand is given; without that row, one must be. */
struct cli_verb {
    const char *task; /* a command's heading in the help */
    bool common;      /* the short help lists it */
    const char *name, *summary;
    const char *usage;   /* what follows the name, e.g. "[OPTIONS] [CLUSTER_NAME]"; it sets the number of arguments */
    const char *details; /* paragraphs, each on one line; NULL none */
    const char *loses;   /* the data that it can lose; NULL none */
    const char *example; /* without the program's name */
    const char *surplus; /* the error for one argument too many, if that may be a secret; NULL: it is quoted */
    int (*run)(struct cli *cli); /* a command's; returns the exit code. NULL: the agent, see main.c */
    /* Ends with an entry without letter and name; NULL none. Those of a command go with each of its subcommands. */
    const struct cli_option *options;
    const struct cli_verb *subcommands; /* NULL none */
};

/* All verbs, in the order of the help; *ret_n of them. */
const struct cli_verb *cli_verbs(size_t *ret_n);

/* The whole client: parse argv, run the verb, return the exit code (0, 1, 2). */
int cli_main(int argc, char **argv);

/* The same on streams of the caller, for tests. wall_us 0: the real time. */
struct cli_streams {
    FILE *in, *out, *err;
    char *const *environ_vars;
    uint64_t wall_us;
};
int cli_run(const struct cli_streams *streams, int argc, char **argv);

#endif
