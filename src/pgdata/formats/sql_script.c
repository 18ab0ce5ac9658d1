#include "pgquorum/pgdata/sql_script.h"

#include "pgquorum/base/text.h"

#include <string.h>
#include <strings.h>

/* ---- tokens ---- */

static bool is_letter(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' || (unsigned char)c >= 0x80;
}

static bool is_letter_or_digit(char c)
{
    return is_letter(c) || (c >= '0' && c <= '9');
}

/* Advances until `depth` comments are closed, or the text ends. */
static const char *close_comments(const char *at, unsigned *depth)
{
    while (*depth > 0 && *at != '\0') {
        if (starts_with(at, "/*")) {
            *depth += 1;
            at += 2;
        } else if (starts_with(at, "*/")) {
            *depth -= 1;
            at += 2;
        } else {
            at++;
        }
    }
    return at;
}

/* `comments` counts the open ones. It is not 0 afterwards if the text ends inside one. */
static const char *after_blanks(const char *at, unsigned *comments)
{
    for (;;) {
        at = close_comments(at, comments);
        at += strspn(at, " \t\r\n\f\v");
        if (starts_with(at, "--")) {
            at += strcspn(at, "\r\n");
        } else if (starts_with(at, "/*")) {
            *comments = 1;
            at += 2;
        } else {
            return at;
        }
    }
}

static const char *later(const char *a, const char *b)
{
    return a > b ? a : b;
}

/* The following functions return NULL if the text ends inside the token. They seek its end no earlier than `from`. */
static const char *after_quotes(const char *at, const char *from, bool escapes)
{
    const char stops[] = {*at, escapes ? '\\' : '\0', '\0'};

    for (at = strpbrk(later(at + 1, from), stops); at != NULL; at = strpbrk(at + 2, stops)) {
        if (at[0] == stops[0] && at[1] != stops[0])
            return at + 1;
        if (at[1] == '\0')
            break;
    }
    return NULL;
}

/* The length of $TAG$, or 0 if there is none. */
static size_t tag_len(const char *at)
{
    size_t len = 1;

    if (at[0] != '$' || (at[1] != '$' && !is_letter(at[1])))
        return 0;
    while (is_letter_or_digit(at[len]))
        len++;
    return at[len] == '$' ? len + 1 : 0;
}

static const char *after_dollar_quotes(const char *tag, const char *from)
{
    size_t len = tag_len(tag);

    for (const char *at = strchr(later(tag + len, from), '$'); at != NULL; at = strchr(at + 1, '$')) {
        if (strncmp(at, tag, len) == 0)
            return at + len;
    }
    return NULL;
}

static const char *after_token(const char *at, const char *from, enum sql_token_kind *ret_kind)
{
    *ret_kind = *at == '"' ? SQL_QUOTED_NAME : SQL_STRING;
    if (*at == '"' || *at == '\'')
        return after_quotes(at, from, false);
    if ((at[0] == 'E' || at[0] == 'e') && at[1] == '\'')
        return after_quotes(at + 1, from, true);
    if (tag_len(at) > 0)
        return after_dollar_quotes(at, from);
    if (*at == '\0') {
        *ret_kind = SQL_END;
        return at;
    }
    if (!is_letter(*at)) {
        *ret_kind = SQL_SYMBOL;
        return at + 1;
    }
    while (is_letter_or_digit(*at) || *at == '$')
        at++;
    *ret_kind = SQL_WORD;
    return at;
}

struct sql_token sql_next(const char **at)
{
    unsigned comments = 0;
    struct sql_token token = {.text = after_blanks(*at, &comments)};
    const char *end = comments == 0 ? after_token(token.text, token.text, &token.kind) : NULL;

    if (end == NULL)
        return (struct sql_token){.kind = SQL_UNFINISHED, .text = *at};
    token.len = (size_t)(end - token.text);
    *at = end;
    return token;
}

static bool token_is(struct sql_token token, const char *word)
{
    return token.len == strlen(word) && strncasecmp(token.text, word, token.len) == 0;
}

static void count_parentheses(struct sql_token token, unsigned *depth)
{
    if (token_is(token, "("))
        *depth += 1;
    else if (token_is(token, ")") && *depth > 0)
        *depth -= 1;
}

/* ---- parts of a statement ---- */

bool sql_take(const char **at, const char *words)
{
    const char *rest = *at;

    for (struct sql_token word = sql_next(&words); word.len > 0; word = sql_next(&words)) {
        struct sql_token token = sql_next(&rest);

        if (token.len != word.len || strncasecmp(token.text, word.text, word.len) != 0)
            return false;
    }
    *at = rest;
    return true;
}

bool sql_take_through(const char **at, const char *words)
{
    const char *rest = *at;
    unsigned depth = 0;

    while (depth > 0 || !sql_take(&rest, words)) {
        struct sql_token token = sql_next(&rest);

        if (token.len == 0)
            return false;
        count_parentheses(token, &depth);
    }
    *at = rest;
    return true;
}

bool sql_take_value(const char **at, char *ret, size_t size)
{
    const char *rest = *at;
    struct sql_token token = sql_next(&rest);
    bool quoted = token.kind == SQL_QUOTED_NAME || (token.kind == SQL_STRING && token.text[0] == '\'');
    size_t quotes = quoted ? 1 : 0, len = 0;

    if (!quoted && token.kind != SQL_WORD)
        return false;
    for (size_t i = quotes; i < token.len - quotes; i++) {
        char c = token.text[i];

        if (len + 1 == size) {
            ret[0] = '\0';
            return false;
        }
        if (quoted && c == token.text[0])
            i++;
        if (!quoted && c >= 'A' && c <= 'Z')
            c = (char)(c - 'A' + 'a');
        ret[len++] = c;
    }
    ret[len] = '\0';
    *at = rest;
    return true;
}

bool sql_take_name(const char **at, char ret[NAME_LEN])
{
    const char *ahead = *at;

    return sql_next(&ahead).kind != SQL_STRING && sql_take_value(at, ret, NAME_LEN);
}

bool sql_begins(const char *text, const char *words)
{
    return sql_take(&text, words);
}

bool sql_has(const char *text, const char *words)
{
    return sql_take_through(&text, words);
}

/* ---- statements ---- */

/* A rule has semicolons inside parentheses, and a function between BEGIN ATOMIC and END. CASE has an END too. */
static bool ends_statement(struct sql_split *split, struct sql_token token)
{
    bool opens_block =
        (split->after_begin && token_is(token, "ATOMIC")) || (split->blocks > 0 && token_is(token, "CASE"));

    split->ambiguous |= token_is(token, "\\") || (split->after_escapes && token.kind == SQL_STRING);
    split->after_escapes = token.kind == SQL_STRING && is_letter(token.text[0]);
    split->after_begin = token_is(token, "BEGIN");
    count_parentheses(token, &split->parentheses);
    if (split->parentheses > 0)
        return false;
    if (opens_block)
        split->blocks++;
    else if (split->blocks > 0 && token_is(token, "END"))
        split->blocks--;
    return split->blocks == 0 && token_is(token, ";");
}

size_t sql_statement_len(struct sql_split *split, const char *text)
{
    for (;;) {
        struct sql_token token = {.text = after_blanks(text + split->read, &split->comments)};
        const char *from = later(token.text, text + split->searched);
        const char *end = after_token(token.text, from, &token.kind);

        split->read = (size_t)(token.text - text);
        if (token.kind == SQL_END)
            return 0;
        split->has_tokens = true;
        if (end == NULL) {
            split->searched = (size_t)(from - text) + strlen(from);
            return 0;
        }
        token.len = (size_t)(end - token.text);
        split->read += token.len;
        if (ends_statement(split, token))
            return split->read;
    }
}
