#include "pgquorum/base/err.h"
#include "pgquorum/raft/status.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static void fill(struct member_status *s)
{
    member_status_init(s);
    strcpy(s->name, "node \"1\"\\\n\x01");
    s->state = PG_RUNNING;
    s->role = ROLE_PRIMARY;
    s->timeline = UINT32_MAX;
    s->system_id = UINT64_MAX;
    s->flush_lsn = 0x16B3748;
    s->received_lsn = (uint64_t)INT64_MAX + 1;
    s->replayed_lsn = INT64_MAX;
    s->streaming = true;
    s->in_archive_recovery = true;
    s->server_version = 150020;
    s->postmaster_start_us = 1767225600000000;
    s->pause = true;
    s->pending_restart = true;
    s->checkpoint_pending = true;
    s->nofailover = true;
    s->failover_priority = -3;
    s->watchdog_failed = true;
    s->can_lead = true;
    s->seen_epoch = 7;
    s->seen_free = true;
    s->epoch = 8;
    strcpy(s->upstream, "node2");
    strcpy(s->task, "clone");
    s->task_percent = 55;
    s->task_bytes = 55 << 20;
    s->task_total_bytes = 100 << 20;
    memset(s->reason, 'r', sizeof(s->reason) - 1);
    strcpy(s->reason_code, "following");
    strcpy(s->reason_cause, "start_failed");
    s->holds_consumers = true;
    s->unlogged = UNLOGGED_SOME;
    s->resumes_stream = s->offers_wal = true;
    s->replay_resumed_us = 23;
    s->host = (struct host_status){HOST_OUTDATED, "linux-image"};
    s->holds_all = s->still_open = s->holds_received_wal = s->waited_out = true;
    s->receive_speed = 20;
    s->replay_speed = 21;
    s->pending_restart_reason = strdup("{\"max_connections\": {\"old_value\": \"100\"}}");
    s->scheduled_restart = strdup("{\"schedule\": \"x\"}");
    s->pgbouncer = strdup("{\"request\": 7}");
    s->subscriptions = strdup("{\"count\": 1}");
    s->findings = strdup("{\"list\": []}");
    snprintf(s->local_commits, sizeof(s->local_commits), "the server");
    s->slots_read_ms = 18;
    s->hang_ms = 19;
    s->clock = CLOCK_CONTRADICTED;
    s->agent_shortage = true;
    for (unsigned i = 0; i < VOLUMES; i++)
        s->volumes[i] = (struct volume){100 + i, 10 + i, 1 + i};
    s->slot_wal_limit = SLOT_WAL_UNLIMITED;
    s->last_archived = (struct last_archived){"000000010000000000000002.00000028.backup", 20};
    s->task_idle_ms = 21;
    s->throttled_percent = 100;
    strcpy(s->streaming_error, "FATAL: could not start WAL streaming");
    strcpy(s->login_member, "node2");
    strcpy(s->login_error, "the password is wrong");
    s->needs_backup = s->asks_reinit = true;
    strcpy(s->reinit_granted, "node3");
    s->reinit_us = 22;
    s->reinits_dropped = 2;
    strcpy(s->reinit_dropped_because, "no other standby confirms commits");
    s->own_sync_names = true;
    strcpy(s->unlinked, "node2, node3");
    s->procedure_version = 23;
    s->lent = true;
    s->stop_lsn = 24;
    s->watchdog_required = true;
    s->damaged_us = 23;
    s->replay_paused = s->replay_delayed = true;
    s->damage = (struct damage_status){DAMAGE_RETURNED, "1 in table t", 5, 4, DATA_INCOMPLETE, "table u", "n3"};
    strcpy(s->damaged_source, "node2");
    s->damaged_source_ms = 6;
    s->agent_started_us = 7;
    s->reinits_spent = true;
    s->stalled = strdup("{\"n2\":true}");
    strcpy(s->commits_await, "n2");
    s->login_settings = 77;
    s->notify = strdup("{\"url\":{}}");
    s->traits = (struct traits){{"x86_64", "2.36", "72", "on", "17.6", "17.5"}};
    strcpy(s->cannot_serve, "it lacks a library");
    s->lacks.library = true;
    strcpy(s->tablespaces.oids, "16384");
    s->wall_us = 25;
    s->cache_intake = 26;
    s->keeps_old_data = true;
    s->wal_end_lsn = 27;
    s->wal_end_timeline = 2;
    s->reserve = (struct reserve_status){RESERVE_RELEASED, 1, 2, true, true, "no place"};
    s->growth = (struct growth_status){3, VOLUME_WAL, "table log"};
    s->clients = (struct client_figures){.connections = 5, .limit = 97, .waiting = 1, .commits_per_second = 40};
    strcpy(s->streams_from, "n1");
    s->start_unverified = true;
    s->applications = strdup("{\"errors\":[]}");
    s->ignored_slots = strdup("{\"barman\":true}");
    s->unsynced_slots = strdup("{\"tail\":true}");
    strcpy(s->refused_setting, "work_mem");
    s->lost_slots = strdup("{\"cdc\":true}");
    strcpy(s->archive.given_up, "000000010000000000000009");
    s->foreign_senders = strdup("{\"n2\":\"10.0.0.9\"}");
    s->settings_loading = true;
    strcpy(s->procedure_error, "it has failed");
    s->job = strdup("{\"kind\":\"backup\"}");
    s->repository = strdup("{\"count\":1}");
    s->secrets = strdup("{\"0123\":true}");
    s->rotation = strdup("{\"version\":7}");
    s->slots_restart = true;
    strcpy(s->slots_turn, "node3");
    s->slots_version = 17;
    s->raft_full = true;
    s->holder_lsn = UINT64_MAX - 1;
    s->obstacles = UINT32_MAX;
    s->lag_reference_lsn = 18;
    strcpy(s->query_error, "too many clients");
    s->query_age_ms = 19;
    s->vip = (struct vip_status){"10.0.0.9/24", "eth0", true, "no carrier", "02:00:00:00:00:01", "10.0.0.8"};
    s->slots_nr = 2;
    s->damaged_lsn = 0x4000028;
    strcpy(s->damaged_writer, "node1");
    s->promised_lsn = 0x4000000;
    s->origin = (struct timeline_origin){.id = 7, .parent = 5, .lsn = 0x3000000};
    s->slots = calloc(2, sizeof(*s->slots));
    s->slots[0] = (struct slot_status){.name = "node2", .active = true, .restart_lsn = 9, .generation = SLOT_MEMBER};
    s->slots[1] = (struct slot_status){.name = "cdc",
                                       .logical = true,
                                       .condition = SLOT_UNPROVEN,
                                       .wal = SLOT_WAL_EXTENDED,
                                       .catalog_xmin = UINT32_MAX,
                                       .restart_lsn = 7,
                                       .confirmed_lsn = UINT64_MAX,
                                       .generation = 77};
    member_status_set_rest(s, &(struct wal_rest){.timeline = 3, .len = 4, .lsn = 0x5000000, .bytes = (uint8_t[]){1, 0, 2, 3}});
}

static void assert_same(const struct member_status *a, const struct member_status *b)
{
    struct buf x, y;

    buf_init(&x, 65536);
    buf_init(&y, 65536);
    member_status_encode(a, &x);
    member_status_encode(b, &y);
    assert_int_equal(x.len, y.len);
    assert_memory_equal(x.bytes, y.bytes, x.len);
    buf_close(&x);
    buf_close(&y);
}

static void test_round_trip(void **state)
{
    struct member_status s, t;
    struct buf b;

    (void)state;
    fill(&s);
    member_status_init(&t);
    buf_init(&b, 65536);
    member_status_encode(&s, &b);
    assert_int_equal(member_status_decode(b.bytes, b.len, &t), 0);
    assert_same(&s, &t);
    assert_string_equal(t.name, s.name);
    assert_true(t.system_id == UINT64_MAX);
    assert_true(t.received_lsn == (uint64_t)INT64_MAX + 1);
    assert_int_equal(t.failover_priority, -3);
    assert_int_equal(strlen(t.reason), REASON_LEN - 1);
    assert_string_equal(t.reason_code, "following");
    assert_string_equal(t.reason_cause, "start_failed");
    assert_true(t.holds_consumers);
    assert_int_equal(t.unlogged, UNLOGGED_SOME);
    assert_true(t.resumes_stream && t.offers_wal && t.replay_resumed_us == 23);
    assert_true(t.host.state == HOST_OUTDATED && strcmp(t.host.detail, "linux-image") == 0);
    assert_true(t.holds_all && t.still_open && t.holds_received_wal && t.waited_out);
    assert_true(t.origin.id == 7 && t.origin.parent == 5 && t.origin.lsn == 0x3000000);
    assert_true(t.receive_speed == 20 && t.replay_speed == 21);
    assert_string_equal(t.pending_restart_reason, s.pending_restart_reason);
    assert_string_equal(t.pgbouncer, s.pgbouncer);
    assert_string_equal(t.subscriptions, s.subscriptions);
    assert_string_equal(t.streams_from, s.streams_from);
    assert_string_equal(t.applications, s.applications);
    assert_string_equal(t.ignored_slots, s.ignored_slots);
    assert_string_equal(t.unsynced_slots, s.unsynced_slots);
    assert_string_equal(t.refused_setting, s.refused_setting);
    assert_string_equal(t.lost_slots, s.lost_slots);
    assert_string_equal(t.archive.given_up, s.archive.given_up);
    assert_string_equal(t.foreign_senders, s.foreign_senders);
    assert_string_equal(t.damage.disputes, "n3");
    assert_string_equal(t.findings, s.findings);
    assert_int_equal(t.slots_read_ms, 18);
    assert_memory_equal(t.volumes, s.volumes, sizeof(s.volumes));
    assert_true(t.slot_wal_limit == SLOT_WAL_UNLIMITED);
    assert_string_equal(t.last_archived.name, s.last_archived.name);
    assert_int_equal(t.last_archived.wall_us, 20);
    assert_int_equal(t.task_idle_ms, 21);
    assert_int_equal(t.throttled_percent, 100);
    assert_string_equal(t.streaming_error, s.streaming_error);
    assert_string_equal(t.login_member, "node2");
    assert_string_equal(t.login_error, s.login_error);
    assert_string_equal(t.slots_turn, "node3");
    assert_int_equal(t.slots_version, 17);
    assert_true(t.raft_full);
    assert_false(vip_status_differs(&s.vip, &t.vip));
    assert_true(t.holder_lsn == UINT64_MAX - 1);
    assert_int_equal(t.slots_nr, 2);
    assert_null(member_status_slot(&t, "cd"));
    assert_int_equal(member_status_slot(&t, "cdc")->condition, SLOT_UNPROVEN);
    assert_int_equal(member_status_slot(&t, "cdc")->wal, SLOT_WAL_EXTENDED);
    assert_true(member_status_slot(&t, "cdc")->confirmed_lsn == UINT64_MAX);
    assert_true(member_status_slot(&t, "node2")->active);
    assert_int_equal(t.rest.len, 4);
    assert_memory_equal(t.rest.bytes, s.rest.bytes, 4);
    /* over an object that holds something, and back to defaults */
    buf_clear(&b);
    buf_u8(&b, 1);
    buf_u8(&b, 0);
    assert_int_equal(member_status_decode(b.bytes, b.len, &t), 0);
    assert_null(t.pending_restart_reason);
    assert_null(t.slots);
    assert_int_equal(t.failover_priority, 1);
    assert_int_equal(t.task_percent, 255);
    assert_int_equal(t.state, PG_STOPPED);
    buf_close(&b);
    member_status_close(&s);
    member_status_close(&t);
}

static void test_damaged_text_is_still_sent(void **state)
{
    struct member_status s, t;
    struct buf b;

    (void)state;
    member_status_init(&s);
    member_status_init(&t);
    strcpy(s.reason, "\xc3\xa9 cut \xc3");
    strcpy(s.task, "\xed\xa0\x80 \xc0\xaf \xf4\x90\x80\x80"); /* surrogate, too long, too great */
    s.pending_restart_reason = malloc(20001);
    memset(s.pending_restart_reason, 'x', 20000);
    s.pending_restart_reason[20000] = 0;
    buf_init(&b, 65536);
    member_status_encode(&s, &b);
    assert_int_equal(member_status_decode(b.bytes, b.len, &t), 0);
    assert_string_equal(t.reason, "\xc3\xa9 cut ?");
    assert_string_equal(t.task, "??? ?? ????");
    assert_null(t.pending_restart_reason);
    buf_close(&b);
    member_status_close(&s);
    member_status_close(&t);
}

static void test_truncations_and_flips(void **state)
{
    struct member_status s, t;
    struct buf b;

    (void)state;
    fill(&s);
    member_status_init(&t);
    strcpy(t.name, "before");
    buf_init(&b, 65536);
    member_status_encode(&s, &b);
    for (size_t len = 0; len < b.len; len++) {
        char *cut = malloc(len + 1);
        memcpy(cut, b.bytes, len);
        assert_int_equal(member_status_decode(cut, len, &t), ERR_MALFORMED);
        assert_string_equal(t.name, "before");
        free(cut);
    }
    for (size_t i = 0; i < b.len * 8; i++) { /* any outcome but a crash or a half-written result */
        b.bytes[i / 8] ^= (uint8_t)(1u << (i % 8));
        if (member_status_decode(b.bytes, b.len, &t) != 0)
            assert_true(t.state <= PG_CRASHED);
        b.bytes[i / 8] ^= (uint8_t)(1u << (i % 8));
    }
    buf_close(&b);
    member_status_close(&s);
    member_status_close(&t);
}

/* One bad value at the place of one field of a status that is sound otherwise. */
static void expect_refused(const char *what, size_t at, const void *bytes, size_t len)
{
    struct member_status s, t;
    struct buf b;

    member_status_init(&s);
    member_status_init(&t);
    strcpy(s.name, "n1");
    buf_init(&b, 65536);
    member_status_encode(&s, &b);
    assert_true(at + len <= b.len);
    memcpy(b.bytes + at, bytes, len);
    if (member_status_decode(b.bytes, b.len, &t) != ERR_MALFORMED)
        fail_msg("%s", what);
    buf_close(&b);
}

static void test_malformed(void **state)
{
    /* format, number of fields, u32 length and "n1", then by the list in status.c */
    enum { NAME = 2, STATE = 8, ROLE = 12, STREAMING = 52, VERSION = 54, PAUSE = 66 };
    static const struct {
        const char *what;
        size_t at, len;
        uint8_t bytes[8];
    } cases[] = {
        {"format 0", 0, 1, {0}},
        {"a name that is too long", NAME, 4, {64}},
        {"a name with a NUL", NAME + 4, 1, {0}},
        {"a name that is no UTF-8", NAME + 4, 2, {0xc3, 'x'}},
        {"a state above the last", STATE, 4, {15}},
        {"a state below the first", STATE, 4, {255, 255, 255, 255}},
        {"a role above the last", ROLE, 4, {6}},
        {"streaming that is no boolean", STREAMING, 1, {2}},
        {"a server version below 0", VERSION, 4, {255, 255, 255, 255}},
        {"pause that is no boolean", PAUSE, 1, {255}},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
        expect_refused(cases[i].what, cases[i].at, cases[i].bytes, cases[i].len);
}

static void test_task_percent(void **state)
{
    static const unsigned bad[] = {101, 254, 256};
    struct member_status s, t;
    struct buf b;

    (void)state;
    member_status_init(&s);
    member_status_init(&t);
    buf_init(&b, 65536);
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        buf_clear(&b);
        s.task_percent = bad[i];
        member_status_encode(&s, &b);
        assert_int_equal(member_status_decode(b.bytes, b.len, &t), ERR_MALFORMED);
    }
    buf_close(&b);
}

static void test_objects_are_objects(void **state)
{
    static char *const bad[] = {"[]", "{", "1", "{} {}"};
    struct member_status s, t;
    struct buf b;

    (void)state;
    member_status_init(&s);
    member_status_init(&t);
    buf_init(&b, 65536);
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        buf_clear(&b);
        s.pending_restart_reason = bad[i];
        member_status_encode(&s, &b);
        assert_int_equal(member_status_decode(b.bytes, b.len, &t), ERR_MALFORMED);
    }
    buf_close(&b);
}

/* What an older node does not say keeps its initial value, what a newer one adds is not read. */
static void test_versions_mix(void **state)
{
    struct member_status s, t;
    struct buf b;
    uint8_t nr;

    (void)state;
    fill(&s);
    member_status_init(&t);
    buf_init(&b, 65536);
    member_status_encode(&s, &b);
    nr = b.bytes[1];
    b.bytes[1] = (uint8_t)(nr + 1);
    buf_u64(&b, 1);
    assert_int_equal(member_status_decode(b.bytes, b.len, &t), 0);
    assert_same(&s, &t);
    b.bytes[1] = nr; /* the same bytes without the claim are too many */
    assert_int_equal(member_status_decode(b.bytes, b.len, &t), ERR_MALFORMED);

    buf_clear(&b);
    buf_u8(&b, 1);
    buf_u8(&b, 2);
    buf_str(&b, "old");
    buf_u32(&b, PG_RUNNING);
    assert_int_equal(member_status_decode(b.bytes, b.len, &t), 0);
    assert_string_equal(t.reason_code, "");
    assert_string_equal(t.name, "old");
    assert_int_equal(t.state, PG_RUNNING);
    assert_int_equal(t.failover_priority, 1);
    assert_null(t.scheduled_restart);

    b.bytes[0] = 2;
    assert_int_equal(member_status_decode(b.bytes, b.len, &t), ERR_NEWER);
    assert_string_equal(t.name, "old");
    buf_close(&b);
    member_status_close(&s);
    member_status_close(&t);
}

/* Whoever answers late must not be believed to have sent more than there is. */
static void test_rest_too_long(void **state)
{
    struct member_status s, t;
    struct buf b, with_rest;
    size_t at = 0;

    (void)state;
    member_status_init(&s);
    member_status_init(&t);
    buf_init(&b, 131072);
    buf_init(&with_rest, 131072);
    member_status_encode(&s, &b);
    s.rest = (struct wal_rest){.len = 1, .bytes = (uint8_t[]){0}};
    member_status_encode(&s, &with_rest);
    while (b.bytes[at] == with_rest.bytes[at]) /* finds its length */
        at++;
    buf_close(&with_rest);
    for (uint32_t len = 1; len != 0; len = len == 1 ? WAL_REST_MAX + 1 : 0) {
        memcpy(b.bytes + at, &len, sizeof(len));
        assert_int_equal(member_status_decode(b.bytes, b.len, &t), ERR_MALFORMED);
    }
    buf_close(&b);
}

static void test_too_long(void **state)
{
    struct member_status t;
    char *bytes = calloc(1, 131073);

    (void)state;
    assert_non_null(bytes);
    bytes[0] = 1;
    bytes[1] = (char)255; /* a much newer node */
    memcpy(bytes + 2, "\2\0\0\0n1", 6);
    bytes[8] = PG_RUNNING;
    member_status_init(&t);
    assert_int_equal(member_status_decode(bytes, 131073, &t), ERR_MALFORMED);
    assert_int_equal(member_status_decode(bytes, 131072, &t), 0);
    assert_int_equal(t.state, PG_RUNNING);
    free(bytes);
}

static void test_copy(void **state)
{
    struct member_status s, t;

    (void)state;
    fill(&s);
    member_status_init(&t);
    assert_int_equal(member_status_copy(&t, &s), 0);
    assert_int_equal(member_status_copy(&t, &s), 0);
    assert_int_equal(member_status_copy(&t, &t), 0);
    assert_same(&s, &t);
    assert_ptr_not_equal(s.scheduled_restart, t.scheduled_restart);
    member_status_close(&s);
    member_status_close(&t);
    assert_null(t.scheduled_restart);
}

#define DIFFERS_AFTER(change) \
    (member_status_copy(&t, &s), t.change, member_status_differs(&s, &t) && member_status_differs(&t, &s))

static void test_changes_published_at_once(void **state)
{
    struct member_status s, t;

    (void)state;
    fill(&s);
    s.archive.kept_files = 256;
    member_status_init(&t);
    assert_true(DIFFERS_AFTER(role = ROLE_REPLICA));
    assert_true(DIFFERS_AFTER(epoch += UINT64_C(1) << 40));
    assert_true(DIFFERS_AFTER(can_lead = false));
    assert_true(DIFFERS_AFTER(vip.held = false));
    assert_true(DIFFERS_AFTER(task[1] = 0));
    assert_true(DIFFERS_AFTER(pgbouncer[12] = '8'));
    assert_true(DIFFERS_AFTER(rest.lsn++));
    assert_true(DIFFERS_AFTER(slots_nr--));
    assert_true(DIFFERS_AFTER(archive.kept_files = 0));
    assert_false(DIFFERS_AFTER(archive.kept_files++));
    assert_false(DIFFERS_AFTER(task[10] = 'x')); /* behind its end */
    assert_false(DIFFERS_AFTER(flush_lsn++));
    assert_false(DIFFERS_AFTER(task_idle_ms++));
    assert_false(DIFFERS_AFTER(volumes[VOLUME_WAL].free++));
    member_status_close(&s);
    member_status_close(&t);
}

static void test_lsn(void **state)
{
    struct member_status s;

    (void)state;
    member_status_init(&s);
    assert_int_equal(member_status_lsn(&s), 0);
    s.received_lsn = 5;
    s.replayed_lsn = 7;
    assert_int_equal(member_status_lsn(&s), 7);
    s.received_lsn = 9;
    assert_int_equal(member_status_lsn(&s), 9);
    s.flush_lsn = 3;
    assert_int_equal(member_status_lsn(&s), 3);
}

static void test_names(void **state)
{
    (void)state;
    for (int i = PG_INITDB; i <= PG_CRASHED; i++) {
        assert_true(strlen(pg_state_text((enum pg_state)i)) > 0);
        assert_null(strchr(pg_state_metric((enum pg_state)i), ' '));
    }
    assert_string_equal(pg_state_text(PG_CUSTOM_BOOTSTRAP), "running custom bootstrap script");
    assert_string_equal(pg_state_metric(PG_BOOTSTRAP_STARTING), "bootstrap_starting");
    assert_string_equal(pg_state_text((enum pg_state)99), "unknown");
    assert_string_equal(pg_role_text(ROLE_STANDBY_LEADER), "standby_leader");
    assert_string_equal(pg_role_text((enum pg_role)99), "unknown");
}

static void test_tablespace_set_never_drops_one(void **state)
{
    struct tablespace_set set = {0}, other = {"16384 163850"};
    char oid[16];

    (void)state;
    tablespace_set_merge(&set, &other);
    tablespace_set_merge(&set, &other);
    assert_string_equal(set.oids, other.oids);
    assert_false(tablespace_set_has(&set, "16385"));
    for (unsigned i = 0; i < 100; i++) {
        snprintf(oid, sizeof(oid), "%u", 20000 + i);
        tablespace_set_add(&other, oid);
        tablespace_set_merge(&set, &other);
        assert_true(tablespace_set_has(&set, oid) && tablespace_set_has(&set, "16384"));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_tablespace_set_never_drops_one),
        cmocka_unit_test(test_round_trip),
        cmocka_unit_test(test_damaged_text_is_still_sent),
        cmocka_unit_test(test_truncations_and_flips),
        cmocka_unit_test(test_malformed),
        cmocka_unit_test(test_task_percent),
        cmocka_unit_test(test_objects_are_objects),
        cmocka_unit_test(test_versions_mix),
        cmocka_unit_test(test_rest_too_long),
        cmocka_unit_test(test_too_long),
        cmocka_unit_test(test_copy),
        cmocka_unit_test(test_changes_published_at_once),
        cmocka_unit_test(test_lsn),
        cmocka_unit_test(test_names),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
