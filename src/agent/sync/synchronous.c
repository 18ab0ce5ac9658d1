#include "agent/agent_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/raft/sites.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

/* Synchronous replication: from facts and statuses to the policy's view (sync.h), and its steps carried
 * out. The record is a compare-and-set on its version: the applied one counts as ours (fenced) when it is
 * the version that this agent was told it had written in this epoch, and nothing of ours is under way. */

enum { HURRY_MS = 100, SETTLE_MS = 5000 };
enum { EXPECTED_MS = 15000 }; /* for the standby of a major upgrade to start */
enum { APART_MS = 1200 };     /* more than the time between two statuses */

static bool holds(const struct ha_view *v)
{
    return v->raft.ready && ha_view_holds(v) && v->lease.valid;
}

/* ---- the view ---- */

/* The position that a commit waits for. */
static uint64_t sender_lsn(const struct agent *a, const struct pg_sender *sender)
{
    const json_t *local = json_object_get(a->config->postgresql.settings, "parameters");
    const char *commit = json_string_value(json_object_get(local, "synchronous_commit"));

    if (commit == NULL)
        commit = json_string_value(
            json_object_get(json_object_get(a->dynconf.postgresql, "parameters"), "synchronous_commit"));
    if (commit != NULL && strcasecmp(commit, "remote_apply") == 0)
        return sender->replay_lsn;
    if (commit != NULL && strcasecmp(commit, "remote_write") == 0)
        return sender->write_lsn;
    return sender->flush_lsn;
}

static int state_rank(const char *sync_state)
{
    static const char *const states[] = {"potential", "quorum", "sync"};

    for (int i = 0; i < 3; i++) {
        if (strcmp(sync_state, states[i]) == 0)
            return i + 1;
    }
    return 0;
}

static const struct ha_peer *peer_of(const struct ha_view *v, const char *application_name)
{
    return FIRST_OF(v->peers, v->peers_nr, peer, strcasecmp(peer->name, application_name) == 0);
}

/* Log index at which this member (NULL: any member) last returned with an empty Raft directory; 0 never. */
static uint64_t readmission(const struct agent *a, const char *name)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    for (unsigned i = s->removed_nr; i > 0; i--) {
        if (s->removed[i - 1].replaced && (name == NULL || strcmp(s->removed[i - 1].name, name) == 0))
            return s->removed[i - 1].index;
    }
    return 0;
}

bool agent_sync_restorable(const struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    struct state_sync before = s->sync_before;

    return !sync_remove_admitted(s, before.version, &before);
}

/* A promotion would end a standby's delay, so a delayed one confirms commits only where the others are too few. */
static bool stands_in(const struct ha_peer *peer)
{
    return peer->nofailover || peer->replay_delayed;
}

static void view_peers(const struct agent *a, const struct ha_view *v, struct sync_view *s)
{
    EACH_OF(v->pg->senders, v->pg->senders_nr, sender) {
        const struct ha_peer *peer = peer_of(v, sender->application_name);
        struct sync_peer *p = s->peers;
        struct sync_peer next;
        struct arrival arrival;

        if (peer == NULL || strcmp(sender->state, "streaming") != 0)
            continue;
        arrival = arrival_of(&a->sync.arrivals, peer->id);
        next = (struct sync_peer){.usable = peer->sync_usable && !(arrival.suspect && v->sync.one_disk_accepted),
                                  .unconfirmed_ms = arrival.unconfirmed_ms,
                                  .suspect = arrival.suspect,
                                  .nofailover = stands_in(peer),
                                  .priority = peer->sync_priority,
                                  .state_rank = state_rank(sender->sync_state),
                                  .lsn = sender_lsn(a, sender),
                                  .flush_lsn = sender->flush_lsn};
        /* The walsender may still be that of the lost host, until wal_sender_timeout. A server that has admitted no
         * client yet has acknowledged nothing that a new copy of it could lack. */
        if (peer->lsn < next.flush_lsn && readmission(a, peer->name) != 0 && !v->pg->shut_out)
            next.flush_lsn = peer->lsn;
        next.waited = sender_is_awaited(sender);
        /* An idle primary may send nothing that would end the standby's doubt. */
        next.returning = peer->maybe_short && !peer->in_sync && !next.waited &&
                         (!peer->streaming || next.flush_lsn < v->pg->flush_lsn);
        memcpy(next.name, peer->name, sizeof(next.name));
        while (p < s->peers + s->peers_nr && strcmp(p->name, peer->name) != 0)
            p++;
        if (p == s->peers + s->peers_nr)
            s->peers_nr++;
        else if (p->flush_lsn >= next.flush_lsn)
            continue; /* the connection that it has left behind */
        *p = next;
    }
}

/* L20. Expected standbys count as if they streamed, so that no commit is acknowledged alone. They rank last, and have
 * confirmed nothing. A primary that commits alone already does not stop for them. */
static void view_expected(const struct agent *a, const struct ha_view *v, struct sync_view *s)
{
    /* A restarted agent has asked for no value yet, and the one that it has found may still lack its proof. */
    bool waits = a->sync.wanted_known ? s->wanted != NULL && s->wanted[0] != 0 : s->loaded[0] != 0 || s->loading;

    if (s->open && !waits)
        return;
    for (const struct ha_peer *peer = v->peers; peer < v->peers + v->peers_nr; peer++) {
        /* After a switchover it only stands in, until it starts as a standby. */
        bool is_former_primary = peer->fresh && !peer->data_standby && sender_in(v->pg, peer->name, "streaming") == NULL;
        struct sync_peer *p = s->peers;

        if (!expected_includes(&a->sync.expected, v, peer))
            continue;
        while (p < s->peers + s->peers_nr && strcmp(p->name, peer->name) != 0)
            p++;
        if (p == s->peers + s->peers_nr) {
            *p = (struct sync_peer){.nofailover = stands_in(peer),
                                    .priority = peer->sync_priority,
                                    .state_rank = peer->in_sync ? -1 : -2,
                                    .lsn = peer->lsn};
            memcpy(p->name, peer->name, sizeof(p->name));
            s->peers_nr++;
        }
        p->usable = true;
        if (!peer->sync_usable) { /* S69: it may stream although it has diverged */
            p->flush_lsn = 0;
            p->returning = !peer->in_sync || is_former_primary;
        }
    }
}

/* Known members count as unreported only in a new cluster: later, silence means that their agent or host is lost. */
static void view_confirming(struct agent *a, const struct ha_view *v, struct sync_view *s)
{
    EACH_OF(v->pg->senders, v->pg->senders_nr, sender) {
        const struct ha_peer *peer = peer_of(v, sender->application_name);

        if (strcmp(sender->state, "streaming") != 0 || !sender_is_awaited(sender))
            continue;
        s->confirming++;
        s->unreported += peer == NULL || (a->settings.founding && !(peer->fresh && peer->running));
    }
    if ((a->settings.founding && a->sync.settling_ms == 0) || s->unreported < a->sync.unreported)
        a->sync.settling_ms = v->now_ms + SETTLE_MS;
    a->sync.unreported = s->unreported;
    s->settling = v->now_ms < a->sync.settling_ms;
}

static bool could_succeed(const struct ha_view *v, const struct sync_peer *p)
{
    return !p->nofailover && !(v->cluster.site_mode == SITES_STANDBY && ha_view_peer(v, p->name)->away);
}

/* A running primary gets the default mode without losing its successors. If none of them streams, none could follow it
 * safely, and the record has to say so at once. */
static void view_default_mode(const struct agent *a, const struct ha_view *v, struct sync_view *s)
{
    if (!mode_is_named(a->dynconf.document) && !a->dynconf.sync_strict &&
        ANY_OF(s->peers, s->peers_nr, p, could_succeed(v, p)))
        s->unasked = true;
}

/* When the running primary's value was first seen in use. */
static void note_loaded(struct agent *a, const struct ha_view *v, bool open)
{
    struct agent_sync *sync = &a->sync;

    if (sync->readmission != readmission(a, NULL)) {
        sync->readmission = readmission(a, NULL);
        sync->readmission_ms = v->now_ms;
    }
    /* A member that was admitted again must also reach what was acknowledged under its name before. */
    if (!open || v->pg->query_ms <= sync->readmission_ms) {
        sync->loaded_pid = 0;
        sync->loaded_lsn = 0;
        return;
    }
    if (sync->loaded_pid == v->pg->pid && strcmp(sync->loaded, v->pg->sync_names) == 0)
        return;
    sync->loaded_pid = v->pg->pid;
    memcpy(sync->loaded, v->pg->sync_names, sizeof(sync->loaded));
    sync->loaded_lsn = v->pg->flush_lsn;
    trace_event(a->cfg.trace, "sync.effective", "\"names\":%u,\"lsn\":%" PRIu64, (unsigned)strlen(sync->loaded),
                sync->loaded_lsn);
}

/* S83. During a switchover to a site commits wait for two sites, in any mode, but never for a site that is lost. In a
 * primary that is about to open they also wait for a remote standby that is about to follow. */
static void view_sites(const struct agent *a, const struct ha_view *v, bool open, struct sync_view *s)
{
    bool promised = ha_view_two_sites(v), follows = false;

    s->site_mode = v->cluster.destination[0] != 0 ? SITES_SYNCHRONOUS : v->cluster.site_mode;
    if (v->cluster.destination[0] != 0 && s->mode == SYNC_OFF) {
        s->unasked = true;
        s->mode = SYNC_QUORUM;
    }
    for (const struct ha_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        if (!sites_differ(p->site, v->cluster.home))
            continue;
        memcpy(s->remote.names[s->remote.names_nr++], p->name, NAME_LEN);
        follows = follows || expected_may_follow(&a->sync.expected, v, p);
    }
    s->remote_required = promised && (v->dynconf->sync_strict || (follows && !open));
}

/* A lost link silences the remote standbys a moment apart. Strict mode keeps the set as it is then, since a set that is
 * half changed would prove nothing if this site were lost next. */
static void view_link(const struct ha_view *v, struct sync_view *s)
{
    uint64_t lost_ms = 0;

    for (const struct ha_peer *p = v->peers; s->remote_required && p < v->peers + v->peers_nr; p++) {
        if (p->away && p->in_sync && p->silent_ms <= v->now_ms && p->silent_ms > lost_ms)
            lost_ms = p->silent_ms;
    }
    for (struct sync_peer *p = s->peers; lost_ms != 0 && p < s->peers + s->peers_nr; p++) {
        const struct ha_peer *peer = ha_view_peer(v, p->name);

        p->usable = p->usable && (!peer->away || peer->silent_ms > lost_ms + APART_MS);
    }
}

/* A reload that no agent has seen counts as a lapse, because another value may have been in use before it. A backend
 * reloads after the postmaster, whose time a new connection shows. So only a later time is news.
 *
 * The guard's page has no time if an agent before 0.8.0 has left it. Outside a pause that agent cannot have been away
 * for longer than its lease, and a doubt would leave every upgrade without a successor. */
static void observe_reload(struct agent *a, const struct ha_view *v)
{
    struct agent_sync *sync = &a->sync;
    uint64_t reload_us = v->pg->reload_us, known_us = v->page.reload_us;
    bool unseen = known_us != 0 ? reload_us > known_us : v->page.unenforced != 0;

    if (reload_us == 0)
        return;
    sync->lapses += !sync->reload_seen && !v->pg->recovery && v->pg->adopted && unseen;
    sync->reload_seen = true;
    if (sync->lapses == sync->published_lapses && reload_us != known_us)
        a->cfg.guard.note_reload(a->cfg.guard.ctx, reload_us);
}

/* Commits that were acknowledged in a lapse may be on no standby. So a record that was proposed before its end proves
 * nothing about them, even if the right value is back by now. */
static void view_lapse(struct agent *a, const struct ha_view *v, struct sync_view *s)
{
    struct agent_sync *sync = &a->sync;
    bool current = s->open && !v->pg->query_failing && v->pg->query_ms > sync->wanted_ms;

    s->lapsed = current && sync_lapsed(s, &dcs_state(a->cfg.dcs)->sync);
    sync->lapses += s->lapsed;
    if (sync->lapses == sync->published_lapses || strcmp(sync->trusted.primary, v->name) != 0)
        return;
    memset(sync->trusted.standbys, 0, sizeof(sync->trusted.standbys));
    sync->trusted.standbys_nr = 0;
    sync->trusted.quorum = 0;
    s->fenced = false;
}

/* The way back needs a write of pg_hba.conf, so a disk that is nearly full rules this out. So does a start or
 * promotion that has failed, perhaps for this very reason. In pause no standby would take over. */
static bool can_shut_out(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    bool recovers = pg->run == PG_RUN_NONE && !(pg->control.valid && pg->control.state == PG_CONTROL_SHUTDOWN);
    bool is_promoted = pg_role_known(pg) && pg->recovery && !pg->query_failing; /* which first ends its sessions */
    bool has_failed = v->last.start_failed_ms != 0 || v->last.promote_failed_ms != 0;

    return (recovers || is_promoted) && pg->can_shut_out && !pg->disk_low && !has_failed && !v->dynconf->pause;
}

/* S180 for a former primary that is about to be promoted. Its WAL can have commits that no standby has confirmed. It
 * replays all of that WAL before it accepts a connection, and the standbys stream it from there. */
static bool standbys_have_its_wal(const struct ha_view *v)
{
    struct final_position end = {
        .timeline = v->pg->timeline, .lsn = MAX(v->pg->received_lsn, v->pg->replayed_lsn), .needs_replay = true};
    unsigned lacking = 0;

    end.lsn = MAX(end.lsn, v->lock.grant_lsn);
    EACH_OF(v->peers, v->peers_nr, p)
        lacking += p->in_sync && (!p->fresh || !p->running || last_wal_share(&end, p) == LACKS_COMMITS);
    return pg_role_known(v->pg) && v->pg->recovery && lacking <= v->sync.quorum;
}

/* Whether the promotion waits for that, where the clients cannot be shut out. The record then keeps its standbys, which
 * can take over if this host dies. It does not wait for one that is too far behind, or that withholds itself until it is
 * compared with a primary. */
static bool awaits_standbys(struct agent *a, const struct ha_view *v, const struct sync_view *s)
{
    struct agent_sync *sync = &a->sync;
    unsigned late = 0;

    if (!s->reopen || s->can_shut_out || v->pg->run != PG_RUN_UP || s->mode == SYNC_OFF || s->record->standbys_nr == 0)
        return false;
    if (sync->sharing_epoch != v->lock.epoch) {
        sync->sharing_epoch = v->lock.epoch;
        sync->sharing_ms = v->now_ms + EXPECTED_QUIET_MS;
    }
    EACH_OF(v->peers, v->peers_nr, p)
        late += p->in_sync && (!p->sync_usable || wal_catch_up_ms(p, v->lock.grant_lsn) > EXPECTED_QUIET_MS);
    return late <= v->sync.quorum && v->now_ms < sync->sharing_ms;
}

/* A member that `remove` has let go, or a lost one whose replacement needs its address. Strict mode keeps either. */
static void view_leaving(const struct agent *a, const struct ha_view *v, struct sync_view *s)
{
    const struct ha_peer *replaced = ha_view_peer(v, dcs_state(a->cfg.dcs)->replace.old_name);

    if (v->dynconf->sync_strict)
        return;
    if (v->now_ms < a->sync.let_go_ms)
        memcpy(s->leaving, a->sync.let_go, sizeof(s->leaving));
    else if (replaced != NULL && !replaced->fresh)
        memcpy(s->leaving, replaced->name, sizeof(s->leaving));
}

static void view_init(struct agent *a, const struct ha_view *v, bool open, struct sync_view *s)
{
    struct agent_sync *sync = &a->sync;
    const struct state *state = dcs_state(a->cfg.dcs);
    /* An admission may have been committed between our proposal and its commit. */
    uint64_t known_index = sync->published_epoch == v->lock.epoch ? sync->published_from : state->sync.version;
    bool outdated;

    sync->trusted = state->sync;
    outdated = sync_remove_admitted(state, known_index, &sync->trusted);
    *s = (struct sync_view){.name = v->name,
                            .mode = a->dynconf.sync_mode,
                            .needs_standby = v->sync.needs_standby,
                            .count = a->dynconf.sync_node_count,
                            .max_lag = a->dynconf.maximum_lag_on_syncnode,
                            .record = &sync->trusted,
                            .out = a->pending[PROPOSAL_SYNC].out || state->index < sync->published,
                            /* Without SQL the promotion itself proves that the value is loaded. */
                            .standby = v->pg->run == PG_RUN_UP && v->pg->recovery && !v->pg->query_failing,
                            .open = open,
                            .loaded = v->pg->sync_names,
                            .loading = v->pg->sync_names_loading,
                            .wanted = sync->wanted_known && !sync->wanted_user ? sync->wanted : NULL,
                            .wanted_user = sync->wanted_known && sync->wanted_user,
                            .loaded_lsn = sync->loaded_lsn,
                            .sender_timeout_ms = v->pg->sender_timeout_ms,
                            .flush_lsn = v->pg->flush_lsn};
    s->fenced = !s->out && !sync->unsettled && sync->published != 0 && sync->published == state->sync.version &&
                sync->published_epoch == v->lock.epoch && !outdated;
    s->reopen = !open && strcmp(state->sync.primary, v->name) == 0 && sync->reopen_epoch == v->lock.epoch &&
                !standbys_have_its_wal(v);
    s->can_shut_out = can_shut_out(v);
    view_lapse(a, v, s);
    view_sites(a, v, open, s);
    if (open) {
        view_peers(a, v, s);
        view_expected(a, v, s);
        view_link(v, s);
        view_confirming(a, v, s);
        view_default_mode(a, v, s);
        view_leaving(a, v, s);
        return;
    }
    view_expected(a, v, s);
    s->omits_primary = ANY_OF(v->peers, v->peers_nr, p, ha_peer_is_outsider(v, p));
    s->no_standby = true;
    for (unsigned i = 0; i < v->peers_nr; i++)
        s->no_standby = s->no_standby && !expected_may_follow(&sync->expected, v, &v->peers[i]);
}

/* A listed standby is gone by its own word, but PostgreSQL has not noticed yet; or the other way round. */
static bool in_change(const struct sync_view *s, const struct ha_view *v)
{
    for (unsigned i = 0; i < s->peers_nr; i++) {
        const struct ha_peer *peer = ha_view_peer(v, s->peers[i].name);

        if (peer != NULL && peer->in_sync && peer->fresh && !peer->streaming)
            return true;
        if (s->mode != SYNC_OFF && !sync_lists(s->record, s->peers[i].name) && s->peers[i].waited)
            return true; /* about to be confirmed */
    }
    return false;
}

/* Why a `reinit` that has not touched the data yet is given up; NULL if it is not. */
static const char *reinit_cancellation(const struct agent *a, const struct ha_view *v)
{
    bool primary_lost = v->lock.phase != LOCK_HELD || !v->raft.quorum;
    bool has_waited = a->sync.asked_ms != 0 || v->repair.progress_ms != 0;

    if (!v->asked.reinit || !has_waited || v->pg->data != PG_DATA_USED)
        return NULL;
    if (v->sync.member && primary_lost) /* the election may need this standby's data */
        return "the primary may change and this standby is synchronous";
    return repair_takes_last_standby(v) ? "no other standby confirms commits" : NULL;
}

static void gather_asked(struct agent *a, struct ha_view *v)
{
    const struct state_sync *record = &dcs_state(a->cfg.dcs)->sync;
    const char *cancellation = reinit_cancellation(a, v);
    bool ends;

    a->sync.reinit_cancellation = cancellation;
    if (cancellation != NULL) {
        log_warning(a->cfg.log, "reinitialize: canceled, because %s", cancellation);
        v->asked.reinit = v->asked.from_leader = false;
    }
    ends = (v->asked.stop || v->asked.restart || (v->asked.reinit && !repair_awaits_turn(v))) && !v->lock.ours;
    if (!ends)
        a->sync.asked_ms = 0;
    else if (a->sync.asked_ms == 0)
        a->sync.asked_ms = v->now_ms;
    /* Worth waiting for: somebody is there to release this node. */
    if (ends && a->dynconf.sync_mode != SYNC_OFF && sync_lists(record, v->name) && v->lock.phase == LOCK_HELD &&
        strcmp(record->primary, v->lock.holder) == 0 && v->raft.quorum && !a->config->tags.nosync)
        v->sync.asked_ms = a->sync.asked_ms;
}

/* S51. The commit has superseded all our proposals, and its standby has all WAL. So its record counts as ours, and the
 * start is no reopening, which would empty it. */
void agent_sync_upgraded(struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    struct agent_sync *sync = &a->sync;

    if (!agent_holds(a) || !state_holder_upgraded(s) || s->sync.version != s->transition.upgrade.committed)
        return;
    sync->published = sync->published_from = s->sync.version;
    sync->published_epoch = sync->proposed_epoch = s->lock.epoch;
    sync->reopen_epoch = 0;
    sync->unsettled = false;
    sync->expected_ms = agent_now(a) + EXPECTED_MS;
}

/* S51. The upgraded standby starts at the same time as the primary. Commits wait for it rather than go without. */
static bool expects_standby(struct agent *a, const struct ha_view *v, const struct sync_view *s)
{
    const struct ha_peer *peer = ha_view_peer(v, s->record->standbys[0]);

    if (peer == NULL)
        return false;
    /* view_expected() lists it before it streams, without a position. */
    if (peer->sync_usable && ANY_OF(s->peers, s->peers_nr, p, strcmp(p->name, peer->name) == 0 && p->flush_lsn != 0))
        a->sync.expected_ms = 0;
    return v->now_ms < a->sync.expected_ms && peer->fresh;
}

/* Clients stay out only while their commits would wait anyway. When commits stop waiting for the standbys, the record is
 * emptied as usual. A primary that needs a standby keeps its record, and so has to give it up here, or nobody could
 * even read. */
static void decide_admission(struct agent_sync *sync, const struct ha_view *v, const struct sync_view *s)
{
    bool overdue = v->now_ms >= sync->shut_out_ms + EXPECTED_DEADLINE_MS;

    assert(sync->shut_out_ms != 0);
    sync->admits = sync_may_admit(s);
    sync->hurry = true;
    if (!sync->admits && (overdue || sync->step.blocked || v->dynconf->pause || candidate_query_broken(v)))
        sync_give_up_successors(s, &sync->step);
}

void agent_observe_sync(struct agent *a, struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    const struct state_sync *record = &dcs_state(a->cfg.dcs)->sync;
    bool up = pg_role_known(pg);
    bool open = up && !pg->recovery;
    /* SQL has shown the primary's setting and its standbys, and has had its chance to prove the setting (L28). */
    bool known = open && pg->flush_lsn != 0 && !pg->sync_names_just_found;
    struct sync_view s;

    v->sync.active = record->active;
    v->sync.quorum = record->quorum;
    v->sync.primary_is_outsider = record->primary_is_outsider;
    v->sync.names_empty = a->sync.wanted_known && !a->sync.wanted_user && a->sync.wanted[0] == '\0';
    v->sync.member = sync_trusts_node(dcs_state(a->cfg.dcs), v->name, dcs_identity(a->cfg.dcs)->id);
    v->sync.primary = v->sync.member && strcmp(record->primary, v->name) == 0;
    gather_asked(a, v);
    observe_reload(a, v);
    arrivals_advance(&a->sync.arrivals, v);
    expected_advance(&a->sync.expected, v, record, &a->sync.arrivals);
    /* An old answer may show a value that has been cleared since, and standbys that have fallen behind. */
    note_loaded(a, v, known && !pg->query_failing && pg->query_ms >= a->sync.wanted_ms);
    a->sync.step.action = SYNC_KEEP;
    a->sync.step.blocked = a->sync.step.inherited = false;
    a->sync.hurry = false;
    a->sync.admits = false;
    if (!open || !pg->shut_out || v->awaits_indexes)
        a->sync.shut_out_ms = 0;
    else if (a->sync.shut_out_ms == 0)
        a->sync.shut_out_ms = v->now_ms;
    if (!holds(v) || pg->data != PG_DATA_USED || v->lock.deposed)
        return;
    /* It was the primary already when it got the lock, or has been one since: what it has written then
     * and nobody acknowledged is in its WAL. */
    if (open || (strcmp(record->primary, v->name) == 0 && a->sync.proposed_epoch != v->lock.epoch))
        a->sync.reopen_epoch = v->lock.epoch;
    view_init(a, v, open, &s);
    v->sync.open = open;
    v->sync.changing = s.out;
    if (open) {
        if (known && !expects_standby(a, v, &s))
            sync_decide(&s, &a->sync.step);
        a->sync.hurry = in_change(&s, v) || expected_awaits_connection(&a->sync.expected, v);
        if (a->sync.shut_out_ms != 0)
            decide_admission(&a->sync, v, &s);
        v->sync.ready = true;
    } else if (awaits_standbys(a, v, &s)) {
        snprintf(v->sync.waiting, sizeof(v->sync.waiting), "waiting for the synchronous standbys to get all WAL");
        agent_wake_at(a, a->sync.sharing_ms);
    } else if (pg->run == PG_RUN_NONE || up) {
        sync_prepare(&s, &a->sync.step);
        v->sync.ready = a->sync.step.ready;
        v->sync.shuts_out = a->sync.step.shuts_out;
        memcpy(v->sync.waiting, a->sync.step.reason, sizeof(v->sync.waiting));
    }
}

static bool is_stalled(const struct agent *a, const struct ha_peer *peer)
{
    return peer != NULL && arrival_of(&a->sync.arrivals, peer->id).unconfirmed_ms >= STALLED_AFTER_MS;
}

/* How many standbys confirm commits now. */
static unsigned count_confirming(const struct agent *a)
{
    const struct ha_view *v = &a->view;
    unsigned confirming = 0;

    EACH_OF(v->pg->senders, v->pg->senders_nr, sender) {
        confirming += sender_is_awaited(sender) && strcmp(sender->state, "streaming") == 0 &&
                      !is_stalled(a, peer_of(v, sender->application_name));
    }
    return confirming;
}

bool agent_standby_confirms(const struct agent *a)
{
    return count_confirming(a) > 0;
}

void agent_sync_status(const struct agent *a, struct member_status *s)
{
    const struct ha_view *v = &a->view;
    json_auto_t *stalled = NULL;
    unsigned confirming = 0;
    struct sync_rule rule;

    for (const struct ha_peer *peer = v->peers; peer < v->peers + v->peers_nr; peer++) {
        if (is_stalled(a, peer) && (stalled != NULL || (stalled = json_object()) != NULL))
            json_object_set_new(stalled, peer->name, json_true());
    }
    text_replace(&s->stalled, stalled != NULL ? json_dumps(stalled, JSON_COMPACT) : NULL);
    s->commits_await[0] = 0;
    if (stalled == NULL || !pg_is_open(v->pg))
        return;
    for (const struct pg_sender *sender = v->pg->senders; sender < v->pg->senders + v->pg->senders_nr; sender++)
        confirming += sender_is_awaited(sender) && !is_stalled(a, peer_of(v, sender->application_name));
    sync_rule_parse(v->pg->sync_names, &rule);
    for (unsigned i = 0; confirming < rule.n && i < rule.names_nr; i++) {
        if (is_stalled(a, peer_of(v, rule.names[i])))
            text_append_item(s->commits_await, sizeof(s->commits_await), ", ", rule.names[i]);
    }
}

/* ---- steps ---- */

static void want(struct agent *a, const char *names)
{
    struct agent_sync *sync = &a->sync;

    if (sync->wanted_known && sync->wanted_user == (names == NULL) &&
        (names == NULL || strcmp(sync->wanted, names) == 0))
        return;
    sync->wanted_known = true;
    sync->wanted_ms = a->view.now_ms;
    sync->wanted_user = names == NULL;
    snprintf(sync->wanted, sizeof(sync->wanted), "%s", names != NULL ? names : "");
    a->cfg.postgres.want_sync_names(a->cfg.postgres.ctx, names);
}

static void trace_published(struct trace *trace, const struct state_sync *record)
{
    char set[MEMBERS_MAX * (NAME_LEN + 3) + 1] = "";
    size_t len = 0;

    for (unsigned i = 0; i < record->standbys_nr; i++)
        len += (size_t)snprintf(set + len, sizeof(set) - len, "%s\"%s\"", i > 0 ? "," : "", record->standbys[i]);
    trace_event(trace, "sync.publish", "\"set\":[%s],\"quorum\":%" PRIu32, set, record->quorum);
}

static void proposed(struct agent *a, int err, uint64_t index)
{
    struct agent_sync *sync = &a->sync;

    if (err == 0) { /* the state machine takes none of the earlier ones any more */
        sync->published = index;
        sync->published_epoch = sync->proposed_epoch;
        sync->published_from = sync->proposed_from;
        sync->published_lapses = sync->proposed_lapses;
        sync->unsettled = false;
        trace_published(a->cfg.trace, &dcs_state(a->cfg.dcs)->sync);
    } else if (err != ERR_REJECTED && err != ERR_TIMEOUT) {
        sync->unsettled = true;
    }
}

static enum command_type command_for(const struct agent *a, const struct ha_view *v)
{
    const struct state_sync *old = &dcs_state(a->cfg.dcs)->sync;
    bool lists_only_others = !v->sync.member && (old->primary[0] != 0 || old->standbys_nr > 0);
    char why_not[REASON_LEN];

    return lists_only_others && dcs_supports(a->cfg.dcs, COMMAND_SYNC_OUTSIDER, why_not) ? COMMAND_SYNC_OUTSIDER
                                                                                         : COMMAND_SYNC;
}

static void propose(struct agent *a, const struct ha_view *v)
{
    const struct state_sync *next = &a->sync.step.record;
    struct command c = {.type = command_for(a, v)};

    c.sync.epoch = v->lock.epoch;
    c.sync.expected_version = dcs_state(a->cfg.dcs)->sync.version;
    c.sync.active = next->active;
    memcpy(c.sync.primary, next->primary, sizeof(c.sync.primary));
    memcpy(c.sync.standbys, next->standbys, sizeof(c.sync.standbys));
    c.sync.standbys_nr = next->standbys_nr;
    c.sync.quorum = next->quorum;
    if (!agent_propose_then(a, PROPOSAL_SYNC, &c, proposed))
        return;
    a->sync.proposed_epoch = v->lock.epoch;
    a->sync.proposed_lapses = a->sync.lapses;
    a->sync.proposed_from = dcs_state(a->cfg.dcs)->index;
    log_info(a->cfg.log, "%s", a->sync.step.reason);
}

static void pass_set(struct agent *a, const struct ha_view *v)
{
    if (v->sync.changing || !yield_sync_record(v, &a->sync.step.record))
        return;
    snprintf(a->sync.step.reason, sizeof(a->sync.step.reason), "PostgreSQL has not opened: passing the synchronous set on");
    propose(a, v);
}

static void say_blocked(struct agent *a)
{
    bool begins = a->sync.step.blocked && !a->sync.blocked;

    if (begins && a->dynconf.sync_strict)
        log_warning(a->cfg.log, "No active replication connections from Patroni members and "
                                "synchronous_mode_strict is requested. Commits will be delayed.");
    else if (begins)
        log_warning(a->cfg.log, "no standby streams: commits wait for one; see `pgquorum explain`");
    a->sync.blocked = a->sync.step.blocked;
}

static void want_members(struct agent *a, const struct ha_view *v)
{
    const char *names[MEMBERS_MAX];

    for (unsigned i = 0; i < v->peers_nr; i++)
        names[i] = v->peers[i].name;
    a->cfg.postgres.want_members(a->cfg.postgres.ctx, names, v->peers_nr);
}

/* S110, S111. A stopped primary keeps its value, since an operator may start it by hand in pause. What a commit really
 * waits for is set before PostgreSQL opens. */
static void want_without_lock(struct agent *a, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    if (ha_view_writable(v) || pg->data == PG_DATA_UNKNOWN || pg->order == PG_ORDER_LOOK)
        return;
    if (a->dynconf.sync_mode == SYNC_OFF)
        want(a, NULL);
    else if (a->dynconf.standby_cluster != NULL)
        want(a, "");
    else if (pg->standby_signal || pg->order == PG_ORDER_START_STANDBY)
        want(a, SYNC_BLOCK);
}

/* S210. Commits stop waiting for the last standby only when the data directory's record says so on disk. */
static bool awaits_provenance(const struct agent *a, const struct ha_view *v)
{
    const struct sync_step *step = &a->sync.step;
    bool releases_commits = v->sync.open && !step->user && step->names[0] == '\0';

    return releases_commits && a->cfg.postgres.file_pending(a->cfg.postgres.ctx, PG_FILE_PROVENANCE);
}

void agent_run_sync(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    const struct sync_step *step = &a->sync.step;
    /* Nothing is acknowledged in a standby cluster. What was agreed on before would keep others from leading it. */
    bool obsolete = a->dynconf.standby_cluster != NULL && v->pg->run == PG_RUN_UP && v->pg->recovery;

    want_members(a, v);
    if (plan->also & HA_PASS_SET) {
        pass_set(a, v);
        return;
    }
    if (!v->raft.ready || v->asked.stop)
        return;
    if (!ha_view_may_open(v)) {
        want_without_lock(a, v);
        return;
    }
    if ((plan->also & (HA_RELEASE | HA_DROP)) || (!v->sync.open && !(plan->also & HA_PREPARE) && !obsolete))
        return; /* who gives the lock away leaves the record to those who may take it */
    say_blocked(a);
    if (a->sync.admits)
        a->cfg.postgres.admit_clients(a->cfg.postgres.ctx);
    switch (step->action) {
    case SYNC_PUBLISH:
        propose(a, v);
        break;
    case SYNC_SET:
        assert(holds(v));
        if (awaits_provenance(a, v))
            break;
        if (!step->user)
            log_info(a->cfg.log, "%s", step->reason);
        want(a, step->user ? NULL : step->names);
        a->dirty = true;
        break;
    case SYNC_KEEP:
        if (!step->inherited)
            break;
        if (v->pg->sync_names_loading) { /* the files keep the value that was found */
            if (log_changed(&a->sync.said, v->now_ms, 0, "loading"))
                log_info(a->cfg.log, "keeping synchronous_standby_names as found; waiting for the checkpointer");
            break;
        }
        a->cfg.postgres.want_sync_names(a->cfg.postgres.ctx, v->pg->sync_names); /* also through a restart */
        if (step->reason[0] != 0 && log_changed(&a->sync.said, v->now_ms, 0, step->reason))
            log_info(a->cfg.log, "%s", step->reason);
        break;
    }
    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (v->peers[i].in_sync && v->peers[i].sync_usable)
            agent_wake_at(a, v->peers[i].silent_ms);
    }
    agent_wake_at(a, expected_due_ms(&a->sync.expected, v->now_ms));
    if (a->sync.hurry) {
        if (v->now_ms >= a->refresh_ms + HURRY_MS) {
            a->refresh_ms = v->now_ms;
            a->cfg.postgres.refresh(a->cfg.postgres.ctx);
        }
        agent_wake_at(a, v->now_ms + HURRY_MS);
    }
}

void agent_let_go(struct agent *a, const char *name, uint64_t for_ms)
{
    snprintf(a->sync.let_go, sizeof(a->sync.let_go), "%s", name);
    a->sync.let_go_ms = agent_now(a) + for_ms;
    agent_touch(a);
}
