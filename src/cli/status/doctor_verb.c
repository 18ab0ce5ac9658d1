/* doctor: prints the agents' findings (GET /findings), and those that only a client can make. Exits 1 if one is wrong.
 * status: the same judgement in short, with the members, where clients connect, and the last backup. */

#include "cli/client/connection.h"
#include "cli/client/foreign.h"
#include "cli/client/login.h"
#include "cli/config/validate.h"
#include "cli/database/lag.h"
#include "disks.h"
#include "doctor.h"

#include "os/blocking_sql.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <string.h>

enum { STATUS_FINDINGS = 5,
       ADDRESSES_MAX = 1 << 16 };

static const char *const colours[] = {[FINDING_NOTE] = "36", [FINDING_RISK] = "33", [FINDING_WRONG] = "31"};

struct doctor {
    const struct cli *cli;
    const struct cluster *cluster;
    struct judgement judgement;
    bool judged;                  /* the node that the search chose has given its findings */
    char certificate[ERRMSG_LEN]; /* why this host has refused that of the node that it asked last; "" it has not */
};

static bool is_about(const char *subject, const char *member)
{
    return member == NULL || strcmp(subject, member) == 0;
}

static struct api_passed passed_at(const struct judgement *j, size_t i)
{
    return api_passed_of(NULL, json_array_get(j->passed, i));
}

static void forget_passed(struct judgement *j, const char *member)
{
    for (size_t i = json_array_size(j->passed); i > 0; i--) {
        if (same_text(passed_at(j, i - 1).member, member))
            json_array_remove(j->passed, i - 1);
    }
}

static bool has_passed(const struct judgement *j, const char *what)
{
    for (size_t i = 0; i < json_array_size(j->passed); i++) {
        if (same_text(passed_at(j, i).what, what))
            return true;
    }
    return false;
}

/* Takes what the answer says about `member`, or everything if that is NULL. A member's own list of passed checks
 * replaces what another node has heard of them. */
static void take_answer(struct judgement *j, const struct api_findings *answer, const char *member)
{
    unsigned known_nr = j->nr;

    EACH_OF(answer->findings, answer->findings_nr, entry) {
        if (is_about(entry->member, member))
            finding_import(j, entry, known_nr);
    }
    if (member != NULL && member[0] != '\0')
        forget_passed(j, member);
    EACH_OF(answer->passed, answer->passed_nr, entry) {
        if (is_about(entry->member, member) && !has_passed(j, entry->what))
            judgement_pass(j, entry->member, "%s", entry->what);
    }
}

/* A node knows best about itself, above all when it is cut off from the others. Returns the HTTP status, 0 for none. */
static int ask_node(struct doctor *d, const char *base, unsigned timeout_ms, bool *ret_taken)
{
    call_auto call = {.by_network = true};
    int status = cli_call(d->cli, base, "GET", "/findings", NULL, timeout_ms, &call) ? call.status : 0;
    document_auto struct api_findings answer = {0};

    snprintf(d->certificate, sizeof(d->certificate), "%s", call.err == ERR_AUTH ? call.errmsg : "");
    if (call.err == ERR_AUTH) { /* this host's agent answers at its socket, and may know the cause */
        http_call_close(&call);
        call = (struct http_call){0};
        status = cli_call(d->cli, base, "GET", "/findings", NULL, timeout_ms, &call) ? call.status : 0;
    }
    answer = api_findings_take(status == 200 ? json_loads(buf_cstr(&call.answer), 0, NULL) : NULL);
    *ret_taken = answer.findings != NULL;
    take_answer(&d->judgement, &answer, d->judged ? answer.node : NULL);
    return status;
}

/* The agents judge the port of a member that they hear from: it may be closed to this host on purpose. If they miss
 * the member too, its port is not the cause, and their finding needs no more grace. */
static void add_unreachable(struct doctor *d, const struct api_member *member)
{
    const char *name = member->name;
    struct judgement *j = &d->judgement;
    const struct finding *missed = judgement_find(j, "member_unreachable", name);
    bool is_heard = d->judged && member->state != API_UNREACHABLE;

    if (missed == NULL && !is_heard)
        missed = judgement_find(j, "member_too_old", name);
    if (missed != NULL) {
        j->list[missed - j->list].level = FINDING_WRONG;
    } else if (d->certificate[0] != '\0') {
        FINDING_ADD(j, api_certificate_refused, name, name, d->certificate)->level =
            is_heard ? FINDING_NOTE : FINDING_WRONG;
    } else if (judgement_find(j, "api_unreachable", name) == NULL) {
        FINDING_ADD(j, api_unreachable, name, name, member->api_url, "this host")->level =
            is_heard ? FINDING_NOTE : FINDING_WRONG;
    }
}

static void ask_members(struct doctor *d)
{
    struct judgement *j = &d->judgement;
    char base[URL_LEN];
    bool taken;

    EACH_OF(d->cluster->api.members, d->cluster->api.members_nr, member) {
        const char *name = member->name;
        unsigned timeout_ms = member->state == API_UNREACHABLE ? CLI_FIND_MS : CLI_PATIENT_MS;
        int status;

        /* It was admitted a moment ago, or the agents judge its absence in a reboot. */
        if (!member_base(member, base) || judgement_find(j, "reboot_unfinished", name) != NULL)
            continue;
        status = ask_node(d, base, timeout_ms, &taken);
        if (status == 0 && foreign_at_member(d->cli, member))
            FINDING_ADD(j, foreign_cluster, name, name, base);
        else if (status == 0)
            add_unreachable(d, member);
        else if (!taken && (d->judged || !same_text(base, d->cluster->base))) /* else report() has said it */
            FINDING_ADD(j, not_judged, name, name);
    }
    /* This host's node may no longer be a member. */
    if (d->cli->nodes == NULL && d->cli->config->name != NULL &&
        cluster_member(d->cluster, d->cli->config->name) == NULL && cluster_own_base(d->cli, base))
        (void)ask_node(d, base, CLI_FIND_MS, &taken);
}

static void add_weak_secret(void *ctx, const char *text)
{
    FINDING_ADD(ctx, weak_secret, NULL, text);
}

/* No agent reports these, since its findings need no credentials. */
static void check_own_file(struct doctor *d)
{
    const struct config *config = d->cli->config;

    if (config->restapi.listen != NULL && config->restapi.username == NULL && config->restapi.allow_unauthenticated)
        FINDING_ADD(&d->judgement, api_unauthenticated, NULL);
    weak_secrets(config, add_weak_secret, &d->judgement);
}

static bool restores_have_ended(const struct doctor *d)
{
    document_auto struct api_procedures all =
        api_procedures_take(cli_get_json(d->cli, d->cluster->base, "/procedures"));

    return all.quorum &&
           !ANY_OF(all.procedures, all.procedures_nr, p, procedure_is_open(p) && same_text(p->kind, PROCEDURE_RESTORE));
}

static void add_restore_directory(void *ctx, const struct neighbour *row, const char *path)
{
    struct doctor *d = ctx;
    const char *name = d->cli->config->name;

    if (row == &neighbours[NEIGHBOUR_RESTORE] && restores_have_ended(d))
        FINDING_ADD(&d->judgement, restore_directory_kept, name, name, path, name);
}

/* An undo leaves the worker's former data, and nothing removes that later. */
static void check_own_directories(struct doctor *d)
{
    const struct config *config = d->cli->config;

    if (config->postgresql.data_dir != NULL && config->name != NULL && cluster_member(d->cluster, config->name) != NULL)
        neighbours_visit(config->postgresql.data_dir, add_restore_directory, d);
}

static void print_line(const struct cli *cli, const char *level, const char *colour, const char *what)
{
    if (cli->colours)
        fprintf(cli->io.out, "\033[%sm%-5s\033[0m", colour, level);
    else
        fprintf(cli->io.out, "%-5s", level);
    cli_say(cli, "  %s", what);
}

static void print_pretty(const struct cli *cli, const struct judgement *j)
{
    EACH_OF(j->list, j->nr, f) {
        print_line(cli, finding_level_name(f->level), colours[f->level], f->what);
        if (f->quote[0] != '\0' && cli_text(cli, "bundle") == NULL)
            cli_say(cli, "       %s", f->quote);
        cli_say(cli, "       -> %s\n          %s: %s", f->advice, f->code, f->runbook);
    }
    for (size_t i = 0; i < json_array_size(j->passed); i++)
        print_line(cli, "ok", "32", passed_at(j, i).what);
}

static void print_table(const struct cli *cli, const struct judgement *j, enum format format)
{
    static const struct column columns[] = {{"Level", false, NULL}, {"Finding", false, NULL}, {"Advice", false, NULL},
                                            {"Code", false, NULL},  {"Member", false, NULL},  {"Runbook", false, NULL}};
    json_auto_t *rows = json_array();

    EACH_OF(j->list, j->nr, f)
        json_array_append_new(rows, json_pack("[s,s,s,s,s?,s]", finding_level_name(f->level), f->what, f->advice, f->code,
                                              f->member[0] != '\0' ? f->member : NULL, f->runbook));
    for (size_t i = 0; i < json_array_size(j->passed); i++)
        json_array_append_new(rows, json_pack("[s,s,n,n,n,n]", "ok", passed_at(j, i).what));
    table_print(cli->io.out, format, NULL, columns, sizeof(columns) / sizeof(columns[0]), rows);
}

/* The list is sorted, so the notes are at its end. */
static void keep_what_needs_action(struct judgement *j)
{
    while (j->nr > 0 && j->list[j->nr - 1].level == FINDING_NOTE)
        j->nr--;
    json_array_clear(j->passed);
}

/* The advice of these findings has the size and place of kept data, and the command that frees it. */
static void list_kept_data(const struct judgement *j, struct buf *out)
{
    static const char *const codes[] = {"commits_missing", "files_kept", "old_copy_kept", "restore_directory_kept",
                                        NULL};

    EACH_OF(j->list, j->nr, f) {
        if (text_listed(codes, f->code))
            buf_printf(out, "%sKept data: %s", out->len > 0 ? "\n" : "", f->advice);
    }
}

/* The lag of an import needs a superuser's login. Without one, its finding is shown. */
static void list_imports(const struct cli *cli, const struct cluster *c, const struct judgement *j, struct buf *out)
{
    const struct finding *found = FIRST_OF(j->list, j->nr, f, starts_with(f->code, "import_"));
    const struct api_member *leader = cluster_leader(c);
    conn_auto *primary = NULL;
    json_auto_t *imports = NULL;

    if (found == NULL)
        return;
    if (leader != NULL && cli->config->postgresql.superuser.username != NULL)
        primary = connect_as(cli->config, (struct login){.member = leader});
    imports = imports_describe(primary, c);
    json_object_set(cli->result, "imports", imports);
    if (imports == NULL)
        buf_printf(out, "%sImport: %s", out->len > 0 ? "\n" : "", found->what);
    EACH_ITEM(imports, each)
        buf_printf(out, "%s%s", out->len > 0 ? "\n" : "", member_text(each, "text"));
}

static void print_route(const struct cli *cli, const struct cluster *c, enum connection_route route)
{
    static const char *const remarks[] = {[VIA_MEMBERS] = "connection strings: pgquorum dsn -f uri",
                                          [VIA_VIP] = "virtual IP; pgquorum dsn -f uri --via vip",
                                          [VIA_PGBOUNCER] = "PgBouncer; pgquorum dsn -f uri --via pgbouncer"};
    buf_auto addresses = {.max = ADDRESSES_MAX};

    connection_write_addresses(cli, c, &(struct connection){.driver = FOR_ANY, .route = route}, &addresses);
    json_add_text(cli->result, route == VIA_PGBOUNCER ? "pgbouncer_addresses" : "addresses", buf_cstr(&addresses));
    if (addresses.len > 0)
        cli_say(cli, "Clients connect to: %s (%s)", buf_cstr(&addresses), remarks[route]);
}

/* `j` has only what needs action. */
static void print_status(const struct cli *cli, const struct cluster *c, const struct judgement *j, const char *more)
{
    const struct api_backups *backups = &c->api.backups;

    if (j->nr == 0)
        cli_say(cli, "The cluster %s is healthy.", c->name);
    else
        cli_say(cli, "The cluster %s %s. For details and advice: pgquorum doctor", c->name,
                judgement_level(j) == FINDING_WRONG ? "NEEDS ATTENTION" : "works, but with risks");
    for (unsigned i = 0; i < j->nr && i < STATUS_FINDINGS; i++)
        print_line(cli, finding_level_name(j->list[i].level), colours[j->list[i].level], j->list[i].what);
    if (j->nr > STATUS_FINDINGS)
        cli_say(cli, "       and %u more", j->nr - STATUS_FINDINGS);
    cluster_print(cli, c, FORMAT_PRETTY, false);
    print_route(cli, c, connection_usual_route(c));
    print_route(cli, c, VIA_PGBOUNCER);
    disks_print(cli, c);
    if (more[0] != '\0')
        cli_say(cli, "%s", more);
    if (backups->last_backup[0] != '\0')
        cli_say(cli, "Last backup: %s, in %s", backups->last_backup, backups->repository);
    else if (c->quorum && !member_in_role(cluster_leader(c), API_STANDBY_LEADER)) /* that takes no backups */
        cli_say(cli, "Last backup: none by pgquorum; run `pgquorum backup %s`", backups->present ? "now" : "setup");
}

static void record_member(const struct cli *cli, const struct api_member *member)
{
    json_t *row = json_pack("{s:b}", "pending_restart", member->pending_restart);

    json_add_text(row, "name", member->name);
    json_add_text(row, "role", member->role_text);
    json_add_text(row, "state", member->state_text);
    json_add_text(row, "host", member->host);
    json_add(row, "port", member->port != 0 ? json_integer((json_int_t)member->port) : NULL);
    json_add_text(row, "site", member->site);
    json_add(row, "timeline", member->timeline != 0 ? json_integer((json_int_t)member->timeline) : NULL);
    json_add(row, "lag", json_number_json(member->lag));
    json_array_append_new(result_list(cli, "members"), row);
}

/* `j` still has the notes. A finding's quote is left out, since it may hold a row's values. */
static void record_status(const struct cli *cli, const struct cluster *c, const struct judgement *j)
{
    const struct api_backups *backups = &c->api.backups;
    json_t *findings = result_list(cli, "findings");
    enum finding_level level = judgement_level(j);

    json_add_text(cli->result, "scope", c->name);
    json_add_text(cli->result, "health", level > FINDING_NOTE ? finding_level_name(level) : "healthy");
    json_add_text(cli->result, "leader", member_name(cluster_leader(c)));
    json_add_text(cli->result, "last_backup", backups->last_backup);
    json_add_text(cli->result, "repository", backups->repository);
    EACH_OF(c->api.members, c->api.members_nr, member)
        record_member(cli, member);
    EACH_OF(j->list, j->nr, f) {
        json_array_append_new(findings, json_pack("{s:s, s:s, s:s?, s:s, s:s, s:s}", "level",
                                                  finding_level_name(f->level), "code", f->code, "member",
                                                  f->member[0] != '\0' ? f->member : NULL, "what", f->what, "advice",
                                                  f->advice, "runbook", f->runbook));
        if (f->level == FINDING_WRONG)
            result_fail(cli, "%s", f->what);
        else if (f->level == FINDING_RISK)
            result_warn(cli, "%s", f->what);
    }
}

static int report(struct cli *cli, struct cluster *c)
{
    struct doctor d = {.cli = cli, .cluster = c};
    buf_auto more = {.max = (size_t)FINDINGS_MAX * FINDING_TEXT_LEN};
    enum format format;
    bool taken, status = strcmp(cli->verb->name, "status") == 0, quiet = status || cli_flag(cli, "quiet");
    int rv = format_get(cli, &format);

    if (rv == 0)
        rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, c);
    if (rv != 0)
        return rv;
    if (c->base[0] == '\0')
        return cli_error(cli, "none of the nodes of cluster %s is known", c->name);
    (void)ask_node(&d, c->base, CLI_CALL_MS, &taken);
    d.judged = taken;
    if (!d.judged)
        FINDING_ADD(&d.judgement, not_judged, NULL, c->base);
    ask_members(&d);
    check_own_file(&d);
    check_own_directories(&d);
    judgement_sort(&d.judgement);
    list_kept_data(&d.judgement, &more);
    if (status) {
        list_imports(cli, c, &d.judgement, &more);
        record_status(cli, c, &d.judgement);
    }
    if (quiet)
        keep_what_needs_action(&d.judgement);
    if (status)
        print_status(cli, c, &d.judgement, buf_cstr(&more));
    else if (format == FORMAT_PRETTY)
        print_pretty(cli, &d.judgement);
    else if (!quiet || d.judgement.nr > 0)
        print_table(cli, &d.judgement, format);
    rv = d.judgement.failed ? cli_error(cli, "out of memory") : judgement_level(&d.judgement) == FINDING_WRONG;
    judgement_close(&d.judgement);
    return rv;
}

int doctor_verb(struct cli *cli)
{
    cluster_auto c = {0};

    return cli_text(cli, "bundle") != NULL ? doctor_bundle(cli, cli_text(cli, "bundle"), report) : report(cli, &c);
}
