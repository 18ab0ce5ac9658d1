/* What a subcommand says, and its result for scripts (docs/reference/scripting.md).
 *
 * Each subcommand collects a result in cli->result. If its option --format has the help RESULT_HELP and the value json,
 * standard output gets that object and nothing else: cli->io.out is then standard error. */
#ifndef PGQUORUM_CLI_OUTPUT_H
#define PGQUORUM_CLI_OUTPUT_H

#include <jansson.h>
#include <stdarg.h>
#include <stdbool.h>

struct cli;

#define RESULT_HELP "pretty, or json: ask nothing, and print one object with the result"
/* clang-format off */
#define RESULT_OPTION {'f', "format", "FORMAT", RESULT_HELP}
/* clang-format on */

enum { CLI_UNDECIDED = 3 }; /* the exit code if a question cannot be asked; nothing was changed */

/* These two surround the parsing of the arguments and the subcommand. output_close() returns exit_code. */
void output_open(struct cli *cli);
int output_close(struct cli *cli, int exit_code);
/* From now on, standard output is kept for the result. */
void output_use_json(struct cli *cli);
bool cli_wants_result(const struct cli *cli);

/* A JSON string that is safe to print, whatever bytes a path or a program has contributed. */
json_t *output_text(const char *fmt, va_list args) __attribute__((format(printf, 1, 0)));

int cli_say(const struct cli *cli, const char *fmt, ...) __attribute__((format(printf, 2, 3))); /* returns 0 */

/* These print a line, and add it to "warnings". */
void cli_warn(const struct cli *cli, const char *fmt, ...) /* "Warning: ..." on err */
    __attribute__((format(printf, 2, 3)));
void cli_say_warning(const struct cli *cli, const char *fmt, ...) /* the same on out */
    __attribute__((format(printf, 2, 3)));

/* These print a line, and return 1. If the subcommand fails and has not set "error", that field gets all such lines. */
int cli_error(const struct cli *cli, const char *fmt, ...) /* "Error: ..." on err */
    __attribute__((format(printf, 2, 3)));
int cli_say_failure(const struct cli *cli, const char *fmt, ...) /* as it is, on out */
    __attribute__((format(printf, 2, 3)));

/* These only record, for a caller that has its own form for the text. */
void result_warn(const struct cli *cli, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
void result_fail(const struct cli *cli, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* A request that was sent, and whose outcome is unknown, counts as a change. */
void result_set_changed(const struct cli *cli, bool changed);
/* Returns the array in this field, which the first call creates. */
json_t *result_list(const struct cli *cli, const char *field);

#endif
