/* The file of the activity history. It has one slot of 4 kB for each minute of a week, and a minute's slot follows from
 * its number. So there is no index to lose, and a wrong clock costs only the slots that it writes.
 *
 *   u32 CRC-32C of the rest, u32 length of the rest
 *   u32 version, u64 minute, u32 number of figures
 *   for each figure, its value and its seconds as IEEE doubles
 *   the events and the details as JSON, each after its length (u32)
 *
 * A slot that is torn, is of another week or has another version counts as empty. Nothing is synced: a minute dirties
 * one page, which is 6 MB a day, and never holds up the Raft log's own fsync. */

#include "sample.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/param.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    VERSION = 1,
    SLOT_BYTES = 4096,
    FRAME_BYTES = 8,
    FILE_BYTES = WEEK_MINUTES * SLOT_BYTES,
    EVENTS_BYTES = 1700,
    STATEMENTS_KEPT = 8,
    OTHERS_KEPT = 3,
    SPARED_BYTES = 64 << 20, /* the file is sparse at first, and leaves the end of the disk to the Raft log */
};

static off_t slot_of(uint64_t minute)
{
    return (off_t)(minute % WEEK_MINUTES) * SLOT_BYTES;
}

/* Reading ahead makes the kernel cache the file in large pieces, and a write would then dirty a whole piece. */
static int without_read_ahead(int fd)
{
    if (fd >= 0)
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_RANDOM);
    return fd;
}

/* ---- reading ---- */

static double read_double(struct reader *r)
{
    uint64_t bits = reader_u64(r);
    double value;

    memcpy(&value, &bits, sizeof(value));
    return value;
}

static json_t *read_json(struct reader *r, bool wanted)
{
    uint32_t len = reader_u32(r);
    const uint8_t *text = reader_bytes(r, len);

    return wanted && text != NULL && len > 0 ? json_loadb((const char *)text, len, 0, NULL) : NULL;
}

int sample_file_open(const char *path)
{
    return without_read_ahead(open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC));
}

bool sample_file_read(int fd, uint64_t minute, enum sample_parts parts, struct sample *ret)
{
    uint8_t slot[SLOT_BYTES];
    uint32_t crc, len, figures_nr;
    struct reader r;

    *ret = (struct sample){.minute = minute};
    if (fd < 0 || pread(fd, slot, sizeof(slot), slot_of(minute)) != (ssize_t)sizeof(slot))
        return false;
    reader_init(&r, slot, FRAME_BYTES);
    crc = reader_u32(&r);
    len = reader_u32(&r);
    if (len > SLOT_BYTES - FRAME_BYTES || crc32c(0, slot + FRAME_BYTES, len) != crc)
        return false;
    reader_init(&r, slot + FRAME_BYTES, len);
    if (reader_u32(&r) != VERSION || reader_u64(&r) != minute)
        return false;
    figures_nr = reader_u32(&r);
    for (uint32_t i = 0; i < figures_nr && !r.failed; i++) {
        struct measure measure = {.value = read_double(&r)};

        measure.seconds = read_double(&r);
        if (i < FIGURES) /* a later release may have more */
            ret->figures.of[i] = measure;
    }
    ret->events = read_json(&r, parts >= READ_EVENTS);
    ret->details = read_json(&r, parts >= READ_ALL);
    return true;
}

/* ---- writing ---- */

static void write_double(struct buf *out, double value)
{
    uint64_t bits;

    memcpy(&bits, &value, sizeof(bits));
    buf_u64(out, bits);
}

static void write_json(struct buf *out, const json_t *value)
{
    text_auto *text = json_dumps(value, JSON_COMPACT);

    buf_str(out, text);
}

static bool encode(const struct sample *sample, struct buf *out)
{
    buf_clear(out);
    buf_u32(out, VERSION);
    buf_u64(out, sample->minute);
    buf_u32(out, FIGURES);
    for (enum figure figure = 0; figure < FIGURES; figure++) {
        write_double(out, sample->figures.of[figure].value);
        write_double(out, sample->figures.of[figure].seconds);
    }
    write_json(out, sample->events);
    write_json(out, sample->details);
    return !out->failed;
}

/* Leaves out what matters least until the sample fits. */
static bool encode_to_fit(struct sample *sample, struct buf *out)
{
    while (json_dumpb(sample->events, NULL, 0, JSON_COMPACT) > EVENTS_BYTES && json_array_size(sample->events) > 0)
        events_drop_one(sample->events);
    for (size_t rows = STATEMENTS_KEPT; rows > 0; rows--) {
        details_trim(sample->details, rows, MIN(OTHERS_KEPT, (rows + 1) / 2));
        if (encode(sample, out))
            return true;
    }
    json_replace(&sample->details, NULL);
    return encode(sample, out);
}

/* An agent that restarts has written the first part of the minute. */
static void add_stored_part(int fd, struct sample *sample)
{
    struct sample stored;

    if (!sample_file_read(fd, sample->minute, READ_ALL, &stored))
        return;
    figures_merge(&sample->figures, &stored.figures);
    details_merge(&sample->details, stored.details);
    if (json_is_array(stored.events)) {
        json_array_extend(stored.events, sample->events);
        json_replace(&sample->events, json_incref(stored.events));
    }
    sample_close(&stored);
}

static bool has_room(int fd, off_t slot)
{
    struct statvfs fs;

    if (fstatvfs(fd, &fs) == 0 && (uint64_t)fs.f_bavail * fs.f_frsize >= SPARED_BYTES)
        return true;
    return lseek(fd, slot, SEEK_DATA) == slot;
}

/* Beyond this limit the kernel would end the agent with SIGXFSZ. */
static bool size_is_allowed(void)
{
    struct rlimit limit;

    return getrlimit(RLIMIT_FSIZE, &limit) == 0 && limit.rlim_cur >= FILE_BYTES;
}

int sample_file_write(const char *path, struct sample *sample)
{
    static const uint8_t zeroes[SLOT_BYTES];
    buf_auto body = {.max = SLOT_BYTES - FRAME_BYTES}, slot = {.max = SLOT_BYTES + 1};
    fd_auto fd = -1;
    struct stat file;
    ssize_t written;

    if (!size_is_allowed())
        return EFBIG;
    fd = without_read_ahead(open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600));
    if (fd < 0 || fstat(fd, &file) != 0)
        return errno;
    if (!S_ISREG(file.st_mode))
        return EINVAL;
    if (!has_room(fd, slot_of(sample->minute)))
        return ENOSPC;
    if (file.st_size != FILE_BYTES && ftruncate(fd, FILE_BYTES) != 0)
        return errno;
    add_stored_part(fd, sample);
    if (!encode_to_fit(sample, &body))
        return ENOMEM;
    buf_u32(&slot, crc32c(0, body.bytes, body.len));
    buf_u32(&slot, (uint32_t)body.len);
    buf_append(&slot, body.bytes, body.len);
    buf_append(&slot, zeroes, SLOT_BYTES - slot.len);
    if (slot.failed)
        return ENOMEM;
    written = pwrite(fd, slot.bytes, slot.len, slot_of(sample->minute));
    if (written < 0)
        return errno;
    return written == SLOT_BYTES ? 0 : ENOSPC;
}
