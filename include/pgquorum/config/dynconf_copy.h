/* What a new cluster must not inherit from the dynamic configuration that comes with its data. */
#ifndef PGQUORUM_DYNCONF_COPY_H
#define PGQUORUM_DYNCONF_COPY_H

#include <jansson.h>
#include <stdbool.h>

struct data_origin {
    bool restored;      /* it comes without the original's secrets, as from a backup */
    bool original_gone; /* the cluster that has written the data never runs again */
};

/* Removes those keys from `document`, and returns them by their dotted paths, as a new object. */
json_t *dynconf_leave_out(json_t *document, struct data_origin origin);

#endif
