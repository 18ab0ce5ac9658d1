/* What an import does with each statement of a dump. Pure. */
#ifndef PGQUORUM_CLI_DATABASE_STATEMENT_H
#define PGQUORUM_CLI_DATABASE_STATEMENT_H

#include "pgquorum/base/buf.h"
#include "pgquorum/pgdata/sql_script.h"

enum statement_kind {
    STATEMENT_ORDINARY,
    STATEMENT_ROWS,
    STATEMENT_INDEX,       /* one that is not unique */
    STATEMENT_REFRESH,     /* of a materialized view */
    STATEMENT_FORCES_ROWS, /* row-level security would bind the loader too */
    STATEMENT_IGNORED,
    STATEMENT_OF_SERVER, /* only pg_dumpall writes it */
    STATEMENT_DATABASE,
    STATEMENT_DATABASE_OWNER,
    STATEMENT_TABLESPACE,
    STATEMENT_SCHEMA, /* an empty one */
    STATEMENT_EXTENSION,
    STATEMENT_POLICY,
    STATEMENT_USER_MAPPING,
    STATEMENT_OPTIONAL, /* it may need a superuser or an object that was left out, and no row depends on it */
    STATEMENT_LEFT_OUT, /* about an object that only a superuser may own */
    /* These wait for the handover, where they run with the owners' rights. None of them can evaluate an expression. */
    STATEMENT_OWNER,
    STATEMENT_PRIVILEGE, /* also the database's comment and settings */
    STATEMENT_ROLE_SETTING,
    STATEMENT_GRANTOR, /* the following privileges were granted by this role */
    STATEMENT_GRANTOR_END,
};

enum statement_kind statement_kind(const char *sql);
/* How many bytes of the statement a message may show. They end before the first constant, which may be a password. */
int statement_shown_len(const char *sql);
/* Reads CREATE EXTENSION. The name is "" if it has none. */
void statement_extension(const char *sql, char ret_name[NAME_LEN], char ret_schema[NAME_LEN]);

enum { SETTING_VALUE_LEN = 4096 };

/* A clause SET name TO 'value' of CREATE FUNCTION or CREATE PROCEDURE, as pg_dump writes it. */
struct routine_setting {
    const char *start, *end; /* in the statement */
    char name[NAME_LEN], value[SETTING_VALUE_LEN];
};

/* Advances `setting`, which starts zeroed, to the statement's next such clause. Returns false if there is none. */
bool statement_next_setting(const char *sql, struct routine_setting *setting);

enum name_use {
    NAME_DATABASE,
    NAME_ACTOR, /* the statement needs this role's rights, or gives it an object */
    NAME_GRANTEE,
};

typedef const char *(*name_mapper)(void *ctx, enum name_use use, const char *name);

/* Appends the statement, with the names that `map` returns for its roles and its database. */
void statement_rename(const char *sql, name_mapper map, void *ctx, struct buf *out);
void append_identifier(struct buf *out, const char *name);

#endif
