/* The facts that the replicated state stores as sentences. Releases have written the sentences in this file: never
 * change one. Each fact must be the same after the log as after a snapshot. */
#include "pgquorum/raft/released.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/uv_ports.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/storage.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#define PROMOTION "no recovery target specified"
#define RESTORE "restore by pgquorum, replacing timeline 2"
#define RESTORE_TIME " at Unix microsecond 1767225600000000"

static struct state state;

static int setup(void **unused)
{
    (void)unused;
    state_init(&state);
    return 0;
}

static int teardown(void **unused)
{
    (void)unused;
    state_close(&state);
    return 0;
}

static void assert_snapshot_has_same_facts(const struct state *s)
{
    static struct state copy;
    buf_auto snapshot = {.max = 1 << 24};

    state_snapshot(s, &snapshot);
    state_init(&copy);
    assert_int_equal(state_restore(&copy, snapshot.bytes, snapshot.len), 0);
    assert_int_equal(copy.config.source, s->config.source);
    for (unsigned i = 0; i < s->config_old_nr; i++)
        assert_int_equal(copy.config_old[i].source, s->config_old[i].source);
    for (unsigned i = 0; i < s->history_nr; i++) {
        assert_int_equal(copy.history[i].promised_lsn, s->history[i].promised_lsn);
        assert_int_equal(copy.history[i].promotion, s->history[i].promotion);
        assert_int_equal(copy.history[i].suffix_len, s->history[i].suffix_len);
    }
    assert_int_equal(copy.request.last_grant_epoch, s->request.last_grant_epoch);
    for (unsigned i = 0; i < s->slots_nr; i++)
        assert_int_equal(copy.slots[i].recovered, s->slots[i].recovered);
    state_close(&copy);
}

static void apply(const struct command *c)
{
    buf_auto bytes = {.max = COMMAND_LEN_MAX};
    struct state_result result;

    command_encode(c, &bytes);
    state_apply(&state, state.index + 1, bytes.bytes, bytes.len, &result);
    if (result.err != 0)
        fail_msg("%s: %s", command_type_name(c->type), result.reason);
    assert_snapshot_has_same_facts(&state);
}

static void grant(const char *name, uint64_t request_id)
{
    struct command c = {.type = COMMAND_GRANT,
                        .grant = {.incarnation = 1, .epoch = state.lock.epoch + 1, .ttl_ms = 3000}};

    if (state.lock.phase != LOCK_FREE)
        apply(&(struct command){.type = COMMAND_RELEASE, .release = {.epoch = state.lock.epoch, .incarnation = 1}});
    snprintf(c.grant.name, sizeof(c.grant.name), "%s", name);
    c.grant.request_id = request_id;
    apply(&c);
}

static void store_config(const char *author)
{
    char json[] = "{}";
    struct command c = {.type = COMMAND_CONFIG, .config = {.expected_version = state.config.version, .json = json}};

    snprintf(c.config.author, sizeof(c.config.author), "%s", author);
    apply(&c);
}

static void test_who_wrote_a_configuration(void **unused)
{
    (void)unused;
    store_config("bootstrap:n1");
    assert_int_equal(state.config.source, CONFIG_FROM_BOOTSTRAP);
    store_config("restore:n1");
    assert_int_equal(state.config.source, CONFIG_FROM_RESTORE);
    store_config("adoption:n1");
    assert_int_equal(state.config.source, CONFIG_FROM_OTHER);
    assert_int_equal(state.config_old[0].source, CONFIG_FROM_RESTORE);
    assert_int_equal(state_first_config(&state)->source, CONFIG_FROM_BOOTSTRAP);
    assert_string_equal(released_author_prefix(CONFIG_FROM_BOOTSTRAP), "bootstrap:");
    assert_string_equal(released_author_prefix(CONFIG_FROM_RESTORE), "restore:");
}

/* Each record replaces the one before it, so a fact that remained would show. */
static void test_history_records(void **unused)
{
    static const struct state_history records[] = {
        {.reason = "elected with all WAL of the former primary; " PROMOTION,
         .promised_lsn = PROMISED_ALL,
         .promotion = true},
        {.reason = RESTORE RESTORE_TIME, .suffix_len = sizeof(RESTORE_TIME) - 1},
        {.reason = "elected with WAL up to 1/3A; " PROMOTION, .promised_lsn = 0x10000003A, .promotion = true},
        {.reason = "elected with WAL up to FFFFFFF0/FFFFFFF0; x", .promised_lsn = 0xFFFFFFF0FFFFFFF0},
        {.reason = "PostgreSQL of n1 may have accepted writes; " PROMOTION, .promotion = true},
        {.reason = "subscriptions may lack rows; " PROMOTION, .may_lack_rows = true, .promotion = true},
        {.reason = "elected with WAL up to nowhere; x"},
        {.reason = PROMOTION, .promotion = true},
        {.reason = "at restore point \"" PROMOTION "\""},
        {.reason = ""},
    };

    (void)unused;
    grant("n1", 0);
    EACH_OF(records, LENGTH_OF(records), record) {
        struct command c = {.type = COMMAND_HISTORY, .history = {.epoch = 1, .timeline = 1, .lsn = 16}};

        memcpy(c.history.reason, record->reason, REASON_LEN);
        apply(&c);
        assert_int_equal(state.history[0].promised_lsn, record->promised_lsn);
        assert_int_equal(state.history[0].promotion, record->promotion);
        assert_int_equal(state.history[0].may_lack_rows, record->may_lack_rows);
        assert_int_equal(state.history[0].suffix_len, record->suffix_len);
        released_shown_reason(&state.history[0], c.history.reason);
        assert_true(!record->may_lack_rows || strcmp(c.history.reason, PROMOTION) == 0);
    }
}

static void test_writers_of_history_records(void **unused)
{
    char reason[REASON_LEN] = PROMOTION;
    uint32_t replaces;
    uint64_t wall_us;

    (void)unused;
    released_add_promise(reason, 16, 16);
    assert_string_equal(reason, PROMOTION);
    released_add_promise(reason, 0x10000003A, 16);
    assert_string_equal(reason, "elected with WAL up to 1/3A; " PROMOTION);
    strcpy(reason, PROMOTION);
    released_add_promise(reason, PROMISED_ALL, 16);
    assert_string_equal(reason, "elected with all WAL of the former primary; " PROMOTION);
    assert_false(released_parse_restore(reason, &replaces, &wall_us));

    released_restore_reason(2, 1767225600000000, reason);
    assert_string_equal(reason, RESTORE RESTORE_TIME);
    assert_true(released_parse_restore(reason, &replaces, &wall_us));
    assert_int_equal(replaces, 2);
    assert_int_equal(wall_us, 1767225600000000);
}

static void test_the_grant_that_served_a_request(void **unused)
{
    struct command request = {.type = COMMAND_REQUEST, .request = {.id = 7, .kind = REQUEST_FAILOVER}};

    (void)unused;
    grant("n1", 0);
    apply(&request);
    grant("in epoch 9", 7);
    assert_string_equal(state.request.last_reason, "done: in epoch 9 has the lock in epoch 2");
    assert_int_equal(state.request.last_grant_epoch, 2);
    request.request.id = 8;
    apply(&request);
    assert_int_equal(state.request.last_grant_epoch, 2);
    apply(&(struct command){.type = COMMAND_REQUEST_CLEAR, .request_clear = {.id = 8, .reason = "deleted by 2"}});
    assert_int_equal(state.request.last_grant_epoch, 0);
}

static void test_a_slot_that_ended_in_a_recovery(void **unused)
{
    struct command slot = {.type = COMMAND_SLOT, .slot = {.epoch = 1, .name = "cdc", .generation = 4, .lsn = 200}};

    (void)unused;
    grant("n1", 0);
    apply(&slot);
    assert_false(state.slots[0].recovered);
    state_recover(&state, &(struct recovery_self){.name = "n1", .incarnation = 1}, 2);
    assert_string_equal(state.slots[0].reason, "the cluster was recovered");
    assert_true(state.slots[0].recovered);
    assert_snapshot_has_same_facts(&state);

    slot.slot.generation = 5;
    strcpy(slot.slot.reason, "the cluster was recovered");
    apply(&slot);
    assert_false(state.slots[0].recovered);
}

/* ---- the Raft directories of tests/cluster/releases/stored ---- */

/* With `with_log` false, the state is that of the snapshot alone. */
static void read_stored(const char *archive, bool with_log)
{
    char path[1024], errmsg[ERRMSG_LEN];
    struct storage_look look;
    struct port_fs fs;
    static struct replay replay;

    snprintf(path, sizeof(path), STORED "/%s/n2/raft", archive);
    assert_int_equal(ports_fs_open(path, &fs, errmsg), 0);
    storage_look(&fs, &look);
    ports_fs_close(&fs);
    assert_string_equal(look.damage, "");
    if (!with_log)
        look.loaded.entries_nr = 0;
    assert_int_equal(replay_run(&look.loaded, NULL, NULL, &replay, errmsg), 0);
    storage_look_close(&look);
    state_close(&state);
    state = replay.state;
    assert_snapshot_has_same_facts(&state);
    EACH_OF(state.history, state.history_nr, line)
        assert_true(line->promotion && line->promised_lsn == 0 && line->suffix_len == 0);
}

/* Each has one switchover in its snapshot, and another in its log. */
static void test_stored_switchovers(void **unused)
{
    static const char *const archives[] = {"03f9f78",  "c9458f8",  "3b46ea49", "0c106702",
                                           "4e13a12f", "f9aa6b70", "ff35119b", "0df7862d"};

    (void)unused;
    EACH_OF(archives, LENGTH_OF(archives), archive) {
        read_stored(*archive, false);
        assert_int_equal(state.history_nr, 1);
        assert_int_equal(state.request.last_grant_epoch, 2);
        read_stored(*archive, true);
        assert_int_equal(state.history_nr, 2);
        assert_int_equal(state.request.last_grant_epoch, 3);
        assert_false(state_holder_was_elected(&state));
    }
}

static void test_stored_bootstraps(void **unused)
{
    static const char *const archives[] = {"0c106702-incidents", "4e13a12f-incidents", "f9aa6b70-incidents",
                                           "ff35119b-incidents", "0df7862d-incidents"};

    (void)unused;
    EACH_OF(archives, LENGTH_OF(archives), archive) {
        read_stored(*archive, true);
        assert_int_equal(state_first_config(&state)->source, CONFIG_FROM_BOOTSTRAP);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_who_wrote_a_configuration, setup, teardown),
        cmocka_unit_test_setup_teardown(test_history_records, setup, teardown),
        cmocka_unit_test(test_writers_of_history_records),
        cmocka_unit_test_setup_teardown(test_the_grant_that_served_a_request, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_slot_that_ended_in_a_recovery, setup, teardown),
        cmocka_unit_test_setup_teardown(test_stored_switchovers, setup, teardown),
        cmocka_unit_test_setup_teardown(test_stored_bootstraps, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
