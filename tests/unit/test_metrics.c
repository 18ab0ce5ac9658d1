#include "http_rig.h"

#include <ctype.h>
#include <string.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* rest-api.md 4.6: every name, its type and its value as primary and as replica. */

static const struct {
    const char *name, *type, *primary, *replica;
} metrics[] = {
    {"patroni_version", "gauge", "050000", "050000"},
    {"patroni_postgres_running", "gauge", "1", "1"},
    {"patroni_postmaster_start_time", "gauge", "1700000000.123456", "1700000000.123456"},
    {"patroni_primary", "gauge", "1", "0"},
    {"patroni_xlog_location", "counter", "83886176", "0"},
    {"patroni_standby_leader", "gauge", "0", "0"},
    {"patroni_replica", "gauge", "0", "1"},
    {"patroni_sync_standby", "gauge", "0", "0"},
    {"patroni_quorum_standby", "gauge", "0", "0"},
    {"patroni_xlog_received_location", "counter", "0", "83886176"},
    {"patroni_xlog_replayed_location", "counter", "0", "83886080"},
    {"patroni_xlog_replayed_timestamp", "gauge", "0", "1700000001.000000"},
    {"patroni_xlog_paused", "gauge", "0", "1"},
    {"patroni_postgres_streaming", "gauge", "0", "1"},
    {"patroni_postgres_in_archive_recovery", "gauge", "0", "0"},
    {"patroni_postgres_server_version", "gauge", "150006", "150006"},
    {"patroni_cluster_unlocked", "gauge", "0", "0"},
    {"patroni_failsafe_mode_is_active", "gauge", "0", "0"},
    {"patroni_failsafe_mode_enabled", "gauge", "0", "0"},
    {"patroni_failsafe_member", "gauge", "0", "0"},
    {"patroni_postgres_timeline", "gauge", "4", "4"},
    {"patroni_dcs_last_seen", "gauge", "1700000000", "1700000000"},
    {"patroni_pending_restart", "gauge", "0", "1"},
    {"patroni_is_paused", "gauge", "0", "0"},
    {"patroni_postgres_state", "gauge", "5", "5"},
    {"patroni_failover_priority", "gauge", "1", "1"},
    {"pgquorum_version", "gauge", "001000", "001000"},
    {"pgquorum_lease_left_seconds", "gauge", "2.900", "0.000"},
    {"pgquorum_wal_gone", "gauge", "0", "1"},
    {"pgquorum_config_refused", "gauge", "0", "0"},
    {"pgquorum_config_fallback", "gauge", "0", "0"},
    {"pgquorum_reload_failed", "gauge", "0", "0"},
    {"pgquorum_raft_credentials_failing", "gauge", "0", "0"},
    {"pgquorum_epoch", "gauge", "1", "2"},
    {"pgquorum_timelines_skipped", "gauge", "0", "0"},
    {"pgquorum_history_files_unarchived", "gauge", "0", "0"},
    {"pgquorum_foreign_timeline", "gauge", "0", "0"},
    {"pgquorum_raft_term", "gauge", "3", "3"},
    {"pgquorum_raft_commit_index", "gauge", "7", "9"},
    {"pgquorum_raft_applied_index", "gauge", "7", "9"},
    {"pgquorum_raft_leader", "gauge", "0", "1"},
    {"pgquorum_quorum", "gauge", "1", "1"},
    {"pgquorum_peers_connected", "gauge", "2", "2"},
    {"pgquorum_guard_alive", "gauge", "1", "1"},
    {"pgquorum_guard_armed", "gauge", "1", "0"},
    {"pgquorum_raft_voters", "gauge", "0", "0"},
    {"pgquorum_raft_voters_reachable", "gauge", "0", "0"},
    {"pgquorum_successors", "gauge", "0", "0"},
    {"pgquorum_vip_held", "gauge", "0", "0"},
    {"pgquorum_vip_failing", "gauge", "0", "0"},
    {"pgquorum_vip_conflict", "gauge", "0", "0"},
    {"pgquorum_archive_failing", "gauge", "0", "0"},
    {"pgquorum_archive_pending_files", "gauge", "0", "0"},
    {"pgquorum_archive_pending_bytes", "gauge", "0", "0"},
    {"pgquorum_archive_kept_files", "gauge", "0", "0"},
    {"pgquorum_archive_kept_bytes", "gauge", "0", "0"},
    {"pgquorum_archive_age_seconds", "gauge", "0", "0"},
    {"pgquorum_backup_last_timestamp_seconds", "gauge", "0", "0"},
    {"pgquorum_backup_last_full_timestamp_seconds", "gauge", "0", "0"},
    {"pgquorum_backup_last_proof_timestamp_seconds", "gauge", "0", "0"},
    {"pgquorum_backup_repository_failing", "gauge", "0", "0"},
    {"pgquorum_backup_repository_size_bytes", "gauge", "0", "0"},
    {"pgquorum_backup_repository_free_bytes", "gauge", "0", "0"},
    {"pgquorum_warm_buffer_blocks", "gauge", "0", "0"},
    {"pgquorum_warm_file_blocks", "gauge", "0", "0"},
};
enum { METRICS_NR = sizeof metrics / sizeof metrics[0] };

static void read_metrics(struct rig *rig, struct reply *r)
{
    char value[256];

    rig_ask(rig, "GET", "/metrics", NULL, NULL, r);
    assert_int_equal(r->code, 200);
    assert_string_equal(reply_header(r, "Content-Type", value), "text/plain");
}

/* The value of a sample; asserts HELP, TYPE, labels and that the name stands there once. */
static void sample(const char *text, const char *name, const char *type, char *ret, size_t len)
{
    char line[256];
    const char *at;

    snprintf(line, sizeof line, "# HELP %s ", name);
    assert_non_null(strstr(text, line));
    snprintf(line, sizeof line, "\n# TYPE %s %s\n%s{scope=\"batman\",name=\"n0\"} ", name, type,
             name);
    at = strstr(text, line);
    if (at == NULL)
        print_error("%s is missing\n", name);
    assert_non_null(at);
    at += strlen(line);
    assert_null(strstr(at, line));
    snprintf(ret, len, "%.*s", (int)strcspn(at, "\n"), at);
}

static void check_value(struct reply *r, const char *name, const char *type, const char *wanted)
{
    char value[64];

    sample(reply_body_text(r), name, type, value, sizeof value);
    if (strcmp(value, wanted) != 0)
        print_error("%s: %s\n", name, value);
    assert_string_equal(value, wanted);
}

static void fill_peers(struct rig *rig)
{
    rig->agent.dcs.peers_nr = 3;
    rig->agent.dcs.peers[0].connected = true;
    rig->agent.dcs.peers[1].connected = true;
}

static void test_values(void **state)
{
    struct rig rig;
    struct reply r;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    fill_peers(&rig);
    read_metrics(&rig, &r);
    for (int i = 0; i < METRICS_NR; i++)
        check_value(&r, metrics[i].name, metrics[i].type, metrics[i].primary);
    reply_close(&r);

    rig_become_replica(&rig);
    rig.agent.facts.replay_paused = true;
    rig.agent.self.pending_restart = true;
    rig.agent.wal_gone = true;
    rig.agent.dcs.engine_state = ENGINE_LEADER;
    read_metrics(&rig, &r);
    for (int i = 0; i < METRICS_NR; i++)
        check_value(&r, metrics[i].name, metrics[i].type, metrics[i].replica);
    reply_close(&r);
    rig_close(&rig);
}

/* Every line is a comment or a sample that Prometheus takes, and there is nothing we do not know.
 */
static void test_format(void **state)
{
    struct rig rig;
    struct reply r;
    int samples = 0;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    read_metrics(&rig, &r);
    for (const char *at = reply_body_text(&r); *at != 0; at = strchr(at, '\n') + 1) {
        size_t name_len = strspn(at, "abcdefghijklmnopqrstuvwxyz_");
        const char *labels = "{scope=\"batman\",name=\"n0\"} ";

        assert_non_null(strchr(at, '\n'));
        if (*at == '#' || strncmp(at, "pgquorum_finding{", name_len + 1) == 0) /* see test_findings() */
            continue;
        samples++;
        assert_true(name_len > 0);
        assert_memory_equal(at + name_len, labels, strlen(labels));
        at += name_len + strlen(labels);
        assert_true(strspn(at, "-.0123456789") == strcspn(at, "\n"));
    }
    assert_int_equal(samples, METRICS_NR);
    reply_close(&r);
    rig_close(&rig);
}

/* Two findings with the same labels are one sample, and the route has both. */
static void test_findings(void **state)
{
    const char *line = "\npgquorum_finding{scope=\"batman\",name=\"n0\",code=\"subscription_unsafe\",level=\"risk\","
                       "member=\"n0\"} 1\n";
    const char *at;
    struct rig rig;
    struct reply r;

    (void)state;
    rig_open(&rig);
    rig.statuses[0].subscriptions = strdup("{\"count\": 2, \"list\": [{\"name\": \"a\"}, {\"name\": \"b\"}]}");
    rig_start(&rig);
    read_metrics(&rig, &r);
    at = strstr(reply_body_text(&r), line);
    assert_non_null(at);
    assert_null(strstr(at + 1, line));
    reply_close(&r);
    rig_ask(&rig, "GET", "/findings", NULL, NULL, &r);
    assert_int_equal(r.code, 200);
    assert_non_null(strstr(reply_body_text(&r), "\"member\": \"n0\", \"what\": \"subscription a has"));
    assert_non_null(strstr(reply_body_text(&r), "\"member\": \"n0\", \"what\": \"subscription b has"));
    reply_close(&r);
    member_status_close(&rig.statuses[0]);
    rig_close(&rig);
}

static void test_states(void **state)
{
    struct rig rig;
    struct reply r;
    char number[16];

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    for (int s = PG_INITDB; s <= PG_CRASHED; s++) {
        rig.agent.self.state = (enum pg_state)s;
        snprintf(number, sizeof number, "%d", s);
        read_metrics(&rig, &r);
        check_value(&r, "patroni_postgres_state", "gauge", number);
        check_value(&r, "patroni_postgres_running", "gauge", s == PG_RUNNING ? "1" : "0");
        assert_non_null(strstr(reply_body_text(&r), "\n# Values: 0=initdb, 1=initdb_failed, "));
        reply_close(&r);
    }
    rig.agent.self.state = PG_RUNNING; /* but nobody answers */
    rig.agent.facts.query_failing = true;
    read_metrics(&rig, &r);
    check_value(&r, "patroni_postgres_state", "gauge", "-1");
    check_value(&r, "patroni_postgres_running", "gauge", "0");
    check_value(&r, "patroni_postgres_server_version", "gauge", "0");
    check_value(&r, "patroni_xlog_location", "counter", "0");
    check_value(&r, "patroni_postmaster_start_time", "gauge", "0");
    reply_close(&r);
    rig_close(&rig);
}

static void test_switches(void **state)
{
    struct command failsafe = {.type = COMMAND_FAILSAFE};
    struct rig rig;
    struct reply r;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig_set_config(&rig, "{\"failsafe_mode\": true, \"pause\": true}");
    failsafe.failsafe.epoch = 1;
    failsafe.failsafe.json = (char[]){"{\"n0\": \"http://127.0.0.1:8008/patroni\"}"};
    assert_int_equal(fake_apply(&rig.agent, &failsafe), 0);
    rig.config.tags.nofailover = true;
    rig.agent.unlocked = rig.agent.failsafe = true;
    rig.agent.quorum = false;
    rig.agent.dcs.has_engine = false;
    rig.agent.facts.receiver_streaming = false;
    read_metrics(&rig, &r);
    check_value(&r, "patroni_failsafe_mode_is_active", "gauge", "1");
    check_value(&r, "patroni_failsafe_mode_enabled", "gauge", "1");
    check_value(&r, "patroni_failsafe_member", "gauge", "1");
    check_value(&r, "patroni_is_paused", "gauge", "1");
    check_value(&r, "patroni_failover_priority", "gauge", "0");
    check_value(&r, "patroni_cluster_unlocked", "gauge", "1");
    check_value(&r, "pgquorum_quorum", "gauge", "0");
    check_value(&r, "pgquorum_raft_term", "gauge", "0");
    reply_close(&r);
    rig.config.tags.nofailover = false;
    rig.config.tags.failover_priority = -3;
    read_metrics(&rig, &r);
    check_value(&r, "patroni_failover_priority", "gauge", "0");
    reply_close(&r);
    rig.config.tags.failover_priority = 7;
    read_metrics(&rig, &r);
    check_value(&r, "patroni_failover_priority", "gauge", "7");
    reply_close(&r);
    rig_close(&rig);
}

/* A scope that would break the line is escaped. */
static void test_labels(void **state)
{
    struct rig rig;
    struct reply r;
    char scope[] = "a\"b\\c\nd", *old;

    (void)state;
    rig_open(&rig);
    old = rig.config.scope;
    rig.config.scope = scope;
    rig_start(&rig);
    read_metrics(&rig, &r);
    assert_non_null(
        strstr(reply_body_text(&r), "patroni_primary{scope=\"a\\\"b\\\\c\\nd\",name=\"n0\"} 1\n"));
    reply_close(&r);
    rig.config.scope = old;
    rig_close(&rig);
}

/* As many slots as there may be, with the longest names. */
static void test_many_slots(void **state)
{
    char line[256];
    struct rig rig;
    struct reply r;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    for (unsigned i = 0; i < SERVER_SLOTS_MAX; i++) {
        struct command c = {.type = COMMAND_SLOT, .slot = {.generation = i + 1, .lsn = 1}};

        snprintf(c.slot.name, NAME_LEN, "%063u", i);
        snprintf(rig.agent.facts.slots[i].name, NAME_LEN, "%063u", i);
        c.slot.epoch = rig.agent.state.lock.epoch;
        if (i < SLOTS_MAX)
            assert_int_equal(fake_apply(&rig.agent, &c), 0);
    }
    rig.agent.facts.slots_nr = SERVER_SLOTS_MAX;
    read_metrics(&rig, &r);
    snprintf(line, sizeof line, "\npgquorum_slot_wal_alarm{scope=\"batman\",name=\"n0\",slot=\"%063u\"} 0\n", SLOTS_MAX - 1);
    assert_non_null(strstr(reply_body_text(&r), line));
    reply_close(&r);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_values), cmocka_unit_test(test_format),
        cmocka_unit_test(test_findings),
        cmocka_unit_test(test_states), cmocka_unit_test(test_switches),
        cmocka_unit_test(test_labels), cmocka_unit_test(test_many_slots),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
