/* The settings and secrets of a cluster that `init` creates. */

#include "init.h"

#include "cli/internal.h"
#include "cli/setup/hardware.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "cli/setup/sizing.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/pgdata/member_rules.h"

#include <arpa/inet.h>
#include <langinfo.h>
#include <limits.h>
#include <locale.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

enum {
    SECRET_BYTES = 24,
    RESERVE_SHARE = 100, /* of the disk */
    RESERVE_MIN_MB = 64,
    RESERVE_MAX_MB = 1024,
    SEGMENT_MAX_MB = 16, /* initdb's default */
};

json_t *section_at(json_t *document, const char *path)
{
    while (*path != '\0') {
        size_t len = strcspn(path, ".");

        if (json_object_getn(document, path, len) == NULL)
            json_object_setn_new(document, path, len, json_object());
        document = json_object_getn(document, path, len);
        path += len + (path[len] == '.');
    }
    return document;
}

/* ---- flags ---- */

/* The value of the --allow flag with this index, counted from 0; NULL after the last. */
static const char *allowed_network(const struct setup *s, unsigned index)
{
    const struct cli_args *args = &s->cli->args;
    unsigned seen = 0;

    for (unsigned i = 0; i < args->options_nr; i++) {
        if (!same_text(args->options[i].option->name, "allow"))
            continue;
        if (seen == index)
            return args->options[i].value;
        seen++;
    }
    return NULL;
}

bool network_parse(const char *text, char ret[NAME_LEN])
{
    size_t len = strcspn(text, "/"), digits = text[len] == '/' ? strspn(text + len + 1, "0123456789") : 0;
    int family = strchr(text, ':') != NULL ? AF_INET6 : AF_INET;
    unsigned long bits = family == AF_INET6 ? 128 : 32, prefix = digits > 0 ? strtoul(text + len + 1, NULL, 10) : bits;
    char host[INET6_ADDRSTRLEN];
    uint8_t address[sizeof(struct in6_addr)];

    snprintf(host, sizeof(host), "%.*s", (int)len, text);
    if (text[len + (digits > 0) + digits] != '\0' || len >= sizeof(host) || prefix > bits ||
        inet_pton(family, host, address) != 1)
        return false;
    for (unsigned long bit = prefix; bit < bits; bit++)
        address[bit / 8] &= (uint8_t)(0xff00 >> bit % 8);
    snprintf(ret, NAME_LEN, "%s/%lu", inet_ntop(family, address, host, sizeof(host)), prefix);
    return true;
}

const char *defaults_scope(const struct setup *s)
{
    if (cli_text(s->cli, "scope") != NULL)
        return cli_text(s->cli, "scope");
    return s->default_scope[0] != '\0' ? s->default_scope : DEFAULT_SCOPE;
}

/* NULL without --ttl, or if its value is out of range. */
static json_t *chosen_ttl(const struct setup *s)
{
    json_auto_t *text = json_string(cli_text(s->cli, "ttl"));
    int64_t ms = 0;
    bool valid = value_parse_ms(text, &ms) && ms >= FRACTIONAL_TTL_MIN_MS && ms <= FRACTIONAL_TTL_MAX_MS;

    if (!valid)
        return NULL;
    return ms % 1000 == 0 ? json_integer(ms / 1000) : json_real((double)ms / 1000);
}

/* NULL without --synchronous-mode, or if its value is none of the modes. */
static json_t *chosen_mode(const struct setup *s)
{
    const char *mode = cli_text(s->cli, "synchronous-mode");

    if (same_text(mode, "on") || same_text(mode, "off"))
        return json_boolean(same_text(mode, "on"));
    return same_text(mode, "quorum") ? json_string(mode) : NULL;
}

static int check_mode(struct setup *s)
{
    json_auto_t *mode = chosen_mode(s);

    if (!cli_flag(s->cli, "synchronous-mode"))
        return 0;
    if (!cli_flag(s->cli, "adopt") || cli_flag(s->cli, "original-gone")) {
        return setup_fail(s, SETUP_USAGE,
                          "--synchronous-mode is for --adopt of a plain server; otherwise set the mode "
                          "afterwards with `pgquorum edit-config`");
    }
    return mode != NULL ? 0 : setup_fail(s, SETUP_USAGE, "--synchronous-mode: expected quorum, on or off");
}

/* The value of --wal-segsize in megabytes. 0 without that flag, or unless it is a power of two up to initdb's
 * default. */
static unsigned chosen_segment_size(const struct setup *s)
{
    json_auto_t *text = json_string(cli_text(s->cli, "wal-segsize"));
    int64_t mb = 0;

    if (text == NULL || !value_parse_int(text, "MB", &mb) || mb < 1 || mb > SEGMENT_MAX_MB)
        return 0;
    return (mb & (mb - 1)) == 0 ? (unsigned)mb : 0;
}

static int check_segment_size(struct setup *s)
{
    if (!cli_flag(s->cli, "wal-segsize"))
        return 0;
    if (cli_flag(s->cli, "adopt") || cli_flag(s->cli, "from-backup"))
        return setup_fail(s, SETUP_USAGE, "--wal-segsize is for a new database; an existing one keeps its size");
    if (chosen_segment_size(s) == 0)
        return setup_fail(s, SETUP_USAGE, "--wal-segsize: expected 1, 2, 4, 8 or 16 (megabytes)");
    return 0;
}

static void warn_of_new_segment_size(struct setup *s)
{
    uint64_t first_mb = SEGMENT_MAX_MB;

    EACH_ITEM(json_object_get(s->cli->config->bootstrap, "initdb"), option) {
        if (member_count(option, "wal-segsize") != 0)
            first_mb = member_count(option, "wal-segsize");
    }
    if (cli_flag(s->cli, "wal-segsize") && chosen_segment_size(s) != first_mb)
        setup_warn(s, "--wal-segsize is not applied, because the size is fixed when the database is created");
}

int defaults_check_flags(struct setup *s)
{
    json_auto_t *ttl = chosen_ttl(s);
    char plain[NAME_LEN];

    if (setup_check_name(s, "--scope", defaults_scope(s)) != 0)
        return SETUP_USAGE;
    for (unsigned i = 0; allowed_network(s, i) != NULL; i++) {
        const char *network = allowed_network(s, i);

        if (strchr(network, '/') == NULL || !network_parse(network, plain))
            return setup_fail(s, SETUP_USAGE, "--allow: expected a network such as 10.1.0.0/16, not '%s'", network);
    }
    if ((cli_flag(s->cli, "adopt") || cli_flag(s->cli, "from-backup")) &&
        (cli_flag(s->cli, "ttl") || cli_flag(s->cli, "strict")))
        return setup_fail(s, SETUP_USAGE, "--%s is for a new database; set it afterwards with `pgquorum edit-config`",
                          cli_flag(s->cli, "ttl") ? "ttl" : "strict");
    if (cli_flag(s->cli, "ttl") && ttl == NULL)
        return setup_fail(s, SETUP_USAGE, "--ttl: expected 0.5 to 3600 seconds");
    if (check_mode(s) != 0)
        return SETUP_USAGE;
    return check_segment_size(s);
}

/* Scripts repeat `init`, and must not undo the owner's later changes. So a flag is compared with the first run. */
int defaults_warn_of_new_flags(struct setup *s)
{
    const json_t *first = json_object_get(s->cli->config->bootstrap, "dcs"), *pg = json_object_get(first, "postgresql");
    text_auto *rules = json_dumps(json_object_get(pg, "pg_hba"), 0);
    json_auto_t *ttl = chosen_ttl(s), *mode = chosen_mode(s);

    for (unsigned i = 0; allowed_network(s, i) != NULL; i++) {
        const char *network = allowed_network(s, i);
        json_auto_t *rule = json_sprintf(" all all %s ", network);

        if (rules == NULL || strstr(rules, json_string_value(rule)) == NULL)
            setup_warn(s, NOT_APPLIED "pgquorum allow %s", "allow", network);
    }
    if (ttl != NULL && !json_equal(ttl, json_object_get(first, "ttl")))
        setup_warn(s, NOT_APPLIED "pgquorum edit-config -s ttl=%g", "ttl", json_number_value(ttl));
    if (cli_flag(s->cli, "strict") && !dynconf_flag(first, "synchronous_mode_strict"))
        setup_warn(s, NOT_APPLIED "pgquorum edit-config -s synchronous_mode_strict=true", "strict");
    if (mode != NULL && !json_equal(mode, json_object_get(first, MODE_KEY))) {
        setup_warn(s, NOT_APPLIED "pgquorum edit-config -s " MODE_KEY "=%s", "synchronous-mode",
                   cli_text(s->cli, "synchronous-mode"));
    }
    warn_of_new_segment_size(s);
    if (!cli_flag(s->cli, "memory") || cli_flag(s->cli, "adopt") || cli_flag(s->cli, "from-backup"))
        return 0;
    return memory_warn_of_change(s, json_object_get(pg, "parameters"));
}

static const char *chosen_locale(const struct setup *s)
{
    return cli_text(s->cli, "locale") != NULL ? cli_text(s->cli, "locale") : "C.UTF-8";
}

int defaults_check_locale(struct setup *s)
{
    const char *name = chosen_locale(s);
    locale_t locale = name[0] != '\0' ? newlocale(LC_ALL_MASK, name, (locale_t)0) : (locale_t)0;
    bool fits = locale != (locale_t)0 && (strcmp(nl_langinfo_l(CODESET, locale), "UTF-8") == 0 ||
                                          strcmp(name, "C") == 0 || strcmp(name, "POSIX") == 0);

    if (locale != (locale_t)0)
        freelocale(locale);
    if (fits)
        return 0;
    return setup_fail(s, SETUP_USAGE, "--locale: '%s' is not a UTF-8 locale of this host; `locale -a` lists them",
                      name);
}

/* ---- parts ---- */

json_t *new_secret(void)
{
    unsigned char bytes[SECRET_BYTES];
    char text[2 * SECRET_BYTES + 1];

    if (RAND_bytes(bytes, sizeof(bytes)) != 1 ||
        OPENSSL_buf2hexstr_ex(text, sizeof(text), NULL, bytes, sizeof(bytes), '\0') != 1)
        return NULL;
    return json_string(text);
}

static json_t *new_login(const char *username)
{
    return json_pack("{s:s, s:o}", "username", username, "password", new_secret());
}

/* The default of disk_reserve is a share of the disk. A tmpfs gets the minimum, because the reserve costs memory
 * there. */
static json_t *default_reserve(const struct setup *s)
{
    struct hardware_disk disk = hardware_disk(s->data_dir);
    uint64_t mb = disk.in_memory ? 0 : disk.size_mb / RESERVE_SHARE;

    mb = MAX(mb, RESERVE_MIN_MB);
    return json_sprintf("%uMB", (unsigned)MIN(mb, RESERVE_MAX_MB));
}

/* What `init` chooses beyond the keys' defaults. No commit is lost without any of these, and each has a price that only
 * the owner can accept, so an upgrade never adds one. A setting that keeps data safe is a default instead. */
static const struct init_choice {
    const char *section, *key;
    const char *value; /* JSON */
    bool only_new;     /* it would change how an existing database behaves */
} init_choices[] = {
    /* These let a member replace its own data. */
    {"bootstrap.dcs.postgresql", "use_pg_rewind", "true", false},
    {"bootstrap.dcs", "auto_reinit_per_day", "4", false},
    {"bootstrap.dcs", "auto_heal", "true", false},
    {"raft", "auto_reseed", "true", false},
    /* These shorten an outage. */
    {"bootstrap.dcs", "crash_election", "true", false},       /* gives up commits that were not acknowledged */
    {"bootstrap.dcs", "vote_follows_primary", "true", false}, /* a pair's primary goes on without its standby */
    /* These concern the roles and certificates that `init` creates. */
    {"bootstrap.dcs.postgresql", "agent_rules", "true", false},
    {"bootstrap.dcs", "lasting_certificates", "true", false},
    /* A query on a standby then holds VACUUM back on the primary. */
    {"bootstrap.dcs.postgresql", "standby_feedback", "true", true},
};

static void add_choices(json_t *config, bool only_new)
{
    EACH_OF(init_choices, LENGTH_OF(init_choices), choice) {
        if (choice->only_new == only_new)
            json_object_set_new(section_at(config, choice->section), choice->key,
                                json_loads(choice->value, JSON_DECODE_ANY, NULL));
    }
}

json_t *defaults_description(struct setup *s, const char *replicator)
{
    const char *vip = cli_text(s->cli, "vip");
    json_t *config =
        json_pack("{s:s, s:{s:o}, s:{s:o}, s:{s:b, s:{s:o, s:o}}}", "scope", defaults_scope(s), "raft", "password",
                  new_secret(), "restapi", "authentication", new_login(API_USER), "postgresql", "use_unix_socket", true,
                  "authentication", "superuser", new_login(AGENT_SUPERUSER), "replication", new_login(replicator));
    json_t *description = json_pack("{s:o, s:o}", "config", config, "api",
                                    certificate_authority(defaults_scope(s), NULL, VALIDITY_LASTING));

    if (description == NULL) {
        (void)setup_fail(s, SETUP_FAILED, "cannot generate passwords and a CA");
        return NULL;
    }
    json_object_set_new(section_at(config, "restapi"), "listen_loopback", json_true());
    json_object_set_new(section_at(config, "restapi"), "allow_http", json_true());
    add_choices(config, false);
    json_object_set_new(section_at(config, "bootstrap.dcs"), "disk_reserve", default_reserve(s));
    if (cli_flag(s->cli, "ttl"))
        json_object_set_new(section_at(config, "bootstrap.dcs"), "ttl", chosen_ttl(s));
    if (cli_flag(s->cli, "strict"))
        json_object_set_new(section_at(config, "bootstrap.dcs"), "synchronous_mode_strict", json_true());
    json_add(section_at(config, "bootstrap.dcs"), MODE_KEY, chosen_mode(s));
    if (vip != NULL)
        json_object_set_new(section_at(config, "vip"), "address", json_string(vip));
    if (cli_flag(s->cli, "pgbouncer")) {
        json_object_set_new(config, "pgbouncer",
                            json_pack("{s:b, s:s}", "manage_access", true, "pool_mode", "session"));
    }
    return description;
}

void defaults_add_tls(json_t *description)
{
    json_t *roles = section_at(description, "config.postgresql.authentication");

    json_object_set(description, "tls", json_object_get(description, "api"));
    EACH_PAIR(roles, name, role) {
        /* Only members have a certificate of this authority, and `readdress` needs no new one. */
        json_object_set_new(role, "sslmode", json_string("verify-ca"));
    }
}

json_t *defaults_own_rules(const char *type, const char *replicator)
{
    static const char *const hosts[] = {"samehost", MEMBERS_WORD};
    json_t *rules = json_pack("[s]", "local all " AGENT_SUPERUSER " " INIT_METHOD);

    for (size_t i = 0; i < LENGTH_OF(hosts); i++) {
        json_array_append_new(rules, json_sprintf("%s all " AGENT_SUPERUSER " %s " INIT_METHOD, type, hosts[i]));
        json_array_append_new(rules, json_sprintf("%s replication %s %s " INIT_METHOD, type, replicator, hosts[i]));
    }
    return rules;
}

void defaults_add_allowed(const struct setup *s, const char *type, json_t *rules)
{
    for (unsigned i = 0; allowed_network(s, i) != NULL; i++)
        json_array_append_new(rules, json_sprintf("%s all all %s " INIT_METHOD, type, allowed_network(s, i)));
}

/* ---- a new cluster ---- */

static json_t *new_rules(const struct setup *s)
{
    json_t *rules = json_pack(
        "[s, s, s, s, s, s, s, s, o]", "local all " AGENT_SUPERUSER " " INIT_METHOD, "local all all peer",
        "local replication all peer", "host all all 127.0.0.1/32 " INIT_METHOD, "host all all ::1/128 " INIT_METHOD,
        "hostssl replication replicator samehost " INIT_METHOD,
        "hostssl replication replicator " MEMBERS_WORD " " INIT_METHOD, "hostssl all all " MEMBERS_WORD " " INIT_METHOD,
        json_sprintf("hostssl all all %s " INIT_METHOD, s->subnet));

    if (strcmp(s->address, s->ip) != 0) /* a rule for a member's name needs reverse DNS, which may be late */
        json_array_append_new(rules, json_sprintf("hostssl replication replicator %s " INIT_METHOD, s->subnet));
    defaults_add_allowed(s, "hostssl", rules);
    return rules;
}

/* Whether a library is installed. No server runs yet that could name its $libdir, so we try the layouts of Debian,
 * PGDG, SUSE, a build from source, and Red Hat. Unlike in join/needs.c, a library that cannot be inspected counts as
 * missing, because preloading a missing one would keep the server from starting. */
static bool has_library(const struct setup *s, const char *name)
{
    static const char *const directories[] = {"lib", "lib64", "lib/postgresql", "lib64/pgsql"};
    char path[PATH_MAX];

    EACH_OF(directories, LENGTH_OF(directories), directory) {
        snprintf(path, sizeof(path), "%s/../%s/%s.so", s->bin_dir, *directory, name);
        if (access(path, R_OK) == 0)
            return true;
    }
    return false;
}

/* Adds the settings that `pgquorum activity` needs. Utility statements are not tracked, because they would be stored
 * with their literals, such as a password. For the same reason neither log_min_duration_statement nor log_lock_waits is
 * set: both log a statement that only waits for a standby, or behind one that does. */
static void add_statistics(const struct setup *s, json_t *parameters)
{
    if (has_library(s, "pg_stat_statements")) {
        json_object_set_new(parameters, "shared_preload_libraries", json_string("pg_stat_statements"));
        json_object_set_new(parameters, "pg_stat_statements.track_utility", json_string("off"));
    }
}

/* The sessions of a lost client's host end after 90 seconds, and release their locks. A network that is silent for less
 * than a minute ends none, as with wal_sender_timeout. tcp_user_timeout stays off, because it also ends a healthy
 * client that reads slowly. */
static void add_keepalives(json_t *parameters)
{
    json_object_set_new(parameters, "tcp_keepalives_idle", json_integer(30));
    json_object_set_new(parameters, "tcp_keepalives_interval", json_integer(10));
    json_object_set_new(parameters, "tcp_keepalives_count", json_integer(6));
}

static json_t *initdb_options(const struct setup *s)
{
    json_t *options = json_pack("[s, {s:s}, {s:s}, {s:s}]", "data-checksums", "encoding", "UTF8", "locale",
                                chosen_locale(s), "auth-host", INIT_METHOD);

    if (chosen_segment_size(s) != 0)
        json_array_append_new(options, json_pack("{s:i}", "wal-segsize", (int)chosen_segment_size(s)));
    return options;
}

/* A repair can take days, and a new base backup costs the whole database. A week is safe only if slots are bounded. */
static void keep_wal_for_absent_members(json_t *dcs, const json_t *parameters)
{
    enum { WEEK_S = 7 * 24 * 3600, HALF_HOUR_S = 1800 };

    if (json_object_get(parameters, "max_slot_wal_keep_size") == NULL)
        return;
    json_object_set_new(dcs, "member_slots_ttl", json_integer(WEEK_S));
    json_object_set_new(dcs, "member_slots_vacuum_ttl", json_integer(HALF_HOUR_S));
}

json_t *defaults_new_cluster(struct setup *s, uint64_t memory_mb)
{
    json_t *description = defaults_description(s, "replicator"), *parameters;

    if (description == NULL)
        return NULL;
    if (json_object_set_new(section_at(description, "config.bootstrap"), "superuser", new_login("postgres")) != 0) {
        (void)setup_fail(s, SETUP_FAILED, "cannot generate passwords");
        json_decref(description);
        return NULL;
    }
    defaults_add_tls(description);
    json_object_set_new(section_at(description, "config.bootstrap"), "initdb", initdb_options(s));
    json_object_set_new(section_at(description, "config.bootstrap.dcs.postgresql"), "pg_hba", new_rules(s));
    add_choices(section_at(description, "config"), true);
    parameters = section_at(description, "config.bootstrap.dcs.postgresql.parameters");
    json_object_set_new(parameters, "password_encryption", json_string(INIT_METHOD));
    json_object_set_new(parameters, "log_line_prefix", json_string("%m [%p] %q%e %u@%d "));
    /* RPM packages log into the data directory, where every backup and rejoin would copy the log along. */
    json_object_set_new(parameters, "logging_collector", json_string("off"));
    json_object_set_new(parameters, "lc_messages", json_string("C")); /* the agent reads the server's messages */
    add_statistics(s, parameters);
    add_keepalives(parameters);
    memory_size(s, memory_mb, parameters);
    sizing_add(s, parameters);
    keep_wal_for_absent_members(section_at(description, "config.bootstrap.dcs"), parameters);
    return description;
}
