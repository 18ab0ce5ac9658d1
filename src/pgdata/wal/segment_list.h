/* The segments and .partial files in pg_wal. With archiving on, a promotion renames the old timeline's last segment to
 * .partial, although PostgreSQL itself may still need it under its former name. These functions block. */
#ifndef PGQUORUM_SEGMENT_LIST_H
#define PGQUORUM_SEGMENT_LIST_H

#include <dirent.h>
#include <stdbool.h>
#include <stddef.h>

struct segment_list {
    const char *directory; /* borrowed */
    const char **names;    /* sorted */
    size_t nr;             /* 0 also if the directory cannot be read */
    struct dirent **entries;
    int entries_nr;
};

typedef bool partial_rule(const char *const *names, size_t nr, size_t i);

void segment_list_read(const char *directory, struct segment_list *ret);
/* Copies each .partial file that is `needed` to its segment's name, and corrects the list. `temporary_name` is the
 * caller's own, and begins with "xlogtemp.", so that a crash recovery removes the file. */
void segment_list_restore(struct segment_list *list, partial_rule *needed, const char *temporary_name);
void segment_list_close(struct segment_list *list);

#endif
