/* The bundle: all that a standby needs, besides its own tables' files, to make the data directory that pg_upgrade has
 * made on the primary. It is a series of records, followed by their SHA-256 digest. A record has its length (u32), kind
 * (u8), path, source (both as in buf_str) and two numbers (u64); a file's contents follow it.
 *
 * Functions with a `struct job` return 0, or job->err with a message. */
#ifndef PGQUORUM_UPGRADE_BUNDLE_H
#define PGQUORUM_UPGRADE_BUNDLE_H

#include "pgdata/files/upgrade_files.h"
#include "pgquorum/agent/postgres.h"

enum record_kind : uint8_t {
    RECORD_DIRECTORY = 'd', /* also a tablespace, which each member has at a place of its own */
    RECORD_FILE = 'f',      /* `size` bytes, of which the first `sent` follow; the others are zero */
    RECORD_RELATION = 'r',  /* is linked to `source` in the old directory, whose tree_relation_length() is `size` */
    RECORD_END = 'e',       /* `size` is the new system identifier */
};

struct record {
    enum record_kind kind;
    const char *path, *source;
    uint64_t size, sent;
};

enum {
    RECORD_MAX = 2 * PG_PATH_LEN + 32,
    BUNDLE_CHUNK = 256 << 10,
    DIGEST_BYTES = 32,
    DIGEST_LEN = 2 * DIGEST_BYTES + 1
};

struct bundle_summary {
    uint64_t system_id;
    char digest[DIGEST_LEN];
};

/* Files may be reused only if all members have stopped at the same position (S52). So this checks that the data has
 * stopped cleanly, as a primary or as a standby, at the old primary's last checkpoint. */
int bundle_check_stop(struct job *job, const struct pg_control *control, bool primary, uint64_t system_id,
                      uint64_t stop_lsn);

/* Notes the old directory's files, before pg_upgrade. Close *ret in any case. */
int bundle_list_old(struct job *job, const char *data_dir, struct buf *ret);
typedef void bundle_sink(void *ctx, const void *bytes, size_t len);
/* Writes the bundle after pg_upgrade. It gets its end record only if no linked file has changed since it was listed,
 * because the standbys would lack that change (S53). `summary` brings the system identifier, and takes the digest. */
int bundle_write(struct job *job, const struct upgrade_paths *paths, struct buf *old, bundle_sink *sink, void *ctx,
                 struct bundle_summary *summary);

/* Returns up to `max` bytes; 0 after it has set the job's error. */
typedef size_t bundle_source(void *ctx, void *bytes, size_t max);
/* Reads the bundle, and checks that this member's relations are as long as the primary's (S52). With `build`, it fills
 * paths->other, which exists. */
int bundle_read(struct job *job, const struct upgrade_paths *paths, bool build, bundle_source *source, void *ctx,
                struct bundle_summary *ret);

#endif
