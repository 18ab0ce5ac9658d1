/* Before a member's data is replaced by a copy of another's, files that this source may lack are kept with a note
 * (jobs/scrub/keep_files.c). The note's first words say how likely it is that the source has really lost data. Pure. */
#ifndef PGQUORUM_LOSS_NOTE_H
#define PGQUORUM_LOSS_NOTE_H

#include "pgquorum/base/text.h"

/* In rising order. */
enum loss {
    LOSS_UNLIKELY,
    LOSS_POSSIBLE,
    LOSS_CERTAIN,
};

#define TEXT_LOSS_UNLIKELY "most likely VACUUM "
#define TEXT_LOSS_NONE "`reinit` has replaced " /* the source lacks nothing, but its files differ */
#define TEXT_LOSS_POSSIBLE "perhaps "

static inline enum loss loss_of_note(const char *note)
{
    if (starts_with(note, TEXT_LOSS_UNLIKELY) || starts_with(note, TEXT_LOSS_NONE))
        return LOSS_UNLIKELY;
    return starts_with(note, TEXT_LOSS_POSSIBLE) ? LOSS_POSSIBLE : LOSS_CERTAIN;
}

#endif
