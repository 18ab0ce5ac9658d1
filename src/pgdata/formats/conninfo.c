#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

void conninfo_append(struct buf *out, const char *key, const char *value)
{
    if (value == NULL)
        return;
    buf_printf(out, "%s%s=", out->len > 0 ? " " : "", key);
    if (value[0] == '\0')
        buf_append(out, "''", 2);
    for (const char *at = value; *at != '\0'; at++) {
        if (strchr(" '\\\t\n\r\f\v", *at) != NULL) /* libpq ends a value at any of isspace() */
            buf_append(out, "\\", 1);
        buf_append(out, at, 1);
    }
}

static bool list_item(const char *list, unsigned n, char *ret, size_t len)
{
    for (; n > 0; n--) {
        list = strchr(list, ',');
        if (list == NULL)
            return false;
        list++;
    }
    snprintf(ret, len, "%.*s", (int)strcspn(list, ","), list);
    return true;
}

bool conninfo_host(const char *hosts, const char *ports, unsigned n, char host[ADDR_LEN], char port[PORT_LEN])
{
    if (!list_item(hosts, n, host, ADDR_LEN))
        return false;
    return list_item(ports, n, port, PORT_LEN) || list_item(ports, 0, port, PORT_LEN);
}

void conninfo_local_host(const char *listen, char ret[ADDR_LEN])
{
    static const char *const any[] = {"*", "localhost", "0.0.0.0", "127.0.0.1", NULL};
    char list[ADDR_LEN], *at, *word;
    bool local = false;

    ret[0] = '\0';
    snprintf(list, sizeof(list), "%s", listen);
    for (word = strtok_r(list, ", ", &at); word != NULL; word = strtok_r(NULL, ", ", &at)) {
        if (ret[0] == '\0')
            snprintf(ret, ADDR_LEN, "%s", word);
        local = local || text_listed(any, word);
    }
    if (local || ret[0] == '\0')
        snprintf(ret, ADDR_LEN, "localhost");
}

void pgpass_field(struct buf *out, const char *value)
{
    for (const char *at = value != NULL && value[0] != '\0' ? value : "*"; *at != '\0'; at++) {
        if (*at == ':' || *at == '\\')
            buf_append(out, "\\", 1);
        buf_append(out, at, 1);
    }
}

int words_split(const char *command, struct buf *out, unsigned *ret_n)
{
    char quote = '\0';
    bool in_word = false;
    unsigned n = 0;

    assert(command != NULL);
    for (const char *at = command; *at != '\0'; at++) {
        char c = *at;

        if (quote == '\0' && strchr(" \t\r\n", c) != NULL) {
            if (in_word) {
                buf_append(out, "", 1);
                n++;
            }
            in_word = false;
            continue;
        }
        in_word = true;
        if (c == quote && c != '\0') {
            quote = '\0';
            continue;
        }
        if (quote == '\0' && (c == '\'' || c == '"')) {
            quote = c;
            continue;
        }
        if (c == '\\' && quote != '\'') {
            if (at[1] == '\0')
                return ERR_INVALID;
            if (quote == '\0' || at[1] == '"' || at[1] == '\\')
                c = *++at;
        }
        buf_append(out, &c, 1);
    }
    if (quote != '\0')
        return ERR_INVALID;
    if (in_word) {
        buf_append(out, "", 1);
        n++;
    }
    if (n == 0)
        return ERR_INVALID;
    if (out->failed)
        return ERR_TOOBIG;
    *ret_n = n;
    return 0;
}

bool progress_parse(const char *line, uint64_t *ret_bytes, uint64_t *ret_total,
                    unsigned *ret_percent)
{
    uint64_t done, total;
    unsigned percent;

    while (*line == ' ' || *line == '\r')
        line++;
    if (sscanf(line, "%" SCNu64 "/ %" SCNu64 " kB (%u%%", &done, &total, &percent) != 3)
        return false;
    if (percent > 100 || done > UINT64_MAX / 1024 || total > UINT64_MAX / 1024)
        return false;
    *ret_bytes = done * 1024;
    *ret_total = total * 1024;
    *ret_percent = percent;
    return true;
}

const char *refusal_advice(const char *text)
{
    static const struct {
        const char *sign, *advice; /* the words may be in the server's language, SQLSTATEs are not */
    } known[] = {
        {"  28P01: ", "the local PostgreSQL refuses postgresql.authentication.superuser.password: "
                      "set the password that this data directory knows, or change that of the role"},
        {"no password supplied", "the local PostgreSQL wants a password: set "
                                 "postgresql.authentication.superuser.password"},
        {"  28000: ", "the local PostgreSQL refuses postgresql.authentication.superuser.username: name "
                      "a superuser that exists there and that its pg_hba.conf admits from this host"},
        {"  3D000: ", "the local PostgreSQL has no database of the name in postgresql.database: name "
                      "one that exists"},
    };

    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++) {
        if (strstr(text, known[i].sign) != NULL)
            return known[i].advice;
    }
    return NULL;
}

bool login_is_lost(const char *text)
{
    static const char *const signs[] = {
        "  58P01: ", /* undefined_file, also for a segment of shared memory */
        "DETAIL:  The database subdirectory ",
        "\" is not a valid data directory",
        NULL,
    };

    return contains_any(text, signs);
}

const char *login_error(const char *text)
{
    static const char begin[] = "connection to server ", end[] = " failed: ";
    const char *at = strncmp(text, begin, strlen(begin)) == 0 ? strstr(text, end) : NULL;

    return at != NULL ? at + strlen(end) : text;
}
