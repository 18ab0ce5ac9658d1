/* Images that no server would write. tests/cluster/restore/test_rows_back.py reads real ones. */

#include "pgdata/wal/wal_image.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

/* Both are "abc", a match of 300 or 273 bytes at a distance of 3, and "z". */
static const uint8_t lz4[] = {0x3F, 'a', 'b', 'c', 3, 0, 255, 26, 0x10, 'z'};
static const uint8_t pglz[] = {0x08, 'a', 'b', 'c', 0x0F, 3, 255, 'z'};

static struct wal_image image;

static bool expand(enum wal_compression compression, const uint8_t *bytes, size_t len)
{
    return wal_image_read(&(struct wal_block){.compression = compression, .image = bytes, .image_len = (uint16_t)len},
                          &image);
}

static void assert_repeated(size_t match_len)
{
    assert_int_equal(image.len, 3 + match_len + 1);
    for (size_t i = 0; i < 3 + match_len; i++)
        assert_int_equal(image.bytes[i], "abc"[i % 3]);
    assert_int_equal(image.bytes[image.len - 1], 'z');
}

static void a_long_match_repeats_itself(void **state)
{
    (void)state;
    assert_true(expand(WAL_LZ4, lz4, sizeof(lz4)));
    assert_repeated(300);
    assert_true(expand(WAL_PGLZ, pglz, sizeof(pglz)));
    assert_repeated(273);
}

static void a_match_needs_earlier_output(void **state)
{
    (void)state;
    assert_false(expand(WAL_LZ4, (uint8_t[]){0x10, 'a', 2, 0, 0x00}, 5));
    assert_false(expand(WAL_LZ4, (uint8_t[]){0x10, 'a', 0, 0, 0x00}, 5));
    assert_false(expand(WAL_PGLZ, (uint8_t[]){0x02, 'a', 0x00, 2}, 4));
    assert_false(expand(WAL_PGLZ, (uint8_t[]){0x02, 'a', 0x00, 0}, 4));
}

static void an_image_that_ends_within_an_item_is_malformed(void **state)
{
    (void)state;
    for (size_t len = 1; len < sizeof(lz4); len++)
        assert_int_equal(expand(WAL_LZ4, lz4, len), len == 4);
    for (size_t len = 1; len < sizeof(pglz); len++)
        assert_int_equal(expand(WAL_PGLZ, pglz, len), len != 5 && len != 6);
}

static void no_image_is_larger_than_a_page(void **state)
{
    static uint8_t bytes[sizeof(image.bytes) + 1] = {0x1F, 'a', 1, 0};

    (void)state;
    memset(bytes + 4, 255, 200);
    assert_false(expand(WAL_LZ4, bytes, 4 + 200 + 2));
    assert_false(expand(WAL_UNCOMPRESSED, bytes, sizeof(bytes)));
    assert_true(expand(WAL_UNCOMPRESSED, bytes, sizeof(bytes) - 1));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_long_match_repeats_itself),
        cmocka_unit_test(a_match_needs_earlier_output),
        cmocka_unit_test(an_image_that_ends_within_an_item_is_malformed),
        cmocka_unit_test(no_image_is_larger_than_a_page),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
