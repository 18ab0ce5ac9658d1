#include "storage_file.h"
#include "storage_format.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Reads only, takes no lock and repairs nothing: for people, and for a copy while the agent runs. */

static void look_say(struct storage_look *look, const char *path, const char *words)
{
    size_t at = strlen(look->damage);

    look->damages_nr++;
    snprintf(look->damage + at, sizeof look->damage - at, "%s%s: %s", at > 0 ? "; " : "", path, words);
}

static void look_err(struct storage_look *look, const char *path, int rv, const char *errmsg)
{
    look_say(look, path,
             rv == ERR_CORRUPT ? checksum_text
             : errmsg[0] != 0  ? errmsg
                               : err_text(rv));
}

static void look_identity(const struct port_fs *fs, struct storage_look *look)
{
    char errmsg[ERRMSG_LEN] = "";
    uint8_t *bytes;
    size_t len;
    int rv = fs_read_file(fs, "identity", &bytes, &len, errmsg);

    look->has_identity = bytes != NULL;
    if (bytes != NULL)
        rv = identity_decode(bytes, len, &look->identity);
    free(bytes);
    if (rv != 0)
        look_err(look, "identity", rv, errmsg);
}

static void look_snapshot(const struct port_fs *fs, struct storage_look *look)
{
    char errmsg[ERRMSG_LEN] = "";
    uint8_t *bytes;
    size_t len;
    int rv = fs_read_file(fs, "snapshot", &bytes, &len, errmsg);

    if (bytes != NULL)
        rv = snapshot_decode(bytes, len, &look->loaded.snapshot);
    look->loaded.has_snapshot = bytes != NULL && rv == 0;
    free(bytes);
    if (rv != 0)
        look_err(look, "snapshot", rv, errmsg);
}

static void look_log(const struct port_fs *fs, struct storage_look *look)
{
    struct storage_loaded *l = &look->loaded;
    char words[ERRMSG_LEN] = "";
    struct log_content c = {0};
    enum log_fit fit;
    size_t len;
    int rv = fs_read_file(fs, "log", &look->image, &len, words);

    l->start_index = l->snapshot.index + 1;
    l->empty = look->image == NULL && !l->has_snapshot;
    if (look->image == NULL) {
        if (rv != 0)
            look_err(look, "log", rv, words);
        else if (look->has_identity || l->has_snapshot)
            look_say(look, "log", log_missing_text);
        return;
    }
    rv = log_content_read(look->image, len, &c, words);
    look->log_corrupt = rv == ERR_CORRUPT;
    if (rv != 0)
        look_say(look, "log", words[0] != 0 ? words : err_text(rv));
    l->term = c.term;
    l->voted_for = c.voted_for;
    l->turn = c.turn;
    l->torn_bytes = c.torn;
    fit = log_fit(&c, &l->snapshot);
    if (fit == LOG_GAP && rv == 0)
        look_say(look, "log", log_gap_text);
    if (log_foreign(&c, look->identity.incarnation))
        look_say(look, "log", log_foreign_text);
    if (fit == LOG_VOID) {
        log_content_close(&c);
        return;
    }
    l->start_index = c.start_index;
    l->entries = c.entries;
    l->entries_nr = c.entries_nr;
    free(c.spans);
}

void storage_look(const struct port_fs *fs, struct storage_look *ret)
{
    *ret = (struct storage_look){0};
    look_identity(fs, ret);
    look_snapshot(fs, ret);
    look_log(fs, ret);
    if (!ret->has_identity && (ret->loaded.has_snapshot || ret->loaded.entries_nr > 0))
        look_say(ret, "identity", "it is missing");
}

bool storage_only_log_corrupt(const struct storage_look *look, const char *scope, const char *name, const char *address)
{
    const struct identity *id = &look->identity;
    bool own = strcmp(id->scope, scope) == 0 && strcmp(id->name, name) == 0 && strcmp(id->self_addr, address) == 0;

    return look->log_corrupt && look->damages_nr == 1 && id->superseded == 0 && id->joined && own;
}

void storage_look_close(struct storage_look *look)
{
    storage_snapshot_close(&look->loaded.snapshot);
    free(look->loaded.entries);
    free(look->image);
    *look = (struct storage_look){0};
}
