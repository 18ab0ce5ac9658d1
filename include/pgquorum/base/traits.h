/* The properties that the members' hosts should share, such as the architecture and the version of glibc, because
 * physical replication relies on them. `join` and `doctor` both compare them here. Pure. */
#ifndef PGQUORUM_TRAITS_H
#define PGQUORUM_TRAITS_H

#include "pgquorum/base/limits.h"

#include <jansson.h>
#include <stdbool.h>

enum trait { TRAIT_ARCHITECTURE, TRAIT_GLIBC, TRAIT_ICU, TRAIT_CHECKSUMS, TRAIT_INSTALLED, TRAIT_RUNNING, TRAITS };

/* What a difference can cause. */
enum trait_harm {
    HARM_NONE,
    HARM_SORTING, /* text may sort differently */
    HARM_FORMAT
};

enum { TRAIT_LEN = 24 };

struct traits {
    char of[TRAITS][TRAIT_LEN]; /* "" unknown */
};

/* What the data needs, and a member does not have. */
struct lacks {
    bool library;
    bool collation;  /* in the version that the indexes were built with */
    bool tablespace; /* in which its catalog has a permanent relation */
    bool database;   /* a database refuses new sessions */
};

/* What a member has found out about itself (services/health/self_check.c). */
struct self_report {
    struct traits traits;
    struct lacks lacks;
    char cannot_serve[REASON_LEN];   /* a collation version unlike the catalog's, or a missing library; "" none */
    bool sorts_by_glibc;             /* it uses a collation of glibc whose version the catalog does not record */
    char replaced_library[NAME_LEN]; /* a loaded library that an update has replaced; "" none */
    int postmaster;                  /* the ID of the process that loaded it */
    bool agent_library_replaced;     /* an update has replaced a library that the agent has loaded */
};

/* Formats a server_version_num as "17.5", and returns `ret`. */
const char *trait_version(int version, char ret[TRAIT_LEN]);
/* Reads an object in the form of join_platform(). */
void traits_read(const json_t *object, struct traits *ret);
enum trait_harm trait_harm(enum trait trait);
/* False if the values are equal, or one is unknown. Otherwise describes them: "glibc is 2.36 here, but 2.41 on n1". */
bool trait_differs(enum trait trait, const struct traits *here, const struct traits *there, const char *there_name,
                   char ret[REASON_LEN]);

#endif
