/* `pgquorum backup`: `setup`, `now` and `verify` start a procedure in the cluster and follow it. `list` prints what the
 * members know about the repository. */

#include "backup.h"

#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <assert.h>
#include <string.h>

static int backup_now(const struct cli *cli, const struct cluster *c)
{
    return backup_follow(cli, c, PROCEDURE_BACKUP, json_pack("{s:s}", "type", cli_flag(cli, "full") ? "full" : "incr"));
}

static int backup_verify(const struct cli *cli, const struct cluster *c)
{
    return backup_follow(cli, c, PROCEDURE_BACKUP_VERIFY, json_object());
}

/* ---- list ---- */

enum { LIST_FAILED = 1, LIST_READ, LIST_CHECKED };

/* Ranks a member's answer to GET /backups; higher is more reliable. */
static int worth(const json_t *list)
{
    if (json_given(list, "error") != NULL)
        return LIST_FAILED;
    if (!member_flag(list, "current"))
        return 0;
    return member_flag(list, "window_checked") ? LIST_CHECKED : LIST_READ;
}

/* Asks all members for the list of backups, and returns the newest and best answer. Each reads the repository again
 * after a procedure, but not at the same moment, so we poll until an answer is current. */
static json_t *fetch_list(const struct cli *cli, const struct cluster *c)
{
    int enough = cluster_leader(c) != NULL ? LIST_CHECKED : LIST_READ;
    json_t *best = NULL;
    struct wait wait = wait_begin(cli, "the list of backups", CLI_CALL_MS, PROCEDURE_POLL_MS);

    do {
        EACH_OF(c->api.members, c->api.members_nr, member) {
            bool asked = member->state != API_UNREACHABLE;
            json_auto_t *list = asked ? member_get_json(cli, member, "/backups") : NULL;
            uint64_t version = member_count(list, "version"), newest = member_count(best, "version");

            if (best == NULL || (version != newest ? version > newest : worth(list) > worth(best)))
                json_replace(&best, json_incref(list));
        }
        if (worth(best) >= enough || (worth(best) == LIST_FAILED && member_flag(best, "current")))
            break;
    } while (wait_again(&wait));
    return best;
}

static json_t *megabytes(const json_t *backup, const char *key)
{
    return json_integer((json_int_t)((member_count(backup, key) + (1 << 20) - 1) >> 20));
}

static void print_list(const struct cli *cli, const json_t *list)
{
    static const struct column columns[] = {
        {"Backup", false, NULL},     {"Type", false, NULL},     {"Ended", false, NULL},       {"TL", true, NULL},
        {"Database MB", true, NULL}, {"Stored MB", true, NULL}, {"Page errors", false, NULL},
    };
    const json_t *proof = json_object_get(list, "proof");
    json_auto_t *rows = json_array();

    EACH_ITEM(json_object_get(list, "backups"), backup) {
        json_array_append_new(rows, json_pack("[s, s, s, O?, o, o, s]", member_text(backup, "label"),
                                              member_text(backup, "type"), member_text(backup, "stop"),
                                              json_object_get(backup, "timeline"), megabytes(backup, "size"),
                                              megabytes(backup, "stored"), member_flag(backup, "error") ? "yes" : ""));
    }
    table_print(cli->io.out, FORMAT_PRETTY, NULL, columns, LENGTH_OF(columns), rows);
    if (member_count(list, "count") > json_array_size(rows))
        cli_say(cli, "These are the newest of %u backups.", (unsigned)member_count(list, "count"));
    if (json_given(list, "restorable_from") != NULL) {
        cli_say(cli, "%s from %s to about %s.",
                json_given(list, "proof_failed") != NULL ? "The last restore test has FAILED. The backups reach"
                : worth(list) == LIST_CHECKED            ? "Restorable"
                                                         : "The primary has not checked the files. The backups reach",
                member_text(list, "restorable_from"), member_text(list, "restorable_to"));
    } else if (json_given(list, "unprotected") != NULL) {
        cli_say(cli, "NOT restorable: %s.", member_text(list, "unprotected"));
    }
    if (json_given(list, "broken") != NULL) {
        cli_say(cli, "The newest backup is BROKEN, so a restore begins at an older one: %s.",
                member_text(list, "broken"));
    }
    EACH_ITEM(json_object_get(list, "gaps"), gap) {
        cli_say(cli, "NOT restorable from %s to %s: the WAL segment %s is missing.", member_text(gap, "from"),
                json_given(gap, "to") != NULL ? member_text(gap, "to") : "the next backup",
                member_text(gap, "segment"));
    }
    if (json_given(list, "former") != NULL) {
        cli_say(cli,
                "Backups from before an upgrade or its rollback: %u. Only `pgquorum init --from-backup --to TIME` "
                "restores them, onto new hosts.",
                (unsigned)member_count(list, "former"));
    }
    if (json_given(list, "last_proof") != NULL) {
        cli_say(cli, "A restore test last passed at %s, and took %.0f s.", member_text(list, "last_proof"),
                json_number_value(json_object_get(proof, "seconds")));
        if (!member_flag(proof, "cross_checked"))
            cli_say(cli, "That test has asked no second member whether the backup lacks pages.");
    } else {
        cli_say(cli, "No restore test has passed yet; see `pgquorum backup verify`.");
    }
}

static int backup_list(const struct cli *cli, const struct cluster *c)
{
    json_auto_t *list = NULL;
    int rv = 0;

    if (!c->api.backups.present)
        return cli_error(cli, "backups are not set up; run `pgquorum backup setup`");
    list = fetch_list(cli, c);
    if (worth(list) < LIST_READ) {
        rv = cli_error(cli, "no member can read the repository now, so the list may be out of date: %s",
                       json_given(list, "error") != NULL ? member_text(list, "error") : "no answer");
    }
    if (list != NULL && wants_json(cli))
        objects_print(cli->io.out, FORMAT_JSON, json_incref(list));
    else if (json_given(list, "backups") != NULL)
        print_list(cli, list);
    return rv;
}

int backup_verb(struct cli *cli)
{
    static const struct action {
        const char *name;
        int (*run)(const struct cli *cli, const struct cluster *c);
    } actions[] = {{"setup", backup_setup}, {"now", backup_now}, {"list", backup_list}, {"verify", backup_verify}};
    const struct action *action = FIND_NAMED(actions, LENGTH_OF(actions), cli->subcommand->name);
    cluster_auto c = {0};
    int rv;

    assert(action != NULL);
    if (cli_text(cli, "format") != NULL && !wants_json(cli) && strcmp(cli_text(cli, "format"), "pretty") != 0)
        return cli_usage_error(cli, "--format: expected pretty or json.");
    rv = cluster_find(cli, NULL, &c);
    return rv != 0 ? rv : action->run(cli, &c);
}
