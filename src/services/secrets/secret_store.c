#include "secret_store.h"

#include "os/fs.h"
#include "pgquorum/agent/findings/notify.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_rotation.h"
#include "pgquorum/raft/status.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { SEND_EVERY_MS = 300 };
enum { WRITE_AGAIN_MS = 5000 };
enum { FIRST_USE_MS = 600000 }; /* a secret arrives, and is tested, before the configuration names it */

int secret_file_write(struct job *job, const char *state_dir, const char *name, const char *text)
{
    char path[PG_PATH_LEN];

    snprintf(path, sizeof(path), "%s/" SECRETS_DIR, state_dir);
    if ((mkdir(path, 0700) != 0 && errno != EEXIST) || !directory_synced(state_dir))
        return file_failed(job, "create", path);
    snprintf(path, sizeof(path), "%s/" SECRETS_DIR "/%s", state_dir, name);
    return write_atomically(job, path, text, 0600 | FILE_SECRET, true);
}

void secret_store_open(struct secret_store *store, const char *state_dir)
{
    char path[PG_PATH_LEN];
    dir_auto *directory = NULL;

    store->state_dir = strdup(state_dir);
    store->saved = json_object();
    store->unsaved = json_object();
    store->awaited = json_object();
    snprintf(path, sizeof(path), "%s/" SECRETS_DIR, state_dir);
    directory = opendir(path);
    if (directory == NULL)
        return;
    /* A damaged file is skipped. If its secret is in use, another member sends it again. */
    for (const struct dirent *entry = readdir(directory); entry != NULL; entry = readdir(directory))
        json_object_set_new(store->saved, entry->d_name, secret_load(state_dir, entry->d_name));
}

void secret_store_close(struct secret_store *store)
{
    json_decref(store->saved);
    json_decref(store->unsaved);
    json_decref(store->awaited);
    json_decref(store->held);
    free(store->state_dir);
}

bool secret_store_add(struct secret_store *store, const char *content, char ret_id[SECRET_ID_LEN])
{
    const struct config *config = agent_config(store->agent);
    json_auto_t *secret = secret_unwrap(content, ret_id);
    bool allowed = json_is_object(secret) && (!config->witness || secret_is_for_witness(secret, config->name));

    if (allowed && json_object_get(store->saved, ret_id) == NULL)
        json_object_set(store->unsaved, ret_id, secret);
    return allowed;
}

static bool names(const char *json, const char *id)
{
    return json != NULL && strstr(json, id) != NULL;
}

static bool in_use(const struct state *s, const char *id)
{
    return names(s->config.json, id) ||
           ANY_OF(s->procedures.list, s->procedures.nr, p,
                  p->state <= PROCEDURE_PARKED && (names(p->arguments, id) || names(p->data, id)));
}

/* ---- saving ---- */

static void save(struct work *work)
{
    struct secret_store *store = (struct secret_store *)work;

    store->job.err = secret_file_write(&store->job, store->state_dir, store->writing_id, store->writing);
}

static void saved(struct work *work)
{
    struct secret_store *store = (struct secret_store *)work;

    text_replace(&store->writing, NULL);
    if (store->job.err != 0) {
        log_error(store->log, "cannot store a secret, trying again: %s", store->job.errmsg);
    } else {
        json_object_set(store->saved, store->writing_id, json_object_get(store->unsaved, store->writing_id));
        json_object_del(store->unsaved, store->writing_id);
        store->due_ms = store->retry_ms = 0;
    }
    store->writing_id[0] = 0;
}

static void save_next(struct secret_store *store, uint64_t now_ms)
{
    void *first = json_object_iter(store->unsaved);

    if (first == NULL || store->writing_id[0] != 0 || now_ms < store->retry_ms)
        return;
    store->retry_ms = now_ms + WRITE_AGAIN_MS;
    store->writing = json_dumps(json_object_iter_value(first), JSON_COMPACT);
    if (store->writing == NULL)
        return;
    snprintf(store->writing_id, sizeof(store->writing_id), "%s", json_object_iter_key(first));
    /* A member that lags may send a deleted secret again. That one is not new. */
    if (json_object_get(store->awaited, store->writing_id) == NULL)
        json_add(store->awaited, store->writing_id, json_integer((json_int_t)now_ms + FIRST_USE_MS));
    store->work = (struct work){.run = save, .done = saved};
    store->port->submit(store->port->ctx, &store->work);
}

/* ---- deleting ---- */

static void delete_file(struct work *work)
{
    struct secret_store *store = (struct secret_store *)work;
    char path[PG_PATH_LEN];

    snprintf(path, sizeof(path), "%s/" SECRETS_DIR "/%s", store->state_dir, store->writing_id);
    store->job.err = unlink(path) == 0 || errno == ENOENT ? 0 : file_failed(&store->job, "delete", path);
}

static void deleted(struct work *work)
{
    struct secret_store *store = (struct secret_store *)work;

    if (store->job.err != 0)
        log_error(store->log, "a replaced secret stays until the agent restarts: %s", store->job.errmsg);
    json_object_del(store->saved, store->writing_id);
    store->writing_id[0] = 0;
    store->due_ms = 0;
}

/* Deletes one secret of a notification channel that is no longer used. This needs a majority and an applied log
 * (`current`), since a member that lags would take the present secret for an unused one (S119). */
static void delete_unused(struct secret_store *store, bool current, uint64_t now_ms)
{
    bool known = current && agent_state(store->agent)->config.json != NULL && store->held != NULL;

    EACH_PAIR(store->saved, id, secret) {
        if (!channel_secret_obsolete(id, secret, store->held))
            continue;
        if (store->due_ms > now_ms + WRITE_AGAIN_MS)
            store->due_ms = now_ms + WRITE_AGAIN_MS;
        if (known && store->writing_id[0] == 0 && now_ms >= member_count(store->awaited, id)) {
            assert(!in_use(agent_state(store->agent), id));
            snprintf(store->writing_id, sizeof(store->writing_id), "%s", id);
            store->work = (struct work){.run = delete_file, .done = deleted};
            store->port->submit(store->port->ctx, &store->work);
            return;
        }
    }
}

/* ---- sending ---- */

bool secret_replaced_by_hand(const struct config *config, const char *part, const char *id)
{
    const json_t *own = json_object_get(config->managed, part);
    bool edited = false;

    EACH_PAIR(json_object_get(own, "values"), key, value) {
        edited = edited || (strstr(key, ".password") != NULL &&
                            !same_text(json_string_value(value), document_text(config->document, key)));
    }
    return edited && member_is(own, "id", id) && member_count(own, "stage") == STAGE_USE;
}

bool confide(struct agent *agent, const struct state_member *to, enum confided type, const json_t *value)
{
    text_auto *text = json_dumps(value, JSON_COMPACT);
    buf_auto out = {.max = FILE_LEN_MAX};

    buf_printf(&out, "%c%s", type, text != NULL ? text : "");
    return !out.failed && dcs_confide(agent_dcs(agent), to->node_id, out.bytes, out.len) == 0;
}

static bool may_have(const struct state_member *member, const json_t *secret)
{
    return member->role == MEMBER_VOTER || member->role == MEMBER_NONVOTER ||
           secret_is_for_witness(secret, member->name);
}

/* Returns whether a member that should get this secret still lacks it. The secret is sent only if `now` is set. */
static bool send_to_all(struct secret_store *store, const char *id, bool now)
{
    const struct state_procedure *rotation = rotation_running(agent_state(store->agent));
    const json_t *secret = json_object_get(store->saved, id);
    bool lacking = false;

    if (secret_replaced_by_hand(agent_config(store->agent), member_text(secret, "name"), id))
        return false; /* a member that has joined since would switch to it */
    EACH_AGENT_MEMBER(store->agent, m) {
        if (m->self || m->absent || member_status_has_secret(m->status, id) || !may_have(m->record, secret))
            continue;
        lacking = true;
        /* During a rotation, only the members that were admitted before it began get secrets (S40). */
        if (now && (rotation == NULL || state_admission(m->record->node_id) < rotation->id))
            (void)confide(store->agent, m->record, CONFIDED_SECRET, secret);
    }
    return lacking;
}

void secret_store_run(struct secret_store *store, uint64_t now_ms)
{
    /* Without a majority, this node may not know of a removal. */
    bool current = agent_quorum(store->agent) && dcs_caught_up(agent_dcs(store->agent));
    bool send = current && now_ms >= store->sent_ms + SEND_EVERY_MS;
    json_auto_t *standing = NULL;

    save_next(store, now_ms);
    if (now_ms < store->due_ms || json_object_size(store->saved) == 0)
        return;
    store->due_ms = UINT64_MAX;
    json_replace(&store->held, json_object());
    standing = rotation_standing(&agent_state(store->agent)->procedures);
    EACH_PAIR(store->saved, id, secret) {
        if (!in_use(agent_state(store->agent), id) &&
            !member_is(json_object_get(standing, member_text(secret, "name")), "id", id))
            continue;
        json_object_set_new(store->held, id, json_true());
        json_add(store->awaited, id, json_integer(0));
        if (send_to_all(store, id, send)) {
            store->due_ms = now_ms + SEND_EVERY_MS;
            store->sent_ms = send ? now_ms : store->sent_ms;
        }
    }
    agent_publish_secrets(store->agent, store->held);
    delete_unused(store, current, now_ms);
}
