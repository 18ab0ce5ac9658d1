#include "sim_defaults.h"

#include "pgquorum/agent/agent.h"

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names */
bool __real_agent_awaits_safe_defaults(struct agent *a, const struct ha_view *v);
bool __wrap_agent_awaits_safe_defaults(struct agent *a, const struct ha_view *v);
void __real_agent_run_safe_defaults(struct agent *a, const struct ha_view *v);
void __wrap_agent_run_safe_defaults(struct agent *a, const struct ha_view *v);

static bool is_withheld;

bool __wrap_agent_awaits_safe_defaults(struct agent *a, const struct ha_view *v)
{
    return !is_withheld && __real_agent_awaits_safe_defaults(a, v);
}

void __wrap_agent_run_safe_defaults(struct agent *a, const struct ha_view *v)
{
    if (!is_withheld)
        __real_agent_run_safe_defaults(a, v);
}
/* NOLINTEND(bugprone-reserved-identifier) */

void sim_withhold_safe_defaults(bool withheld)
{
    is_withheld = withheld;
}

void sim_add_stored_defaults(json_t *dcs)
{
    json_object_update_new(dcs, json_pack("{s:i, s:b, s:i, s:b, s:i, s:b, s:b}", "primary_hang_timeout", 15,
                                          "session_switchover", 1, "boot_timeout", 30, "member_slots_protect_disk", 1,
                                          "scrub_every", 604800, "warm_standbys", 1, "slots_automatic", 1));
}
