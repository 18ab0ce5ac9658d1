#include "segment.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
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
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool written = fd >= 0 && wal_page_look(fd, page, page % segment_size) == 1;

    if (fd >= 0)
        close(fd);
    return written;
}

void wal_name(uint32_t timeline, uint64_t number, uint64_t segment_size, char ret[WAL_NAME_LEN])
{
    uint64_t per_id = (UINT64_C(1) << 32) / segment_size;

    snprintf(ret, WAL_NAME_LEN, "%08" PRIX32 "%08" PRIX32 "%08" PRIX32, timeline, (uint32_t)(number / per_id),
             (uint32_t)(number % per_id));
}

uint32_t control_timeline(const struct pg_control *control)
{
    return control->min_recovery_timeline > control->timeline ? control->min_recovery_timeline
                                                              : control->timeline;
}
