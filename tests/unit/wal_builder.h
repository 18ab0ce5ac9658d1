#ifndef PGQUORUM_TESTS_WAL_BUILDER_H
#define PGQUORUM_TESTS_WAL_BUILDER_H

/* Constructs small WAL segments in a temporary directory, which becomes the current one. */

#include "agent/postgres/wal/wal_scan.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/buf.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BLOCK = 1024, SEGMENT = 4 * BLOCK, FIRST = 4, SEGMENTS = 8, START = FIRST * SEGMENT, HEADER = 24 };

static struct {
    char dir[32];
    uint8_t bytes[SEGMENTS * SEGMENT]; /* by LSN */
    uint64_t end, previous;
    uint16_t magic;
} wal;

static void begin_page(uint16_t flags)
{
    if (wal.end % BLOCK != 0)
        return;
    if (wal.end % SEGMENT == 0) {
        flags |= 2;
        memcpy(wal.bytes + wal.end + 32, (uint32_t[]){SEGMENT, BLOCK}, 2 * sizeof(uint32_t));
    }
    memcpy(wal.bytes + wal.end, &wal.magic, sizeof(wal.magic));
    memcpy(wal.bytes + wal.end + 2, &flags, sizeof(flags));
    memcpy(wal.bytes + wal.end + 8, &wal.end, sizeof(wal.end));
    wal.end += wal.end % SEGMENT == 0 ? 40 : 24;
}

static uint64_t append(uint32_t len, uint16_t kind) /* the resource manager times 256, plus the info byte */
{
    uint8_t record[2 * SEGMENT] = {[16] = (uint8_t)kind, [17] = (uint8_t)(kind >> 8)};
    uint32_t crc;

    memset(record + HEADER, 'x', len - HEADER);
    memcpy(record, &len, sizeof(len));
    memcpy(record + 8, &wal.previous, sizeof(wal.previous));
    crc = crc32c(crc32c(0, record + HEADER, len - HEADER), record, 20);
    memcpy(record + 20, &crc, sizeof(crc));
    begin_page(0);
    wal.previous = wal.end;
    for (uint32_t i = 0; i < len; i++) {
        if (wal.end % BLOCK == 0)
            memcpy(wal.bytes + wal.end + 16, &(uint32_t){len - i}, sizeof(len));
        begin_page(1);
        wal.bytes[wal.end++] = record[i];
    }
    wal.end = (wal.end + 7) / 8 * 8;
    return wal.end;
}

static void put_file(const char *name, const void *bytes, size_t len)
{
    FILE *file = fopen(name, "we");

    if (file == NULL || fwrite(bytes, 1, len, file) != len || fclose(file) != 0)
        abort();
}

static void save(uint32_t timeline)
{
    char name[WAL_NAME_LEN];

    for (uint64_t number = FIRST; number < SEGMENTS; number++) {
        wal_name(timeline, number, SEGMENT, name);
        put_file(name, wal.bytes + number * SEGMENT, SEGMENT);
    }
}

static int setup(void **state)
{
    (void)state;
    memset(&wal, 0, sizeof(wal));
    wal.end = START;
    wal.previous = START - 64;
    snprintf(wal.dir, sizeof(wal.dir), "/tmp/pgquorum-wal-XXXXXX");
    return mkdtemp(wal.dir) != NULL ? chdir(wal.dir) : -1;
}

static int teardown(void **state)
{
    char name[WAL_NAME_LEN];

    (void)state;
    for (unsigned i = 0; i < 2 * SEGMENTS; i++) {
        wal_name(1 + i / SEGMENTS, i % SEGMENTS, SEGMENT, name);
        (void)unlink(name);
    }
    (void)unlink("00000002.history");
    return rmdir(wal.dir);
}

static inline struct wal_scan scan_files(uint64_t start, uint64_t lsn)
{
    struct wal_scan scan = {
        .segment_size = SEGMENT, .block_size = BLOCK, .request = {.timeline = 1, .lsn = lsn}, .cursor.lsn = start};

    if (wal_scan_step(&scan, ".") != WAL_END_FOUND)
        abort();
    return scan;
}

#endif
