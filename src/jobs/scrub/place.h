/* How far a member's scrub has come, and what it has found so far. An interrupted scrub goes on from there.
 *
 * A place counts only for the data in which it was taken, and has every bad and zeroed page that was read up to it. So
 * a scrub that goes on is clean only if each file that existed at its start was read, and is clean (S160).
 *
 * It is a file in the data directory, so a snapshot of that disk takes both back together. The working directory must
 * be the data directory. */
#ifndef PGQUORUM_SCRUB_PLACE_H
#define PGQUORUM_SCRUB_PLACE_H

#include "jobs/compare/relations.h"
#include "pgquorum/pgdata/pgparse.h"

enum {
    PLACE_IDLE_DAYS = 3, /* a scrub that has stood still for longer begins again */
    PLACE_IDENTITY_LEN = 512,
    PLACE_DIRECTORY_LEN = RELATION_PATH_LEN + 96
};

struct place {
    char identity[PLACE_IDENTITY_LEN];
    uint64_t request; /* the ID of the procedure, if the owner has asked for it; else 0 */
    uint64_t began_us;
    uint64_t reported_us; /* the member's newest report of damage at that time (damage.h) */
    bool restarted;       /* it began because such a report had voided another place */
    json_t *directories;  /* for each, the last file that was read there, in the order of strcmp(), and how far */
    struct suspects bad;  /* single pages */
    bool overflow;        /* there were more of those */
    struct suspects zeroes;
};

/* Returns a text that changes whenever the data is replaced, and when a scrub has ended (`scrubbed_us`). */
void place_identify(const struct pg_control *control, uint64_t scrubbed_us, char ret[PLACE_IDENTITY_LEN]);

/* Loads the stored place if that counts, and else returns the start. *ret_why says why a stored place does not count;
 * NULL if it does, or if there is none. `request` is as in struct place. */
struct place place_load(struct backup_job *job, const char *identity, uint64_t request, uint64_t reported_us,
                        uint64_t now_us, const char **ret_why);
/* False with a message. */
bool place_save(struct backup_job *job, const struct place *p, uint64_t now_us);
void place_forget(void);

/* Names the directory of this file. A directory that was made again, as for a moved database, gets another name. */
void place_directory_of(const struct relation_path *file, char ret[PLACE_DIRECTORY_LEN]);
bool place_has_entered(const struct place *p, const char *directory);
/* How many of the file's `size` bytes lie before the place. */
uint64_t place_passed(const struct place *p, const char *directory, const struct relation_path *file, uint64_t size);
/* Call this once the pages up to there are in `bad` and `zeroes`. */
void place_move(struct place *p, const char *directory, const struct relation_path *file, uint64_t bytes);

#endif
