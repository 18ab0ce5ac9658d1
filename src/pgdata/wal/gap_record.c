#include "gap_record.h"

#include "os/fs.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { RECORD_NAME_LEN = 64 };

static const char *record_name(uint64_t system_id, const char *segment, char ret[RECORD_NAME_LEN])
{
    snprintf(ret, RECORD_NAME_LEN, "wal-given-up-%" PRIu64 "-%.24s", system_id, segment);
    return ret;
}

static const char *record_path(const char *raft_dir, uint64_t system_id, const char *segment, char ret[PG_PATH_LEN])
{
    char name[RECORD_NAME_LEN];

    return path_join(ret, raft_dir, record_name(system_id, segment, name));
}

void gap_record_read(const char *raft_dir, uint64_t system_id, char ret[WAL_NAME_LEN])
{
    char prefix[RECORD_NAME_LEN];
    size_t len = strlen(record_name(system_id, "", prefix));
    dir_auto *list = opendir(raft_dir);

    ret[0] = '\0';
    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (starts_with(name, prefix) && wal_is_segment(name + len) && strcmp(name + len, ret) > 0)
            memcpy(ret, name + len, WAL_NAME_LEN);
    }
}

int gap_record_extend(const char *raft_dir, uint64_t system_id, const char *segment, char *errmsg)
{
    char recorded[WAL_NAME_LEN], from[PG_PATH_LEN], to[PG_PATH_LEN];
    bool written = true;

    assert(wal_is_segment(segment) && raft_dir[0] != '\0');
    gap_record_read(raft_dir, system_id, recorded);
    record_path(raft_dir, system_id, segment, to);
    if (recorded[0] == '\0')
        written = write_synced(to, "", 0);
    else if (strcmp(recorded, segment) < 0)
        written = rename(record_path(raft_dir, system_id, recorded, from), to) == 0;
    if (!written || !directory_synced(raft_dir))
        return errmsg_fail(ERR_IO, errmsg, "cannot record the gap in %s: %s", raft_dir, strerror(errno));
    return 0;
}

void gap_record_remove(const char *raft_dir, uint64_t system_id, const char *segment)
{
    char path[PG_PATH_LEN];

    (void)unlink(record_path(raft_dir, system_id, segment, path));
}
