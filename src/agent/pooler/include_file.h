#ifndef PGQUORUM_POOLER_INCLUDE_FILE_H
#define PGQUORUM_POOLER_INCLUDE_FILE_H

/* Pure: the file with which the local PgBouncer finds the primary.
 *
 * Before 1.25 RELOAD reports success even if it failed. So the file ends with two markers, which SHOW DATABASES shows.
 * INCLUDE_FILE_MARKER has the checksum of the lines before it as its dbname, and tells which version is in effect. The
 * other has that checksum as its name. Only a reload that reads all of pgbouncer.ini drops the previous one.
 *
 * PgBouncer never forgets a `*` line; only another one replaces it. So a file without `*` has the comment
 * INCLUDE_FILE_UNLISTED, which becomes such a line if the file that it replaces had one. It leads to no database. */

#include "pgquorum/config/config.h"

#define INCLUDE_FILE_HEADER "; Written by pgquorum, which overwrites changes. See pgbouncer.databases.\n"
#define INCLUDE_FILE_MARKER "pgquorum_route"
/* Leads to the agent's own database, for the look-up of passwords and for its trial. It has no auth_user, so PgBouncer
 * knows no role there but the agent's. */
#define INCLUDE_FILE_AGENT "pgquorum_agent"
#define INCLUDE_FILE_UNLISTED ";*"

struct include_file {
    char *text;           /* owned; NULL while no primary is known */
    json_t *access;       /* owned; the result of pooler_files(), or NULL */
    uint32_t version;     /* odd; 0 while no primary is known */
    char label[NAME_LEN]; /* the marker's dbname */
    char host[ADDR_LEN];
    int port;
    bool auth_dbname;
};

/* With `access`, the version also follows its rules and `loaded_us`, the time of the configuration's last reload: that
 * is when passwords and certificates change. `auth_dbname`: PgBouncer knows that option. Returns false and leaves
 * `file` as it is if the host cannot be written into the file, or memory is short. */
bool include_file_set(struct include_file *file, const struct config *config, json_t *access, uint64_t loaded_us,
                      bool auth_dbname, const char *host, int port);
/* Turns the comment INCLUDE_FILE_UNLISTED in `text` into a `*` line, if the `former` text has such a line. */
void include_file_replace_wildcard(char *text, const char *former);
bool include_file_copy(struct include_file *to, const struct include_file *from);
void include_file_close(struct include_file *file);

#endif
