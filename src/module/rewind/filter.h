/* What the agent and the WAL filter (filter.c) agree on. */
#ifndef PGQUORUM_REWIND_LIBRARY_H
#define PGQUORUM_REWIND_LIBRARY_H

/* An SQL condition on `path`, which is relative to the source's data directory. pg_rewind sees only the files that
 * meet it. */
#define FILTER_VARIABLE "PGQUORUM_REWIND_FILTER"
/* Lines on pg_rewind's standard error. */
#define FILTER_LOADED "the WAL filter is loaded"
#define FILTER_APPLIED "the WAL filter is applied"

/* The versions on which test_rewind_filter.py runs. PostgreSQL 12 does not tell whether a slot still has its WAL. */
#define FILTER_OLDEST_MAJOR 13
#define FILTER_NEWEST_MAJOR 19

/* The query with which pg_rewind lists the source's files, to the byte. */
#define FILTER_LISTING                                                                 \
    "WITH RECURSIVE files (path, filename, size, isdir) AS (\n"                        \
    "  SELECT '' AS path, filename, size, isdir FROM\n"                                \
    "  (SELECT pg_ls_dir('.', true, false) AS filename) AS fn,\n"                      \
    "        pg_stat_file(fn.filename, true) AS this\n"                                \
    "  UNION ALL\n"                                                                    \
    "  SELECT parent.path || parent.filename || '/' AS path,\n"                        \
    "         fn, this.size, this.isdir\n"                                             \
    "  FROM files AS parent,\n"                                                        \
    "       pg_ls_dir(parent.path || parent.filename, true, false) AS fn,\n"           \
    "       pg_stat_file(parent.path || parent.filename || '/' || fn, true) AS this\n" \
    "       WHERE parent.isdir = 't'\n"                                                \
    ")\n"                                                                              \
    "SELECT path || filename, size, isdir,\n"                                          \
    "       pg_tablespace_location(pg_tablespace.oid) AS link_target\n"                \
    "FROM files\n"                                                                     \
    "LEFT OUTER JOIN pg_tablespace ON files.path = 'pg_tblspc/'\n"                     \
    "                             AND oid::text = files.filename\n"

#endif
