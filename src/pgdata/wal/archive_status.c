#include "archive_status.h"

#include <assert.h>

/* Whether replay has left this segment behind, so that nothing will be written to it any more. A file that begins at
 * the end of the valid records or later is recycled or abandoned, and the promotion removes it. The file in which they
 * end becomes the .partial segment, unless it is of an older timeline. */
static bool is_passed(const struct promoted_wal *wal, const struct segment_file *file)
{
    uint64_t start = file->number * wal->segment_size;

    if (start >= wal->end_lsn)
        return false;
    return file->timeline < wal->timeline || start + wal->segment_size <= wal->end_lsn;
}

enum segment_treatment segment_treatment(const struct promoted_wal *wal, const struct segment_file *file)
{
    assert(wal->segment_size != 0);
    if (file->has_status || !is_passed(wal, file))
        return TREAT_LEAVE;
    /* No other member archives what this one wrote. We know only the newest timeline that it led, but the promotion to
     * that one has treated the other members' earlier segments. */
    if (file->timeline <= wal->led_timeline)
        return TREAT_LEAVE;
    /* The WAL receiver would have done the same: the primary that wrote the segment archives it. */
    if (!wal->always)
        return TREAT_MARK_DONE;

    switch (file->content) {
    case SEGMENT_UNREAD:
        return TREAT_READ;
    case SEGMENT_FULL:
        return TREAT_MARK_READY;
    case SEGMENT_SWITCHED:
        return TREAT_ZERO_AND_MARK_READY;
    case SEGMENT_UNFINISHED:
        break;
    }
    return TREAT_LEAVE;
}

enum copy_verdict copy_verdict(const struct segment_comparison *comparison)
{
    assert(comparison->same_end <= comparison->segment_size);
    assert(comparison->records_end <= comparison->segment_size);
    /* An archive accepts an identical file, so the command has failed for another reason. It may write to a second
     * repository, which lacks the segment. */
    if (comparison->same_end == comparison->segment_size)
        return COPY_IDENTICAL;
    if (comparison->same_end < comparison->records_end)
        return COPY_LACKS_RECORDS;
    if (comparison->switched)
        return COPY_SUFFICES;
    /* One file cannot show whether a record that goes on in the next segment is valid. */
    if (comparison->written_end == comparison->segment_size)
        return COPY_LACKS_RECORDS;
    /* Valid records may follow a damaged one, so only our last written page may differ. */
    if (comparison->same_end + comparison->block_size < comparison->written_end)
        return COPY_LACKS_RECORDS;
    return COPY_SUFFICES;
}

enum segment_room segment_room(const struct segment_place *place, uint64_t retained)
{
    assert(place->in_wal || place->unarchived);
    if (place->in_wal && place->number >= retained)
        return ROOM_RETAINED;
    if (!place->unarchived)
        return ROOM_REMOVABLE;
    /* PostgreSQL could recycle the file while the command reads it, and the archive would get other bytes. */
    return place->in_use ? ROOM_RETAINED : ROOM_UNARCHIVED;
}
