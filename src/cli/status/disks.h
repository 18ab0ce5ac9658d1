/* Sizes for people, and the lines of `pgquorum status` about the members' disks. */
#ifndef PGQUORUM_CLI_DISKS_H
#define PGQUORUM_CLI_DISKS_H

#include "cli/internal.h"

const char *size_in_words(uint64_t bytes, char ret[NAME_LEN]); /* "1.5 GB"; returns `ret` */
void disks_print(const struct cli *cli, const struct cluster *c);

#endif
