/* Finds the recovery target that a backup tool or an operator has set in a data directory. Blocking. */
#ifndef PGQUORUM_RECOVERY_TARGET_H
#define PGQUORUM_RECOVERY_TARGET_H

#include <stddef.h>

/* Writes the options of `pgquorum restore` for the same target, quoted for the shell; "" if there is no target. */
void recovery_target_options(const char *data_dir, char *ret, size_t size);

#endif
