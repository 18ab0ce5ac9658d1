/* Reads a dynamic configuration that is stored already. Every release stores keys that it does not know, so a later one
 * can find a value that it would have refused. Nobody can be asked to correct it first.
 *
 * Invariant S185: such a value costs only its own key. Where the key's default would do harm, its last valid value
 * stays in use; without one, no slot is dropped and no WAL is discarded for it.
 *
 * The result depends only on the stored versions, so every member gets the same one, also after a restart. Pure. */
#ifndef PGQUORUM_DYNCONF_STORED_H
#define PGQUORUM_DYNCONF_STORED_H

#include "pgquorum/base/limits.h"
#include "pgquorum/config/dynconf.h"

/* The stored versions as JSON, newest first. The texts are borrowed. */
struct dynconf_history {
    const char *texts[1 + CONFIG_VERSIONS];
    unsigned nr;
    bool former_defaults; /* the cluster has not switched to the safe defaults yet (agent/safe_defaults.h) */
};

/* Like dynconf_parse(), but fails only if `text` is no JSON object. ret->document has the values in use, and
 * ret->invalid names the keys in which it differs from `text`. Each of them gets a warning. `history` may be NULL. */
int dynconf_parse_stored(const char *text, const struct dynconf_history *history, struct dynconf *ret,
                         struct buf *warnings, char *errmsg);

/* Returns only that document, as a new reference; NULL on failure. */
json_t *dynconf_usable_document(const char *text, const struct dynconf_history *history, struct buf *warnings,
                                char *errmsg);

/* Parses `text`, which is to replace the stored document `before` (or NULL). It may keep an invalid value of `before`,
 * so that such a value blocks no other change. A new one is refused with ERR_INVALID. */
int dynconf_parse_change(const json_t *before, const char *text, const struct dynconf_history *history,
                         struct dynconf *ret, struct buf *warnings, char *errmsg);

#endif
