/* How `database import --finish` (import.h) gets from the definitions of the first copy to those that the source has
 * now. Both are statements of pg_dump. Pure.
 *
 * A new statement is run. One that the source no longer has is undone by dropping its object. That object is then
 * `gone`, and so is whatever names it or falls with it; all of these that the source still has are created again. So a
 * table that was detached or changed is made anew, and copied. Nothing is dropped with CASCADE, so the server refuses a
 * plan that overlooks an object which needs a dropped one. Any other statement that the source no longer has is an
 * obstacle, unless we know that it falls with its subject. */
#ifndef PGQUORUM_CLI_DATABASE_DIFFERENCES_H
#define PGQUORUM_CLI_DATABASE_DIFFERENCES_H

#include "pgquorum/base/limits.h"

#include <jansson.h>
#include <stdbool.h>

/* Among the first copy's statements, this begins one for a schema that was created only for a stand-in (changes.c). */
#define CREATE_STAND_IN_SCHEMA "CREATE SCHEMA IF NOT EXISTS"

enum { RELATION_LEN = 4 * NAME_LEN + 8 };

/* When a statement runs. Tables get their rows after the first of these. */
enum addition_time {
    ADD_BEFORE_ROWS,
    ADD_AS_ATTACHMENT, /* ATTACH PARTITION would build the indexes that the dump creates after it */
    ADD_LAST,
};

struct differences {
    json_t *gone;      /* as keys, the names of relations (see relation_name) and of constraints */
    json_t *shrinking; /* as keys, the tables that lose a partition; foreign keys to them are made anew */
    json_t *drops;     /* statements, which may succeed only after others of them */
    json_t
        *loosenings; /* those that must not wait for the catch-up, each as the value of the statement that it undoes */
    json_t *additions;    /* as keys */
    bool any;             /* also if only owners or privileges differ */
    const char *obstacle; /* a statement of either side that cannot be brought; NULL none */
};

/* `before` has statements as keys, with false for one that was undone already. `now` is an array. `replaced` has, as
 * keys, the tables that the source has dropped and created again. */
struct differences differences_find(const json_t *before, const json_t *now, const json_t *replaced);
void differences_free(struct differences *d);
/* Whether the statement names a relation that is gone. */
bool differences_touch(const struct differences *d, const char *sql);

/* Writes the qualified name with which `text` begins in one spelling, since servers differ in what they quote. */
const char *relation_name(const char *text, char ret[RELATION_LEN]);
/* Whether the statement only prepares the session for those after it. */
bool statement_is_context(const char *sql);
/* Whether it waits for the handover. */
bool statement_is_postponed(const char *sql);
enum addition_time addition_time(const char *sql);

#endif
