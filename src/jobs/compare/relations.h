/* Finds the relations' files in a data directory, and asks a server's catalogs about them. Functions that return bool
 * leave a message if they fail. */
#ifndef PGQUORUM_BACKUP_RELATIONS_H
#define PGQUORUM_BACKUP_RELATIONS_H

#include "jobs/common/query.h"

#include "pgquorum/pgdata/pages.h"

/* Visits each such file under the working directory, until `visit` fails. */
bool relations_walk(struct backup_job *job, bool (*visit)(void *ctx, const struct relation_path *file, uint64_t size),
                    void *ctx);
/* Whether the relation has an init fork under the working directory. */
bool relation_is_unlogged(const struct relation_path *file);

struct catalog { /* of one server */
    struct backup_job *job;
    const json_t *login;
    PGconn *conn;           /* to any database; may be NULL */
    const json_t *fallback; /* a login for a database that refuses the first; NULL none */
};

/* Pages of one file that may be bad or missing. */
struct suspect {
    struct relation_path file;
    uint32_t block, blocks; /* within the file; `blocks` 0: the file itself is missing */
    uint64_t lsn;           /* of that block in another copy */
    bool empty;             /* the missing file has no pages */
    bool dismissed;
};

struct suspects { /* starts zeroed; free `all` */
    struct suspect *all;
    size_t nr, room;
};
#define EACH_SUSPECT(list, s) for (struct suspect * (s) = (list)->all; (size_t)((s) - (list)->all) < (list)->nr; (s)++)

bool suspects_add(struct backup_job *job, struct suspects *list, struct suspect suspect);
/* Extends the last range if the page follows it. */
bool suspects_add_page(struct backup_job *job, struct suspects *list, const struct relation_path *file, uint32_t block);
/* Removes the dismissed ones. Returns how many are left. */
size_t suspects_sweep(struct suspects *list);
/* Keeps those that the catalog names as files of permanent relations. False if it could not tell for some, as while a
 * relation is locked exclusively; those are removed too. `primary` is asked which databases are being dropped. */
bool suspects_keep_permanent(const struct catalog *catalog, PGconn *primary, struct suspects *list);
/* For people: `prefix`, and then the relation of each file, as far as there is room and the catalog can be read. */
void suspects_describe(const struct catalog *catalog, const struct suspects *list, const char *prefix,
                       char ret[REASON_LEN]);

/* An SQL condition: the row `c` of pg_class is the permanent, valid relation whose file is `node` in the tablespace
 * `space`. For a mapped catalog such as pg_class, pg_filenode_relation() ignores the tablespace. It would thus name the
 * files that a moved database has left behind. An index that is not valid can have pages that were never logged. */
#define SQL_RELATION_OF_FILE                                                           \
    " c.oid = pg_filenode_relation(space, nullif(node, 0)) AND c.relpersistence = 'p'" \
    " AND space = coalesce(nullif(c.reltablespace, 0),"                                \
    "  (SELECT dattablespace FROM pg_database WHERE datname = current_database()))"    \
    " AND NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = c.oid AND NOT indisvalid) "

#endif
