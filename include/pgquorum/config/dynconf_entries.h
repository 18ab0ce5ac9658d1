/* The keys inside an entry of `slots` or `ignore_slots`. A wrong one is ignored with a warning, because Patroni and
 * earlier releases have stored any. A change must not add a misspelled one, though: an entry of `ignore_slots` would
 * then match every slot, and a logical slot would be created as a physical one. Pure. */
#ifndef PGQUORUM_DYNCONF_ENTRIES_H
#define PGQUORUM_DYNCONF_ENTRIES_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

struct buf;

/* The names of the key `slots`. The first that has entries counts. */
enum { SLOTS_KEYS = 3 };
extern const char *const slots_keys[SLOTS_KEYS];

/* A new array with "path" and "advice" for each key of an entry that is unknown or has an invalid value. */
json_t *dynconf_entries_faults(const json_t *document);
/* Appends a line for each of those. */
void dynconf_entries_warn(const json_t *document, struct buf *warnings);
/* False, with a message, if `after` has a misspelled key or an invalid value that `before` (or NULL) lacks. A key that
 * resembles none of ours is allowed, since it may be another tool's. */
bool dynconf_new_entries_valid(const json_t *before, const json_t *after, char *errmsg);

/* A declaration's `alarm_after`; `ret_ms` gets the default if the result is false because it has none. */
bool dynconf_slot_alarm_after(const json_t *slot, uint64_t *ret_ms);

#endif
