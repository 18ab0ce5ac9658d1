/* Remembers what a data directory has been through, so that a rewind never destroys commits that nobody else has.
 *
 * A rewind discards a member's WAL beyond the point where the primary's timeline forks from it. Normally that is safe,
 * because the election has made sure that the primary has every acknowledged commit. But an election knows only of
 * commits that waited for the synchronous set. It knows nothing of these:
 *
 * - those of a primary that had no synchronous standby, or that somebody else has started (`alone`);
 * - those of a standby that somebody promoted by hand (`promoted`);
 * - those that a takeover or a recovery has left behind (another `generation`);
 * - those of a primary whose Raft directory has been replaced since (another `node_id`).
 *
 * This file notices each such event, and records it in the data directory (provenance.h). The data is then "in doubt".
 * salvage.c compares data in doubt with the primary's, and copies it before the rewind if it has such a commit. A
 * needless doubt costs only a comparison or a copy, so every rule here errs on that side. */

#include "pgquorum/agent/policy/provenance.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/pause_end.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/state_transition.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { FIRST_GENERATION = 1 };

/* ---- the file ---- */

/* The member's name follows, to the end of the file. */
#define FORMAT                                                                                          \
    "generation %" PRIu64 "\nnode %" PRIu64 "\ntimeline %" PRIu32 "\nstandby %d\npromoted %d\nalone %d" \
    "\nrewritten %d\nstray %d\nopened %" PRIu64 " %" PRIu64 "\nmember "

void provenance_text(const struct provenance *p, const char *name, char ret[PROVENANCE_LEN])
{
    snprintf(ret, PROVENANCE_LEN, FORMAT "%s", p->generation, p->node_id, p->timeline, p->standby, p->promoted,
             p->alone, p->rewritten, p->stray, p->opened.proposer, p->opened.index, name);
}

/* Stands in for a file that a power cut has left empty or cut short; releases up to 0.6.0 did not sync it. We cannot
 * know what it said, so we set `alone`, which puts the data in doubt and is stored when the file is written again. We
 * assume that the Raft directory is unchanged, or a standby that only lags would be taken for a reverted primary. */
static void load_torn(struct provenance *p, const struct ha_view *v)
{
    p->generation = FIRST_GENERATION;
    p->node_id = v->node_id;
    p->alone = true;
    p->torn = true;
}

/* Reads the file's text, as the last inspection found it. Data without the file may be older than any takeover, so it
 * counts as of the first generation. The flags that mean doubt are only ever set here, never reset: the memory can be
 * newer than the file, whose last write may have failed. */
static void load(struct provenance *p, const struct ha_view *v)
{
    const char *text = v->pg->provenance;
    int standby = 0, promoted = 0, alone = 0, rewritten = 0, stray = 0, name_at = 0;
    uint32_t timeline = 0;
    struct log_mark opened = {0};

    memcpy(p->loaded, text, PROVENANCE_LEN);
    if (sscanf(text, FORMAT "%n", &p->generation, &p->node_id, &timeline, &standby, &promoted, &alone, &rewritten,
               &stray, &opened.proposer, &opened.index, &name_at) != 10)
        p->generation = FIRST_GENERATION;
    p->rewritten = rewritten != 0;
    if (text[0] != '\0' && (name_at == 0 || text[name_at] == '\0'))
        load_torn(p, v);
    if (strcmp(text + name_at, v->name) != 0) { /* an operator has copied another member's directory */
        p->timeline = 0;
        p->standby = false;
        p->stray = false;
        return;
    }
    p->timeline = timeline;
    if (p->opened.proposer == 0)
        p->opened = opened;
    p->standby = standby != 0;
    p->promoted = p->promoted || promoted != 0;
    p->alone = p->alone || alone != 0;
    p->stray = p->stray || stray != 0;
}

/* ---- what happens to the data ---- */

/* Whether this data runs, or last ran, as a primary. For a stopped server pg_control tells, because somebody may have
 * put standby.signal back. */
static bool has_left_recovery(const struct pg_facts *pg)
{
    if (pg_role_known(pg))
        return !pg->recovery;
    return pg->order == PG_ORDER_NONE && pg->control.valid &&
           (pg->control.state == PG_CONTROL_IN_PRODUCTION || pg->control.state == PG_CONTROL_SHUTDOWN);
}

/* Forgets the WAL that this data wrote as a primary, after a rewind or a new copy has replaced it. */
static void forget_own_wal(struct provenance *p)
{
    p->timeline = 0;
    p->standby = false;
    p->rewritten = false;
    p->stray = false;
}

/* Whether somebody has restored a backup into this directory and promoted it. Such a restore removes our file, so the
 * only sign is a timeline that is newer than any that the cluster or this record knows. The cluster's own promotions
 * and restores look like that for a moment too, until Raft has recorded them, and so are excluded. */
static bool was_restored_by_hand(const struct provenance *p, const struct ha_view *v)
{
    uint32_t timeline = ha_view_timeline(v);
    bool is_unknown = timeline > v->cluster.timeline && timeline > v->local.led_timeline && timeline > p->timeline;
    /* In a pause, a running primary takes a free lock. If it cannot, it is stopped, and is judged then. */
    bool may_lead = v->pg->run != PG_RUN_NONE && (v->lock.ours || pause_admits_hand_start(v));
    bool is_clusters =
        may_lead || strcmp(v->transition.heir, v->name) == 0 || transition_sets_aside(&v->transition, v->name);

    return v->raft.ready && v->cluster.timeline != 0 && v->pg->system_id == v->cluster.system_id && is_unknown &&
           !is_clusters;
}

/* Notices a promotion outside pgquorum (S112): data that was a standby has left recovery, and the agent did not ask for
 * that. Also keeps `standby` up to date.
 *
 * Such a promotion is harmless while synchronous_standby_names is SYNC_BLOCK, since no commit is then acknowledged.
 * `blocked_pid` names the one process in which we have seen that setting in force. Whoever restarts the server may have
 * changed it, so any other process puts the data in doubt. */
static void observe_promotion(struct provenance *p, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    if ((p->standby || was_restored_by_hand(p, v)) && has_left_recovery(pg)) {
        p->blocked_pid = p->promoted ? 0 : pg->pid;
        p->timeline = ha_view_timeline(v);
        p->standby = false;
        p->promoted = true;
        p->stray = true;
    }
    if (pg->run != PG_RUN_NONE && (pg->pid != p->blocked_pid || !pg->commits_blocked))
        p->blocked_pid = 0;
    if (!v->raft.ready)
        return;
    if (ha_view_may_open(v) || transition_sets_aside(&v->transition, v->name))
        p->standby = false;
    else if (pg_role_known(pg) && pg->standby_signal && !ha_view_writable(v))
        p->standby = true;
}

/* Whether the settings promise two copies, but can let commits go on when no standby is left. */
static bool may_commit_alone(const struct ha_view *v)
{
    return v->dynconf->sync_mode != SYNC_OFF && !v->dynconf->sync_strict;
}

/* Whether this primary may now be acknowledging commits that no standby has (S113). The synchronous set in Raft tells
 * that early enough: it loses its last standby before PostgreSQL stops waiting, and gains one only when that standby
 * has all earlier commits. So what was acknowledged alone stays so until then, even if commits wait again. */
static bool commits_alone(const struct ha_view *v, bool was_alone)
{
    bool has_standby = ANY_OF(v->peers, v->peers_nr, peer, peer->in_sync);
    bool waits_for_nobody = v->pg->query_ms != 0 && v->pg->sync_names[0] == '\0' && !v->pg->sync_names_loading;

    if (v->dynconf->sync_mode != SYNC_OFF && !has_standby && (was_alone || !v->sync.needs_standby))
        return true;
    return may_commit_alone(v) && waits_for_nobody;
}

/* Whether somebody else has started this data on a timeline that it wrote itself (S113). Such a server may have run as
 * a primary, whatever it is now. No agent knows what its commits waited for, and its crash recovery has shown clients
 * those that no standby had confirmed. */
static bool ran_unwatched(const struct provenance *p, const struct ha_view *v)
{
    return v->dynconf->sync_mode != SYNC_OFF && hand_start_is_due(v) && provenance_written_timeline(p, v) != 0;
}

/* Whether a comparison has found commits of a run in which no standby confirmed anything (S113). This notices
 * `postgres --single`, which leaves no record of its start. provenance_clear() resets `opened`, so a repeated
 * comparison does not ask for a second copy. */
static bool ran_unreplicated(const struct provenance *p, const struct ha_view *v, const struct pg_result *comparison)
{
    return v->dynconf->sync_mode != SYNC_OFF && comparison->unreplicated_run && p->opened.proposer != 0;
}

bool decide_replaced(const struct ha_view *v)
{
    return v->raft.superseded || v->raft.dispute.gives_way;
}

/* Resets everything that provenance_doubt() tests. */
static void end_doubts(struct provenance *p, const struct ha_view *v)
{
    p->generation = v->raft.generation;
    p->node_id = v->node_id;
    p->promoted = false;
    p->alone = false;
    p->torn = false;
    p->recall_ended = true;
}

/* This member holds the leader lock and accepts writes, so its data is the cluster's, whatever happened before. */
static void observe_primary(struct provenance *p, const struct ha_view *v)
{
    bool alone = commits_alone(v, p->alone);

    end_doubts(p, v);
    if (p->opened.proposer == 0 || v->local.opening_unknown)
        p->opened = v->local.log_end;
    p->rewritten = false;
    p->stray = false;
    p->timeline = v->pg->timeline;
    p->alone = alone;
}

/* Updates the record from one view. */
static void observe(struct provenance *p, const struct ha_view *v)
{
    if (p->generation == 0 || strcmp(p->loaded, v->pg->provenance) != 0)
        load(p, v);
    /* The owner has copied the primary over this directory, as with rsync. That brings the primary's pg_control, which
     * an inspection can see before the backup_label is there. */
    if (v->pg->data == PG_DATA_USED && v->pg->new_copy) {
        forget_own_wal(p);
        p->promoted = false;
    }
    if (v->pg->data == PG_DATA_USED)
        observe_promotion(p, v);
    if (decide_replaced(v)) {
        p->generation = GENERATION_SUPERSEDED;
        return;
    }
    if (!v->raft.ready)
        return;

    if (ha_view_holds(v) && pg_is_open(v->pg)) {
        observe_primary(p, v);
    } else if (v->asked.reinit || v->config.witness) {
        provenance_clear(p, v);
    } else if (v->pg->data == PG_DATA_EMPTY) {
        p->recall_ended = true; /* data that is mounted later has its own generation */
    } else if (transition_discards(&v->transition, ha_view_timeline(v))) {
        p->alone = false; /* the operator's restore has given these commits up */
    } else if (ran_unwatched(p, v)) {
        p->alone = true;
    }
}

/* Whether a comparison proves that this data is not stray after all: the primary's history includes its timeline, and
 * Raft shows that this member has led that timeline. The proof has to be used at once, because it is lost when the data
 * follows the primary onto a later timeline. */
static bool follows_from_led_timeline(const struct ha_view *v, const struct pg_result *comparison)
{
    return comparison->finding == PG_FOUND_SAME && comparison->own_timeline != 0 &&
           comparison->own_timeline == v->local.led_timeline;
}

void provenance_advance(struct provenance *p, const struct ha_view *v, const struct ha_event *e)
{
    if (event_is(e, EVENT_BEGUN, PG_ORDER_PROMOTE) || event_is(e, EVENT_BEGUN, PG_ORDER_START_PRIMARY)) {
        p->opened = v->local.log_end; /* the operation waits until the file has all this (S210) */
        p->alone = p->alone || (may_commit_alone(v) && v->sync.names_empty);
    }

    if (e->kind == EVENT_VIEW) {
        observe(p, v);
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_PROMOTE) && e->order->timeline != 0) {
        p->timeline = e->order->timeline;
    } else if (event_is(e, EVENT_FAILED, PG_ORDER_PROMOTE) && !e->result->may_open) {
        p->timeline = 0; /* another member can now get that ID */
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_REWIND)) {
        p->standby = false; /* pg_rewind may begin with a crash recovery as a primary */
    } else if (e->kind == EVENT_SUCCEEDED && event_replaces_wal(e)) {
        provenance_clear(p, v);
        forget_own_wal(p);
    } else if (event_is(e, EVENT_SUCCEEDED, PG_ORDER_CHECK_DIVERGENCE)) {
        if (e->result->records == WAL_DIFFERS) { /* a server has written WAL that the cluster never chose */
            p->promoted = p->promoted || provenance_doubt(p, v) == NULL;
            p->blocked_pid = 0;
            p->stray = true;
        }
        if (p->promoted && (pg_found_diverged(e->result->finding) || e->result->records == WAL_DIFFERS))
            p->promoted_ms = e->now_ms;
        p->alone = p->alone || ran_unreplicated(p, v, e->result);
        p->rewritten = provenance_judge_fork(p, v, e->result) == FORK_REWRITTEN;
        if (!p->rewritten && follows_from_led_timeline(v, e->result))
            p->stray = false;
    }
}

void provenance_clear(struct provenance *p, const struct ha_view *v)
{
    end_doubts(p, v);
    p->opened = (struct log_mark){0};
}

const char *provenance_doubt(const struct provenance *p, const struct ha_view *v)
{
    if (p->promoted && p->blocked_pid == 0)
        return "it was promoted outside pgquorum";
    if (p->generation != v->raft.generation || (v->raft.recalled && !p->recall_ended))
        return "another member has taken over without them";
    if (p->alone && p->torn)
        return "a power cut has erased the record of whether it was the primary";
    if (p->alone)
        return "it was the primary, and had no synchronous standby";
    if (!p->promoted && p->node_id != v->node_id && provenance_written_timeline(p, v) != 0)
        return "it was a primary before its Raft directory was replaced";
    return NULL;
}

/* The record's timeline can be the newer one, since pg_control shows a promotion only from the next checkpoint on. */
uint32_t provenance_written_timeline(const struct provenance *p, const struct ha_view *v)
{
    return p->timeline >= ha_view_timeline(v) && v->dynconf->standby_cluster == NULL ? p->timeline : 0;
}

bool provenance_is_stray(const struct provenance *p, const struct ha_view *v)
{
    return p->rewritten || (p->stray && ha_view_timeline(v) != v->local.led_timeline);
}

/* ---- a comparison with the primary ---- */

/* Whether this member may have been a primary that the cluster never knew of. That happens when its host is reverted to
 * a snapshot and runs on its own; it can rejoin only with a new Raft directory.
 *
 * Usually the cluster's log then lacks the command that `opened` names. But a snapshot that includes the memory resumes
 * a running primary, and `opened` does not change. Such a primary can have acknowledged commits only if it had no
 * synchronous standby, or is one of two asynchronous hosts and has the only vote. */
static bool led_unseen(const struct provenance *p, const struct ha_view *v)
{
    bool wrote = provenance_written_timeline(p, v) != 0;
    bool asynchronous_pair = v->dynconf->sync_mode == SYNC_OFF && v->dynconf->vote_follows_primary && v->peers_nr == 1;

    if (p->node_id == v->node_id)
        return false;
    if (wrote && v->local.opening_unknown)
        return true;
    return p->alone || (wrote && asynchronous_pair && !v->raft.recalled);
}

enum fork_trust provenance_judge_fork(const struct provenance *p, const struct ha_view *v,
                                      const struct pg_result *comparison)
{
    enum { CHECKPOINT_BYTES = 256 }; /* after a clean shutdown, `lsn` is where the last record begins */

    if (p->rewritten || comparison->records == WAL_DIFFERS) /* the evidence is cleared once a copy has the commits */
        return FORK_REWRITTEN;
    /* The cluster never chose the WAL that this standby wrote. If its timeline has an ID of the primary's history, it
     * was started without standby.signal, or the cluster has used the same ID since. If Raft shows that this member
     * has led that timeline, the promotion was the agent's, and a crash has only undone the file's update. */
    if (p->stray && comparison->own_timeline_shared && comparison->own_timeline != v->local.led_timeline)
        return FORK_REWRITTEN;
    if (!led_unseen(p, v))
        return FORK_PROVEN;
    /* No standby gets further than the primary that wrote a timeline. */
    if (comparison->lsn + CHECKPOINT_BYTES < comparison->fork_lsn)
        return FORK_REWRITTEN;
    /* The cluster knows that this member has been the primary, but not of the last time that it became one. Unless
     * there was a takeover, the member was reverted to a snapshot. The cluster may have used the ID of its timeline, or
     * of an ancestor, for other WAL. */
    if (v->local.opening_unknown && v->local.led_timeline != 0 && !v->raft.recalled)
        return FORK_REWRITTEN;
    if (v->local.opening_unknown || comparison->own_timeline != v->local.led_timeline)
        return FORK_UNPROVEN;
    return pg_found_diverged(comparison->finding) ? FORK_PROVEN : FORK_UNPROVEN;
}

bool decide_in_doubt(const struct ha_view *v)
{
    return v->dynconf->standby_cluster == NULL && provenance_doubt(&v->salvage.provenance, v) != NULL;
}
