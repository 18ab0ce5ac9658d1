#include "cli/client/request.h"
#include "cli/internal.h"

#include "cli/wait.h"
#include "pgquorum/base/lsn.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

/* slots: each declared replication slot on each member. slots check: may a consumer with a position of its own go
 * on with the slot? slots wait: until a slot, or each one, outlives a failover. */

enum { WAIT_MS = 500, WAIT_S = 60, TOLD_MS = 3000, INSPECTION_MS = 15000, INSPECTION_POLL_MS = 100 };

static const char *condition_text(const json_t *on)
{
    if (json_object_get(on, "reason") != NULL)
        return member_text(on, "reason");
    return member_flag(on, "standby_site") ? "ready for a switchover only (standby site)" : member_text(on, "condition");
}

static void add_rows(json_t *rows, const json_t *slots)
{
    EACH_PAIR(slots, name, slot) {
        EACH_PAIR(json_object_get(slot, "members"), member, on) {
            const json_t *confirmed = json_object_get(on, "confirmed_lsn");
            const json_t *position = confirmed != NULL ? confirmed : json_object_get(on, "restart_lsn");
            const json_t *retained = json_object_get(on, "retained_bytes");

            json_array_append_new(
                rows, json_pack("[s, s, s, O?, O?, O?, s]", name, member_text(slot, "type"), member, position,
                                json_object_get(on, "generation"), retained, condition_text(on)));
        }
    }
}

static void say_notes(const struct cli *cli, const json_t *slots)
{
    EACH_PAIR(slots, name, slot) {
        const json_t *gap = json_object_get(slot, "last_gap");

        if (json_is_true(json_object_get(slot, "over_keep_max")))
            cli_say(cli, "%s keeps more WAL than its keep_max: start its consumer, or %s.", name,
                    member_flag(slot, "automatic") ? "drop the slot" : "remove it from `slots`");
        if (json_is_true(json_object_get(slot, "consumer_missing")))
            cli_say(cli, "%s has had no consumer since the last promotion: see "
                         "docs/runbooks/slot-gap.md#a-consumer-has-stopped.", name);
        if (member_is(slot, "wal_status", "extended"))
            cli_say(cli, "%s keeps more WAL than max_wal_size: its consumer has stopped or is too slow.", name);
        if (member_is(slot, "wal_status", "unreserved"))
            cli_say(cli, "%s will be lost at the next checkpoint: start its consumer now, or raise max_slot_wal_keep_size.", name);
        if (member_is(slot, "wal_status", "lost"))
            cli_say(cli, "%s is lost: PostgreSQL has removed WAL that it needs.%s", name,
                    member_is(slot, "type", "logical") ? "" : " It will be recreated.");
        if (member_flag(slot, "lost"))
            cli_say(cli, "%s is still listed as permanent, but pgquorum does not create a logical slot twice: see "
                         "docs/runbooks/slot-gap.md#a-slot-is-not-permanent.", name);
        else if (gap != NULL && member_is(gap, "from", member_text(gap, "to")))
            cli_say(cli, "%s has a new generation since %s: %s.", name, member_text(slot, "since"), member_text(gap, "reason"));
        else if (gap != NULL)
            cli_say(cli, "%s was recreated at %s, %s: %s. What was not read between %s and %s is not delivered.", name,
                    member_text(slot, "since"), member_text(gap, "to"), member_text(gap, "reason"),
                    member_text(gap, "from"), member_text(gap, "to"));
        if (gap != NULL && !member_flag(slot, "automatic"))
            cli_say(cli, "If %s is no longer needed: pgquorum edit-config -s slots.%s=null", name, name);
    }
}

/* What "safe to fail over" leaves out. */
static void say_takeover(const struct cli *cli, const json_t *answer)
{
    const char *loss = member_text(answer, "needs_takeover");

    if (loss[0] != '\0' && json_object_size(json_object_get(answer, "slots")) > 0)
        cli_say(cli, "NOT safe if the primary's %s is lost: that needs `takeover`, which can undo changes that consumers "
                     "have read.", loss);
}

/* Likewise, for the slot `only`, or for any if that is NULL. */
static void say_consumers_ahead(const struct cli *cli, const json_t *answer, const char *only)
{
    bool logical = false;

    EACH_PAIR(json_object_get(answer, "slots"), name, slot) {
        if (only == NULL || strcmp(name, only) == 0)
            logical = logical || member_is(slot, "type", "logical");
    }
    if (logical && !member_flag(answer, "consumers_held"))
        cli_say(cli, "But a failover can undo changes that a logical consumer has read, unless its slot has the failover "
                     "option of PostgreSQL 17 or later: replication is asynchronous, or the primary lacks the present commit "
                     "module. See `pgquorum doctor`.");
}

/* The leader's position of the slot, "" unknown. */
static const char *served_position(const struct cluster *c, const json_t *slot)
{
    const json_t *on = json_object_get(json_object_get(slot, "members"), member_name(cluster_leader(c)));

    return json_object_get(on, "confirmed_lsn") != NULL ? member_text(on, "confirmed_lsn") : member_text(on, "restart_lsn");
}

static bool is_number(const char *text)
{
    return text[0] != '\0' && text[strspn(text, "0123456789")] == '\0';
}

/* 0, or the error was printed. */
static int check_usage(const struct cli *cli)
{
    const char *lsn = cli_text(cli, "lsn"), *generation = cli_text(cli, "generation"), *timeout = cli_text(cli, "timeout");
    uint64_t at;

    if (lsn != NULL && !lsn_parse(lsn, &at))
        return cli_usage_error(cli, "Invalid value for '--lsn': '%s' is not a position like 16/B374D848.", lsn);
    if (generation != NULL && !is_number(generation))
        return cli_usage_error(cli, "Invalid value for '--generation': '%s' is not a number.", generation);
    if (timeout != NULL && !is_number(timeout))
        return cli_usage_error(cli, "Invalid value for '--timeout': '%s' is not a number of seconds.", timeout);
    return 0;
}

/* `changes`: the answer of GET /changes. The cause alone proves nothing: the primary may have failed during the switchover. */
static bool is_lossless(const json_t *changes, const json_t *fork)
{
    uint64_t released, at;

    EACH_ITEM(changes, change) {
        if (json_equal(json_object_get(change, "from_timeline"), json_object_get(fork, "timeline")))
            return strcmp(member_text(change, "cause"), "switchover") == 0 && lsn_parse(member_text(fork, "lsn"), &at) &&
                   lsn_parse(member_text(change, "released_lsn"), &released) && released <= at;
    }
    return false;
}

/* Leaves only the forks that may have discarded WAL. */
static void remove_lossless_forks(const struct cli *cli, const struct cluster *c, json_t *forks)
{
    json_auto_t *changes = json_array_size(forks) > 0 ? cli_get_json(cli, c->base, "/changes") : NULL;

    for (size_t i = json_array_size(forks); i-- > 0;) {
        if (is_lossless(changes, json_array_get(forks, i)))
            json_array_remove(forks, i);
    }
}

/* The end of a timeline that the consumer's position has passed and the slot has not; NULL none. A position names no
 * timeline, so it may be one in WAL that a failover has discarded. */
static const json_t *fork_passed(const struct cli *cli, const struct cluster *c, const json_t *answer)
{
    const json_t *slot = json_object_get(json_object_get(answer, "slots"), cli->args.texts[1]);
    const char *lsn = cli_text(cli, "lsn");
    uint64_t wanted, served, at;

    if (lsn == NULL || !lsn_parse(lsn, &wanted) || !lsn_parse(served_position(c, slot), &served))
        return NULL;
    EACH_ITEM(json_object_get(answer, "forks"), fork) {
        if (lsn_parse(member_text(fork, "lsn"), &at) && served <= at && at < wanted)
            return fork;
    }
    return NULL;
}

/* The newest fork in the slot's lifetime that the consumer may have passed on the old timeline; NULL none. */
static const json_t *fork_unchecked(const struct cli *cli, const json_t *answer, const json_t *slot)
{
    const json_t *forks = json_object_get(answer, "forks"), *found = NULL;
    const char *lsn = cli_text(cli, "lsn");
    uint64_t wanted = UINT64_MAX, since = 0, at;

    if (lsn != NULL)
        (void)lsn_parse(lsn, &wanted);
    if (cli_text(cli, "generation") != NULL || json_object_get(slot, "last_gap") == NULL)
        (void)lsn_parse(member_text(slot, "since_lsn"), &since);
    EACH_ITEM(forks, fork) {
        if (lsn_parse(member_text(fork, "lsn"), &at) && since <= at && at < wanted)
            found = fork;
    }
    return found;
}

/* The consumer has read further than the primary's WAL goes, as far as that is known. */
static bool undone(const struct cli *cli, const json_t *slots)
{
    const char *lsn = cli_text(cli, "lsn");
    uint64_t wanted, end;

    return lsn != NULL && lsn_parse(lsn, &wanted) &&
           lsn_parse(member_text(json_object_get(slots, cli->args.texts[1]), "wal_end"), &end) && wanted > end;
}

static const char *reason_of_loss(const json_t *slot)
{
    return member_text(json_object_get(slot, "last_gap"), "reason");
}

static int check(const struct cli *cli, const struct cluster *c, const json_t *answer)
{
    const json_t *slots = json_object_get(answer, "slots"), *fork;
    const char *name = cli->args.texts[1];
    const char *lsn_option = cli_text(cli, "lsn"), *generation = cli_text(cli, "generation");
    const json_t *slot = json_object_get(slots, name);
    uint64_t wanted = 0, served;
    const char *position;
    json_int_t now;

    if (lsn_option != NULL)
        (void)lsn_parse(lsn_option, &wanted);
    if (slot == NULL)
        return cli_error(cli, "%s is not among the permanent slots: it does not survive a failover", name);
    if (member_flag(slot, "lost"))
        return cli_error(cli, "%s is lost: %s. Start over with a snapshot", name, reason_of_loss(slot));
    now = json_integer_value(json_object_get(slot, "generation"));
    if (generation != NULL && strtoll(generation, NULL, 10) != now)
        return cli_error(cli, "%s is of generation %" JSON_INTEGER_FORMAT ", not %s: changes may be missing or "
                              "undone. Start over with a snapshot", name, now, generation);
    if (generation != NULL && member_flag(slot, "generation_ended"))
        return cli_error(cli, "a takeover or recovery has ended generation %s of %s. Start over with a snapshot", generation, name);
    position = served_position(c, slot);
    if (!lsn_parse(position, &served))
        return cli_error(cli, "%s has no position: there is no primary that serves it", name);
    if (undone(cli, slots))
        return cli_error(cli, "%s: the primary's WAL ends at %s, before your %s: a failover has undone changes that its "
                              "consumer has read. Start over with a snapshot", name, member_text(slot, "wal_end"), lsn_option);
    if (lsn_option != NULL && served > wanted)
        return cli_error(cli, "%s resumes at %s, which is later than your %s: changes between them are not delivered. Start over "
                              "with a snapshot", name, position, lsn_option);
    remove_lossless_forks(cli, c, json_object_get(answer, "forks"));
    fork = fork_passed(cli, c, answer);
    if (fork != NULL)
        return cli_error(cli, "%s: cannot tell whether changes are missing. Your %s is past %s, where the primary changed, and "
                              "the slot is not. If the consumer read that position from the former primary, the failover has undone "
                              "changes that it has read, and it would skip new ones: start over with a snapshot",
                         name, lsn_option, member_text(fork, "lsn"));
    fork = fork_unchecked(cli, answer, slot);
    if (fork != NULL)
        cli_say(cli, "%s resumes at %s, generation %" JSON_INTEGER_FORMAT ". This check cannot tell whether the consumer had "
                     "read past the failover at %s: that needs --lsn with its position from before it resumed",
                name, position, now, member_text(fork, "lsn"));
    else
        cli_say(cli, "%s resumes at %s, generation %" JSON_INTEGER_FORMAT ": nothing is missing", name, position, now);
    return 0;
}

static int slots_print(const struct cli *cli, const json_t *answer, enum format format)
{
    static const struct column columns[] = {{"Slot", false, NULL},     {"Type", false, NULL},
                                            {"Member", false, NULL},   {"Position", true, NULL},
                                            {"Generation", true, NULL}, {"WAL kept", true, NULL},
                                            {"Condition", false, NULL}};
    const json_t *slots = json_object_get(answer, "slots");
    json_auto_t *rows = json_array();

    add_rows(rows, slots);
    add_rows(rows, json_object_get(answer, "undeclared"));
    table_print(cli->io.out, format, NULL, columns, sizeof(columns) / sizeof(columns[0]), rows);
    if (format != FORMAT_PRETTY)
        return 0;
    say_notes(cli, slots);
    EACH_PAIR(json_object_get(answer, "lost"), name, slot) {
        cli_say(cli, "%s was lost at %s: %s. Its consumer must be resynchronized.", name, member_text(slot, "since"),
                member_text(slot, "reason"));
    }
    if (json_object_size(slots) > 0)
        cli_say(cli, "Safe to fail over now: %s", json_is_true(json_object_get(answer, "safe_to_fail_over")) ? "yes" : "no");
    if (member_flag(answer, "safe_to_fail_over"))
        say_consumers_ahead(cli, answer, NULL);
    say_takeover(cli, answer);
    return 0;
}

/* New reference; NULL after the error was printed. */
static json_t *slots_get(const struct cli *cli, const struct cluster *c)
{
    return request_get(cli, c, "/slots", JSON_OBJECT, "the slots");
}

/* What the slot waits for, "" nothing: it has a generation, and whoever takes over serves its consumer. */
static void missing(const char *name, const json_t *slot, char ret[REASON_LEN])
{
    ret[0] = '\0';
    if (slot == NULL)
        snprintf(ret, REASON_LEN, "%s is not among the permanent slots", name);
    else if (member_flag(slot, "lost"))
        snprintf(ret, REASON_LEN, "%s is lost: %s", name, reason_of_loss(slot));
    if (ret[0] != '\0' || json_is_true(json_object_get(slot, "ready")))
        return;
    snprintf(ret, REASON_LEN, "%s would not survive a failover: no member can take over, or not all members know yet "
                              "that it is permanent", name);
    EACH_PAIR(json_object_get(slot, "members"), member, on) {
        if (json_is_string(json_object_get(on, "reason")) && !member_flag(on, "standby_site"))
            snprintf(ret, REASON_LEN, "%s on %s: %s", name, member, member_text(on, "reason"));
    }
}

/* Likewise, for a slot that the primary is about to declare. */
static void missing_declaration(const json_t *answer, const char *only, char ret[REASON_LEN])
{
    EACH_PAIR(json_object_get(answer, "undeclared"), name, slot) {
        EACH_PAIR(json_object_get(slot, "members"), member, on) {
            if (member_is(on, "condition", "new") && (only == NULL || strcmp(name, only) == 0))
                snprintf(ret, REASON_LEN, "%s on %s: %s", name, member, member_text(on, "reason"));
        }
    }
}

/* Waits until the leader's agent has had another answer from its server. A leader that cannot be asked is left to the
 * other members' verdict. */
static bool await_inspection(const struct cli *cli, const struct api_member *leader, uint64_t limit_ms)
{
    struct wait wait =
        wait_begin(cli, "the leader to inspect its slots", MAX(limit_ms, INSPECTION_MS), INSPECTION_POLL_MS);

    do {
        json_auto_t *answer = member_get_json(cli, leader, "/slots");

        if (answer == NULL || member_count(answer, "age_ms") < wait.checked_ms)
            return true;
    } while (wait_again(&wait));
    return false;
}

static int wait_ready(const struct cli *cli, const struct cluster *c)
{
    const char *only = cli->args.texts_nr > 1 ? cli->args.texts[1] : NULL, *text = cli_text(cli, "timeout");
    unsigned long seconds = text != NULL ? strtoul(text, NULL, 10) : WAIT_S;
    const struct api_member *leader = cluster_leader(c);
    char words[REASON_LEN];
    struct wait wait;

    /* A consumer may have created its slot a moment ago, and the first answer may be that of an earlier query. */
    for (unsigned answers = 0; leader != NULL && answers < 2; answers++) {
        if (!await_inspection(cli, leader, 1000 * seconds))
            return cli_error(cli, "%s has not inspected its slots; see `pgquorum doctor`", member_name(leader));
    }
    wait = wait_begin(cli, "the slots", 1000 * seconds, WAIT_MS);
    do {
        json_auto_t *leaders = leader != NULL ? member_get_json(cli, leader, "/slots") : NULL; /* others hear later */
        json_auto_t *answer = leaders != NULL ? json_incref(leaders) : slots_get(cli, c);
        json_t *slots = json_object_get(answer, "slots");

        if (answer == NULL)
            return 1;
        words[0] = '\0';
        if (only != NULL)
            missing(only, json_object_get(slots, only), words);
        EACH_PAIR(slots, name, slot) {
            if (only == NULL && words[0] == '\0')
                missing(name, slot, words);
        }
        missing_declaration(answer, only, words);
        if (words[0] == '\0') {
            cli_say(cli, "%s would survive a failover now", only != NULL ? only : "every permanent slot");
            say_consumers_ahead(cli, answer, only);
            say_takeover(cli, answer);
            return 0;
        }
    } while (wait_again(&wait));
    return cli_error(cli, "%s", words);
}

/* What the primary tells of itself may be a second old: a consumer that is up to date has read more than that. */
static json_t *slots_get_told(const struct cli *cli, const struct cluster *c)
{
    struct wait wait = wait_begin(cli, NULL, TOLD_MS, WAIT_MS);
    json_t *answer = NULL;

    do {
        json_replace(&answer, slots_get(cli, c));
    } while (answer != NULL && undone(cli, json_object_get(answer, "slots")) && wait_again(&wait));
    return answer;
}

int slots_verb(struct cli *cli)
{
    const char *first = cli->args.texts_nr > 0 ? cli->args.texts[0] : "";
    bool checks = strcmp(first, "check") == 0, waits = strcmp(first, "wait") == 0;
    json_auto_t *answer = NULL;
    enum format format;
    cluster_auto c = {0};
    int rv = format_get(cli, &format);

    if (rv != 0 || (rv = check_usage(cli)) != 0 ||
        (rv = cluster_find(cli, checks || waits || first[0] == '\0' ? NULL : first, &c)) != 0)
        return rv;
    cluster_say_quorum(cli, &c);
    if (waits)
        return wait_ready(cli, &c);
    answer = checks ? slots_get_told(cli, &c) : slots_get(cli, &c);
    return answer == NULL ? 1 : checks ? check(cli, &c, answer) : slots_print(cli, answer, format);
}
