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
static bool ports_shown(const json_t *members)
{
    EACH_ITEM_AT(members, i, one) {
        const json_t *port = json_object_get(one, "port");
        const char *host = member_text(one, "host");

        if (json_is_integer(port) && json_integer_value(port) != 5432)
            return true;
        for (size_t j = 0; j < i && host[0] != '\0'; j++) {
            if (member_is(json_array_get(members, j), "host", host))
                return true;
        }
    }
    return false;
}

static json_t *host_cell(const json_t *member, bool with_port)
{
    const char *host = member_text(member, "host");
    const json_t *port = json_object_get(member, "port");

    if (host[0] == '\0')
        return json_null();
    if (!with_port || !json_is_integer(port))
        return json_string(host);
    return json_sprintf("%s:%d", host, (int)json_integer_value(port));
}

static json_t *lag_cell(const json_t *lag)
{
    json_int_t bytes = json_integer_value(lag), mb = bytes >> 20, rest = bytes & ((1 << 20) - 1);

    if (!json_is_integer(lag))
        return json_null();
    return json_integer(rest > 1 << 19 || (rest == 1 << 19 && mb % 2 == 1) ? mb + 1 : mb);
}

/* Receive or replay position; a member that publishes `lsn` only is shown by its state. */
static void position_cells(json_t *row, const json_t *member, bool receive)
{
    const json_t *lsn = json_object_get(member, receive ? "receive_lsn" : "replay_lsn");
    const json_t *lag = json_object_get(member, receive ? "receive_lag" : "replay_lag");
    bool old = json_object_get(member, "receive_lsn") == NULL &&
               json_object_get(member, "replay_lsn") == NULL;

    if (member_is_leader(member))
        lsn = lag = NULL;
    else if (old && receive == (strcmp(member_text(member, "state"), "streaming") == 0))
        lsn = json_object_get(member, "lsn"), lag = json_object_get(member, "lag");
    json_array_append_new(row, json_pack("s?", json_string_value(lsn)));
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

static json_t *reason_cell(const json_t *member, enum format format)
{
    const char *gap = "", *next_gap = format == FORMAT_TSV ? ", " : "\n"; /* a member is one line there */
    json_t *reasons = json_object_get(member, "pending_restart_reason");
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

static json_t *scheduled_cell(const json_t *member)
{
    const json_t *scheduled = json_object_get(member, "scheduled_restart");
    const char *version = member_text(scheduled, "postgres_version");
    const char *schedule = member_text(scheduled, "schedule");

    if (schedule[0] == '\0')
        return json_null();
    return json_sprintf("%s%s%s", schedule, version[0] != '\0' ? " if version < " : "", version);
}

/* One tag a line, or on one line as {a: 1, b: x}. */
static json_t *tags_cell(const json_t *member, enum format format)
{
    json_t *tags = json_object_get(member, "tags");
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
static json_t *state_cell(const json_t *member, bool pretty)
{
    const json_t *percent = json_object_get(member, "task_percent");
    const char *state = member_text(member, "state");
    int number = (int)json_integer_value(percent);

    if (pretty && member_text(member, "refused")[0] != '\0')
        return json_string("refused");
    if (!pretty || !json_is_integer(percent))
        return json_string(state);
    if (strcmp(state, "creating replica") == 0)
        return json_sprintf("%s (%d%%)", state, number);
    return json_sprintf("%s (%s %d%%)", state, member_text(member, "task"), number);
}

static json_t *progress_cell(const json_t *member, enum format format)
{
    json_t *percent = json_object_get(member, "task_percent");

    if (!json_is_integer(percent) || is_pretty(format))
        return json_null();
    if (format == FORMAT_TSV)
        return json_sprintf("%d%%", (int)json_integer_value(percent));
    return json_pack("{s:O,s:O*,s:O*}", "percent", percent, "bytes",
                     json_object_get(member, "task_bytes"), "total_bytes",
                     json_object_get(member, "task_total_bytes"));
}

/* ---- the table ---- */

struct listing {
    const struct cluster *cluster;
    enum format format;
    json_t *members, *rows; /* the members are sorted by name */
    json_t *done;           /* the names of those that have a row, as keys */
};

/* `depth` is 0 outside a branch of the topology. */
static void row_append(struct listing *l, const json_t *member, unsigned depth)
{
    const char *name = member_text(member, "name");
    const json_t *timeline = json_object_get(member, "timeline");
    json_t *row = json_pack("[o, o, o, o, O?]",
                            depth > 0 ? json_sprintf("%*s %s", 2 * (int)depth - 1, "+", name) : json_string(name),
                            host_cell(member, ports_shown(cluster_members(l->cluster))),
                            role_cell(member_text(member, "role")), state_cell(member, is_pretty(l->format)),
                            json_is_integer(timeline) ? timeline : NULL);

    position_cells(row, member, true);
    position_cells(row, member, false);
    json_array_append_new(row, member_flag(member, "pending_restart") ? json_string("*") : json_null());
    json_array_append_new(row, reason_cell(member, l->format));
    json_array_append_new(row, scheduled_cell(member));
    json_array_append_new(row, tags_cell(member, l->format));
    json_array_append_new(row, progress_cell(member, l->format));
    json_array_append_new(row, json_pack("s?", json_string_value(json_object_get(member, "site"))));
    if (!is_pretty(l->format))
        json_array_insert_new(row, 0, json_string(l->cluster->name));
    json_array_append_new(l->rows, row);
    json_add_true(l->done, name, true);
}

/* The standbys that stream from the standby `parent`, or with NULL from the leader, each followed by its own. */
static void branch_append(struct listing *l, const json_t *parent, unsigned depth)
{
    EACH_ITEM(l->members, member) {
        const json_t *from = json_find_named(l->members, member_text(json_object_get(member, "tags"), "replicatefrom"));

        if (from == NULL && json_object_get(member, "site") != NULL) /* a standby site cascades without a tag */
            from = json_find_named(l->members, member_text(json_object_get(member, "pgquorum"), "upstream"));
        if (from == member || member_is_leader(from))
            from = NULL;
        if (from == parent && !member_flag(l->done, member_text(member, "name"))) {
            row_append(l, member, depth);
            branch_append(l, member, depth + 1);
        }
    }
}

static json_t *rows_build(const struct cluster *c, enum format format, const char *site)
{
    json_auto_t *sorted = json_array(), *done = json_object();
    struct listing l = {.cluster = c, .format = format, .members = sorted, .rows = json_array(), .done = done};

    EACH_ITEM(cluster_members(c), member) {
        size_t at = 0;

        if (site != NULL && !member_is(member, "site", site))
            continue;
        while (at < json_array_size(sorted) &&
               strcmp(member_text(json_array_get(sorted, at), "name"), member_text(member, "name")) <= 0)
            at++;
        json_array_insert(sorted, at, member);
    }
    EACH_ITEM(sorted, member) {
        if (format != FORMAT_TOPOLOGY || member_is_leader(member))
            row_append(&l, member, 0);
    }
    branch_append(&l, NULL, 1);
    EACH_ITEM(sorted, member) { /* those that name each other as upstream */
        if (!member_flag(done, member_text(member, "name")))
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
    const char *first = member_text(json_array_get(cluster_members(c), 0), "site");

    EACH_ITEM(cluster_members(c), member) {
        if (strcmp(member_text(member, "site"), first) != 0)
            return true;
    }
    return false;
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
    const json_t *voters = json_object_get(c->document, "voters");
    const char *from = strstr(c->base, "://");

    from = from != NULL ? from + 3 : c->base;
    if (pretty && json_array_size(voters) > 0) {
        fputs("voters:", out);
        EACH_ITEM_AT(voters, i, voter)
            fprintf(out, "%s %s", i > 0 ? "," : "", json_string_value(voter));
        fputs("\n", out);
    }
    if (!c->quorum)
        fprintf(out, "no quorum: %s of %s reaches no majority of the voters; this is what it knew last\n", from, c->name);
    if (c->age_ms > AGE_SHOWN_MS)
        fprintf(out, "age: %" JSON_INTEGER_FORMAT ".%" JSON_INTEGER_FORMAT " s, according to %s\n",
                (json_int_t)(c->age_ms / 1000), (json_int_t)(c->age_ms % 1000 / 100), from);
}

void refusals_print(const struct cluster *c, FILE *out)
{
    const json_t *caller = json_object_get(c->document, "refused_caller");

    EACH_ITEM(cluster_members(c), member) {
        if (member_text(member, "refused")[0] != '\0')
            fprintf(out, " No connection to %s: %s\n", member_text(member, "name"), member_text(member, "refused"));
    }
    if (member_text(c->document, "waiting")[0] != '\0')
        fprintf(out, " %s takes no part in a cluster: %s\n", c->base, member_text(c->document, "waiting"));
    if (caller != NULL)
        fprintf(out, " %s at %s contacts the cluster, and is refused: %s\n", member_text(caller, "name"),
                member_text(caller, "address"), member_text(caller, "refused"));
}

void sites_print(const json_t *document, FILE *out)
{
    EACH_ITEM(json_object_get(document, "sites"), site) {
        fprintf(out, " Site %s", member_text(site, "name"));
        if (json_given(site, "role") != NULL)
            fprintf(out, " (%s)", member_text(site, "role"));
        fputs(member_flag(site, "reachable") ? "" : ", unreachable", out);
        if (json_given(site, "lag_seconds") != NULL)
            fprintf(out, ", %u s behind", (unsigned)member_count(site, "lag_seconds"));
        fprintf(out, "%s%s\n", json_given(site, "if_lost") != NULL ? ": if lost, " : "", member_text(site, "if_lost"));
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

static void footer_print(const struct cluster *c, FILE *out)
{
    static const char *const troubles[][2] = {{"cannot_serve", "cannot serve the data correctly:"},
                                              {"damaged_pages", "has damaged pages:"},
                                              {"config_fallback", "runs with the last working configuration:"},
                                              {"config_refused", "refuses"}};
    const json_t *scheduled = json_object_get(c->document, "scheduled_switchover");
    const json_t *replacing = json_object_get(c->document, "replacing");
    const json_t *procedure = json_object_get(c->document, "procedure");
    const json_t *restore = json_object_get(c->document, "restore");
    const json_t *lock = json_object_get(c->state, "lock");
    json_int_t lock_ttl_ms = json_integer_value(json_object_get(lock, "ttl_ms"));
    uint32_t ttl_ms = configured_ttl_ms(c);

    EACH_ITEM(cluster_members(c), member) {
        if (member_text(member, "reason")[0] != '\0' &&
            json_object_get(member, "task_percent") == NULL) /* that says it all */
            fprintf(out, " %s: %s\n", member_text(member, "name"), member_text(member, "reason"));
        if (json_is_true(json_object_get(member, "disk_full")))
            fprintf(out, " %s: its data or WAL disk is full\n", member_text(member, "name"));
        for (size_t k = 0; k < sizeof(troubles) / sizeof(troubles[0]); k++) {
            if (member_text(member, troubles[k][0])[0] != '\0')
                fprintf(out, " %s %s %s\n", member_text(member, "name"), troubles[k][1], member_text(member, troubles[k][0]));
        }
    }
    sites_print(c->document, out);
    refusals_print(c, out);
    if (member_text(c->document, "membership")[0] != '\0')
        fprintf(out, " Membership: %s\n", member_text(c->document, "membership"));
    else if (json_is_object(replacing)) /* nobody leads the Raft group at the moment */
        fprintf(out, " Membership: %s replaces %s\n", member_text(replacing, "new"), member_text(replacing, "old"));
    if (json_is_object(procedure))
        fprintf(out, " In progress: %s; see `pgquorum procedure attach`\n", member_text(procedure, "kind"));
    if (json_is_object(restore))
        fprintf(out, " Unfinished restore: %s; see `pgquorum restore status`\n",
                strcmp(member_text(restore, "step"), "trial") == 0 ? "it has switched" : "a copy is ready");
    if (cluster_paused(c))
        fprintf(out, " Maintenance mode: on\n");
    if (scheduled != NULL) {
        fprintf(out, " Switchover scheduled at: %s\n", member_text(scheduled, "at"));
        if (member_text(scheduled, "from")[0] != '\0')
            fprintf(out, "%24s: %s\n", "from", member_text(scheduled, "from"));
        if (member_text(scheduled, "to")[0] != '\0')
            fprintf(out, "%24s: %s\n", "to", member_text(scheduled, "to"));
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
