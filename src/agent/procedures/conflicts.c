/* Which procedure may begin, and which request is accepted, in which state of the others. The state machine adds that
 * only one runs at a time, and that only one of each kind is open (S38). */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/raft/state_config.h"
#include "pgquorum/raft/state_rotation.h"
#include "pgquorum/raft/state_transition.h"

bool upgrade_stanza_due(const struct state_procedures *all)
{
    const struct state_procedure *p = procedure_newest(all, PROCEDURE_UPGRADE, false);
    json_auto_t *data = p != NULL ? json_from_text(p->data) : NULL;

    return upgrade_data_of(data).stanza_due;
}

/* Each row has a situation's name, its condition and the message for the operator. The first that applies is
 * reported. */
#define SITUATIONS(X)                                                                                                \
    X(UNINITIALIZED, s->cluster.system_id == 0, "the cluster is not initialized; see `pgquorum init --from-backup`") \
    X(STANDBY_CLUSTER, json_object_size(json_object_get(config, "standby_cluster")) > 0,                             \
      "this is a standby cluster; do that in the cluster that it follows")                                           \
    X(NO_BACKUPS, !backup_configured(config, &settings), "backups are not set up; run `pgquorum backup setup`")      \
    X(RESTORE_WAITS, t->phase == TRANSITION_PREPARING,                                                               \
      "a restore has not ended; run `pgquorum restore switch` or `pgquorum restore cancel`")                         \
    X(RESTORE_SWITCHED, t->phase == TRANSITION_TRIAL && !t->upgrading,                                               \
      "a restore has not ended; run `pgquorum restore finish` or `pgquorum restore undo`")                           \
    X(CONVERTING, t->phase == TRANSITION_CONVERTING, "an upgrade has not ended; see `pgquorum procedure attach`")    \
    X(UPGRADE_COMMITTED, transition_on_new_version(t),                                                               \
      "an upgrade has not ended; run `pgquorum upgrade finish` or `pgquorum upgrade rollback`")                      \
    X(ROLLED_BACK, t->phase == TRANSITION_UNDONE,                                                                    \
      "the rollback of an upgrade has not ended; wait for a second copy, or run `pgquorum upgrade finish`")          \
    X(REBOOTING, reboot_turn(&s->procedures) != NULL,                                                                \
      "a host has the turn to reboot; wait for it, or run `pgquorum reboot --cancel`")                               \
    X(STANZA_OUTDATED, upgrade_stanza_due(&s->procedures),                                                           \
      "pgBackRest's stanza has not followed the upgrade yet; see `pgquorum doctor`")

#define PLACE(name, holds, way_forward) PLACE_##name,
#define BIT(name, holds, way_forward) name = 1 << PLACE_##name,
enum { SITUATIONS(PLACE) };
enum {
    SITUATIONS(BIT) RESTORING = RESTORE_WAITS | RESTORE_SWITCHED,
    REPLACING_DATA = RESTORING | CONVERTING | UPGRADE_COMMITTED | ROLLED_BACK
};

/* A start or request that has no row here is always accepted. */
static const struct rule {
    const char *kind;
    enum procedure_request request; /* NO_REQUEST: the start */
    unsigned refused;
    unsigned postponed; /* the situations in which the schedule does not start this kind */
} rules[] = {
    {PROCEDURE_ROLLING_RESTART, NO_REQUEST, REBOOTING, REBOOTING | REPLACING_DATA},
    {PROCEDURE_REBOOT, NO_REQUEST, REPLACING_DATA, 0},
    {PROCEDURE_SESSION_SWITCHOVER, NO_REQUEST, 0, REPLACING_DATA},
    {PROCEDURE_SITE_SWITCHOVER, NO_REQUEST, UNINITIALIZED | STANDBY_CLUSTER | REPLACING_DATA | REBOOTING, 0},
    {PROCEDURE_BACKUP_SETUP, NO_REQUEST, STANDBY_CLUSTER, 0},
    {PROCEDURE_BACKUP, NO_REQUEST, NO_BACKUPS | STANZA_OUTDATED, 0},
    {PROCEDURE_BACKUP_VERIFY, NO_REQUEST, NO_BACKUPS | STANZA_OUTDATED, RESTORING | STANZA_OUTDATED},
    {PROCEDURE_SCRUB, NO_REQUEST, UNINITIALIZED, REPLACING_DATA},
    {HEALING, NO_REQUEST, STANDBY_CLUSTER | REPLACING_DATA | REBOOTING, 0},
    {PROCEDURE_RESTORE, NO_REQUEST, UNINITIALIZED | STANDBY_CLUSTER | REPLACING_DATA, 0},
    {PROCEDURE_UPGRADE, NO_REQUEST, UNINITIALIZED | STANDBY_CLUSTER | REPLACING_DATA | REBOOTING, 0},
    {PROCEDURE_ROTATE, NO_REQUEST, ROLLED_BACK, 0}, /* `upgrade cancel` starts the new version's data as it is */
    {PROCEDURE_UPGRADE, CONFIRM_REQUEST, STANDBY_CLUSTER | REPLACING_DATA | REBOOTING, 0},
};

const char *procedure_conflict(const struct state *s, const char *kind, enum procedure_request request, bool scheduled)
{
    const struct state_transition *t = &s->transition;
    json_auto_t *config = NULL;
    struct backup_settings settings;
    unsigned excluded = 0;

    for (const struct rule *r = rules; r < rules + sizeof(rules) / sizeof(rules[0]); r++) {
        if (same_text(r->kind, kind) && r->request == request)
            excluded = scheduled ? r->postponed : r->refused;
    }
    if ((excluded & (STANDBY_CLUSTER | NO_BACKUPS)) != 0)
        config = state_config_in_use(s);
#define CHECK(name, holds, way_forward)      \
    if ((excluded & (name)) != 0 && (holds)) \
        return way_forward;
    SITUATIONS(CHECK)
    return NULL;
}
