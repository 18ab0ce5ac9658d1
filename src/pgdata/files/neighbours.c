#include "neighbours.h"

#include "claim.h"
#include "kept_data.h"
#include "lock_file.h"
#include "os/job.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "upgrade_files.h"

#include <assert.h>
#include <errno.h>
#include <fnmatch.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define NUMBER "+([0-9])"
#define OR_INSIDE "?(/*)"
#define NOT_SHOWN KEPT_KINDS

/* The first row that fits a path counts. What pgquorum may delete has an exact name, so that a directory which an
 * operator has renamed is no longer ours. */
const struct neighbour neighbours[NEIGHBOUR_KINDS] = {
    /* Beside the data directory. */
    [NEIGHBOUR_OLD] = {".pgquorum-old", "", "the data from before a base backup", "a base backup or a scrub",
                       PROOF_GIVEN_UP | PROOF_CLEAN, KEPT_OLD_DATA, .moved_by_reset = true},
    [NEIGHBOUR_KEPT] = {".pgquorum-kept", "", "the data from before an automatic base backup", "a scrub or the agent",
                        PROOF_CLEAN | PROOF_DISK_LOW, KEPT_OLD_DATA, .moved_by_reset = true},
    [NEIGHBOUR_DAMAGED] = {".pgquorum-damaged", "", "the data from before a healing by 0.4.0", "a scrub or the agent",
                           PROOF_CLEAN | PROOF_DISK_LOW, KEPT_OLD_DATA, .moved_by_reset = true},
    [NEIGHBOUR_FILES] = {".pgquorum-files-", "*", "files that another member has lost", "the operator", 0, KEPT_FILES,
                         .moved_by_reset = true},
    [NEIGHBOUR_SALVAGE] = {".salvage-", "*", "commits that the primary lacks", "the operator", 0, KEPT_COMMITS,
                           .moved_by_reset = true},
    [NEIGHBOUR_COPYING] = {".pgquorum-copying", "", "an unfinished copy of the data directory", "a salvage",
                           PROOF_ORIGINAL, NOT_SHOWN, .moved_by_reset = true},
    [NEIGHBOUR_FAILED] = {".failed", "", "what a failed bootstrap has left", "the next bootstrap", PROOF_SUPERSEDED,
                          NOT_SHOWN, .moved_by_reset = true},
    [NEIGHBOUR_REWOUND] = {".pgquorum-rewound", "", "half-rewound data that a bootstrap has replaced", "the operator",
                           0, NOT_SHOWN, .moved_by_reset = true},
    [NEIGHBOUR_TEST_RESTORE] = {".pgquorum-proof", OR_INSIDE, "a restore test", "a restore test", PROOF_RELEASED,
                                NOT_SHOWN, .moved_by_reset = true},
    [NEIGHBOUR_RESTORE] = {".restore-", NUMBER, "a restored copy, or the data that it has replaced", "that restore",
                           PROOF_RELEASED, NOT_SHOWN, .moved_by_reset = true},
    /* The live server may use these, and `reset` then finds them by its links. */
    [NEIGHBOUR_RESTORE_TABLESPACES] = {".restore-", NUMBER ".tablespaces-" NUMBER, "a restored copy's tablespaces",
                                       "that restore", PROOF_RELEASED, .shown = NOT_SHOWN},
    [NEIGHBOUR_FETCHED_WAL] = {".pgquorum-fetched", "", "archived WAL that a restore has read", "that restore", 0,
                               NOT_SHOWN, .moved_by_reset = true},
    [NEIGHBOUR_UPGRADE] = {".upgrade", OR_INSIDE, "files of a major upgrade", "a major upgrade", PROOF_UNUSED,
                           NOT_SHOWN, .moved_by_reset = true},
    /* Its name has the system identifier, so only a member of the same cluster goes on with it. */
    [NEIGHBOUR_BACKLOG] = {".unarchived-", NUMBER, "WAL that the archive lacks", "the archiver, file by file", 0,
                           .shown = NOT_SHOWN},
    [NEIGHBOUR_PARKED] = {".pgquorum-empty", "", "the data directory's owner and mode", "a base backup, if it is empty",
                          0, NOT_SHOWN, .moved_by_reset = true},
    [NEIGHBOUR_MARKER] = {".pgquorum-unfinished", "*", "a marker of unfinished work", "the end of that work", 0,
                          NOT_SHOWN, .moved_by_reset = true},
    [NEIGHBOUR_RESERVE] = {".pgquorum-reserve", "", "the disk's reserve", "`reserve` or `reset`", 0, NOT_SHOWN,
                           .moved_by_reset = true},
    [NEIGHBOUR_LOG] = {".pgquorum-log", "", "PostgreSQL's log, during a rejoin", "the next start, if it is empty", 0,
                       NOT_SHOWN, .moved_by_reset = true},

    /* The data directory and its parts. */
    [NEIGHBOUR_DATA] = {"", "", "the member's data", "a base backup or a bootstrap", PROOF_MARKED | PROOF_DISABLED,
                        NOT_SHOWN, .only_emptied = true},
    [NEIGHBOUR_TABLESPACE] = {"/pg_tblspc/", "*/PG_*", "a tablespace's files", "a restore or a major upgrade",
                              PROOF_DISABLED | PROOF_UNUSED, .shown = NOT_SHOWN},
    [NEIGHBOUR_WAL_STATUS] = {"/pg_wal/", "?(./)@(archive_status|summaries)", "records about the old version's WAL",
                              "a major upgrade", PROOF_UNUSED, NOT_SHOWN, .only_emptied = true},
    [NEIGHBOUR_OLD_WAL] = {"/pg_wal/pgquorum.old", "", "the old version's WAL", "a major upgrade", PROOF_UNUSED,
                           .shown = NOT_SHOWN},
    [NEIGHBOUR_MOVED_WAL] = {"/pg_wal.pgquorum-moved", "", "WAL that was copied to its own disk", "a base backup",
                             PROOF_MARKED, .shown = NOT_SHOWN},

    /* If the data directory's parent is not writable, the jobs' own directory stands in for the data directory. */
    [NEIGHBOUR_JOB_RESTORE] = {"/proof-data", OR_INSIDE, "a restore test", "a restore test", PROOF_RELEASED,
                               .shown = NOT_SHOWN},

    /* Elsewhere, after the link from the data directory is gone. */
    [NEIGHBOUR_UNLINKED_TABLESPACE] = {NULL, "*/PG_" NUMBER "_" NUMBER, "a tablespace of an unfinished copy",
                                       "a base backup", PROOF_CLAIMED, .shown = NOT_SHOWN},
    [NEIGHBOUR_UNLINKED_WAL] = {NULL, "*", "WAL or other files", "the work whose marker file names it",
                                PROOF_CLAIMED | PROOF_LINKED, NOT_SHOWN, .only_emptied = true},
};

const char *const postgres_entries[] = {
    "PG_VERSION", "base",        "global",    "pg_commit_ts", "pg_dynshmem", "pg_logical",  "pg_multixact",
    "pg_notify",  "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat",     "pg_stat_tmp", "pg_subtrans",
    "pg_tblspc",  "pg_twophase", "pg_wal",    "pg_xact",      NULL};

char *neighbour_path(char ret[PG_PATH_LEN], const char *data_dir, enum neighbour_kind kind)
{
    assert(neighbours[kind].suffix != NULL);
    snprintf(ret, PG_PATH_LEN, "%.*s%.40s", PG_PATH_LEN - 64, data_dir, neighbours[kind].suffix);
    return ret;
}

static bool fits(const struct neighbour *row, const char *data_dir, const char *path)
{
    if (row->suffix == NULL)
        return fnmatch(row->tail, path, FNM_EXTMATCH) == 0;
    return starts_with(path, data_dir) && starts_with(path + strlen(data_dir), row->suffix) &&
           fnmatch(row->tail, path + strlen(data_dir) + strlen(row->suffix), FNM_EXTMATCH) == 0;
}

static const struct neighbour *row_of(const char *data_dir, const char *path)
{
    const struct neighbour *row = FIRST_OF(neighbours, NEIGHBOUR_KINDS, each, fits(each, data_dir, path));

    assert(row != NULL); /* the last row fits any path */
    return row;
}

void neighbours_visit(const char *data_dir, neighbour_visitor *visit, void *ctx)
{
    const char *slash = strrchr(data_dir, '/');
    int parent_len = slash != NULL ? (int)(slash + 1 - data_dir) : 0;
    char path[2 * PG_PATH_LEN];
    dir_auto *list = NULL;

    snprintf(path, sizeof(path), "%.*s", parent_len, data_dir);
    list = opendir(path);
    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        const struct neighbour *row;

        snprintf(path, sizeof(path), "%.*s%s", parent_len, data_dir, name);
        row = row_of(data_dir, path);
        if (row->suffix != NULL && row != &neighbours[NEIGHBOUR_DATA])
            visit(ctx, row, path);
    }
}

/* ---- proofs; what cannot be read proves nothing ---- */

static bool is_missing(const char *path)
{
    struct stat st;

    return lstat(path, &st) != 0 && errno == ENOENT;
}

static bool is_whole(const char *data_dir)
{
    char marker[PG_PATH_LEN];

    return has_file(data_dir, "global/pg_control") && is_missing(neighbour_path(marker, data_dir, NEIGHBOUR_MARKER));
}

/* The marker in the Raft directory is lost with that directory. The one beside the data directory then counts. */
static bool is_marked(const char *data_dir, const char *marker)
{
    char beside[PG_PATH_LEN];
    text_auto *text = file_read(is_missing(marker) ? neighbour_path(beside, data_dir, NEIGHBOUR_MARKER) : marker, NULL);

    return text != NULL && claim_fits(text, data_dir, false);
}

/* Of a tablespace, the marker identifies the directory above that of the version. */
static bool is_claimed(const struct neighbour *row, const char *path, const char *marker)
{
    text_auto *text = file_read(marker, NULL);
    char directory[PG_PATH_LEN], *rest = text;
    bool claimed = false;

    path_join(directory, path, row == &neighbours[NEIGHBOUR_UNLINKED_TABLESPACE] ? ".." : ".");
    while (!claimed && rest != NULL)
        claimed = claim_is_of(strsep(&rest, "\n"), directory);
    return claimed;
}

static bool was_linked(const char *path, const char *marker)
{
    text_auto *target = file_read(marker, NULL);

    return same_text(target, path);
}

/* Returns whether the files bear the proof out, and in any case its text for the log. */
static bool proof_holds(const struct neighbour *row, const char *data_dir, const char *path, enum deletion_proof proof,
                        const char *marker, const char **ret_text)
{
    char control[PG_PATH_LEN];

    switch (proof) {
    case PROOF_MARKED:
        *ret_text = "the data directory is marked as unfinished";
        return is_marked(data_dir, marker);
    case PROOF_CLAIMED:
        *ret_text = "it was empty before the unfinished work";
        return is_claimed(row, path, marker);
    case PROOF_LINKED:
        *ret_text = "it was the pg_wal of the data that is being replaced";
        return was_linked(path, marker);
    case PROOF_GIVEN_UP:
        *ret_text = "this base backup need not keep it";
        return true;
    case PROOF_CLEAN:
        *ret_text = "the new copy is whole, and a scrub has found it clean";
        return is_whole(data_dir);
    case PROOF_DISK_LOW:
        *ret_text = "the disk runs low, the new copy is whole, and another clean standby streams";
        return is_whole(data_dir) && !kept_fits(path);
    case PROOF_ORIGINAL:
        *ret_text = "the original is whole";
        return is_whole(data_dir);
    case PROOF_SUPERSEDED:
        *ret_text = "the data of a later bootstrap takes its place";
        return has_file(data_dir, ".");
    case PROOF_RELEASED:
        *ret_text = "the restore has no more use for it";
        return true;
    case PROOF_DISABLED:
        *ret_text = "a restore has given up the data directory";
        return path_join(control, data_dir, "global/pg_control")[0] != '\0' && is_missing(control);
    case PROOF_UNUSED:
        *ret_text = "the upgrade has no more use for it";
        return upgrade_is_unused(data_dir, path);
    }
    return false;
}

/* ---- the deletion ---- */

/* pg_control goes first, so that what an interruption leaves can never start. */
static int delete_proven(struct job *job, const struct neighbour *row, const char *path, bool links)
{
    char control[PG_PATH_LEN];

    (void)unlink(path_join(control, path, "global/pg_control"));
    if (directory_clear(job, path, links) != 0)
        return job->err;
    if (!row->only_emptied && rmdir(path) == 0)
        return sync_parent(path) == 0 ? 0 : file_failed(job, "sync the removal of", path);
    if (!row->only_emptied && errno != EBUSY && errno != ENOTDIR) /* a mount point or a link is only emptied */
        return file_failed(job, "remove", path);
    return directory_synced(path) ? 0 : file_failed(job, "sync", path); /* before a marker file forgets it */
}

int data_delete(struct job *job, const char *data_dir, const char *path, enum deletion_proof proof, const char *marker)
{
    const struct neighbour *row = row_of(data_dir, path);
    const char *why = "it may go";
    bool had_files, stale;
    uint64_t ticks;

    assert(marker != NULL || (proof & (PROOF_MARKED | PROOF_CLAIMED | PROOF_LINKED)) == 0);
    if (access(path, F_OK) != 0)
        return errno == ENOENT ? 0 : file_failed(job, "inspect", path);
    if ((row->proofs & proof) == 0)
        return job_error(job, ERR_EXISTS, "not deleting %s (%s): only %s may do that", path, row->holds, row->deleter);
    if (!proof_holds(row, data_dir, path, proof, marker, &why))
        return job_error(job, ERR_EXISTS, "not deleting %s (%s): it is not certain that %s", path, row->holds, why);
    if (server_in(path, &ticks, &stale) != 0)
        return job_error(job, ERR_EXISTS, "not deleting %s (%s): PostgreSQL runs there", path, row->holds);

    had_files = directory_empty(path) <= 0;
    if (delete_proven(job, row, path, row == &neighbours[NEIGHBOUR_DATA] && proof == PROOF_MARKED) != 0)
        return job->err;
    if (had_files)
        job_log(job, "%s %s (%s): %s", row->only_emptied ? "emptied" : "deleted", path, row->holds, why);
    return 0;
}
