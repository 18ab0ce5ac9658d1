#include "pgquorum/config/managed.h"

#include "loading.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/config/config.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* MANAGED_FILE can override only the keys in this table, because the agent's user writes that file and root's commands
 * read it. */
static const struct group {
    const char *name, *keys[6];
    const char *obstacles[3]; /* with one of these keys, `rotate` cannot manage the group */
} groups[] = {
    {"raft", {"raft.password", "raft.accepted_password"}, {"raft.certfile"}},
    {"api", {"restapi.authentication.password", "restapi.authentication.accepted_password"}, {"ctl.authentication"}},
    {"database",
     {SUPERUSER_KEY("password"), SUPERUSER_KEY("username"), REPLICATION_KEY("password"), REPLICATION_KEY("username")},
     {"postgresql.authentication.rewind", "postgresql.parameters.hba_file"}},
    {"postgres", {"bootstrap.superuser.password", "bootstrap.superuser.username"}, {NULL}},
    {"rules", {"postgresql.agent_rules"}, {NULL}},
    {"authority", {NULL}, {NULL}},
    {"api_authority", {"restapi.cafile"}, {NULL}},
    {"api_certificate", {"restapi.certfile", "restapi.keyfile"}, {NULL}},
    {"postgresql_authority", {SUPERUSER_KEY("sslrootcert"), REPLICATION_KEY("sslrootcert")}, {NULL}},
    {"postgresql_certificate", {"postgresql.parameters.ssl_cert_file", "postgresql.parameters.ssl_key_file"}, {NULL}},
    {MANAGED_INSTALLED, /* the last, since it covers two others */
     {"postgresql.parameters.ssl_cert_file", "postgresql.parameters.ssl_key_file", SUPERUSER_KEY("sslrootcert"),
      REPLICATION_KEY("sslrootcert"), "postgresql.authentication.rewind.sslrootcert"},
     {NULL}},
};
enum { GROUPS = sizeof(groups) / sizeof(groups[0]) };
enum { SECRET_GROUPS = 3 }; /* the first ones; the cluster must agree on their values */

json_t *document_value(const json_t *section, const char *key)
{
    for (const char *dot = strchr(key, '.'); dot != NULL; dot = strchr(key, '.')) {
        section = json_object_getn(section, key, (size_t)(dot - key));
        key = dot + 1;
    }
    return json_given(section, key);
}

const char *document_text(const json_t *document, const char *key)
{
    return json_string_value(document_value(document, key));
}

void document_put(json_t *section, const char *key, json_t *value)
{
    for (const char *dot = strchr(key, '.'); dot != NULL; dot = strchr(key, '.')) {
        if (!json_is_null(value) && json_object_getn(section, key, (size_t)(dot - key)) == NULL)
            json_object_setn_new(section, key, (size_t)(dot - key), json_object());
        section = json_object_getn(section, key, (size_t)(dot - key));
        key = dot + 1;
    }
    if (json_is_null(value))
        json_object_del(section, key);
    else
        json_object_set_new(section, key, value);
}

const char *managed_clients_file(const struct config *config, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/" SECRETS_DIR "/" CLIENTS_CA_CERT, config->raft.data_dir);
    return ret;
}

json_t *managed_read(const char *state_dir)
{
    char path[PATH_LEN];
    json_t *managed;

    snprintf(path, sizeof(path), "%s/" SECRETS_DIR "/" MANAGED_FILE, state_dir);
    if (faccessat(AT_FDCWD, path, R_OK, AT_EACCESS) != 0)
        return errno == ENOENT || errno == ENOTDIR ? json_object() : NULL;
    managed = json_load_file(path, 0, NULL);
    errno = EBADMSG;
    return managed;
}

json_t *managed_group(json_t *managed, const char *name)
{
    if (json_object_get(managed, name) == NULL)
        json_object_set_new(managed, name, json_object());
    return json_object_get(managed, name);
}

/* Whether the configuration file still has the values that the stored group overrides. If not, `reset` drops the
 * overrides and records the file's present values. */
static bool follows(json_t *stored, const struct group *group, const json_t *written, bool reset)
{
    json_auto_t *values = json_object();
    bool same;

    for (const char *const *key = group->keys; *key != NULL; key++)
        json_object_set(values, *key, document_value(written, *key));
    same = json_equal(values, json_object_get(stored, "written"));
    if (!same && reset) {
        json_object_set(stored, "written", values);
        json_object_del(stored, "values");
    }
    return same;
}

void managed_set(json_t *managed, const json_t *written, const char *key, json_t *value)
{
    for (const struct group *group = groups; group < groups + GROUPS; group++) {
        for (const char *const *own = group->keys; *own != NULL; own++) {
            if (strcmp(*own, key) != 0)
                continue;
            (void)follows(managed_group(managed, group->name), group, written, true);
            json_object_set_new(managed_group(managed_group(managed, group->name), "values"), key,
                                value != NULL ? value : json_null());
            return;
        }
    }
    assert(false && "every managed key is in a group");
}

void managed_install(json_t *managed, const json_t *written, json_t *state, json_t *values)
{
    (void)follows(managed_group(managed, MANAGED_INSTALLED), &groups[GROUPS - 1], written, true);
    json_object_set(managed_group(managed, MANAGED_INSTALLED), "state", state);
    json_object_set(managed_group(managed, MANAGED_INSTALLED), "values", values);
}

/* ---- loading ---- */

static json_t *why_foreign(const struct loading *l, const struct group *group)
{
    const char *main_key = group < groups + SECRET_GROUPS ? group->keys[0] : NULL;
    char file_key[PATH_LEN];

    if (!l->source.generated)
        return json_string("`pgquorum init` or `join` did not write the configuration file");
    for (const char *const *key = group->keys; *key != NULL; key++) {
        snprintf(file_key, sizeof(file_key), "%s_file", *key);
        if (json_object_get(l->source.places, file_key) != NULL)
            return json_sprintf("%s is set", file_key);
        if (strncmp(member_text(l->source.places, *key), "environment", strlen("environment")) == 0)
            return json_sprintf("%s comes from the environment", *key);
    }
    for (const char *const *key = group->obstacles; *key != NULL; key++) {
        if (document_value(l->source.document, *key) != NULL)
            return json_sprintf("%s is set", *key);
    }
    if (main_key != NULL && document_text(l->source.document, main_key) == NULL)
        return json_sprintf("%s is not set", main_key);
    return NULL;
}

/* An edit of one key must not bring back the file's former password of another. */
static void refuse_withdrawn(struct loading *l, const struct group *group, const json_t *stored)
{
    for (const char *const *key = group->keys; *key != NULL; key++) {
        const json_t *written = document_value(l->config->written, *key);
        const json_t *rotated = json_object_get(json_object_get(stored, "values"), *key);

        if (strstr(*key, "password") != NULL && rotated != NULL && !json_equal(written, rotated) &&
            json_equal(written, json_object_get(json_object_get(stored, "written"), *key))) {
            config_problem(l, *key,
                           "was replaced by `pgquorum rotate`, and a related key was edited since. Undo that edit, or "
                           "copy all values of `%s` from " SECRETS_DIR "/" MANAGED_FILE " in raft.data_dir",
                           group->name);
        }
    }
}

/* Puts the group's managed values into `document`. Returns false, and changes nothing, if the operator has edited one
 * of the group's keys since they were stored. */
static bool apply(const struct config *c, const struct group *group, const char *state_dir, json_t *document)
{
    json_t *stored = json_object_get(c->managed, group->name), *values = json_object_get(stored, "values");

    if (values != NULL && !follows(stored, group, c->written, false))
        return false;
    for (const char *const *key = group->keys; *key != NULL; key++) {
        const char *text = member_text(values, *key);

        if (strncmp(text, "./", 2) == 0 && strchr(text + 2, '/') == NULL)
            document_put(document, *key, json_sprintf("%s/" SECRETS_DIR "%s", state_dir, text + 1));
        else if (json_object_get(values, *key) != NULL)
            document_put(document, *key, json_deep_copy(json_object_get(values, *key)));
    }
    return true;
}

json_t *managed_without_installed(const struct config *c)
{
    json_t *document = json_deep_copy(c->document);

    EACH_PAIR(json_object_get(json_object_get(c->managed, MANAGED_INSTALLED), "values"), key, value) {
        value = document_value(c->written, key);
        document_put(document, key, value != NULL ? json_deep_copy(value) : json_null());
    }
    for (const struct group *group = groups + SECRET_GROUPS; group < groups + GROUPS - 1; group++)
        (void)apply(c, group, c->raft.data_dir, document);
    return document;
}

int config_apply_managed(struct loading *l)
{
    struct config *c = l->config;
    const json_t *document = l->source.document;
    const char *given = document_text(document, "raft.data_dir");
    text_auto *state_dir =
        given != NULL ? strdup(given)
                      : config_default_raft_dir(document_text(document, "scope"), document_text(document, "name"));

    c->written = json_deep_copy(document);
    c->foreign = json_object();
    c->managed = state_dir != NULL ? managed_read(state_dir) : json_object();
    /* A directory that this user cannot enter is reported by whoever needs it. */
    if (c->managed == NULL && errno != EACCES)
        config_problem(l, "raft.data_dir", "cannot read " SECRETS_DIR "/" MANAGED_FILE " in it: %s", strerror(errno));
    for (const struct group *group = groups; group < groups + GROUPS; group++) {
        json_add(c->foreign, group->name, why_foreign(l, group));
        if (!apply(c, group, state_dir, l->source.document))
            refuse_withdrawn(l, group, json_object_get(c->managed, group->name));
    }
    return c->written != NULL && c->foreign != NULL ? 0 : ERR_NOMEM;
}
