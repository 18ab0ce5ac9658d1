#ifndef PGQUORUM_JOIN_LIBRARY_PACKAGES_H
#define PGQUORUM_JOIN_LIBRARY_PACKAGES_H

#include <jansson.h>

/* A new object: "manager" (os/packages.h), and "owners" with the package of each library of the needs (needs.h) that
 * has come from one. Blocking. */
json_t *library_packages(const json_t *needs);

#endif
