/* Decides when the agent may set a segment's archive status in place of PostgreSQL. A wrong "done" is a gap in the
 * archive (S138). All pure.
 *
 * A WAL receiver gives a segment its status when it closes the file. If the stream breaks in the padding behind a WAL
 * switch, replay still goes on with the next segment. The file then keeps no status, and its tail is that of the
 * recycled file. A standby with archive_mode = on just removes it. But after a promotion, a checkpoint marks it ready,
 * the archive refuses it because it has the former primary's file, and PostgreSQL archives nothing newer. */
#ifndef PGQUORUM_ARCHIVE_STATUS_H
#define PGQUORUM_ARCHIVE_STATUS_H

#include <stdbool.h>
#include <stdint.h>

/* ---- before a promotion ---- */

struct promoted_wal {
    bool always; /* archive_mode is `always`, and not `on` */
    uint32_t segment_size;
    uint32_t timeline;     /* the standby's; 0 unknown */
    uint64_t end_lsn;      /* its valid records reach at least this far */
    uint32_t led_timeline; /* the newest that this member has written as a primary; 0 none */
};

enum segment_content {
    SEGMENT_UNREAD,
    SEGMENT_UNFINISHED, /* or never written */
    SEGMENT_FULL,       /* written up to its last page */
    SEGMENT_SWITCHED,   /* its last valid record is a WAL switch */
};

struct segment_file {
    uint32_t timeline;
    uint64_t number;
    bool has_status; /* .ready or .done */
    enum segment_content content;
};

enum segment_treatment {
    TREAT_LEAVE,
    TREAT_MARK_DONE,
    TREAT_READ, /* ask again with the file's content */
    TREAT_MARK_READY,
    TREAT_ZERO_AND_MARK_READY, /* zero what follows the switch record, as it is on the primary that wrote it */
};

enum segment_treatment segment_treatment(const struct promoted_wal *wal, const struct segment_file *file);

/* ---- after the archive has refused a segment ---- */

/* Our segment and the archive's copy. All positions are offsets in the file. */
struct segment_comparison {
    uint32_t segment_size, block_size;
    uint32_t same_end;    /* the first byte that differs; segment_size if none does */
    uint32_t records_end; /* of our last valid record that ends in this segment */
    bool switched;        /* that record is a WAL switch */
    uint32_t written_end; /* of our last page that was written for this segment; 0 none */
};

enum copy_verdict {
    COPY_UNKNOWN, /* there is nothing to compare */
    COPY_IDENTICAL,
    COPY_LACKS_RECORDS, /* or may lack some */
    COPY_SUFFICES,      /* it differs, but has all our valid records: only now may ours be marked done */
};

enum copy_verdict copy_verdict(const struct segment_comparison *comparison);

/* ---- near a full disk ---- */

/* A segment in pg_wal, in a backlog directory on the same disk, or in both. */
struct segment_place {
    uint64_t number;
    bool in_wal;
    bool unarchived; /* it is marked ready, or kept */
    bool in_use;     /* an archive command has it, or takes it next */
};

enum segment_room {
    ROOM_RETAINED,
    ROOM_REMOVABLE,  /* by the next checkpoint */
    ROOM_UNARCHIVED, /* only the archive needs it, so to give it up frees room */
};

/* PostgreSQL retains the segment `retained` and all later ones for other reasons than the archive. */
enum segment_room segment_room(const struct segment_place *place, uint64_t retained);

#endif
