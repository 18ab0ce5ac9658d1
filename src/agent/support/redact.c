/* Removes secrets from logs and state: known ones by their value, all others by what precedes them. Where a secret ends
 * cannot be known, so the rest of its message goes too. */

#include "config/config_keys.h"
#include "os/fs.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/config/secret_settings.h"
#include "pgquorum/pgdata/sql_literal.h"

#include <ctype.h>
#include <dirent.h>
#include <regex.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum { SHORTEST_SECRET = 4, PARAMETER_LEN = 128, REDACTED_MAX = 4 << 20 };

#define ASSIGNMENT "(pass(word|wd|phrase)|pwd|secret|token|authorization|[_-](pass|key))[a-z_-]*(\"?:| *=)"
#define OPTION " --[a-z0-9-]*(pass|secret|token|key)"
#define COMMAND "command(\":| was:)"
#define URL "://[^ /]*@|https?://[^ /]+[/?][^ \"]{9}" /* with a login, or a path that is longer than /patroni */
#define ANYWHERE ASSIGNMENT "|" OPTION "|" COMMAND "|" URL "|SCRAM-SHA-256\\$|BEGIN [a-z ]*KEY"
/* A misplaced password is repeated in the syntax error. */
#define NEAR_SQL "at or near|password([^ ]| [^a]| a[^u]| ?$)|_command\""
/* A message whose only apostrophe is within a word, before any colon or quotation mark that could introduce SQL. */
#define PROSE "^[^'\"$]*(LOG|INFO|HINT|WARNING|ERROR|FATAL): [^:'\"$]*[a-z]'[a-z][^'$]*$"

/* What is stored with a secret, but is none: addresses, host names and paths, which a reader of the logs needs. Any
 * other field is hidden, so a new one is safe until it is listed. */
static const char *const public_fields[] = {"shown",  "to",   "from",    "ca_file", "names",
                                            "issuer", "root", "ca_cert", NULL};

static void add_text(json_t *secrets, const char *text)
{
    if (text != NULL && strlen(text) >= SHORTEST_SECRET)
        json_array_append_new(secrets, json_string(text));
}

static void add_values(json_t *secrets, const json_t *value)
{
    const char *colon = strchr(member_text(value, "login"), ':'); /* USER:PASSWORD */

    add_text(secrets, json_string_value(value));
    if (colon != NULL)
        add_text(secrets, colon + 1);
    EACH_PAIR(value, key, item) {
        /* `pgquorum notify` prints a mail server, or a command without arguments, in full. */
        bool shown = json_is_string(item) && strstr(member_text(value, "shown"), json_string_value(item)) != NULL;

        if (!shown && !text_listed(public_fields, key))
            add_values(secrets, item);
    }
    EACH_ITEM(value, item)
        add_values(secrets, item);
}

void support_config_secrets(json_t *secrets, const struct config *config)
{
    for (size_t i = 0; config_key_at(i) != NULL; i++) {
        const struct config_key *key = config_key_at(i);
        json_auto_t *values = json_pack("[s?, s?]", document_text(config->document, key->path),
                                        document_text(config->written, key->path));

        if ((key->flags & KEY_SECRET) != 0)
            add_values(secrets, values);
    }
}

void support_stored_secrets(json_t *secrets, const char *state_dir)
{
    char path[PG_PATH_LEN];
    dir_auto *dir = state_dir != NULL ? opendir(path_join(path, state_dir, SECRETS_DIR)) : NULL;

    for (const char *name = directory_next(dir); name != NULL; name = directory_next(dir)) {
        json_auto_t *secret = secret_load(state_dir, name);
        json_auto_t *fields = json_loads(member_text(secret, "text"), 0, NULL);

        add_values(secrets, fields != NULL ? fields : json_object_get(secret, "text"));
    }
}

static size_t secret_at(const char *at, const json_t *secrets)
{
    size_t longest = 0;

    EACH_ITEM(secrets, secret) {
        size_t len = json_string_length(secret);

        if (len > longest && strncmp(at, json_string_value(secret), len) == 0)
            longest = len;
    }
    return longest;
}

/* Copies one line without the known secrets, and returns the next. */
static const char *take_line(const char *at, const json_t *secrets, struct buf *ret)
{
    buf_clear(ret);
    while (*at != '\0' && *at != '\n') {
        size_t len = secret_at(at, secrets);

        if (len > 0)
            buf_printf(ret, TEXT_CONCEALED);
        else
            buf_append(ret, iscntrl((unsigned char)*at) && *at != '\t' ? "?" : at, 1);
        at += len > 0 ? len : 1;
    }
    return at + (*at == '\n');
}

/* Whether this line continues the message before it. PostgreSQL indents such lines by a tab, except in CSV. A new
 * message begins with its time or has a severity. */
static bool continues(const char *line, bool sql)
{
    bool begins = strspn(line, "0123456789-") >= strlen("2000-01-01") || starts_with(line, "{\"timestamp\":") ||
                  strstr(line, ":  ") != NULL;
    bool indented_in_journal = strstr(line, "]: \t") != NULL || strstr(line, "]:   ") != NULL;

    return line[0] == '\t' || indented_in_journal || (sql && !begins);
}

/* Where the line may give the value of a parameter that is not known to be harmless, or else its end. The name is
 * quoted, and the next quotation is the value. CSV doubles the quotation marks, and JSON escapes them. */
static const char *parameter_value(const char *line)
{
    static const char before[] = "parameter ", marks[] = "\\\"";
    json_auto_t *any_value = json_string("any");

    for (const char *at = strstr(line, before); at != NULL; at = strstr(at, before)) {
        char name[PARAMETER_LEN];
        size_t len;

        at += strlen(before);
        if (strspn(at, marks) == 0)
            continue;
        at += strspn(at, marks);
        len = strcspn(at, marks);
        snprintf(name, sizeof(name), "%.*s", (int)len, at);
        at += len + strspn(at + len, marks);
        if (setting_may_be_secret("postgresql.parameters", name, any_value))
            return at + strcspn(at, marks);
    }
    return line + strlen(line);
}

/* How much of the line may be shown. `prose` is NULL unless the line may have SQL. */
static size_t shown_length(const char *line, const regex_t *pattern, const regex_t *prose)
{
    regmatch_t match = {.rm_so = 0}; /* if the search fails, nothing is shown */
    size_t len = (size_t)(parameter_value(line) - line);

    if (prose != NULL && (continues(line, true) || regexec(prose, line, 0, NULL, 0) != 0))
        len = MIN(len, sql_first_literal(line));
    if (regexec(pattern, line, 1, &match, 0) != REG_NOMATCH && (size_t)match.rm_so < len)
        len = (size_t)match.rm_so;
    return len;
}

json_t *support_redact(const char *text, const json_t *secrets, bool sql)
{
    bool cut = text[0] == '\t';
    buf_auto line = {.max = REDACTED_MAX}, out = {.max = REDACTED_MAX};
    regex_t pattern, prose;
    size_t shown;

    if (regcomp(&pattern, sql ? ANYWHERE "|" NEAR_SQL : ANYWHERE, REG_EXTENDED | REG_ICASE) != 0)
        return NULL;
    if (regcomp(&prose, PROSE, REG_EXTENDED | REG_NOSUB) != 0) {
        regfree(&pattern);
        return NULL;
    }
    while (*text != '\0' && out.len < REDACTED_MAX / 8) {
        text = take_line(text, secrets, &line);
        if (cut && continues(buf_cstr(&line), sql))
            continue;
        shown = shown_length(buf_cstr(&line), &pattern, sql ? &prose : NULL);
        cut = shown < line.len;
        buf_append(&out, line.bytes, shown);
        buf_printf(&out, "%s\n", cut ? TEXT_CONCEALED : "");
    }
    buf_printf(&out, "%s", *text != '\0' ? "(the rest is left out)\n" : "");
    utf8_sanitize(out.bytes, out.len);
    regfree(&pattern);
    regfree(&prose);
    return out.failed ? NULL : json_string(buf_cstr(&out));
}

json_t *support_statement(const char *query)
{
    size_t len = sql_first_literal(query);
    buf_auto line = {.max = REDACTED_MAX};
    json_auto_t *redacted = NULL;

    for (size_t i = 0; i < len; i++) {
        if ((unsigned char)query[i] > ' ')
            buf_append(&line, &query[i], 1);
        else if (i > 0 && (unsigned char)query[i - 1] > ' ')
            buf_append(&line, " ", 1);
    }
    buf_printf(&line, "%s\n", query[len] != '\0' ? TEXT_CONCEALED : "");
    redacted = support_redact(buf_cstr(&line), NULL, true);
    if (redacted == NULL)
        return json_null();
    return json_stringn(json_string_value(redacted), strcspn(json_string_value(redacted), "\n"));
}
