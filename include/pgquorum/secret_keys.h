/* The keys of the dynamic configuration whose secrets are deleted once they are replaced. Only a patch changes them: an
 * earlier document names deleted secrets, and storing it would delete the present ones too. */
#ifndef PGQUORUM_SECRET_KEYS_H
#define PGQUORUM_SECRET_KEYS_H

#include "pgquorum/json.h"

static inline void secret_keys_keep(json_t *next, const json_t *present)
{
    static const char *const keys[] = {"certificate", "notify", NULL};

    for (const char *const *key = keys; *key != NULL; key++) {
        json_object_del(next, *key);
        json_add(next, *key, json_deep_copy(json_object_get(present, *key)));
    }
}

#endif
