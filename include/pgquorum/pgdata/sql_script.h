/* Splits a script of pg_dump into statements, and a statement into tokens. Pure.
 *
 * It reads as a server with standard_conforming_strings does, in an encoding that a server can have. */
#ifndef PGQUORUM_SQL_SCRIPT_H
#define PGQUORUM_SQL_SCRIPT_H

#include "pgquorum/base/limits.h"

#include <stdbool.h>
#include <stddef.h>

enum sql_token_kind {
    SQL_END,
    SQL_UNFINISHED, /* the text ends inside quotes or a comment */
    SQL_WORD,
    SQL_QUOTED_NAME,
    SQL_STRING,
    SQL_SYMBOL, /* any other byte */
};

struct sql_token {
    enum sql_token_kind kind;
    const char *text;
    size_t len;
};

/* Each of these takes something from *at, after blanks and comments. If it returns false, *at has not moved. */
struct sql_token sql_next(const char **at);
/* `words` are keywords and symbols, such as "OWNER TO" or ";". */
bool sql_take(const char **at, const char *words);
/* Everything up to and including the first `words` that are outside parentheses. */
bool sql_take_through(const char **at, const char *words);
/* An identifier, as the catalog would store it. */
bool sql_take_name(const char **at, char ret[NAME_LEN]);
/* The same, or the contents of a string in plain quotes. */
bool sql_take_value(const char **at, char *ret, size_t size);

bool sql_begins(const char *text, const char *words);
bool sql_has(const char *text, const char *words);

/* The search for a statement's end, in a text that grows by whole lines. It starts zeroed. */
struct sql_split {
    size_t read;     /* the tokens before this offset are counted */
    size_t searched; /* an unfinished token does not end before this offset */
    unsigned comments, parentheses, blocks;
    bool has_tokens, after_begin, after_escapes;
    /* The statement has a backslash outside quotes, or continues an E'' string in a second one. psql and the server
     * would each read that in their own way, and pg_dump writes neither. */
    bool ambiguous;
};

/* The length of the first statement with its semicolon, or 0 if it is not complete yet. */
size_t sql_statement_len(struct sql_split *split, const char *text);

#endif
