/* The answer to GET /procedures. */
#ifndef PGQUORUM_API_PROCEDURE_H
#define PGQUORUM_API_PROCEDURE_H

#include "pgquorum/base/json_document.h"

enum api_procedure_state : unsigned {
    API_PROCEDURE_OTHER_STATE,
    API_PROCEDURE_RUNNING,
    API_PROCEDURE_PARKED,
    API_PROCEDURE_SUCCEEDED,
    API_PROCEDURE_FAILED,
    API_PROCEDURE_CANCELED,
};
const char *api_procedure_state_text(enum api_procedure_state state);

/* clang-format off */
#define API_PROCEDURE(X) \
    X(WHOLE, whole) \
    X(COUNT, id, "Identifies it in `PATCH` and `DELETE`.") \
    X##_ENUM(api_procedure_state, state, "`running`, `parked` (it waits for the operator), `succeeded`, " \
                                         "`failed` or `canceled`.") \
    X(TEXT, kind, "Such as `rolling_restart` or `backup`.") \
    X(JSON, arguments, "The arguments with which it was started.") \
    X(JSON, data, "What a restore or an upgrade has recorded so far.") \
    X(TEXT, author, "Who has started it.") \
    X(TEXT, changed, "The time of its last change.") \
    X(TEXT, step, "Its current step.") \
    X(TEXT, member, "Whose turn it is, or where it has failed.") \
    X(TEXT, request, "The operator's last request, such as `cancel`.") \
    X(TEXT, waiting, "What it waits for.") \
    X(FLAG, suspended, "It pauses for a backup, and is shown as `running`.") \
    X(FLAG, gives_way, "A backup need not wait for it.") \
    X(JSON, result, "What it has found or made.") \
    X##_TEXTS(log, "Its messages, oldest first.")
JSON_DOCUMENT(api_procedure, API_PROCEDURE)

#define API_PROCEDURES(X) \
    X##_LIST(api_procedure, procedures, "The last 16 procedures, oldest first.") \
    X(BOOL, quorum, "This member has a majority, and has caught up with the Raft log.")
JSON_DOCUMENT(api_procedures, API_PROCEDURES)
/* clang-format on */

/* It has not ended: it runs, or waits for the operator. */
bool procedure_is_open(const struct api_procedure *p);

#endif
