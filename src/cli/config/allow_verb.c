/* `pgquorum allow` lists, adds and removes the rules of postgresql.pg_hba that admit every role to every database from
 * one network. The rules are in the dynamic configuration, so all members get them. */

#include "cli/client/connection.h"
#include "cli/internal.h"
#include "cli/setup/init.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/pgdata/member_rules.h"

static bool is_for_all(char f[HBA_FIELDS][HBA_FIELD_LEN])
{
    return (same_text(f[HBA_TYPE], "host") || same_text(f[HBA_TYPE], "hostssl")) && same_text(f[HBA_DATABASE], "all") &&
           same_text(f[HBA_USER], "all");
}

/* A new rule goes last, so that it overrides no other, but before a rule that rejects everybody. Returns whether
 * the rules have changed. */
static bool change_rules(const struct cli *cli, json_t *rules, const char *type, const char *network)
{
    static const char *const anywhere[] = {"all", "0.0.0.0/0", "::/0", NULL};
    char f[HBA_FIELDS][HBA_FIELD_LEN], other[NAME_LEN];
    size_t place = json_array_size(rules), found = 0;
    bool removes = cli_flag(cli, "remove");

    for (size_t i = json_array_size(rules); i-- > 0;) {
        hba_split(json_string_value(json_array_get(rules, i)), f);
        if (is_for_all(f) && same_text(f[HBA_METHOD], "reject")) {
            place = text_listed(anywhere, f[HBA_ADDRESS]) ? i : place;
        } else if (is_for_all(f) && network_parse(f[HBA_ADDRESS], other) && same_text(other, network)) {
            found++;
            if (removes)
                json_array_remove(rules, i);
        }
    }
    if (removes ? found == 0 : found > 0) {
        cli_say(cli, "Not changed: %s has %s.", network, removes ? "no rule of its own for all roles" : "a rule");
        return false;
    }
    if (!removes)
        json_array_insert_new(rules, place, json_sprintf("%s all all %s " INIT_METHOD, type, network));
    return true;
}

static bool is_for_clients(const char *rule)
{
    char f[HBA_FIELDS][HBA_FIELD_LEN];

    hba_split(rule, f);
    return starts_with(f[HBA_TYPE], "host") && !same_text(f[HBA_DATABASE], "replication") &&
           !same_text(f[HBA_USER], AGENT_SUPERUSER) && !same_text(f[HBA_ADDRESS], MEMBERS_WORD);
}

/* Fills the lists "networks" and "rules" of `result`, the command's JSON output. */
static int change(const struct cli *cli, const struct cluster *c, json_t *config, void *result)
{
    json_t *section = json_object_get(config, "postgresql"), *rules = json_object_get(section, "pg_hba");
    json_t *changed = json_object_get(result, "networks");
    bool elsewhere = json_array_size(rules) == 0 || json_given(section, "pg_hba_primary") != NULL ||
                     json_given(cli->config->postgresql.settings, "pg_hba") != NULL;
    char network[NAME_LEN];

    for (unsigned k = 0; k < cli->args.texts_nr; k++) {
        if (!network_parse(cli->args.texts[k], network))
            return cli_usage_error(cli, "expected a network such as 10.1.0.0/16, not '%s'", cli->args.texts[k]);
        if (change_rules(cli, rules, cluster_uses_tls(cli, c) ? "hostssl" : "host", network))
            json_array_append_new(changed, json_string(network));
    }
    /* A tool may go on asking about a network that it added before the owner moved the rules. */
    if (elsewhere && (json_array_size(changed) > 0 || !cli_flag(cli, "dry-run"))) {
        return cli_error(cli, "pg_hba.conf does not come from the cluster's postgresql.pg_hba alone. Edit its rules "
                              "where they are: in pg_hba_primary, or in each host's configuration or pg_hba.conf");
    }
    EACH_ITEM(rules, rule) {
        if (is_for_clients(json_string_value(rule)))
            json_array_append(json_object_get(result, "rules"), rule);
    }
    return 0;
}

int allow_verb(struct cli *cli)
{
    const char *format = cli_text(cli, "format");
    bool json = same_text(format, "json"), lists = cli->args.texts_nr == 0;
    json_auto_t *result = json_pack("{s:b, s:[], s:[]}", "dry_run", cli_flag(cli, "dry-run"), "networks", "rules");
    FILE *out = cli->io.out;
    int rv;

    if (format != NULL && !json && !same_text(format, "pretty"))
        return cli_usage_error(cli, "--format: expected pretty or json, not '%s'", format);
    if (cli_flag(cli, "remove") && lists)
        return cli_usage_error(cli, "--remove needs a network; `%s allow` lists them", cli->program);
    if (json)
        cli->io.out = cli->io.err; /* standard output has only the result */
    rv = config_change(cli, change, result);
    cli->io.out = out;
    if (rv != 0)
        return rv;
    if (json) {
        json_object_set_new(result, "changed", json_boolean(json_array_size(json_object_get(result, "networks")) > 0));
        objects_print(out, FORMAT_JSON, json_incref(result));
    } else if (lists) {
        cli_say(cli, "The rules for clients on the network; the first that matches decides:");
        EACH_ITEM(json_object_get(result, "rules"), rule)
            cli_say(cli, "  %s", json_string_value(rule));
    }
    return 0;
}
