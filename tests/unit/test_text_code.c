/* Pins the names of the codes, which the previous release sends and reads. */

#include "pgquorum/base/text_code.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/matched_texts.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static const struct {
    enum text_place place;
    enum text_code code;
    const char *name;
} released[] = {
    {IN_ANSWER, CODE_LEADER_MISMATCH, "leader_mismatch"},
    {IN_ANSWER, CODE_RESTART_UNFIT, "restart_unfit"},
    {IN_ANSWER, CODE_BUSY, "busy"},
    {IN_ANSWER, CODE_IN_PROGRESS, "in_progress"},
    {IN_ANSWER, CODE_OUTCOME_UNKNOWN, "outcome_unknown"},
    {IN_ANSWER, CODE_KEEPS_FIRST, "keeps_files_first"},
    {IN_ANSWER, CODE_NO_SPARE, "no_spare"},
    {IN_ANSWER, CODE_FORMAT_LACKING, "format_lacking"},
    {IN_REFUSAL, CODE_SECRET_REFUSED, "secret"},
    {IN_REFUSAL, CODE_HELLO_REFUSED, "hello"},
    {IN_REFUSAL, CODE_TLS_REFUSED, "tls"},
    {IN_REASON, CODE_START_FAILED, "start_failed"},
    {IN_REASON, CODE_DATA_VANISHED, "data_vanished"},
    {IN_JOB_PROGRESS, CODE_AWAITS_CHECKPOINT, "awaits_checkpoint"},
    {IN_JOB_ERROR, CODE_REPOSITORY_ERROR, "repository_error"},
    {IN_JOB_ERROR, CODE_REPOSITORY_LOST, "repository_lost"},
    {IN_JOB_ERROR, CODE_SENDER_LOST, "sender_lost"},
};

static void test_released_names(void **unused)
{
    (void)unused;
    EACH_OF(released, LENGTH_OF(released), row) {
        assert_string_equal(text_code_name(row->code), row->name);
        assert_int_equal(text_code_of(row->place, row->name), row->code);
    }
    assert_string_equal(TEXT_CONCEALED, "[hidden]");
}

static void test_other_names_mean_nothing(void **unused)
{
    (void)unused;
    assert_int_equal(text_code_of(IN_ANSWER, "of_a_later_release"), CODE_NONE);
    assert_int_equal(text_code_of(IN_REASON, ""), CODE_NONE);
    /* A job that is killed keeps the code of its last progress. */
    assert_int_equal(text_code_of(IN_JOB_ERROR, "awaits_checkpoint"), CODE_NONE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_released_names),
        cmocka_unit_test(test_other_names_mean_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
