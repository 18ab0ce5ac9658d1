/* The variables of a container, and the secrets that every member derives from PGQUORUM_SECRET. */

#include "container.h"

#include "cli/config/validate.h"
#include "cli/internal.h"
#include "cli/setup/init.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/config.h"
#include "pgquorum/join/authority.h"

#include <errno.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* The secret must be long and slow to derive from, because any client can test guesses offline against a server's
 * certificate. */
enum { SECRET_MIN = 32, SECRET_DISTINCT_MIN = 9, STRETCH_ROUNDS = 600000 };

/* The first SINGLE_NAMES of these variables hold a single word or line. */
static const char *const names[] = {
    "PGQUORUM_SECRET",   "POSTGRES_PASSWORD",  "POSTGRES_USER",       "POSTGRES_DB",          "PGQUORUM_MEMBERS",
    "PGQUORUM_SETTINGS", "PGQUORUM_TLS_NAMES", "PGQUORUM_INITDB_DIR", "POSTGRES_INITDB_ARGS", "PG_MAJOR"};
enum { SINGLE_NAMES = 4 };

/* NULL if it is unset or empty. */
static const char *given(const struct cli *cli, const char *prefix, const char *tail)
{
    char name[NAME_LEN];
    const char *value;

    snprintf(name, sizeof(name), "%s%s", prefix, tail);
    value = cli_environ(cli, name);
    return value != NULL && value[0] != '\0' ? value : NULL;
}

const char *container_environ(const struct cli *cli, const char *name)
{
    return given(cli, name, "");
}

const char *container_setting(const struct cli *cli, const char *tail, const char *fallback)
{
    const char *ours = given(cli, "PGQUORUM_", tail), *patronis = given(cli, "PATRONI_", tail);

    return ours != NULL ? ours : (patronis != NULL ? patronis : fallback);
}

const char *container_volume(const struct cli *cli)
{
    return given(cli, "PGQUORUM_", "VOLUME") != NULL ? given(cli, "PGQUORUM_", "VOLUME") : CONTAINER_VOLUME;
}

const char *container_file(const struct cli *cli)
{
    static char path[PATH_MAX];
    bool listed = given(cli, "PGQUORUM_", "MEMBERS") != NULL || given(cli, "PGQUORUM_", "MEMBERS_FILE") != NULL;

    snprintf(path, sizeof(path), "%s/" CONTAINER_FILE, container_volume(cli));
    if (access(path, F_OK) != 0)
        return NULL;
    /* Under pgquorum-container.service only the unit has the variables, and a shell does not. */
    return listed || access(CLI_NODE_FILE, F_OK) != 0 ? path : NULL;
}

const char *container_variable(const struct container *c, const char *name, const char *fallback)
{
    return json_object_get(c->variables, name) != NULL ? member_text(c->variables, name) : fallback;
}

/* Reads the variable NAME, or the file in NAME_FILE. An invisible character causes only a warning, because a new member
 * needs exactly the secret that the others have. */
static int read_variable(struct container *c, const char *name, bool single)
{
    const char *set = given(c->setup.cli, name, ""), *path = set == NULL ? given(c->setup.cli, name, "_FILE") : NULL;
    const char *flaw = NULL;
    text_auto *text = path != NULL ? file_secret(path, true, &flaw) : strdup(set != NULL ? set : "");

    if (text == NULL)
        return setup_fail(&c->setup, SETUP_FAILED, "%s_FILE: cannot read %s: %s", name, path, strerror(errno));
    if (path == NULL)
        flaw = utf8_trim_secret(text, strlen(text));
    if (text[0] != '\0' && json_object_set_new(c->variables, name, json_string(text)) != 0)
        return setup_fail(&c->setup, SETUP_USAGE, "%s: expected UTF-8", name);
    if (flaw != NULL && single)
        setup_warn(&c->setup, "%s has %s; it is used as it is", name, flaw);
    return 0;
}

json_t *container_words(const struct container *c, const char *name, const char *separators)
{
    json_t *words = json_array();
    const char *at = container_variable(c, name, "");

    at += strspn(at, separators);
    while (*at != '\0') {
        size_t len = strcspn(at, separators);

        json_array_append_new(words, json_stringn(at, len));
        at += len;
        at += strspn(at, separators);
    }
    return words;
}

/* Adds one entry of PGQUORUM_MEMBERS, which is HOST or NAME=HOST. */
static int add_member(struct container *c, const char *entry)
{
    const char *equals = strchr(entry, '='), *host = equals != NULL ? equals + 1 : entry;
    size_t len = equals != NULL ? (size_t)(equals - entry) : strcspn(entry, ".");
    char name[NAME_LEN + 1];

    snprintf(name, sizeof(name), "%.*s", (int)len, entry);
    if (name[0] == '\0' || !config_name_valid(name) || !(is_host_name(host) || (equals != NULL && is_ip(host)))) {
        return setup_fail(&c->setup, SETUP_USAGE,
                          "PGQUORUM_MEMBERS: expected HOSTNAME, NAME=HOSTNAME or NAME=ADDRESS without a port, not '%s'",
                          entry);
    }
    if (json_object_get(c->members, name) != NULL)
        return setup_fail(&c->setup, SETUP_USAGE, "PGQUORUM_MEMBERS names %s twice", name);
    json_object_set_new(c->members, name, json_string(host));
    return 0;
}

/* Derives c->key from PGQUORUM_SECRET. This computation and derive() must never change, because members of all releases
 * must arrive at the same values. */
static int stretch_secret(struct container *c)
{
    const char *secret = container_variable(c, "PGQUORUM_SECRET", "");
    char salt[2 * NAME_LEN];
    unsigned distinct = 0;

    for (const char *at = secret; *at != '\0'; at++)
        distinct += strchr(secret, *at) == at;
    if (strlen(secret) < SECRET_MIN || distinct < SECRET_DISTINCT_MIN || is_sample(secret)) {
        return setup_fail(&c->setup, SETUP_USAGE,
                          "set PGQUORUM_SECRET or PGQUORUM_SECRET_FILE to at least %d random "
                          "characters, the same for all members: openssl rand -hex 24",
                          SECRET_MIN);
    }
    snprintf(salt, sizeof(salt), "pgquorum container %s", c->scope);
    if (PKCS5_PBKDF2_HMAC(secret, -1, (const uint8_t *)salt, (int)strlen(salt), STRETCH_ROUNDS, EVP_sha256(),
                          sizeof(c->key), c->key) != 1)
        return setup_fail(&c->setup, SETUP_FAILED, "cannot derive the secrets");
    return 0;
}

int container_open(struct container *c, struct cli *cli)
{
    json_auto_t *entries = NULL;
    int rv = 0;

    *c = (struct container){.setup = {.cli = cli, .command = "container", .quiet = true, .result = json_object()},
                            .scope = container_setting(cli, "SCOPE", DEFAULT_SCOPE),
                            .variables = json_object(),
                            .members = json_object()};
    for (size_t i = 0; rv == 0 && i < LENGTH_OF(names); i++)
        rv = read_variable(c, names[i], i < SINGLE_NAMES);
    entries = container_words(c, "PGQUORUM_MEMBERS", MEMBER_SEPARATORS);
    for (size_t i = 0; rv == 0 && i < json_array_size(entries); i++)
        rv = add_member(c, json_string_value(json_array_get(entries, i)));
    if (rv == 0 && (json_object_size(c->members) == 0 || json_object_size(c->members) > PROMOTED_VOTERS_MAX)) {
        rv = setup_fail(&c->setup, SETUP_USAGE,
                        "set PGQUORUM_MEMBERS to the host names of all members (1 to %d), "
                        "such as pg1,pg2,pg3",
                        PROMOTED_VOTERS_MAX);
    }
    return rv == 0 ? stretch_secret(c) : rv;
}

void container_close(struct container *c)
{
    json_decref(c->variables);
    json_decref(c->members);
    json_decref(c->setup.result);
    json_decref(c->setup.own);
    json_decref(c->setup.more_names);
}

static bool derive(const struct container *c, const char *purpose, uint8_t ret[AUTHORITY_SEED_LEN])
{
    return HMAC(EVP_sha256(), c->key, sizeof(c->key), (const uint8_t *)purpose, strlen(purpose), ret, NULL) != NULL;
}

json_t *container_password(const struct container *c, const char *purpose)
{
    uint8_t bytes[AUTHORITY_SEED_LEN];
    char text[2 * sizeof(bytes) + 1];

    if (!derive(c, purpose, bytes) || OPENSSL_buf2hexstr_ex(text, sizeof(text), NULL, bytes, sizeof(bytes), '\0') != 1)
        return NULL;
    return json_string(text);
}

json_t *container_authority(const struct container *c)
{
    uint8_t seed[AUTHORITY_SEED_LEN];

    return derive(c, "authority", seed) ? certificate_authority(c->scope, seed, VALIDITY_LASTING) : NULL;
}
