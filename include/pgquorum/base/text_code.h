/* What a message for people means to a program. Its writer sets a code beside it, and sends the code's name.
 * Readers never look at the message. Pure. */
#ifndef PGQUORUM_TEXT_CODE_H
#define PGQUORUM_TEXT_CODE_H

#define TEXT_CODE_HEADER "X-Pgquorum-Code"

/* Where a message stands. */
enum text_place {
    IN_ANSWER,  /* of the REST API, in plain text */
    IN_REFUSAL, /* peer_info.refusal */
    IN_REASON,  /* member_status.reason */
    IN_JOB_PROGRESS,
    IN_JOB_ERROR,
    IN_KEPT_NOTE, /* kept_data.note, whose file has only the words (kept_data.h) */
};

enum text_code {
    CODE_NONE,
#define CODE(code, ...) CODE_##code,
#include "pgquorum/base/text_codes.def"
#undef CODE
};

/* "" for CODE_NONE, and for a code that is not sent. */
const char *text_code_name(enum text_code code);
/* Returns the code with this name, or CODE_NONE if the name is "" or unknown in that place. */
enum text_code text_code_of(enum text_place place, const char *name);

#endif
