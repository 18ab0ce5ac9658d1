#include "segment_list.h"

#include "os/fs.h"
#include "pgdata/wal/segment.h"

#include <assert.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SEGMENT_LEN = 24 };

/* Copies a .partial file to its segment's name. The copy is marked as archived, like the same segment on a standby that
 * has followed the promotion: it is incomplete, and must not reach the archive under this name. A hard link would not
 * do, because PostgreSQL would recycle it twice. */
static bool restore_segment(const char *directory, const char *partial, const char *temporary_name)
{
    char from[PATH_MAX], to[PATH_MAX], done[PATH_MAX], temporary[PATH_MAX];
    bool restored;

    snprintf(from, sizeof(from), "%s/%.32s", directory, partial);
    snprintf(to, sizeof(to), "%s/%.24s", directory, partial);
    snprintf(done, sizeof(done), "%s/archive_status/%.24s.done", directory, partial);
    snprintf(temporary, sizeof(temporary), "%s/%s", directory, temporary_name);
    restored = file_copy(from, temporary, O_TRUNC) && write_synced(done, "", 0) && sync_parent(done) == 0;
    restored = restored && renameat2(AT_FDCWD, temporary, AT_FDCWD, to, RENAME_NOREPLACE) == 0;
    (void)unlink(temporary);
    return restored;
}

static int is_segment(const struct dirent *entry)
{
    return wal_is_segment(entry->d_name) || wal_is_partial(entry->d_name);
}

void segment_list_read(const char *directory, struct segment_list *ret)
{
    *ret = (struct segment_list){.directory = directory};
    ret->entries_nr = scandir(directory, &ret->entries, is_segment, alphasort);
    ret->names = ret->entries_nr > 0 ? calloc((size_t)ret->entries_nr, sizeof(*ret->names)) : NULL;
    ret->nr = ret->names != NULL ? (size_t)ret->entries_nr : 0;
    for (size_t i = 0; i < ret->nr; i++)
        ret->names[i] = ret->entries[i]->d_name;
}

void segment_list_restore(struct segment_list *list, partial_rule *needed, const char *temporary_name)
{
    assert(strncmp(temporary_name, "xlogtemp.", strlen("xlogtemp.")) == 0);
    for (size_t i = 0; i < list->nr; i++) {
        if (needed(list->names, list->nr, i) && restore_segment(list->directory, list->names[i], temporary_name))
            list->entries[i]->d_name[SEGMENT_LEN] = '\0'; /* drops ".partial", also from names[i] */
    }
}

void segment_list_close(struct segment_list *list)
{
    for (int i = 0; i < list->entries_nr; i++)
        free(list->entries[i]);
    free((void *)list->entries);
    free((void *)list->names);
}
