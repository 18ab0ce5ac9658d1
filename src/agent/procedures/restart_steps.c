/* What the steps of a rolling restart share, whether they restart a server, an agent or a host. */

#include "kind.h"

#include "pgquorum/base/matched_texts.h"

void restart_begin_step(struct procedure_call *c, enum step_id step, const char *doing,
                        const struct procedure_member *m)
{
    c->restart.steps++;
    procedure_say(c, "Step %d: %s %s", (int)c->restart.steps, doing, m->name);
    c->restart.leads = m->leader;
    procedure_note_server(c, m->status);
    procedure_go(c, step, m->name);
}

bool restart_fell_back(struct procedure_call *c)
{
    if (c->turn.status->config_fallback[0] == '\0')
        return false;
    procedure_say(c, "Failed: member %s runs with the last working configuration: " TEXT_CONCEALED, c->turn.name);
    procedure_end(c, PROCEDURE_FAILED, c->turn.name);
    return true;
}
