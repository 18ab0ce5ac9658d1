#include "self_check.h"

#include "agent/postgres/configured.h"
#include "os/job.h"
#include "os/procfs.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/traits.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/join/needs.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    TICK_MS = 500,
    EVERY_MS = 300000, /* each library costs a process */
    SCAN_EVERY_MS = 10000
};

struct inspection {
    struct job job;
    struct self_check *check;
    struct agent *agent;
    json_t *facts; /* a copy of the input, to which the thread adds */
    char cannot_serve[REASON_LEN];
    bool lacks_library, lacks_locale;
};

/* A search for replaced libraries, and for REBOOT_DROP_IN. It is much cheaper than an inspection, and a witness needs
 * it too. */
struct library_scan {
    struct job job;
    struct self_check *check;
    struct local_status *local;
    uint64_t started_ms;
    int postmaster; /* 0 none */
    char of_postmaster[NAME_LEN], of_agent[NAME_LEN];
    bool reboots_after_apt;
};

/* ---- in the thread pool ---- */

static void scan_libraries(struct job *job)
{
    struct library_scan *scan = (struct library_scan *)job;

    procfs_replaced_library(scan->postmaster, scan->of_postmaster, NAME_LEN);
    procfs_replaced_library(getpid(), scan->of_agent, NAME_LEN);
    utf8_sanitize(scan->of_postmaster, strlen(scan->of_postmaster));
    utf8_sanitize(scan->of_agent, strlen(scan->of_agent));
    scan->reboots_after_apt = access(REBOOT_DROP_IN, F_OK) == 0;
}

/* A program of another major version is not an update of this server. */
static void add_installed(json_t *facts)
{
    buf_auto output = {0};
    bool ok = needs_run_in_agent(NULL, (const char *[]){member_text(facts, "program"), "-V", NULL}, &output);
    const char *at = ok ? strchr(buf_cstr(&output), ')') : NULL; /* "postgres (PostgreSQL) 15.20 ..." */
    char *end = NULL, text[TRAIT_LEN];
    long major = at != NULL ? strtol(at + 1, &end, 10) : 0;

    if (major > 0 && *end == '.' && major == strtol(member_text(facts, "running"), NULL, 10))
        json_add_text(facts, "installed",
                      trait_version((int)(major * 10000 + strtol(end + 1, NULL, 10) % 10000), text));
}

static void inspect(struct job *job)
{
    struct inspection *i = (struct inspection *)job;
    const struct needs_host host = {.program = member_text(i->facts, "program"), .run = needs_run_in_agent};
    json_auto_t *unmet = needs_unmet(&host, i->facts);
    const char *bin_dir = json_string_value(json_object_get(i->facts, "bin_dir"));

    /* The server's own glibc counts, if it tells: the agent may have been started before an update. */
    (void)json_object_update_missing_new(i->facts, join_platform(bin_dir));
    add_installed(i->facts);
    EACH_ITEM(unmet, need) {
        if (member_is(need, "kind", "locales"))
            i->lacks_locale = true;
        else
            i->lacks_library = true;
    }
    snprintf(i->cannot_serve, sizeof(i->cannot_serve), "%s", member_text(json_array_get(unmet, 0), "error"));
    if (json_given(i->facts, "collation") != NULL)
        snprintf(i->cannot_serve, sizeof(i->cannot_serve), "%s", member_text(i->facts, "collation"));
    utf8_sanitize(i->cannot_serve, strlen(i->cannot_serve));
}

/* ---- on the loop ---- */

static void libraries_scanned(struct job *job)
{
    const struct library_scan *scan = (struct library_scan *)job;

    scan->check->scan_ms = scan->started_ms + SCAN_EVERY_MS;
    scan->check->postmaster = scan->postmaster;
    memcpy(scan->check->replaced_library, scan->of_postmaster, NAME_LEN);
    memcpy(scan->local->replaced_library, scan->of_agent, NAME_LEN);
    scan->local->reboots_after_apt = scan->reboots_after_apt;
    job_free(job);
}

static void start_scan(struct self_check *c, const struct trials *trials, struct local_status *local, uint64_t now_ms)
{
    struct library_scan *scan = job_new(sizeof(*scan), scan_libraries);

    if (scan == NULL)
        return;
    c->scan_ms = UINT64_MAX;
    scan->check = c;
    scan->local = local;
    scan->started_ms = now_ms;
    scan->postmaster = trials->pg != NULL ? agent_facts(trials->agent)->pid : 0;
    job_start(&scan->job, trials->loop, &c->open_handles, NULL, libraries_scanned);
}

/* Publishes the result of an inspection. While the trials have no answers, as when the server cannot be queried,
 * earlier problems are not cleared. */
static void inspected(struct job *job)
{
    struct inspection *i = (struct inspection *)job;
    struct self_report *report = &i->check->report;
    bool complete = json_given(i->facts, "complete") != NULL;

    if (complete || report->traits.of[TRAIT_CHECKSUMS][0] == '\0')
        traits_read(i->facts, &report->traits);
    if (complete || i->cannot_serve[0] != '\0')
        memcpy(report->cannot_serve, i->cannot_serve, sizeof(report->cannot_serve));
    if (complete)
        report->lacks = (struct lacks){0};
    report->lacks.library |= i->lacks_library;
    report->lacks.collation |= i->lacks_locale || json_given(i->facts, "collation") != NULL;
    report->lacks.tablespace |= json_given(i->facts, "tablespace") != NULL;
    report->lacks.database |= json_given(i->facts, "database_refused") != NULL;
    report->sorts_by_glibc = json_given(i->facts, "sorts_by_glibc") != NULL || (report->sorts_by_glibc && !complete);
    snprintf(report->replaced_library, NAME_LEN, "%s", complete ? member_text(i->facts, "replaced_library") : "");
    report->postmaster = (int)member_count(i->facts, "postmaster");
    agent_publish_self_report(i->agent, report);
    i->check->running = false;
    json_decref(i->facts);
    job_free(job);
}

/* A package update has replaced the running program's file. This reads no disk. */
static bool program_replaced(int pid)
{
    char path[32], target[PG_PATH_LEN] = "";

    snprintf(path, sizeof(path), "/proc/%d/exe", pid);
    return readlink(path, target, sizeof(target) - 1) > 0 && strstr(target, " (deleted)") != NULL;
}

/* All that an inspection depends on, as far as the loop can see it. */
static json_t *gather(const struct self_check *c, const struct trials *trials)
{
    static const enum trial sources[] = {TRIAL_server, TRIAL_collations, TRIAL_databases};
    const struct pg_facts *pg = agent_facts(trials->agent);
    /* A running postmaster may not see a locale that has been installed since its start. */
    const char *without_locale = trials_database_with_error(trials, "locale is incompatible with operating system");
    char program[PG_PATH_LEN], version[TRAIT_LEN];
    json_t *input = json_pack("{s:i, s:b}", "reloads", (int)trials->reloads, "replaced", program_replaced(pg->pid));
    bool complete = true;

    for (size_t i = 0; i < sizeof(sources) / sizeof(sources[0]); i++) {
        needs_add(input, trials->lanes[sources[i]].result);
        complete = complete && trial_attempted(trials, sources[i]);
    }
    if (without_locale != NULL)
        json_add(input, "collation", json_sprintf("the locale of database %s is missing", without_locale));
    json_add_true(input, "database_refused", trials_database_refused(trials));
    json_add_true(input, "complete", complete && json_given(input, "data_checksums") != NULL);
    pg_bin(trials->pg, "postgres", program);
    json_add_text(input, "program", program);
    json_add_text(input, "bin_dir", pg_bin_dir(trials->pg));
    json_add_text(input, "running", trait_version(pg->server_version, version));
    if (c->replaced_library[0] != '\0') { /* it is published with the result of loading the new one */
        json_add_text(input, "replaced_library", c->replaced_library);
        json_add(input, "postmaster", json_integer(c->postmaster));
    }
    return input;
}

void self_check_run(struct self_check *c, struct trials *trials, struct local_status *local, uint64_t now_ms)
{
    json_auto_t *input = NULL;
    struct inspection *i;

    if (now_ms >= c->scan_ms)
        start_scan(c, trials, local, now_ms);
    if (c->report.agent_library_replaced != (local->replaced_library[0] != '\0')) {
        c->report.agent_library_replaced = local->replaced_library[0] != '\0';
        agent_publish_self_report(trials->agent, &c->report);
    }
    if (trials->pg == NULL || c->running || now_ms < c->due_ms || agent_self(trials->agent)->state != PG_RUNNING)
        return;
    c->due_ms = now_ms + TICK_MS;
    input = gather(c, trials);
    if (now_ms < c->expires_ms && json_equal(input, c->input))
        return;
    i = job_new(sizeof(*i), inspect);
    if (i == NULL)
        return;
    json_replace(&c->input, json_incref(input));
    c->expires_ms = now_ms + EVERY_MS;
    c->running = true;
    i->check = c;
    i->agent = trials->agent;
    i->facts = json_deep_copy(input);
    job_start(&i->job, trials->loop, &c->open_handles, NULL, inspected);
}

void self_check_close(struct self_check *c)
{
    json_decref(c->input);
}
