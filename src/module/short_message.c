#include "short_message.h"

#include <endian.h>
#include <string.h>

enum { ZEROS_MIN = 1024 }; /* fewer are not worth the copy */

size_t short_message_make(const char *message, size_t len, char ret[WAL_MESSAGE_MAX])
{
    size_t kept = len;
    uint32_t zeros;

    if (len < sizeof(struct wal_data) || len > WAL_MESSAGE_MAX || message[0] != WAL_DATA)
        return 0;
    while (kept > sizeof(struct wal_data) && message[kept - 1] == 0)
        kept--;
    if (len - kept < ZEROS_MIN)
        return 0;
    zeros = htobe32((uint32_t)(len - kept));
    memcpy(ret, message, kept);
    memcpy(ret + kept, &zeros, sizeof(zeros));
    ret[0] = SHORT_WAL_DATA;
    return kept + sizeof(zeros);
}

size_t short_message_expand(const char *message, size_t len, char ret[WAL_MESSAGE_MAX])
{
    uint32_t zeros;
    size_t kept = len - sizeof(zeros);

    if (len < sizeof(struct wal_data) + sizeof(zeros) || len > WAL_MESSAGE_MAX)
        return 0;
    memcpy(&zeros, message + kept, sizeof(zeros));
    zeros = be32toh(zeros);
    if (zeros > WAL_MESSAGE_MAX - kept)
        return 0;
    memcpy(ret, message, kept);
    memset(ret + kept, 0, zeros);
    ret[0] = WAL_DATA;
    return kept + zeros;
}
