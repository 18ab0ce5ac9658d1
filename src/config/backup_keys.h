/* The keys of the section `backup`, which the table in config_keys.c does not list. */
#ifndef PGQUORUM_BACKUP_KEYS_H
#define PGQUORUM_BACKUP_KEYS_H

#include <stdbool.h>

bool backup_key_exists(const char *name);

#endif
