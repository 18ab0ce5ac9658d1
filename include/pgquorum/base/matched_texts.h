#ifndef PGQUORUM_MATCHED_TEXTS_H
#define PGQUORUM_MATCHED_TEXTS_H

/* Words that releases up to 0.5.0 look for in messages, so do not reword them. Only their writers use these names.
 * Readers ask for a code (text_code.h). */

#define TEXT_STATUS_UNKNOWN "status unknown"
#define TEXT_LEADER_MISMATCH "leader name does not match"
#define TEXT_RESTART_UNFIT "restart conditions are not satisfied"
#define TEXT_BUSY "already in progress"
#define TEXT_KEEPS_FIRST "; it first keeps the files that differ"
#define TEXT_NO_SPARE "this cluster cannot spare a member: "
#define TEXT_FORMAT_LACKING "has not reported support for command format"
#define TEXT_SECRET_KEY "raft.password"
#define TEXT_REFUSED_BY "refused by"
#define TEXT_START_FAILED "PostgreSQL did not start: "
#define TEXT_DATA_VANISHED "its data was there a moment ago"
#define TEXT_VIP_TAKEN ") has " /* followed by the address and a semicolon */
#define TEXT_SERVING "serving " /* followed by the data directory */
#define TEXT_REPOSITORY_ERROR "repository error: "
#define TEXT_AWAITS_CHECKPOINT "it waits for a checkpoint, and then reads some pages again"
#define TEXT_LOSS_UNLIKELY "most likely VACUUM "
#define TEXT_LOSS_NONE "`reinit` has replaced "
#define TEXT_LOSS_POSSIBLE "perhaps "
#define TEXT_BEFORE_DOUBT "; "

/* Stands for a value from a local file in an answer to a caller without credentials. */
#define TEXT_CONCEALED "[hidden]"

#endif
