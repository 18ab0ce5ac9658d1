/* History file texts, the notes that a node takes from the Raft log, and the record of skipped timelines. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/err.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/timeline.h"

#include <string.h>

#define FILE_2 "1\t0/3000060\tbefore 2026-03-01 12:00:00+01\n\n" /* this reason ends with a newline of its own */
#define FILE_4 FILE_2 "\n2\t0/5000000\tno recovery target specified\n"
#define FILE_5 FILE_4 "\n4\t1/A0\tno recovery target specified\n"

enum { N1 = 11, N2 = 12 }; /* incarnations */

static void test_ancestors(void **unused)
{
    size_t len;

    (void)unused;
    assert_true(history_text_ancestor(FILE_5, 4, &len));
    assert_int_equal(len, strlen(FILE_4));
    assert_true(history_text_ancestor(FILE_5, 2, &len));
    assert_int_equal(len, strlen(FILE_2));
    assert_false(history_text_ancestor(FILE_5, 3, &len));
    assert_true(history_text_ancestor(FILE_5, 1, &len));
    assert_int_equal(len, 0);
    assert_true(history_text_ancestor("1\t0/1\ta\n2\t0/2\tb\n", 2, &len)); /* not PostgreSQL's layout */
    assert_int_equal(len, 0);
    assert_true(history_text_ancestor("# reserved\n\n2\t0/2\tb\n", 2, &len));
    assert_int_equal(len, 0);
    assert_int_equal(history_text_kind(history_placeholder), HISTORY_PLACEHOLDER);
    assert_int_equal(history_text_kind("# reser"), HISTORY_PLACEHOLDER);
    assert_int_equal(history_text_kind(""), HISTORY_PLACEHOLDER);
    assert_int_equal(history_text_kind("damaged"), HISTORY_GENUINE); /* so that it is left alone */
}

static void test_build_and_clamp(void **unused)
{
    struct timeline_origin origin = {.id = 5};
    struct buf text, child;
    size_t len;

    (void)unused;
    buf_init(&text, 1024);
    buf_init(&child, 1024);
    assert_true(history_text_origin(FILE_5, &origin));
    assert_false(history_text_build(&origin, NULL, 15, &text));
    assert_false(history_text_build(&origin, history_placeholder, 15, &text));
    assert_false(history_text_build(&origin, FILE_4, PG_NEWEST_MAJOR + 1, &text));
    assert_true(history_text_build(&origin, FILE_4, 19, &text));
    assert_string_equal(buf_cstr(&text), FILE_4 "\n4\t1/000000A0\tno recovery target specified\n");
    buf_clear(&text);
    assert_false(history_text_build(&(struct timeline_origin){5, 4, 0x4000000}, FILE_4, 15, &text));
    assert_true(history_text_build(&origin, FILE_4, 15, &text));
    assert_string_equal(buf_cstr(&text), FILE_5);

    buf_clear(&text);
    history_text_clamp(FILE_5, 0x4000000, &text);
    assert_int_equal(history_text_kind(buf_cstr(&text)), HISTORY_CLAMPED);
    assert_true(history_text_origin(buf_cstr(&text), &origin));
    assert_int_equal(origin.lsn, 0x4000000);
    buf_printf(&child, "%s\n5\t0/4000000\tno recovery target specified\n", buf_cstr(&text));
    assert_int_equal(history_text_kind(buf_cstr(&child)), HISTORY_GENUINE);
    for (uint32_t id = 4; id <= 5; id++) { /* a clamped prefix must not pass for the real file */
        assert_true(history_text_ancestor(buf_cstr(&child), id, &len));
        assert_int_equal(len, 0);
    }
    assert_true(history_text_ancestor(buf_cstr(&child), 2, &len));
    assert_int_equal(len, strlen(FILE_2));
    buf_close(&text);
    buf_close(&child);
}

struct node {
    struct state s;
    struct timeline_notes notes;
};

static int apply(struct node *node, const struct command *c)
{
    struct state_result result;
    struct buf bytes;

    buf_init(&bytes, COMMAND_LEN_MAX);
    command_encode(c, &bytes);
    state_apply(&node->s, node->s.index + 1, bytes.bytes, bytes.len, &result);
    buf_close(&bytes);
    timeline_notes_take(&node->notes, &node->s);
    return result.err;
}

static void must(struct node *node, const struct command *c)
{
    assert_int_equal(apply(node, c), 0);
}

static void grant(struct node *node, uint64_t incarnation, uint32_t timeline)
{
    struct command c = {.type = COMMAND_GRANT, .grant = {.name = "n", .ttl_ms = 3000, .timeline = timeline}};

    c.grant.epoch = node->s.lock.epoch + 1;
    c.grant.incarnation = incarnation;
    must(node, &c);
}

static void take_away(struct node *node)
{
    must(node, &(struct command){.type = COMMAND_SEAL, .seal.epoch = node->s.lock.epoch});
    must(node, &(struct command){.type = COMMAND_FREE, .free.epoch = node->s.lock.epoch});
}

static void writes_on(struct node *node, uint32_t timeline)
{
    must(node, &(struct command){.type = COMMAND_TIMELINE, .timeline = {node->s.lock.epoch, timeline}});
}

static void forked(struct node *node, uint32_t parent, uint64_t lsn)
{
    must(node, &(struct command){.type = COMMAND_HISTORY,
                                 .history = {node->s.lock.epoch, parent, lsn, HISTORY_PROMOTION_REASON, "", ""}});
}

static void test_notes_keep_a_replaced_sibling(void **unused)
{
    struct node node = {0};

    (void)unused;
    state_init(&node.s);
    grant(&node, N1, 1);
    writes_on(&node, 2);
    forked(&node, 1, 100);
    take_away(&node);
    grant(&node, N2, 1);
    forked(&node, 1, 60); /* before the timeline is recorded: the lock still says 2 */
    assert_int_equal(node.notes.notes[1].origin.parent, 0);
    writes_on(&node, 3);
    assert_int_equal(node.s.history_nr, 1);
    assert_memory_equal(&node.notes.notes[0].origin, (&(struct timeline_origin){2, 1, 100}), 16);
    assert_memory_equal(&node.notes.notes[1].origin, (&(struct timeline_origin){3, 1, 60}), 16);
    for (unsigned i = 0; i < TIMELINE_NOTES_MAX; i++) {
        take_away(&node);
        grant(&node, N1, 3);
    }
    assert_int_equal(node.notes.notes[0].origin.id, 4);
    state_close(&node.s);
}

static void test_only_the_owner_knows_an_unused_id(void **unused)
{
    struct timeline_facts facts = {.stopped.id = 1};
    struct node node = {0};
    const struct timeline_note *note = &node.notes.notes[0];
    struct timeline_origin origin;

    (void)unused;
    state_init(&node.s);
    grant(&node, N1, 1);
    assert_false(timeline_note_resolve(note, N1, &facts, &origin)); /* it may still promote */
    must(&node, &(struct command){.type = COMMAND_RELEASE_UNUSED, .release = {.epoch = 1, .incarnation = N1}});
    assert_false(timeline_note_resolve(note, N1, &facts, &origin)); /* the ID is granted again */
    grant(&node, N2, 1);
    take_away(&node);
    assert_int_equal(node.notes.n, 1);
    assert_false(timeline_note_resolve(note, N1, &facts, &origin));
    assert_true(timeline_note_resolve(note, N2, &facts, &origin));
    assert_true(origin.id == 2 && origin.parent == 0);
    facts.stopped = (struct timeline_origin){2, 1, 100};
    assert_true(timeline_note_resolve(note, N2, &facts, &origin));
    assert_true(origin.parent == 1 && origin.lsn == 100);
    facts.stopped = (struct timeline_origin){.id = 0}; /* the timeline is unknown */
    assert_false(timeline_note_resolve(note, N2, &facts, &origin));
    facts.stopped = (struct timeline_origin){.id = 2}; /* its origin cannot be rebuilt */
    assert_false(timeline_note_resolve(note, N2, &facts, &origin));
    facts.stopped = (struct timeline_origin){.id = 3}; /* the node has followed a later primary */
    assert_false(timeline_note_resolve(note, N2, &facts, &origin));
    state_close(&node.s);
}

static int record(struct node *node, uint32_t id, uint32_t parent, uint64_t lsn)
{
    return apply(node, &(struct command){.type = COMMAND_ORIGIN, .origin = {id, parent, lsn}});
}

static void test_record(void **unused)
{
    struct node node = {0};
    struct state restored;
    struct buf bytes;

    (void)unused;
    state_init(&node.s);
    state_init(&restored);
    grant(&node, N1, 1000);
    assert_int_equal(record(&node, 5, 1, 100), 0);
    assert_int_equal(record(&node, 3, 0, 0), 0);
    assert_int_equal(record(&node, 5, 0, 0), ERR_REJECTED);
    assert_int_equal(record(&node, 6, 6, 100), ERR_REJECTED);
    assert_int_equal(record(&node, 2000, 1, 100), ERR_REJECTED);
    for (uint32_t id = 10; node.s.origins[0].id == 3; id++)
        assert_int_equal(record(&node, id, 0, 0), 0);
    assert_int_equal(node.s.origins_nr, TIMELINE_ORIGINS_MAX);
    assert_int_equal(record(&node, 3, 0, 0), ERR_REJECTED);
    buf_init(&bytes, 1 << 20);
    state_snapshot(&node.s, &bytes);
    assert_int_equal(state_restore(&restored, bytes.bytes, bytes.len), 0);
    assert_memory_equal(restored.origins, node.s.origins, sizeof(restored.origins));
    assert_int_equal(restored.origins[0].lsn, 100);
    buf_close(&bytes);
    state_close(&restored);
    state_close(&node.s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_ancestors),
        cmocka_unit_test(test_build_and_clamp),
        cmocka_unit_test(test_notes_keep_a_replaced_sibling),
        cmocka_unit_test(test_only_the_owner_knows_an_unused_id),
        cmocka_unit_test(test_record),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
