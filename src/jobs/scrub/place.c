#include "place.h"

#include "jobs/common/job.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

/* clang-format off */
/* The file has a line with the checksum of this JSON, and then the JSON. */
#define STORED_PLACE(X) \
    X(TEXT, identity) X(U64, began_us) X(U64, saved_us) X(U64, reported_us) X(FLAG, restarted) X(JSON, directories) \
    X(JSON, bad) X(FLAG, overflow) X(JSON, zeroes) /* lists of [path, block, blocks] */ \
    X(U64, request)
JSON_STRUCT(stored_place, STORED_PLACE)
/* clang-format on */

static const uint64_t idle_max_us = PLACE_IDLE_DAYS * UINT64_C(86400000000);

/* ---- which data ---- */

/* Appends what tells this file from an earlier one of its name. */
static void append_birth(char *text, size_t size, const char *path, bool with_last_write)
{
    struct statx st = {0};

    (void)statx(AT_FDCWD, path, 0, STATX_INO | STATX_BTIME | STATX_MTIME, &st);
    text_append(text, size, " %llu", st.stx_ino);
    if ((st.stx_mask & STATX_BTIME) != 0)
        text_append(text, size, "/%lld.%u", st.stx_btime.tv_sec, st.stx_btime.tv_nsec);
    if (with_last_write)
        text_append(text, size, "/%lld.%u", st.stx_mtime.tv_sec, st.stx_mtime.tv_nsec);
}

/* No event is listed here, so the owner's own tools count too. A copy of the directory has other inodes. What changes
 * it in place writes PG_VERSION or a new pg_control, and its recovery leaves a backup_label.old. */
void place_identify(const struct pg_control *control, uint64_t scrubbed_us, char ret[PLACE_IDENTITY_LEN])
{
    snprintf(ret, PLACE_IDENTITY_LEN, "%" PRIu64 " %d %" PRIu64, control->system_id, control->checksums, scrubbed_us);
    append_birth(ret, PLACE_IDENTITY_LEN, "global/pg_control", false);
    append_birth(ret, PLACE_IDENTITY_LEN, "PG_VERSION", true);
    append_birth(ret, PLACE_IDENTITY_LEN, "backup_label.old", true);
}

/* ---- the file ---- */

static json_t *suspects_json(const struct suspects *list)
{
    json_auto_t *rows = json_array();

    EACH_SUSPECT(list, s)
        json_array_append_new(rows, json_pack("[s, I, I]", s->file.text, (json_int_t)s->block, (json_int_t)s->blocks));
    return json_array_size(rows) == list->nr ? json_incref(rows) : NULL;
}

static bool suspects_read(struct backup_job *job, json_t *rows, struct suspects *ret)
{
    EACH_ITEM(rows, row) {
        struct relation_path file;
        json_int_t block, blocks;
        const char *path;

        if (json_unpack(row, "[s, I, I]", &path, &block, &blocks) != 0 || !relation_path_parse(path, job->major, &file))
            return false;
        if (!suspects_add(job, ret, (struct suspect){file, (uint32_t)block, .blocks = (uint32_t)blocks}))
            return false;
    }
    return json_is_array(rows);
}

bool place_save(struct backup_job *job, const struct place *p, uint64_t now_us)
{
    json_auto_t *bad = suspects_json(&p->bad), *zeroes = suspects_json(&p->zeroes);
    json_auto_t *stored =
        stored_place_json((struct stored_place){p->identity, p->began_us, now_us, p->reported_us, p->restarted,
                                                p->directories, bad, p->overflow, zeroes, p->request});
    text_auto *body = json_dumps(stored, JSON_COMPACT);
    json_auto_t *text = body != NULL ? json_sprintf("%" PRIu32 "\n%s", crc32c(0, body, strlen(body)), body) : NULL;
    struct job io = {0};

    if (text != NULL && write_atomically(&io, "./" KEPT_SCRUB_FILE, json_string_value(text), 0600, true) == 0)
        return true;
    job_fail(job, "%s", text != NULL ? io.errmsg : err_text(ERR_NOMEM));
    return false;
}

/* NULL if it is torn. It lies on the disk that is in doubt. */
static json_t *parse(const char *text)
{
    char *body;
    unsigned long checksum = strtoul(text, &body, 10);

    if (*body != '\n' || checksum != crc32c(0, body + 1, strlen(body + 1)))
        return NULL;
    return json_loads(body, 0, NULL);
}

/* The scrub may have read the reported page before it was damaged, so it begins again. It does so only once, because
 * queries can report one page every second, and it would never reach that page. It cannot be clean then. */
static bool is_overtaken(const struct stored_place *stored, uint64_t reported_us)
{
    return stored->reported_us != reported_us && !stored->restarted;
}

/* The owner asks for a scrub because of something that has just happened, so no page that was read before counts. */
static const char *why_void(const struct stored_place *stored, const char *identity, uint64_t request, uint64_t now_us)
{
    if (!json_is_object(stored->directories))
        return "its place cannot be read";
    if (strcmp(stored->identity, identity) != 0)
        return "the data has been replaced, or scrubbed, since its place was stored";
    if (request != 0 && request != stored->request)
        return "it was requested after its place was stored";
    if (now_us < stored->began_us || now_us > stored->saved_us + idle_max_us)
        return "it was interrupted days ago, or the clock was set back";
    return NULL;
}

struct place place_load(struct backup_job *job, const char *identity, uint64_t request, uint64_t reported_us,
                        uint64_t now_us, const char **ret_why)
{
    text_auto *text = file_read(KEPT_SCRUB_FILE, NULL);
    json_auto_t *document = text != NULL ? parse(text) : NULL;
    struct stored_place stored = stored_place_of(document);
    struct place p = {.request = request, .began_us = now_us, .reported_us = reported_us};

    snprintf(p.identity, sizeof(p.identity), "%s", identity);
    *ret_why = why_void(&stored, identity, request, now_us);
    if (*ret_why == NULL && is_overtaken(&stored, reported_us)) {
        *ret_why = "damage has been reported meanwhile";
        p.restarted = true;
    }
    if (*ret_why == NULL && !(suspects_read(job, stored.bad, &p.bad) && suspects_read(job, stored.zeroes, &p.zeroes)))
        *ret_why = "its list of pages cannot be read";
    if (*ret_why != NULL) {
        *ret_why = text != NULL ? *ret_why : NULL;
        p.bad.nr = p.zeroes.nr = 0;
        p.directories = json_object();
        return p;
    }
    p.began_us = stored.began_us;
    p.reported_us = stored.reported_us;
    p.restarted = stored.restarted;
    p.overflow = stored.overflow;
    p.directories = json_incref(stored.directories);
    assert(strcmp(stored.identity, p.identity) == 0);
    assert(request == 0 || request == stored.request);
    assert(p.bad.nr == json_array_size(stored.bad) && p.zeroes.nr == json_array_size(stored.zeroes));
    return p;
}

void place_forget(void)
{
    (void)unlink(KEPT_SCRUB_FILE);
}

/* ---- which files ---- */

void place_directory_of(const struct relation_path *file, char ret[PLACE_DIRECTORY_LEN])
{
    char path[RELATION_PATH_LEN];

    snprintf(path, sizeof(path), "%.*s", (int)(strrchr(file->text, '/') - file->text), file->text);
    snprintf(ret, PLACE_DIRECTORY_LEN, "%s", path);
    append_birth(ret, PLACE_DIRECTORY_LEN, path, false);
}

bool place_has_entered(const struct place *p, const char *directory)
{
    return json_object_get(p->directories, directory) != NULL;
}

uint64_t place_passed(const struct place *p, const char *directory, const struct relation_path *file, uint64_t size)
{
    const json_t *last = json_object_get(p->directories, directory);
    int order = strcmp(file->text, member_text(last, "file"));

    if (order == 0)
        return MIN(member_count(last, "bytes"), size);
    return order < 0 ? size : 0;
}

void place_move(struct place *p, const char *directory, const struct relation_path *file, uint64_t bytes)
{
    assert(strcmp(file->text, member_text(json_object_get(p->directories, directory), "file")) >= 0);
    json_object_set_new(p->directories, directory,
                        json_pack("{s:s, s:I}", "file", file->text, "bytes", (json_int_t)bytes));
}
