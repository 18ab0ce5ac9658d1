#include "backup_files.h"

#include "copy_private.h"
#include "jobs/common/pgbackrest.h"
#include "os/fs.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#define VERDICTS_FILE "backup-files.json"
#define MANIFEST "backup.manifest"

enum { LIST_MAX = 1 << 30 };

/* ---- the listing ---- */

/* A file's name can have any bytes, but JSON cannot. The listing and the manifests get the same treatment. */
static char *as_ascii(struct buf *text)
{
    for (size_t i = 0; i < text->len; i++) {
        if (text->bytes[i] > '~')
            text->bytes[i] = '?';
    }
    return buf_cstr(text)[0] != '\0' ? (char *)text->bytes : NULL;
}

static void add_to_digest(json_t *digests, const char *path, const json_t *file)
{
    uint64_t facts[] = {member_count(file, "size"), member_count(file, "time")};
    uint32_t crc = crc32c(crc32c(0, path, strlen(path)), facts, sizeof(facts));
    size_t label_len = strcspn(path, "/");
    json_int_t before = json_integer_value(json_object_getn(digests, path, label_len));

    json_object_setn_new(digests, path, label_len, json_integer(before + crc));
}

/* Takes over the stored verdicts on the backups whose files are unchanged. */
static void recall_verdicts(struct backup_files *f)
{
    char path[PG_PATH_LEN];
    json_auto_t *stored = json_load_file(path_join(path, f->copy->home, VERDICTS_FILE), 0, NULL);

    EACH_PAIR(stored, label, verdict) {
        if (json_equal(json_object_get(verdict, "digest"), json_object_get(f->digests, label)))
            json_object_set(f->verdicts, label, verdict);
    }
}

bool backup_files_list(struct copy *c, const json_t *backups, struct backup_files *ret)
{
    char path[PG_PATH_LEN];
    const char *argv[] = {"repo-ls", "--recurse", "--output=json", "--filter=^[0-9]{8}-", path, NULL};
    buf_auto text = {.max = LIST_MAX};

    *ret = (struct backup_files){
        .copy = c, .backups = backups, .digests = json_object(), .verdicts = json_object(), .unread = json_object()};
    path_join(path, "backup", c->repository->stanza);
    if (!pgbackrest_run(c->repository, argv, &text))
        return false;
    ret->listing = json_loads(as_ascii(&text), 0, NULL);
    if (ret->listing == NULL)
        return copy_fail(c, "the list of the files in %s is too long, or not readable", path);
    EACH_PAIR(ret->listing, name, file) {
        add_to_digest(ret->digests, name, file);
    }
    if (c->home != NULL)
        recall_verdicts(ret);
    return true;
}

void backup_files_close(struct backup_files *f)
{
    json_decref(f->listing);
    json_decref(f->digests);
    json_decref(f->verdicts);
    json_decref(f->unread);
}

/* ---- one backup's own files ---- */

/* The repository adds an ending for the compression, or for a file that is stored in blocks. NULL if it is missing. */
static const json_t *find_stored(const struct backup_files *f, const char *label, const char *name)
{
    static const char *const endings[] = {"", ".zst", ".pgbi", ".gz", ".lz4", ".bz2"};
    char path[2 * PG_PATH_LEN];

    EACH_OF(endings, LENGTH_OF(endings), ending) {
        snprintf(path, sizeof(path), "%s/%s%s", label, name, *ending);
        if (json_object_get(f->listing, path) != NULL)
            return json_object_get(f->listing, path);
    }
    return NULL;
}

static json_t *fault_of_file(const char *label, const char *name, const char *state)
{
    return json_sprintf("the file %.100s of the backup %s %s", name, label, state);
}

/* `entry` describes a file of the database. Its bytes lie in the backup "reference", or else in this one: at the offset
 * "bno" of the bundle "bni", or in a file of their own. Returns a new text, or NULL if they are there. */
static json_t *judge_entry(const struct backup_files *f, const char *label, const char *name, const json_t *entry)
{
    uint64_t bytes = member_count(entry, json_given(entry, "repo-size") != NULL ? "repo-size" : "size");
    char bundle[NAME_LEN];
    const json_t *stored;

    if (json_given(entry, "reference") != NULL || member_count(entry, "size") == 0)
        return NULL;
    if (json_given(entry, "bni") != NULL) {
        snprintf(bundle, sizeof(bundle), "bundle/%" PRIu64, member_count(entry, "bni"));
        name = bundle;
    }
    stored = find_stored(f, label, name);
    if (stored == NULL)
        return fault_of_file(label, name, "is missing from the repository");
    if (member_count(stored, "size") < member_count(entry, "bno") + bytes)
        return fault_of_file(label, name, "is too short");
    return NULL;
}

/* The section has a line NAME={...} for each file. A later format of the repository may store the files elsewhere, and
 * is left to the proof. Returns a new text, or NULL if all files are there. */
static json_t *judge_manifest(const struct backup_files *f, const char *label, char *text)
{
    static const char heading[] = "\n[target:file]\n";
    char *section = text != NULL ? strstr(text, heading) : NULL;
    json_t *fault = NULL;
    char *line, *rest;

    if (section == NULL || strstr(section, "\nbackrest-checksum=") == NULL) /* the last line */
        return fault_of_file(label, MANIFEST, "is damaged");
    if (strstr(text, "\nbackrest-format=5\n") == NULL)
        return NULL;
    line = strtok_r(section + strlen(heading), "\n", &rest);
    while (fault == NULL && line != NULL && line[0] != '[') {
        char *equals = strstr(line, "={\"");
        json_auto_t *entry = equals != NULL ? json_loads(equals + 1, 0, NULL) : NULL;

        if (entry != NULL) {
            *equals = '\0';
            fault = judge_entry(f, label, line, entry);
        }
        line = strtok_r(NULL, "\n", &rest);
    }
    return fault;
}

/* Takes `fault`. Each verdict is stored at once, because a check can be canceled before it has read all manifests. */
static void note_verdict(struct backup_files *f, const char *label, json_t *fault)
{
    json_t *digest = json_object_get(f->digests, label);
    char path[PG_PATH_LEN];

    json_add(f->verdicts, label, json_pack("{s:O*, s:o*}", "digest", digest, "fault", fault));
    if (f->copy->home == NULL)
        return;
    (void)mkdir(f->copy->home, 0700);
    (void)json_dump_file(f->verdicts, path_join(path, f->copy->home, VERDICTS_FILE), 0);
}

/* An error in reading may pass, so it gives no verdict that is stored. */
static void judge_backup(struct backup_files *f, const char *label)
{
    struct pgbackrest reader = *f->copy->repository; /* the caller's error message stays */
    buf_auto manifest = {0};

    copy_say(f->copy, "reading the manifest of the backup %s", label);
    if (find_stored(f, label, MANIFEST) == NULL)
        note_verdict(f, label, fault_of_file(label, MANIFEST, "is missing from the repository"));
    else if (pgbackrest_manifest(&reader, label, &manifest) && !manifest.failed)
        note_verdict(f, label, judge_manifest(f, label, as_ascii(&manifest)));
    else
        json_add(f->unread, label, fault_of_file(label, MANIFEST, "cannot be read"));
}

static const char *own_fault(struct backup_files *f, const char *label)
{
    if (json_given(f->verdicts, label) == NULL && json_given(f->unread, label) == NULL)
        judge_backup(f, label);
    if (json_given(f->unread, label) != NULL)
        return member_text(f->unread, label);
    return json_string_value(json_object_get(json_object_get(f->verdicts, label), "fault"));
}

/* ---- chains ---- */

/* An incremental backup builds on the one before it, and a differential one on the last full one. */
const char *backup_files_fault(struct backup_files *f, const json_t *backup)
{
    size_t i = json_array_size(f->backups);
    bool only_full = false;

    while (i > 0 && json_array_get(f->backups, i - 1) != backup)
        i--;
    assert(i > 0);
    for (; i > 0; i--) {
        struct backup_row row = backup_row_of(json_array_get(f->backups, i - 1));
        bool full = same_text(row.type, "full");
        const char *fault = full || !only_full ? own_fault(f, row.label) : NULL;

        if (fault != NULL || full)
            return fault;
        only_full = only_full || same_text(row.type, "diff");
    }
    return NULL;
}

bool chain_is_broken(const struct pgbackrest *b)
{
    struct pgbackrest reader = *b; /* the caller's error message stays */
    struct copy c = {.repository = &reader};
    json_auto_t *info = pgbackrest_info(&reader);
    const json_t *backups = json_object_get(info, "backups");
    const json_t *newest = json_array_get(backups, json_array_size(backups) - 1);
    struct backup_files files = {0};
    bool listed = newest != NULL && backup_files_list(&c, backups, &files);
    bool broken = listed && backup_files_fault(&files, newest) != NULL;

    backup_files_close(&files);
    return broken;
}
