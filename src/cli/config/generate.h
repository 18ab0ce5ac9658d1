#ifndef PGQUORUM_CLI_GENERATE_H
#define PGQUORUM_CLI_GENERATE_H

#include "cli/internal.h"

/* What both generators share (generate.c). */

#define FIXME "#FIXME" /* stands where only the operator knows the value */

/* All sections but `postgresql`. Takes the server parameters for bootstrap.dcs. */
json_t *generate_base(json_t *parameters);
/* Server parameters that belong into the dynamic configuration, with their defaults. */
json_t *generate_parameters(void);
/* Lay the environment's values over the document and write it to FILE, or standard output. Takes document; returns
 * the exit code. */
int generate_write(const struct cli *cli, json_t *document);
/* The two parts of that. The text of a document, which is taken: */
void generate_text(json_t *document, struct buf *out);
/* A new private file, and the directories above it; 0 or an errno value. */
int generate_file(const char *path, const char *text);
/* "10.0.0.1": first address of this host that others can reach. */
void generate_address(char *ret, size_t len);

/* Of an existing server's parameters (generate_running.c): pgquorum sets it itself; it belongs in the local file. */
bool generate_omits(const char *parameter);
bool generate_keeps_local(const char *parameter);
/* Moves those that describe this host (host_parameters.h) to `local`. The names are in lower case. */
void generate_keep_host_parameters(json_t *dynamic, json_t *local);

#endif
