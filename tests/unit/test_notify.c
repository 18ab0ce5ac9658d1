/* Which findings raise an alarm, and which node sends what, on three nodes with a virtual clock. */

#include "effort.h"
#include "judge_scene.h"
#include "pgquorum/agent/findings/clients_query.h"
#include "pgquorum/agent/findings/notify.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "services/notify/message.h"

enum {
    NODES = 3,
    LONG_RUN_S = 50000,
    LONG_STEP_S = 5, /* the longest step that alarms_advance() counts in full */
};

struct node {
    char name[NAME_LEN];
    bool down, alone, refused; /* refused: its deliveries fail */
    bool banned;               /* the receiver refuses them for good */
    struct alarms alarms;
    struct channel channel;
    json_t *changes, *report;
    unsigned attempts;
};

struct site {
    struct judge_scene *t; /* its findings are set by hand, in t->j */
    struct node nodes[NODES];
    unsigned raft_leader;
    enum channel_kind kind;
    struct state_procedure window;
    const char *poison;              /* a message that contains this ... */
    enum delivery_outcome poisoned;  /* ... ends so */
    char text[MESSAGE_CHAT_MAX + 1]; /* of the last accepted message */
    struct buf received;             /* "NODE: EVENT CODE, EVENT CODE; " for each message */
};

static void restart(struct site *s, struct node *n)
{
    free(n->alarms.list);
    n->alarms = (struct alarms){0};
    n->down = false;
    channel_reset(&n->channel, s->kind, 0, "id", n->changes);
}

static void use(struct site *s, enum channel_kind kind)
{
    s->kind = kind;
    for (unsigned i = 0; i < NODES; i++)
        restart(s, &s->nodes[i]);
}

static int setup(void **state)
{
    struct site *s = calloc(1, sizeof(*s));

    assert_non_null(s);
    judge_setup(state);
    s->t = *state;
    s->raft_leader = 1;
    buf_init(&s->received, 1 << 16);
    for (unsigned i = 0; i < NODES; i++) {
        snprintf(s->nodes[i].name, NAME_LEN, "n%u", i);
        s->nodes[i].changes = json_array();
    }
    use(s, CHANNEL_URL);
    *state = s;
    return 0;
}

static int teardown(void **state)
{
    struct site *s = *state;

    for (struct node *n = s->nodes; n < s->nodes + NODES; n++) {
        channel_reset(&n->channel, s->kind, 0, "", NULL);
        json_decref(n->changes);
        json_decref(n->report);
        free(n->alarms.list);
    }
    buf_close(&s->received);
    *state = s->t;
    free(s);
    return judge_teardown(state);
}

static enum delivery_outcome answer(const struct site *s, const struct node *n, const char *text)
{
    if (n->refused)
        return DELIVERY_FAILED;
    if (n->banned)
        return DELIVERY_REFUSED;
    return s->poison != NULL && strstr(text, s->poison) != NULL ? s->poisoned : DELIVERY_ACCEPTED;
}

static void deliver(struct site *s, struct node *n)
{
    json_auto_t *message = message_new(&n->channel, "main", n->name, 1);
    const char *text = member_text(message, "text");
    enum delivery_outcome outcome = answer(s, n, text);

    assert_in_range(strlen(text), 1, 2000);
    n->attempts++;
    if (outcome == DELIVERY_ACCEPTED) {
        snprintf(s->text, sizeof(s->text), "%s", text);
        buf_printf(&s->received, "%s:", n->name);
        EACH_ITEM(json_object_get(message, "events"), event)
            buf_printf(&s->received, " %s %s", member_text(event, "event"), member_text(event, "code"));
        buf_printf(&s->received, "; ");
    }
    channel_done(&n->channel, s->t->f.view.now_ms, 1, outcome, outcome != DELIVERY_ACCEPTED ? "refused" : NULL);
}

static void turn(struct site *s, struct node *n)
{
    json_auto_t *reports = json_object();
    struct judgement own = {0};
    const struct notify_view v = {.name = n->name,
                                  .raft_leader = n == &s->nodes[s->raft_leader],
                                  .alarms = &n->alarms,
                                  .judgement = n->alone ? &own : &s->t->j,
                                  .changes = n->changes,
                                  .window = s->window.id != 0 ? &s->window : NULL,
                                  .wall_us = s->t->f.view.now_ms * 1000,
                                  .reports = reports};

    if (n->alone)
        FINDING_ADD(&own, no_majority, n->name, "no majority", "start the missing voters");
    for (const struct node *other = s->nodes; other < s->nodes + NODES; other++) {
        if (other != n && !other->down && !other->alone && !n->alone)
            json_add(reports, other->name, json_deep_copy(other->report));
    }
    s->t->f.view.raft.quorum = !n->alone;
    alarms_advance(&n->alarms, &s->t->in, v.judgement);
    if (channel_advance(&n->channel, &v))
        deliver(s, n);
    json_decref(n->report);
    n->report = json_pack("{s:o}", channel_names[s->kind], channel_report(&n->channel, 1, &v));
    judgement_close(&own);
}

/* Each node has a turn every second. In the gate, a run of about a day takes longer steps. */
static const char *run(struct site *s, unsigned seconds)
{
    unsigned step_s = effort_is_short() && seconds >= LONG_RUN_S ? LONG_STEP_S : 1;

    assert_int_equal(seconds % step_s, 0);
    buf_clear(&s->received);
    for (unsigned i = 0; i < seconds; i += step_s) {
        s->t->f.view.now_ms += step_s * UINT64_C(1000);
        for (struct node *n = s->nodes; n < s->nodes + NODES; n++) {
            if (!n->down)
                turn(s, n);
        }
    }
    return buf_cstr(&s->received);
}

#define RECEIVES(s, seconds, expected) assert_string_equal(run(s, seconds), expected)

static unsigned received(struct site *s, const char *text)
{
    unsigned count = 0;

    for (const char *at = strstr(buf_cstr(&s->received), text); at != NULL; at = strstr(at + 1, text))
        count++;
    return count;
}

static void lose(struct site *s, const char *name)
{
    FINDING_ADD(&s->t->j, member_unreachable, name, name, "", "", "", "", "");
}

static void repair(struct site *s)
{
    judgement_close(&s->t->j);
}

static void change_primary(struct node *n, int epoch, const char *cause)
{
    json_array_append_new(n->changes, json_pack("{s:i, s:s, s:s}", "epoch", epoch, "cause", cause, "to", "n2"));
}

static void one_message_at_the_start_and_one_at_the_end(void **state)
{
    struct site *s = *state;

    RECEIVES(s, 600, "");
    lose(s, "n3");
    RECEIVES(s, 14, "");
    RECEIVES(s, 1, "n1: began member_unreachable; ");
    s->raft_leader = 2;
    RECEIVES(s, 100000, "");
    repair(s);
    RECEIVES(s, 600, "n2: ended member_unreachable; ");
}

static void the_window_s_work_makes_one_message(void **state)
{
    static char running[] = "{\"patched\": [\"n0 rebooted for linux-image\"], \"first_epoch\": 1}";
    static char ended[] = "{\"patched\": [\"n0 rebooted for linux-image\"], \"left\": {\"n2\": \"it is busy\"},"
                          "\"pending\": [], \"first_epoch\": 1, \"last_epoch\": 2}";
    struct site *s = *state;

    s->window = (struct state_procedure){.id = 7, .data = running, .changed_us = s->t->f.view.now_ms * 1000 + 5000000};
    RECEIVES(s, 60, "");
    for (struct node *n = s->nodes; n < s->nodes + NODES; n++) {
        change_primary(n, 2, "switchover");
        json_add(json_array_get(n->changes, 0), "total_ms", json_integer(1234));
    }
    s->window.state = PROCEDURE_SUCCEEDED;
    s->window.data = ended;
    s->window.changed_us = s->t->f.view.now_ms * 1000;
    RECEIVES(s, 600, "n1: maintenance maintenance_window; ");
    assert_non_null(strstr(s->text, "n0 rebooted for linux-image. n2 still needs a reboot: it is busy. "
                                    "The longest pause in writes was 1.2 s."));
    use(s, CHANNEL_URL); /* all agents restart */
    for (struct node *n = s->nodes; n < s->nodes + NODES; n++)
        json_replace(&n->report, NULL);
    RECEIVES(s, 600, "");
}

static void the_log_gets_the_start_and_the_end(void **state)
{
    struct site *s = *state;
    const struct alarms *all = &s->nodes[0].alarms;

    run(s, 1);
    FINDING_ADD(&s->t->j, no_backups, NULL);
    FINDING_ADD(&s->t->j, not_streaming, "n2", "n2")->grace_ms = 5000;
    run(s, 1);
    assert_int_equal(alarms_find(all, &s->t->j.list[0])->change, ALARM_BEGAN);
    run(s, 9);
    assert_int_equal(alarms_find(all, &s->t->j.list[1])->change, ALARM_BEGAN);
    repair(s);
    run(s, 5);
    assert_int_equal(alarms_find(all, &(struct finding){.code = "no_backups"})->change, ALARM_ENDED);
    RECEIVES(s, 60, "");
    assert_int_equal(all->nr, 0);
}

static void risks_wait_and_chosen_ones_are_never_sent(void **state)
{
    struct site *s = *state;
    struct judgement *j = &s->t->j;

    FINDING_ADD(j, asynchronous, NULL);
    FINDING_ADD(j, no_backups, NULL);
    FINDING_ADD(j, paused, NULL);
    FINDING_ADD(j, certificate_expires, "n0", "n0", "raft.certfile", "Monday");
    RECEIVES(s, 590, "");
    RECEIVES(s, 80000, "n1: began certificate_expires; ");
    RECEIVES(s, 100000, "n1: began paused; ");
    FINDING_ADD(j, session_switchover, "n0", "n0");
    RECEIVES(s, 2, "n1: began session_switchover; ");
    j->list[3].level = FINDING_WRONG;
    RECEIVES(s, 600, "n1: began certificate_expires; ");
}

static void planned_work_is_silent_until_a_member_stays_away(void **state)
{
    struct site *s = *state;
    struct state_procedures *procedures = &s->t->state.procedures;

    s->t->s[2].obstacles = OBSTACLE_BIT(OBSTACLE_STOPPING);
    lose(s, "n2");
    FINDING_ADD(&s->t->j, no_successor, NULL);
    RECEIVES(s, 290, "");
    s->t->s[2].obstacles = 0;
    repair(s);
    RECEIVES(s, 60, "");

    procedures->list[procedures->nr++] = (struct state_procedure){.kind = PROCEDURE_UPGRADE};
    FINDING_ADD(&s->t->j, no_primary, NULL, "", "");
    RECEIVES(s, 290, "");
    RECEIVES(s, 20, "n1: began no_primary; ");

    strcpy(procedures->list[0].kind, PROCEDURE_BACKUP);
    FINDING_ADD(&s->t->j, postgres_down, "n2", "n2", "crashed", "");
    RECEIVES(s, 20, "n1: began postgres_down; ");
}

static void a_finding_that_comes_and_goes_is_one_alarm(void **state)
{
    struct site *s = *state;

    for (unsigned i = 0; i < 50; i++) {
        lose(s, "n3");
        RECEIVES(s, 10, i == 1 ? "n1: began member_unreachable; " : "");
        repair(s);
        RECEIVES(s, 20, "");
    }
}

static void an_alarm_ends_below_its_level(void **state)
{
    struct site *s = *state;
    struct finding *f = FINDING_ADD(&s->t->j, disk_full, "n0", "n0");

    for (unsigned outage = 0; outage < 2; outage++) {
        f->level = FINDING_WRONG;
        RECEIVES(s, 10, "");
        RECEIVES(s, 60, "n1: began disk_full; ");
        f->level = FINDING_NOTE;
        RECEIVES(s, 20, "");
        f->level = FINDING_WRONG;
        RECEIVES(s, 60, "");
        f->level = FINDING_NOTE;
        RECEIVES(s, 3600, "n1: ended disk_full; ");
    }
    f->level = FINDING_WRONG;
    RECEIVES(s, 3600, "n1: began disk_full; ");
    f->level = FINDING_RISK;
    RECEIVES(s, 3600, "n1: ended disk_full; n1: began disk_full; ");
    assert_non_null(strstr(s->text, "risk: disk_full"));
    f->level = FINDING_WRONG;
    RECEIVES(s, 60, "n1: began disk_full; ");

    restart(s, &s->nodes[1]);
    f->level = FINDING_RISK;
    f->in_grace = true;
    RECEIVES(s, 300, "");
}

static void an_alarm_has_the_text_of_its_worst_finding(void **state)
{
    struct site *s = *state;

    FINDING_ADD(&s->t->j, database_closed, "n0", "n0", "shop", "", "");
    FINDING_ADD(&s->t->j, database_closed, "n0", "n0", "retired", "", "")->level = FINDING_NOTE;
    RECEIVES(s, 60, "n1: began database_closed; ");
    assert_non_null(strstr(s->text, "database shop"));
}

static struct finding *close_database(struct site *s, const char *name)
{
    return finding_about(FINDING_ADD(&s->t->j, database_closed, "n0", "n0", name, "", ""), "%s", name);
}

static void each_subject_has_its_own_alarm(void **state)
{
    struct site *s = *state;

    close_database(s, "staging");
    RECEIVES(s, 600, "n1: began database_closed; ");
    for (unsigned outage = 0; outage < 2; outage++) {
        close_database(s, "shop");
        RECEIVES(s, 10, "");
        RECEIVES(s, 10, "n1: began database_closed; ");
        assert_true(strstr(s->text, "database shop") != NULL && strstr(s->text, "staging") == NULL);
        restart(s, &s->nodes[1]);
        RECEIVES(s, 600, "");
        s->t->j.nr--;
        RECEIVES(s, 600, "n1: partly_ended database_closed; ");
        assert_non_null(strstr(s->text, "over for shop"));
    }
    close_database(s, "shop");
    s->raft_leader = 2;
    RECEIVES(s, 600, "n2: began database_closed; ");
    repair(s);
    RECEIVES(s, 600, "n2: ended database_closed; ");
}

static void the_record_of_subjects_fits_into_a_status(void **state)
{
    struct site *s = *state;
    char name[NAME_LEN];

    for (unsigned i = 0; i < 100; i++) {
        snprintf(name, sizeof(name), "%060u", i);
        close_database(s, name);
    }
    run(s, 60);
    RECEIVES(s, 120, "");
    assert_true(json_dumpb(s->nodes[1].report, NULL, 0, JSON_COMPACT) < 3000);
}

static void a_forecast_is_sent_before_its_time(void **state)
{
    struct site *s = *state;
    struct finding *f = FINDING_ADD(&s->t->j, disk_filling, "n0", "n0", "", UINT64_C(1), "", "");

    finding_warns_of(f, 400);
    RECEIVES(s, 90, "");
    RECEIVES(s, 20, "n1: began disk_filling; ");
    lose(s, "n3");
    finding_warns_of(FINDING_ADD(&s->t->j, disk_filling, "n1", "n1", "", UINT64_C(1), "", ""), 20);
    RECEIVES(s, 8, "n1: began disk_filling; ");
}

static void losing_a_member_does_not_end_its_alarms(void **state)
{
    struct site *s = *state;

    FINDING_ADD(&s->t->j, disk_full, "n3", "n3");
    RECEIVES(s, 60, "n1: began disk_full; ");
    repair(s);
    lose(s, "n3");
    restart(s, &s->nodes[1]);
    RECEIVES(s, 600, "n1: began member_unreachable; ");
}

static void another_node_takes_over_and_repeats_nothing(void **state)
{
    struct site *s = *state;

    FINDING_ADD(&s->t->j, backup_missing, NULL, "the repository");
    RECEIVES(s, 60, "n1: began backup_missing; ");
    s->nodes[1].down = true;
    lose(s, "n1");
    RECEIVES(s, 60, "n0: began member_unreachable; ");
    restart(s, &s->nodes[1]);
    s->t->j.nr--;
    RECEIVES(s, 600, "n1: ended member_unreachable; ");
}

static void a_node_without_a_majority_reports_only_that(void **state)
{
    struct site *s = *state;

    FINDING_ADD(&s->t->j, backup_missing, NULL, "the repository");
    RECEIVES(s, 60, "n1: began backup_missing; ");
    s->nodes[0].alone = true;
    RECEIVES(s, 600, "n0: began no_majority; ");
    s->nodes[0].alone = false;
    RECEIVES(s, 600, "n0: ended no_majority; ");
}

static void each_failover_is_sent_once(void **state)
{
    struct site *s = *state;

    for (unsigned i = 0; i < NODES; i++)
        change_primary(&s->nodes[i], 2, "crash");
    use(s, CHANNEL_URL);
    RECEIVES(s, 600, "");
    for (unsigned i = 0; i < NODES; i++) {
        change_primary(&s->nodes[i], 3, "switchover");
        change_primary(&s->nodes[i], 4, "lease_expired");
        change_primary(&s->nodes[i], 5, "restore");
    }
    RECEIVES(s, 1, "n1: failover recent_failover; ");
    s->raft_leader = 0;
    RECEIVES(s, 600, "");
    change_primary(&s->nodes[2], 6, "crash"); /* the sender has missed it */
    RECEIVES(s, 600, "n2: failover recent_failover; ");
    json_array_append_new(s->nodes[2].changes, json_pack("{s:i, s:s, s:s, s:s}", "epoch", 7, "cause", "switchover",
                                                         "to", "n2", "fault", "its disk was full"));
    RECEIVES(s, 600, "n2: failover recent_failover; ");
}

static void an_alarm_lasts_until_its_member_is_well(void **state)
{
    struct site *s = *state;

    run(s, 60);
    FINDING_ADD(&s->t->j, postgres_down, "n3", "n3", "stopped", "");
    FINDING_ADD(&s->t->j, no_successor, NULL);
    RECEIVES(s, 60, "n1: began postgres_down began no_successor; ");
    repair(s);
    FINDING_ADD(&s->t->j, member_cloning, "n3", "n3");
    FINDING_ADD(&s->t->j, no_standby, NULL);
    RECEIVES(s, 3600, "");
    repair(s);
    RECEIVES(s, 60, "n1: ended postgres_down ended no_successor; ");
}

static void an_alarm_lasts_while_its_rule_lacks_the_facts(void **state)
{
    struct site *s = *state;

    run(s, 60);
    FINDING_ADD(&s->t->j, streaming_fails, "n3", "n3", "refused");
    FINDING_ADD(&s->t->j, backup_unrestorable, NULL, "a segment is missing");
    RECEIVES(s, 60, "n1: began streaming_fails began backup_unrestorable; ");
    repair(s);
    s->t->j.without_primary = true;
    RECEIVES(s, 3600, "");
    repair(s);
    s->t->j.backups_unchecked = true;
    RECEIVES(s, 3600, "n1: ended streaming_fails; ");
    repair(s);
    RECEIVES(s, 60, "n1: ended backup_unrestorable; ");
}

static void a_failed_delivery_passes_to_the_next_node(void **state)
{
    struct site *s = *state;

    run(s, 60);
    s->nodes[1].refused = true;
    lose(s, "n3");
    RECEIVES(s, 600, "n0: began member_unreachable; ");
    assert_int_equal(s->nodes[1].attempts, 1);
    assert_false(s->nodes[1].channel.failing);
    assert_string_equal(s->nodes[1].channel.error, "refused");
}

static void an_outage_of_the_receiver_delays_the_message(void **state)
{
    struct site *s = *state;

    for (unsigned i = 0; i < NODES; i++) {
        s->nodes[i].refused = true;
        change_primary(&s->nodes[i], 2, "crash");
    }
    lose(s, "n3");
    RECEIVES(s, 3600, "");
    for (unsigned i = 0; i < NODES; i++) {
        assert_in_range(s->nodes[i].attempts, 60, 65);
        s->nodes[i].refused = false;
    }
    run(s, 600);
    assert_int_equal(received(s, "failover recent_failover"), 1);
    assert_int_equal(received(s, "began member_unreachable"), 1);
    assert_int_equal(received(s, ";"), 2);
}

static void an_alarm_within_an_outage_is_sent_once_afterwards(void **state)
{
    struct site *s = *state;

    for (unsigned i = 0; i < NODES; i++)
        s->nodes[i].refused = true;
    lose(s, "n3");
    RECEIVES(s, 600, "");
    repair(s);
    RECEIVES(s, 600, "");
    s->nodes[0].refused = false;
    RECEIVES(s, 600, "n0: began member_unreachable; n0: ended member_unreachable; ");
    s->nodes[1].refused = s->nodes[2].refused = false;
    s->raft_leader = 2;
    RECEIVES(s, 600, "");
}

static void fail_over(struct site *s, int epoch)
{
    for (unsigned i = 0; i < NODES; i++)
        change_primary(&s->nodes[i], epoch, "crash");
}

static struct finding *fill_disk(struct site *s, unsigned member)
{
    char name[NAME_LEN];

    snprintf(name, sizeof(name), "m%u", member);
    return FINDING_ADD(&s->t->j, disk_full, name, name);
}

static void alarms_of_one_cause_share_a_message(void **state)
{
    struct site *s = *state;

    for (unsigned i = 0; i < 6; i++) {
        fill_disk(s, i);
        RECEIVES(s, 4, "");
    }
    run(s, 15);
    assert_true(received(s, "began") == 6 && received(s, ";") == 1);
    for (; s->t->j.nr > 0; s->t->j.nr--)
        RECEIVES(s, 4, "");
    run(s, 30);
    assert_true(received(s, "ended") == 6 && received(s, ";") == 1);

    fill_disk(s, 0);
    fail_over(s, 2);
    RECEIVES(s, 1, "n1: failover recent_failover; ");
    for (unsigned i = 1; i <= 5; i++) { /* ever more alarms delay the first by a bounded time */
        fill_disk(s, i);
        run(s, 9);
    }
    assert_int_equal(received(s, ";"), 1);
}

static void a_long_message_is_split(void **state)
{
    struct site *s = *state;

    for (unsigned i = 0; i < 40; i++) {
        struct finding *f = fill_disk(s, i);

        memset(f->what, i % 4 == 0 ? '<' : 'x', sizeof(f->what) - 1);
    }
    run(s, 60);
    assert_int_equal(received(s, "began"), 40);
    fail_over(s, 2);
    RECEIVES(s, 1, "n1: failover recent_failover; ");
}

static void a_name_does_not_become_markup(void **state)
{
    struct site *s = *state;

    strcpy(fill_disk(s, 0)->what, "<!channel> @everyone\n``` [a](b) *c*");
    run(s, 60);
    assert_non_null(strstr(s->text, ":\n```\nwrong: disk_full on m0: \uff1c!channel> \uff20everyone ''' [a](b) *c*\n"));
    assert_string_equal(strrchr(s->text, '\n'), "\n```");
    lose(s, "n3");
    run(s, 60);
    assert_null(strchr(s->text, '`'));
}

static void a_chat_gets_no_statement_and_no_changed_advice(void **state)
{
    static const struct {
        const char *advice, *shown;
    } cases[] = {
        {"end it: " CLIENTS_TERMINATE "application_name = 'a`; DROP ROLE b; --'",
         "What to do: end it: the statement from `sudo pgquorum activity --member m0` ("},
        {"undo it: BEGIN READ WRITE; ALTER DATABASE \"a@b\" RESET ALL",
         "What to do: undo it: the statement from `sudo pgquorum doctor` ("},
        {"run `rm -r '/data/a`b'`", "What to do: run `rm -r '/data/a`b'` ("},
        {"run `rm -r '/data/a```b'`", "What to do: see sudo pgquorum doctor ("},
        {"run `rm -r /data/a@b`", "What to do: see sudo pgquorum doctor ("},
    };
    struct site *s = *state;

    for (size_t i = 0; i < 2 * sizeof(cases) / sizeof(cases[0]); i++) {
        bool chat = i % 2 == 0;

        repair(s);
        use(s, chat ? CHANNEL_URL : CHANNEL_COMMAND);
        for (struct node *n = s->nodes; n < s->nodes + NODES; n++)
            json_replace(&n->report, NULL);
        snprintf(fill_disk(s, 0)->advice, FINDING_TEXT_LEN, "%s", cases[i / 2].advice);
        run(s, 60);
        assert_non_null(strstr(s->text, chat ? cases[i / 2].shown : cases[i / 2].advice));
    }
}

static void a_refused_message_is_sent_as_subjects(void **state)
{
    struct site *s = *state;
    struct node *n = &s->nodes[1];

    s->poison = "What to do";
    s->poisoned = DELIVERY_REFUSED;
    lose(s, "n3");
    fill_disk(s, 0);
    RECEIVES(s, 600, "n1: began member_unreachable; n1: began disk_full; ");
    assert_string_equal(s->text, "pgquorum main: wrong: disk_full on m0");
    repair(s);
    RECEIVES(s, 600, "n1: ended member_unreachable ended disk_full; ");
    assert_string_equal(channel_problem(json_object_get(n->report, "url")), "a message was refused: refused");
    n->channel.test = 1;
    RECEIVES(s, 1, "n1: test ; ");
    assert_string_equal(channel_problem(json_object_get(n->report, "url")), "");
}

static void expect_only_the_poison_missing(struct site *s, enum delivery_outcome outcome)
{
    s->poison = "disk_full";
    s->poisoned = outcome;
    fill_disk(s, 0);
    lose(s, "n3");
    run(s, 600);
    assert_int_equal(received(s, "began member_unreachable"), 1);
    fail_over(s, 2);
    run(s, 60);
    assert_int_equal(received(s, "failover recent_failover"), 1);
}

static void an_event_that_always_fails_holds_back_no_other(void **state)
{
    expect_only_the_poison_missing(*state, DELIVERY_FAILED);
}

static void an_event_that_is_always_refused_is_given_up(void **state)
{
    struct site *s = *state;

    expect_only_the_poison_missing(s, DELIVERY_REFUSED);
    s->nodes[1].attempts = 0;
    RECEIVES(s, 8000, "");
    assert_int_equal(s->nodes[1].attempts, 0);
}

static void a_receiver_that_refuses_everything_misses_nothing(void **state)
{
    struct site *s = *state;

    s->nodes[1].banned = true;
    fail_over(s, 2);
    RECEIVES(s, 10, "n0: failover recent_failover; ");
    s->nodes[0].banned = s->nodes[2].banned = true;
    lose(s, "n3");
    RECEIVES(s, 4000, "");
    assert_int_equal(s->nodes[2].attempts, 8); /* whole, as a subject, and after 1, 2, 4, 8, 16 and 32 minutes */
    s->nodes[1].banned = false;
    fail_over(s, 3);
    RECEIVES(s, 10, "n1: failover recent_failover; n1: began member_unreachable; ");

    s->nodes[1].banned = true;
    fail_over(s, 4);
    RECEIVES(s, 120, "");
    s->nodes[1].banned = false;
    RECEIVES(s, 120, "n1: failover recent_failover; ");
}

static void the_rate_is_bounded_and_nothing_is_lost(void **state)
{
    struct site *s = *state;

    run(s, 1);
    for (int epoch = 1; epoch <= 40; epoch++) {
        change_primary(&s->nodes[1], epoch, "crash");
        run(s, 2);
    }
    assert_int_equal(s->nodes[1].attempts, 10);
    run(s, 3600);
    assert_int_equal(s->nodes[1].channel.told_epoch, 40);
}

static void the_heartbeat_needs_a_majority_and_nothing_wrong(void **state)
{
    struct site *s = *state;

    use(s, CHANNEL_HEARTBEAT);
    FINDING_ADD(&s->t->j, paused, NULL);
    RECEIVES(s, 25, "");
    RECEIVES(s, 100, "n1:; n1:; ");
    lose(s, "n3");
    RECEIVES(s, 600, "");
    repair(s);
    RECEIVES(s, 1, "n1:; ");
    for (unsigned i = 0; i < NODES; i++)
        s->nodes[i].alone = true;
    RECEIVES(s, 600, "");
}

static void a_failed_test_is_repeated(void **state)
{
    struct site *s = *state;
    struct node *n = &s->nodes[2];

    n->refused = true;
    n->channel.test = 7;
    RECEIVES(s, 100, "");
    assert_true(n->channel.tested == 7 && n->channel.test_outcome == DELIVERY_FAILED && n->channel.failing);
    n->refused = false;
    RECEIVES(s, 600, "n2: test ; ");
}

static void publish(struct member_status *status, const char *channel, bool failing)
{
    json_auto_t *report = json_pack("{s:{s:b, s:s}}", channel, "failing", failing, "error", "refused");

    free(status->notify);
    status->notify = json_dumps(report, 0);
}

static void failing_deliveries_are_a_finding(void **state)
{
    struct judge_scene *t = ((struct site *)*state)->t;
    json_t *config = t->scene.dynconf.document;

    json_object_set_new(config, "notify", json_pack("{s:s}", "url", "a"));
    lasts(t, 61);
    expect(t, "notify_failing", "", FINDING_WRONG, "no member has its secret");
    t->s[0].secrets = strdup("{\"a\":true}");
    publish(&t->s[0], "url", false);
    expect_none(t, "notify_failing");
    publish(&t->s[1], "url", true);
    lasts(t, 61);
    expect(t, "notify_failing", "", FINDING_RISK, "n1 cannot deliver notifications by url: refused");
    publish(&t->s[0], "url", true);
    expect(t, "notify_failing", "", FINDING_WRONG, "n0 cannot");
    json_object_set_new(config, "notify", json_pack("{s:s}", "heartbeat", "a"));
    publish(&t->s[0], "heartbeat", true);
    lasts(t, 61); /* each channel has its own grace */
    expect(t, "notify_failing", "", FINDING_RISK, "by heartbeat");
}

static void only_a_former_channel_loses_its_secret(void **state)
{
    json_auto_t *url = json_pack("{s:s}", "name", "url"), *backup = json_pack("{s:s}", "name", "backup");
    json_auto_t *in_use = json_pack("{s:b}", "present", true);

    (void)state;
    assert_true(channel_secret_obsolete("former", url, in_use));
    assert_false(channel_secret_obsolete("present", url, in_use));
    assert_false(channel_secret_obsolete("former", backup, in_use));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        TEST(one_message_at_the_start_and_one_at_the_end),
        TEST(the_window_s_work_makes_one_message),
        TEST(the_log_gets_the_start_and_the_end),
        TEST(risks_wait_and_chosen_ones_are_never_sent),
        TEST(planned_work_is_silent_until_a_member_stays_away),
        TEST(a_finding_that_comes_and_goes_is_one_alarm),
        TEST(an_alarm_ends_below_its_level),
        TEST(an_alarm_has_the_text_of_its_worst_finding),
        TEST(each_subject_has_its_own_alarm),
        TEST(the_record_of_subjects_fits_into_a_status),
        TEST(a_forecast_is_sent_before_its_time),
        TEST(losing_a_member_does_not_end_its_alarms),
        TEST(another_node_takes_over_and_repeats_nothing),
        TEST(a_node_without_a_majority_reports_only_that),
        TEST(each_failover_is_sent_once),
        TEST(an_alarm_lasts_until_its_member_is_well),
        TEST(an_alarm_lasts_while_its_rule_lacks_the_facts),
        TEST(a_failed_delivery_passes_to_the_next_node),
        TEST(an_outage_of_the_receiver_delays_the_message),
        TEST(an_alarm_within_an_outage_is_sent_once_afterwards),
        TEST(alarms_of_one_cause_share_a_message),
        TEST(a_long_message_is_split),
        TEST(a_name_does_not_become_markup),
        TEST(a_chat_gets_no_statement_and_no_changed_advice),
        TEST(a_refused_message_is_sent_as_subjects),
        TEST(an_event_that_always_fails_holds_back_no_other),
        TEST(an_event_that_is_always_refused_is_given_up),
        TEST(a_receiver_that_refuses_everything_misses_nothing),
        TEST(the_rate_is_bounded_and_nothing_is_lost),
        TEST(the_heartbeat_needs_a_majority_and_nothing_wrong),
        TEST(a_failed_test_is_repeated),
        TEST(only_a_former_channel_loses_its_secret),
        TEST(failing_deliveries_are_a_finding),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
