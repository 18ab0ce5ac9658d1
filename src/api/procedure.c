#include "pgquorum/api/procedure.h"

#include "pgquorum/base/array.h"

const char *api_procedure_state_text(enum api_procedure_state state)
{
    static const char *const texts[] = {
        [API_PROCEDURE_OTHER_STATE] = "",  [API_PROCEDURE_RUNNING] = "running",
        [API_PROCEDURE_PARKED] = "parked", [API_PROCEDURE_SUCCEEDED] = "succeeded",
        [API_PROCEDURE_FAILED] = "failed", [API_PROCEDURE_CANCELED] = "canceled",
    };

    return state < LENGTH_OF(texts) ? texts[state] : NULL;
}

bool procedure_is_open(const struct api_procedure *p)
{
    return p->state == API_PROCEDURE_RUNNING || p->state == API_PROCEDURE_PARKED;
}
