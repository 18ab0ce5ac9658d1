#include "cli/client/request.h"
#include "cli/client/local.h"
#include "raft_files.h"

#include "pgquorum/raft/recovery.h"
#include "pgquorum/base/uv_ports.h"

#include <inttypes.h>
#include <string.h>

/* raft inspect: what the Raft directory of this node says, also while the agent runs, and also when it is
 * damaged. The configuration's text is left out: it may hold secrets. */

static const char *role_name(enum engine_role role)
{
    return role == ENGINE_VOTER ? "voter" : role == ENGINE_STANDBY ? "no vote" : "spare";
}

static void say_membership(const struct cli *cli, const struct engine_configuration *c, const struct state *s)
{
    cli_say(cli, "membership, since entry %" PRIu64 ":", c->index);
    for (unsigned i = 0; i < c->n; i++) {
        const struct state_member *m = s != NULL ? state_find_member_id(s, c->servers[i].id) : NULL;

        cli_say(cli, "  %-20" PRIu64 " %-8s %s %s", c->servers[i].id, role_name(c->servers[i].role),
                c->servers[i].address, m != NULL ? m->name : "");
    }
}

static void say_identity(const struct cli *cli, const struct storage_look *look)
{
    const struct identity *id = &look->identity;

    if (!look->has_identity) {
        cli_say(cli, "no identity: the directory is new, or was emptied");
        return;
    }
    cli_say(cli, "identity: node %s of cluster %s, %s, id %" PRIu64 ", incarnation %" PRIu64 ", %u recoveries%s", id->name,
            id->scope, id->self_addr, id->id, id->incarnation, recovery_count(id->generation),
            id->joined ? "" : ", not a member yet");
}

/* What a command is about, in few words. */
static void command_words(const struct command *c, char *ret, size_t len)
{
    switch (c->type) {
    case COMMAND_CONFIG:
    case COMMAND_CONFIG_FRACTIONAL:
        snprintf(ret, len, "by %s, %zu bytes", c->config.author, c->config.json != NULL ? strlen(c->config.json) : 0);
        break;
    case COMMAND_GRANT:
    case COMMAND_GRANT_PRIMARY:
        snprintf(ret, len, "epoch %" PRIu64 " to %s", c->grant.epoch, c->grant.name);
        break;
    case COMMAND_SEAL:
        snprintf(ret, len, "epoch %" PRIu64, c->seal.epoch);
        break;
    case COMMAND_FREE:
        snprintf(ret, len, "epoch %" PRIu64, c->free.epoch);
        break;
    case COMMAND_RELEASE:
    case COMMAND_RELEASE_UNUSED:
        snprintf(ret, len, "epoch %" PRIu64 "%s%s", c->release.epoch, c->release.successor[0] != 0 ? ", successor " : "",
                 c->release.successor);
        break;
    case COMMAND_TTL:
    case COMMAND_TTL_LOWER:
        snprintf(ret, len, "epoch %" PRIu64 ", %" PRIu32 " ms", c->ttl.epoch, c->ttl.ttl_ms);
        break;
    case COMMAND_UNENFORCED:
    case COMMAND_ENFORCED:
    case COMMAND_ABANDONED:
        snprintf(ret, len, "%s, epoch %" PRIu64, c->mark.name, c->mark.epoch);
        break;
    case COMMAND_STATUS:
        snprintf(ret, len, "%u slots", c->status.slots_nr);
        break;
    case COMMAND_SYNC:
    case COMMAND_SYNC_OUTSIDER:
        snprintf(ret, len, "primary %s, %u standbys", c->sync.active ? c->sync.primary : "none", c->sync.standbys_nr);
        break;
    case COMMAND_MEMBER:
        snprintf(ret, len, "%s, id %" PRIu64, c->member.name, c->member.node_id);
        break;
    case COMMAND_MEMBER_REMOVE:
        snprintf(ret, len, "%s", c->member_remove.name);
        break;
    case COMMAND_ADMIT:
        snprintf(ret, len, "%s at %s", c->admit.name, c->admit.raft_addr);
        break;
    case COMMAND_ROLE:
        snprintf(ret, len, "%s: %s", c->role.name, member_role_name(c->role.role));
        break;
    case COMMAND_TURN:
        snprintf(ret, len, "%s, %" PRIu64, c->turn.name, c->turn.turn >> 32);
        break;
    case COMMAND_REQUEST:
        snprintf(ret, len, "%s to %s by %s", c->request.kind == REQUEST_SWITCHOVER ? "switchover" : "failover",
                 c->request.candidate[0] != 0 ? c->request.candidate : "any", c->request.author);
        break;
    case COMMAND_HISTORY:
        snprintf(ret, len, "timeline %" PRIu32 " ended", c->history.timeline);
        break;
    case COMMAND_ORIGIN:
        snprintf(ret, len, "timeline %" PRIu32 ", parent %" PRIu32, c->origin.id, c->origin.parent);
        break;
    case COMMAND_TOKEN:
    case COMMAND_TOKEN_REVOKE:
        snprintf(ret, len, "%016" PRIx64, c->token.id);
        break;
    case COMMAND_TOKEN_USE:
        snprintf(ret, len, "%016" PRIx64 " by %s", c->token_use.id, c->token_use.name);
        break;
    case COMMAND_TIMELINE:
        snprintf(ret, len, "%" PRIu32, c->timeline.timeline);
        break;
    default: /* its name says it all */
        break;
    }
}

static void say_entry(void *cli, const struct storage_entry *e, const struct state_result *result)
{
    static const char *const types[] = {[ENTRY_BARRIER] = "barrier", [ENTRY_CHANGE] = "membership"};
    char words[ADDR_LEN + 2 * NAME_LEN] = "";
    struct command c;
    int rv;

    if (e->type != ENTRY_COMMAND) {
        cli_say(cli, "  %-8" PRIu64 " %-5" PRIu64 " %s", e->index, e->term, types[e->type]);
        return;
    }
    rv = command_decode(e->bytes, e->len, &c);
    if (rv != 0) {
        cli_say(cli, "  %-8" PRIu64 " %-5" PRIu64 " command that cannot be read: %s", e->index, e->term, err_text(rv));
        return;
    }
    command_words(&c, words, sizeof(words));
    cli_say(cli, "  %-8" PRIu64 " %-5" PRIu64 " %s%s%s%s%s", e->index, e->term, command_type_name(c.type),
            words[0] != 0 ? " " : "", words, result != NULL && result->err != 0 ? ": rejected, " : "",
            result != NULL && result->err != 0 ? result->reason : "");
    command_close(&c);
}

static void say_log(struct cli *cli, const struct storage_look *look)
{
    const struct storage_loaded *l = &look->loaded;
    char errmsg[ERRMSG_LEN] = "";
    struct replay replay;
    int rv;

    cli_say(cli, "term %" PRIu64 ", vote for %" PRIu64, l->term, l->voted_for);
    if (l->has_snapshot)
        cli_say(cli, "snapshot: entry %" PRIu64 " of term %" PRIu64 ", %zu bytes", l->snapshot.index, l->snapshot.term,
                l->snapshot.data_len);
    if (l->torn_bytes > 0)
        cli_say(cli, "an unfinished last write of %" PRIu64 " bytes: normal after a power loss, cut off at the next start",
                l->torn_bytes);
    cli_say(cli, "entries (index, term):");
    for (size_t i = 0; i < l->entries_nr && l->entries[i].index <= l->snapshot.index; i++)
        say_entry(cli, &l->entries[i], NULL);
    rv = replay_run(l, say_entry, cli, &replay, errmsg);
    if (rv == 0) {
        say_membership(cli, &replay.configuration, &replay.state);
        if (replay.state.lock.epoch != 0)
            cli_say(cli, "lock: %s, epoch %" PRIu64 ", %s", lock_phase_name(replay.state.lock.phase),
                    replay.state.lock.epoch, replay.state.lock.holder);
    } else {
        cli_say(cli, "DAMAGED: %s", errmsg[0] != 0 ? errmsg : err_text(rv));
    }
    replay_close(&replay);
}

/* -d: what a running node thinks of itself. */
static int inspect_node(struct cli *cli)
{
    cluster_auto c = {0};
    json_auto_t *raft = NULL;
    int rv = cluster_find(cli, NULL, &c);

    if (rv != 0)
        return rv;
    raft = request_get(cli, &c, "/raft", JSON_OBJECT, "the Raft status");
    if (raft == NULL)
        return 1;
    json_dumpf(raft, cli->io.out, JSON_INDENT(2));
    fputc('\n', cli->io.out);
    return 0;
}

int raft_inspect(struct cli *cli)
{
    struct storage_look look;
    struct port_fs fs;
    int rv;

    if (cli->nodes != NULL)
        return inspect_node(cli);
    rv = local_raft_open(cli, false, &fs);
    if (rv != 0)
        return rv;
    storage_look(&fs, &look);
    cli_say(cli, "%s", cli->config->raft.data_dir);
    say_identity(cli, &look);
    say_log(cli, &look);
    if (look.damage[0] != 0) {
        rv = cli_error(cli, "DAMAGED: %s. (If pgquorum is running here, check again: it may have been writing.) To "
                            "repair it: stop pgquorum, run '%s %s', start it",
                       look.damage, cli->program, raft_is_only_member(cli) ? "recover" : "raft reseed");
    }
    storage_look_close(&look);
    ports_fs_close(&fs);
    return rv;
}
