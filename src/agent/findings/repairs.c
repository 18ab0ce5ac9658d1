/* Rules about what the cluster has repaired, or given up, by itself. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/state_transition.h"
#include "pgquorum/raft/status.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const uint64_t repair_shown_us = UINT64_C(86400000000);
static const enum finding_level loss_levels[] = {
    [CODE_LOSS_UNLIKELY] = FINDING_NOTE, [CODE_LOSS_POSSIBLE] = FINDING_RISK, [CODE_LOSS_CERTAIN] = FINDING_WRONG};

/* The slots of a member without data are given up routinely, and nothing is lost by that. */
static void judge_given_up(struct judgement *j, const struct forecast_member *m, const struct forecast_member *owner)
{
    bool empty = owner->shown.status != NULL && owner->shown.status->data_empty;
    const struct slot_status *slot;
    char name[NAME_LEN];

    slot_name(owner->shown.name, name);
    slot = member_status_slot(m->shown.status, name);
    if (slot != NULL && slot->condition == SLOT_GIVEN_UP && !empty)
        FINDING_ADD(j, slot_given_up, owner->shown.name, m->shown.name, owner->shown.name)->grace_ms = GRACE_MOMENT_MS;
}

static bool had_damaged_wal(const struct judge_input *in, const struct member_status *s)
{
    return s != NULL && clock_recent(s->damaged_us, repair_shown_us, in->forecast->view.wall_us);
}

/* Lists the members that have found the same record damaged as this one, and returns whether there are others. */
static bool shares_damage(const struct judge_input *in, const struct member_status *s, char ret[REASON_LEN])
{
    unsigned nr = 0;

    ret[0] = '\0';
    EACH_MEMBER(in, m)
    {
        if (had_damaged_wal(in, m->shown.status) && m->shown.status->damaged_lsn == s->damaged_lsn) {
            text_append_item(ret, REASON_LEN, " and ", m->shown.name);
            nr++;
        }
    }
    return nr > 1 && s->damaged_lsn != 0 && s->damaged_writer[0] != '\0';
}

/* Two disks do not damage the same record. It was damaged on the primary, before it was sent. */
static void judge_wal_damage(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    const char *name = m->shown.name, *writer = s->damaged_writer;
    char finders[REASON_LEN], whose[2 * NAME_LEN];
    bool shared = had_damaged_wal(in, s) && shares_damage(in, s, finders);

    if (m->candidate.damaged)
        FINDING_ADD(j, wal_damaged, name, name, m->candidate.known_lsn - m->candidate.lsn, shared ? writer : name);
    else if (had_damaged_wal(in, s) && !shared)
        FINDING_ADD(j, wal_was_damaged, name, name, "its", name);
    if (shared && judgement_find(j, "wal_was_damaged", writer) == NULL) {
        snprintf(whose, sizeof(whose), "the same record of %s's", writer);
        FINDING_ADD(j, wal_was_damaged, writer, finders, whose, writer);
    }
}

void judge_repairs(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    uint64_t reinit_us = m->shown.status->reinit_us;

    if (clock_recent(reinit_us, repair_shown_us, in->forecast->view.wall_us))
        FINDING_ADD(j, auto_reinit, m->shown.name, m->shown.name);
    if (clock_recent(m->shown.status->replay_resumed_us, repair_shown_us, in->forecast->view.wall_us))
        FINDING_ADD(j, replay_resumed, m->shown.name, m->shown.name);
    judge_wal_damage(j, in, m);
    if (strcmp(m->shown.status->reason_code, reason_name(REASON_ahead_of_primary)) == 0)
        FINDING_ADD(j, ahead_of_primary, m->shown.name, m->shown.name, m->shown.name);
    if (strcmp(m->shown.status->reason_code, reason_name(REASON_old_data_kept)) == 0)
        FINDING_ADD(j, old_data_kept, m->shown.name, m->shown.name, m->shown.name);
    if (strcmp(m->shown.status->reason_code, reason_name(REASON_source_damaged)) == 0) {
        FINDING_ADD(j, rejoin_refused, m->shown.name, m->shown.name, m->shown.status->reason,
                    "it may have the only good copy of some rows, so repair the primary with them, and run "
                    "`pgquorum scrub`; if it still waits then, or ",
                    m->shown.name);
    } else if (member_refuses_rejoin(m->shown.status)) {
        FINDING_ADD(j, rejoin_refused, m->shown.name, m->shown.name, m->shown.status->reason, "", m->shown.name);
    }
    if (!m->shown.leader)
        return;
    EACH_MEMBER(in, owner)
    {
        /* The keeper of a restore or upgrade must not stream, and a base backup would destroy what it keeps. */
        if (!transition_sets_aside(&in->state->transition, owner->shown.name))
            judge_given_up(j, m, owner);
    }
}

/* Describes the size and place of kept data, and the command that frees it. The command is left out if the path would
 * be cut or misquoted, because it could then remove other data. */
static const char *kept_text(const struct kept_data *kept, const char *member, char ret[FINDING_TEXT_LEN])
{
    enum { DIR_MAX = 200 };

    snprintf(ret, FINDING_TEXT_LEN, "%" PRIu64 " MB in %.*s on %s", (kept->bytes >> 20) + 1, DIR_MAX, kept->dir,
             member);
    if (strlen(kept->dir) <= DIR_MAX && strchr(kept->dir, '\'') == NULL)
        text_append(ret, FINDING_TEXT_LEN, "; to free the space there: sudo rm -r '%s'", kept->dir);
    return ret;
}

void judge_own_kept_data(struct judgement *j, const struct judge_input *in)
{
    const struct pg_facts *pg = in->forecast->view.pg;
    const struct kept_data *commits = &pg->kept[KEPT_COMMITS], *files = &pg->kept[KEPT_FILES];
    const char *name = in->forecast->view.name;
    char text[FINDING_TEXT_LEN];

    if (commits->dir[0] != '\0' && commits->code == CODE_COMMITS_DOUBTED) {
        FINDING_ADD(j, commits_kept, name, name, commits->note, "recover those that you need from ",
                    kept_text(commits, name, text));
    } else if (commits->dir[0] != '\0') {
        FINDING_ADD(j, commits_missing, name, name, commits->note, kept_text(commits, name, text));
    }
    if (files->dir[0] != '\0') {
        struct finding *f = FINDING_ADD(j, files_kept, name, name, files->note, kept_text(files, name, text));

        f->level = loss_levels[files->code];
    }
    if (pg_keeps_old_data(pg))
        FINDING_ADD(j, old_copy_kept, name, name, kept_text(&pg->kept[KEPT_OLD_DATA], name, text));
    if (pg->files_without_room[0] != '\0') {
        FINDING_ADD(j, rejoin_refused, name, name, pg->files_without_room, "make room there, and it goes on; or, ",
                    name);
    }
}

void judge_own_commits(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct pg_facts *pg = v->pg;
    const struct provenance *provenance = &v->salvage.provenance;
    const char *progress = pg->failure[0] != 0 ? pg->failure : "it is copying";

    if (pg->salvage_pending[0] != 0 && pg->salvage_code == CODE_COMMITS_DOUBTED) {
        FINDING_ADD(j, commits_kept, v->name, v->name, pg->salvage_pending,
                    "it stays stopped until it has a copy of its data, or `pgquorum reinit` gives them up: ", progress);
    } else if (pg->salvage_pending[0] != 0) {
        FINDING_ADD(j, commits_missing_no_copy, v->name, v->name, pg->salvage_pending, progress);
    }
    if (provenance->promoted ||
        (provenance->promoted_ms != 0 && v->now_ms < provenance->promoted_ms + repair_shown_us / 1000))
        FINDING_ADD(j, promoted_outside, v->name, v->name);
    if (hand_start_is_marked(&v->hand_start) && !provenance->rewritten) {
        FINDING_ADD(j, start_unverified, v->name, v->name, v->name)->grace_ms =
            v->hand_start.unverified ? 0 : GRACE_REBOOT_MS;
    }
    if (pg->discarded_ms != 0 && v->now_ms < pg->discarded_ms + repair_shown_us / 1000)
        FINDING_ADD(j, commits_discarded, v->name, pg->discarded_unconfirmed ? TEXT_UNCONFIRMED : "", v->name,
                    pg->discarded);
}

static bool has_restored_since(const struct state_procedures *all, uint64_t us)
{
    return ANY_OF(all->list, all->nr, p, strcmp(p->kind, PROCEDURE_RESTORE) == 0 && p->changed_us > us);
}

/* A recovery that the owner has finished leaves a new timeline. The cluster serves that data once it leads there. */
void judge_own_hand_restore(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct pg_hand_restore *restore = &v->pg->hand_restore;
    bool unused = v->cluster.initialized && !v->lock.ours && v->local.led_timeline < restore->timeline;

    if (restore->target[0] == '\0' || v->wall_us > restore->found_us + repair_shown_us ||
        has_restored_since(&in->state->procedures, restore->found_us))
        return;
    if (restore->passed) {
        FINDING_ADD(j, restored_outside, v->name, v->name,
                    "it has replayed all later commits again, so that restore has had no effect", restore->target);
    } else if (!restore->unfinished && unused) {
        FINDING_ADD(j, restored_outside, v->name, v->name, "the cluster does not serve the restored data",
                    restore->target)
            ->grace_ms = GRACE_MOMENT_MS;
    }
}
