/* Images that no server would write. tests/cluster/restore/test_rows_back.py reads real ones. */

#include "pgdata/wal/wal_image.h"
#include "pgquorum/base/array.h"

#include <lz4.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <zstd.h>

#include <cmocka.h>

/* "abc", a match of 273 bytes at a distance of 3, and "z". */
static const uint8_t pglz[] = {0x08, 'a', 'b', 'c', 0x0F, 3, 255, 'z'};

enum { PAGE_LEN = 8192 };

static const enum wal_compression library_methods[] = {WAL_LZ4, WAL_ZSTD};
static struct wal_image image;
static uint8_t page[sizeof(image.bytes) + 1], packed[UINT16_MAX];

static bool expand(enum wal_compression compression, const uint8_t *bytes, size_t len)
{
    return wal_image_read(&(struct wal_block){.compression = compression, .image = bytes, .image_len = (uint16_t)len},
                          &image);
}

/* Compresses as the server does. */
static size_t compress(enum wal_compression method, const uint8_t *bytes, size_t len, uint8_t ret[UINT16_MAX])
{
    if (method == WAL_LZ4)
        return (size_t)LZ4_compress_default((const char *)bytes, (char *)ret, (int)len, UINT16_MAX);
    return ZSTD_compress(ret, UINT16_MAX, bytes, len, ZSTD_CLEVEL_DEFAULT);
}

static int fill_page(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof(page); i++)
        page[i] = (uint8_t)(i % 40 < 8 ? i / 400 : i % 40);
    return 0;
}

static void a_long_match_repeats_itself(void **state)
{
    (void)state;
    assert_true(expand(WAL_PGLZ, pglz, sizeof(pglz)));
    assert_int_equal(image.len, 3 + 273 + 1);
    for (size_t i = 0; i < 3 + 273; i++)
        assert_int_equal(image.bytes[i], "abc"[i % 3]);
    assert_int_equal(image.bytes[image.len - 1], 'z');
}

static void a_match_needs_earlier_output(void **state)
{
    (void)state;
    assert_true(expand(WAL_LZ4, (uint8_t[]){0x10, 'a', 1, 0, 0x80, 1, 2, 3, 4, 5, 6, 7, 8}, 13));
    assert_false(expand(WAL_LZ4, (uint8_t[]){0x10, 'a', 2, 0, 0x80, 1, 2, 3, 4, 5, 6, 7, 8}, 13));
    assert_false(expand(WAL_PGLZ, (uint8_t[]){0x02, 'a', 0x00, 2}, 4));
    assert_false(expand(WAL_PGLZ, (uint8_t[]){0x02, 'a', 0x00, 0}, 4));
}

static void an_image_that_ends_within_an_item_is_malformed(void **state)
{
    (void)state;
    for (size_t len = 1; len < sizeof(pglz); len++)
        assert_int_equal(expand(WAL_PGLZ, pglz, len), len != 5 && len != 6);
}

static void only_the_whole_image_gives_the_page(void **state)
{
    (void)state;
    EACH_OF(library_methods, LENGTH_OF(library_methods), method) {
        size_t len = compress(*method, page, PAGE_LEN, packed);

        assert_true(expand(*method, packed, len));
        assert_int_equal(image.len, PAGE_LEN);
        assert_memory_equal(image.bytes, page, PAGE_LEN);
        while (--len > 0)
            assert_true(!expand(*method, packed, len) || image.len < PAGE_LEN);
    }
}

static void a_flipped_bit_is_refused_or_stays_within_the_buffer(void **state)
{
    (void)state;
    EACH_OF(library_methods, LENGTH_OF(library_methods), method) {
        size_t len = compress(*method, page, PAGE_LEN, packed), refused_nr = 0;

        for (size_t bit = 0; bit < 8 * len; bit++) {
            packed[bit / 8] ^= (uint8_t)(1 << bit % 8);
            if (!expand(*method, packed, len))
                refused_nr++;
            assert_true(image.len <= sizeof(image.bytes));
            packed[bit / 8] ^= (uint8_t)(1 << bit % 8);
        }
        assert_true(refused_nr > 0);
    }
}

static void no_image_is_larger_than_a_page(void **state)
{
    (void)state;
    EACH_OF(library_methods, LENGTH_OF(library_methods), method) {
        assert_false(expand(*method, packed, compress(*method, page, sizeof(page), packed)));
        assert_true(expand(*method, packed, compress(*method, page, sizeof(page) - 1, packed)));
    }
    assert_false(expand(WAL_UNCOMPRESSED, page, sizeof(page)));
    assert_true(expand(WAL_UNCOMPRESSED, page, sizeof(page) - 1));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_long_match_repeats_itself),
        cmocka_unit_test(a_match_needs_earlier_output),
        cmocka_unit_test(an_image_that_ends_within_an_item_is_malformed),
        cmocka_unit_test(only_the_whole_image_gives_the_page),
        cmocka_unit_test(a_flipped_bit_is_refused_or_stays_within_the_buffer),
        cmocka_unit_test(no_image_is_larger_than_a_page),
    };

    return cmocka_run_group_tests(tests, fill_page, NULL);
}
