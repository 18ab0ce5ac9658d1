#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_stored.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

/* list and topology, and the cluster's table that the other verbs print. */

enum { AGE_SHOWN_MS = 2000, REASON_SHOWN = 50, WATCH_MS = 2000, LIST_COLUMNS_MAX = 16, CELL_MAX = 1 << 16 };

/* Columns that appear only where a member has a value. -e shows all but the site, and for people the progress, which
 * is part of the state there. */
enum { EXTRA_PENDING, EXTRA_REASON, EXTRA_SCHEDULED, EXTRA_TAGS, EXTRA_PROGRESS, EXTRA_SITE, EXTRA_NR };

static bool is_pretty(enum format format)
{
    return format == FORMAT_PRETTY || format == FORMAT_TOPOLOGY;
}

/* "sync_standby" -> "Sync Standby" */
static json_t *role_cell(const char *role)
{
    char text[NAME_LEN];

    snprintf(text, sizeof(text), "%s", role);
    for (char *at = text; *at != '\0'; at++) {
        if (*at == '_')
            *at = ' ';
        else if (at == text || at[-1] == ' ')
            *at = (char)toupper((unsigned char)*at);
    }
    return json_string(text);
}

/* Ports matter when one is unusual or two members share a host. */
static bool ports_shown(const struct api_cluster *cluster)
{
    EACH_OF(cluster->members, cluster->members_nr, one) {
        if (one->port != 0 && one->port != 5432)
            return true;
        if (one->host[0] != '\0' && ANY_OF(cluster->members, one - cluster->members, m, same_text(m->host, one->host)))
            return true;
    }
    return false;
}

static json_t *host_cell(const struct api_member *member, bool with_port)
{
    const char *host = member->host;

    if (host[0] == '\0')
        return json_null();
    if (!with_port || member->port == 0)
        return json_string(host);
    return json_sprintf("%s:%d", host, (int)member->port);
}

static json_t *text_cell(const char *text)
{
    return text[0] != '\0' ? json_string(text) : json_null();
}

static json_t *lag_cell(struct json_number lag)
{
    json_int_t bytes = lag.value, mb = bytes >> 20, rest = bytes & ((1 << 20) - 1);

    if (!lag.known)
        return json_null();
    return json_integer(rest > 1 << 19 || (rest == 1 << 19 && mb % 2 == 1) ? mb + 1 : mb);
}

/* Receive or replay position; a member that publishes `lsn` only is shown by its state. */
static void position_cells(json_t *row, const struct api_member *member, bool receive)
{
    const char *lsn = receive ? member->receive_lsn : member->replay_lsn;
    struct json_number lag = receive ? member->receive_lag : member->replay_lag;
    bool old = member->receive_lsn[0] == '\0' && member->replay_lsn[0] == '\0';

    if (member_is_leader(member))
        lsn = "", lag = (struct json_number){0};
    else if (old && receive == (member->state == API_STREAMING))
        lsn = member->lsn, lag = member->lag;
    json_array_append_new(row, text_cell(lsn));
    json_array_append_new(row, lag_cell(lag));
}

static const char *without_newlines(struct buf *text)
{
    while (text->len > 0 && text->bytes[text->len - 1] == '\n')
        text->len--;
    return buf_cstr(text);
}

static json_t *buf_cell(struct buf *text)
{
    json_t *cell = text->len > 0 ? json_string(without_newlines(text)) : NULL;

    return cell != NULL ? cell : json_null();
}

static json_t *reason_cell(const struct api_member *member, enum format format)
{
    const char *gap = "", *next_gap = format == FORMAT_TSV ? ", " : "\n"; /* a member is one line there */
    json_t *reasons = member->pending_restart_reason;
    buf_auto text = {.max = CELL_MAX};

    EACH_PAIR(reasons, name, change) {
        const char *old_value = member_text(change, "old_value");
        const char *new_value = member_text(change, "new_value");

        if (is_pretty(format) && strlen(name) + 2 + strlen(old_value) + 2 + strlen(new_value) > REASON_SHOWN)
            buf_printf(&text, "%s%s: [hidden - too long]", gap, name);
        else
            buf_printf(&text, "%s%s: %s->%s", gap, name, old_value, new_value);
        gap = next_gap;
    }
    return buf_cell(&text);
}

static json_t *scheduled_cell(const struct api_member *member)
{
    const char *version = member->scheduled_restart.postgres_version;
    const char *schedule = member->scheduled_restart.schedule;

    if (schedule[0] == '\0')
        return json_null();
    return json_sprintf("%s%s%s", schedule, version[0] != '\0' ? " if version < " : "", version);
}

/* One tag a line, or on one line as {a: 1, b: x}. */
static json_t *tags_cell(const struct api_member *member, enum format format)
{
    json_t *tags = member->tags.whole;
    buf_auto text = {.max = CELL_MAX};

    if (json_object_size(tags) == 0)
        return json_null();
    if (format == FORMAT_JSON || format == FORMAT_YAML)
        return json_incref(tags);
    if (format == FORMAT_PRETTY) {
        yaml_dump(tags, &text);
        return buf_cell(&text);
    }
    EACH_PAIR(tags, name, value) {
        json_auto_t *pair = json_pack("{s:O}", name, value);

        buf_printf(&text, "%s", without_newlines(&text)[0] == '\0' ? "{" : ", ");
        yaml_dump(pair, &text);
    }
    return json_sprintf("%s}", without_newlines(&text));
}

/* "creating replica (42%)" for people, the bare state for programs. */
static json_t *state_cell(const struct api_member *member, bool pretty)
{
    const char *state = member->state_text;
    int number = (int)member->task_percent.value;

    if (pretty && member->refused[0] != '\0')
        return json_string("refused");
    if (!pretty || !member->task_percent.known)
        return json_string(state);
    if (member->state == API_CREATING_REPLICA)
        return json_sprintf("%s (%d%%)", state, number);
    return json_sprintf("%s (%s %d%%)", state, member->task, number);
}

static json_t *progress_cell(const struct api_member *member, enum format format)
{
    if (!member->task_percent.known || is_pretty(format))
        return json_null();
    if (format == FORMAT_TSV)
        return json_sprintf("%d%%", (int)member->task_percent.value);
    return json_pack("{s:o,s:o*,s:o*}", "percent", json_number_json(member->task_percent), "bytes",
                     json_number_json(member->task_bytes), "total_bytes",
                     json_number_json(member->task_total_bytes));
}

/* ---- the table ---- */

struct listing {
    const struct cluster *cluster;
    enum format format;
    struct api_cluster shown; /* the members to list, sorted by name */
    json_t *rows;
    json_t *done;             /* the names of those that have a row, as keys */
};

/* `depth` is 0 outside a branch of the topology. */
static void row_append(struct listing *l, const struct api_member *member, unsigned depth)
{
    const char *name = member->name;
    json_t *row = json_pack("[o, o, o, o, o?]",
                            depth > 0 ? json_sprintf("%*s %s", 2 * (int)depth - 1, "+", name) : json_string(name),
                            host_cell(member, ports_shown(&l->cluster->api)),
                            role_cell(member->role_text), state_cell(member, is_pretty(l->format)),
                            member->timeline != 0 ? json_integer((json_int_t)member->timeline) : NULL);

    position_cells(row, member, true);
    position_cells(row, member, false);
    json_array_append_new(row, member->pending_restart ? json_string("*") : json_null());
    json_array_append_new(row, reason_cell(member, l->format));
    json_array_append_new(row, scheduled_cell(member));
    json_array_append_new(row, tags_cell(member, l->format));
    json_array_append_new(row, progress_cell(member, l->format));
    json_array_append_new(row, text_cell(member->site));
    if (!is_pretty(l->format))
        json_array_insert_new(row, 0, json_string(l->cluster->name));
    json_array_append_new(l->rows, row);
    json_add_true(l->done, name, true);
}

/* The standbys that stream from the standby `parent`, or with NULL from the leader, each followed by its own. */
static void branch_append(struct listing *l, const struct api_member *parent, unsigned depth)
{
    EACH_OF(l->shown.members, l->shown.members_nr, member) {
        const struct api_member *from = members_named(&l->shown, member->tags.replicatefrom);

        if (from == NULL && member->site[0] != '\0') /* a standby site cascades without a tag */
            from = members_named(&l->shown, member->pgquorum.upstream);
        if (from == member || member_is_leader(from))
            from = NULL;
        if (from == parent && !member_flag(l->done, member->name)) {
            row_append(l, member, depth);
            branch_append(l, member, depth + 1);
        }
    }
}

static json_t *rows_build(const struct cluster *c, enum format format, const char *site)
{
    json_auto_t *done = json_object();
    document_auto struct json_pool pool = {0};
    struct api_member *sorted = json_pool_array(&pool, c->api.members_nr, sizeof(*sorted));
    struct listing l = {.cluster = c, .format = format, .shown.members = sorted, .rows = json_array(), .done = done};

    if (sorted == NULL)
        return l.rows;
    EACH_OF(c->api.members, c->api.members_nr, member) {
        size_t at = l.shown.members_nr;

        if (site != NULL && !same_text(member->site, site))
            continue;
        for (; at > 0 && strcmp(sorted[at - 1].name, member->name) > 0; at--)
            sorted[at] = sorted[at - 1];
        sorted[at] = *member;
        l.shown.members_nr++;
    }
    EACH_OF(sorted, l.shown.members_nr, member) {
        if (format != FORMAT_TOPOLOGY || member_is_leader(member))
            row_append(&l, member, 0);
    }
    branch_append(&l, NULL, 1);
    EACH_OF(sorted, l.shown.members_nr, member) { /* those that name each other as upstream */
        if (!member_flag(done, member->name))
            row_append(&l, member, 1);
    }
    return l.rows;
}

/* Drop those columns, from the first optional one on, that are empty; returns how many are left. */
static size_t columns_drop(struct column *columns, size_t n, size_t first, json_t *rows)
{
    for (size_t j = n; j-- > first;) {
        bool empty = true;

        EACH_ITEM(rows, row)
            empty = empty && json_is_null(json_array_get(row, j));
        if (!empty)
            continue;
        EACH_ITEM(rows, row)
            json_array_remove(row, j);
        memmove(&columns[j], &columns[j + 1], (n - j - 1) * sizeof(*columns));
        n--;
    }
    return n;
}

static bool sites_vary(const struct cluster *c)
{
    return ANY_OF(c->api.members, c->api.members_nr, m, !same_text(m->site, c->api.members[0].site));
}

/* Moves the last of n columns to the place `to`. */
static void column_move_last(struct column *columns, size_t n, size_t to, json_t *rows)
{
    struct column last = columns[n - 1];

    memmove(&columns[to + 1], &columns[to], (n - 1 - to) * sizeof(*columns));
    columns[to] = last;
    EACH_ITEM(rows, row) {
        json_array_insert(row, to, json_array_get(row, n - 1));
        json_array_remove(row, n);
    }
}

/* Above the table: who decides, and how much what follows can be trusted. Beside a format for programs only the
 * latter. */
static void trust_print(const struct cluster *c, bool pretty, FILE *out)
{
    json_int_t age_ms = c->api.age_ms.value;
    const char *from = strstr(c->base, "://");

    from = from != NULL ? from + 3 : c->base;
    if (pretty && c->api.voters_nr > 0) {
        fputs("voters:", out);
        for (size_t i = 0; i < c->api.voters_nr; i++)
            fprintf(out, "%s %s", i > 0 ? "," : "", c->api.voters[i]);
        fputs("\n", out);
    }
    if (!c->quorum)
        fprintf(out, "no quorum: %s of %s reaches no majority of the voters; this is what it knew last\n", from, c->name);
    if (age_ms > AGE_SHOWN_MS)
        fprintf(out, "age: %" JSON_INTEGER_FORMAT ".%" JSON_INTEGER_FORMAT " s, according to %s\n",
                age_ms / 1000, age_ms % 1000 / 100, from);
}

void refusals_print(const struct cluster *c, FILE *out)
{
    const struct api_refused_caller *caller = &c->api.refused_caller;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (member->refused[0] != '\0')
            fprintf(out, " No connection to %s: %s\n", member->name, member->refused);
    }
    if (c->api.waiting[0] != '\0')
        fprintf(out, " %s takes no part in a cluster: %s\n", c->base, c->api.waiting);
    if (caller->present)
        fprintf(out, " %s at %s contacts the cluster, and is refused: %s\n", caller->name,
                caller->address, caller->refused);
}

void sites_print(const struct api_site *sites, size_t sites_nr, FILE *out)
{
    EACH_OF(sites, sites_nr, site) {
        fprintf(out, " Site %s", site->name);
        if (site->role[0] != '\0')
            fprintf(out, " (%s)", site->role);
        fputs(site->reachable ? "" : ", unreachable", out);
        if (site->lag_seconds.known)
            fprintf(out, ", %u s behind", (unsigned)site->lag_seconds.value);
        fprintf(out, "%s%s\n", site->if_lost[0] != '\0' ? ": if lost, " : "", site->if_lost);
    }
}

/* As the nodes take it. */
static uint32_t configured_ttl_ms(const struct cluster *c)
{
    text_auto *text = json_dumps(json_object_get(c->state, "config"), JSON_COMPACT);
    char errmsg[ERRMSG_LEN];
    bool fractions = json_is_true(json_object_get(json_object_get(c->state, "cluster"), "fractional_ttl"));
    uint32_t ttl_ms = UINT32_MAX;
    struct dynconf parsed;

    if (text != NULL && dynconf_parse_stored(text, NULL, &parsed, NULL, errmsg) == 0) {
        ttl_ms = dynconf_lease_ms(&parsed, fractions);
        dynconf_close(&parsed);
    }
    return ttl_ms;
}

static void trouble_print(const struct api_member *member, const char *kind, const char *detail, FILE *out)
{
    if (detail[0] != '\0')
        fprintf(out, " %s %s %s\n", member->name, kind, detail);
}

static void footer_print(const struct cluster *c, FILE *out)
{
    const struct api_scheduled_switchover *scheduled = &c->api.scheduled_switchover;
    const struct api_replacing *replacing = &c->api.replacing;
    const struct api_procedure *procedure = &c->api.procedure;
    const struct api_procedure *restore = &c->api.restore;
    const json_t *lock = json_object_get(c->state, "lock");
    json_int_t lock_ttl_ms = json_integer_value(json_object_get(lock, "ttl_ms"));
    uint32_t ttl_ms = configured_ttl_ms(c);

    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (member->reason[0] != '\0' &&
            !member->task_percent.known) /* that says it all */
            fprintf(out, " %s: %s\n", member->name, member->reason);
        if (member->disk_full)
            fprintf(out, " %s: its data or WAL disk is full\n", member->name);
        trouble_print(member, "cannot serve the data correctly:", member->cannot_serve, out);
        trouble_print(member, "has damaged pages:", member->damaged_pages, out);
        trouble_print(member, "runs with the last working configuration:", member->config_fallback, out);
        trouble_print(member, "refuses", member->config_refused, out);
    }
    sites_print(c->api.sites, c->api.sites_nr, out);
    refusals_print(c, out);
    if (c->api.membership[0] != '\0')
        fprintf(out, " Membership: %s\n", c->api.membership);
    else if (replacing->present) /* nobody leads the Raft group at the moment */
        fprintf(out, " Membership: %s replaces %s\n", replacing->new, replacing->old);
    if (procedure->present)
        fprintf(out, " In progress: %s; see `pgquorum procedure attach`\n", procedure->kind);
    if (restore->present)
        fprintf(out, " Unfinished restore: %s; see `pgquorum restore status`\n",
                strcmp(restore->step, "trial") == 0 ? "it has switched" : "a copy is ready");
    if (cluster_paused(c))
        fprintf(out, " Maintenance mode: on\n");
    if (scheduled->present) {
        fprintf(out, " Switchover scheduled at: %s\n", scheduled->at);
        if (scheduled->from[0] != '\0')
            fprintf(out, "%24s: %s\n", "from", scheduled->from);
        if (scheduled->to[0] != '\0')
            fprintf(out, "%24s: %s\n", "to", scheduled->to);
    }
    if (cluster_leader(c) != NULL && lock_ttl_ms > ttl_ms)
        fprintf(out, " ttl %.7g, %.7g until the longer leases have expired and all members are upgraded\n",
                ttl_ms / 1000.0, (double)lock_ttl_ms / 1000);
    if (json_is_true(json_object_get(lock, "abandoned")))
        fprintf(out, " PostgreSQL of %s may still accept writes: its agent was stopped in maintenance mode\n",
                member_text(lock, "holder"));
}

static const char *state_colour(const char *text)
{
    static const char *const good[] = {"running", "streaming", NULL};
    static const char *const bad[] = {"unreachable", "refused", "crashed", "stopped", "start failed", "stop failed",
                                      "unknown", NULL};

    if (text_listed(good, text))
        return NULL;
    return text_listed(bad, text) ? "31" : "33";
}

static const char *role_colour(const char *text)
{
    return strcmp(text, "Leader") == 0 || strcmp(text, "Standby Leader") == 0 ? "1;32" : NULL;
}

/* `site` is NULL for all members. */
static void members_print(const struct cli *cli, const struct cluster *c, enum format format, bool extended,
                          const char *site)
{
    const char *system_id = json_string_value(json_object_get(c->state, "initialize"));
    bool pretty = is_pretty(format);
    struct column columns[LIST_COLUMNS_MAX] = {
        {"Cluster", false, NULL},
        {"Member", false, NULL},
        {"Host", false, NULL},
        {"Role", false, cli->colours ? role_colour : NULL},
        {"State", false, cli->colours ? state_colour : NULL},
        {"TL", true, NULL},
        {"Receive LSN", true, NULL},
        {pretty ? "Lag" : "Receive Lag", true, NULL},
        {"Replay LSN", true, NULL},
        {pretty ? "Lag" : "Replay Lag", true, NULL},
        {"Pending restart", false, NULL},
        {"Pending restart reason", false, NULL},
        {"Scheduled restart", false, NULL},
        {"Tags", false, NULL},
        {"Progress", false, NULL},
        {"Site", false, NULL},
    };
    struct column *shown = pretty ? columns + 1 : columns;
    size_t n = LIST_COLUMNS_MAX - pretty, optional = !extended ? EXTRA_PENDING : pretty ? EXTRA_PROGRESS : EXTRA_SITE;
    json_auto_t *rows = rows_build(c, format, site);
    bool site_first = sites_vary(c);
    char title[CLI_TEXT_LEN];

    /* A member that has started without a majority knows the members, but has not applied its Raft log. */
    if (system_id == NULL && !c->quorum && json_array_size(rows) > 0)
        system_id = "no majority";
    snprintf(title, sizeof(title), " Cluster: %s (%s) ", c->name,
             system_id == NULL ? "uninitialized" : system_id[0] == '\0' ? "initializing" : system_id);
    if (site_first) /* before Member, as in Patroni */
        column_move_last(shown, n, pretty ? 0 : 1, rows);
    n = columns_drop(shown, n, n - EXTRA_NR + site_first + optional, rows);
    trust_print(c, pretty, pretty ? cli->io.out : cli->io.err);
    table_print(cli->io.out, format, title, shown, n, rows);
    if (pretty)
        footer_print(c, cli->io.out);
}

void cluster_print(const struct cli *cli, const struct cluster *c, enum format format, bool extended)
{
    members_print(cli, c, format, extended, NULL);
}

/* ---- verbs ---- */

static int list_once(struct cli *cli, enum format format)
{
    unsigned n = cli->args.texts_nr;
    char stamp[64];

    if (cli_flag(cli, "timestamp")) {
        cli_timestamp(cli, 0, stamp, sizeof(stamp));
        cli_say(cli, "%s", stamp);
    }
    for (unsigned i = 0; i < (n > 0 ? n : 1); i++) {
        cluster_auto c = {0};
        int rv = cluster_find(cli, n > 0 ? cli->args.texts[i] : NULL, &c);

        if (rv != 0)
            return rv;
        members_print(cli, &c, format, cli_flag(cli, "extended"), cli_text(cli, "site"));
    }
    return 0;
}

int watch_get(const struct cli *cli, unsigned *ret_ms)
{
    const char *text = cli_text(cli, "watch");
    double seconds;
    char *end;

    *ret_ms = cli_flag(cli, "W") ? WATCH_MS : 0;
    if (text == NULL)
        return 0;
    seconds = strtod(text, &end);
    if (end == text || *end != '\0' || !(seconds > 0) || seconds > 86400)
        return cli_usage_error(
            cli, "Invalid value for '--watch' / '-w': '%s' is not a valid float.", text);
    *ret_ms = seconds < 0.001 ? 1 : (unsigned)(seconds * 1000);
    return 0;
}

/* On a terminal each look is written over the last one: the screen does not flicker. */
static void list_repaint(struct cli *cli, enum format format)
{
    FILE *terminal = cli->io.out;
    text_auto *text = NULL;
    size_t len = 0;
    FILE *memory = open_memstream(&text, &len);

    if (memory == NULL)
        return;
    cli->io.out = memory;
    (void)list_once(cli, format);
    fclose(memory);
    cli->io.out = terminal;
    fputs("\033[H", terminal);
    for (size_t i = 0; i < len; i++) {
        if (text[i] == '\n')
            fputs("\033[K", terminal);
        fputc(text[i], terminal);
    }
    fputs("\033[J", terminal);
}

static int list_run(struct cli *cli, enum format format)
{
    struct wait wait = wait_begin(cli, NULL, WAIT_FOREVER, 0);
    int rv = watch_get(cli, &wait.pause_ms);

    if (rv != 0)
        return rv;
    if (wait.pause_ms == 0)
        return list_once(cli, format);
    if (cli->terminal)
        fputs("\033[2J", cli->io.out);
    do { /* a failed look is not the end of watching */
        if (cli->terminal)
            list_repaint(cli, format);
        else
            (void)list_once(cli, format);
    } while (wait_again(&wait));
    return 0;
}

int list_verb(struct cli *cli)
{
    enum format format;
    int rv = format_get(cli, &format);

    return rv != 0 ? rv : list_run(cli, format);
}

int topology_verb(struct cli *cli)
{
    return list_run(cli, FORMAT_TOPOLOGY);
}
