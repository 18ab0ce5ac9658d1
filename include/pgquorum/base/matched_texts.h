#ifndef PGQUORUM_MATCHED_TEXTS_H
#define PGQUORUM_MATCHED_TEXTS_H

/* Words that programs look for in messages, so do not reword them. For anything new, send a code (text_code.h). */

/* Begins the answer of `pgquorum may-stop` if waiting would not help. The Ansible role reads it. */
#define TEXT_NO_SPARE "this cluster cannot spare a member: "

/* Stands for a value from a local file in an answer to a caller without credentials. */
#define TEXT_CONCEALED "[hidden]"

#endif
