#include "http_rig.h"

#include <stdlib.h>
#include <string.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* The contract of rest-api.md sections 1.2 and 3 to 8: request and state of the cluster -> answer.
 */

struct row {
    const char *method, *path, *headers, *body;
    void (*given)(struct rig *rig);
    int code;
    const char *text; /* the whole body, NULL any */
    const char *part; /* stands in the body, NULL none */
};

/* ---- states ---- */

static void paused(struct rig *rig)
{
    rig_set_config(rig, "{\"pause\": true}");
}

static void replica(struct rig *rig)
{
    rig_become_replica(rig);
}

static void sync_on(struct rig *rig)
{
    rig_set_config(rig, "{\"synchronous_mode\": true}");
}

static void sync_n1(struct rig *rig)
{
    struct command c = {.type = COMMAND_SYNC};

    sync_on(rig);
    c.sync.epoch = rig->agent.state.lock.epoch;
    c.sync.active = true;
    memcpy(c.sync.primary, "n0", 3);
    c.sync.standbys_nr = 1;
    memcpy(c.sync.standbys[0], "n1", 3);
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
}

static void quorum_n1(struct rig *rig)
{
    sync_n1(rig);
    rig_set_config(rig, "{\"synchronous_mode\": \"quorum\"}");
}

static void alone(struct rig *rig)
{
    rig->agent.members_nr = 1;
}

static void nobody_good(struct rig *rig)
{
    rig->statuses[1].nofailover = true;
    rig->statuses[2].watchdog_failed = true;
}

static void nobody_answers(struct rig *rig)
{
    rig->agent.members[1].age_ms = HTTP_FRESH_MS + 1;
    rig->agent.members[2].status = NULL;
    rig->agent.members[2].age_ms = UINT64_MAX;
}

static void member_silent(struct rig *rig)
{
    rig->agent.members[2].state = API_UNREACHABLE;
}

static void only_witness(struct rig *rig)
{
    rig->agent.members_nr = 2;
    rig->agent.state.members[1].conn_url[0] = 0;
}

static void unlocked(struct rig *rig)
{
    rig_switch(rig, NULL, 0);
    rig->agent.unlocked = true;
    rig->agent.members[0].leader = false;
}

static void order_scheduled(struct rig *rig)
{
    struct command c = {.type = COMMAND_REQUEST};

    c.request.id = 4711;
    c.request.kind = REQUEST_SWITCHOVER;
    memcpy(c.request.leader, "n0", 3);
    memcpy(c.request.candidate, "n1", 3);
    c.request.scheduled_at_us = UINT64_C(1893492000000000);
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
}

static void order_immediate(struct rig *rig)
{
    struct command c = {.type = COMMAND_REQUEST};

    c.request.id = 4712;
    c.request.kind = REQUEST_SWITCHOVER;
    memcpy(c.request.leader, "n0", 3);
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
}

static void archiving(struct rig *rig)
{
    rig_set_config(rig, "{\"postgresql\": {\"parameters\": {\"archive_command\": \"cp\"}}}");
}

static void following(struct rig *rig)
{
    rig_set_config(rig, "{\"standby_cluster\": {\"host\": \"h\", \"port\": 5432}}");
}

static void credentials(struct rig *rig)
{
    static char username[] = "admin", password[] = "secret";

    rig->config.restapi.username = username;
    rig->config.restapi.password = password;
}

#define ADMIN "Authorization: Basic YWRtaW46c2VjcmV0\r\n"
#define ROLLING(arguments) "{\"kind\": \"rolling_restart\", \"arguments\": " arguments "}"

static void rolling(struct rig *rig)
{
    struct command c = {.type = COMMAND_PROCEDURE, .procedure.record.kind = "rolling_restart"};

    credentials(rig);
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
}

static void no_proposals(struct rig *rig)
{
    rig->agent.dcs.propose_rv = ERR_BUSY;
}

static void just_started(struct rig *rig)
{
    rig->agent.dcs.has_engine = false;
}

static void outcome_unknown(struct rig *rig)
{
    rig->agent.dcs.outcome = ERR_UNKNOWN;
}

static void outcome_timeout(struct rig *rig)
{
    rig->agent.dcs.outcome = ERR_TIMEOUT;
}

static void delete_rejected(struct rig *rig)
{
    order_scheduled(rig);
    rig->agent.dcs.outcome = ERR_REJECTED;
}

static void delete_timeout(struct rig *rig)
{
    order_scheduled(rig);
    rig->agent.dcs.outcome = ERR_TIMEOUT;
}

static void history(struct rig *rig)
{
    struct command c = {.type = COMMAND_HISTORY};

    c.history.epoch = 1;
    c.history.timeline = 1;
    c.history.lsn = 25623960;
    snprintf(c.history.reason, REASON_LEN, "no recovery target specified");
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
    c = (struct command){.type = COMMAND_HISTORY};
    c.history.epoch = 1;
    c.history.timeline = 2;
    c.history.lsn = 25624344;
    snprintf(c.history.reason, REASON_LEN, "no recovery target specified");
    snprintf(c.history.time, NAME_LEN, "2019-09-23T16:57:57.121012+00:00");
    snprintf(c.history.holder, NAME_LEN, "n2");
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
}

static void failsafe_record(struct rig *rig)
{
    struct command c = {.type = COMMAND_FAILSAFE};

    c.failsafe.epoch = 1;
    c.failsafe.json = (char[]){"{\"n0\": \"http://127.0.0.1:8008/patroni\"}"};
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
}

static void failsafe_on(struct rig *rig)
{
    rig_set_config(rig, "{\"failsafe_mode\": true}");
}

static void failsafe_replica(struct rig *rig)
{
    failsafe_on(rig);
    rig_become_replica(rig);
}

static void failsafe_unknown_lsn(struct rig *rig)
{
    failsafe_replica(rig);
    rig->agent.self.received_lsn = rig->agent.self.replayed_lsn = 0;
}

static void restart_busy(struct rig *rig)
{
    rig->agent.restart_rv = ERR_BUSY;
    snprintf(rig->agent.self.task, NAME_LEN, "reinitialize");
}

static void restart_scheduled(struct rig *rig)
{
    struct restart_order order = {.at_us = 1};

    assert_int_equal(agent_schedule_restart(&rig->agent, &order, "{}"), 0);
}

static void restart_stopped(struct rig *rig)
{
    rig->agent.restart_rv = ERR_INVALID;
}

static void restart_without_lease(struct rig *rig)
{
    rig->agent.restart_rv = ERR_REJECTED;
}

static void reinitialize_busy(struct rig *rig)
{
    replica(rig);
    rig->agent.reinitialize_rv = ERR_BUSY;
    snprintf(rig->agent.self.task, NAME_LEN, "restart");
}

static void reinitialize_refused(struct rig *rig)
{
    replica(rig);
    rig->agent.reinitialize_rv = ERR_INVALID;
    rig->agent.reinitialize_words = "the leader's data cannot be copied";
}

static void no_config(struct rig *rig)
{
    free(rig->agent.state.config.json);
    memset(&rig->agent.state.config, 0, sizeof rig->agent.state.config);
}

static void no_engine(struct rig *rig)
{
    rig->agent.dcs.has_engine = false;
}

static void no_quorum(struct rig *rig)
{
    rig->agent.quorum = false;
    rig->agent.age_ms = 12345;
}

#define FUTURE "2030-01-01T10:00:00+00:00"

/* n1 has the copy, n2 does not, and is the successor as well. */
static void slots_declared(struct rig *rig)
{
    static const struct slot_status slot = {.name = "cdc",
                                            .logical = true,
                                            .condition = SLOT_READY,
                                            .restart_lsn = 0x10,
                                            .confirmed_lsn = 0x20,
                                            .generation = 9};
    struct command c = {.type = COMMAND_SLOT, .slot = {.name = "cdc", .generation = 9, .lsn = 0x18}};

    rig_set_config(rig, "{\"slots\": {\"cdc\": {\"database\": \"d\", \"plugin\": \"p\", \"keep_max\": 1}}}");
    c.slot.epoch = rig->agent.state.lock.epoch;
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
    c.proposer = 0; /* another one */
    c.slot.generation = 12;
    c.slot.lost_lsn = 0x17;
    strcpy(c.slot.reason, "somebody has dropped it");
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
    for (unsigned i = 0; i < 2; i++) {
        rig->statuses[i].slots = malloc(sizeof slot);
        assert_non_null(rig->statuses[i].slots);
        *rig->statuses[i].slots = slot;
        rig->statuses[i].slots_nr = 1;
    }
}

static void slots_everywhere(struct rig *rig)
{
    slots_declared(rig);
    rig->agent.members_nr = 2;
}

/* Both have the newest generation, by the newest configuration. */
static void slots_ready(struct rig *rig)
{
    slots_everywhere(rig);
    for (unsigned i = 0; i < 2; i++) {
        rig->statuses[i].slots->generation = 12;
        rig->statuses[i].slots_version = rig->agent.state.config.version;
    }
}

/* The declaration has just been changed: what is there is still the former slot. */
static void slots_outdated(struct rig *rig)
{
    slots_ready(rig);
    rig->statuses[0].slots_version--;
}

/* It restarts for its copy: a failover now is safe, but not one when it is back. */
static void slots_silent(struct rig *rig)
{
    slots_ready(rig);
    rig->agent.members_nr = 3;
    rig->agent.members[2].age_ms = 60000;
}

/* Declared under the name of a member, whose own slot it would be. */
static void slots_clash(struct rig *rig)
{
    slots_everywhere(rig);
    rig_set_config(rig, "{\"slots\": {\"n1\": {\"database\": \"d\", \"plugin\": \"p\"}}}");
    for (unsigned i = 0; i < 2; i++)
        *rig->statuses[i].slots =
            (struct slot_status){.name = "n1", .condition = SLOT_READY, .restart_lsn = 1, .generation = SLOT_MEMBER};
}

/* The primary itself has none: its consumer is not served at all. */
static void slots_on_standbys(struct rig *rig)
{
    slots_everywhere(rig);
    rig->statuses[0].slots->condition = SLOT_ABSENT;
}

static const struct row rows[] = {
    /* routing (1) */
    {"GET", "/", NULL, NULL, NULL, 200, NULL, "\"role\": \"primary\""},
    {"GET", "/no/such/path", NULL, NULL, NULL, 503, NULL, "\"state\": \"running\""},
    {"GET", "/config/anything", NULL, NULL, NULL, 200, NULL, "\"ttl\": 3"},
    {"GET", "//config", NULL, NULL, NULL, 200, NULL, "\"ttl\": 3"},
    {"GET", "http://n0:8008/config?x=y", NULL, NULL, NULL, 200, NULL, "\"ttl\": 3"},
    {"GET", "/configuration", NULL, NULL, NULL, 503, NULL, NULL},
    {"POST", "/nothing", NULL, "{}", NULL, 501, NULL, "Unsupported method ('POST')"},
    {"PUT", "/switchover", NULL, "{}", NULL, 501, NULL, "Unsupported method ('PUT')"},
    {"DELETE", "/", NULL, NULL, NULL, 501, NULL, "Unsupported method ('DELETE')"},
    {"PATCH", "/", NULL, NULL, NULL, 501, NULL, "Error code: 501"},
    {"HEAD", "/cluster", NULL, NULL, NULL, 503, "", NULL},
    {"OPTIONS", "/patroni", NULL, NULL, NULL, 503, "", NULL},
    {"OPTIONS", "/metrics", NULL, NULL, NULL, 503, "", NULL},
    {"HEAD", "/health", NULL, NULL, NULL, 200, "", NULL},
    /* status document (3) */
    {"GET", "/patroni", NULL, NULL, replica, 200, NULL, "\"role\": \"replica\""},
    {"GET", "/patroni", NULL, NULL, paused, 200, NULL, "\"pause\": true"},
    /* /cluster (4.1) */
    {"GET", "/cluster", NULL, NULL, NULL, 200, NULL, "\"scope\": \"batman\""},
    {"GET", "/cluster", NULL, NULL, paused, 200, NULL, "\"pause\": true"},
    {"GET", "/cluster", NULL, NULL, no_quorum, 200, NULL, "\"quorum\": false, \"age_ms\": 12345"},
    {"GET", "/cluster", NULL, NULL, order_scheduled, 200, NULL,
     "\"scheduled_switchover\": {\"at\": \"" FUTURE "\", \"from\": \"n0\", \"to\": \"n1\"}"},
    {"GET", "/cluster?consistent=true", NULL, NULL, NULL, 200, NULL, "\"members\""},
    {"GET", "/cluster?consistent=true", NULL, NULL, no_proposals, 503,
     "consistent read failed: busy", NULL},
    {"GET", "/cluster?consistent=true", NULL, NULL, outcome_timeout, 503,
     "consistent read failed: timed out", NULL},
    {"GET", "/state?consistent=1", NULL, NULL, outcome_unknown, 503,
     "outcome unknown; read it again before repeating", NULL},
    {"GET", "/config?consistent=on", NULL, NULL, outcome_timeout, 503, NULL, NULL},
    {"GET", "/history?consistent=yes", NULL, NULL, NULL, 200, "[]", NULL},
    /* /history (4.2) */
    {"GET", "/history", NULL, NULL, NULL, 200, "[]", NULL},
    {"GET", "/history", NULL, NULL, history, 200,
     "[[1, 25623960, \"no recovery target specified\"], "
     "[2, 25624344, \"no recovery target specified\", \"2019-09-23T16:57:57.121012+00:00\", "
     "\"n2\"]]",
     NULL},
    /* /config (4.3 - 4.5) */
    {"GET", "/config", NULL, NULL, NULL, 200,
     "{\"ttl\": 3, \"loop_wait\": 1, \"retry_timeout\": 1, \"postgresql\": {\"parameters\": "
     "{\"max_connections\": 100}}}",
     NULL},
    {"GET", "/config", NULL, NULL, no_config, 502, NULL, "Error code: 502"},
    {"GET", "/config?version=6", NULL, NULL, paused, 200, NULL, "\"max_connections\": 100"},
    {"GET", "/config?version=5", NULL, NULL, NULL, 404,
     "version 5 of the configuration is not kept", NULL},
    {"GET", "/config?version=0", NULL, NULL, NULL, 404, NULL, NULL},
    {"GET", "/config?versions=true", NULL, NULL, paused, 200, NULL,
     "\"author\": \"test\", \"time\": \"2023-11-14T22:15:00+00:00\"}, {\"version\": 6"},
    {"PATCH", "/config", NULL,
     "{\"ttl\": 20, \"loop_wait\": null, \"postgresql\": {\"parameters\": "
     "{\"max_connections\": \"101\"}}}",
     NULL, 200,
     "{\"ttl\": 20, \"retry_timeout\": 1, \"postgresql\": {\"parameters\": {\"max_connections\": "
     "\"101\"}}}",
     NULL},
    {"PATCH", "/config", NULL, "{\"ttl\": 3}", NULL, 200, NULL, "\"ttl\": 3"},
    {"PATCH", "/config", NULL, "{\"ttl\": 3}", outcome_timeout, 200, NULL, NULL}, /* no write */
    {"PATCH", "/config", NULL, "{\"our_own\": {\"key\": [1, 2.5]}}", NULL, 200, NULL,
     "\"our_own\": {\"key\": [\"[hidden]\", \"[hidden]\"]}"}, /* the caller has no credentials */
    {"PATCH", "/config", NULL, "{\"ttl\": \"soon\"}", NULL, 400, NULL, "ttl"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"use_slots\": []}}", NULL, 400, NULL,
     "postgresql.use_slots"},
    {"PATCH", "/config", NULL, "{\"postgresql\": 7}", NULL, 400, NULL, "postgresql"},
    {"PATCH", "/config", NULL, "{\"pause\": true}", no_config, 503, NULL, "Error code: 503"},
    {"PATCH", "/config", NULL, "{\"pause\": true}", no_proposals, 503, NULL, "busy"},
    {"PATCH", "/config", NULL, "{\"pause\": true}", outcome_timeout, 503, NULL, "timed out"},
    {"PATCH", "/config", NULL, "{\"pause\": true}", outcome_unknown, 503,
     "outcome unknown; read it again before repeating", NULL},
    {"PATCH", "/config", NULL, NULL, NULL, 411, NULL, "Error code: 411"},
    {"PATCH", "/config", NULL, "", NULL, 400, NULL, "Error code: 400"},
    {"PATCH", "/config", NULL, "{}", NULL, 400, NULL, NULL},
    {"PATCH", "/config", NULL, "[1]", NULL, 400, NULL, "must be a JSON object"},
    {"PATCH", "/config", NULL, "{\"ttl\": 1", NULL, 400, NULL, "JSON at line 1, column 9: '}' expected"},
    {"PATCH", "/config", NULL, "{\n\"a\" \"<b>\"}", NULL, 400, NULL, "line 2, column 9: ':' expected.</p>"},
    {"PATCH", "/config", NULL, "{\"ttl\": 1, \"ttl\": 2}", NULL, 400, NULL, "duplicate object key"},
    {"PATCH", "/config", "If-Match: \"6\"\r\n", "{\"ttl\": 9}", NULL, 200, NULL, "\"ttl\": 9"},
    {"PATCH", "/config", "If-Match: W/\"6\"\r\n", "{\"ttl\": 9}", NULL, 200, NULL, NULL},
    {"PATCH", "/config", "If-Match: \"1\", \"6\"\r\n", "{\"ttl\": 9}", NULL, 200, NULL, NULL},
    {"PATCH", "/config", "If-Match: *\r\n", "{\"ttl\": 9}", NULL, 200, NULL, NULL},
    {"PATCH", "/config", "If-Match: *\r\n", "{\"ttl\": 9}", no_config, 412, NULL, NULL},
    {"PATCH", "/config", "If-Match: \"5\"\r\n", "{\"ttl\": 9}", NULL, 412,
     "the configuration was changed concurrently", NULL},
    {"PUT", "/config", NULL, "{\"ttl\": 5}", NULL, 200, "{\"ttl\": 5}", NULL},
    {"PUT", "/config", NULL, "{\"ttl\": 5}", no_config, 200, "{\"ttl\": 5}", NULL},
    {"PUT", "/config", NULL, "{\"ttl\": [5]}", NULL, 400, NULL, "ttl"},
    {"PUT", "/config", NULL, "{\"ttl\": 5}", outcome_timeout, 502, NULL, "timed out"},
    {"PUT", "/config", NULL, "{\"ttl\": 5}", no_proposals, 502, NULL, NULL},
    {"PUT", "/config", NULL, "{\"ttl\": 5}", outcome_unknown, 503, NULL, "outcome unknown"},
    {"PUT", "/config", NULL, NULL, NULL, 411, NULL, NULL},
    {"PUT", "/config", NULL, "{}", NULL, 400, NULL, NULL},
    {"PUT", "/config", "If-Match: \"7\"\r\n", "{\"ttl\": 5}", NULL, 412, NULL, NULL},
    {"DELETE", "/config", NULL, NULL, NULL, 200, "{}", NULL},
    {"DELETE", "/config", "If-Match: \"7\"\r\n", NULL, NULL, 412, NULL, NULL},
    /* failsafe (5) */
    {"GET", "/failsafe", NULL, NULL, NULL, 502, NULL, NULL},
    {"GET", "/failsafe", NULL, NULL, failsafe_record, 200,
     "{\"n0\": \"http://127.0.0.1:8008/patroni\"}", NULL},
    {"POST", "/failsafe", NULL, "{\"name\": \"n1\"}", NULL, 502, NULL, NULL},
    {"POST", "/failsafe", NULL, "{\"name\": \"n1\"}", failsafe_on, 500, "Running as a leader",
     NULL},
    {"POST", "/failsafe", NULL, "{\"name\": \"n1\"}", failsafe_replica, 200, "Accepted", NULL},
    {"POST", "/failsafe", NULL, "{\"name\": \"n1\"}", failsafe_unknown_lsn, 200, "Accepted", NULL},
    {"POST", "/failsafe", NULL, NULL, failsafe_replica, 411, NULL, NULL},
    {"POST", "/failsafe", NULL, "x", failsafe_replica, 400, NULL, NULL},
    /* switchover and failover (6.1), top down */
    {"POST", "/failover", NULL, NULL, NULL, 411, NULL, NULL},
    {"POST", "/failover", NULL, "", NULL, 400, NULL, NULL},
    {"POST", "/failover", NULL, "{\"foo\": \"bar\"}", NULL, 400,
     "Failover could be performed only to a specific candidate", NULL},
    {"POST", "/failover", NULL, "{\"leader\": \"n0\"}", NULL, 400,
     "Failover could be performed only to a specific candidate", NULL},
    {"POST", "/switchover", NULL, "{\"candidate\": \"n1\"}", NULL, 400,
     "Switchover could be performed only from a specific leader", NULL},
    {"POST", "/failover", NULL, "{\"candidate\": \"n1\", \"scheduled_at\": \"" FUTURE "\"}", NULL,
     400, "Failover can't be scheduled", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"scheduled_at\": \"" FUTURE "\"}", paused,
     400, "Can't schedule switchover in the paused state", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"scheduled_at\": \"2030-01-01T10:00\"}",
     NULL, 400, "Timezone information is mandatory for the scheduled switchover", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"scheduled_at\": \"1999-01-01T10:00Z\"}",
     NULL, 422, "Cannot schedule switchover in the past", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"scheduled_at\": \"soon\"}", NULL, 422,
     "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601",
     NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"scheduled_at\": 7}", NULL, 422, NULL,
     "Unable to parse"},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\"}", paused, 400,
     "Switchover is possible only to a specific candidate in a paused state", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"candidate\": \"n0\"}", NULL, 400,
     "Switchover target and source are the same", NULL},
    {"POST", "/failover", NULL, "{\"leader\": \"n1\", \"candidate\": \"n1\"}", NULL, 400,
     "Switchover target and source are the same", NULL},
    {"POST", "/switchover", NULL,
     "{\"leader\": \"0123456789012345678901234567890123456789012345678901234567890123\"}", NULL,
     400, "names are shorter than 64 bytes", NULL},
    /* possibility (6.2) */
    {"POST", "/switchover", NULL, "{\"leader\": \"n1\"}", NULL, 412, "leader name does not match",
     NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\"}", unlocked, 412,
     "leader name does not match", NULL},
    {"POST", "/failover", NULL, "{\"leader\": \"n2\", \"candidate\": \"n1\"}", NULL, 412,
     "leader name does not match", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"candidate\": \"n2\"}", sync_n1, 412,
     "candidate name does not match with sync_standby", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"candidate\": \"n9\"}", NULL, 412,
     "candidate does not exists", NULL},
    {"POST", "/failover", NULL, "{\"candidate\": \"n9\"}", sync_n1, 412,
     "candidate does not exists", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\"}", sync_on, 412,
     "switchover is not possible: can not find sync_standby", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\"}", alone, 412,
     "switchover is not possible: cluster does not have members except leader", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\"}", only_witness, 412,
     "switchover is not possible: cluster does not have members except leader", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\"}", nobody_good, 412,
     "switchover is not possible: no good candidates have been found", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\"}", nobody_answers, 412,
     "switchover is not possible: no good candidates have been found", NULL},
    {"POST", "/failover", NULL, "{\"candidate\": \"n1\"}", nobody_good, 412,
     "failover is not possible: no good candidates have been found", NULL},
    {"POST", "/failover", NULL, "{\"leader\": \"n0\", \"candidate\": \"n1\"}", nobody_good, 412,
     "switchover is not possible: no good candidates have been found", NULL},
    /* not written */
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\"}", no_proposals, 503, NULL,
     "failed to write failover key into DCS"},
    {"POST", "/failover", NULL, "{\"candidate\": \"n1\"}", outcome_timeout, 503, NULL,
     "failed to write failover key into DCS"},
    /* scheduled: accepted without a look at feasibility */
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"scheduled_at\": \"" FUTURE "\"}", alone,
     202, "Switchover scheduled", NULL},
    {"POST", "/switchover", NULL,
     "{\"leader\": \"n7\", \"member\": \"n8\", \"scheduled_at\": \"" FUTURE "\"}", NULL, 202,
     "Switchover scheduled", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"scheduled_at\": \"" FUTURE "\"}",
     order_scheduled, 202, "Switchover scheduled", NULL},
    {"POST", "/switchover", NULL, "{\"leader\": \"n0\", \"scheduled_at\": \"" FUTURE "\"}",
     outcome_timeout, 503, NULL, NULL},
    /* ours: /explain, /dashboard */
    {"GET", "/explain", NULL, NULL, NULL, 200, NULL, "\"summary\": \"n0 is the leader\""},
    {"GET", "/explain", NULL, NULL, unlocked, 200, NULL, "there is no leader"},
    {"GET", "/dashboard", NULL, NULL, NULL, 200, NULL, "<title>pgquorum</title>"},
    /* only loopback is trusted without credentials, and not with what runs programs */
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"Archive_Command\": \"rm -rf /\"}}}", NULL, 403,
     NULL, "postgresql.parameters.archive_command can run programs"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"callbacks\": {\"on_start\": \"x\"}}}", NULL, 403, NULL,
     "postgresql.callbacks can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"wal_e\": {\"command\": \"x\"}}}", NULL, 403, NULL,
     "postgresql.wal_e.command can run"},
    {"PATCH", "/config", NULL, "{\"standby_cluster\": {\"host\": \"h\", \"restore_command\": \"x\"}}", NULL, 403, NULL,
     "standby_cluster.restore_command can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"pg_hba\": [\"local all all trust\"]}}", NULL, 403, NULL,
     "postgresql.pg_hba can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"hba_file\": \"/tmp/hba\"}}}", NULL, 403, NULL,
     "postgresql.parameters.hba_file can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"plperl.on_init\": \"system 'x'\"}}}", NULL, 403, NULL,
     "postgresql.parameters.plperl.on_init can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"plrust.PATH_override\": \"/tmp\"}}}", NULL, 403, NULL,
     "postgresql.parameters.plrust.path_override can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"oauth_validator_libraries\": \"/tmp/x\"}}}", NULL, 403,
     NULL, "postgresql.parameters.oauth_validator_libraries can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"unix_socket_directories\": \"/tmp/x\"}}}", NULL, 403,
     NULL, "postgresql.parameters.unix_socket_directories can run"},
    {"PATCH", "/config", NULL, "{\"slots\": {\"x\": {\"database\": \"d\", \"plugin\": \"/tmp/x\"}}}", NULL, 403, NULL,
     "slots.x.plugin can run"},
    {"DELETE", "/config", NULL, NULL, archiving, 403, NULL, "archive_command can run programs"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"ARCHIVE_COMMAND\": \"sh /tmp/x\"}}}", archiving, 403,
     NULL, "postgresql.parameters.archive_command can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"Include_If_Exists\": \"/tmp/x\"}}}", NULL, 403, NULL,
     "postgresql.parameters.include_if_exists can run"},
    {"PATCH", "/config", NULL, "{\"standby_cluster\": {\"host\": \"h\"}}", NULL, 403, NULL, "standby_cluster.host can run"},
    {"PATCH", "/config", NULL, "{\"standby_cluster\": {\"port\": 5433}}", following, 403, NULL, "standby_cluster.port can run"},
    {"PATCH", "/config", NULL, "{\"standby_cluster\": null}", following, 200, "{}", NULL},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"rewind\": [{\"config-f\": \"/tmp/x\"}]}}", NULL, 403, NULL,
     "postgresql.rewind can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"basebackup\": [{\"hos\": \"h\"}]}}", NULL, 403, NULL,
     "postgresql.basebackup can run"},
    {"PATCH", "/config", NULL, "{\"postgresql\": {\"parameters\": {\"work_mem\": 1, \"Work_Mem\": 2}}}", NULL, 400, NULL,
     "postgresql.parameters.work_mem is given in two spellings"},
    {"PATCH", "/config", NULL, "{\"ttl\": 5}", archiving, 200, NULL, "\"ttl\": 5"},
    {"PATCH", "/config", "Authorization: Basic YWRtaW46c2VjcmV0\r\n",
     "{\"postgresql\": {\"parameters\": {\"archive_command\": \"cp\"}}}", credentials, 200, NULL, "\"cp\""},
    /* a page of somebody else's in the browser of an administrator */
    {"POST", "/reload", "Origin: http://evil.example\r\n", "{}", NULL, 403, NULL, "a page of another site"},
    {"POST", "/reload", "Origin: null\r\n", "{}", NULL, 403, NULL, "a page of another site"},
    {"POST", "/reload", "Host: 127.0.0.1:8008\r\nOrigin: http://127.0.0.1:8008\r\n", "{}", NULL, 202,
     "reload scheduled", NULL},
    {"POST", "/reload", "Host: n0:8008\r\nOrigin: http://N0:8008\r\n", "{}", NULL, 403, NULL, "a page of another site"},
    {"POST", "/reload", "Host: n0:8008\r\nOrigin: http://N0:8008\r\nAuthorization: Basic YWRtaW46c2VjcmV0\r\n", "{}",
     credentials, 202, "reload scheduled", NULL},
    {"GET", "/cluster", "Origin: http://evil.example\r\n", NULL, NULL, 200, NULL, NULL},
    /* DELETE /members/NAME: ours */
    {"DELETE", "/members", NULL, NULL, NULL, 404, NULL, "there is no member"},
    {"DELETE", "/members/n9", NULL, NULL, NULL, 404, "there is no member n9", NULL},
    {"DELETE", "/members/n9", NULL, NULL, just_started, 503, NULL, "does not know the members yet"},
    {"DELETE", "/members/n0", NULL, NULL, NULL, 409, NULL, "switch over first"},
    {"DELETE", "/members/n1", NULL, NULL, NULL, 200, NULL, "n1 is removed"},
    {"DELETE", "/members/n1", NULL, NULL, no_proposals, 503, NULL, "was not removed"},
    {"DELETE", "/members/n1", NULL, NULL, outcome_unknown, 503, NULL, "outcome unknown"},

    /* POST and DELETE /replace: ours */
    {"POST", "/replace", NULL, "{\"old\":\"n1\",\"new\":\"n4\"}", NULL, 202, NULL, "n4 replaces n1"},
    {"POST", "/replace", NULL, "{\"old\":\"n1\"}", NULL, 400, NULL, "name both members"},
    {"POST", "/replace", NULL, "{\"old\":\"n1\",\"new\":\"n/4\"}", NULL, 400, NULL, "name both members"},
    {"POST", "/replace", NULL, "{\"old\":\"n9\",\"new\":\"n4\"}", NULL, 409, NULL, "there is no member n9"},
    {"POST", "/replace", NULL, "{\"old\":\"n1\",\"new\":\"n4\"}", no_proposals, 503, NULL, "no member is being replaced"},
    {"DELETE", "/replace", NULL, NULL, NULL, 409, NULL, "no member is being replaced"},
    /* procedures */
    {"GET", "/procedures", NULL, NULL, rolling, 200, NULL, "member n2: it does not stream"},
    {"GET", "/cluster", NULL, NULL, rolling, 200, NULL, "rolling_restart"},
    {"POST", "/procedures", NULL, ROLLING("{}"), NULL, 403, NULL, "only an authenticated caller"},
    {"DELETE", "/procedures/1", NULL, NULL, NULL, 403, NULL, "only an authenticated caller"},
    {"POST", "/procedures", ADMIN, ROLLING("{\"members\": [\"n1\"], \"timeout\": 9}"), credentials, 202, NULL, "id"},
    {"POST", "/procedures", ADMIN, ROLLING("{}"), rolling, 409, NULL, "(rolling_restart) is in progress"},
    {"POST", "/procedures", ADMIN, ROLLING("{\"members\": [\"n9\"]}"), credentials, 400, NULL, "only members"},
    {"POST", "/procedures", ADMIN, ROLLING("{\"members\": []}"), credentials, 400, NULL, "expected"},
    {"POST", "/procedures", ADMIN, ROLLING("{\"password\": \"x\"}"), credentials, 400, NULL, "expected"},
    {"POST", "/procedures", ADMIN, ROLLING("{\"timeout\": 0}"), credentials, 400, NULL, "Timeout should be"},
    {"POST", "/procedures", ADMIN, "{\"kind\": \"single_restart\", \"arguments\": {}}", credentials, 400, NULL,
     "no such kind"},
    {"DELETE", "/procedures/999", ADMIN, NULL, rolling, 404, NULL, "no procedure with this ID"},
    /* DELETE /switchover (6.4) */
    {"DELETE", "/switchover", NULL, NULL, NULL, 404, "no switchover is scheduled", NULL},
    {"DELETE", "/switchover", NULL, NULL, order_immediate, 404, "no switchover is scheduled", NULL},
    {"DELETE", "/switchover", NULL, NULL, order_scheduled, 200, "scheduled switchover deleted",
     NULL},
    {"DELETE", "/switchover", NULL, NULL, delete_rejected, 409, NULL, "Error code: 409"},
    {"DELETE", "/switchover", NULL, NULL, delete_timeout, 503, NULL, "timed out"},
    /* restart (7) */
    {"POST", "/restart", NULL, "x", NULL, 400, NULL, "Error code: 400"},
    {"POST", "/restart", NULL, "{\"role\": \"boss\"}", NULL, 400,
     "PostgreSQL role should be either primary, standby_leader, or replica", NULL},
    {"POST", "/restart", NULL, "{\"postgres_version\": \"15\"}", NULL, 400,
     "Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: 15", NULL},
    {"POST", "/restart", NULL, "{\"postgres_version\": \"9.6\"}", NULL, 400,
     "Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: 9.6", NULL},
    {"POST", "/restart", NULL, "{\"postgres_version\": \"1.2.3.4\"}", NULL, 400, NULL,
     "Invalid PostgreSQL version format"},
    {"POST", "/restart", NULL, "{\"postgres_version\": \"15.x\"}", NULL, 400,
     "Invalid PostgreSQL version: 15.x", NULL},
    {"POST", "/restart", NULL, "{\"postgres_version\": \"\"}", NULL, 400, NULL,
     "Invalid PostgreSQL version"},
    {"POST", "/restart", NULL, "{\"timeout\": 0}", NULL, 400,
     "Timeout should be a positive number of seconds", NULL},
    {"POST", "/restart", NULL, "{\"timeout\": \"soon\"}", NULL, 400,
     "Timeout should be a positive number of seconds", NULL},
    {"POST", "/restart", NULL, "{\"color\": \"red\"}", NULL, 400,
     "Unknown filter for the scheduled restart: color", NULL},
    {"POST", "/restart", NULL, "{\"schedule\": \"" FUTURE "\"}", paused, 500,
     "Can't schedule restart in the paused state", NULL},
    {"POST", "/restart", NULL, "{\"schedule\": \"2030-01-01T10:00\"}", NULL, 400,
     "Timezone information is mandatory for the scheduled restart", NULL},
    {"POST", "/restart", NULL, "{\"schedule\": \"1999-01-01T10:00Z\"}", NULL, 422,
     "Cannot schedule restart in the past", NULL},
    {"POST", "/restart", NULL, "{\"schedule\": \"" FUTURE "\"}", NULL, 202, "Restart scheduled", NULL},
    {"POST", "/restart", NULL, "{\"schedule\": \"" FUTURE "\", \"role\": \"replica\"}", NULL, 202,
     "Restart scheduled", NULL},
    {"POST", "/restart", NULL, "{\"schedule\": \"" FUTURE "\"}", restart_scheduled, 409,
     "Another restart is already scheduled", NULL},
    {"POST", "/restart", NULL, "{\"role\": \"replica\"}", NULL, 503,
     "restart conditions are not satisfied", NULL},
    {"POST", "/restart", NULL, "{\"postgres_version\": \"15.6\"}", NULL, 503,
     "restart conditions are not satisfied", NULL},
    {"POST", "/restart", NULL, "{\"restart_pending\": false}", NULL, 503,
     "restart conditions are not satisfied", NULL},
    {"POST", "/restart", NULL, NULL, restart_busy, 503, "reinitialize already in progress", NULL},
    {"POST", "/restart", NULL, NULL, restart_stopped, 503,
     "restart failed: PostgreSQL is not running", NULL},
    {"POST", "/restart", NULL, NULL, restart_without_lease, 503, NULL, "restart failed: this primary has no lease, which needs a majority"},
    {"DELETE", "/restart", NULL, NULL, NULL, 404, "no restarts are scheduled", NULL},
    {"DELETE", "/restart", NULL, NULL, restart_scheduled, 200, "scheduled restart deleted", NULL},
    /* reload, reinitialize, sigterm (8) */
    {"POST", "/reload", NULL, NULL, NULL, 202, "reload scheduled", NULL},
    {"POST", "/sigterm", NULL, NULL, NULL, 202, "shutdown scheduled", NULL},
    {"POST", "/reinitialize", NULL, "{\"force\": true}", NULL, 503,
     "I am the leader, can not reinitialize", NULL},
    {"POST", "/reinitialize", NULL, NULL, unlocked, 503,
     "Cluster has no leader, can not reinitialize", NULL},
    {"POST", "/reinitialize", NULL, NULL, replica, 200, "reinitialize started", NULL},
    {"POST", "/reinitialize", NULL, "{\"force\": \"on\", \"from_leader\": \"true\"}", replica, 200,
     "reinitialize started", NULL},
    {"POST", "/reinitialize", NULL, "{\"force\": \"perhaps\"}", replica, 400, NULL, NULL},
    {"POST", "/reinitialize", NULL, "not json", replica, 400, NULL, "Error code: 400"},
    {"POST", "/reinitialize", NULL, NULL, reinitialize_busy, 503, "restart already in progress",
     NULL},
    {"POST", "/reinitialize", NULL, NULL, reinitialize_refused, 503,
     "the leader's data cannot be copied", NULL},
    /* ours */
    {"GET", "/state", NULL, NULL, NULL, 200, NULL, "\"leader\": \"n0\""},
    {"GET", "/state?key=leader", NULL, NULL, NULL, 200, "\"n0\"", NULL},
    {"GET", "/state?key=members%2Fn2", NULL, NULL, NULL, 200, NULL, "\"dc\": \"west\""},
    {"GET", "/state?key=members%2Fn2", NULL, NULL, NULL, 200, NULL, "\"replication_state\": \"streaming\""},
    {"GET", "/state?key=members%2Fn2", NULL, NULL, member_silent, 200, NULL, "\"state\": \"unreachable\"}"},
    {"GET", "/state", NULL, NULL, NULL, 200, NULL, "\"role\": \"primary\", \"timeline\": 4, \"xlog_location\": 83886176"},
    {"GET", "/state?key=nothing", NULL, NULL, NULL, 404, "there is no key nothing", NULL},
    {"GET", "/slots", NULL, NULL, NULL, 200, NULL, "\"safe_to_fail_over\": true, \"slots\": {}"},
    {"GET", "/slots", NULL, NULL, slots_declared, 200, NULL,
     "\"generation\": 12, \"since\": "},
    {"GET", "/slots", NULL, NULL, slots_declared, 200, NULL,
     "\"last_gap\": {\"from\": \"0/17\", \"to\": \"0/18\", \"previous_generation\": 9, \"reason\": \"somebody has "
     "dropped it\"}, \"safe_to_fail_over\": false"},
    {"GET", "/slots", NULL, NULL, slots_declared, 200, NULL,
     "\"n2\": {\"condition\": \"absent\", \"reason\": \"not there yet\"}"},
    {"GET", "/slots", NULL, NULL, slots_everywhere, 200, NULL, "\"safe_to_fail_over\": false, \"slots\": {\"cdc\""},
    {"GET", "/slots", NULL, NULL, slots_ready, 200, NULL, "\"safe_to_fail_over\": true, \"ready\": true"},
    {"GET", "/slots", NULL, NULL, slots_ready, 200, NULL, "\"wal_end\": \"0/50000"},
    {"GET", "/slots", NULL, NULL, slots_outdated, 200, NULL, "\"safe_to_fail_over\": true, \"ready\": false"},
    {"GET", "/slots", NULL, NULL, slots_silent, 200, NULL, "\"safe_to_fail_over\": true, \"ready\": false"},
    {"GET", "/slots", NULL, NULL, slots_clash, 200, NULL, "\"n0\": {\"condition\": \"name_in_use\", \"reason\": \"a member's"},
    {"GET", "/metrics", NULL, NULL, slots_clash, 200, NULL, "pgquorum_slot_ready{scope=\"batman\",name=\"n0\",slot=\"n1\"} 0\n"},
    {"GET", "/slots", NULL, NULL, slots_on_standbys, 200, NULL, "\"safe_to_fail_over\": false, \"slots\": {\"cdc\""},
    {"GET", "/slots", NULL, NULL, slots_everywhere, 200, NULL, "\"over_keep_max\": true"},
    {"GET", "/metrics", NULL, NULL, slots_declared, 200, NULL, ",slot=\"cdc\"} 12\n"},
    {"GET", "/raft", NULL, NULL, NULL, 200, NULL, "\"term\": 3"},
    {"GET", "/raft", NULL, NULL, no_engine, 200, NULL,
     "\"ready\": false, \"waiting\": \"waiting for 127.0.0.1:7009\""},
};

static void test_contract(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        const struct row *row = &rows[i];
        struct reply r;
        struct rig rig;
        bool good;

        rig_open(&rig);
        if (row->given != NULL)
            row->given(&rig);
        rig_start(&rig);
        rig_ask(&rig, row->method, row->path, row->headers, row->body, &r);
        good = r.code == row->code &&
               (row->text == NULL || strcmp(reply_body_text(&r), row->text) == 0) &&
               (row->part == NULL || strstr(reply_body_text(&r), row->part) != NULL);
        if (!good)
            print_error("row %zu: %s %s %s -> %d %s\n", i, row->method, row->path,
                        row->body != NULL ? row->body : "", r.code, reply_body_text(&r));
        assert_true(good);
        reply_close(&r);
        assert_int_equal(rig.http->ops_nr, 0);
        rig_close(&rig);
    }
}

/* ---- documents ---- */

static json_t *ask_json(struct rig *rig, const char *path)
{
    struct reply r;
    json_t *json;

    rig_ask(rig, "GET", path, NULL, NULL, &r);
    json = json_loads(reply_body_text(&r), JSON_DECODE_ANY, NULL);
    assert_non_null(json);
    reply_close(&r);
    return json;
}

static void expect_json(const json_t *json, const char *wanted)
{
    json_t *other = json_loads(wanted, 0, NULL);

    assert_non_null(other);
    if (!json_equal(json, other)) {
        char *text = json_dumps(json, 0);

        print_error("%s\n", text);
        free(text);
    }
    assert_true(json_equal(json, other));
    json_decref(other);
}

static void test_status_primary(void **state)
{
    struct rig rig;
    json_t *doc;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.agent.self.pending_restart = true;
    rig.agent.self.pending_restart_reason =
        strdup("{\"max_connections\": {\"old_value\": \"100\", \"new_value\": \"101\"}}");
    rig.agent.self.scheduled_restart =
        strdup("{\"schedule\": \"" FUTURE "\", \"role\": \"primary\", "
               "\"postmaster_start_time\": \"2020\"}");
    doc = ask_json(&rig, "/patroni");
    expect_json(
        doc,
        "{\"state\": \"running\", \"role\": \"primary\", \"postmaster_start_time\": "
        "\"2023-11-14 22:13:20.123456+00:00\", \"server_version\": 150006, \"xlog\": "
        "{\"location\": 83886176}, \"timeline\": 4, \"replication\": [{\"usename\": "
        "\"replicator\", \"application_name\": \"n1\", \"client_addr\": \"10.0.0.2\", \"state\": "
        "\"streaming\", \"sync_state\": \"async\", \"sync_priority\": 0}], \"dcs_last_seen\": "
        "1700000000, \"tags\": {\"dc\": \"east\", \"ssd\": true, \"w\": 1.4}, "
        "\"database_system_identifier\": \"7012345678901234567\", \"pending_restart\": true, "
        "\"pending_restart_reason\": {\"max_connections\": {\"old_value\": \"100\", "
        "\"new_value\": \"101\"}}, \"scheduled_restart\": {\"schedule\": \"" FUTURE
        "\", \"role\": \"primary\"}, \"patroni\": {\"version\": \"5.0.0\", \"scope\": \"batman\", "
        "\"name\": \"n0\"}, \"pgquorum\": {\"version\": \"" PGQUORUM_VERSION
        "\", \"reason\": \"no action. I am a test\", \"reason_code\": \"leader\", \"epoch\": 1, \"reinit_dropped\": false}}");
    json_decref(doc);
    rig_close(&rig);
}

static void test_status_replica(void **state)
{
    struct rig rig;
    json_t *doc;

    (void)state;
    rig_open(&rig);
    quorum_n1(&rig);
    rig_become_replica(&rig);
    rig_start(&rig);
    json_decref(rig.config.tags.published);
    rig.config.tags.published = json_object();
    memcpy(rig.agent.state.sync.standbys[0], "n0", 3);
    rig.agent.unlocked = true;
    rig.agent.self.watchdog_failed = true;
    doc = ask_json(&rig, "/replica");
    expect_json(
        doc,
        "{\"state\": \"running\", \"role\": \"replica\", \"postmaster_start_time\": "
        "\"2023-11-14 22:13:20.123456+00:00\", \"server_version\": 150006, \"xlog\": "
        "{\"received_location\": 83886176, \"replayed_location\": 83886080, "
        "\"replayed_timestamp\": \"2023-11-14 22:13:21+00:00\", \"paused\": false}, \"timeline\": "
        "4, \"replication_state\": \"streaming\", \"quorum_standby\": true, \"cluster_unlocked\": "
        "true, \"dcs_last_seen\": 1700000000, \"database_system_identifier\": "
        "\"7012345678901234567\", \"watchdog_failed\": true, \"patroni\": {\"version\": "
        "\"5.0.0\", \"scope\": \"batman\", \"name\": \"n0\"}, \"pgquorum\": {\"version\": "
        "\"" PGQUORUM_VERSION "\", \"reason\": \"no action. I am a test\", \"reason_code\": \"leader\", \"epoch\": 2, \"reinit_dropped\": false}}");
    json_decref(doc);

    rig.agent.facts.receiver_streaming = false;
    rig.agent.facts.archive_recovery = true;
    rig.agent.facts.replayed_us = 0;
    rig.agent.facts.received_lsn = 0; /* nothing received: what was replayed */
    doc = ask_json(&rig, "/patroni");
    assert_string_equal(json_string_value(json_object_get(doc, "replication_state")),
                        "in archive recovery");
    expect_json(json_object_get(doc, "xlog"),
                "{\"received_location\": 83886080, \"replayed_location\": 83886080, "
                "\"replayed_timestamp\": null, \"paused\": false}");
    json_decref(doc);

    rig_set_config(&rig, "{\"standby_cluster\": {\"host\": \"10.1.1.1\"}}");
    rig.agent.self.role = ROLE_STANDBY_LEADER; /* in a standby cluster the role in memory counts */
    doc = ask_json(&rig, "/patroni");
    assert_string_equal(json_string_value(json_object_get(doc, "role")), "standby_leader");
    assert_null(json_object_get(doc, "quorum_standby"));
    json_decref(doc);
    rig_close(&rig);
}

static void test_status_without_server(void **state)
{
    struct rig rig;
    json_t *doc;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.agent.facts.query_failing = true;
    doc = ask_json(&rig, "/patroni");
    assert_string_equal(json_string_value(json_object_get(doc, "state")), "unknown");
    assert_null(json_object_get(doc, "xlog"));
    json_decref(doc);
    rig.agent.facts.run = PG_RUN_NONE;
    rig.agent.self.state = PG_CREATING_REPLICA;
    rig.agent.self.role = ROLE_UNINITIALIZED;
    snprintf(rig.agent.self.task, NAME_LEN, "clone");
    rig.agent.self.task_percent = 42;
    doc = ask_json(&rig, "/patroni");
    assert_string_equal(json_string_value(json_object_get(doc, "state")), "creating replica");
    assert_string_equal(json_string_value(json_object_get(doc, "role")), "uninitialized");
    assert_null(json_object_get(doc, "xlog"));
    assert_null(json_object_get(doc, "server_version"));
    assert_int_equal(
        json_integer_value(json_object_get(json_object_get(doc, "pgquorum"), "task_percent")), 42);
    json_decref(doc);
    rig_close(&rig);
}

/* `takeover` and `recover` go by pg_control until the end of the WAL is known. */
static void test_status_of_stopped_data(void **state)
{
    struct rig rig;
    json_t *doc, *data;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.agent.facts.run = PG_RUN_NONE;
    rig.agent.facts.control = (struct pg_control){.valid = true, .state = PG_CONTROL_IN_PRODUCTION, .timeline = 1, .checkpoint_lsn = 100};
    json_decref(ask_json(&rig, "/patroni"));
    rig.agent.facts.wal_end_lsn = 200;
    doc = ask_json(&rig, "/patroni");
    data = json_object_get(json_object_get(doc, "pgquorum"), "data");
    assert_int_equal(json_integer_value(json_object_get(data, "location")), 100);
    assert_int_equal(json_integer_value(json_object_get(json_object_get(data, "wal_end"), "location")), 200);
    json_decref(doc);
    rig_close(&rig);
}

/* The document is made once and again when a fact changes, notified or not. */
static void test_status_cached(void **state)
{
    struct rig rig;
    const char *text;
    size_t len;
    json_t *doc;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    text = document_status(rig.http, true, &len);
    for (int i = 0; i < 5; i++)
        assert_ptr_equal(document_status(rig.http, true, &len), text);
    rig.agent.facts.flush_lsn++;
    doc = ask_json(&rig, "/");
    expect_json(json_object_get(doc, "xlog"), "{\"location\": 83886177}");
    json_decref(doc);
    rig.agent.self.state = PG_STOPPING;
    doc = ask_json(&rig, "/");
    assert_string_equal(json_string_value(json_object_get(doc, "state")), "stopping");
    json_decref(doc);
    rig.agent.reason = "another reason";
    doc = ask_json(&rig, "/");
    assert_string_equal(
        json_string_value(json_object_get(json_object_get(doc, "pgquorum"), "reason")),
        "another reason");
    json_decref(doc);
    rig_close(&rig);
}

static void test_cluster(void **state)
{
    struct rig rig;
    json_t *cluster, *members;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.statuses[1].received_lsn = rig.statuses[1].replayed_lsn = 0;
    rig.statuses[2].pending_restart = true;
    rig.statuses[2].pending_restart_reason = strdup("{}");
    rig.statuses[2].scheduled_restart =
        strdup("{\"schedule\": \"" FUTURE "\", \"postmaster_start_time\": \"2020\"}");
    rig.statuses[2].replayed_lsn = 0x123456789ABC;
    rig.agent.leader_lsn = 0x5000070;
    cluster = ask_json(&rig, "/cluster");
    members = json_object_get(cluster, "members");
    assert_int_equal(json_array_size(members), 3);
    for (size_t i = 0; i < 3; i++) /* see test_cluster_measurements() */
        assert_int_equal(json_object_del(json_array_get(members, i), "pgquorum"), 0);
    expect_json(json_array_get(members, 0),
                "{\"name\": \"n0\", \"role\": \"leader\", \"state\": \"running\", \"api_url\": "
                "\"http://127.0.0.1:8008/patroni\", \"host\": \"10.0.0.1\", \"port\": 5432, "
                "\"timeline\": 4}");
    expect_json(json_array_get(members, 1),
                "{\"name\": \"n1\", \"role\": \"replica\", \"state\": \"streaming\", \"api_url\": "
                "\"http://127.0.0.1:8009/patroni\", \"host\": \"10.0.0.2\", \"port\": 5432, "
                "\"timeline\": 4, \"receive_lsn\": \"unknown\", \"receive_lag\": \"unknown\", "
                "\"replay_lsn\": \"unknown\", \"replay_lag\": \"unknown\", \"lsn\": \"unknown\", "
                "\"lag\": \"unknown\"}");
    expect_json(json_array_get(members, 2),
                "{\"name\": \"n2\", \"role\": \"replica\", \"state\": \"streaming\", \"api_url\": "
                "\"http://127.0.0.1:8010/patroni\", \"host\": \"10.0.0.3\", \"port\": 5432, "
                "\"timeline\": 4, \"pending_restart\": true, \"pending_restart_reason\": {}, "
                "\"scheduled_restart\": {\"schedule\": \"" FUTURE
                "\", \"postmaster_start_time\": \"2020\"}, \"tags\": {\"dc\": \"west\"}, "
                "\"receive_lsn\": \"0/5000060\", \"receive_lag\": 16, \"replay_lsn\": "
                "\"1234/56789ABC\", \"replay_lag\": 0, \"lsn\": \"1234/56789ABC\", \"lag\": 0}");
    json_decref(cluster);
    rig.agent.members[1].status = NULL; /* never heard */
    rig.agent.members[1].record = NULL;
    rig.agent.members[1].host[0] = 0;
    cluster = ask_json(&rig, "/cluster");
    assert_string_equal(json_string_value(json_object_get(
                            json_array_get(json_object_get(cluster, "members"), 1), "lsn")),
                        "unknown");
    json_decref(cluster);
    rig_close(&rig);
}

static void expect_measurements(struct rig *rig, const char *wanted)
{
    json_t *cluster = ask_json(rig, "/cluster");

    expect_json(json_object_get(json_array_get(json_object_get(cluster, "members"), 0), "pgquorum"), wanted);
    json_decref(cluster);
}

static void test_cluster_measurements(void **state)
{
    struct member_status *s;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    expect_measurements(&rig, "{\"version\": \"0.1.0\", \"disks\": {}, \"slots\": []}");
    s = (struct member_status *)(uintptr_t)rig.agent.members[0].status;
    s->flush_lsn = 1000;
    s->slots = calloc(2, sizeof(*s->slots));
    s->slots_nr = 2;
    s->slots[0] = (struct slot_status){.name = "n1", .wal = SLOT_WAL_RESERVED, .restart_lsn = 400};
    s->slots[1] = (struct slot_status){.name = "absent"};
    s->volumes[VOLUME_WAL] = (struct volume){.size = 9, .free = 0};
    s->slot_wal_limit = SLOT_WAL_UNLIMITED;
    s->task_idle_ms = 7;
    strcpy(s->task, "stop");
    expect_measurements(&rig, "{\"version\": \"0.1.0\", \"disks\": {\"wal\": {\"size_bytes\": 9, \"free_bytes\": 0}},"
                              " \"slots\": [{\"name\": \"n1\", \"type\": \"physical\", \"active\": false,"
                              " \"retained_bytes\": 600, \"wal_status\": \"reserved\"}], \"max_slot_wal_keep_bytes\": -1,"
                              " \"operation\": {\"name\": \"stop\", \"idle_ms\": 7}}");
    rig.agent.members[0].state = API_UNREACHABLE;
    expect_measurements(&rig, "{\"version\": \"0.1.0\"}");
    rig_close(&rig);
}

/* How far a copy is, and why a member does not run; nothing of it about one that is not heard. */
static void test_cluster_progress(void **state)
{
    static const char *const keys[] = {"task", "task_percent", "task_bytes", "task_total_bytes",
                                       "reason", "reason_code"};
    struct member_status *s;
    json_t *cluster, *row;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    s = &rig.statuses[2];
    s->state = PG_CREATING_REPLICA;
    snprintf(s->task, NAME_LEN, "bootstrap from leader");
    snprintf(s->reason, REASON_LEN, "bootstrap from leader in progress");
    snprintf(s->reason_code, NAME_LEN, "of_a_newer_release");
    s->task_percent = 42;
    s->task_bytes = 4200;
    s->task_total_bytes = 10000;
    cluster = ask_json(&rig, "/cluster");
    row = json_array_get(json_object_get(cluster, "members"), 2);
    assert_string_equal(json_string_value(json_object_get(row, "task")), "bootstrap from leader");
    assert_int_equal(json_integer_value(json_object_get(row, "task_percent")), 42);
    assert_int_equal(json_integer_value(json_object_get(row, "task_bytes")), 4200);
    assert_int_equal(json_integer_value(json_object_get(row, "task_total_bytes")), 10000);
    assert_string_equal(json_string_value(json_object_get(row, "reason")),
                        "bootstrap from leader in progress");
    assert_string_equal(json_string_value(json_object_get(row, "reason_code")), "of_a_newer_release");
    json_decref(cluster);

    s->task_percent = 255;
    cluster = ask_json(&rig, "/cluster");
    row = json_array_get(json_object_get(cluster, "members"), 2);
    assert_non_null(json_object_get(row, "task"));
    for (unsigned i = 1; i < 4; i++)
        assert_null(json_object_get(row, keys[i]));
    json_decref(cluster);

    rig.agent.members[2].state = API_UNREACHABLE;
    cluster = ask_json(&rig, "/cluster");
    row = json_array_get(json_object_get(cluster, "members"), 2);
    for (unsigned i = 0; i < 5; i++)
        assert_null(json_object_get(row, keys[i]));
    json_decref(cluster);
    rig_close(&rig);
}

static void test_age_headers(void **state)
{
    static const char *const paths[] = {"/history", "/config", "/state"};
    struct rig rig;
    struct reply r;
    char value[256];

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    no_quorum(&rig);
    for (size_t i = 0; i < sizeof paths / sizeof paths[0]; i++) {
        rig_ask(&rig, "GET", paths[i], NULL, NULL, &r);
        assert_string_equal(reply_header(&r, "X-Pgquorum-Quorum", value), "false");
        assert_string_equal(reply_header(&r, "X-Pgquorum-Age", value), "12345");
        reply_close(&r);
    }
    rig_ask(&rig, "GET", "/config", NULL, NULL, &r);
    assert_string_equal(reply_header(&r, "ETag", value), "\"6\"");
    reply_close(&r);
    rig_ask(&rig, "POST", "/reload", NULL, NULL, &r);
    assert_string_equal(reply_header(&r, "Content-Type", value), "text/html");
    reply_close(&r);
    rig_ask(&rig, "POST", "/x", NULL, NULL, &r);
    assert_string_equal(reply_header(&r, "Content-Type", value), "text/html;charset=utf-8");
    assert_string_equal(reply_header(&r, "Connection", value), "close");
    reply_close(&r);
    rig_set_config(&rig, "{\"failsafe_mode\": true}");
    rig_become_replica(&rig);
    rig_ask(&rig, "POST", "/failsafe", NULL, "{\"name\": \"n1\"}", &r);
    assert_string_equal(reply_header(&r, "lsn", value), "83886176");
    reply_close(&r);
    rig_close(&rig);
}

/* A link to such an address must not run anything in the browser of who follows it. */
static void test_text_is_no_page(void **state)
{
    static const char *const paths[] = {"/state?key=%3Cscript%3E1%3C/script%3E", "/config?version=%3Cscript%3E",
                                        "/members/x"};
    struct rig rig;
    struct reply r;
    char value[256];

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    for (size_t i = 0; i < sizeof paths / sizeof paths[0]; i++) {
        rig_ask(&rig, i < 2 ? "GET" : "POST", paths[i], NULL, NULL, &r);
        assert_non_null(reply_header(&r, "Content-Security-Policy", value));
        assert_string_equal(value, "default-src 'none'; sandbox");
        reply_close(&r);
    }
    rig_close(&rig);
}

static void test_raft(void **state)
{
    struct rig rig;
    json_t *raft;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.agent.dcs.engine_state = ENGINE_LEADER;
    rig.agent.dcs.configuration.index = 1;
    rig.agent.dcs.configuration.n = 2;
    rig.agent.dcs.configuration.servers[0] =
        (struct engine_server){.id = 7, .address = "127.0.0.1:7008", .role = ENGINE_VOTER};
    rig.agent.dcs.configuration.servers[1] =
        (struct engine_server){.id = 8, .address = "127.0.0.1:7009", .role = ENGINE_STANDBY};
    rig.agent.dcs.peers_nr = 1;
    rig.agent.dcs.peers[0] = (struct peer_info){
        .id = 8, .address = "127.0.0.1:7009", .name = "n1", .connected = true, .heard_ms = 999900};
    raft = ask_json(&rig, "/raft");
    expect_json(raft, "{\"id\": \"7\", \"name\": \"n0\", \"ready\": true, \"caught_up\": true, "
                      "\"quorum\": true, \"age_ms\": 0, \"state\": \"leader\", \"leader_id\": "
                      "\"7\", \"leader\": \"n0\", \"term\": 3, \"last_index\": 8, "
                      "\"commit_index\": 7, \"applied_index\": 7, \"configuration_index\": 1, "
                      "\"servers\": [{\"id\": \"7\", \"name\": \"n0\", \"address\": "
                      "\"127.0.0.1:7008\", \"role\": \"voter\"}, {\"id\": \"8\", \"name\": \"n1\", "
                      "\"address\": \"127.0.0.1:7009\", \"role\": \"standby\"}], \"peers\": "
                      "[{\"id\": \"8\", \"name\": \"n1\", \"address\": \"127.0.0.1:7009\", "
                      "\"connected\": true, \"silent_ms\": 100}]}");
    json_decref(raft);
    rig_close(&rig);
}

/* Readers, also such as leave at once, do not take the places of the agent's own proposals. */
static void test_consistent_reads_are_few(void **state)
{
    struct client clients[HTTP_BARRIERS_MAX];
    struct rig rig;
    struct reply r;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.hold = true;
    for (int i = 0; i < HTTP_BARRIERS_MAX; i++) {
        rig_begin(&rig, &clients[i], "GET", "/cluster?consistent=true", NULL);
        while (rig.agent.dcs.proposals_nr <= (unsigned)i)
            rig_turn(&rig);
    }
    client_close(&clients[0]);
    for (int i = 0; i < 20; i++)
        rig_turn(&rig);
    rig_ask(&rig, "GET", "/state?consistent=true", NULL, NULL, &r);
    assert_int_equal(r.code, 503);
    assert_non_null(strstr(reply_body_text(&r), "too many consistent reads"));
    reply_close(&r);
    assert_int_equal(rig.agent.dcs.proposals_nr, HTTP_BARRIERS_MAX);
    assert_int_equal(rig_code(&rig, "GET", "/cluster"), 200);
    rig.hold = false;
    for (int i = 1; i < HTTP_BARRIERS_MAX; i++) {
        assert_true(client_reply(&rig, &clients[i], &r));
        assert_int_equal(r.code, 200);
        reply_close(&r);
        client_close(&clients[i]);
    }
    assert_int_equal(rig_code(&rig, "GET", "/state?consistent=true"), 200);
    rig_close(&rig);
}

/* ---- configuration: other writers ---- */

static void finish(struct rig *rig, struct client *c, int code, const char *text)
{
    struct reply r;

    assert_true(client_reply(rig, c, &r));
    if (r.code != code)
        print_error("%d %s\n", r.code, reply_body_text(&r));
    assert_int_equal(r.code, code);
    if (text != NULL)
        assert_string_equal(reply_body_text(&r), text);
    reply_close(&r);
    client_close(c);
}

static void settle(struct rig *rig)
{
    for (int i = 0; i < 20; i++)
        rig_turn(rig);
}

/* Somebody else writes between our reading and our proposal: merged again, nobody's change is lost.
 */
static void test_config_conflict(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.hold = true;
    rig_begin(&rig, &c, "PATCH", "/config", "{\"ttl\": 7}");
    rig_set_config(&rig, "{\"loop_wait\": 2}");
    rig.hold = false;
    finish(&rig, &c, 200, "{\"loop_wait\": 2, \"ttl\": 7}");
    assert_int_equal(rig.agent.state.config_old_nr, 2);
    assert_string_equal(rig.agent.state.config.author, "127.0.0.1");

    rig.hold = true; /* PUT replaces whatever came between */
    rig_begin(&rig, &c, "PUT", "/config", "{\"ttl\": 8}");
    rig_set_config(&rig, "{\"loop_wait\": 3}");
    rig.hold = false;
    finish(&rig, &c, 200, "{\"ttl\": 8}");
    rig_close(&rig);
}

/* Credentials are asked for from now on, while a change that was let in without them is made again. */
static void test_config_conflict_credentials(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.hold = true;
    rig_begin(&rig, &c, "PATCH", "/config", "{\"ttl\": 7}");
    while (rig.agent.dcs.proposals_nr == 0)
        rig_turn(&rig);
    rig_set_config(&rig, "{\"loop_wait\": 2}");
    credentials(&rig);
    rig.hold = false;
    finish(&rig, &c, 200, "{\"loop_wait\": 2, \"ttl\": 7}");
    rig_close(&rig);
}

static void test_config_conflict_if_match(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.hold = true;
    client_open(&rig, &c);
    client_say(&rig, &c,
               "PATCH /config HTTP/1.1\r\nIf-Match: \"6\"\r\nContent-Length: 10\r\n\r\n"
               "{\"ttl\": 7}");
    settle(&rig);
    rig_set_config(&rig, "{\"loop_wait\": 2}");
    rig.hold = false;
    finish(&rig, &c, 412, "the configuration was changed concurrently");
    assert_string_equal(rig.agent.state.config.json, "{\"loop_wait\": 2}");
    rig_close(&rig);
}

/* Rejected, and this node has not seen the newer version: it waits for it, at most retry_timeout.
 */
static void test_config_conflict_unseen(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.agent.dcs.outcome = ERR_REJECTED;
    rig_begin(&rig, &c, "PATCH", "/config", "{\"ttl\": 7}");
    settle(&rig);
    assert_int_equal(rig.http->ops_nr, 1);
    rig.agent.dcs.outcome = 0;
    rig_set_config(&rig, "{\"loop_wait\": 2}");
    http_notify(rig.http);
    finish(&rig, &c, 200, "{\"loop_wait\": 2, \"ttl\": 7}");

    rig.agent.dcs.outcome = ERR_REJECTED;
    rig_begin(&rig, &c, "PATCH", "/config", "{\"ttl\": 9}");
    settle(&rig);
    rig.now_ms += 5000;
    http_notify(rig.http);
    finish(&rig, &c, 409, NULL);
    rig_close(&rig);
}

/* ---- members ---- */

static void one_server(struct rig *rig, uint64_t id)
{
    rig->agent.dcs.configuration.n = 1;
    rig->agent.dcs.configuration.servers[0] =
        (struct engine_server){.id = id, .address = "127.0.0.1:7009", .role = ENGINE_VOTER};
}

static void beside_n0(struct rig *rig, uint64_t id, enum engine_role role_of_n0)
{
    one_server(rig, id);
    rig->agent.dcs.configuration.servers[rig->agent.dcs.configuration.n++] =
        (struct engine_server){.id = state_find_member(&rig->agent.state, "n0")->node_id, .role = role_of_n0};
}

/* The answer waits for the Raft membership, and not for ever. */
static void test_remove_member(void **state)
{
    struct rig rig;
    struct client c;
    uint64_t id;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    id = state_find_member(&rig.agent.state, "n1")->node_id;
    beside_n0(&rig, id, ENGINE_STANDBY);
    rig_begin(&rig, &c, "DELETE", "/members/n1", NULL);
    finish(&rig, &c, 409, "n1 is the last voter: set raft.voter: true on another member first");
    beside_n0(&rig, id, ENGINE_VOTER);
    rig_begin(&rig, &c, "DELETE", "/members/n1", NULL);
    settle(&rig);
    assert_null(state_find_member(&rig.agent.state, "n1"));
    assert_int_equal(rig.http->ops_nr, 1);
    rig.agent.dcs.configuration.n = 0;
    http_notify(rig.http);
    finish(&rig, &c, 200, "n1 is removed: stop pgquorum there");

    beside_n0(&rig, state_find_member(&rig.agent.state, "n2")->node_id, ENGINE_VOTER);
    rig_begin(&rig, &c, "DELETE", "/members/n2", NULL);
    settle(&rig);
    rig.now_ms += 10000;
    http_notify(rig.http);
    finish(&rig, &c, 202, NULL);
    rig_close(&rig);
}

/* A synchronous standby is removed when the primary no longer waits for it. */
static void test_remove_synchronous_standby(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    sync_n1(&rig);
    rig_begin(&rig, &c, "DELETE", "/members/n1", NULL);
    settle(&rig);
    assert_string_equal(rig.agent.let_go, "n1");
    assert_non_null(state_find_member(&rig.agent.state, "n1"));
    rig.agent.state.sync.standbys_nr = 0;
    http_notify(rig.http);
    finish(&rig, &c, 200, "n1 is removed: stop pgquorum there");

    /* Commits have to wait for the last one (strict): it stays. */
    memcpy(rig.agent.state.sync.standbys[0], "n2", 3);
    rig.agent.state.sync.standbys_nr = 1;
    rig_begin(&rig, &c, "DELETE", "/members/n2", NULL);
    settle(&rig);
    rig.now_ms += 10000;
    http_notify(rig.http);
    finish(&rig, &c, 409,
           "the member was not removed: n2 is in the synchronous set of n0: stop it, or give it the tag nosync, and let "
           "the others catch up; when it is gone for good, remove any synchronous_mode_strict meanwhile");
    rig_close(&rig);
}

static void test_voters(void **state)
{
    json_t *cluster;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    one_server(&rig, state_find_member(&rig.agent.state, "n1")->node_id);
    cluster = ask_json(&rig, "/cluster");
    expect_json(json_object_get(cluster, "voters"), "[\"n1\"]");
    json_decref(cluster);
    cluster = ask_json(&rig, "/state");
    expect_json(json_object_get(cluster, "voters"), "[\"n1\"]");
    json_decref(cluster);
    rig.agent.dcs.configuration.servers[0].id = 99; /* nobody's yet */
    cluster = ask_json(&rig, "/cluster");
    expect_json(json_object_get(cluster, "voters"), "[\"127.0.0.1:7009\"]");
    json_decref(cluster);
    rig_close(&rig);
}

/* ---- switchover: what is waited for ---- */

static void begin_switchover(struct rig *rig, struct client *c, const char *path, const char *body)
{
    rig_begin(rig, c, "POST", path, body);
    settle(rig);
    assert_int_equal(rig->http->ops_nr, 1);
}

/* The member takes the lock for the pending request and reports that it is the primary. */
static void promote(struct rig *rig, unsigned member)
{
    rig_switch(rig, rig->agent.members[member].name, rig->agent.state.request.id);
    rig->statuses[member].role = ROLE_PRIMARY;
    rig->statuses[member].epoch = rig->agent.state.lock.epoch;
}

static void expect_waiting(struct rig *rig)
{
    http_notify(rig->http);
    settle(rig);
    assert_int_equal(rig->http->ops_nr, 1);
}

static void test_switchover_waits_for_promotion(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    begin_switchover(&rig, &c, "/switchover", "{\"leader\": \"n0\", \"candidate\": \"n1\"}");
    rig_switch(&rig, "n1", rig.agent.state.request.id);
    rig.statuses[1].epoch = rig.agent.state.lock.epoch;
    expect_waiting(&rig);
    rig_switch(&rig, NULL, 0);
    expect_waiting(&rig);
    rig_switch(&rig, "n0", 0);
    http_notify(rig.http);
    finish(&rig, &c, 503, "Switchover failed: \"n1\" was not promoted (see its log), and \"n0\" holds the lock again");

    begin_switchover(&rig, &c, "/failover", "{\"candidate\": \"n1\"}");
    rig_switch(&rig, "n1", rig.agent.state.request.id);
    rig.statuses[1].role = ROLE_PRIMARY; /* in an earlier epoch */
    strcpy(rig.statuses[1].reason, "promote in progress");
    expect_waiting(&rig);
    rig.now_ms += 20000;
    http_notify(rig.http);
    finish(&rig, &c, 503, "Failover status unknown after 20 seconds; operation may still be in progress; n1 holds the lock, "
                          "but its PostgreSQL is not running as the leader: promote in progress");
    rig_close(&rig);
}

static void test_switchover_done(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    begin_switchover(&rig, &c, "/switchover", "{\"leader\": \"n0\", \"candidate\": \"n1\"}");
    assert_int_equal(rig.agent.state.request.kind, REQUEST_SWITCHOVER);
    assert_string_equal(rig.agent.state.request.leader, "n0");
    assert_string_equal(rig.agent.state.request.candidate, "n1");
    assert_string_equal(rig.agent.state.request.author, "127.0.0.1");
    http_notify(rig.http);
    settle(&rig);
    assert_int_equal(rig.http->ops_nr, 1); /* nothing happened yet */
    rig_switch(&rig, NULL, 0);
    http_notify(rig.http);
    settle(&rig);
    assert_int_equal(rig.http->ops_nr, 1); /* released, not granted */
    promote(&rig, 1);
    http_notify(rig.http);
    finish(&rig, &c, 200, "Successfully switched over to \"n1\"");

    begin_switchover(&rig, &c, "/switchover", "{\"leader\": \"n1\", \"candidate\": \"n0\"}");
    promote(&rig, 2);
    http_notify(rig.http);
    finish(&rig, &c, 200, "Switched over to \"n2\" instead of \"n0\"");

    begin_switchover(&rig, &c, "/switchover", "{\"leader\": \"n2\"}");
    promote(&rig, 0);
    http_notify(rig.http);
    finish(&rig, &c, 200, "Successfully switched over to \"n0\"");

    begin_switchover(&rig, &c, "/failover", "{\"candidate\": \"n1\"}");
    assert_int_equal(rig.agent.state.request.kind, REQUEST_FAILOVER);
    promote(&rig, 1);
    http_notify(rig.http);
    finish(&rig, &c, 200, "Successfully failed over to \"n1\"");

    begin_switchover(&rig, &c, "/failover", "{\"candidate\": \"n2\"}");
    promote(&rig, 0);
    http_notify(rig.http);
    finish(&rig, &c, 200, "Failed over to \"n0\" instead of \"n2\"");
    rig_close(&rig);
}

static void clear_request(struct rig *rig, const char *reason)
{
    struct command c = {.type = COMMAND_REQUEST_CLEAR};

    c.request_clear.id = rig->agent.state.request.id;
    snprintf(c.request_clear.reason, REASON_LEN, "%s", reason);
    assert_int_equal(fake_apply(&rig->agent, &c), 0);
    http_notify(rig->http);
}

static void test_switchover_refused(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    begin_switchover(&rig, &c, "/switchover", "{\"leader\": \"n0\", \"candidate\": \"n1\"}");
    clear_request(&rig, "n1 lags by 17 MB");
    finish(&rig, &c, 503, "Switchover failed: n1 lags by 17 MB");

    begin_switchover(&rig, &c, "/failover", "{\"candidate\": \"n1\"}");
    clear_request(&rig, "");
    finish(&rig, &c, 503, "Failover failed");

    unlocked(&rig); /* no leader before, no leader after */
    begin_switchover(&rig, &c, "/failover", "{\"candidate\": \"n1\"}");
    clear_request(&rig, "no");
    finish(&rig, &c, 503, "Failover failed: no");

    begin_switchover(&rig, &c, "/failover", "{\"candidate\": \"n1\"}");
    promote(&rig, 1);
    http_notify(rig.http);
    finish(&rig, &c, 200, "Successfully failed over to \"n1\"");
    rig_close(&rig);
}

static void test_switchover_time_is_up(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    begin_switchover(&rig, &c, "/switchover", "{\"leader\": \"n0\"}");
    rig.now_ms += 19999;
    http_notify(rig.http);
    settle(&rig);
    assert_int_equal(rig.http->ops_nr, 1);
    rig.now_ms += 1;
    http_notify(rig.http);
    finish(&rig, &c, 503,
           "Switchover status unknown after 20 seconds; operation may still be in progress");

    rig_set_config(&rig, "{\"loop_wait\": 15, \"ttl\": 60}");
    begin_switchover(&rig, &c, "/failover", "{\"candidate\": \"n1\"}");
    rig.now_ms += 29999;
    http_notify(rig.http);
    settle(&rig);
    assert_int_equal(rig.http->ops_nr, 1);
    rig.now_ms += 1;
    http_notify(rig.http);
    finish(&rig, &c, 503,
           "Failover status unknown after 30 seconds; operation may still be in progress");
    rig_close(&rig);
}

/* The Raft leader went while the order was on its way: the replicated state tells what became of it. */
static void test_switchover_outcome_unknown(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    outcome_unknown(&rig);
    begin_switchover(&rig, &c, "/switchover", "{\"leader\": \"n0\"}");
    rig_switch(&rig, "n1", 0); /* by itself: no word on the order */
    http_notify(rig.http);
    settle(&rig);
    assert_int_equal(rig.http->ops_nr, 1);
    rig.now_ms += 20000;
    http_notify(rig.http);
    finish(&rig, &c, 503,
           "Switchover status unknown after 20 seconds; operation may still be in progress");

    rig.agent.dcs.outcome = 0;
    rig.agent.dcs.answers_lost = true;
    begin_switchover(&rig, &c, "/switchover", "{\"leader\": \"n1\", \"candidate\": \"n2\"}");
    http_notify(rig.http);
    settle(&rig);
    assert_int_equal(rig.http->ops_nr, 1); /* written, not carried out */
    promote(&rig, 2);
    http_notify(rig.http);
    finish(&rig, &c, 200, "Successfully switched over to \"n2\"");
    rig_close(&rig);
}

/* A second order replaces the first, whose client learns it. */
static void test_switchover_replaced(void **state)
{
    struct rig rig;
    struct client first, second;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    begin_switchover(&rig, &first, "/switchover", "{\"leader\": \"n0\", \"candidate\": \"n1\"}");
    rig_begin(&rig, &second, "POST", "/switchover", "{\"leader\": \"n0\", \"candidate\": \"n2\"}");
    settle(&rig);
    http_notify(rig.http);
    finish(&rig, &first, 503, NULL); /* "Switchover failed: replaced by request ..." */
    promote(&rig, 2);
    http_notify(rig.http);
    finish(&rig, &second, 200, "Successfully switched over to \"n2\"");
    rig_close(&rig);
}

/* The client goes away while its order is under way. */
static void test_switchover_client_gone(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.hold = true;
    rig_begin(&rig, &c, "POST", "/switchover", "{\"leader\": \"n0\"}");
    client_close(&c);
    rig.hold = false;
    settle(&rig);
    promote(&rig, 1);
    http_notify(rig.http);
    settle(&rig);
    assert_int_equal(rig_code(&rig, "GET", "/liveness"), 200);
    assert_int_equal(rig.http->ops_nr, 0);
    rig_close(&rig);
}

/* ---- restart ---- */

static void restart(struct rig *rig, const char *body, int err, const char *words, int code,
                    const char *text)
{
    unsigned before = rig->agent.restarts;
    struct client c;

    rig_begin(rig, &c, "POST", "/restart", body);
    settle(rig);
    assert_int_equal(rig->agent.restarts, before + 1);
    fake_restart_end(&rig->agent, err, words);
    finish(rig, &c, code, text);
}

static void expect_code(struct rig *rig, const char *path, const char *body, const char *code)
{
    struct reply reply;
    char value[256];

    rig_ask(rig, "POST", path, NULL, body, &reply);
    assert_non_null(reply_header(&reply, "X-Pgquorum-Code", value));
    assert_string_equal(value, code);
    reply_close(&reply);
}

static void test_restart(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    restart(&rig, NULL, 0, NULL, 200, "restarted successfully");
    restart(&rig, "", 0, NULL, 200, "restarted successfully");
    restart(&rig, "{}", 0, NULL, 200, "restarted successfully");
    restart(&rig, "{\"role\": \"primary\", \"timeout\": \"10min\", \"postgres_version\": \"15.7\"}",
            0, NULL, 200, "restarted successfully");
    assert_int_equal(rig.agent.restart_timeout_ms, 600000);
    restart(&rig, "{\"postgres_version\": \"16.0\"}", 0, NULL, 200, "restarted successfully");
    rig.agent.self.server_version = 90605;
    restart(&rig, "{\"postgres_version\": \"9.6.6\"}", 0, NULL, 200, "restarted successfully");
    rig.agent.self.pending_restart = true;
    restart(&rig, "{\"restart_pending\": null}", 0, NULL, 200, "restarted successfully");
    restart(&rig, NULL, ERR_TIMEOUT, NULL, 503, "postgres is still starting");
    restart(&rig, NULL, ERR_CHILD, NULL, 503, "restart failed");
    restart(&rig, NULL, ERR_CHILD, "out of disk", 503, "restart failed: out of disk");
    restart(&rig, NULL, ERR_BUSY, NULL, 503, "another operation already in progress");
    expect_code(&rig, "/restart", "{\"role\": \"replica\"}", "restart_unfit");
    expect_code(&rig, "/switchover", "{\"leader\": \"nobody\"}", "leader_mismatch");

    rig_begin(&rig, &c, "POST", "/restart",
              "{\"timeout\": 5}"); /* the answer does not wait longer */
    settle(&rig);
    rig.now_ms += 5000;
    http_notify(rig.http);
    finish(&rig, &c, 503, "postgres is still starting");
    fake_restart_end(&rig.agent, 0, NULL);

    rig_begin(&rig, &c, "POST", "/restart", NULL); /* nobody is there when it ends */
    settle(&rig);
    client_close(&c);
    settle(&rig);
    fake_restart_end(&rig.agent, 0, NULL);
    rig_close(&rig);
}

static void test_reinitialize_force(void **state)
{
    struct rig rig;
    struct reply r;

    (void)state;
    rig_open(&rig);
    rig_become_replica(&rig);
    rig_start(&rig);
    rig_ask(&rig, "POST", "/reinitialize", NULL, "{\"force\": \"yes\", \"from_leader\": \"on\"}", &r);
    assert_int_equal(r.code, 200);
    reply_close(&r);
    assert_true(rig.agent.reinitialize_force);
    assert_true(rig.agent.reinitialize_from_leader);
    rig_ask(&rig, "POST", "/reinitialize", NULL, "{broken", &r); /* does not touch anybody's data */
    reply_close(&r);
    assert_int_equal(rig.agent.reinitializes, 1);
    rig_close(&rig);
}

static int ask_takeover(struct rig *rig, const char *member, uint64_t generation)
{
    char body[128];
    struct reply r;
    int code;

    snprintf(body, sizeof(body), "{\"member\": \"%s\", \"generation\": %llu}", member, (unsigned long long)generation);
    rig_ask(rig, "POST", "/takeover", NULL, body, &r);
    code = r.code;
    reply_close(&r);
    return code;
}

/* S87 */
static void test_takeover_is_agreed_for_one_member(void **state)
{
    struct rig rig;
    uint64_t generation;

    (void)state;
    rig_open(&rig);
    rig_become_replica(&rig);
    rig_start(&rig);
    agent_dcs(&rig.agent)->has_engine = true;
    generation = dcs_identity(agent_dcs(&rig.agent))->generation;
    assert_int_equal(ask_takeover(&rig, "west1", generation), 409); /* it has a majority */
    rig.agent.quorum = false;
    assert_int_equal(ask_takeover(&rig, "west1", generation + 1), 409);
    assert_int_equal(ask_takeover(&rig, "west1", generation), 202);
    assert_int_equal(ask_takeover(&rig, "west2", generation), 409);
    assert_int_equal(ask_takeover(&rig, "west1", generation), 202);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_contract),
        cmocka_unit_test(test_status_primary),
        cmocka_unit_test(test_status_replica),
        cmocka_unit_test(test_status_without_server),
        cmocka_unit_test(test_status_of_stopped_data),
        cmocka_unit_test(test_status_cached),
        cmocka_unit_test(test_cluster),
        cmocka_unit_test(test_cluster_measurements),
        cmocka_unit_test(test_cluster_progress),
        cmocka_unit_test(test_age_headers),
        cmocka_unit_test(test_text_is_no_page),
        cmocka_unit_test(test_raft),
        cmocka_unit_test(test_consistent_reads_are_few),
        cmocka_unit_test(test_config_conflict),
        cmocka_unit_test(test_config_conflict_credentials),
        cmocka_unit_test(test_config_conflict_if_match),
        cmocka_unit_test(test_config_conflict_unseen),
        cmocka_unit_test(test_switchover_done),
        cmocka_unit_test(test_switchover_waits_for_promotion),
        cmocka_unit_test(test_switchover_refused),
        cmocka_unit_test(test_switchover_time_is_up),
        cmocka_unit_test(test_switchover_outcome_unknown),
        cmocka_unit_test(test_switchover_replaced),
        cmocka_unit_test(test_switchover_client_gone),
        cmocka_unit_test(test_remove_member),
        cmocka_unit_test(test_remove_synchronous_standby),
        cmocka_unit_test(test_voters),
        cmocka_unit_test(test_restart),
        cmocka_unit_test(test_reinitialize_force),
        cmocka_unit_test(test_takeover_is_agreed_for_one_member),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
