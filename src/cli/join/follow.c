/* The last step of `join TOKEN` polls the new node's REST API and prints its progress: admission, the base backup,
 * streaming and the vote. It then reports how many failures the cluster tolerates, and what it still lacks. */
#include "joiner.h"
#include "pgquorum/api/findings.h"
#include "progress.h"

#include "cli/client/connection.h"
#include "cli/control/certificate_files.h"
#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/clock.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/raft/votes.h"

#include <stdio.h>
#include <string.h>

enum { INFORMED_MS = 10000, INFORMED_POLL_MS = 100 };

struct standing {
    const struct api_member *own; /* this node's row of /cluster, or NULL */
    unsigned voters, voters_up;
    unsigned voting_members;        /* fewer than the voters while a removed member still has its vote */
    unsigned candidates;            /* members that are ready and want a vote, including the voters */
    unsigned standbys, synchronous; /* that stream; those of them that are in the synchronous set */
    bool votes, standby_cluster, in_standby_site, has_standby_site;
};

const char *join_refusal(const json_t *raft, enum text_code *ret_code)
{
    const char *waiting = member_text(raft, "waiting"), *words = "";
    enum text_code first = CODE_NONE;

    *ret_code = CODE_NONE;
    if (member_flag(raft, "admission_refused"))
        return waiting;
    EACH_ITEM(json_object_get(raft, "peers"), peer) {
        enum text_code code = text_code_of(IN_REFUSAL, member_text(peer, "refused_code"));

        if (member_flag(peer, "connected"))
            return "";
        if (waiting[0] != '\0' && code != CODE_SECRET_REFUSED)
            return ""; /* not there yet, or new like this one */
        if (words[0] == '\0') {
            words = member_text(peer, "refused");
            first = code;
        }
    }
    *ret_code = first;
    return words;
}

static bool is_ready(const struct api_member *member)
{
    bool without_upstream = member_is_leader(member) || member->role == API_WITNESS;

    return member->state == API_STREAMING || (without_upstream && member->state == API_RUNNING);
}

static bool is_synchronous(const struct api_member *member)
{
    return member->role == API_QUORUM_STANDBY || member->role == API_SYNC_STANDBY;
}

static struct standing read_standing(const struct setup *setup, const struct api_cluster *cluster, const json_t *state)
{
    struct standing standing = {.voters = (unsigned)cluster->voters_nr,
                                .votes = names_contain(cluster->voters, cluster->voters_nr, setup->name)};

    EACH_OF(cluster->members, cluster->members_nr, member) {
        const char *name = member->name;
        char key[sizeof("members/") + NAME_LEN];
        const json_t *record;
        bool remote = member_in_standby_site(cluster, member);

        snprintf(key, sizeof(key), "members/%s", name);
        record = json_object_get(state, key);
        if (strcmp(name, setup->name) == 0) {
            standing.own = member;
            standing.in_standby_site = remote;
        }
        standing.has_standby_site |= remote;
        standing.voting_members += names_contain(cluster->voters, cluster->voters_nr, name);
        standing.voters_up +=
            names_contain(cluster->voters, cluster->voters_nr, name) && member->state != API_UNREACHABLE;
        standing.candidates +=
            is_ready(member) && !member_is(record, "raft_role", "nonvoter") && !member->vote_withheld;
        if (member_is_leader(member)) {
            standing.standby_cluster = member->role == API_STANDBY_LEADER;
        } else if (member->state == API_STREAMING && !remote) {
            standing.standbys += !member_is_read_replica(member);
            standing.synchronous += is_synchronous(member);
        }
    }
    return standing;
}

/* Whether the changes to the voters that this node's arrival causes are complete. */
static bool is_settled(const struct setup *setup, const struct standing *standing, const struct api_cluster *cluster)
{
    if (same_text(cluster->replacing.new, setup->name))
        return false;
    if (cli_flag(setup->cli, "replace") && standing->voting_members < standing->voters)
        return false;
    if (standing->voters < 3 && standing->candidates >= 3)
        return false;
    return standing->votes || standing->voters == 1 || standing->voters >= PROMOTED_VOTERS_MAX ||
           !setup->cli->config->raft.voter || standing->own->vote_withheld;
}

/* In synchronous mode, a standby outside the set would not be promoted. */
static bool awaits_synchronous_set(const struct setup *setup, const struct standing *standing, const json_t *state)
{
    const json_t *config = json_object_get(state, "config");
    enum sync_mode mode = dynconf_sync_mode(config);

    if (setup->witness || setup->cli->config->tags.nosync || setup->cli->config->tags.nofailover ||
        standing->standby_cluster || standing->in_standby_site || dynconf_flag(config, "pause"))
        return false;
    if (!mode_is_named(config) && !member_flag(json_object_get(state, "cluster"), "safe_defaults"))
        return false;
    if (mode == SYNC_QUORUM)
        return !is_synchronous(standing->own);
    return mode == SYNC_ON && standing->synchronous == 0;
}

static void report(struct setup *setup, const struct standing *standing, const struct api_cluster *cluster)
{
    unsigned majority = standing->voters / 2 + 1;
    unsigned tolerated = standing->voters_up > majority ? standing->voters_up - majority : 0;
    const char *scope = setup->cli->config->scope;

    if (tolerated > standing->standbys)
        tolerated = standing->standbys;
    json_object_update_new(setup->result,
                           json_pack("{s:s, s:s, s:b, s:i, s:i}", "scope", scope, "role",
                                     setup->witness ? "witness" : "database", "voter", standing->votes, "voters",
                                     (int)standing->voters, "failures_tolerated", (int)tolerated));
    setup_say(setup, "%s is a %s of the cluster %s, %s a vote.", setup->name,
              setup->witness ? "witness" : "streaming standby", scope, standing->votes ? "with" : "without");
    if (tolerated > 0) {
        setup_say(setup, "The cluster has %u voters and tolerates the loss of %u.", standing->voters, tolerated);
    } else if (standing->voters < 3) {
        setup_say(setup,
                  "The cluster cannot spare a host yet. Join %s, or a witness (`pgquorum token create "
                  "--witness`); then all three vote.%s",
                  standing->has_standby_site ? "hosts until the primary's site has three" : "a third host",
                  standing->standbys == 1 ? "\n" TEXT_TWO_HOSTS "." : "");
    } else {
        setup_say(setup,
                  "The cluster cannot spare a host now: %u of %u voters answer, and %u standbys stream. See "
                  "`pgquorum doctor`.",
                  standing->voters_up, standing->voters, standing->standbys);
    }
    sites_print(cluster->sites, cluster->sites_nr, setup->json ? setup->cli->io.err : setup->cli->io.out);
}

/* If it is not, `progress` says why. */
static bool is_admitted(const struct setup *setup, const struct api_cluster *cluster, const json_t *state,
                        char progress[CLI_TEXT_LEN])
{
    json_auto_t *raft = setup_get(setup, "/raft");
    enum text_code code;
    const char *waiting = member_text(raft, "waiting"), *refused = join_refusal(raft, &code);

    if (member_flag(raft, "admission_refused") || code == CODE_HELLO_REFUSED) {
        snprintf(progress, CLI_TEXT_LEN, "%s", refused);
        return false;
    }
    if (waiting[0] != 0 || !cluster->quorum.value || state == NULL) {
        snprintf(progress, CLI_TEXT_LEN, "contacting the members");
        return false;
    }
    return true;
}

static int check_admission(struct setup *setup, void *ctx, char progress[CLI_TEXT_LEN])
{
    document_auto struct api_cluster cluster = api_cluster_take(setup_get(setup, "/cluster"));
    json_auto_t *state = setup_get(setup, "/state");

    (void)ctx;
    return is_admitted(setup, &cluster, state, progress) ? 0 : SETUP_WAITING;
}

int join_await_admission(struct setup *setup)
{
    return setup_wait(setup, check_admission, NULL);
}

static int look(struct setup *setup, void *ctx, char progress[CLI_TEXT_LEN])
{
    document_auto struct api_cluster cluster = api_cluster_take(setup_get(setup, "/cluster"));
    json_auto_t *state = with_config_in_use(setup_get(setup, "/state")), *installed = NULL;
    struct standing standing = read_standing(setup, &cluster, state);
    int rv = SETUP_WAITING;

    if (!is_admitted(setup, &cluster, state, progress))
        return SETUP_WAITING;
    if (standing.own == NULL || !is_ready(standing.own))
        join_describe_task(ctx, standing.own, progress);
    else if (!is_settled(setup, &standing, &cluster))
        snprintf(progress, CLI_TEXT_LEN, "%s", cluster.membership);
    else if (awaits_synchronous_set(setup, &standing, state))
        snprintf(progress, CLI_TEXT_LEN, "streaming; waiting to enter the synchronous set");
    else
        rv = 0;
    if (rv != 0) {
        char segment[NAME_LEN];

        join_replayed_segment(setup->cli->config->postgresql.data_dir, segment);
        join_add_signs_of_work(ctx, standing.own, segment, monotonic_ms(), progress);
        return rv;
    }
    report(setup, &standing, &cluster);
    installed = certificates_installed(setup->cli, state);
    if (installed != NULL && installed_for(installed, setup->name, setup->address) == NULL)
        setup_warn(setup, CERTIFICATE_NEEDED, setup->name, setup->address);
    return rv;
}

int join_follow(struct setup *setup)
{
    return setup_wait(setup, look, &(struct join_progress){.timeout_s = setup->timeout_s});
}

static bool has_finding(const struct api_findings *report, const char *code)
{
    return ANY_OF(report->findings, report->findings_nr, finding, same_text(finding->code, code));
}

/* A new member has no findings about the cluster until it has read the Raft log. */
static struct api_findings informed_findings(const struct setup *setup)
{
    struct wait wait = wait_begin(setup->cli, NULL, INFORMED_MS, INFORMED_POLL_MS);
    struct api_findings report = {0};

    do {
        json_document_close(&report);
        report = api_findings_take(setup_get(setup, "/findings"));
    } while ((!report.present || has_finding(&report, "catching_up") || has_finding(&report, "no_majority")) &&
             wait_again(&wait));
    return report;
}

void join_say_next_steps(const struct setup *setup)
{
    cluster_auto c = {.api = api_cluster_take(setup_get(setup, "/cluster"))};
    document_auto struct api_findings report = informed_findings(setup);
    bool lacks_address = cluster_vips_nr(&c) == 0, lacks_backups = has_finding(&report, "no_backups");
    bool lacks_notifications = has_finding(&report, "no_notifications");

    if (lacks_address || lacks_backups || lacks_notifications)
        setup_say(setup, "\nBefore production, on a database host:");
    if (lacks_address) {
        setup_say(setup, "  One address for every driver. Take a free one of the hosts' subnet, or else use HAProxy:");
        setup_say(setup, "    sudo pgquorum vip set ADDRESS/PREFIX    # or: sudo pgquorum dsn -f haproxy");
    }
    if (lacks_backups) {
        setup_say(setup, "  Backups. There are none yet. This keeps them on %s; a bucket also survives its loss:",
                  setup->name);
        setup_say(setup, "    sudo pgquorum backup setup --repository member:%s", setup->name);
    }
    if (lacks_notifications) {
        setup_say(setup, "  Notifications. Nobody is told of a failure yet. This asks for a webhook's URL:");
        setup_say(setup, "    sudo pgquorum notify url                # for mail: pgquorum notify --help");
    }
}
