#include "segment.h"

#include "pgquorum/base/file_head.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int wal_page_look(int fd, uint64_t page, uint64_t offset)
{
    uint64_t header[2]; /* XLogPageHeaderData begins with 8 bytes of other things */

    if (pread(fd, header, sizeof(header), (off_t)offset) != sizeof(header))
        return -1;
    return header[1] == page;
}

bool wal_page_written(const char *path, uint64_t page, uint64_t segment_size)
{
    fd_auto fd = open(path, O_RDONLY | O_CLOEXEC);

    return fd >= 0 && wal_page_look(fd, page, page % segment_size) == 1;
}

void wal_name(uint32_t timeline, uint64_t number, uint64_t segment_size, char ret[WAL_NAME_LEN])
{
    uint64_t per_id = (UINT64_C(1) << 32) / segment_size;

    snprintf(ret, WAL_NAME_LEN, "%08" PRIX32 "%08" PRIX32 "%08" PRIX32, timeline, (uint32_t)(number / per_id),
             (uint32_t)(number % per_id));
}

bool wal_is_segment(const char *name)
{
    return strspn(name, "0123456789ABCDEF") == WAL_NAME_LEN - 1 && name[WAL_NAME_LEN - 1] == '\0';
}

bool wal_is_partial(const char *name)
{
    return strspn(name, "0123456789ABCDEF") == WAL_NAME_LEN - 1 && strcmp(name + WAL_NAME_LEN - 1, ".partial") == 0;
}

bool segment_parse(const char *name, uint64_t segment_size, uint32_t *ret_timeline, uint64_t *ret_number)
{
    uint32_t high, low;

    if (segment_size == 0 || strspn(name, "0123456789ABCDEF") != WAL_NAME_LEN - 1 ||
        sscanf(name, "%8" SCNx32 "%8" SCNx32 "%8" SCNx32, ret_timeline, &high, &low) != 3)
        return false;
    *ret_number = ((uint64_t)high << 32) / segment_size + low;
    return true;
}
