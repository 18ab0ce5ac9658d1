/* The procedure that replaces the cluster's secrets. Pure.
 *
 *   check -> [settle] -> accept -> use -> drop -> revoke
 *
 * Each step ends when every member has taken it, so a member only ever uses a secret that all others accept (S39).
 * That also holds where a rotation ends early. Once `use` has begun, each member completes it, also one that joins
 * later. The next rotation waits for that in `settle`, since a member accepts no more than two secrets.
 *
 * Arguments: for each part the ID of its new secret (secrets.h), or true to record only that it was replaced. The
 *   authority's may be ROTATION_FINISH. With "trust_only" the authority stops after `accept`. "backups" is the ID of
 *   a new authority for the section `backup`, which takes no stages.
 * Data: "want", for each part the "id" and "stage" that the members must reach; "earlier", the same as the rotations
 *   before have left it, since their records make room for others; "rotated", see rotation_covers().
 * member_status.rotation: "id" and "stage" for each part; "version" of the procedures once the member has done all that
 *   is wanted, else "lack", and "failing" after an error; "foreign" (config.h); "knows_postgres" if its file has that
 *   role's password; "trust", a checksum of its authorities;
 *   a witness's "names", and "unfit" if it needs a certificate. A part has only "by_hand" if the operator has replaced
 *   the secret of an unfinished switch. */
#ifndef PGQUORUM_ROTATION_H
#define PGQUORUM_ROTATION_H

#include "pgquorum/base/json.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_rotation.h"

#include <string.h>

#define ROTATION_FINISH "finish"

enum rotation_part { PART_RAFT, PART_API, PART_DATABASE, PART_POSTGRES, PART_AUTHORITY, ROTATION_PARTS };
static const char *const rotation_parts[ROTATION_PARTS] = {"raft", "api", "database", "postgres", "authority"};

/* These numbers are stored in files and sent in statuses, so they must never change. */
enum rotation_stage { STAGE_NONE, STAGE_ACCEPT, STAGE_USE, STAGE_DROP };

/* A witness gets the secrets of only these parts. It takes its authorities from the leader. */
static inline bool rotation_for_witness(enum rotation_part part)
{
    return part == PART_RAFT || part == PART_API;
}

/* Returns the stage of one part. `positions` is the procedure's "want" or a member's report. */
static inline enum rotation_stage stage_in(const json_t *positions, enum rotation_part part)
{
    return (enum rotation_stage)member_count(json_object_get(positions, rotation_parts[part]), "stage");
}

/* Whether a member that is at `own` has yet to reach `wanted`; both are {"id", "stage"} or NULL. */
bool rotation_is_due(const json_t *own, const json_t *wanted);
/* Updates the secret that a member uses, and the other one that it accepts (NULL for none), for a stage of the rotation
 * to the secret `fresh`. */
void rotation_apply(enum rotation_stage stage, const char *fresh, const char **used, const char **accepted);
/* What members must reach between rotations, in the form of "want": a switch that has begun, and the password of
 * postgres, which restored data needs. */
json_t *rotation_standing(const struct state_procedures *all);
/* Whether a rotation has ended early. `ret` gets the words after `pgquorum rotate` that complete it. */
bool rotation_unfinished(const struct state_procedures *all, char ret[NAME_LEN]);
/* Whether every secret that a member knew at this log index has been replaced since. */
bool rotation_covers(const struct state_procedures *all, uint64_t index);

#endif
