/* Chooses the statement whose temporary files have filled a disk (temp_files.h). */

#include "pgquorum/agent/policy/temp_files.h"

#include "pgquorum/base/array.h"

static uint64_t bytes_of(const struct temp_use *uses, unsigned uses_nr, int session)
{
    uint64_t bytes = 0;

    EACH_OF(uses, uses_nr, use) {
        if (use->session == session)
            bytes += use->bytes;
    }
    return bytes;
}

struct temp_use temp_files_victim(const struct temp_use *uses, unsigned uses_nr, const struct volume *disk,
                                  uint32_t wal_segment_size)
{
    struct temp_use most = {0};
    struct volume afterwards = *disk;

    EACH_OF(uses, uses_nr, use) {
        uint64_t bytes = bytes_of(uses, uses_nr, use->session);

        if (use->grows && bytes > most.bytes)
            most = (struct temp_use){.session = use->session, .bytes = bytes};
    }
    afterwards.free += most.bytes;
    return volume_is_full(&afterwards, wal_segment_size, true) ? (struct temp_use){0} : most;
}
