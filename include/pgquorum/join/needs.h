/* Whether a host has the locales, libraries and extensions that the databases use. This one check serves each member's
 * check of itself, `join`, and POST /check-needs. Blocking.
 *
 * The needs are an object, as the trials "server" and "databases" give it. Each of its keys "locales", "preloaded",
 * "libraries", "extensions" and "compressions" has an object whose keys are names. A locale's value says whose it is:
 * "database shop". The keys "libdir", "sharedir", "library_path" and "extension_path" say where the server looks. */
#ifndef PGQUORUM_NEEDS_H
#define PGQUORUM_NEEDS_H

#include "pgquorum/base/buf.h"

#include <jansson.h>

struct needs_host {
    const char *program; /* postgres */
    /* Runs a program as the server's user. Initializes `output`, and fills it with both streams. */
    bool (*run)(const void *ctx, const char *const *argv, struct buf *output);
    const void *ctx;
};

/* The agent's implementation of needs_host.run. */
bool needs_run_in_agent(const void *ctx, const char *const *argv, struct buf *output);
/* Whether the server's program accepts this value of wal_compression. Initializes `output`. */
bool needs_try_compression(const struct needs_host *host, const char *method, struct buf *output);
/* Adds a copy of `more`, which may be NULL. */
void needs_add(json_t *needs, const json_t *more);
/* A new object with the needs of both "databases" and "server". */
json_t *needs_of_walk(const json_t *walked);
/* Whether this is one of the five keys. */
bool needs_is_kind(const char *key);
/* A new array with {"kind", "name", "error"} for each need that the host does not meet, in the order above. What cannot
 * be inspected counts as present. */
json_t *needs_unmet(const struct needs_host *host, const json_t *needs);
/* A new object with the path of each library that this host has, by its name in the needs. */
json_t *needs_library_files(const json_t *needs);

#endif
