/* Parses the section `backup` of the dynamic configuration, and builds from it the archive_command and restore_command
 * with which PostgreSQL runs pgBackRest. */
#include "pgquorum/config/backup.h"

#include "backup_keys.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/key_error.h"

#include <stdio.h>
#include <string.h>

#define SECTION "backup"
#define AT(member) offsetof(struct backup_settings, member)
#define NAME_BYTES "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"
#define INTERVAL "a time such as 12h or 7d, or 0 for never"

enum { TEXT_MAX = 400, LONGEST_S = 50 * 365 * DAY_S };

static const struct key {
    const char *name;
    size_t at;
    const char *expected; /* NULL: a text */
    const char *unit;
    int64_t dflt, min, max;
} keys[] = {
    {.name = "repository", .at = AT(repository)},
    {.name = "repository_id", .at = AT(repository_id)},
    {.name = "stanza", .at = AT(stanza)},
    {.name = "start_time", .at = AT(start_time)},
    {.name = "secret", .at = AT(secret)},
    {.name = "cipher_secret", .at = AT(cipher_secret)},
    {.name = "authority", .at = AT(authority)},
    {.name = "s3_endpoint", .at = AT(s3_endpoint)},
    {.name = "s3_region", .at = AT(s3_region)},
    {.name = "s3_ca_file", .at = AT(s3_ca_file)},
    {.name = "s3_uri_style", .at = AT(s3_uri_style)},
    {"keep", AT(keep_s), "a number of days, such as 14d", "s", 14LL * DAY_S, DAY_S, LONGEST_S},
    {"full_every", AT(full_every_s), INTERVAL, "s", 7LL * DAY_S, 0, LONGEST_S},
    {"incremental_every", AT(incremental_every_s), INTERVAL, "s", DAY_S, 0, LONGEST_S},
    {"verify_every", AT(verify_every_s), INTERVAL, "s", 7LL * DAY_S, 0, LONGEST_S},
    {"check_every", AT(check_every_s), "a time from 1s to 1d", "s", 60, 1, DAY_S},
    {"processes", AT(processes), "a number from 1 to 64", NULL, 2, 1, 64},
};

bool backup_key_exists(const char *name)
{
    return FIND_NAMED(keys, LENGTH_OF(keys), name) != NULL;
}

/* pgBackRest's file has one value on each line, and trims it. */
static bool is_line(const json_t *value)
{
    const char *text = json_string_value(value);
    size_t len = json_string_length(value);

    for (size_t i = 0; i < len; i++) {
        if ((unsigned char)text[i] < ' ' || (text[i] == ' ' && (i == 0 || i == len - 1)))
            return false;
    }
    return text != NULL && len <= TEXT_MAX;
}

static bool parse_key(const struct key *key, const json_t *value, char *at)
{
    if (key->expected == NULL) {
        *(const char **)at = value != NULL ? json_string_value(value) : "";
        return value == NULL || is_line(value);
    }
    *(int64_t *)at = key->dflt;
    return value == NULL || (value_parse_int(value, key->unit, (int64_t *)at) && *(int64_t *)at >= key->min &&
                             *(int64_t *)at <= key->max);
}

static int parse_flag(const json_t *section, const char *name, bool *ret, struct key_error *error)
{
    *ret = member_flag(section, name);
    if (json_given(section, name) == NULL || json_is_boolean(json_given(section, name)))
        return 0;
    return key_expected(error, SECTION, name, "true or false");
}

static bool parse_repository(struct backup_settings *s)
{
    const char *rest = s->repository;
    size_t len;

    if (starts_with(rest, "s3://")) {
        s->type = REPOSITORY_S3;
        rest += strlen("s3://");
    } else if (starts_with(rest, "member:")) {
        s->type = REPOSITORY_MEMBER;
        rest += strlen("member:");
    } else {
        s->type = REPOSITORY_DIRECTORY;
    }
    len = strcspn(rest, "/");
    snprintf(s->place, sizeof(s->place), "%.*s", (int)len, rest);
    if (rest[len] != '\0')
        s->path = rest + len;
    else
        s->path = s->type == REPOSITORY_MEMBER ? "/var/lib/pgbackrest" : "/";
    return len < NAME_LEN && (len == 0) == (s->type == REPOSITORY_DIRECTORY) && strstr(s->path, "//") == NULL &&
           (s->type == REPOSITORY_S3 || strlen(s->path) > 1);
}

static bool is_name(const char *text)
{
    return strlen(text) < NAME_LEN && text[strspn(text, NAME_BYTES)] == '\0';
}

/* Returns the first of the keys that refer to something stored whose value is no name, or NULL. */
static const char *invalid_reference(const struct backup_settings *s)
{
    if (!is_name(s->secret))
        return "secret";
    if (!is_name(s->cipher_secret))
        return "cipher_secret";
    if (!is_name(s->authority))
        return "authority";
    return is_name(s->repository_id) ? NULL : "repository_id";
}

/* Checks the values and fills in the derived fields. */
static int derive(struct backup_settings *s, struct key_error *error)
{
    const char *reference = invalid_reference(s);
    unsigned hour = 2, minute = 0;

    if (!parse_repository(s))
        return key_expected(error, SECTION, "repository", "/DIRECTORY, s3://BUCKET[/PATH] or member:NAME[/DIRECTORY]");
    if (s->stanza[0] == '\0' || !is_name(s->stanza))
        return key_expected(error, SECTION, "stanza", "a name of letters, digits, _ and -");
    if (reference != NULL)
        return key_expected(error, SECTION, reference, "what `pgquorum backup setup` has stored");
    s->encrypted = s->cipher_secret[0] != '\0';
    if (s->keep_s % DAY_S != 0)
        return key_expected(error, SECTION, "keep", "whole days, such as 14d");
    if (s->start_time[0] != '\0' &&
        (sscanf(s->start_time, "%2u:%2u%c", &hour, &minute, &(char){0}) != 2 || hour > 23 || minute > 59))
        return key_expected(error, SECTION, "start_time", "a time of day in UTC, such as \"02:00\"");
    s->start_s = hour * 3600 + minute * 60;
    if (s->type == REPOSITORY_S3 && (s->s3_endpoint[0] == '\0' || starts_with(s->s3_endpoint, "http:")))
        return key_expected(error, SECTION, "s3_endpoint", "the HOST[:PORT] of a server with TLS");
    if (s->s3_uri_style[0] != '\0' && strcmp(s->s3_uri_style, "host") != 0 && strcmp(s->s3_uri_style, "path") != 0)
        return key_expected(error, SECTION, "s3_uri_style", "host or path");
    return 0;
}

static int parse_section(const json_t *section, struct backup_settings *ret, struct key_error *error)
{
    int rv;

    *ret = (struct backup_settings){0};
    if (json_given(section, "repository") == NULL)
        return ERR_NOTFOUND;
    EACH_OF(keys, LENGTH_OF(keys), key) {
        if (!parse_key(key, json_given(section, key->name), (char *)ret + key->at))
            return key_expected(error, SECTION, key->name, "%s", key->expected != NULL ? key->expected : "one line");
    }
    rv = parse_flag(section, "blocks", &ret->blocks, error);
    if (rv == 0)
        rv = parse_flag(section, "give_up_wal", &ret->give_up_wal, error);
    return rv == 0 ? derive(ret, error) : rv;
}

int backup_settings_parse(const json_t *section, struct backup_settings *ret, char *errmsg)
{
    struct key_error error;
    int rv = parse_section(section, ret, &error);

    if (rv == ERR_INVALID)
        errmsg_set(errmsg, "%s", error.message);
    return rv;
}

int backup_settings_check(const json_t *section, struct key_error *error)
{
    struct backup_settings settings;

    return parse_section(section, &settings, error);
}

bool backup_configured(const json_t *config, struct backup_settings *ret)
{
    return backup_settings_parse(json_object_get(config, "backup"), ret, NULL) == 0;
}

bool backup_blocks_allowed(const char *version, char *errmsg)
{
    if (strverscmp(version, BACKUP_BLOCKS_VERSION) >= 0)
        return true;
    errmsg_set(errmsg, "pgBackRest %s is too old for block-level backups, which need %s or later", version,
               BACKUP_BLOCKS_VERSION);
    return false;
}

#define PUSH "archive-push \"%p\""

/* Appends a path as one shell word. Percent signs are doubled, because PostgreSQL expands them first. */
static void put_path(struct buf *out, const char *before, const char *directory, const char *file)
{
    buf_printf(out, "%s'", before);
    for (const char *at = directory; *at != '\0'; at++) {
        if (*at == '\'' || *at == '%')
            buf_printf(out, "%s", *at == '%' ? "%" : "'\\'");
        buf_append(out, at, 1);
    }
    buf_printf(out, "/%s'", file);
}

/* PGBACKREST_* variables would override the file. */
static void put_program(struct buf *out, const char *directory, const char *stanza, const char *action)
{
    put_path(out, "env -i PATH=\"$PATH\" pgbackrest --config=", directory, BACKUP_CONFIG);
    buf_printf(out, " --stanza=%s %s", stanza, action);
}

/* Every failure becomes status 1. Status 127, for a missing program, would end a server in recovery. */
void backup_command(const char *directory, const char *stanza, const char *action, struct buf *out)
{
    put_program(out, directory, stanza, action);
    buf_printf(out, " || exit 1");
}

/* Appends restore_command. A standby asks the archive several times before it is promoted or streams, and pgBackRest
 * would wait a minute each time for a repository that is down. So the command has a short timeout, and after a failure
 * creates BACKUP_DOWN, which makes later calls fail at once. pgBackRest's timeout does not apply to a mounted
 * directory, so a file there is read first. Status 1 only means that a file is not there. */
static void put_fetch(struct buf *out, const char *directory, const struct backup_settings *s)
{
    char info[NAME_LEN + 32];

    snprintf(info, sizeof(info), "archive/%s/archive.info", s->stanza);
    put_path(out, "test ! -e ", directory, BACKUP_DOWN);
    if (s->type == REPOSITORY_DIRECTORY)
        put_path(out, " && timeout -s KILL 1 head -c 1 >/dev/null ", s->path, info);
    buf_printf(out, " && ");
    put_program(out, directory, s->stanza, "--io-timeout=1 archive-get %f \"%p\"");
    put_path(out, " || { test $? = 1 || true >", directory, BACKUP_DOWN);
    buf_printf(out, "; exit 1; }");
}

/* Appends archive_command's upload to a member, which waits for its turn. After three failures, PostgreSQL would not
 * archive for a minute. pgBackRest has no exit status of its own for this case. */
static void put_patient_push(struct buf *out, const char *directory, const char *stanza)
{
    buf_printf(out, "{ for try in $(seq %d); do said=$(", BACKUP_PUSH_TRIES);
    put_program(out, directory, stanza, PUSH " 2>&1");
    buf_printf(out, ") && exit 0; case $said in *'" BACKUP_PUSH_BUSY "'*) sleep %d.%03d;; *) break;; esac; done; ",
               BACKUP_PUSH_PAUSE_MS / 1000, BACKUP_PUSH_PAUSE_MS % 1000);
    buf_printf(out, "echo \"$said\" >&2; false; } || exit 1");
}

static void put_id_test(struct buf *out, const char *id, const char *directory, const char *file)
{
    buf_printf(out, "timeout -s KILL 30 grep -qe %s", id);
    put_path(out, " ", directory, file);
    buf_printf(out, " && ");
}

bool backup_is_own_command(const char *archive_command)
{
    return strstr(archive_command, "/" BACKUP_DIRECTORY "/" BACKUP_CONFIG "' --stanza=") != NULL ||
           strcmp(archive_command, BACKUP_ENDED) == 0;
}

/* archive_command first tests the repository's ID, so that WAL goes only to the repository that `backup setup` has
 * checked (S41). After a change, pgBackRest's file may still name the former one. And if a directory is not mounted,
 * another repository may lie under its mount point. */
json_t *backup_parameters(const struct backup_settings *settings, const char *directory)
{
    buf_auto push = {.max = 1 << 16}, get = {.max = 1 << 16};
    char mark[NAME_LEN + sizeof(BACKUP_MARK)];

    snprintf(mark, sizeof(mark), BACKUP_MARK, settings->stanza);
    if (settings->repository_id[0] != '\0')
        put_id_test(&push, settings->repository_id, directory, BACKUP_CONFIG);
    if (settings->repository_id[0] != '\0' && settings->type == REPOSITORY_DIRECTORY)
        put_id_test(&push, settings->repository_id, settings->path, mark);
    if (settings->type == REPOSITORY_MEMBER)
        put_patient_push(&push, directory, settings->stanza);
    else
        backup_command(directory, settings->stanza, PUSH, &push);
    put_fetch(&get, directory, settings);
    return json_pack("{s:s, s:s, s:s, s:s}", "archive_mode", "on", "archive_timeout", "60s", "archive_command",
                     buf_cstr(&push), "restore_command", buf_cstr(&get));
}
