#include "backup_label.h"

#include "os/fs.h"
#include "pgquorum/base/file_head.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum {
    CONTROL_STAMP_AT = 24, /* ControlFileData.time */
    WRITE_SECONDS = 2,     /* from that time to the write */
};

bool label_is_left_over(const struct label_evidence *evidence)
{
    if (!evidence->exclusive || evidence->has_signal)
        return false;
    /* Snapshots of file systems keep all times. Those of several volumes differ in age, and need the label. */
    if (evidence->has_tablespaces)
        return false;
    /* A copy gets its pg_control later than the server has written it. */
    if (llabs(evidence->control_changed - evidence->control_stamp) > WRITE_SECONDS)
        return false;
    /* Even a copy that is made right after a checkpoint has no file from before that checkpoint. */
    if (evidence->started == 0 || evidence->started >= evidence->control_stamp)
        return false;
    return evidence->label_as_written && evidence->label_changed >= evidence->started;
}

static struct label_evidence gather(const char *data_dir, const char *label_path)
{
    struct label_evidence evidence = {0};
    char path[PG_PATH_LEN], text[512];
    struct stat label, control, options;

    path_join(path, data_dir, "global/pg_control");
    if (!file_head(label_path, text, sizeof(text)) || stat(label_path, &label) != 0 || stat(path, &control) != 0 ||
        !file_read_at(path, CONTROL_STAMP_AT, &evidence.control_stamp, sizeof(evidence.control_stamp)))
        return evidence;
    evidence.exclusive = strstr(text, "\nBACKUP METHOD: pg_start_backup\n") != NULL;
    evidence.has_signal = has_file(data_dir, "standby.signal") || has_file(data_dir, "recovery.signal");
    evidence.has_tablespaces = has_file(data_dir, "tablespace_map");
    evidence.label_as_written =
        label.st_ctim.tv_sec == label.st_mtim.tv_sec && label.st_ctim.tv_nsec == label.st_mtim.tv_nsec;
    evidence.label_changed = label.st_ctime;
    evidence.control_changed = control.st_ctime;
    if (stat(path_join(path, data_dir, "postmaster.opts"), &options) == 0)
        evidence.started = options.st_ctime;
    return evidence;
}

int backup_label_cancel(struct job *job, const char *data_dir)
{
    char label[PG_PATH_LEN], old[PG_PATH_LEN];
    struct label_evidence evidence = gather(data_dir, path_join(label, data_dir, "backup_label"));

    if (!label_is_left_over(&evidence))
        return 0;
    assert(evidence.exclusive && !evidence.has_signal);
    if (rename(label, path_join(old, data_dir, "backup_label.old")) != 0 || !directory_synced(data_dir))
        return file_failed(job, "rename", label);
    job_log(job, "PostgreSQL has crashed during an exclusive backup, which must be repeated: renamed %s", label);
    return 0;
}

static bool is_label_of_rewind(const char *data_dir, const char *name)
{
    char path[PG_PATH_LEN], text[512];

    return file_head(path_join(path, data_dir, name), text, sizeof(text)) &&
           strstr(text, "\nBACKUP METHOD: pg_rewind\n") != NULL;
}

/* The first start renames the label, and notes in pg_control that recovery is within a backup. */
bool rewind_is_unfinished(const char *data_dir, bool in_backup)
{
    return is_label_of_rewind(data_dir, "backup_label") ||
           (in_backup && is_label_of_rewind(data_dir, "backup_label.old"));
}
