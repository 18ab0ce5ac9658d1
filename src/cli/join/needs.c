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
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/join/needs.h"

#include <inttypes.h>
#include <stdio.h>

#define REPEAT "repeat the command, or use --ignore-programs"

enum {
    POLL_MS = 100,
    STALLED_MS = 30000,
};

/* ---- what the data needs ---- */

/* The leader if it runs, since a standby may be behind. NULL if no member's PostgreSQL runs. */
static const json_t *member_to_ask(const struct joiner *joiner)
{
    const json_t *chosen = NULL;

    EACH_ITEM(json_object_get(joiner->facts, "members"), member) {
        bool serves = member_flag(member, "running") && json_given(member, "postgres") != NULL;

        if (serves && (chosen == NULL || member_flag(member, "leader")))
            chosen = member;
    }
    return chosen;
}

/* JOIN_ASK makes the member visit each database to collect what it needs (the walk). This polls until the walk ends or
 * stalls, and returns the last answer, or NULL with a message. */
static json_t *follow_walk(struct joiner *joiner, const json_t *member, char errmsg[ERRMSG_LEN])
{
    bool has_begun = member_is(joiner->facts, "member", member_text(member, "name"));
    struct wait wait = wait_begin(joiner->setup.cli, NULL, STALLED_MS, POLL_MS);
    uint64_t said_ms = 0, seen = 0;
    enum join_step step = has_begun ? JOIN_PROBE : JOIN_ASK;

    for (;;) {
        json_auto_t *answer = NULL;
        const json_t *walk;

        if (join_exchange(joiner, step, member_text(member, "raft"), &answer, errmsg) != EXCHANGE_ANSWERED)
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

static json_t *unmet_here(const struct setup *setup, const json_t *answer)
{
    json_auto_t *needs = json_object();

    needs_add(needs, json_object_get(answer, "databases"));
    needs_add(needs, json_object_get(answer, "server"));
    return setup_unmet_needs(setup, needs);
}

/* A missing locale or preloaded library is an error, because the server would not start or would refuse clients.
 * Another missing library gives a warning: the host is still a copy of the data, and ranks last in an election. */
static int check_data(struct setup *setup, const json_t *answer)
{
    json_auto_t *unmet = unmet_here(setup, answer);
    char errors[ERRMSG_LEN] = "";
    bool lacks_locale = false;

    EACH_ITEM(unmet, need) {
        if (member_is(need, "kind", "libraries"))
            setup_warn(setup, "a slot's plugin or an extension cannot work on this host: %s. Install it",
                       member_text(need, "error"));
        else
            text_append_item(errors, sizeof(errors), "; ", member_text(need, "error"));
        lacks_locale |= member_is(need, "kind", "locales");
    }
    if (errors[0] == '\0')
        return 0;
    return setup_fail(setup, JOIN_CHECK_FAILED,
                      "PostgreSQL cannot serve the data on this host: %s. Install that%s and " REPEAT,
                      errors, lacks_locale ? " (a locale with `dpkg-reconfigure locales`)" : "");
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
    const json_t *member = member_to_ask(joiner), *walk;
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
    rv = check_data(setup, answer);
    return rv != 0 ? rv : check_backups(setup, answer);
}
