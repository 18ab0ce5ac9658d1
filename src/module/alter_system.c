#include "alter_system.h"

#include "pgdata/conf/module_protocol.h"
#include "server.h"
#include "server_abi.h"

#include <string.h>

static bool may_show(const char *name, const char *value)
{
    return strchr(name, '.') == NULL && value[0] != '\0' && value[strspn(value, MODULE_PLAIN_CHARACTERS)] == '\0';
}

/* The error is logged, and the value may be a secret. So the log gets no statement, and only a plain value. */
static void refuse(const char *name, const char *value)
{
    if (!errstart(ERROR_LEVEL(server_major()), NULL, 0, NULL, NULL))
        return;
    errcode(ABI_ERRCODE_FEATURE_NOT_SUPPORTED);
    errmsg_internal("pgquorum refuses ALTER SYSTEM SET, because it changes only this member, and a switchover would "
                    "undo it");
    errhint("To set it on all members, run: sudo pgquorum edit-config -p %s=%s", name,
            may_show(name, value) ? value : MODULE_HIDDEN_VALUE);
    errhidestmt(true);
    errfinish(NULL, 0, NULL);
}

void alter_system_check(void *statement)
{
    const struct alter_system *alter = statement;
    const char *value;

    if (!server_statement_is(statement, "ALTER SYSTEM") || !server_setting_is_on(MODULE_REFUSES_ALTER_SYSTEM))
        return;
    value = ExtractSetVariableArgs(alter->set);
    if (value != NULL) /* RESET, RESET ALL and SET ... TO DEFAULT have none */
        refuse(alter->set->name, value);
}
