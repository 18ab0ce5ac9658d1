#ifndef PGQUORUM_RAFT_FIELDS_H
#define PGQUORUM_RAFT_FIELDS_H

#include "pgquorum/buf.h"
#include <stddef.h>

/* How the fields of a struct stand in bytes: one table per struct, walked by encode, decode and
 * close, so the three cannot disagree. Private to src/raft: used by commands and snapshots. */

enum field_kind {
    FIELD_END = 0, /* ends a table */
    FIELD_BOOL,    /* u8, 0 or 1 */
    FIELD_ENUM,    /* u8, at most max */
    FIELD_U32,     /* uint32_t, unsigned or int */
    FIELD_U64,
    FIELD_BYTES,      /* uint8_t[max] */
    FIELD_TEXT,       /* char[max], length-prefixed, always with a NUL in memory */
    FIELD_OWNED_TEXT, /* char * of at most max bytes; "" is read as NULL */
    FIELD_ARRAY,      /* struct[max] in place, an unsigned at count_at says how many are used */
    FIELD_OWNED_ARRAY /* same, struct * allocated to the count */
};

struct field {
    enum field_kind kind;
    size_t at;  /* offset in the struct */
    size_t max; /* see the kinds */
    size_t count_at;
    size_t size; /* of one element */
    const struct field *of;
};

#define FIELD_OF(k, type, member)                                                                  \
    {                                                                                              \
        .kind = (k), .at = offsetof(type, member)                                                  \
    }
#define FIELD_MAX_OF(k, type, member, most)                                                        \
    {                                                                                              \
        .kind = (k), .at = offsetof(type, member), .max = (most)                                   \
    }
#define FIELD_SIZED_OF(k, type, member)                                                            \
    {                                                                                              \
        .kind = (k), .at = offsetof(type, member), .max = sizeof(((type *)0)->member)              \
    }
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
/* Free what the fields own. */
void fields_close(const struct field *fields, void *object);

#endif
