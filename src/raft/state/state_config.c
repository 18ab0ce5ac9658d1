#include "pgquorum/raft/state_config.h"

struct dynconf_history state_config_history(const struct state *s)
{
    struct dynconf_history history = {.former_defaults = !s->safe_defaults && s->config.json != NULL};

    if (s->config.json != NULL)
        history.texts[history.nr++] = s->config.json;
    for (unsigned i = 0; i < s->config_old_nr; i++)
        history.texts[history.nr++] = s->config_old[i].json;
    return history;
}

bool state_config_parse(const struct state *s, struct dynconf *ret)
{
    struct dynconf_history history = state_config_history(s);

    return s->config.json != NULL && dynconf_parse_stored(s->config.json, &history, ret, NULL, NULL) == 0;
}

json_t *state_config_in_use(const struct state *s)
{
    struct dynconf_history history = state_config_history(s);

    return dynconf_usable_document(s->config.json, &history, NULL, NULL);
}
