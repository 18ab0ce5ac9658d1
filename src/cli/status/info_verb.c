/* `pgquorum info` shows on one screen what the cluster has, for somebody who takes it over. It judges nothing; `status`
 * does that. What cannot be found out now is called unknown, and the rest is shown. No secret is printed. */

#include "cli/backup/backup.h"
#include "cli/client/connection.h"
#include "cli/client/local.h"
#include "cli/client/login.h"
#include "cli/help.h"
#include "cli/internal.h"
#include "disks.h"
#include "os/blocking_sql.h"
#include "pgquorum/agent/findings/notify.h"
#include "pgquorum/agent/local_status.h"
#include "pgquorum/agent/policy/backup_pause.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/dynconf.h"

#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define MINUTE_FORMAT "%a %F %R UTC"

enum { LABEL_WIDTH = 14, TEXT_MAX = 1 << 16, DATABASES_SHOWN = 8, SERVERS_TRIED = 2, SIZES_MS = 5000 };

struct info {
    const struct cli *cli;
    const struct cluster *cluster;
    const json_t *config;    /* the dynamic configuration; NULL unknown */
    struct dynconf settings; /* parsed from it */
    const char *label;       /* of the section that has begun, until its first line is printed */
};

/* Prints a line of the present section. */
[[gnu::format(printf, 2, 3)]] static void say(struct info *in, const char *format, ...)
{
    json_auto_t *text = NULL;
    va_list args;

    va_start(args, format);
    text = output_text(format, args);
    va_end(args);
    for (const char *line = json_string_value(text); line != NULL && *line != '\0';) {
        int len = (int)strcspn(line, "\n");

        cli_say(in->cli, "%-*s%.*s", LABEL_WIDTH, in->label, len, line);
        in->label = "";
        line += len + (line[len] == '\n');
    }
}

static json_t *result_object(const struct info *in, const char *field)
{
    json_add(in->cli->result, field, json_object());
    return json_object_get(in->cli->result, field);
}

static const char *utc_text(int64_t unix_s, const char *format, char ret[NAME_LEN])
{
    time_t time = (time_t)unix_s;
    struct tm tm;

    if (gmtime_r(&time, &tm) == NULL || strftime(ret, NAME_LEN, format, &tm) == 0)
        snprintf(ret, NAME_LEN, "unknown");
    return ret;
}

/* One of the agent's times, which are in UTC. */
static const char *minute_text(const char *iso, char ret[NAME_LEN])
{
    struct tm tm = {0};

    return strptime(iso, "%FT%T", &tm) != NULL ? utc_text(timegm(&tm), MINUTE_FORMAT, ret) : iso;
}

/* ---- the cluster and its hosts ---- */

static const char *postgresql_version(const struct api_member *member, char ret[NAME_LEN])
{
    uint64_t version = member->pgquorum.server_version;

    ret[0] = '\0';
    if (version != 0)
        snprintf(ret, NAME_LEN, "%" PRIu64 ".%" PRIu64, version / 10000, version % 10000);
    return ret;
}

/* The different values of a key among the members, as "15.8, 15.9". */
static const char *versions(const json_t *rows, const char *key, char ret[CLI_TEXT_LEN])
{
    json_auto_t *seen = json_object();

    ret[0] = '\0';
    EACH_ITEM(rows, row)
        json_add_true(seen, member_text(row, key), json_given(row, key) != NULL);
    EACH_KEY(seen, version)
        text_append_item(ret, CLI_TEXT_LEN, ", ", version);
    return ret[0] != '\0' ? ret : "unknown";
}

static bool is_synchronous(const struct api_member *member)
{
    return member->role == API_SYNC_STANDBY || member->role == API_QUORUM_STANDBY;
}

static const char *purpose(const struct api_member *member)
{
    if (member->role == API_WITNESS)
        return "witness";
    if (member->role == API_STANDBY_LEADER)
        return "standby leader";
    if (member_is_leader(member))
        return "primary";
    return member_is_read_replica(member) ? "read replica" : "standby";
}

/* A witness has no PostgreSQL, and so only the address of its API. */
static const char *host_of(const struct api_member *member, char ret[ADDR_LEN])
{
    char base[URL_LEN];
    const char *address = member_base(member, base) ? strstr(base, "://") : NULL;
    int port;

    if (member->host[0] != '\0' || address == NULL ||
        config_split_address(address + strlen("://"), CLI_PORT, ret, ADDR_LEN, &port) != 0)
        return member->host;
    return ret;
}

static json_t *describe_member(const struct info *in, const struct api_member *member)
{
    const struct api_cluster *api = &in->cluster->api;
    struct backup_settings backup;
    bool holds_backups = backup_configured(in->config, &backup) && backup.type == REPOSITORY_MEMBER &&
                         same_text(backup.place, member->name);
    json_t *row = json_pack("{s:s, s:s, s:b, s:b}", "name", member->name, "purpose", purpose(member), "votes",
                            names_contain(api->voters, api->voters_nr, member->name), "holds_backups", holds_backups);
    char host[ADDR_LEN], version[NAME_LEN];

    json_add_text(row, "state", member->state_text);
    json_add_text(row, "host", host_of(member, host));
    json_add_text(row, "site", member->site);
    json_add_text(row, "postgresql", postgresql_version(member, version));
    json_add_text(row, "pgquorum", member->pgquorum.version);
    return row;
}

static void show_cluster(struct info *in)
{
    const struct cluster *c = in->cluster;
    json_t *members = result_list(in->cli, "members");
    char postgresql[CLI_TEXT_LEN], pgquorum[CLI_TEXT_LEN];

    json_add_text(in->cli->result, "scope", c->name);
    json_add(in->cli->result, "quorum", json_boolean(c->quorum));
    EACH_OF(c->api.members, c->api.members_nr, member)
        json_array_append_new(members, describe_member(in, member));
    in->label = "Cluster";
    say(in, "%s: PostgreSQL %s, pgquorum %s", c->name, versions(members, "postgresql", postgresql),
        versions(members, "pgquorum", pgquorum));
}

static int longest(const json_t *rows, const char *key)
{
    size_t most = 0;

    EACH_ITEM(rows, row) {
        if (strlen(member_text(row, key)) > most)
            most = strlen(member_text(row, key));
    }
    return (int)most;
}

static void show_hosts(struct info *in)
{
    const json_t *rows = result_list(in->cli, "members");

    in->label = "Hosts";
    EACH_ITEM_AT(rows, i, row) {
        const struct api_member *member = &in->cluster->api.members[i];
        char more[CLI_TEXT_LEN] = "";

        if (member_flag(row, "votes"))
            text_append(more, sizeof(more), ", votes");
        if (member_flag(row, "holds_backups"))
            text_append(more, sizeof(more), ", holds the backups");
        if (member->site[0] != '\0')
            text_append(more, sizeof(more), ", in the site %s", member->site);
        if (!member_is_up(member))
            text_append(more, sizeof(more), " (%s)", member->state_text);
        say(in, "%-*s  %-*s  %s%s", longest(rows, "name"), member->name, longest(rows, "host"),
            member_text(row, "host"), member_text(row, "purpose"), more);
    }
}

/* ---- databases ---- */

/* The largest come first. NULL, with the reason, if this server does not tell. */
static json_t *read_databases(const struct info *in, const struct api_member *member, char why[CLI_TEXT_LEN])
{
    static const char sql[] = "SELECT json_agg(d) FROM (SELECT datname AS name, pg_get_userbyid(datdba) AS owner,"
                              " pg_database_size(oid) AS bytes FROM pg_database"
                              " WHERE datname NOT IN ('template0', 'template1') ORDER BY 3 DESC, 1) d";
    conn_auto *conn =
        connect_as(in->cli->config, (struct login){.member = member, .more = SQL_WORDS("connect_timeout", "2")});
    result_auto *found = sql_try_within(conn, SQL_WORDS(sql), false, SIZES_MS);
    const char *error = SQL_ERROR(conn);

    if (result_ok(found))
        return json_from_text(result_text(found, 0, 0));
    snprintf(why, CLI_TEXT_LEN, "%s: %.400s", member->name, error[0] != '\0' ? error : "no answer");
    return NULL;
}

/* A standby has the same databases. */
static json_t *find_databases(const struct info *in, char why[CLI_TEXT_LEN])
{
    const struct api_member *leader = cluster_leader(in->cluster);
    json_t *databases = NULL;
    unsigned tried = 0;

    if (in->cli->config->postgresql.superuser.username == NULL) {
        snprintf(why, CLI_TEXT_LEN, "run this with sudo on a database host");
        return NULL;
    }
    snprintf(why, CLI_TEXT_LEN, "no server accepts connections");
    if (member_is_up(leader)) {
        databases = read_databases(in, leader, why);
        tried++;
    }
    EACH_OF(in->cluster->api.members, in->cluster->api.members_nr, member) {
        if (databases == NULL && tried < SERVERS_TRIED && member != leader && member->role != API_WITNESS &&
            member_is_up(member)) {
            databases = read_databases(in, member, why);
            tried++;
        }
    }
    return databases;
}

static void show_databases(struct info *in)
{
    char why[CLI_TEXT_LEN], size[NAME_LEN];
    json_t *databases = find_databases(in, why);

    in->label = "Databases";
    if (databases == NULL) {
        say(in, "unknown: %s", why);
        result_warn(in->cli, "the databases are unknown: %s", why);
        return;
    }
    EACH_ITEM_AT(databases, i, database) {
        if (i == DATABASES_SHOWN) {
            say(in, "and %zu smaller ones; see `pgquorum database list`", json_array_size(databases) - i);
            break;
        }
        say(in, "%-*s  %7s  owned by %s", longest(databases, "name"), member_text(database, "name"),
            size_in_words(member_count(database, "bytes"), size), member_text(database, "owner"));
    }
    json_add(in->cli->result, "databases", databases);
}

/* ---- clients and replication ---- */

static void show_route(struct info *in, json_t *clients, enum connection_route route)
{
    static const struct {
        const char *via, *what;
    } routes[] = {[VIA_MEMBERS] = {"members", "the database hosts"},
                  [VIA_VIP] = {"vip", "the virtual IP"},
                  [VIA_PGBOUNCER] = {"pgbouncer", "PgBouncer"}};
    buf_auto addresses = {.max = TEXT_MAX};

    connection_write_addresses(in->cli, in->cluster, &(struct connection){.driver = FOR_ANY, .route = route},
                               &addresses);
    json_add_text(clients, routes[route].via, buf_cstr(&addresses));
    if (addresses.len > 0) {
        say(in, "%s (%s; `pgquorum dsn -f uri --via %s`)", buf_cstr(&addresses), routes[route].what, routes[route].via);
    }
}

static void show_clients(struct info *in)
{
    json_t *clients = result_object(in, "clients");
    bool tls = cluster_uses_tls(in->cli, in->cluster);

    in->label = "Clients";
    show_route(in, clients, connection_usual_route(in->cluster));
    show_route(in, clients, VIA_PGBOUNCER);
    json_add(clients, "tls", json_boolean(tls));
    say(in, "%s TLS; `pgquorum allow` lists who may connect", tls ? "with" : "without");
}

static void show_replication(struct info *in)
{
    static const char *const modes[] = {[SYNC_OFF] = "off", [SYNC_ON] = "on", [SYNC_QUORUM] = "quorum"};
    const struct api_cluster *api = &in->cluster->api;
    const struct dynconf *d = &in->settings;
    json_t *standbys = json_array();
    char names[MEMBERS_MAX * (NAME_LEN + 2)] = "";
    unsigned servers = 0;

    EACH_OF(api->members, api->members_nr, member) {
        servers += member->role != API_WITNESS;
        if (is_synchronous(member)) {
            json_array_append_new(standbys, json_string(member->name));
            text_append_item(names, sizeof(names), ", ", member->name);
        }
    }
    json_add(in->cli->result, "replication",
             json_pack("{s:s, s:i, s:b, s:o, s:b, s:b}", "synchronous_mode", modes[d->sync_mode], "count",
                       d->sync_node_count, "strict", d->sync_strict, "synchronous_standbys", standbys,
                       "standby_cluster", d->standby_cluster != NULL, "paused", api->pause));
    in->label = "Replication";
    if (d->standby_cluster != NULL) {
        say(in, "asynchronous, from another cluster; this one is read-only");
    } else if (servers < 2) {
        say(in, "none, since there is one database host");
    } else if (d->sync_mode == SYNC_OFF) {
        say(in, "asynchronous, so a failover can lose the last commits");
    } else if (names[0] == '\0') {
        say(in, "synchronous_mode %s%s, but no standby is synchronous now", modes[d->sync_mode],
            d->sync_strict ? " (strict)" : "");
    } else {
        say(in, "synchronous_mode %s%s: standbys confirm each commit, now %s", modes[d->sync_mode],
            d->sync_strict ? " (strict)" : "", names);
    }
    if (api->pause)
        say(in, "automatic failover is paused");
}

/* ---- backups ---- */

static const char *interval_text(int64_t every_s, char ret[NAME_LEN])
{
    static const struct {
        int64_t seconds;
        const char *name;
    } units[] = {{DAY_S, "day"}, {3600, "hour"}, {60, "minute"}, {1, "second"}};
    auto unit = FIRST_OF(units, LENGTH_OF(units), each, every_s % each->seconds == 0);

    if (every_s == 0)
        snprintf(ret, NAME_LEN, "never");
    else if (every_s == unit->seconds)
        snprintf(ret, NAME_LEN, "every %s", unit->name);
    else
        snprintf(ret, NAME_LEN, "every %" PRId64 " %ss", every_s / unit->seconds, unit->name);
    return ret;
}

/* By the schedule. A failover or a failed backup can cause an earlier one. */
static void show_next_backup(struct info *in, const struct backup_settings *s, json_t *backups)
{
    uint64_t now_s = cli_wall_us(in->cli) / 1000000;
    int64_t full_s = s->full_every_s != 0 ? backup_interval_end(s, s->full_every_s, now_s) : INT64_MAX;
    int64_t incremental_s =
        s->incremental_every_s != 0 ? backup_interval_end(s, s->incremental_every_s, now_s) : INT64_MAX;
    int64_t next_s = full_s <= incremental_s ? full_s : incremental_s;
    const char *type = full_s <= incremental_s ? "full" : "incremental";
    char time[NAME_LEN];

    if (next_s == INT64_MAX) {
        say(in, "next backup: only by `pgquorum backup now`");
        return;
    }
    json_add(backups, "next_backup", json_time((uint64_t)next_s * 1000000, 'T'));
    json_add_text(backups, "next_type", type);
    say(in, "next backup: %s, %s", utc_text(next_s, MINUTE_FORMAT, time), type);
}

static void show_rebuild(struct info *in, const struct backup_settings *s, json_t *backups)
{
    buf_auto command = {.max = TEXT_MAX};
    char needs[WAY_BACK_LEN];

    way_back_command(in->cli, in->cluster->name, s, &command);
    json_add_text(backups, "rebuild_command", buf_cstr(&command));
    in->label = "Disaster";
    say(in, "If all hosts are gone, run this on a new one. Keep it OFF the cluster:\n  %s\n%s", buf_cstr(&command),
        way_back_needs(s, needs));
}

static void show_passphrase_command(struct info *in, json_t *backups)
{
    const char *raft_dir = in->cli->config->raft.data_dir;
    buf_auto command = {.max = TEXT_MAX};
    char path[PATH_MAX];

    in->label = "Passphrase";
    snprintf(path, sizeof(path), "%s/" BACKUP_DIRECTORY "/" BACKUP_CONFIG, raft_dir != NULL ? raft_dir : "");
    if (raft_dir == NULL || access(path, F_OK) != 0) {
        say(in, "`sudo pgquorum info` on a database host says how to read it");
        return;
    }
    buf_printf(&command, "sudo sed -n s/^repo1-cipher-pass=//p");
    buf_shell_word(&command, path);
    json_add_text(backups, "passphrase_command", buf_cstr(&command));
    say(in, "Root can read it on this host. Keep it OFF the cluster too:\n  %s", buf_cstr(&command));
}

static void show_backups(struct info *in)
{
    const struct api_backups *seen = &in->cluster->api.backups;
    char full[NAME_LEN], incremental[NAME_LEN], verify[NAME_LEN], time[NAME_LEN];
    struct backup_settings s;
    json_t *backups;

    in->label = "Backups";
    if (!backup_configured(in->config, &s)) {
        say(in, "none by pgquorum; see `pgquorum help backup setup`");
        return;
    }
    backups = json_pack("{s:s, s:s, s:b, s:I, s:I, s:I, s:I}", "repository", s.repository, "stanza", s.stanza,
                        "encrypted", s.encrypted, "keep_seconds", (json_int_t)s.keep_s, "full_every_seconds",
                        (json_int_t)s.full_every_s, "incremental_every_seconds", (json_int_t)s.incremental_every_s,
                        "verify_every_seconds", (json_int_t)s.verify_every_s);
    json_add_text(backups, "last_backup", seen->last_backup);
    json_add_text(backups, "last_test", seen->last_proof);
    json_add_text(backups, "test_failed", seen->proof_failed);
    say(in, "in %s, %s, kept for %" PRId64 " day%s", s.repository, s.encrypted ? "encrypted" : "not encrypted",
        s.keep_s / DAY_S, s.keep_s / DAY_S == 1 ? "" : "s");
    say(in, "full %s, incremental %s, restore test %s", interval_text(s.full_every_s, full),
        interval_text(s.incremental_every_s, incremental), interval_text(s.verify_every_s, verify));
    say(in, "last backup: %s", seen->last_backup[0] != '\0' ? minute_text(seen->last_backup, time) : "none is known");
    show_next_backup(in, &s, backups);
    if (seen->proof_failed[0] != '\0')
        say(in, "last restore test: FAILED at %s", minute_text(seen->proof_failed, time));
    else if (seen->last_proof[0] != '\0')
        say(in, "last restore test: passed at %s", minute_text(seen->last_proof, time));
    else
        say(in, "last restore test: none is known");
    show_rebuild(in, &s, backups);
    if (s.encrypted)
        show_passphrase_command(in, backups);
    json_add(in->cli->result, "backups", backups);
}

/* ---- the window, notifications and certificates ---- */

static void show_window(struct info *in)
{
    static const struct {
        const char *name, *text;
    } reboots[] = {
        [REBOOTS_OFF] = {"off", "hosts do not reboot by themselves"},
        [REBOOTS_ON] = {"on", "hosts reboot then if an update needs that"},
        [REBOOTS_WITH_OUTAGE] = {"with_outage", "hosts reboot then if an update needs that, even if writes stop"}};
    const char *window = member_text(in->config, "maintenance_window");

    in->label = "Maintenance";
    json_add_text(in->cli->result, "maintenance_window", window);
    json_add_text(in->cli->result, "maintenance_reboot", reboots[in->settings.window_reboots].name);
    if (window[0] == '\0')
        say(in, "no window; see maintenance_window in the manual");
    else
        say(in, "%s UTC; %s", window, reboots[in->settings.window_reboots].text);
}

/* A channel's secret has a text for display, without its credentials. */
static void show_channels(struct info *in)
{
    const char *raft_dir = in->cli->config->raft.data_dir;
    json_t *channels = result_list(in->cli, "notify");

    in->label = "Notified";
    EACH_OF(channel_names, CHANNELS, name) {
        const char *id = member_text(json_object_get(in->config, "notify"), *name);
        json_auto_t *file = id[0] != '\0' && raft_dir != NULL ? secret_load(raft_dir, id) : NULL;
        json_auto_t *secret = json_from_text(member_text(file, "text"));

        if (id[0] == '\0')
            continue;
        json_array_append_new(channels,
                              json_pack("{s:s, s:O*}", "name", *name, "target", json_object_get(secret, "shown")));
        say(in, "%s %s", *name, secret != NULL ? member_text(secret, "shown") : "(only a member's host knows where)");
    }
    if (json_array_size(channels) == 0)
        say(in, "nobody; see `pgquorum help notify`");
}

struct ending {
    int64_t at_s; /* 0 none */
    char setting[NAME_LEN];
    const char *member;
};

static void show_ending(struct info *in, const char *what, const struct ending *first)
{
    constexpr int64_t year_9999_s = 253370764800; /* RFC 5280 has that year for "no end" */
    char date[NAME_LEN];

    if (first->at_s >= year_9999_s) {
        say(in, "%s: they never end", what);
    } else if (first->at_s != 0) {
        say(in, "%s: the first ends on %s (%s of %s)", what, utc_text(first->at_s, "%F", date), first->setting,
            first->member);
    }
}

static void show_certificates(struct info *in)
{
    json_t *certificates = result_list(in->cli, "certificates");
    struct ending for_clients = {0}, others = {0};

    EACH_OF(in->cluster->api.members, in->cluster->api.members_nr, member) {
        call_auto call = {0};
        document_auto struct api_status status = {0};
        char base[URL_LEN];

        if (member->state == API_UNREACHABLE || !member_base(member, base))
            continue;
        status = cli_get_status(in->cli, base, CLI_FIND_MS, &call);
        EACH_PAIR(status.pgquorum.certificate_expiry, setting, end) {
            struct ending *first =
                same_text(setting, certificate_settings[CERTIFICATE_SERVER]) ? &for_clients : &others;
            int64_t at_s = json_integer_value(end);

            json_array_append_new(certificates,
                                  json_pack("{s:s, s:s, s:o?}", "member", member->name, "setting", setting, "expires",
                                            json_time((uint64_t)at_s * 1000000, 'T')));
            if (first->at_s == 0 || at_s < first->at_s) {
                *first = (struct ending){.at_s = at_s, .member = member->name};
                snprintf(first->setting, sizeof(first->setting), "%s", setting);
            }
        }
    }
    in->label = "Certificates";
    show_ending(in, "for clients", &for_clients);
    show_ending(in, "CAs and others", &others);
    if (json_array_size(certificates) == 0)
        say(in, "no member reports any");
    else
        say(in, "`pgquorum doctor` warns before the end of one that the agent has not renewed");
}

static void show_addresses(struct info *in)
{
    const char *base = in->cluster->base;
    char path[PATH_MAX];

    json_add(in->cli->result, "dashboard", json_sprintf("%s/dashboard", base));
    json_add(in->cli->result, "manual", json_sprintf("%s/docs/", base));
    in->label = "Dashboard";
    say(in, "%s/dashboard", base);
    in->label = "Manual";
    say(in, "%s/docs/", base);
    if (help_manual_path(path) != NULL)
        say(in, "%s", path);
}

/* If this host's agent is down, the other members are asked. */
static int find_cluster(struct cli *cli, struct cluster *ret)
{
    buf_auto nodes = {.max = (size_t)MEMBERS_MAX * URL_LEN};
    int rv = cli_open(cli);

    if (rv != 0)
        return rv;
    if (cli->nodes == NULL && cli_environ(cli, "DCS_URL") == NULL && cli->config->raft.data_dir != NULL &&
        local_agent_pid(cli) == 0)
        (void)local_name_members(cli, &nodes);
    rv = cluster_find(cli, NULL, ret);
    if (cli->nodes_are_own)
        cli->nodes = NULL;
    return rv;
}

int info_verb(struct cli *cli)
{
    cluster_auto c = {0};
    struct info in = {.cli = cli, .cluster = &c};
    char errmsg[ERRMSG_LEN];
    json_t *config;
    bool has_settings;
    int rv = find_cluster(cli, &c);

    if (rv != 0)
        return rv;
    if (c.base[0] == '\0')
        return cli_error(cli, "none of the nodes of cluster %s is known", c.name);
    cluster_say_quorum(cli, &c);
    config = json_given(c.state, "config");
    has_settings = config != NULL && dynconf_from(config, &in.settings, NULL, errmsg) == 0;
    in.config = config;
    show_cluster(&in);
    show_hosts(&in);
    show_databases(&in);
    show_clients(&in);
    if (has_settings) {
        show_replication(&in);
        show_backups(&in);
        show_window(&in);
        show_channels(&in);
        dynconf_close(&in.settings);
    } else {
        in.label = "Settings";
        say(&in, "unknown; see `pgquorum show-config`");
        result_warn(cli, "the settings are unknown");
    }
    show_certificates(&in);
    show_addresses(&in);
    return 0;
}
