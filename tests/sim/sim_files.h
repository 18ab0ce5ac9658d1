#ifndef PGQUORUM_TESTS_SIM_FILES_H
#define PGQUORUM_TESTS_SIM_FILES_H

#include <stdbool.h>

/* Disks that lose a table's file, what a rewind or base backup keeps, and the invariants S66, S97 and S98. One file
 * stands for all. A rewind or base backup copies its absence. The loss counts as not certain, which is
 * the case that the gate decides. */

struct sim_node;
struct pg_order;

enum sim_file {
    SIM_FILE_PRESENT,
    SIM_FILE_LOST,
    SIM_FILE_MISSED
}; /* and the comparison with the other members has noticed that */

struct sim_files { /* of one node */
    bool kept;     /* the file is beside the data directory */
    /* When its newest rewind or base backup was ordered: */
    bool automatic;
    bool spare; /* it had heard of another standby that streams and is clean */
};

/* False: it has no data. The loss lasts until the data is replaced, or until sim_heal(). */
bool sim_lose_file(struct sim_node *n, bool noticed);
void sim_files_order(struct sim_node *n, const struct pg_order *order);
/* The job "keep_files", right before the data is changed. False: the operation must fail for lack of room. */
bool sim_files_keep(struct sim_node *n, const struct sim_node *from);
/* What a copy of this node has. */
enum sim_file sim_files_copy(const struct sim_node *from);

#endif
