/* Lists and reads the WAL archive of a repository. */

#include "copy_private.h"

#include "fetched_wal.h"
#include "jobs/common/pgbackrest.h"
#include "os/fs.h"
#include "pgdata/wal/history_io.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/status.h"
#include "pgquorum/raft/timeline.h"

#include <dirent.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <openssl/sha.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>

enum {
    LIST_MAX = 1 << 30,
    KEPT_SEGMENT_MAX = 16 << 20, /* of larger ones, only the last is kept */
    CONTROL_LEN = 8192,
    CHECKSUM_DIGITS = 2 * SHA_DIGEST_LENGTH,
    SIZES_AT = 32
}; /* of xlp_seg_size and xlp_xlog_blcksz in a segment */

/* A segment's file is "SEGMENT-CHECKSUM.zst", and has another ending while it is written. */
static bool is_segment_file(const char *name)
{
    return strspn(name, "0123456789ABCDEF") == WAL_NAME_LEN - 1 && name[WAL_NAME_LEN - 1] == '-' &&
           strstr(name, ".pgbackrest.tmp") == NULL;
}

static void add_segment(struct archive *a, const char *file)
{
    const char *checksum = file + WAL_NAME_LEN;

    json_object_setn_new(a->files, file, WAL_NAME_LEN - 1, json_true());
    json_object_setn_new(a->checksums, file, WAL_NAME_LEN - 1,
                         json_stringn(checksum, strnlen(checksum, CHECKSUM_DIGITS)));
}

/* Lines are "15-1/00000002.history" and "15-1/0000000100000000/SEGMENT-CHECKSUM.zst". The number behind the version
 * counts the stanza's major upgrades. After a rollback a database has two numbers, and recovery sees the timelines of
 * both. */
static void read_list(struct archive *a, char *text)
{
    unsigned wanted = (unsigned)member_count(a->info, "id"), newest = 0, major, upgrade;
    uint32_t later = 0;
    char *rest;

    for (char *line = strtok_r(text, "\n", &rest); line != NULL; line = strtok_r(NULL, "\n", &rest)) {
        const char *name = strrchr(line, '/');
        size_t digits = name != NULL ? strspn(++name, "0123456789ABCDEF") : 0;
        uint32_t timeline = 0;

        if (sscanf(line, "%u-%u", &major, &upgrade) != 2)
            continue;
        if (upgrade > wanted && major == member_count(a->info, "major") && digits >= 8 &&
            sscanf(name, "%8X", &timeline) == 1 && timeline > later)
            later = timeline;
        if (upgrade < newest || (wanted != 0 && upgrade != wanted))
            continue;
        if (upgrade > newest) {
            json_object_clear(a->files);
            a->top_timeline = 1;
        }
        newest = upgrade;
        if (name != NULL && is_segment_file(name))
            add_segment(a, name);
        else if (digits == 8 &&
                 (strcmp(name + digits, ".history") == 0 || strcmp(name + digits, FAILOVER_NOTE_ENDING) == 0))
            json_object_set_new(a->files, name, json_true());
        else
            continue;
        (void)sscanf(name, "%8X", &timeline);
        a->top_timeline = timeline > a->top_timeline ? timeline : a->top_timeline;
    }
    a->top_timeline = later > a->top_timeline ? later : a->top_timeline;
}

static bool archived_list_files(struct archive *a)
{
    struct pgbackrest *b = a->copy->repository;
    char path[PG_PATH_LEN];
    const char *argv[] = {"repo-ls", "--recurse", path_join(path, "archive", b->stanza), NULL};
    buf_auto text = {.max = LIST_MAX};

    json_replace(&a->files, json_object());
    json_replace(&a->checksums, json_object());
    if (!pgbackrest_run(b, argv, &text))
        return false;
    if (text.failed)
        return copy_fail(a->copy, "%s has too many files", path);
    if (buf_cstr(&text)[0] != '\0')
        read_list(a, (char *)text.bytes);
    return true;
}

bool archived_list_directory(struct archive *a, const char *directory)
{
    struct pgbackrest *b = a->copy->repository;
    buf_auto text = {.max = LIST_MAX};
    char path[PG_PATH_LEN], *rest;

    snprintf(path, sizeof(path), "archive/%s/%u-%u/%s", b->stanza, (unsigned)member_count(a->info, "major"),
             (unsigned)member_count(a->info, "id"), directory);
    if (!pgbackrest_run(b, (const char *[]){"repo-ls", path, NULL}, &text))
        return false;
    if (buf_cstr(&text)[0] == '\0')
        return true;
    for (char *name = strtok_r((char *)text.bytes, "\n", &rest); name != NULL; name = strtok_r(NULL, "\n", &rest)) {
        if (is_segment_file(name))
            json_object_setn_new(a->files, name, WAL_NAME_LEN - 1, json_true());
    }
    return true;
}

uint32_t copy_top_timeline(struct copy *c)
{
    struct archive a = {.copy = c, .top_timeline = 1};
    bool ok;

    /* `info` has a deadline and the listing has none, so `info` first shows whether the repository answers. */
    json_decref(pgbackrest_info(c->repository));
    ok = c->repository->code != -1 && archived_list_files(&a);
    json_decref(a.files);
    json_decref(a.checksums);
    return ok ? a.top_timeline : 0;
}

/* Rewrites the system identifier in pg_control, where it is the first field. The place of the checksum, which follows
 * all else, depends on the version. */
static bool set_system_id(const char *path, uint64_t system_id)
{
    uint8_t bytes[CONTROL_LEN];
    uint32_t crc;

    if (!file_read_at(path, 0, bytes, sizeof(bytes)))
        return false;
    for (size_t at = sizeof(system_id); at < sizeof(bytes); at += sizeof(crc)) {
        crc = crc32c(0, bytes, at);
        if (memcmp(bytes + at, &crc, sizeof(crc)) != 0)
            continue;
        memcpy(bytes, &system_id, sizeof(system_id));
        crc = crc32c(0, bytes, at);
        memcpy(bytes + at, &crc, sizeof(crc));
        return write_synced(path, bytes, sizeof(bytes));
    }
    return false;
}

/* Creates a dummy data directory. pgBackRest hands out WAL only to a data directory of that database, and this host may
 * have none. */
static bool make_scratch(struct archive *a)
{
    static const char *const directories[] = {"", "global", "pg_wal", "pg_wal/archive_status", "pg_wal/summaries"};
    char path[PG_PATH_LEN], version[32];
    struct copy *c = a->copy;
    buf_auto output = {0};
    bool ok;

    (void)mkdir(c->home, 0700);
    ok = copy_remove_scratch(c, path_join(a->scratch, c->home, "plan"));
    for (size_t i = 0; i < sizeof(directories) / sizeof(directories[0]); i++)
        (void)mkdir(path_join(path, a->scratch, directories[i]), 0700);
    snprintf(version, sizeof(version), "%u\n", (unsigned)member_count(a->info, "major"));
    ok = ok && copy_write(c, a->scratch, "PG_VERSION", version) && copy_write(c, a->scratch, "global/pg_control", "") &&
         copy_run(c, (const char *[]){"pg_resetwal", "-f", "--wal-segsize=1", "-D", a->scratch, NULL}, NULL, &output);
    return ok && (set_system_id(path_join(path, a->scratch, "global/pg_control"),
                                strtoull(member_text(a->info, "system_id"), NULL, 10)) ||
                  copy_fail(c, "cannot prepare %s", path));
}

/* A plan leaves the reserve to a live server even if the copy will overwrite it. */
static uint64_t live_reserve(const char *directory)
{
    struct statvfs disk;

    return statvfs(directory, &disk) == 0 ? volume_low_bytes((uint64_t)disk.f_blocks * disk.f_frsize) : 0;
}

/* Without a wal_dir, a segment goes into a file in memory. A search may read the whole archive, and `home` is on the
 * disk for whose writes Raft waits. */
static int fetch(struct archive *a, const char *name)
{
    struct fetch_ahead *p = &a->segments;
    int fd;

    if (a->scratch[0] == '\0' && !make_scratch(a))
        return -1;
    copy_say(a->copy, "reading the archive: %s", name);
    if (p->directory != NULL)
        fetched_wal_give_way(a->copy, live_reserve(p->directory));
    p->repository = a->copy->repository;
    p->get = archive_get_segment;
    p->place = a->scratch;
    p->file_bytes = a->segment_size;
    fd = fetch_ahead_open(p, name);
    if (fd < 0)
        copy_fail(a->copy, "cannot read %s from the archive: %s", name, p->repository->errmsg);
    return fd;
}

static int find_kept(const struct archive *a, const char *name)
{
    for (unsigned i = 0; i < KEPT_SEGMENTS; i++) {
        if (strcmp(a->kept[i].name, name) == 0)
            return a->kept[i].fd;
    }
    return -1;
}

void archived_expect(struct archive *a, const json_t *names)
{
    json_auto_t *missing = json_array();

    EACH_ITEM(names, item) {
        const char *name = json_string_value(item);

        if (json_object_get(a->files, name) != NULL && find_kept(a, name) < 0)
            json_array_append(missing, item);
    }
    fetch_ahead_expect(&a->segments, missing);
}

static void forget_segment(struct archive *a, unsigned i)
{
    if (a->kept[i].name[0] != '\0')
        close(a->kept[i].fd);
    a->kept[i].name[0] = '\0';
}

int archived_fetch(struct archive *a, const char *name)
{
    unsigned next = a->segment_size > KEPT_SEGMENT_MAX ? 0 : a->fetched_nr % KEPT_SEGMENTS;
    int fd;

    if (json_object_get(a->files, name) == NULL)
        return -1;
    fd = find_kept(a, name);
    if (fd >= 0)
        return fcntl(fd, F_DUPFD_CLOEXEC, 0);
    if (a->failed)
        return -1;
    forget_segment(a, next);
    fd = fetch(a, name);
    a->failed = fd < 0;
    if (a->failed)
        return -1;
    a->fetched_nr++;
    snprintf(a->kept[next].name, WAL_NAME_LEN, "%s", name);
    a->kept[next].fd = fd;
    return fcntl(fd, F_DUPFD_CLOEXEC, 0);
}

static bool has_checksum(int fd, const char *checksum)
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    uint8_t bytes[BUFSIZ], digest[SHA_DIGEST_LENGTH];
    bool ok = context != NULL && EVP_DigestInit_ex(context, EVP_sha1(), NULL) == 1;
    char digits[CHECKSUM_DIGITS + 1];
    ssize_t n = 0;

    for (off_t at = 0; ok && (n = pread(fd, bytes, sizeof(bytes), at)) > 0; at += n)
        ok = EVP_DigestUpdate(context, bytes, (size_t)n) == 1;
    ok = ok && n == 0 && EVP_DigestFinal_ex(context, digest, NULL) == 1;
    EVP_MD_CTX_free(context);
    if (!ok)
        return false;
    text_hex(digits, digest, sizeof(digest));
    return same_text(digits, checksum);
}

bool archived_fail_damaged(struct archive *a, const char *name)
{
    a->failed = true;
    return copy_fail(a->copy, "cannot read %s from the archive: it is damaged", name);
}

/* Also fails unless the segment has its checksum, which archive-get does not compare. No CRC covers its header. */
static int fetch_intact(struct archive *a, const char *name)
{
    int fd = archived_fetch(a, name);

    if (fd < 0 || has_checksum(fd, member_text(a->checksums, name)))
        return fd;
    close(fd);
    (void)archived_fail_damaged(a, name);
    return -1;
}

/* Pushes a missing history file from our pg_wal. PostgreSQL archives a history file once, so a later repository lacks
 * it. Of two simultaneous pushes one fails, so a file that PostgreSQL has yet to archive is left to it, and only the
 * later fetch decides. */
static void add_history(struct archive *a, uint32_t id)
{
    char name[HISTORY_NAME_LEN], path[PG_PATH_LEN];
    struct copy *c = a->copy;
    text_auto *text = history_file_read(c->own_wal, id);

    history_name(id, name);
    snprintf(path, sizeof(path), "archive_status/%s.ready", name);
    if (json_given(a->files, name) != NULL || text == NULL || history_text_kind(text) != HISTORY_GENUINE ||
        has_file(c->own_wal, path))
        return;
    path_join(path, c->own_wal, name);
    (void)pgbackrest_push(c->repository, path);
    json_object_set_new(a->files, name, json_true());
}

/* A cloned host that leads a copy of the cluster has all WAL that it knows of, and so claims nothing. */
static bool is_abandoned(const struct copy *c, uint32_t timeline)
{
    EACH_ITEM(c->abandoned, id) {
        if (json_integer_value(id) == timeline)
            return true;
    }
    return false;
}

/* The lost primary may archive its last WAL at any later time, so the note does not wait for that. One that cannot be
 * pushed is tried again by the next check. */
void archived_note_failovers(struct archive *a, const struct ancestry *own)
{
    char name[FAILOVER_NOTE_LEN], path[PG_PATH_LEN], text[REASON_LEN];
    struct copy *c = a->copy;

    snprintf(text, sizeof(text), FAILOVER_NOTE_TEXT, (unsigned long long)time(NULL));
    for (unsigned i = 0; i < own->n; i++) {
        if (!is_abandoned(c, own->lines[i].timeline) || !ancestry_lacks_note(own, i, a->files, name))
            continue;
        (void)mkdir(c->home, 0700);
        path_join(path, c->home, name);
        if (copy_write(c, c->home, name, text))
            (void)pgbackrest_push(c->repository, path);
        (void)unlink(path);
    }
}

static bool read_text(struct archive *a, struct fetch_ahead *texts, const char *name)
{
    buf_auto text = {0};
    FILE *file;
    int fd;

    copy_say(a->copy, "reading the archive: %s", name);
    fd = fetch_ahead_open(texts, name);
    if (fd < 0)
        return copy_fail(a->copy, "cannot read %s from the archive: %s", name, texts->repository->errmsg);
    file = fdopen(fd, "r");
    if (file == NULL) {
        close(fd);
        return copy_fail(a->copy, "out of memory");
    }
    rewind(file);
    if (stream_read(file, FILE_LEN_MAX, &text))
        json_object_set_new(a->files, name, json_string_nocheck(buf_cstr(&text)));
    fclose(file);
    return true;
}

static bool read_texts(struct archive *a, const json_t *names)
{
    char directory[PG_PATH_LEN];
    struct fetch_ahead texts = {.repository = a->copy->repository, .get = archive_get_text, .place = directory};
    bool ok = true;

    snprintf(directory, sizeof(directory), "archive/%s/%u-%u", texts.repository->stanza,
             (unsigned)member_count(a->info, "major"), (unsigned)member_count(a->info, "id"));
    fetch_ahead_expect(&texts, names);
    for (size_t i = 0; ok && i < json_array_size(names); i++)
        ok = read_text(a, &texts, json_string_value(json_array_get(names, i)));
    fetch_ahead_close(&texts);
    return ok;
}

bool archived_read_text(struct archive *a, const char *name)
{
    json_auto_t *names = json_pack("[s]", name);

    return read_texts(a, names);
}

/* Nothing can be restored along a timeline that is older than all backups. */
static bool read_histories(struct archive *a, uint32_t own_timeline)
{
    json_auto_t *names = json_array();
    uint32_t oldest = UINT32_MAX;

    EACH_ITEM(json_object_get(a->info, "backups"), backup) {
        if (backup_row_of(backup).timeline < oldest)
            oldest = (uint32_t)backup_row_of(backup).timeline;
    }
    for (uint32_t id = oldest; a->copy->own_wal != NULL && id <= own_timeline; id++)
        add_history(a, id);
    EACH_KEY(a->files, name) {
        if (strstr(name, ".history") != NULL && strtoul(name, NULL, 16) >= oldest)
            json_array_append_new(names, json_string(name));
    }
    return read_texts(a, names);
}

void archived_keep_histories(struct archive *a, const struct ancestry *path)
{
    char name[HISTORY_NAME_LEN], file[PG_PATH_LEN];

    for (unsigned i = 0; a->segments.directory != NULL && i < path->n; i++) {
        const char *text = ancestry_text(a->files, ancestry_child(path, i));

        history_name(ancestry_child(path, i), name);
        if (text != NULL)
            (void)write_atomically(&(struct job){0}, path_join(file, a->segments.directory, name), text, 0600, true);
    }
}

/* Reads the sizes of WAL segments and pages from the header of a segment. */
static bool read_sizes(struct archive *a, const char *segment)
{
    uint32_t sizes[2] = {0};
    fd_auto fd = fetch_intact(a, segment);

    if (fd >= 0 && pread(fd, sizes, sizeof(sizes), SIZES_AT) == sizeof(sizes)) {
        a->segment_size = sizes[0];
        a->block_size = sizes[1];
    }
    if (a->failed) /* a version that does not know this PostgreSQL replaces the message */
        (void)pgbackrest_version(a->copy->repository, (unsigned)member_count(a->info, "major"));
    return a->segment_size != 0 || (!a->failed && copy_fail(a->copy, "the archive has no readable WAL"));
}

json_t *copy_info(struct copy *c)
{
    const char *errmsg = c->repository->errmsg;
    json_auto_t *info = pgbackrest_info(c->repository);

    if (json_array_size(json_object_get(info, "backups")) > 0)
        return json_incref(info);
    if (info != NULL)
        copy_fail(c, "the repository has no backup in the stanza %s%s", c->repository->stanza,
                  json_given(info, "former") != NULL ? FORMER_BACKUPS : "");
    else if (c->repository->wrong_passphrase)
        copy_fail(c, PGBACKREST_WRONG_PASSPHRASE);
    else
        copy_fail(c, "cannot read the stanza %s of the repository: %s", c->repository->stanza, errmsg);
    return NULL;
}

bool archived_list(struct archive *a, struct copy *c, json_t *info, uint32_t timeline)
{
    *a = (struct archive){.copy = c, .info = info};
    return info != NULL && archived_list_files(a) && read_histories(a, timeline);
}

/* To read a segment costs a megabyte of synced writes, which an idle primary must not pay at every check. */
static bool recall_sizes(struct archive *a, const json_t *sizes)
{
    const char *newest = member_text(a->info, "wal_max");

    if (!member_is(sizes, "read_from", newest) || json_given(a->files, newest) == NULL)
        return false;
    a->segment_size = (uint32_t)member_count(sizes, "segment");
    a->block_size = (uint32_t)member_count(sizes, "block");
    return a->segment_size != 0;
}

json_t *archived_sizes(const struct archive *a)
{
    return json_pack("{s:s, s:I, s:I}", "read_from", member_text(a->info, "wal_max"), "segment",
                     (json_int_t)a->segment_size, "block", (json_int_t)a->block_size);
}

static bool list_with_backups(struct archive *a, struct copy *c, uint32_t timeline)
{
    return archived_list(a, c, copy_info(c), timeline) &&
           backup_files_list(c, json_object_get(a->info, "backups"), &a->backup_files);
}

bool archived_open(struct archive *a, struct copy *c, uint32_t timeline, const json_t *sizes)
{
    return list_with_backups(a, c, timeline) &&
           (recall_sizes(a, sizes) || read_sizes(a, member_text(a->info, "wal_max")));
}

/* An earlier plan may have read another repository, or a damaged file that has been replaced since. */
static void remove_foreign_files(struct archive *a, const char *directory)
{
    dir_auto *list = opendir(directory);

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        fd_auto fd = openat(dirfd(list), name, O_RDONLY | O_CLOEXEC);

        copy_say(a->copy, "checking fetched WAL: %s", name);
        if (!has_checksum(fd, member_text(a->checksums, name)))
            (void)unlinkat(dirfd(list), name, 0);
    }
}

/* The segments leave room for the newest backup. */
static void keep_segments(struct archive *a)
{
    const json_t *backups = json_object_get(a->info, "backups");
    const struct copy *c = a->copy;

    if (!fetched_wal_create(c))
        return;
    remove_foreign_files(a, c->wal_dir);
    a->segments.directory = c->wal_dir;
    a->segments.spare_bytes = backup_row_of(json_array_get(backups, json_array_size(backups) - 1)).size +
                              live_reserve(c->wal_dir) + FETCHED_WAL_MARGIN;
}

bool archived_open_for_restore(struct archive *a, struct copy *c, uint32_t timeline)
{
    if (!list_with_backups(a, c, timeline))
        return false;
    keep_segments(a);
    if (read_sizes(a, member_text(a->info, "wal_max")))
        return true;
    if (!a->failed)
        return false;
    a->failed = false;
    return read_sizes(a, member_text(a->info, "wal_min"));
}

struct histories archived_histories(const struct archive *a)
{
    return (struct histories){.files = a->files, .backups = json_object_get(a->info, "backups")};
}

void archived_close(struct archive *a)
{
    struct job io = {0};

    fetch_ahead_close(&a->segments);
    for (unsigned i = 0; i < KEPT_SEGMENTS; i++)
        forget_segment(a, i);
    if (a->scratch[0] != '\0')
        (void)directory_clear(&io, a->scratch, false);
    backup_files_close(&a->backup_files);
    json_decref(a->info);
    json_decref(a->files);
    json_decref(a->checksums);
}
