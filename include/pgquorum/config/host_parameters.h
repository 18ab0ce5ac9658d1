/* PostgreSQL's parameters that state a fact about one host, such as what its storage guarantees or which groups it has.
 * On another host the same value can lose data, or keep the server from starting. So where pgquorum carries settings
 * from one host to others, these stay behind, unless they have PostgreSQL's default. Pure. */
#ifndef PGQUORUM_HOST_PARAMETERS_H
#define PGQUORUM_HOST_PARAMETERS_H

#include <jansson.h>
#include <stdbool.h>
#include <stddef.h>

/* The name of the i-th, NULL after the last. */
const char *host_parameter_at(size_t i);
/* PostgreSQL's default; NULL if the parameter is none of these. */
const char *host_parameter_default(const char *name);
/* Whether it is one of these, with another value than its default. */
bool host_parameter_stays(const char *name, const json_t *value);
/* Removes those values from `parameters`, and from the parameters for a role, in a section `postgresql`. Returns a new
 * object with what it has removed. */
json_t *host_parameters_take(json_t *postgresql);

#endif
