/* The declarations of include/pgquorum/api/, against recorded answers and odd ones. */

#include "pgquorum/api/cluster.h"
#include "pgquorum/api/explanation.h"
#include "pgquorum/api/findings.h"
#include "pgquorum/api/procedure.h"
#include "pgquorum/api/status.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

/* Also compares the order of the keys. Takes `again`. */
static void assert_same(const json_t *given, json_t *again)
{
    text_auto *before = json_dumps(given, 0);
    text_auto *after = json_dumps(again, 0);

    json_decref(again);
    assert_non_null(before);
    assert_non_null(after);
    assert_string_equal(before, after);
}

#define ASSERT_SURVIVES(tag, answers, path)                                                                        \
    do {                                                                                                           \
        json_auto_t *given = json_from_text(json_string_value(json_array_get(json_object_get(answers, path), 1))); \
        document_auto struct tag document = tag##_take(json_incref(given));                                        \
                                                                                                                   \
        assert_same(given, tag##_json(&document));                                                                 \
    } while (0)

/* A procedure is passed on whole, which would hide a wrong declaration. */
static void assert_procedures_survive(const json_t *answers)
{
    json_auto_t *all = json_from_text(json_string_value(json_array_get(json_object_get(answers, "/procedures"), 1)));

    EACH_ITEM(json_object_get(all, "procedures"), given) {
        document_auto struct api_procedure procedure = api_procedure_take(json_incref(given));

        procedure.whole = NULL;
        assert_same(given, api_procedure_json(&procedure));
    }
}

static void recorded_answers_keep_their_bytes(void **state)
{
    FILE *file = popen("gzip -dc '" RECORDED "'", "r"); /* NOLINT(cert-env33-c): a constant command */
    json_auto_t *moments = json_loadf(file, 0, NULL);
    unsigned checked = 0;

    (void)state;
    assert_int_equal(pclose(file), 0);
    EACH_PAIR(moments, moment, nodes) {
        EACH_ITEM(nodes, node) {
            const json_t *answers = json_given(node, "answers");

            if (answers == NULL)
                continue;
            ASSERT_SURVIVES(api_cluster, answers, "/cluster");
            ASSERT_SURVIVES(api_status, answers, "/patroni");
            ASSERT_SURVIVES(api_explanation, answers, "/explain");
            ASSERT_SURVIVES(api_findings, answers, "/findings");
            ASSERT_SURVIVES(api_procedures, answers, "/procedures");
            assert_procedures_survive(answers);
            checked++;
        }
    }
    assert_true(checked >= 20);
}

static void absent_differs_from_empty(void **state)
{
    document_auto struct api_cluster none = api_cluster_take(NULL);
    document_auto struct api_cluster empty =
        api_cluster_take(json_from_text("{\"members\": [], \"backups\": {}, \"quorum\": false, \"age_ms\": 0}"));

    (void)state;
    assert_false(none.present || none.backups.present || none.quorum.known || none.age_ms.known);
    assert_null(none.members);
    assert_string_equal(none.backups.repository, "");
    assert_null(api_cluster_json(&none));
    assert_true(empty.present && empty.backups.present && empty.quorum.known && empty.age_ms.known);
    assert_non_null(empty.members);
    assert_int_equal(empty.members_nr, 0);
}

static void unknown_values_keep_their_text(void **state)
{
    json_auto_t *given = json_from_text("{\"name\": \"n1\", \"role\": \"observer\", \"state\": \"hibernating\", "
                                        "\"api_url\": \"\", \"tags\": {\"rack\": 1}, \"lag\": \"unknown\"}");
    document_auto struct api_member member = api_member_take(json_incref(given));

    (void)state;
    assert_int_equal(member.role, API_OTHER_ROLE);
    assert_int_equal(member.state, API_OTHER_STATE);
    assert_string_equal(member.state_text, "hibernating");
    assert_false(member.lag.known);
    assert_same(given, api_member_json(&member));
}

static void wrong_types_read_as_missing(void **state)
{
    document_auto struct api_cluster cluster = api_cluster_take(json_from_text(
        "{\"members\": [7, {\"name\": 1, \"port\": \"x\", \"tags\": [], \"pgbouncer\": {}}], \"voters\": [null]}"));

    (void)state;
    assert_int_equal(cluster.members_nr, 2);
    assert_false(cluster.members[0].present);
    assert_string_equal(cluster.members[0].name, "");
    assert_string_equal(cluster.members[1].name, "");
    assert_int_equal(cluster.members[1].port, 0);
    assert_false(cluster.members[1].tags.present);
    assert_null(cluster.members[1].pgbouncer);
    assert_string_equal(cluster.voters[0], "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(recorded_answers_keep_their_bytes),
        cmocka_unit_test(absent_differs_from_empty),
        cmocka_unit_test(unknown_values_keep_their_text),
        cmocka_unit_test(wrong_types_read_as_missing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
