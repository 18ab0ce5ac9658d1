#ifndef PGQUORUM_POOLER_INCLUDE_FILE_H
#define PGQUORUM_POOLER_INCLUDE_FILE_H

/* Pure: the file with which the local PgBouncer finds the primary.
 *
 * RELOAD reports success even if it loaded nothing. So the file ends with a marker database whose dbname is the
 * checksum of the lines before it, and SHOW DATABASES tells which version is in effect. */

#include "pgquorum/limits.h"

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

#define INCLUDE_FILE_HEADER "; Written by pgquorum, which overwrites changes. See pgbouncer.databases.\n"
#define INCLUDE_FILE_MARKER "pgquorum_route"

struct include_file {
    char *text;           /* owned; NULL while no primary is known */
    uint32_t version;     /* odd; 0 while no primary is known */
    char label[NAME_LEN]; /* the marker's dbname */
    char host[ADDR_LEN];
    int port;
};

/* `databases` maps names to connection options; NULL or empty stands for "*". Returns false and leaves `file` as it is
 * if the host cannot be written into the file, or memory is short. */
bool include_file_set(struct include_file *file, json_t *databases, const char *host, int port);
bool include_file_copy(struct include_file *to, const struct include_file *from);
void include_file_close(struct include_file *file);

#endif
