/* Reads a pg_hba.conf or pg_ident.conf into a list of rules, for `init --adopt` and `init --from-backup`. The rules go
 * to all members, which lack this host's other files, so includes and @file lists are expanded. */
#include "rules.h"

#include "account.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/secret_settings.h"
#include "private.h"

#include <errno.h>
#include <glob.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    CONTINUATION_SINCE = 14,
    INCLUDE_SINCE = 16,
    DEPTH_MAX = 10,
    FILES_MAX = 1000,
    LINE_LEN = 1 << 16,
    SHARED_RULES_MAX = CONFIG_LEN_MAX / 4,
};

#define BLANKS " \t\r"

struct reading {
    const struct setup *s;
    unsigned depth, files;
    char *errmsg;
};

static bool read_file(struct reading *r, const char *path, bool directives, json_t *lines);

/* A token ends at a blank, a comma or a comment outside double quotes. */
static size_t token_len(const char *text)
{
    bool quoted = false;
    size_t len = 0;

    for (; text[len] != '\0' && (quoted || strchr(BLANKS ",#", text[len]) == NULL); len++)
        quoted ^= text[len] == '"';
    return len;
}

/* The file that a token names, relative to the file that holds the token. */
static void resolve(const char *from, const char *token, size_t len, char ret[PATH_MAX])
{
    const char *slash = strrchr(from, '/');
    size_t n = 0;

    if (token[strspn(token, "\"")] != '/' && slash != NULL)
        n = (size_t)snprintf(ret, PATH_MAX / 2, "%.*s/", (int)(slash - from), from) % (PATH_MAX / 2);
    for (size_t i = 0; i < len && n < PATH_MAX - 1; i++) {
        if (token[i] != '"' || (i > 0 && i + 1 < len && token[i - 1] == '"'))
            ret[n++] = token[i];
    }
    ret[n] = '\0';
}

static bool append_names(struct reading *r, const char *path, struct buf *out)
{
    json_auto_t *lines = json_array();
    bool ok = read_file(r, path, false, lines);
    const char *separator = "";

    EACH_ITEM(lines, line) {
        const char *at = json_string_value(line);

        at += strspn(at, BLANKS ",");
        while (*at != '\0') {
            buf_printf(out, "%s%.*s", separator, (int)token_len(at), at);
            separator = ",";
            at += token_len(at);
            at += strspn(at, BLANKS ",");
        }
    }
    if (ok && separator[0] == '\0')
        errmsg_set(r->errmsg, "%s lists no names, so the rule that uses it cannot be copied", path);
    return ok && separator[0] != '\0';
}

/* Appends a rule with single spaces, without its comment, and with the names in each @file written out. */
static bool normalise(struct reading *r, const char *path, const char *at, struct buf *out)
{
    char other[PATH_MAX];

    for (;;) {
        size_t blanks = strspn(at, BLANKS), len;

        at += blanks;
        if (*at == '\0' || *at == '#')
            break;
        len = *at == ',' ? 1 : token_len(at);
        if (blanks > 0 && out->len > 0)
            buf_append(out, " ", 1);
        if (*at != '@' || len == 1) {
            buf_append(out, at, len);
        } else {
            resolve(path, at + 1, len - 1, other);
            if (!append_names(r, other, out))
                return false;
        }
        at += len;
    }
    return true;
}

static bool read_directory(struct reading *r, const char *path, json_t *lines)
{
    glob_t found = {0};
    buf_auto pattern = {.max = 3 * PATH_MAX};
    struct stat st;
    bool ok;
    int rv;

    for (const char *at = path; *at != '\0'; at++)
        buf_printf(&pattern, "%s%c", strchr("*?[\\", *at) != NULL ? "\\" : "", *at);
    buf_printf(&pattern, "/*.conf");
    rv = glob(buf_cstr(&pattern), GLOB_ERR, NULL, &found);
    ok = (rv == 0 || rv == GLOB_NOMATCH) && access(path, R_OK) == 0;
    if (!ok)
        errmsg_set(r->errmsg, "cannot read the directory %s", path);
    for (size_t i = 0; ok && i < found.gl_pathc; i++) {
        if (stat(found.gl_pathv[i], &st) != 0 || !S_ISDIR(st.st_mode))
            ok = read_file(r, found.gl_pathv[i], true, lines);
    }
    globfree(&found);
    return ok;
}

static bool is_word(const char *text, size_t len, const char *word)
{
    return len == strlen(word) && strncmp(text, word, len) == 0;
}

static bool add_rule(struct reading *r, const char *path, const char *rule, bool directives, json_t *lines)
{
    size_t len = token_len(rule);
    const char *argument = rule + len + (rule[len] == ' ');
    char other[PATH_MAX];

    if (directives && r->s->major >= INCLUDE_SINCE && *argument != '\0' && argument[token_len(argument)] == '\0') {
        resolve(path, argument, strlen(argument), other);
        if (is_word(rule, len, "include"))
            return read_file(r, other, true, lines);
        if (is_word(rule, len, "include_if_exists"))
            return (access(other, F_OK) != 0 && errno == ENOENT) || read_file(r, other, true, lines);
        if (is_word(rule, len, "include_dir"))
            return read_directory(r, other, lines);
    }
    if (json_array_append_new(lines, json_string(rule)) == 0)
        return true;
    return errmsg_fail(false, r->errmsg, "%s has a rule that is not UTF-8", path);
}

/* Takes one line from *at, together with those that continue it. */
static void take_line(const struct reading *r, const char **at, struct buf *line)
{
    bool continued = true;

    buf_clear(line);
    while (continued && **at != '\0') {
        size_t whole = strcspn(*at, "\n"), len = whole;

        while (len > 0 && (*at)[len - 1] == '\r')
            len--;
        continued = r->s->major >= CONTINUATION_SINCE && len > 0 && (*at)[len - 1] == '\\';
        buf_append(line, *at, len - continued);
        *at += whole + ((*at)[whole] == '\n');
    }
}

static bool read_lines(struct reading *r, const char *path, const char *at, bool directives, json_t *lines)
{
    buf_auto line = {.max = LINE_LEN}, rule = {.max = LINE_LEN};
    bool ok = true;

    while (ok && *at != '\0') {
        take_line(r, &at, &line);
        buf_clear(&rule);
        ok = normalise(r, path, buf_cstr(&line), &rule);
        (void)buf_cstr(&rule);
        if (ok && (line.failed || rule.failed)) {
            errmsg_set(r->errmsg, "%s has a line of more than %d bytes", path, LINE_LEN);
            ok = false;
        }
        if (ok && rule.len > 0)
            ok = add_rule(r, path, buf_cstr(&rule), directives, lines);
    }
    return ok;
}

static bool read_file(struct reading *r, const char *path, bool directives, json_t *lines)
{
    buf_auto text = {0};
    bool ok = false;

    if (r->depth <= DEPTH_MAX)
        r->files++;
    if (r->depth > DEPTH_MAX || r->files > FILES_MAX)
        return errmsg_fail(false, r->errmsg, "%s: too many included files, or they include each other", path);
    r->depth++;
    if (!file_load_as_account(r->s, path, &text))
        errmsg_set(r->errmsg, "cannot read %s: %s", path, strerror(errno));
    else if (strlen(buf_cstr(&text)) != text.len)
        errmsg_set(r->errmsg, "%s is not a text file: it has a zero byte", path);
    else
        ok = read_lines(r, path, buf_cstr(&text), directives, lines);
    r->depth--;
    return ok;
}

json_t *rules_read(const struct setup *s, const char *path, char *errmsg)
{
    struct reading r = {.s = s, .errmsg = errmsg};
    json_auto_t *lines = json_array();
    account_auto scope = {0};

    if (account_enter(s, &scope))
        return read_file(&r, path, true, lines) ? json_incref(lines) : NULL;
    return errmsg_fail(NULL, errmsg, "cannot read %s: %s", path, strerror(errno));
}

bool rules_stay_local(const json_t *rules)
{
    text_auto *text = json_dumps(rules, JSON_COMPACT);

    return text == NULL || strlen(text) > SHARED_RULES_MAX || setting_may_be_secret("postgresql", "pg_hba", rules);
}
