#include "stop_log.h"

#include "gate.h"
#include "server_abi.h"

/* The two codes also come with an error that a parallel worker or a foreign server has passed on. A process that has
 * been told to end can fail in another way first, and a timeout can end the wait at the gate. */
static bool is_caused_by_stop(void)
{
    int code = geterrcode();

    return code == ABI_ERRCODE_ADMIN_SHUTDOWN || code == ABI_ERRCODE_CRASH_SHUTDOWN || ProcDiePending ||
           gate_holds_session();
}

void stop_log_hide_statement(void)
{
    if (!is_caused_by_stop())
        return;
    errhidestmt(true);      /* STATEMENT */
    errhidecontext(true);   /* CONTEXT: a function's statement, a line of COPY, bound parameters */
    internalerrquery(NULL); /* QUERY: a function's statement that was being parsed */
}
