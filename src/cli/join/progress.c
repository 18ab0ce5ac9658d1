#include "progress.h"

#include "os/fs.h"
#include "os/procfs.h"
#include "pgdata/files/lock_file.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    SIGN_MIN_S = 3,
    SIGN_MAX_S = 10,
    IDLE_MS = 2500, /* the agent samples an operation once a second */
    FAR_BEHIND = 64 << 20
};

/* The time left changes only with the megabytes, or a stalled copy would yield new messages. */
void join_describe_task(struct join_progress *p, const struct api_member *own, char message[CLI_TEXT_LEN])
{
    uint64_t mb, total_mb;

    if (own == NULL || !own->task_percent.known) {
        snprintf(message, CLI_TEXT_LEN, "%s", own != NULL ? own->reason : "");
        return;
    }
    mb = (uint64_t)own->task_bytes.value >> 20;
    total_mb = (uint64_t)own->task_total_bytes.value >> 20;
    if (p->left == NULL || mb != p->copied_mb)
        p->left = pace_time_left(&p->pace, total_mb != 0 ? 100 * (double)mb / (double)total_mb : 0);
    p->copied_mb = mb;
    snprintf(message, CLI_TEXT_LEN, "base backup: %d%%, %" PRIu64 " of %" PRIu64 " MB%s", (int)own->task_percent.value,
             mb, total_mb, p->left);
}

const char *join_replayed_segment(const char *data_dir, char ret[NAME_LEN])
{
    char path[PG_PATH_LEN], lock[2 * PG_PATH_LEN];
    struct procfs_sample startup;
    const char *title;
    uint64_t ticks;
    bool stale;
    int postmaster = data_dir != NULL ? server_in(data_dir, &ticks, &stale) : 0;

    ret[0] = '\0';
    if (postmaster == 0 || !file_head(path_join(path, data_dir, "postmaster.pid"), lock, sizeof(lock)) ||
        strstr(lock, "\nstarting") == NULL)
        return ret;
    procfs_sample(procfs_auxiliary(postmaster, "startup"), &startup);
    title = strstr(startup.title, " recovering ");
    if (title != NULL)
        (void)sscanf(title, " recovering %24[0-9A-F]", ret);
    return ret;
}

/* Returns false if the lag is no news. That of a standby which has caught up goes up and down for ever. */
static bool describe_lag(struct join_progress *p, const struct api_member *own, char message[CLI_TEXT_LEN])
{
    uint64_t lag = own != NULL ? (uint64_t)own->replay_lag.value : 0;
    bool is_far = lag >= FAR_BEHIND, falls = lag < p->lag, grows = p->lag != 0 && lag > p->lag;
    bool is_least = p->least_lag == 0 || lag < p->least_lag;

    if (lag == 0)
        return false;
    p->lag = lag;
    p->least_lag = is_least ? lag : p->least_lag;
    if (is_least || (is_far && falls))
        snprintf(message, CLI_TEXT_LEN, "replaying WAL, %" PRIu64 " kB behind the primary", lag >> 10);
    else if (is_far && grows)
        snprintf(message, CLI_TEXT_LEN, "the primary writes WAL faster than this standby receives or replays it");
    return is_least || is_far;
}

/* As while the copy is synced to the disk. */
static bool operation_advances(const struct api_member *own)
{
    return own != NULL && own->pgquorum.operation.present && own->pgquorum.operation.idle_ms < IDLE_MS;
}

/* An operation is described by its duration, so an attempt that fails and begins again repeats its messages. */
void join_add_signs_of_work(struct join_progress *p, const struct api_member *own, const char *segment, uint64_t now_ms,
                            char message[CLI_TEXT_LEN])
{
    uint64_t every_s = MAX(SIGN_MIN_S, MIN(SIGN_MAX_S, p->timeout_s / 3));
    uint64_t signs;

    if (p->message_ms == 0 || !same_text(message, p->message)) {
        snprintf(p->message, sizeof(p->message), "%s", message);
        p->message_ms = now_ms;
        p->next_sign_ms = now_ms + every_s * 1000;
    }
    if (now_ms < p->next_sign_ms)
        return;
    signs = (now_ms - p->message_ms) / (every_s * 1000);
    if (strcmp(segment, p->segment) > 0) {
        snprintf(p->segment, sizeof(p->segment), "%s", segment);
        snprintf(message, CLI_TEXT_LEN, "replaying WAL segment %s; the standby accepts no connections yet", segment);
    } else if (operation_advances(own)) {
        text_append(message, CLI_TEXT_LEN, " (still working after %" PRIu64 " s)", signs * every_s);
    } else if (segment[0] != '\0' || !describe_lag(p, own, message)) {
        return;
    }
    p->next_sign_ms = p->message_ms + (signs + 1) * every_s * 1000;
}
