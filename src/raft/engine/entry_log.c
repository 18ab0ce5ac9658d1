#include "entry_log.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

static void *entry_bytes(const struct storage_entry *entry)
{
    return (void *)(uintptr_t)entry->bytes;
}

void entry_log_init(struct entry_log *l, uint64_t start)
{
    assert(start > 0);
    *l = (struct entry_log){.start = start};
}

void entry_log_close(struct entry_log *l)
{
    for (size_t i = 0; i < l->n; i++)
        free(entry_bytes(&l->entries[i]));
    free(l->entries);
    *l = (struct entry_log){.start = 1};
}

uint64_t entry_log_last(const struct entry_log *l)
{
    return l->start + l->n - 1;
}

const struct storage_entry *entry_log_at(const struct entry_log *l, uint64_t index)
{
    if (index < l->start || index - l->start >= l->n)
        return NULL;
    return &l->entries[index - l->start];
}

int entry_log_append(struct entry_log *l, uint64_t term, uint8_t type, const void *bytes,
                     size_t len)
{
    void *copy;

    if (l->n == l->cap) {
        size_t cap = l->cap == 0 ? 64 : l->cap * 2;
        struct storage_entry *entries = realloc(l->entries, cap * sizeof *entries);

        if (entries == NULL)
            return ERR_NOMEM;
        l->entries = entries;
        l->cap = cap;
    }
    copy = malloc(len + 1);
    if (copy == NULL)
        return ERR_NOMEM;
    if (len > 0)
        memcpy(copy, bytes, len);
    l->entries[l->n] = (struct storage_entry){
        .index = l->start + l->n, .term = term, .type = type, .bytes = copy, .len = len};
    l->n++;
    return 0;
}

void entry_log_truncate(struct entry_log *l, uint64_t from)
{
    assert(from >= l->start);
    while (l->n > 0 && entry_log_last(l) >= from)
        free(entry_bytes(&l->entries[--l->n]));
}

void entry_log_trim(struct entry_log *l, uint64_t start)
{
    size_t drop;

    if (start <= l->start)
        return;
    drop = start - l->start < l->n ? (size_t)(start - l->start) : l->n;
    for (size_t i = 0; i < drop; i++)
        free(entry_bytes(&l->entries[i]));
    if (drop < l->n)
        memmove(l->entries, l->entries + drop, (l->n - drop) * sizeof *l->entries);
    l->n -= drop;
    l->start = start;
}
