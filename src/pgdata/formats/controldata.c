#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { VALUE_LEN = 128 };

/* Value of the line "<label>:   value". Labels may be prefixes of nothing else: the colon belongs.
 */
static bool find_value(const char *text, const char *label, char ret[VALUE_LEN])
{
    size_t label_len = strlen(label);

    for (const char *line = text; line != NULL; line = strchr(line, '\n')) {
        size_t len;

        if (*line == '\n')
            line++;
        if (strncmp(line, label, label_len) != 0 || line[label_len] != ':')
            continue;
        line += label_len + 1;
        line += strspn(line, " \t");
        len = strcspn(line, "\r\n");
        if (len >= VALUE_LEN)
            return false;
        memcpy(ret, line, len);
        ret[len] = '\0';
        return true;
    }
    return false;
}

static bool find_number(const char *text, const char *label, uint64_t *ret)
{
    char value[VALUE_LEN], *end;
    unsigned long long number;

    if (!find_value(text, label, value) || value[0] < '0' || value[0] > '9')
        return false;
    errno = 0;
    number = strtoull(value, &end, 10);
    if (errno != 0 || *end != '\0')
        return false;
    *ret = number;
    return true;
}

static bool find_number32(const char *text, const char *label, uint32_t *ret)
{
    uint64_t number;

    if (!find_number(text, label, &number) || number > UINT32_MAX)
        return false;
    *ret = (uint32_t)number;
    return true;
}

static bool find_lsn(const char *text, const char *label, uint64_t *ret)
{
    char value[VALUE_LEN];

    return find_value(text, label, value) && lsn_parse(value, ret);
}

static const char *const states[] = {
    [PG_CONTROL_STARTUP] = "starting up",
    [PG_CONTROL_SHUTDOWN] = "shut down",
    [PG_CONTROL_SHUTDOWN_IN_RECOVERY] = "shut down in recovery",
    [PG_CONTROL_SHUTTING_DOWN] = "shutting down",
    [PG_CONTROL_IN_CRASH_RECOVERY] = "in crash recovery",
    [PG_CONTROL_IN_ARCHIVE_RECOVERY] = "in archive recovery",
    [PG_CONTROL_IN_PRODUCTION] = "in production",
};

static bool find_state(const char *text, const char *label, enum pg_control_state *ret)
{
    char value[VALUE_LEN];

    if (!find_value(text, label, value))
        return false;
    *ret = PG_CONTROL_UNKNOWN;
    for (size_t i = 0; i < sizeof(states) / sizeof(states[0]); i++) {
        if (same_text(value, states[i]))
            *ret = (enum pg_control_state)i;
    }
    return true;
}

static void find_limits(const char *text, struct controldata *data)
{
    static const struct {
        const char *label;
        size_t at;
    } limits[] = {
        {"max_connections setting", offsetof(struct controldata, max_connections)},
        {"max_worker_processes setting", offsetof(struct controldata, max_worker_processes)},
        {"max_wal_senders setting", offsetof(struct controldata, max_wal_senders)},
        {"max_prepared_xacts setting", offsetof(struct controldata, max_prepared_transactions)},
        {"max_locks_per_xact setting", offsetof(struct controldata, max_locks_per_transaction)},
    };

    data->has_limits = true;
    for (size_t i = 0; i < sizeof(limits) / sizeof(limits[0]); i++) {
        int64_t *value = (int64_t *)(void *)((char *)data + limits[i].at);
        uint32_t number;

        if (find_number32(text, limits[i].label, &number))
            *value = number;
        else
            data->has_limits = false;
    }
}

/* pg_upgrade keeps all of these. */
static const char *const format_labels[] = {
    "Data page checksum version", "Maximum data alignment", "Database block size",
    "Blocks per segment of large relation", "WAL block size", "Bytes per WAL segment", "Maximum length of identifiers",
    "Maximum columns in an index", "Maximum size of a TOAST chunk", "Size of a large-object chunk",
    "Date/time type storage", "Default char data signedness"};

static void find_format(const char *text, char ret[FORMAT_LEN])
{
    char value[VALUE_LEN];
    size_t len = 0;

    for (size_t i = 0; i < sizeof(format_labels) / sizeof(format_labels[0]) && len < FORMAT_LEN; i++) {
        if (find_value(text, format_labels[i], value))
            len += (size_t)snprintf(ret + len, FORMAT_LEN - len, "%s: %s\n", format_labels[i], value);
    }
}

bool control_formats_differ(const char *own, const char *primarys, char ret[REASON_LEN])
{
    char ours[VALUE_LEN], theirs[VALUE_LEN];

    for (size_t i = 0; i < sizeof(format_labels) / sizeof(format_labels[0]); i++) {
        if (!find_value(own, format_labels[i], ours) || !find_value(primarys, format_labels[i], theirs) ||
            strcmp(ours, theirs) == 0)
            continue;
        snprintf(ret, REASON_LEN, "pg_controldata's \"%.64s\" is %.32s, but %.32s on the primary", format_labels[i], ours,
                 theirs);
        return true;
    }
    return false;
}

/* A power of two. */
static bool find_size(const char *text, const char *label, uint32_t *ret)
{
    return find_number32(text, label, ret) && *ret != 0 && (*ret & (*ret - 1)) == 0;
}

int controldata_parse(const char *text, struct controldata *ret, char *errmsg)
{
    struct controldata data = {.control.valid = true};
    struct pg_control *control = &data.control;
    char value[VALUE_LEN];
    const char *label;
    uint32_t checksums = 0;
    uint64_t backup_lsn;

    assert(text != NULL);
    if (strstr(text, "CRC checksum does not match") != NULL) { /* it prints the values all the same */
        return errmsg_fail(ERR_MALFORMED, errmsg, "pg_control is damaged: its checksum does not match");
    }
    /* `label` is left at the first line that is not usable. */
    if (!find_number(text, label = "Database system identifier", &control->system_id) ||
        !find_state(text, label = "Database cluster state", &control->state) ||
        !find_lsn(text, label = "Latest checkpoint location", &control->checkpoint_lsn) ||
        !find_lsn(text, label = "Latest checkpoint's REDO location", &control->redo_lsn) ||
        !find_number32(text, label = "Latest checkpoint's TimeLineID", &control->timeline) ||
        !find_lsn(text, label = "Minimum recovery ending location", &control->min_recovery_lsn) ||
        !find_number32(text, label = "Min recovery ending loc's timeline", &control->min_recovery_timeline) ||
        !find_size(text, label = "Bytes per WAL segment", &control->wal_segment_size) ||
        !find_size(text, label = "WAL block size", &data.wal_block_size))
        return errmsg_fail(ERR_MALFORMED, errmsg, "pg_controldata printed no usable \"%s\"", label);
    if (find_number32(text, "Data page checksum version", &checksums))
        control->checksums = checksums != 0;
    if (find_number32(text, "Blocks per segment of large relation", &data.segment_blocks))
        (void)find_number32(text, "Database block size", &data.block_size);
    if (find_value(text, "wal_log_hints setting", value))
        control->wal_log_hints = strcmp(value, "on") == 0;
    data.in_backup = !find_lsn(text, "Backup start location", &backup_lsn) || backup_lsn != 0;
    find_limits(text, &data);
    find_format(text, data.format);
    *ret = data;
    return 0;
}

void control_position(const struct pg_control *c, uint32_t *ret_timeline, uint64_t *ret_lsn, bool *ret_exact)
{
    bool ahead = c->min_recovery_lsn > c->checkpoint_lsn;

    *ret_timeline = ahead && c->min_recovery_timeline > c->timeline ? c->min_recovery_timeline : c->timeline;
    *ret_lsn = ahead ? c->min_recovery_lsn : c->checkpoint_lsn;
    *ret_exact = c->state == PG_CONTROL_SHUTDOWN || c->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY;
}
