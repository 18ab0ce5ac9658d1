#ifndef PGQUORUM_FIELDS_H
#define PGQUORUM_FIELDS_H

#include "pgquorum/base/buf.h"
#include <stddef.h>

/* How the fields of a struct stand in bytes: one table per struct, walked by encode, decode and
 * close, so the three cannot disagree. Used by commands, snapshots and the status of a member. */

enum field_kind {
    FIELD_END = 0, /* ends a table */
    FIELD_BOOL,    /* u8, 0 or 1 */
    FIELD_ENUM,    /* u8, at most max */
    FIELD_U32,     /* uint32_t, unsigned or int; with a max, decoding refuses more */
    FIELD_U64,
    FIELD_BYTES,      /* uint8_t[max] */
    FIELD_TEXT,       /* char[max], length-prefixed, always with a NUL in memory */
    FIELD_UTF8,       /* same; a byte that is not UTF-8 is written as '?', and refused when it is read */
    FIELD_OWNED_TEXT, /* char * of at most max bytes; "" is read as NULL */
    FIELD_OBJECT,     /* same, a JSON object in UTF-8; one that is too long is written as "" */
    FIELD_CUSTOM,     /* skipped: the owner of the table handles it */
    FIELD_REVISIT,    /* further fields of the elements of an earlier FIELD_ARRAY; the count is repeated */
    FIELD_OWNED_REVISIT, /* same, of an earlier FIELD_OWNED_ARRAY */
    FIELD_ARRAY,      /* struct[max] in place, an unsigned at count_at says how many are used */
    FIELD_OWNED_ARRAY /* same, struct * allocated to the count */
};

struct field {
    enum field_kind kind;
    int mark;   /* for the owner of the table */
    size_t at;  /* offset in the struct */
    size_t max; /* see the kinds */
    size_t count_at;
    size_t size; /* of one element */
    const struct field *of;
};

#define FIELD_OF(k, type, member) {.kind = (k), .at = offsetof(type, member)}
#define FIELD_MAX_OF(k, type, member, most) {.kind = (k), .at = offsetof(type, member), .max = (most)}
#define FIELD_SIZED_OF(k, type, member) FIELD_MAX_OF(k, type, member, sizeof(((type *)0)->member))
#define FIELD_LIST_OF(k, type, member, count, most, element_fields)                                \
    {                                                                                              \
        .kind = (k), .at = offsetof(type, member), .max = (most),                                  \
        .count_at = offsetof(type, count), .size = sizeof(((type *)0)->member[0]),                 \
        .of = (element_fields)                                                                     \
    }

/* Append the fields of *object. A text or count beyond its bound marks the buffer failed: what
 * decode would refuse is never written. */
void fields_encode(const struct field *fields, const void *object, struct buf *out);
/* Read the fields into *object, which the caller has zeroed. ERR_MALFORMED, ERR_NOMEM: *object is
 * then half-filled and still to be closed. Does not check that nothing is left in the reader. */
int fields_decode(const struct field *fields, struct reader *r, void *object);
/* The same two for one field. */
void field_encode(const struct field *f, const void *object, struct buf *out);
int field_decode(const struct field *f, struct reader *r, void *object);
/* Gives a shallow copy its own memory. Elements of arrays must own none. After ERR_NOMEM it is still to be closed. */
int fields_duplicate(const struct field *fields, void *object);
/* Free what the fields own. */
void fields_close(const struct field *fields, void *object);

#endif
