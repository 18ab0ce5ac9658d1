#include "pgquorum/pgparse.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* src/include/access/xlog_internal.h: MAXALIGN'ed sizes of the two page headers. */
enum { SHORT_HEADER = 24, LONG_HEADER = 40, RECORD_MIN = 24 };

/* "... lsn: X/Y, ..." behind `label`. */
static bool find_lsn(const char *line, const char *label, uint64_t *ret)
{
    const char *at = strstr(line, label);
    char word[LSN_LEN];
    size_t len;

    if (at == NULL)
        return false;
    at += strlen(label);
    len = strcspn(at, ", \n");
    if (len == 0 || len >= sizeof(word))
        return false;
    memcpy(word, at, len);
    word[len] = '\0';
    return lsn_parse(word, ret);
}

/* A message's prefix, a restore point's name, a prepared transaction's identifier, a tablespace's path. */
static bool has_user_text(const char *rmgr, const char *desc)
{
    static const char *const kinds[][2] = {
        {"LogicalMessage", ""}, {"XLOG", "RESTORE_POINT"}, {"Transaction", "PREPARE"}, {"Tablespace", "CREATE"}};

    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        if (strncmp(rmgr, kinds[i][0], strlen(kinds[i][0])) == 0 && strncmp(desc, kinds[i][1], strlen(kinds[i][1])) == 0)
            return true;
    }
    return false;
}

bool waldump_parse(const char *line, struct waldump_record *ret)
{
    struct waldump_record record = {0};
    const char *at, *desc;
    uint32_t rec, tot;
    bool xlog;

    if (strncmp(line, "rmgr: ", 6) != 0)
        return false;
    at = strstr(line, "len (rec/tot):");
    desc = strstr(line, ", desc: ");
    if (at == NULL || desc == NULL || at > desc)
        return false;
    if (sscanf(at, "len (rec/tot): %" SCNu32 "/ %" SCNu32 ",", &rec, &tot) != 2)
        return false;
    if (tot < RECORD_MIN || rec > tot)
        return false;
    if (!find_lsn(at, " lsn: ", &record.lsn) || !find_lsn(at, " prev ", &record.prev))
        return false;
    desc += strlen(", desc: ");
    xlog = strncmp(line, "rmgr: XLOG ", 11) == 0;
    record.total_len = tot;
    record.wal_switch = xlog && strncmp(desc, "SWITCH", 6) == 0;
    record.checkpoint_shutdown = xlog && strncmp(desc, "CHECKPOINT_SHUTDOWN", 19) == 0;
    record.user_text = has_user_text(line + 6, desc);
    *ret = record;
    return true;
}

static uint32_t header_size(uint64_t page, uint32_t segment_size)
{
    return page % segment_size == 0 ? LONG_HEADER : SHORT_HEADER;
}

uint64_t waldump_end(const struct waldump_record *record, uint32_t block_size,
                     uint32_t segment_size)
{
    uint64_t at = record->lsn, left = record->total_len;

    assert(block_size > LONG_HEADER);
    assert(segment_size >= block_size);
    for (;;) {
        uint64_t room = block_size - at % block_size;

        if (left <= room) {
            at += left;
            break;
        }
        left -= room;
        at += room;
        at += header_size(at, segment_size);
    }
    at = (at + 7) & ~(uint64_t)7;
    if (record->wal_switch && at % segment_size != 0)
        at += segment_size - at % segment_size;
    return at;
}

/* A position right behind a page's header is the same boundary as the page's start. */
static uint64_t boundary(uint64_t lsn, uint32_t block_size, uint32_t segment_size)
{
    return lsn % block_size == 0 ? lsn + header_size(lsn, segment_size) : lsn;
}

void waldump_scan_init(struct waldump_scan *scan, uint64_t lsn, uint64_t lsn_end,
                       uint32_t block_size, uint32_t segment_size)
{
    *scan = (struct waldump_scan){
        .lsn = lsn, .lsn_end = lsn_end, .block_size = block_size, .segment_size = segment_size};
}

void waldump_scan_line(struct waldump_scan *scan, const char *line)
{
    uint64_t wanted = boundary(scan->lsn, scan->block_size, scan->segment_size);
    struct waldump_record record;

    if (scan->suspended)
        return;
    if (!waldump_parse(line, &record)) {
        if (strncmp(line, "rmgr: ", 6) == 0)
            scan->broken = true; /* a record we cannot read must not be overlooked */
        return;
    }
    if (scan->records_nr > 0 &&
        (record.lsn != boundary(scan->last_end, scan->block_size, scan->segment_size) ||
         record.prev != scan->last_start))
        scan->broken = true;
    scan->records_nr++;
    scan->last_start = record.lsn;
    scan->last_end = waldump_end(&record, scan->block_size, scan->segment_size);
    scan->suspended = record.user_text;
    scan->shutdown = record.checkpoint_shutdown;
    if (scan->lsn == 0 || record.lsn == wanted ||
        boundary(scan->last_end, scan->block_size, scan->segment_size) == wanted)
        scan->met = true;
}

void waldump_scan_advance(struct waldump_scan *scan, uint64_t start, uint64_t end, bool last)
{
    uint64_t wanted = boundary(scan->lsn, scan->block_size, scan->segment_size);

    assert(scan->suspended);
    assert(end >= scan->last_end);
    scan->last_start = start;
    scan->last_end = end;
    scan->met = scan->met || start == wanted || boundary(end, scan->block_size, scan->segment_size) == wanted;
    scan->suspended = !last;
}

/* What pg_waldump says when the WAL simply ends, in all supported versions. Everything else (an
 * unreadable file, no permission, a bad argument) is no proof of anything. */
static bool ordinary_end(const char *text)
{
    return strstr(text, "error in WAL record at ") != NULL ||
           strstr(text, "could not find a valid record after ") != NULL;
}

enum pg_finding waldump_scan_end(const struct waldump_scan *scan, bool all_read,
                                 const char *error_text, char *errmsg)
{
    if (scan->broken) {
        errmsg_set(errmsg, "the records printed by pg_waldump do not follow each other");
        return PG_FOUND_NOTHING;
    }
    if (scan->met && scan->last_end > scan->lsn_end)
        return PG_FOUND_MORE; /* a whole record beyond: sure, whatever ended the reading */
    if (scan->suspended) {
        errmsg_set(errmsg, "the WAL files could not be read to their end");
        return PG_FOUND_NOTHING;
    }
    if (!all_read && !ordinary_end(error_text)) {
        errmsg_set(errmsg, "pg_waldump did not reach the end of WAL: %.200s", error_text);
        return PG_FOUND_NOTHING;
    }
    if (!scan->met) {
        errmsg_set(errmsg, "no WAL record begins or ends at that position");
        return PG_FOUND_NOTHING;
    }
    return PG_FOUND_LOSSLESS;
}

bool waldump_scan_whole(const struct waldump_scan *scan, bool all_read, const char *error_text)
{
    return !scan->broken && !scan->suspended && scan->records_nr > 0 && (all_read || ordinary_end(error_text));
}
