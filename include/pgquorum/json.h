/* Reading and building JSON documents. A missing object counts as an empty one. */
#ifndef PGQUORUM_JSON_H
#define PGQUORUM_JSON_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

const char *member_text(const json_t *object, const char *key); /* "" when missing */
uint64_t member_count(const json_t *object, const char *key);   /* 0 unless it is a positive integer */
bool member_flag(const json_t *object, const char *key);        /* false unless it is true */
bool member_is(const json_t *object, const char *key, const char *text);
json_t *json_given(const json_t *object, const char *key);      /* NULL also for null */
json_t *json_find_named(const json_t *array, const char *name); /* the first object with this "name"; NULL none */

void json_add(json_t *object, const char *key, json_t *value);         /* takes value; NULL is left out */
void json_add_text(json_t *object, const char *key, const char *text); /* "" and NULL are left out */
void json_add_true(json_t *object, const char *key, bool flag);        /* only when set */
json_t *json_from_text(const char *text);                              /* NULL in, NULL out */
json_t *json_id(uint64_t id);                                          /* as text: readers round beyond 2^53 */
json_t *json_time(uint64_t wall_us, char separator);                   /* 2026-01-31T10:00:00.000001+00:00 */

#endif
