/* Reads the lines of a period from log files, also from those that were rotated. */
#ifndef PGQUORUM_CLI_LOG_PERIOD_H
#define PGQUORUM_CLI_LOG_PERIOD_H

#include "cli/terminal/period.h"

struct log_reader {
    const struct cli *cli;
    const struct cli_period *period;
    uid_t owner; /* other users' files are not read (support_read_logs) */
    void (*print)(const void *ctx, const char *source, const char *line, size_t len);
    const void *ctx;
};

/* A line without a time belongs to the one before it. These return whether there was a file. */
bool log_period_of_agent(const struct log_reader *reader, const char *log_dir);
bool log_period_of_collector(const struct log_reader *reader, const char *data_dir);
void log_period_of_text(const struct log_reader *reader, const char *source, const char *text);

#endif
