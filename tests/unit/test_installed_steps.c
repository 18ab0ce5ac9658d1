/* When a member takes the steps of `pgquorum certificate` (installed.h). */
#include "http_rig.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/authority.h"
#include "services/secrets/installed.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
/* after the above */
#include <cmocka.h>

static struct rig rig;

static int setup(void **state)
{
    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    json_replace(&rig.config.managed, NULL);
    rig_close(&rig);
    return 0;
}

/* This member still trusts the root of a former list. */
static void set_own_steps(const char *trusts, const char *uses)
{
    json_replace(&rig.config.managed, json_pack("{s:{s:{s:s, s:s, s:{s:{}}}}}", MANAGED_INSTALLED, "state", "trusts",
                                                trusts, "uses", uses, "roots", "the former root"));
}

/* Whether this member would keep that root if n1 and n2 reported the same steps as it has taken. */
static bool keeps_former_root(bool n2_is_loading)
{
    json_auto_t *loaded = json_pack("{s:o}", INSTALLED, installed_report(&rig.agent, false));
    json_auto_t *other = json_pack("{s:o}", INSTALLED, installed_report(&rig.agent, n2_is_loading));
    text_auto *of_n1 = json_dumps(loaded, 0), *of_n2 = json_dumps(other, 0);
    json_auto_t *pem = NULL, *next = NULL;

    rig.statuses[1].rotation = of_n1;
    rig.statuses[2].rotation = of_n2;
    next = installed_plan(&(struct secret_store){.agent = &rig.agent}, &(struct binding_check){0}, true, &pem);
    rig.statuses[1].rotation = NULL;
    rig.statuses[2].rotation = NULL;
    assert_non_null(next);
    return json_object_get(next, "roots") != NULL;
}

static void a_member_is_behind_until_it_uses_the_list(void **state)
{
    (void)state;
    assert_false(installed_is_behind(&rig.agent));
    rig_set_config(&rig, "{\"" INSTALLED "\": \"new\"}");
    assert_true(installed_is_behind(&rig.agent));
    set_own_steps("new", "former");
    assert_true(installed_is_behind(&rig.agent));
    set_own_steps("new", "new");
    assert_false(installed_is_behind(&rig.agent));
    rig_set_config(&rig, "{}");
    assert_true(installed_is_behind(&rig.agent));
}

static void the_former_root_stays_until_all_servers_have_loaded(void **state)
{
    static char address[] = "n0:5432";

    (void)state;
    rig.config.postgresql.connect_address = address;
    set_own_steps("", "");
    assert_true(keeps_former_root(true));
    assert_false(keeps_former_root(false));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_member_is_behind_until_it_uses_the_list, setup, teardown),
        cmocka_unit_test_setup_teardown(the_former_root_stays_until_all_servers_have_loaded, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
