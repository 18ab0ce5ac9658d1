/* Pins the messages of releases up to 0.5.0, and the names of their codes. Our writers take their words from the same
 * header as the reader does, so rewording one fails here. */

#include "pgquorum/base/text_code.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/matched_texts.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static const struct {
    enum text_place place;
    enum text_code code;
    const char *name, *text;
} released[] = {
    {IN_ANSWER, CODE_LEADER_MISMATCH, "leader_mismatch", "leader name does not match"},
    {IN_ANSWER, CODE_RESTART_UNFIT, "restart_unfit", "restart conditions are not satisfied"},
    {IN_ANSWER, CODE_BUSY, "busy", "restart already in progress"},
    {IN_ANSWER, CODE_IN_PROGRESS, "in_progress",
     "Switchover status unknown after 20 seconds; operation may still be in progress"},
    {IN_ANSWER, CODE_OUTCOME_UNKNOWN, "outcome_unknown",
     "the request was forwarded to n2, which did not answer it: outcome unknown; read it again before repeating"},
    {IN_ANSWER, CODE_KEEPS_FIRST, "keeps_files_first", "reinitialize started; it first keeps the files that differ"},
    {IN_ANSWER, CODE_NO_SPARE, "no_spare", "this cluster cannot spare a member: no member may take over from n1\n"},
    {IN_ANSWER, CODE_FORMAT_LACKING, "format_lacking",
     "no token was changed: n2 has not reported support for command format 4; upgrade or remove it"},
    {IN_ANSWER, CODE_NONE, "", "reinitialize started"},
    {IN_ANSWER, CODE_NONE, "", "restart failed: a backup is already in progress in this session"},
    {IN_ANSWER, CODE_NONE, "", "n2 has the turn to reboot; this cluster cannot spare a member: no member may\n"},
    {IN_ANSWER, CODE_NONE, "", ""},
    {IN_REFUSAL, CODE_SECRET_REFUSED, "secret", "cannot connect: peer does not know the shared secret (raft.password)"},
    {IN_REFUSAL, CODE_HELLO_REFUSED, "hello", "refused by n1: the nodes belong to different clusters"},
    {IN_REFUSAL, CODE_NONE, "", "cannot connect: connection refused"},
    {IN_REASON, CODE_START_FAILED, "start_failed", "PostgreSQL did not start: see its log; starting as a standby"},
    {IN_REASON, CODE_DATA_VANISHED, "data_vanished",
     "the data directory cannot be used: its data was there a moment ago, and it is empty now"},
    {IN_REASON, CODE_NONE, "", "PostgreSQL did not start within primary_start_timeout"},
    {IN_JOB_PROGRESS, CODE_AWAITS_CHECKPOINT, "awaits_checkpoint",
     "it waits for a checkpoint, and then reads some pages again"},
    {IN_JOB_ERROR, CODE_REPOSITORY_ERROR, "repository_error", "repository error: No space left on device"},
    {IN_JOB_ERROR, CODE_NONE, "", "No space left on device"},
    {IN_FILES_NOTE, CODE_LOSS_UNLIKELY, "", "most likely VACUUM has shortened 1 file(s) on n2, such as t"},
    {IN_FILES_NOTE, CODE_LOSS_UNLIKELY, "", "`reinit` has replaced 1 file(s) that differed"},
    {IN_FILES_NOTE, CODE_LOSS_POSSIBLE, "", "perhaps n2 has lost pages of 1 file(s), such as t"},
    {IN_FILES_NOTE, CODE_LOSS_CERTAIN, "", "n2 has lost pages of 1 file(s), such as t"},
    {IN_COMMITS_NOTE, CODE_COMMITS_DOUBTED, "", "an unknown number of commits; it was promoted"},
    {IN_COMMITS_NOTE, CODE_COMMITS_PROMISED, "", "1 commit after 0/3, and perhaps earlier ones"},
};

static void test_released_messages(void **unused)
{
    (void)unused;
    EACH_OF(released, LENGTH_OF(released), message) {
        if (text_code_of(message->place, "", message->text) != message->code)
            fail_msg("another code for: %s", message->text);
        assert_string_equal(text_code_name(message->code), message->name);
        if (message->name[0] != '\0')
            assert_int_equal(text_code_of(message->place, message->name, "other words"), message->code);
    }
    assert_int_equal(text_code_of(IN_ANSWER, "", err_text(ERR_UNKNOWN)), CODE_OUTCOME_UNKNOWN);
    assert_string_equal(TEXT_CONCEALED, "[hidden]");
}

static void test_values_in_released_messages(void **unused)
{
    (void)unused;
    assert_string_equal(text_code_rest(CODE_SERVING, "serving /data"), "/data");
    assert_null(text_code_rest(CODE_SERVING, "starting"));
    assert_string_equal(text_code_rest(CODE_VIP_TAKEN, "another machine (02:00:00:00:00:01) has 10.0.0.9; choose"),
                        "10.0.0.9; choose");
}

static void test_a_known_name_outranks_the_text(void **unused)
{
    (void)unused;
    assert_int_equal(text_code_of(IN_ANSWER, "busy", TEXT_NO_SPARE), CODE_BUSY);
    assert_int_equal(text_code_of(IN_ANSWER, "of a later release", TEXT_NO_SPARE), CODE_NO_SPARE);
    assert_int_equal(text_code_of(IN_JOB_ERROR, "awaits_checkpoint", "the job was killed"), CODE_NONE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_released_messages),
        cmocka_unit_test(test_values_in_released_messages),
        cmocka_unit_test(test_a_known_name_outranks_the_text),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
