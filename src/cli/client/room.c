#include "room.h"

#include "pgquorum/base/json.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/status.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

enum { USUAL_WAL_MB = 2048 }; /* twice PostgreSQL's default max_wal_size */

/* The WAL that a load of `bytes` leaves on a disk. Checkpoints recycle that of a longer one. */
static uint64_t kept_wal_bytes(const struct cluster *c, uint64_t bytes)
{
    const json_t *config = json_object_get(c->state, "config");
    const json_t *size;
    int64_t mb = 0;

    if (bytes <= (uint64_t)USUAL_WAL_MB << 20)
        return bytes;
    size = json_given(json_object_get(json_object_get(config, "postgresql"), "parameters"), "max_wal_size");
    if (size == NULL || !value_parse_int(size, "MB", &mb) || mb < USUAL_WAL_MB)
        mb = USUAL_WAL_MB;
    return MIN(bytes >> 20, (uint64_t)mb) << 20;
}

static bool has_room(const struct cli *cli, const char *member, const char *what, const struct api_disk *disk,
                     uint64_t bytes)
{
    uint64_t free_bytes = disk->free_bytes;
    uint64_t needed = bytes + volume_low_bytes(disk->size_bytes);

    if (!disk->present || free_bytes >= needed)
        return true;
    cli_error(cli,
              "%s has too little room for the %s: %" PRIu64 " MB are free, and %" PRIu64 " MB are needed, with a "
              "reserve",
              member, what, free_bytes >> 20, (needed >> 20) + 1);
    return false;
}

static bool member_has_room(const struct cli *cli, const struct api_member *member, uint64_t bytes, uint64_t wal_bytes)
{
    const struct api_disk *data = &member->pgquorum.disks.data, *wal = &member->pgquorum.disks.wal;
    bool may_share_disk = data->size_bytes == wal->size_bytes;

    if (member->role == API_WITNESS)
        return true;
    if (!data->present)
        fprintf(cli->io.err, "Warning: the free space of %s is not known.\n", member->name);
    return has_room(cli, member->name, "data", data, may_share_disk ? bytes + wal_bytes : bytes) &&
           has_room(cli, member->name, "WAL", wal, wal_bytes);
}

int members_need_room(const struct cli *cli, const struct cluster *c, uint64_t bytes)
{
    uint64_t wal_bytes = kept_wal_bytes(c, bytes);
    int rv = 0;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (!member_has_room(cli, member, bytes, wal_bytes))
            rv = 1;
    }
    return rv;
}

int members_check_room(const struct cli *cli, const struct cluster *c)
{
    int rv = 0;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (member->pgquorum.disks.present && !member_has_room(cli, member, 0, 0))
            rv = 1;
    }
    return rv;
}
