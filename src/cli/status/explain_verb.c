#include "advice.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "pgquorum/api/explanation.h"

/* explain: why there is a leader or none, who may take over, what the loss of each member would mean. */

static const char *or_null(const char *text)
{
    return text[0] != '\0' ? text : NULL;
}

static json_t *explain_rows(const struct api_explanation *answer)
{
    json_t *rows = json_array();

    EACH_OF(answer->members, answer->members_nr, member) {
        struct json_maybe may = member->may_take_over;
        const struct api_site *site = FIND_NAMED(answer->sites, answer->sites_nr, member->site);

        json_array_append_new(rows, json_pack("[s, s, s?, s, s?, s?]", member->name,
                                              !may.known ? "leader" : may.value ? "yes" : "no",
                                              or_null(member->obstacle), member->if_lost, or_null(member->site),
                                              site != NULL ? or_null(site->if_lost) : NULL));
    }
    return rows;
}

static void remedies_print(const struct cli *cli, const struct api_explanation *answer)
{
    EACH_OF(answer->remedies, answer->remedies_nr, remedy) {
        const char *host = remedy->run_on;

        cli_say(cli, "\n%s%s%s, %s:\n    %s\n  This loses %s.", remedy == answer->remedies ? "To end the outage" : "Or",
                host[0] != '\0' ? ", on " : "", host, remedy->condition, remedy->command,
                remedy->loses);
    }
}

/* A reason is more specific than an obstacle, but that of an unreachable member is outdated. */
static const char *member_advice(const struct api_prospect *member)
{
    const char *obstacle = member->obstacle_code;
    const char *advice = advice_for_reason(member->reason_code);

    return advice != NULL && strcmp(obstacle, "unreachable") != 0 ? advice : advice_for_obstacle(obstacle);
}

/* For people: sentences instead of a wide table. */
static void explain_print(const struct cli *cli, const struct cluster *c, const struct api_explanation *answer)
{
    const struct api_voters *voters = &answer->voters;
    unsigned needed = (unsigned)voters->needed;

    cli_say(cli, "%s: %s", answer->scope, answer->summary);
    if (voters->all > 0) {
        cli_say(cli, "%u of %u voters answer, %u %s needed", (unsigned)voters->reachable,
                (unsigned)voters->all, needed, needed == 1 ? "is" : "are");
    }
    sites_print(answer->sites, answer->sites_nr, cli->io.out);
    refusals_print(c, cli->io.out);
    remedies_print(cli, answer);
    EACH_OF(answer->members, answer->members_nr, member) {
        const char *reason = member->reason;
        const char *advice = member_advice(member);

        cli_say(cli, "\n%s (%s, %s)", member->name, member->role_text,
                member->state_text);
        if (reason[0] != '\0')
            cli_say(cli, "  reason:      %s", reason);
        if (member->query_error[0] != '\0')
            cli_say(cli, "  query fails: %s", member->query_error);
        if (member->query_age_ms != 0)
            cli_say(cli, "  last answer: %lld s ago", (long long)member->query_age_ms / 1000);
        if (member->may_take_over.value)
            cli_say(cli, "  take over:   it could");
        else if (member->may_take_over.known)
            cli_say(cli, "  take over:   no: %s", member->obstacle);
        if (advice != NULL)
            cli_say(cli, "  what to do:  %s", advice);
        if (member->if_lost[0] != '\0')
            cli_say(cli, "  if lost now: %s", member->if_lost);
    }
}

int explain_verb(struct cli *cli)
{
    static const struct column columns[] = {
        {"Member", false, NULL}, {"May take over", false, NULL}, {"Obstacle", false, NULL}, {"If lost now", false, NULL},
        {"Site", false, NULL}, {"If its site is lost", false, NULL}};
    document_auto struct api_explanation answer = {0};
    json_auto_t *rows = NULL;
    enum format format;
    cluster_auto c = {0};
    int rv = format_get(cli, &format);

    if (rv == 0)
        rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c);
    if (rv != 0)
        return rv;
    answer = api_explanation_take(request_get(cli, &c, "/explain", JSON_OBJECT, "the explanation"));
    if (!answer.present)
        return 1;
    if (format == FORMAT_PRETTY) {
        explain_print(cli, &c, &answer);
    } else {
        rows = explain_rows(&answer);
        table_print(cli->io.out, format, NULL, columns, answer.sites != NULL ? 6 : 4, rows);
    }
    return 0;
}
