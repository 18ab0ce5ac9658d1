#include "recover.h"
#include "raft_files.h"

#include "pgdata/wal/wal_end.h"
#include "cli/container/container.h"
#include "os/fs.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/state_config.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/uv_ports.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* recover: a majority of the voters is gone for good, this survivor goes on alone and the others join it
 * (docs/runbooks/recovery.md). Nothing is written before every other member was asked, and the operator has named
 * those who are lost: nobody can tell from here a machine that is off from one that cannot be reached. */

/* A backup is older than what it is to replace: its epochs and those of the clients that saw newer ones must not
 * meet again. */
enum { EPOCHS_PASSED = 1000000 };

/* ---- what the operator sees ---- */

static void say_position(const struct cli *cli, const char *before, uint32_t timeline, uint64_t lsn,
                         const char *after)
{
    cli_say(cli, "%stimeline %" PRIu32 ", WAL up to %" PRIX32 "/%" PRIX32 "%s", before, timeline,
            (uint32_t)(lsn >> 32), (uint32_t)lsn, after);
}

static void say_other(const struct cli *cli, const struct other *other)
{
    const struct takeover_candidate *c = &other->candidate;

    fprintf(cli->io.out, "  %s%s: ", other->name, other->voter ? "" : " (no vote)");
    if (other->emptied) {
        cli_say(cli, "EMPTY: it answers, but has no data and no Raft log. If a disk is not mounted there, mount it instead");
    } else if (!other->answers) {
        cli_say(cli, "MISSING");
    } else if (c->peer.lsn == 0) {
        cli_say(cli, "answers; no PostgreSQL data that it can read");
    } else {
        say_position(cli, "answers; ", c->peer.timeline, c->peer.lsn, other->exact ? "" : " at least");
        if (c->obstacle[0] != '\0')
            cli_say(cli, "    It may not become the primary: %s", c->obstacle);
        else if (c->promoted_outside)
            cli_say(cli, "    It was promoted outside pgquorum, so it may lack commits of a lower timeline");
        else if (c->peer.unfit != 0)
            cli_say(cli, "    It has a fault: run '%s doctor' there", cli->program);
    }
}

void recover_say_others(const struct recover *r)
{
    EACH_OF(r->others, r->others_nr, other)
        say_other(r->cli, other);
    fputc('\n', r->cli->io.out);
}

void recover_say_slots(const struct recover *r)
{
    const struct state *state = &r->replay->state;
    buf_auto names = {.max = (size_t)SLOTS_MAX * 2 * NAME_LEN};

    EACH_OF(state->slots, state->slots_nr, slot) {
        if (!state_slot_lost(slot))
            buf_printf(&names, "%s%s%s", names.len > 0 ? ", " : "", slot->name,
                       state_slot_is_logical(slot) ? " (logical: a new primary drops it)" : "");
    }
    if (names.len > 0)
        cli_say(r->cli, "These replication slots get a new generation: %s\n"
                        "Their consumers may have read commits that will be missing. Stop them now, and resynchronize "
                        "them afterwards.\n",
                buf_cstr(&names));
}

static void say_facts(const struct recover *r)
{
    const struct state *state = &r->replay->state;
    const struct cli *cli = r->cli;

    cli_say(cli, "Cluster %s, as %s %s it:", cli->config->scope, r->from.name, r->restoring ? "knew" : "knows");
    cli_say(cli, "  Raft log: term %" PRIu64 ", last entry %" PRIu64 " of term %" PRIu64 ", %u recoveries before",
            r->restoring ? r->replay->last_term : r->recovery.term, r->replay->last_index, r->replay->last_term,
            recovery_count(state->cluster.generation));
    if (state->lock.epoch != 0)
        cli_say(cli, "  the lock: %s in epoch %" PRIu64 " by %s%s", lock_phase_name(state->lock.phase),
                state->lock.epoch, state->lock.holder,
                state->lock.unenforced ? ", which was in pause: its PostgreSQL may still accept writes" : "");
    if (state->status.lsn != 0)
        say_position(cli, "  last recorded position of a primary: ", state->lock.timeline, state->status.lsn, "");
    if (state->transition.phase != TRANSITION_NONE)
        cli_say(cli, "  a restore or upgrade had not ended: if it went on without this node, this data is outdated");
    fputc('\n', cli->io.out);
    if (r->self.timeline != 0)
        say_position(cli, "  this node: ", r->position.timeline, r->position.lsn, r->exact ? "" : " at least");
    else
        cli_say(cli, "  this node: no PostgreSQL data that can be read");
    recover_say_others(r);
}

/* ---- reasons not to ---- */

/* By the survivor that knows most. */
static bool is_superseded(const struct recover *r, uint64_t system_id)
{
    const struct state_transition *t = &r->replay->state.transition;
    uint64_t id = t->upgrade.other_system_id;
    uint64_t index = transition_superseded_index(t);

    for (const struct other *other = r->others; other < r->others + r->others_nr; other++) {
        if (other->superseded_index > index) {
            index = other->superseded_index;
            id = other->superseded_id;
        }
    }
    return system_id != 0 && system_id == id;
}

static bool may_roll_back(const struct recover *r)
{
    const struct state_transition *t = &r->replay->state.transition;

    return (transition_on_new_version(t) || t->phase == TRANSITION_UNDONE) && strcmp(t->keeper, r->self.name) == 0;
}

/* Timelines and positions of two major versions cannot be compared. */
static bool is_ahead(const struct recover *r, const struct other *other)
{
    if (is_superseded(r, other->system_id) != is_superseded(r, r->system_id))
        return !is_superseded(r, other->system_id) && other->candidate.peer.lsn != 0;
    return ranking_compare_wal(&other->candidate.peer, &r->position) > 0;
}

int recover_check_others(const struct recover *r)
{
    const struct cli *cli = r->cli;
    unsigned there = r->votes;

    for (unsigned i = 0; i < r->others_nr; i++) {
        const struct other *other = &r->others[i];

        if (other->doubt[0] != '\0')
            return cli_error(cli, "%s may be there: %s. Let this command reach it (ctl.cacert, ctl.certfile), or stop "
                                  "pgquorum on it", other->name, other->doubt);
        if (other->quorum)
            return cli_error(cli, "%s answers and has a majority: there is nothing to recover. Start pgquorum here; "
                                  "if it is refused, run '%s raft reseed' first", other->name, cli->program);
        if (!r->restoring && other->blank)
            return cli_error(cli, "%s answers, but its Raft directory is new, so its vote does not count: stop "
                                  "pgquorum on it, and name it as lost", other->name);
        there += other->answers && other->voter;
    }
    if (!r->restoring && r->recovery.identity.superseded == 0 && there > r->voters_nr / 2)
        return cli_error(cli, "%u of %u voters answer%s: that is a majority. %s", there, r->voters_nr,
                         r->votes ? ", including this node" : "",
                         r->taking_over ? "Let them reach each other instead" : "Start pgquorum here instead");
    for (unsigned i = 0; i < r->others_nr; i++) {
        if (r->others[i].answers && !r->taking_over && is_ahead(r, &r->others[i]))
            return cli_error(cli, "%s has newer data than this node%s: run '%s recover' there. If its data is not to "
                                  "be used, stop pgquorum on it and name it as lost", r->others[i].name,
                             r->exact ? "" : " can read of its own", cli->program);
    }
    for (const struct other *other = r->others; other < r->others + r->others_nr; other++) {
        if (other->floor > r->replay->state.transition.floor && r->self.timeline != 0 &&
            r->self.timeline < other->floor) /* S45 */
            return cli_error(cli, "%s knows of a restore that has discarded this node's data. Recover on a node with "
                                  "the restored data. To go on with the discarded data, stop pgquorum on %s and name "
                                  "it as lost",
                             other->name, other->name);
    }
    if (is_superseded(r, r->system_id) && !may_roll_back(r)) /* S49 */
        return cli_error(cli, "a major upgrade or its rollback has left this node's data behind. Recover on a node "
                              "with the cluster's version of PostgreSQL");
    return 0;
}

static int check_self(const struct recover *r)
{
    const struct config *config = r->cli->config;

    if (r->restoring && !r->recovery.empty)
        return cli_error(r->cli, "%s is in use. If its contents are not needed: '%s raft reseed --force' first",
                         config->raft.data_dir, r->cli->program);
    if (!r->restoring && (!r->from.joined || r->replay->configuration.n == 0))
        return cli_error(r->cli, "%s holds no cluster state: there is nothing to recover from. With a backup of it: "
                                 "'%s raft restore FILE'. " RAFT_ALL_LOST, config->raft.data_dir, r->cli->program);
    if (strcmp(r->from.scope, config->scope) != 0 || (!r->restoring && strcmp(r->from.name, config->name) != 0))
        return cli_error(r->cli, "%s belongs to node %s of cluster %s",
                         r->restoring ? "the backup" : config->raft.data_dir, r->from.name, r->from.scope);
    if (config->tags.nofailover)
        return cli_error(r->cli, "this node may not become the primary: remove the tag nofailover or failover_priority "
                                 "from its configuration first");
    return 0;
}

/* ---- the operator's word ---- */

/* Those who are missing and were not named, "" none. */
static void missing_names(const struct recover *r, char *ret, size_t len)
{
    size_t at = 0;

    ret[0] = '\0';
    for (unsigned i = 0; i < r->others_nr && at < len; i++) {
        if (!r->others[i].answers && !r->others[i].lost)
            at += (size_t)snprintf(ret + at, len - at, "%s%s", at > 0 ? " " : "", r->others[i].name);
    }
}

static struct other *find_other(struct recover *r, const char *name)
{
    for (unsigned i = 0; i < r->others_nr; i++) {
        if (strcmp(r->others[i].name, name) == 0)
            return &r->others[i];
    }
    return NULL;
}

static int take_lost(struct recover *r)
{
    const struct cli_args *args = &r->cli->args;
    char names[MEMBERS_MAX * (NAME_LEN + 1)];

    for (unsigned i = 0; i < args->options_nr; i++) {
        struct other *other;

        if (strcmp(args->options[i].option->name, "lost") != 0)
            continue;
        other = find_other(r, args->options[i].value);
        if (other == NULL)
            return cli_error(r->cli, "there is no other member %s", args->options[i].value);
        if (other->answers)
            return cli_error(r->cli, "%s is not lost: its pgquorum answers at %s. Stop it there first", other->name,
                             other->base);
        for (; other < r->others + r->others_nr; other++) /* a former id of it may be there as well */
            other->lost = other->lost || strcmp(other->name, args->options[i].value) == 0;
    }
    missing_names(r, names, sizeof(names));
    if (names[0] != '\0')
        return cli_error(r->cli, "missing as well: %s. Bring them back, or name each with --lost", names);
    return 0;
}

static int ask_phrase(const struct cli *cli, const char *phrase)
{
    char question[MEMBERS_MAX * (NAME_LEN + 1) + 64], answer[sizeof(question)];
    int rv;

    snprintf(question, sizeof(question), "To go on, type: %s", phrase);
    rv = prompt_text(cli, question, "no", answer, sizeof(answer));
    if (rv == 0 && strcmp(answer, phrase) != 0)
        rv = cli_error(cli, "the confirmation does not match: nothing was changed");
    return rv;
}

static int ask_word(const struct recover *r)
{
    char names[MEMBERS_MAX * (NAME_LEN + 1)], phrase[sizeof(names) + 16];

    missing_names(r, names, sizeof(names));
    if (!r->taking_over && r->others_nr == 0)
        cli_say(r->cli, "%s continues alone with its own data. No other member is known.\n", r->self.name);
    else if (!r->taking_over)
        cli_say(r->cli,
                "%s continues alone with its own data. Data that only the others had is lost.\nMake sure that the missing "
                "members are powered off, or cut off from clients: a primary that still runs\nthere would accept writes "
                "until it learns of the recovery. All others are refused until\n'%s raft reseed' was run on each.\n" ONE_DISK_NOTICE "\n",
                r->self.name, r->cli->program);
    if (r->restoring)
        snprintf(phrase, sizeof(phrase), "restore %s", r->cli->config->scope);
    else if (r->others_nr == 0)
        snprintf(phrase, sizeof(phrase), "recover %s", r->cli->config->scope);
    else
        snprintf(phrase, sizeof(phrase), "%s lost", names);
    return ask_phrase(r->cli, phrase);
}

int recover_confirm(struct recover *r)
{
    if (r->restoring)
        return cli_flag(r->cli, "force") ? 0 : ask_word(r);
    return cli_text(r->cli, "lost") != NULL ? take_lost(r) : ask_word(r);
}

/* ---- from the Raft directory, or its backup ---- */

/* As the agent of a stopped server does, so that the positions can be compared. */
static void read_position(struct recover *r, const struct controldata *data)
{
    struct wal_position end = {0};
    char dir[PG_PATH_LEN];

    control_position(&data->control, &end.timeline, &end.lsn, &r->exact);
    r->self.timeline = end.timeline;
    path_join(dir, r->cli->config->postgresql.data_dir, "pg_wal");
    r->exact = wal_end_find(dir, data->control.wal_segment_size, data->wal_block_size, UINT64_MAX, &end) == WAL_END_FOUND;
    r->position.timeline = end.timeline;
    r->position.lsn = end.lsn;
}

static int look_at_self(struct recover *r)
{
    const struct config *config = r->cli->config;
    const struct state *state = &r->replay->state;
    struct controldata data;

    snprintf(r->self.name, sizeof(r->self.name), "%s", config->name);
    if (peers_canonical_address(config->raft.self_addr, r->self.raft_addr) != 0)
        return cli_error(r->cli, "raft.self_addr: \"%s\" is not host:port", config->raft.self_addr);
    r->self.node_id = r->recovery.identity.id;
    r->self.incarnation = r->recovery.identity.incarnation;
    if (r->restoring && getentropy(&r->self.incarnation, sizeof(r->self.incarnation)) != 0)
        return cli_error(r->cli, "no random numbers");
    r->self.epochs_passed = r->restoring ? EPOCHS_PASSED : 0;
    if (!local_control(r->cli, &data))
        return 0;
    read_position(r, &data);
    r->system_id = data.control.system_id;
    if (r->restoring && state->cluster.system_id != 0 && r->system_id != state->cluster.system_id &&
        !transition_supersedes(&state->transition, r->system_id))
        return cli_error(r->cli, "the backup is of another system identifier than this node's data, as from before a "
                                 "major upgrade; use a newer backup, or form a new cluster on this data");
    return 0;
}

static bool is_paused(const struct state *s)
{
    json_t *config = state_config_in_use(s);
    bool paused = dynconf_flag(config, "pause");

    json_decref(config);
    return paused;
}

static int recover_confirmed(struct recover *r)
{
    const struct cli *cli = r->cli;
    const struct state_transition *t = &r->replay->state.transition;
    bool paused = is_paused(&r->replay->state);
    char errmsg[ERRMSG_LEN] = "";
    uint32_t random;
    int err;

    if (getentropy(&random, sizeof(random)) != 0)
        return cli_error(cli, "no random numbers");
    if (r->restoring)
        err = recovery_restore(&r->recovery, &r->from, r->replay, &r->self, random, errmsg);
    else
        err = recovery_go_on(&r->recovery, &r->self, random, errmsg);
    if (err != 0)
        return cli_error(cli, "%s. %s", errmsg,
                         r->restoring ? "Run 'raft reseed --force', then this again" : "Run this again");
    cli_say(cli, "Done: the cluster %s consists of %s.", cli->config->scope, r->self.name);
    if (may_roll_back(r))
        cli_say(cli, "Next: start pgquorum here. This node keeps the other version: '%s upgrade %s' starts it.",
                cli->program, t->phase == TRANSITION_UNDONE ? "cancel" : "rollback");
    else if (transition_sets_aside(t, r->self.name))
        cli_say(cli, "Next: start pgquorum here. A restore uses this node: writes resume only after '%s restore %s'.",
                cli->program, t->phase == TRANSITION_TRIAL ? "undo" : "switch");
    else if (strcmp(t->heir, r->self.name) != 0 && transition_discards(t, r->self.timeline))
        cli_say(cli, "Next: start pgquorum here. A restore has discarded its data, so restore from a backup.");
    else if (r->self.timeline != 0)
        cli_say(cli, "Next: start pgquorum here. PostgreSQL accepts writes once the former primary's lease has expired.");
    else
        cli_say(cli, "Next: start pgquorum here, then a node that has the data: it becomes the primary.");
    if (paused)
        cli_say(cli, "The cluster is paused, so no member is promoted: then run '%s resume'.", cli->program);
    if (r->others_nr > 0)
        cli_say(cli, "On every other node that runs or returns: stop pgquorum, run '%s raft reseed', start it.",
                cli->program);
    return 0;
}

static int recover_opened(struct recover *r)
{
    int rv = check_self(r);

    if (rv == 0)
        rv = look_at_self(r);
    if (rv != 0)
        return rv;
    others_list(r);
    others_find(r);
    others_ask_positions(r);
    if (container_file(r->cli) != NULL) /* one member of a StatefulSet cannot be stopped */
        others_disregard_emptied(r);
    say_facts(r);
    if ((rv = recover_check_others(r)) != 0)
        return rv;
    recover_say_slots(r);
    rv = recover_confirm(r);
    return rv == 0 ? recover_confirmed(r) : rv;
}

/* ---- the only member, without a usable Raft directory ---- */

/* What can still be read of the log may be outdated, as by a later change of the secrets or the backups. So none of it
 * is used: the agent forms a new cluster, with the copy of the settings in the data directory. */
static int form_again(const struct cli *cli, const struct port_fs *fs)
{
    const struct config *config = cli->config;
    char phrase[NAME_LEN + 16];
    int rv, fd;

    if (config->raft.partner_addrs.n > 0)
        return cli_error(cli, "nothing was changed: this host is the cluster's only member, so remove "
                              "raft.partner_addrs from its configuration file, and run this again");
    fd = raft_files_lock(cli, fs);
    if (fd < 0)
        return 1;
    cli_say(cli, "%s is damaged or empty, and the data directory knows of no member but %s.\n"
                 "The cluster is formed again around this data, with its settings. No row is lost, but the history "
                 "of failovers\nand procedures is. Do not go on if another host has joined since this data was current.",
            config->raft.data_dir, config->name);
    snprintf(phrase, sizeof(phrase), "recover %s", config->scope);
    rv = ask_phrase(cli, phrase);
    if (rv == 0) /* first, so that an interrupted command leaves no empty directory that waits for others */
        rv = raft_files_permit(cli);
    if (rv == 0)
        rv = raft_files_move_aside(cli, fs);
    if (rv == 0)
        cli_say(cli, "Next: start pgquorum here, and check the disk.");
    fs->close(fs->ctx, fd);
    return rv;
}

/* ---- the verb ---- */

static int refuse_directory(const struct cli *cli, bool restoring, int err, const char *errmsg)
{
    if (err == ERR_LOCKED)
        return local_running(cli);
    if (err == ERR_CORRUPT && restoring)
        return cli_error(cli, "%s is damaged: run '%s raft reseed --force' first", cli->config->raft.data_dir,
                         cli->program);
    if (err == ERR_CORRUPT)
        return cli_error(cli, "%s is damaged, and the cluster has other members: run this on one whose Raft directory "
                              "is intact. " RAFT_ALL_LOST, cli->config->raft.data_dir);
    return cli_error(cli, "%s", errmsg[0] != 0 ? errmsg : err_text(err));
}

/* backup NULL: from what the directory holds. */
static int recover_run(struct cli *cli, struct replay *backup, const struct identity *from)
{
    struct recover *r = calloc(1, sizeof(*r));
    char errmsg[ERRMSG_LEN] = "";
    struct port_fs fs;
    int rv, err;

    if (r == NULL)
        return cli_error(cli, "out of memory");
    if ((rv = container_hold(cli)) != 0 || (rv = local_raft_open(cli, backup != NULL, &fs)) != 0)
        goto err_after_alloc;
    r->cli = cli;
    err = recovery_open(&fs, cli->config->raft.data_dir, &r->recovery, errmsg);
    if (backup == NULL && (err == ERR_CORRUPT || (err == 0 && !r->recovery.identity.joined)) &&
        raft_is_only_member(cli)) {
        if (err == 0)
            recovery_close(&r->recovery);
        rv = form_again(cli, &fs);
    } else if (err == 0) {
        r->restoring = backup != NULL;
        r->replay = backup != NULL ? backup : &r->recovery.replay;
        r->from = backup != NULL ? *from : r->recovery.identity;
        rv = recover_opened(r);
        recovery_close(&r->recovery);
    } else {
        rv = refuse_directory(cli, backup != NULL, err, errmsg);
    }
    ports_fs_close(&fs);
err_after_alloc:
    free(r);
    return rv;
}

int recover_verb(struct cli *cli)
{
    int rv = cli_open(cli);

    return rv != 0 ? rv : recover_run(cli, NULL, NULL);
}

int raft_restore(struct cli *cli, const char *path)
{
    char errmsg[ERRMSG_LEN] = "";
    struct identity from;
    struct replay backup;
    struct buf bytes;
    int rv = local_read(cli, path, &bytes);

    if (rv != 0)
        return rv;
    if (backup_decode(bytes.bytes, bytes.len, &from, &backup, errmsg) == 0)
        rv = recover_run(cli, &backup, &from);
    else
        rv = cli_error(cli, "%s: %s", path, errmsg);
    buf_close(&bytes);
    replay_close(&backup);
    return rv;
}
