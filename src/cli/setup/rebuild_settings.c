/* The settings of a cluster that is made from another's data (rebuild.h). The original may still run, so settings that
 * could affect it are removed. */

#include "rebuild.h"

#include "account.h"
#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "cli/setup/sizing.h"
#include "init.h"
#include "os/fs.h"
#include "pgdata/conf/conf_value.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/dynconf_copy.h"
#include "pgquorum/config/dynconf_stored.h"
#include "pgquorum/config/host_parameters.h"
#include "rules.h"

#include <limits.h>
#include <string.h>

static bool read_value(const struct setup *s, const char *file, const char *name, char ret[NAME_LEN])
{
    char path[PATH_MAX];
    account_auto scope = {0};

    ret[0] = '\0';
    path_join(path, s->data_dir, file);
    return account_enter(s, &scope) && conf_file_value(path, name, ret, NAME_LEN);
}

bool rebuild_former_value(const struct setup *s, const char *name, char ret[NAME_LEN])
{
    return read_value(s, "postgresql.conf", name, ret);
}

/* The owner's own commands must not lead the new cluster to the original's archive. */
static void detach_from_archive(json_t *postgresql)
{
    static const char *const parameters[] = {"archive_command", "archive_library", "archive_cleanup_command",
                                             "archive_mode", "restore_command"};

    json_object_del(postgresql, "create_replica_methods");
    json_object_del(postgresql, "create_replica_method");
    EACH_PAIR(postgresql, key, value) {
        for (size_t i = 0; i < LENGTH_OF(parameters); i++)
            json_object_del(value, parameters[i]);
    }
    json_object_set_new(section_at(postgresql, "parameters"), "archive_mode", json_string("off"));
}

static bool has_rule(const json_t *rules, const char *part)
{
    EACH_ITEM(rules, rule) {
        if (json_is_string(rule) && strstr(json_string_value(rule), part) != NULL)
            return true;
    }
    return false;
}

/* The rules for pgquorum's roles come first, as after --adopt, and those for the new network last. */
static json_t *merge_rules(struct rebuild *r, json_t *former, const char *replicator)
{
    json_t *wanted = defaults_own_rules("hostssl", replicator), *rules = json_array();
    json_t *subnet_rule = json_sprintf("hostssl all all %s " INIT_METHOD, r->s->subnet);
    size_t own = json_array_size(wanted);

    r->admits_subnet = !has_rule(former, json_string_value(subnet_rule));
    json_array_append_new(wanted, json_string("local all all peer"));
    json_array_append_new(wanted, subnet_rule);
    defaults_add_allowed(r->s, "hostssl", wanted);
    EACH_ITEM_AT(wanted, i, rule) {
        if (i == own)
            json_array_extend(rules, former);
        if (!has_rule(former, json_string_value(rule)))
            json_array_append(rules, rule);
    }
    json_decref(wanted);
    return rules;
}

/* The data lacks the file if it was outside the data directory, as on Debian. */
static json_t *read_restored_rules(struct setup *s)
{
    char path[PATH_MAX], errmsg[ERRMSG_LEN];
    json_t *rules = rules_read(s, path_join(path, s->data_dir, "pg_hba.conf"), errmsg);

    if (rules != NULL)
        return rules;
    setup_warn(s, "%s. The cluster gets the default pg_hba.conf; add your rules to postgresql.pg_hba", errmsg);
    return json_array();
}

/* The original's release may have stored a value that this one refuses. */
static void replace_invalid_values(struct rebuild *r)
{
    text_auto *text = json_dumps(r->config, JSON_COMPACT);
    buf_auto warnings = {.max = CONFIG_LEN_MAX};
    json_auto_t *usable = dynconf_usable_document(text, NULL, &warnings, NULL);

    if (usable == NULL || json_equal(usable, r->config))
        return;
    setup_warn(r->s, "the former dynamic configuration: %s", dynconf_warnings_line(&warnings));
    json_replace(&r->config, json_incref(usable));
}

static void leave_out_keys(struct rebuild *r, json_t *config)
{
    struct data_origin origin = {.restored = true, .original_gone = cli_flag(r->s->cli, "original-gone")};

    if (cli_flag(r->s->cli, "vip")) /* it goes into the node's file, which this key would override */
        json_object_del(config, CLUSTER_VIP_KEY);
    r->left_out = dynconf_leave_out(config, origin);
    detach_from_archive(section_at(config, "postgresql"));
    if (!origin.original_gone) /* a scheduler such as pg_cron would act on outside systems a second time */
        json_object_set_new(section_at(config, "postgresql"), "background_workers", json_false());
}

static void warn_of_host_parameter(struct setup *s, const char *name)
{
    setup_warn(s,
               "%s gets PostgreSQL's default, because its value described the original's hosts. If it holds for "
               "this host too, set it in %s",
               name, s->file);
}

/* The default is set, not just left to apply, because the data may have an adopted server's original file. */
static int leave_host_parameters(struct setup *s, json_t *postgresql)
{
    json_auto_t *taken = host_parameters_take(postgresql);
    const char *name;

    EACH_KEY(taken, key) {
        json_object_set_new(section_at(postgresql, "parameters"), key, json_string(host_parameter_default(key)));
        warn_of_host_parameter(s, key);
    }
    for (size_t i = 0; (name = host_parameter_at(i)) != NULL; i++) {
        char text[NAME_LEN];
        json_auto_t *value = read_value(s, "postgresql.auto.conf", name, text) ? json_string(text) : NULL;

        if (!host_parameter_stays(name, value))
            continue;
        if (existing_unpin(s, name) != 0)
            return SETUP_FAILED;
        warn_of_host_parameter(s, name);
    }
    return 0;
}

static int describe(struct rebuild *r)
{
    json_t *dynamic_rules = json_object_get(json_object_get(r->config, "postgresql"), "pg_hba");
    json_auto_t *rules = dynamic_rules != NULL ? json_incref(dynamic_rules) : read_restored_rules(r->s);
    const char *replicator = has_rule(rules, ADOPTED_REPLICATOR) ? ADOPTED_REPLICATOR : "replicator";
    bool local_rules = dynamic_rules == NULL && rules_stay_local(rules);
    json_t *config, *rules_home;

    r->description = defaults_description(r->s, replicator);
    if (r->description == NULL)
        return SETUP_FAILED;
    defaults_add_tls(r->description);
    if (json_object_size(r->config) > 0) {
        json_object_set(section_at(r->description, "config.bootstrap"), "dcs", r->config);
    } else {
        setup_warn(r->s, "the data has no dynamic configuration, so the cluster gets the defaults");
        /* The data's synchronous_standby_names names the original's standbys, and must not pass for the owner's. */
        mode_name_default(section_at(r->description, "config.bootstrap.dcs"));
    }
    config = section_at(r->description, "config.bootstrap.dcs");
    memory_fit(r->s, section_at(config, "postgresql.parameters"));
    sizing_check_wal(r->s, json_object_get(section_at(config, "postgresql.parameters"), "max_wal_size"), 0);
    leave_out_keys(r, config);
    rules_home = local_rules ? section_at(r->description, "config") : config;
    json_object_set_new(section_at(rules_home, "postgresql"), "pg_hba", merge_rules(r, rules, replicator));
    json_object_set_new(section_at(config, "postgresql"), "agent_rules", json_true());
    return leave_host_parameters(r->s, section_at(config, "postgresql"));
}

int rebuild_describe(struct rebuild *r)
{
    (void)rebuild_former_value(r->s, "cluster_name", r->former);
    replace_invalid_values(r);
    return describe(r);
}
