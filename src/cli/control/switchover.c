#include "cli/client/move_losses.h"
#include "cli/client/old_release.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/api/explanation.h"
#include "restarted.h"

#include <string.h>

/* switchover and failover: the dialogue, then one request. */

enum { REJOIN_MS = 5000,
       REJOIN_POLL_MS = 100 };

#define COMMITS_WAIT "No other standby streams, so commits then wait until %s is back as a standby."
#define NOT_REJOINED "%s has not yet rejoined as a standby; `pgquorum list` shows its progress."

struct order {
    bool failover;
    const char *action; /* "switchover", "failover" */
    char leader[NAME_LEN], candidate[NAME_LEN];
    const char *site;        /* of the successor; NULL any */
    char unfenced[NAME_LEN]; /* holder whose PostgreSQL may stay writable, "" none */
    char scheduled[64];      /* ISO 8601, "" now */
};

static bool forced(const struct cli *cli)
{
    return cli_flag(cli, "force");
}

static int order_leader(const struct cli *cli, const struct cluster *c, struct order *o)
{
    const struct api_member *leader = cluster_leader(c);
    const char *given = cli_text(cli, "leader"), *name;
    bool standby;

    if (o->failover)
        return 0;
    if (leader == NULL)
        return cli_error(cli, "This cluster has no leader");
    if (given == NULL)
        given = cli_text(cli, "primary");
    name = member_name(leader);
    standby = member_in_role(leader, API_STANDBY_LEADER);
    snprintf(o->leader, sizeof(o->leader), "%s", given != NULL ? given : name);
    if (given == NULL && !forced(cli) && !cli_flag(cli, "site") &&
        prompt_text(cli, standby ? "Standby Leader" : "Primary", name, o->leader,
                    sizeof(o->leader)) != 0)
        return 1;
    if (strcmp(o->leader, name) != 0)
        return cli_error(cli, "Member %s is not the leader of cluster %s", o->leader, c->name);
    return 0;
}

static bool in_site(const struct order *o, const struct api_member *member)
{
    return o->site == NULL || same_text(member->site, o->site);
}

static bool site_exists(const struct cluster *c, const struct order *o)
{
    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (in_site(o, member))
            return true;
    }
    return false;
}

/* "['a', 'b']"; returns how many there are. */
static size_t candidates_text(const struct cluster *c, const struct order *o, char *ret, size_t len)
{
    size_t n = 0, at = 0;

    at += (size_t)snprintf(ret, len, "Candidate [");
    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (!member_may_lead(member) || !in_site(o, member) || at + NAME_LEN + 8 > len)
            continue;
        at += (size_t)snprintf(ret + at, len - at, "%s'%s'", n > 0 ? ", " : "",
                               member->name);
        n++;
    }
    snprintf(ret + at, len - at, "]");
    return n;
}

static int order_candidate(const struct cli *cli, const struct cluster *c, struct order *o)
{
    const struct api_member *leader = cluster_leader(c), *member;
    const char *given = cli_text(cli, "candidate");
    char question[MEMBERS_MAX * (NAME_LEN + 4)];

    if (o->site != NULL && !site_exists(c, o))
        return cli_error(cli, "Site %s does not exist in cluster %s", o->site, c->name);
    if (candidates_text(c, o, question, sizeof(question)) == 0)
        return cli_error(cli, "No candidates found to %s to", o->action);
    snprintf(o->candidate, sizeof(o->candidate), "%s", given != NULL ? given : "");
    if (given == NULL && !forced(cli) && (o->failover || o->site == NULL) &&
        prompt_text(cli, question, "", o->candidate, sizeof(o->candidate)) != 0)
        return 1;
    if (o->candidate[0] == '\0' && !o->failover && o->site != NULL &&
        !recorded_release_is_upgraded(c->state, member_name(leader)))
        return cli_error(cli, "The leader's agent is not upgraded yet, and would ignore --site; add --candidate");
    if (o->candidate[0] == '\0')
        return o->failover
                   ? cli_error(cli, "Failover could be performed only to a specific candidate")
                   : 0;
    if (leader != NULL && strcmp(o->candidate, member_name(leader)) == 0)
        return cli_error(cli, "Member %s is already the leader of cluster %s", o->candidate,
                         c->name);
    member = cluster_member(c, o->candidate);
    if (member == NULL || !member_may_lead(member))
        return cli_error(cli, "Member %s does not exist in cluster %s or is tagged as nofailover",
                         o->candidate, c->name);
    if (!in_site(o, member))
        return cli_error(cli, "Member %s is not in site %s", o->candidate, o->site);
    return 0;
}

/* Warns unless the cluster confirms that the candidate has every acknowledged commit. Returns whether it warned. */
static bool warn_of_data_loss(const struct cli *cli, const struct cluster *c, const struct order *o)
{
    document_auto struct api_explanation explained = api_explanation_take(cli_get_json(cli, c->base, "/explain"));
    const struct api_prospect *row = FIND_NAMED(explained.members, explained.members_nr, o->candidate);
    const struct api_member *candidate = cluster_member(c, o->candidate);
    int64_t lag = candidate != NULL ? candidate->lag.value : 0;
    bool risk = row == NULL || !row->has_all_commits.value;

    if (risk)
        cli_say_warning(cli, "%s may lack acknowledged commits, and a failover can lose them.", o->candidate);
    if (risk && lag > 0)
        cli_say(cli, "It is %lld bytes behind the leader's last known position.", (long long)lag);
    if (risk && row != NULL && row->obstacle[0] != '\0')
        cli_say(cli, "It would not be promoted automatically: %s.", row->obstacle);
    return risk;
}

/* Without a named candidate, such a member is chosen only if no other is eligible. */
static void warn_of_candidates(const struct cli *cli, const struct cluster *c, const struct order *o)
{
    EACH_OF(c->api.members, c->api.members_nr, member) {
        const char *name = member->name, *cause = member->cannot_serve;
        bool any = o->candidate[0] == '\0';

        if (cause[0] == '\0' && member->damaged_pages[0] != '\0')
            cause = "it has damaged pages";
        if (cause[0] != '\0' && (any ? member_may_lead(member) && in_site(o, member) : strcmp(name, o->candidate) == 0))
            cli_say_warning(cli, "%s cannot serve the data correctly: %s.%s", name, cause,
                            any ? " It takes over if no other standby can." : "");
    }
}

/* With asynchronous replication every failover has this risk, and the final confirmation is the question about it. */
static int order_data_loss(const struct cli *cli, const struct cluster *c, const struct order *o)
{
    bool asynchronous = member_in_role(cluster_member(c, o->candidate), API_REPLICA), sure;
    int rv;

    if (!o->failover || !warn_of_data_loss(cli, c, o) || forced(cli) || !json_is_object(json_object_get(c->state, "sync")))
        return 0;
    rv = prompt_confirm(cli, &sure, "Are you sure you want to failover to the %s node %s?",
                        asynchronous ? "asynchronous" : "possibly lagging", o->candidate);
    if (rv != 0)
        return rv;
    return sure ? 0 : cli_error(cli, "Aborting failover");
}

static void announce_wait(const struct cli *cli, const struct cluster *c)
{
    document_auto struct api_explanation explained = api_explanation_take(cli_get_json(cli, c->base, "/explain"));

    if (explained.replication.needs_standby && explained.replication.streaming == 1) {
        cli_say(cli, COMMITS_WAIT, member_name(cluster_leader(c)));
        result_warn(cli, COMMITS_WAIT, member_name(cluster_leader(c)));
    }
}

static int order_confirm(const struct cli *cli, const struct cluster *c, const struct order *o)
{
    const struct api_member *leader = cluster_leader(c);
    bool scheduled = o->scheduled[0] != '\0', sure;
    int rv;

    if (forced(cli))
        return 0;
    rv = prompt_confirm(cli, &sure, "Are you sure you want to %s%s%s cluster %s%s%s%s%s?",
                        scheduled ? "schedule " : "", o->action, scheduled ? " of" : "", c->name,
                        scheduled ? " at " : "", o->scheduled,
                        leader != NULL ? ", demoting current leader " : "",
                        leader != NULL ? member_name(leader) : "");
    if (rv != 0)
        return rv;
    return sure ? 0 : cli_error(cli, "Aborting %s%s", scheduled ? "scheduled " : "", o->action);
}

/* In pause a holder does not stop its PostgreSQL at the end of its lease: taking the lock away from one
 * that does not answer may leave two writable servers. So may, in failsafe mode, a successor that the holder
 * has not heard of. Its name, given by hand, is the confirmation. */
static int order_unfenced(const struct cli *cli, const struct cluster *c, struct order *o)
{
    const json_t *lock = json_object_get(c->state, "lock");
    const char *given = o->failover ? cli_text(cli, "unfenced") : NULL;
    const char *holder = json_string_value(json_object_get(lock, "holder"));

    if (given == NULL)
        return 0;
    if (holder == NULL || strcmp(given, holder) != 0)
        return cli_error(cli, "--unfenced must name the holder of the lock (%s), not %s",
                         holder != NULL ? holder : "nobody holds it", given);
    if (!json_is_true(json_object_get(lock, "unenforced")) && !json_is_object(json_object_get(c->state, "failsafe")))
        return cli_error(cli,
                         "--unfenced is not needed: %s stops its PostgreSQL by itself when its lease ends; "
                         "repeat without it",
                         holder);
    snprintf(o->unfenced, sizeof(o->unfenced), "%s", given);
    return 0;
}

static char *order_body(const struct order *o)
{
    json_auto_t *body = json_object();

    if (!o->failover)
        json_object_set_new(body, "leader", json_string(o->leader));
    json_add_text(body, "candidate", o->candidate);
    json_add_text(body, "site", o->site);
    json_add_text(body, "unfenced", o->unfenced);
    json_add_text(body, "scheduled_at", o->scheduled);
    return json_dumps(body, 0);
}

/* The server waits for the outcome this long at most, and a little more. */
static unsigned order_timeout_ms(const struct cluster *c)
{
    int64_t loop_wait = cluster_setting(c, "loop_wait");

    return (unsigned)(2 * (loop_wait > 10 && loop_wait < 3600 ? loop_wait : 10) + 10) * 1000;
}

static const char *title_case(const struct order *o)
{
    return o->failover ? "Failover" : "Switchover";
}

static int order_send(const struct cli *cli, const struct cluster *c, const struct order *o)
{
    const struct api_member *leader = cluster_leader(c);
    call_auto call = {0};
    text_auto *body = order_body(o);
    char stamp[64];
    int rv = 0;

    if (leader == NULL)
        leader = cluster_member(c, o->candidate);
    (void)cluster_call(cli, c, leader, "POST", o->failover ? "/failover" : "/switchover", body,
                       order_timeout_ms(c), &call);
    if (call.err != 0 && call.sent) {
        result_set_changed(cli, true);
        rv = cli_error(cli, "%s result unknown, details: %s; check the member list before repeating",
                       title_case(o), call.errmsg);
    } else if (call.err != 0) {
        rv = cli_error(cli, "%s was not requested: no node accepts the request: %s", title_case(o),
                       call.errmsg);
    } else if (call.status == 200 || call.status == 202) {
        result_set_changed(cli, true);
        json_add_text(cli->result, "scheduled_at", o->scheduled);
        cli_timestamp(cli, 5, stamp, sizeof(stamp));
        cli_say(cli, "%s %s", stamp, buf_cstr(&call.answer));
    } else {
        bool unknown = http_call_code(&call) == CODE_IN_PROGRESS || http_call_code(&call) == CODE_OUTCOME_UNKNOWN;

        result_set_changed(cli, unknown || (o->failover && call.status == 503)); /* that has moved the lock */
        rv = cli_say_failure(cli, "%s %s, details: %d, %s", title_case(o), unknown ? "result unknown" : "failed",
                             call.status, buf_cstr(&call.answer));
    }
    return rv;
}

/* The procedure first makes a standby of that site synchronous, and lets the votes follow. A plain request does
 * neither, but it can be scheduled, stay within the primary's site, and move the leader of a standby cluster. */
static bool needs_procedure(const struct cli *cli, const struct cluster *c, const struct order *o)
{
    const struct api_member *leader = cluster_leader(c);

    return !o->failover && o->site != NULL && cli_text(cli, "scheduled") == NULL && !in_site(o, leader) &&
           !member_in_role(leader, API_STANDBY_LEADER);
}

static int order_site(const struct cli *cli, const struct cluster *c, struct order *o)
{
    json_auto_t *arguments =
        json_pack("{s:s, s:s*}", "site", cli_text(cli, "site"), "candidate", cli_text(cli, "candidate"));
    int rv;

    if (arguments == NULL)
        return cli_usage_error(cli, "The names of sites and members are UTF-8.");
    move_losses_warn(cli, c);
    rv = order_confirm(cli, c, o);
    if (rv != 0)
        return rv;
    return procedure_run_with_log(cli, c, PROCEDURE_SITE_SWITCHOVER, arguments,
                                  "the switchover to the site is not complete");
}

static int order_member(const struct cli *cli, const struct cluster *c, struct order *o)
{
    int rv;

    if (order_candidate(cli, c, o) != 0 || order_unfenced(cli, c, o) != 0)
        return 1;
    warn_of_candidates(cli, c, o);
    if (o->failover)
        move_losses_warn_at_once(cli, c);
    else
        move_losses_warn(cli, c);
    if (!o->failover)
        announce_wait(cli, c);
    rv = order_data_loss(cli, c, o);
    if (rv == 0 && !o->failover)
        rv = when_ask(cli, c, "switchover", o->scheduled, sizeof(o->scheduled));
    if (rv == 0)
        rv = order_confirm(cli, c, o);
    return rv == 0 ? order_send(cli, c, o) : rv;
}

/* The server answers a switchover as soon as the new primary runs. The former one is still stopped then, which would
 * look like a failure in the final table. A paused cluster may leave it stopped. */
static bool is_rejoining(const struct cluster *c, const struct order *o)
{
    const struct api_member *former = cluster_member(c, o->leader);

    if (former == NULL || o->scheduled[0] != '\0' || c->api.pause)
        return false;
    return !member_is_leader(former) && !member_in_state(former, API_STREAMING);
}

static int show_outcome(struct cli *cli, const char *name, const struct order *o)
{
    struct wait wait = wait_begin(cli, NULL, REJOIN_MS, REJOIN_POLL_MS);
    cluster_auto c = {0};
    int rv;

    do {
        cluster_close(&c);
        rv = cluster_find(cli, name, &c);
    } while (rv == 0 && is_rejoining(&c, o) && wait_again(&wait));
    if (rv != 0)
        return rv;
    cluster_print(cli, &c, FORMAT_PRETTY, false);
    json_add_text(cli->result, "leader", member_name(cluster_leader(&c)));
    if (is_rejoining(&c, o)) {
        cli_say(cli, NOT_REJOINED, o->leader);
        result_warn(cli, NOT_REJOINED, o->leader);
    }
    return 0;
}

static int order_run(struct cli *cli, bool failover)
{
    const char *name = cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL;
    struct order order = {
        .failover = failover, .action = failover ? "failover" : "switchover", .site = cli_text(cli, "site")};
    cluster_auto c = {0};
    json_auto_t *starts = NULL;
    int rv = cluster_find(cli, name, &c);

    if (rv != 0)
        return rv;
    cli_say(cli, "Current cluster topology");
    cluster_print(cli, &c, FORMAT_PRETTY, false);
    rv = cluster_need_quorum(cli, &c);
    if (rv == 0)
        rv = order_leader(cli, &c, &order);
    if (rv != 0)
        return rv;
    json_add_text(cli->result, "former_leader", member_name(cluster_leader(&c)));
    if (!failover) /* that waits for no member */
        starts = server_starts(cli, &c);
    rv = needs_procedure(cli, &c, &order) ? order_site(cli, &c, &order) : order_member(cli, &c, &order);
    if (rv == 0)
        rv = show_outcome(cli, name, &order);
    if (!failover)
        restarted_report(cli, &c, starts);
    return rv;
}

int switchover_verb(struct cli *cli)
{
    return order_run(cli, false);
}

int failover_verb(struct cli *cli)
{
    return order_run(cli, true);
}
