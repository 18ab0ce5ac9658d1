#include "find_order.h"

#include "pgquorum/base/json.h"

#include <stdlib.h>

enum { ROUTINE_ENTRIES = 3 };

/* The array with the largest numbers of rows for this key in the entry's database, in falling order. */
static json_t *largest_of(json_t *largest, const json_t *entry, const char *key)
{
    const char *database = member_text(entry, "database");
    json_t *keys;

    if (json_object_get(largest, database) == NULL)
        json_add(largest, database, json_object());
    keys = json_object_get(largest, database);
    if (json_object_get(keys, key) == NULL)
        json_add(keys, key, json_array());
    return json_object_get(keys, key);
}

static void note_rows(json_t *numbers, json_int_t rows)
{
    size_t at = 0;

    while (at < json_array_size(numbers) && json_integer_value(json_array_get(numbers, at)) >= rows)
        at++;
    json_array_insert_new(numbers, at, json_integer(rows));
    json_array_remove(numbers, ROUTINE_ENTRIES);
}

static bool recurs(json_t *largest, const json_t *entry)
{
    EACH_PAIR(json_object_get(entry, "sums"), key, sum) {
        const json_t *last = json_array_get(largest_of(largest, entry, key), ROUTINE_ENTRIES - 1);

        if (last == NULL || 2 * (uint64_t)json_integer_value(last) < member_count(sum, "rows"))
            return false;
    }
    return true;
}

static int compare_entries(const void *a, const void *b)
{
    const json_t *left = *(json_t *const *)a, *right = *(json_t *const *)b;
    uint64_t left_lsn = member_count(left, "lsn"), right_lsn = member_count(right, "lsn");

    if (member_flag(left, "routine") != member_flag(right, "routine"))
        return member_flag(left, "routine") ? 1 : -1;
    return (left_lsn > right_lsn) - (left_lsn < right_lsn);
}

/* Without memory, the entries keep their order. */
static void sort_entries(json_t *entries)
{
    size_t entries_nr = json_array_size(entries);
    json_t **sorted = calloc(entries_nr + 1, sizeof(json_t *));

    if (sorted == NULL)
        return;
    for (size_t i = 0; i < entries_nr; i++)
        sorted[i] = json_incref(json_array_get(entries, i));
    qsort(sorted, entries_nr, sizeof(json_t *), compare_entries);
    for (size_t i = 0; i < entries_nr; i++)
        json_array_set_new(entries, i, sorted[i]);
    free(sorted);
}

void find_order(json_t *entries)
{
    json_auto_t *largest = json_object();

    EACH_ITEM(entries, entry) {
        EACH_PAIR(json_object_get(entry, "sums"), key, sum)
            note_rows(largest_of(largest, entry, key), (json_int_t)member_count(sum, "rows"));
    }
    EACH_ITEM(entries, entry) {
        if (recurs(largest, entry))
            json_add(entry, "routine", json_true());
    }
    sort_entries(entries);
}
