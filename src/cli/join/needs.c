/* Checks during `join` that this host has the locales and libraries that the cluster's data needs, and can use the
 * backup repository. Members check this too, but by then the host could already get clients or become the primary. */
#include "joiner.h"

#include "cli/internal.h"
#include "cli/setup/account.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "cli/setup/unmet.h"
#include "cli/wait.h"
#include "jobs/common/job.h"
#include "jobs/common/pgbackrest.h"
#include "os/packages.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/join/needs.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define REPEAT "repeat the command, or use --ignore-programs"
#define PACKAGE_LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+-._"

enum {
    POLL_MS = 100,
    STALLED_MS = 30000,
};

/* ---- what the data needs ---- */

/* The leader if it runs, since a standby may be behind. NULL if no member's PostgreSQL runs. */
static const struct join_member *member_to_ask(const struct joiner *joiner)
{
    const struct join_member *chosen = NULL;

    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member) {
        bool serves = member->running && member->postgres[0] != '\0';

        if (serves && (chosen == NULL || member->leader))
            chosen = member;
    }
    return chosen;
}

/* JOIN_ASK makes the member visit each database to collect what it needs (the walk). This polls until the walk ends or
 * stalls, and returns the last answer, or NULL with a message. */
static json_t *follow_walk(struct joiner *joiner, const struct join_member *member, char errmsg[ERRMSG_LEN])
{
    bool has_begun = member_is(joiner->facts, "member", member->name);
    struct wait wait = wait_begin(joiner->setup.cli, NULL, STALLED_MS, POLL_MS);
    uint64_t said_ms = 0, seen = 0;
    enum join_step step = has_begun ? JOIN_PROBE : JOIN_ASK;

    for (;;) {
        json_auto_t *answer = NULL;
        const json_t *walk;

        if (join_exchange(joiner, step, member->raft, &answer, errmsg) != EXCHANGE_ANSWERED)
            return NULL;
        step = JOIN_PROBE;
        walk = json_object_get(answer, "walk");
        if (member_count(walk, "seen") > seen) {
            seen = member_count(walk, "seen");
            wait_renew(&wait);
        }
        if (member_count(walk, "awaited") == 0 || !wait_again(&wait))
            return json_incref(answer);
        if (progress_due(&said_ms, WORK_PROGRESS_MS)) {
            setup_say(&joiner->setup, "Reading what the databases need: %" PRIu64 " of %" PRIu64 ".",
                      member_count(walk, "seen"), member_count(walk, "databases"));
        }
    }
}

/* The operator will paste it into root's shell. */
static bool is_package_name(const char *name)
{
    return isalnum((unsigned char)name[0]) && name[strspn(name, PACKAGE_LETTERS)] == '\0';
}

/* Appends a sentence with one command, which installs the packages from which the member has the missing libraries. It
 * is asked again, because its last answer may have only the packages of what it had found by then. */
static void add_install_command(struct joiner *joiner, const struct join_member *member, const json_t *unmet,
                                struct buf *out)
{
    json_auto_t *answer = NULL, *wanted = json_array();
    const json_t *packages;
    char errmsg[ERRMSG_LEN];

    if (join_exchange(joiner, JOIN_PROBE, member->raft, &answer, errmsg) != EXCHANGE_ANSWERED)
        return;
    packages = json_object_get(answer, "packages");
    if (package_manager() == NULL || !member_is(packages, "manager", package_manager()))
        return;
    EACH_ITEM(unmet, need) {
        const char *package = member_text(json_object_get(packages, "owners"), member_text(need, "name"));

        if (is_package_name(package) && !json_has_text(wanted, package))
            json_array_append_new(wanted, json_string(package));
    }
    if (json_array_size(wanted) == 0)
        return;
    buf_printf(out, ". These are the packages that %s has for that:\n    sudo %s install", member->name,
               package_manager());
    EACH_ITEM(wanted, package)
        buf_printf(out, " %s", json_string_value(package));
}

/* A missing locale or preloaded library is an error, because the server would not start or would refuse clients.
 * Other missing libraries give a warning: the host is still a copy of the data, and ranks last in an election. Either
 * message names all that is missing. */
static int check_data(struct joiner *joiner, const struct join_member *member, const json_t *answer)
{
    struct setup *setup = &joiner->setup;
    json_auto_t *needs = needs_of_walk(answer), *unmet = setup_unmet_needs(setup, needs);
    buf_auto missing = {.max = JOIN_ANSWER_MAX}, command = {.max = JOIN_ANSWER_MAX};
    bool lacks_locale = false, refuses = false;

    if (json_array_size(unmet) == 0)
        return 0;
    EACH_ITEM(unmet, need) {
        buf_printf(&missing, "%s%s", missing.len > 0 ? "; " : "", member_text(need, "error"));
        refuses |= !member_is(need, "kind", "libraries");
        lacks_locale |= member_is(need, "kind", "locales");
    }
    add_install_command(joiner, member, unmet, &command);
    if (!refuses) {
        setup_warn(setup, "a slot's plugin or an extension cannot work on this host: %s. Install that%s",
                   buf_cstr(&missing), buf_cstr(&command));
        return 0;
    }
    return setup_fail(
        setup, JOIN_CHECK_FAILED, "PostgreSQL cannot serve the data on this host: %s. Install that%s and " REPEAT "%s",
        buf_cstr(&missing), lacks_locale ? " (a locale with `dpkg-reconfigure locales`)" : "", buf_cstr(&command));
}

/* ---- backups ---- */

/* Checks pgBackRest's version, and a repository in a directory. A bucket or another member's repository needs secrets,
 * which this host gets only as a member. */
static int check_backups(struct setup *setup, const json_t *answer)
{
    struct backup_job job = {.name = setup->name};
    const char *errmsg = job.repository.errmsg;
    account_auto scope = {0};
    int rv;

    if (!member_flag(answer, "backups"))
        return 0;
    if (pgbackrest_version(&job.repository, setup->major) == 0)
        return setup_fail(setup, JOIN_CHECK_FAILED, "%s. Install the members' version and " REPEAT, errmsg);
    if (!backup_configured(answer, &job.settings))
        return 0;
    if (job.settings.blocks && !pgbackrest_knows_blocks(&job.repository)) {
        return setup_fail(setup, JOIN_CHECK_FAILED,
                          "this host could not restore the cluster's backups: %s. Install the members' version "
                          "and " REPEAT,
                          errmsg);
    }
    if (job.settings.type != REPOSITORY_DIRECTORY)
        return 0;
    if (!account_can(setup, "-w", job.settings.path)) { /* with a time limit, since a mount can hang */
        return setup_fail(setup, JOIN_CHECK_FAILED,
                          "the user %s cannot write to the backup repository %s on this host. Mount it, and give "
                          "that user the same user ID as on the members. Then " REPEAT,
                          setup->user, job.settings.path);
    }
    rv = account_require(setup, &scope);
    if (rv == 0 && !job_sees_repository(&job))
        rv = setup_fail(setup, JOIN_CHECK_FAILED, "on this host %s. Then " REPEAT, errmsg);
    return rv;
}

int join_check_needs(struct joiner *joiner)
{
    struct setup *setup = &joiner->setup;
    const struct join_member *member = member_to_ask(joiner);
    const json_t *walk;
    char errmsg[ERRMSG_LEN] = "PostgreSQL runs on no member";
    json_auto_t *answer = member != NULL ? follow_walk(joiner, member, errmsg) : NULL;
    int rv;

    if (answer == NULL) {
        setup_warn(setup, "locales, extensions and backups were not checked: %s. See `pgquorum doctor` afterwards",
                   errmsg);
        return 0;
    }
    walk = json_object_get(answer, "walk");
    if (member_count(walk, "seen") < member_count(walk, "databases")) {
        setup_warn(setup,
                   "the extensions of only %" PRIu64 " of %" PRIu64 " databases were checked; see `pgquorum doctor`",
                   member_count(walk, "seen"), member_count(walk, "databases"));
    }
    rv = check_data(joiner, member, answer);
    return rv != 0 ? rv : check_backups(setup, answer);
}
