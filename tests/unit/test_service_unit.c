#include "cli/restart_agent/service_unit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

enum { AGENT = 4711 };

/* The shipped unit as `systemctl show` prints it, with one property replaced. */
static const char *objection_with(const char *changed)
{
    static const char *const shipped[] = {"Restart=on-failure", "RestartUSec=200ms", "MainPID=4711",
                                          "ExecMainPID=4711",   "KillMode=process",  "ActiveState=active",
                                          "NeedDaemonReload=no"};
    size_t name_len = strcspn(changed, "=") + 1;
    const char *objection;
    struct buf text;

    buf_init(&text, 4096);
    for (size_t i = 0; i < sizeof(shipped) / sizeof(shipped[0]); i++)
        buf_printf(&text, "%s\n", strncmp(shipped[i], changed, name_len) == 0 ? changed : shipped[i]);
    objection = service_unit_objection(buf_cstr(&text), AGENT);
    buf_close(&text);
    return objection;
}

static void test_units_that_restart_the_agent_alone(void **state)
{
    static const char *const fine[] = {"Restart=on-failure", "Restart=always", "RestartUSec=0", "RestartUSec=1.500ms"};

    (void)state;
    for (size_t i = 0; i < sizeof(fine) / sizeof(fine[0]); i++)
        assert_null(objection_with(fine[i]));
}

static void test_units_that_would_cost_the_primary(void **state)
{
    static const char *const cases[][2] = {
        {"MainPID=47110", "main process"},        {"KillMode=control-group", "KillMode"},
        {"KillMode=mixed", "KillMode"},           {"Restart=no", "Restart=on-failure"},
        {"Restart=on-success", "Restart="},       {"RestartUSec=5s", "RestartSec"},
        {"RestartUSec=1s 200ms", "RestartSec"},   {"NeedDaemonReload=yes", "daemon-reload"},
        {"ActiveState=deactivating", "stopping"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        const char *objection = objection_with(cases[i][0]);

        assert_true(objection != NULL && strstr(objection, cases[i][1]) != NULL);
    }
    assert_non_null(service_unit_objection("", AGENT));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_units_that_restart_the_agent_alone),
        cmocka_unit_test(test_units_that_would_cost_the_primary),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
