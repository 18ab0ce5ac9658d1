/* A page image: the first byte chooses the compression. The result fits its buffer, and has nothing of the image that
 * the buffer held before. */

#include "fuzz.h"

#include "pgdata/wal/wal_image.h"

#include <assert.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    static struct wal_image first, second;
    struct wal_block block = {0};
    bool is_read;

    if (len < 2 || len > UINT16_MAX)
        return 0;
    block.compression = (enum wal_compression)(bytes[0] % (WAL_ZSTD + 1));
    block.image = bytes + 1;
    block.image_len = (uint16_t)(len - 1);
    memset(&first, 0x55, sizeof(first));
    memset(&second, 0xAA, sizeof(second));
    is_read = wal_image_read(&block, &first);
    assert(wal_image_read(&block, &second) == is_read);
    if (is_read) {
        assert(first.len <= sizeof(first.bytes) && first.len == second.len);
        assert(memcmp(first.bytes, second.bytes, first.len) == 0);
    }
    return 0;
}
