/* allow: the rules of postgresql.pg_hba that admit every role to every database from one network. */

#include "cli/client/connection.h"
#include "cli/setup/init.h"
#include "pgquorum/member_rules.h"
#include "pgquorum/text.h"

static bool is_for_all(char f[HBA_FIELDS][HBA_FIELD_LEN])
{
    return (same_text(f[HBA_TYPE], "host") || same_text(f[HBA_TYPE], "hostssl")) &&
           same_text(f[HBA_DATABASE], "all") && same_text(f[HBA_USER], "all");
}

/* A new rule goes last, so that it overrides no other, but before a rule that rejects everybody. */
static void change_rules(const struct cli *cli, json_t *rules, const char *type, const char *network)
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
    if (!removes && found == 0)
        json_array_insert_new(rules, place, json_sprintf("%s all all %s " INIT_METHOD, type, network));
    else if (!removes || found == 0)
        cli_say(cli, "Not changed: %s has %s.", network, removes ? "no rule of its own for all roles" : "a rule");
}

static int change(const struct cli *cli, const struct cluster *c, json_t *config)
{
    json_t *section = json_object_get(config, "postgresql"), *rules = json_object_get(section, "pg_hba");
    char network[NAME_LEN], f[HBA_FIELDS][HBA_FIELD_LEN];

    if (json_array_size(rules) == 0 || json_given(section, "pg_hba_primary") != NULL ||
        json_given(cli->config->postgresql.settings, "pg_hba") != NULL)
        return cli_error(cli, "the access rules do not come from the cluster's postgresql.pg_hba alone. Edit them "
                              "where they are: in pg_hba_primary, or in each host's configuration or pg_hba.conf");
    for (unsigned k = 0; k < cli->args.texts_nr; k++) {
        if (!network_parse(cli->args.texts[k], network))
            return cli_usage_error(cli, "expected a network such as 10.1.0.0/16, not '%s'", cli->args.texts[k]);
        change_rules(cli, rules, cluster_uses_tls(cli, c) ? "hostssl" : "host", network);
    }
    if (cli->args.texts_nr > 0)
        return 0;
    cli_say(cli, "The rules for clients on the network; the first that matches decides:");
    EACH_ITEM(rules, rule) {
        hba_split(json_string_value(rule), f);
        if (starts_with(f[HBA_TYPE], "host") && !same_text(f[HBA_DATABASE], "replication") &&
            !same_text(f[HBA_USER], AGENT_SUPERUSER) && !same_text(f[HBA_ADDRESS], MEMBERS_WORD))
            cli_say(cli, "  %s", json_string_value(rule));
    }
    return 0;
}

int allow_verb(struct cli *cli)
{
    if (cli_flag(cli, "remove") && cli->args.texts_nr == 0)
        return cli_usage_error(cli, "--remove needs a network; `%s allow` lists them", cli->program);
    return config_change(cli, change);
}
