#ifndef PGQUORUM_AGENT_DYNAMIC_CONFIG_H
#define PGQUORUM_AGENT_DYNAMIC_CONFIG_H

#include "pgquorum/agent/agent.h"

/* Loads the dynamic configuration into `dynconf`, stores the first one, and keeps its copy in the data directory. */

struct agent_settings {
    uint64_t version;        /* the stored version that was loaded last; UINT64_MAX: none is stored yet */
    uint64_t usable_version; /* the newest one whose own ttl could be used */
    bool former_defaults;    /* with which it was loaded */
    char *copy;              /* of the stored version, for the data directory */
    bool use_pg_rewind, replace_on_diverged, replace_on_rewind_failure;
    bool founding;       /* the local data directory bootstraps the cluster: its patroni.dynamic.json was read ... */
    bool founding_found; /* ... and is in use */
    bool confirmed;      /* `dynconf` is known to be current, and may be applied to a running server */
    struct log_once warned;
    char *known_members; /* known_members.h: as of known_index, rebuilt from known_ms on */
    uint64_t known_index, known_ms;
};

void agent_load_dynconf(struct agent *a);
void agent_load_founding(struct agent *a);
void agent_confirm_dynconf(struct agent *a);
void agent_use_settings(struct agent *a); /* after each change of `config` or `dynconf` */
/* Proposes the cluster's first dynamic configuration. */
void agent_store_config(struct agent *a, const struct ha_view *v, bool bootstrap);
void agent_want_files(struct agent *a);
/* restored_config.c */
bool agent_awaits_restored_config(const struct agent *a);
void agent_store_restored_config(struct agent *a, const struct ha_view *v);

#endif
