#include "pgquorum/pgdata/timeline_archive.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <string.h>

/* The filter does not test for standby.signal, because a promotion removes that before it reads the history file of the
 * parent timeline. */
static const char filter_begin[] = "case %f in *.history) test ! -e recovery.signal && test . -ef ";
static const char filter_skip_begin[] = "/identity' && exit 1;; *) { read pgq_agent pgq_server <";
static const char filter_skip_end[] =
    "/" SKIP_SEGMENTS_FILE "' && kill -0 $pgq_agent && test . -ef /proc/$pgq_server/cwd; } 2>/dev/null && exit 1; ";
/* For a segment the command fails if its file has the page header of the local one, and only zeroes from the first
 * byte that differs, or if its valid records end earlier (longer_segment.c). PostgreSQL then reads pg_wal. cmp prints
 * "A B differ: char N, line M". */
static const char filter_middle[] =
    "trap 's=$?; set -- $(LC_ALL=C cmp %p pg_wal/%f 2>/dev/null); [ $s$# = 07 ] &&"
    " n=${5%%,} && { [ $n -gt 24 ] && [ $(tail -c +$n %p | tr -d \"\\0\" | wc -c) = 0 ] ||"
    " \"${" OWN_PROGRAM_VARIABLE ":-pgquorum}\" " LONGER_SEGMENT_VERB " pg_wal/%f %p >/dev/null 2>&1; } && s=1; ";
static const char filter_end[] = "exit $s' EXIT;; esac; "; /* the same in every release */

/* Opens a shell word in single quotes. PostgreSQL expands percent signs before the shell sees them. */
static void append_path(struct buf *out, const char *path)
{
    assert(path[0] == '/');
    buf_append(out, "'", 1);
    for (; *path != '\0'; path++) {
        if (*path == '\'')
            buf_printf(out, "'\\'");
        if (*path == '%')
            buf_append(out, path, 1);
        buf_append(out, path, 1);
    }
}

void restore_command_append(struct buf *out, const char *command)
{
    static const char subshell[] = "(eval '";

    if (strncmp(command, subshell, strlen(subshell)) == 0 ||
        (strstr(command, "exec ") == NULL && strstr(command, "cd ") == NULL && strstr(command, "trap ") == NULL)) {
        buf_printf(out, "%s", command);
        return;
    }
    buf_printf(out, "%s", subshell);
    for (; *command != '\0'; command++) {
        if (*command == '\'')
            buf_printf(out, "'\\'");
        buf_append(out, command, 1);
    }
    buf_printf(out, "')");
}

void restore_filter_add(const char *command, const char *data_dir, const char *raft_dir, struct buf *out)
{
    buf_printf(out, "%s", filter_begin);
    append_path(out, data_dir);
    buf_printf(out, "' && test -e ");
    append_path(out, raft_dir);
    buf_printf(out, "%s", filter_skip_begin);
    append_path(out, raft_dir);
    buf_printf(out, "%s%s%s", filter_skip_end, filter_middle, filter_end);
    restore_command_append(out, restore_filter_strip(command));
}

const char *restore_filter_strip(const char *setting)
{
    const char *end = strncmp(setting, filter_begin, strlen(filter_begin)) == 0 ? strstr(setting, filter_end) : NULL;

    return end != NULL ? end + strlen(filter_end) : setting;
}

/* The file must match the recorded origin, because another server may have overwritten ours in the archive. */
bool timeline_may_install(const struct timeline_wants *cluster, uint32_t id, const char *text)
{
    const struct timeline_origin *recorded = timeline_origin_find(cluster->origins, cluster->origins_nr, id);
    struct timeline_origin origin;

    if (!history_text_origin(text, &origin) || origin.parent == 0 || origin.parent >= id || origin.lsn == 0)
        return false;
    return recorded == NULL || (recorded->parent == origin.parent && recorded->lsn == origin.lsn);
}

/* Removal is safe even if the cluster uses the timeline and has not recorded it yet: the file is streamed again. */
bool timeline_must_remove(const struct timeline_wants *cluster, uint32_t id, uint32_t control_timeline,
                          bool has_segments)
{
    return cluster->timeline != 0 && id > cluster->timeline && id > control_timeline && !has_segments;
}

struct timeline_search timeline_search_begin(uint32_t newest, uint32_t reserved, uint32_t known)
{
    assert(newest < reserved);
    if (known <= newest)
        return (struct timeline_search){.id = newest + 1, .left = reserved - newest};
    return (struct timeline_search){.id = known + 1, .left = reserved - newest, .found = known};
}

void timeline_search_answer(struct timeline_search *search, bool archived)
{
    assert(search->left > 0);
    if (archived)
        search->found = search->id;
    else
        search->left--;
    if (search->left > 0)
        search->id++;
}

void timeline_search_give_up(struct timeline_search *search)
{
    assert(search->left > 0);
    search->id += search->left - 1;
    search->left = 0;
}
