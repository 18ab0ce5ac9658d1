/* What a message for people means to a program. Its writer sets a code beside it, and sends or stores the code's name.
 * Releases up to 0.5.0 have only the message, which text_code.c alone reads. Pure. */
#ifndef PGQUORUM_TEXT_CODE_H
#define PGQUORUM_TEXT_CODE_H

#define TEXT_CODE_HEADER "X-Pgquorum-Code"

/* Where a message stands. */
enum text_place {
    IN_ANSWER,  /* of the REST API, in plain text */
    IN_REFUSAL, /* peer_info.refusal */
    IN_REASON,  /* member_status.reason */
    IN_VIP_ERROR,
    IN_JOB_PROGRESS,
    IN_JOB_ERROR,
    IN_FILES_NOTE, /* kept_data.note */
    IN_COMMITS_NOTE,
};

enum text_code {
    CODE_NONE,
#define CODE(code, ...) CODE_##code,
#include "pgquorum/base/text_codes.def"
#undef CODE
};

/* "" for CODE_NONE, and for a code that is not sent. */
const char *text_code_name(enum text_code code);
/* Returns the code with this name. If the name is "" or unknown in that place, the text decides. */
enum text_code text_code_of(enum text_place place, const char *name, const char *text);
/* Returns what follows the released words for this code in `text`, or NULL if it does not have them. */
const char *text_code_rest(enum text_code code, const char *text);

#endif
