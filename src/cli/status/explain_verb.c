#include "advice.h"
#include "cli/client/request.h"
#include "cli/internal.h"

/* explain: why there is a leader or none, who may take over, what the loss of each member would mean. */

static json_t *explain_rows(const json_t *answer)
{
    json_t *rows = json_array();

    EACH_ITEM(json_object_get(answer, "members"), member) {
        const json_t *may = json_object_get(member, "may_take_over");
        const json_t *site = json_find_named(json_object_get(answer, "sites"), member_text(member, "site"));

        json_array_append_new(rows, json_pack("[s, s, O?, s, O?, O?]", member_text(member, "name"),
                                              may == NULL ? "leader" : json_is_true(may) ? "yes" : "no",
                                              json_object_get(member, "obstacle"), member_text(member, "if_lost"),
                                              json_object_get(member, "site"), json_object_get(site, "if_lost")));
    }
    return rows;
}

static void remedies_print(const struct cli *cli, const json_t *remedies)
{
    EACH_ITEM_AT(remedies, i, remedy) {
        const char *host = member_text(remedy, "run_on");

        cli_say(cli, "\n%s%s%s, %s:\n    %s\n  This loses %s.", i == 0 ? "To end the outage" : "Or",
                host[0] != '\0' ? ", on " : "", host, member_text(remedy, "condition"), member_text(remedy, "command"),
                member_text(remedy, "loses"));
    }
}

/* A reason is more specific than an obstacle, but that of an unreachable member is outdated. */
static const char *member_advice(const json_t *member)
{
    const char *obstacle = member_text(member, "obstacle_code");
    const char *advice = advice_for_reason(member_text(member, "reason_code"));

    return advice != NULL && strcmp(obstacle, "unreachable") != 0 ? advice : advice_for_obstacle(obstacle);
}

/* For people: sentences instead of a wide table. */
static void explain_print(const struct cli *cli, const struct cluster *c, const json_t *answer)
{
    const json_t *members = json_object_get(answer, "members");
    const json_t *voters = json_object_get(answer, "voters");
    document_auto struct api_cluster shown = api_cluster_take(json_incref((json_t *)answer));
    unsigned needed = (unsigned)member_count(voters, "needed");

    cli_say(cli, "%s: %s", member_text(answer, "scope"), member_text(answer, "summary"));
    if (member_count(voters, "all") > 0) {
        cli_say(cli, "%u of %u voters answer, %u %s needed", (unsigned)member_count(voters, "reachable"),
                (unsigned)member_count(voters, "all"), needed, needed == 1 ? "is" : "are");
    }
    sites_print(shown.sites, shown.sites_nr, cli->io.out);
    refusals_print(c, cli->io.out);
    remedies_print(cli, json_object_get(answer, "remedies"));
    EACH_ITEM(members, member) {
        const json_t *may = json_object_get(member, "may_take_over");
        const char *reason = member_text(member, "reason");
        const char *advice = member_advice(member);

        cli_say(cli, "\n%s (%s, %s)", member_text(member, "name"), member_text(member, "role"),
                member_text(member, "state"));
        if (reason[0] != '\0')
            cli_say(cli, "  reason:      %s", reason);
        if (member_text(member, "query_error")[0] != '\0')
            cli_say(cli, "  query fails: %s", member_text(member, "query_error"));
        if (json_object_get(member, "query_age_ms") != NULL)
            cli_say(cli, "  last answer: %lld s ago", (long long)json_integer_value(json_object_get(member, "query_age_ms")) / 1000);
        if (json_is_true(may))
            cli_say(cli, "  take over:   it could");
        else if (may != NULL)
            cli_say(cli, "  take over:   no: %s", member_text(member, "obstacle"));
        if (advice != NULL)
            cli_say(cli, "  what to do:  %s", advice);
        if (member_text(member, "if_lost")[0] != '\0')
            cli_say(cli, "  if lost now: %s", member_text(member, "if_lost"));
    }
}

int explain_verb(struct cli *cli)
{
    static const struct column columns[] = {
        {"Member", false, NULL}, {"May take over", false, NULL}, {"Obstacle", false, NULL}, {"If lost now", false, NULL},
        {"Site", false, NULL}, {"If its site is lost", false, NULL}};
    json_auto_t *answer = NULL, *rows = NULL;
    enum format format;
    cluster_auto c = {0};
    int rv = format_get(cli, &format);

    if (rv == 0)
        rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c);
    if (rv != 0)
        return rv;
    answer = request_get(cli, &c, "/explain", JSON_OBJECT, "the explanation");
    if (answer == NULL)
        return 1;
    if (format == FORMAT_PRETTY) {
        explain_print(cli, &c, answer);
    } else {
        rows = explain_rows(answer);
        table_print(cli->io.out, format, NULL, columns, json_given(answer, "sites") != NULL ? 6 : 4, rows);
    }
    return 0;
}
