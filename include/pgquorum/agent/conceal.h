/* Shows only what is known to be harmless in messages, answers and logs, and "[hidden]" in place of the rest. Pure. */
#ifndef PGQUORUM_CONCEAL_H
#define PGQUORUM_CONCEAL_H

#include "pgquorum/base/buf.h"

#include <jansson.h>

enum audience {
    FOR_ANYBODY, /* a caller without credentials, or the receiver of a notification */
    FOR_SUPPORT, /* the reader of a bundle, who also gets paths and the names of roles, databases and tables */
};

void conceal_text(const char *text, enum audience audience, struct buf *out);
/* Returns a copy of an answer of the API. `parameters` are those of the dynamic configuration, or NULL. */
json_t *conceal_document(json_t *document, const json_t *parameters, enum audience audience);

enum log_author {
    BY_AGENT,
    BY_OTHERS, /* PostgreSQL, and the commands that it or the agent runs */
};

/* Appends the lines of a log as the reader of a bundle gets them. */
void conceal_log(const char *log, enum log_author author, struct buf *out);

#endif
