#ifndef PGQUORUM_AGENT_COUNTED_H
#define PGQUORUM_AGENT_COUNTED_H

struct agent;
struct ha_view;

/* As the holder: proposes the next change of the members that count for the second copy, if there is one. */
void agent_run_counted(struct agent *a, const struct ha_view *v);

#endif
