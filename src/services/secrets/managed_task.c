#include "managed_task.h"

#include "os/fs.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/cluster_description.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/join/installed_chain.h"
#include "secret_store.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    NAMES_MAX = 4 + CERTIFICATE_NAMES_MAX, /* the member's addresses, and the names of the configured certificate */
    COMMON_NAMES = 4
};

static void set_text(struct managed_task *m, json_t *managed, const char *key, const char *text)
{
    managed_set(managed, m->written, key, json_string(text));
}

/* Writes the file if it differs, and returns whether it did differ. */
static bool write_changed(struct managed_task *m, const char *name, const char *first, const char *second)
{
    char path[PG_PATH_LEN], *before, *text;
    bool differs;

    snprintf(path, sizeof(path), "%s/" SECRETS_DIR "/%s", m->state_dir, name);
    if (m->job.err != 0)
        return false;
    if (first == NULL || asprintf(&text, "%s%s", first, second) < 0) {
        m->job.err = file_failed(&m->job, "write", path);
        return false;
    }
    before = file_read(path, NULL);
    differs = before == NULL || strcmp(before, text) != 0;
    if (differs)
        m->job.err = secret_file_write(&m->job, m->state_dir, name, text);
    free(before);
    free(text);
    return differs;
}

/* The same for a file that the agent has to load. */
static void store(struct managed_task *m, const char *name, const char *first, const char *second)
{
    m->reload |= write_changed(m, name, first, second);
}

static void store_managed(struct managed_task *m, const json_t *managed)
{
    text_auto *text = json_dumps(managed, JSON_INDENT(2));

    if (!json_equal(managed, m->loaded))
        store(m, MANAGED_FILE, text, "\n");
}

/* ---- the authority ---- */

const char *managed_authority_path(const json_t *document, const char *key)
{
    const char *path = document_text(document, key != NULL ? key : "restapi.cafile");

    if (file_is_named(path, CLUSTER_CA_CERT))
        return path;
    return key == NULL ? managed_authority_path(document, REPLICATION_KEY("sslrootcert")) : NULL;
}

/* Takes the next certificate from *at; NULL none. */
static json_t *take_certificate(const char **at)
{
    static const char last[] = "-----END CERTIFICATE-----\n";
    const char *begin = strstr(*at, "-----BEGIN CERTIFICATE"), *end = begin != NULL ? strstr(begin, last) : NULL;

    if (end == NULL)
        return NULL;
    *at = end + strlen(last);
    return json_stringn(begin, (size_t)(*at - begin));
}

/* Returns the authority that a rotation has recorded or, before any rotation, the one in the files of `init` or `join`.
 * If that file has several certificates, the first is the one that issues. */
static json_t *read_authority(struct managed_task *m, const json_t *managed)
{
    const char *path = managed_authority_path(m->document, NULL), *at;
    const json_t *rotated = json_object_get(managed, "authority");
    json_t *authority, *files;

    if (path == NULL || json_given(rotated, "ca_cert") != NULL)
        return path != NULL ? json_deep_copy(rotated) : NULL;
    files = cluster_authority_files(path, !m->witness);
    at = member_text(files, "ca_cert");
    authority = json_pack("{s:o, s:O*}", "ca_cert", take_certificate(&at), "ca_key", json_object_get(files, "ca_key"));
    json_add(authority, "accepted", take_certificate(&at));
    m->foreign |= strstr(at, "-----BEGIN") != NULL ||
                  (json_given(authority, "accepted") != NULL &&
                   certificate_judge(member_text(authority, "accepted"), authority, NULL) == CERTIFICATE_FOREIGN);
    json_decref(files);
    return authority;
}

static void set_authority(json_t *managed, const char *used, const char *accepted, const json_t *with_key)
{
    json_object_update_new(managed_group(managed, "authority"),
                           json_pack("{s:s, s:s?, s:O*}", "ca_cert", used, "accepted", accepted, "ca_key",
                                     json_object_get(with_key, "ca_key")));
}

/* Gives the authority a lasting certificate. Each database host does that alone, with its copy of the key, so it needs
 * no TLS connection and works after the authority has ended. */
static void extend_authority(const struct managed_task *m, json_t *managed)
{
    const char *used = member_text(m->authority, "ca_cert");
    json_auto_t *lasting = NULL;

    if (m->witness || validity_is_lasting(certificate_validity(used)) ||
        certificate_judge(used, m->authority, NULL) == CERTIFICATE_FOREIGN)
        return;
    lasting = certificate_authority_lasting(m->authority);
    if (lasting != NULL)
        set_authority(managed, member_text(lasting, "ca_cert"), document_text(m->authority, "accepted"), lasting);
}

/* ---- stages ---- */

static void stage_password(struct managed_task *m, json_t *managed, enum rotation_stage stage, const json_t *secret,
                           const char *used_key, const char *accepted_key)
{
    const char *used = document_text(m->document, used_key), *accepted = document_text(m->document, accepted_key);

    if (used == NULL) /* removed from the file since the rotation began */
        return;
    rotation_apply(stage, member_text(secret, "password"), &used, &accepted);
    set_text(m, managed, used_key, used);
    set_text(m, managed, accepted_key, accepted);
}

static void switch_role(struct managed_task *m, json_t *managed, const json_t *secret, bool superuser)
{
    const char *name_key = superuser ? SUPERUSER_KEY("username") : REPLICATION_KEY("username");
    const char *password_key = superuser ? SUPERUSER_KEY("password") : REPLICATION_KEY("password");
    const char *fresh = member_text(secret, superuser ? "password" : "replication_password");
    const char *name = document_text(m->document, name_key), *password = document_text(m->document, password_key);
    char other[NAME_LEN];

    if (name == NULL || (password != NULL && strcmp(password, fresh) == 0))
        return;
    set_text(m, managed, name_key, rotation_other_role(name, superuser, other));
    set_text(m, managed, password_key, fresh);
}

static void take_stage(struct managed_task *m, json_t *managed, enum rotation_part part, const json_t *wanted)
{
    enum rotation_stage stage = (enum rotation_stage)member_count(wanted, "stage");
    const json_t *secret = json_object_get(wanted, "secret");
    json_t *group = managed_group(managed, rotation_parts[part]);

    if (part == PART_RAFT)
        stage_password(m, managed, stage, secret, "raft.password", "raft.accepted_password");
    if (part == PART_API) {
        stage_password(m, managed, stage, secret, "restapi.authentication.password",
                       "restapi.authentication.accepted_password");
    }
    if (part == PART_DATABASE)
        managed_set(managed, m->written, "postgresql.agent_rules", json_true());
    if (part == PART_DATABASE && stage >= STAGE_USE) {
        switch_role(m, managed, secret, true);
        switch_role(m, managed, secret, false);
    }
    if (part == PART_POSTGRES && stage == STAGE_DROP) {
        set_text(m, managed, "bootstrap.superuser.username", "postgres");
        set_text(m, managed, "bootstrap.superuser.password", member_text(secret, "password"));
    }
    if (part == PART_AUTHORITY && m->authority != NULL) {
        const char *used = member_text(m->authority, "ca_cert"), *accepted = document_text(m->authority, "accepted");

        rotation_apply(stage, member_text(secret, "ca_cert"), &used, &accepted);
        set_authority(managed, used, accepted, stage == STAGE_ACCEPT ? m->authority : secret);
    }
    json_object_set(group, "id", json_object_get(wanted, "id"));
    json_object_set_new(group, "stage", json_integer(stage));
}

/* ---- certificates ---- */

json_t *managed_issue(const json_t *authority, const json_t *names, const char *host_name, struct validity validity)
{
    const char *const common[COMMON_NAMES] = {host_name, "localhost", "127.0.0.1", "::1"};
    const char *all[NAMES_MAX + COMMON_NAMES + 1] = {NULL};
    size_t n = 0;

    for (; n < json_array_size(names) && n < NAMES_MAX; n++)
        all[n] = json_string_value(json_array_get(names, n));
    for (size_t i = 0; i < COMMON_NAMES; i++) {
        if (!json_has_text(names, common[i]))
            all[n++] = common[i];
    }
    return certificate_issue(authority, all, validity);
}

/* Clients may verify any name of the certificate that the configuration file names, such as a container's
 * PGQUORUM_TLS_NAMES. So its successors need them too. */
static void add_configured_names(struct managed_task *m)
{
    const char *path = document_text(m->written, "postgresql.parameters.ssl_cert_file");
    text_auto *pem = !m->witness && file_is_named(path, SERVER_CERT) ? file_read(path, NULL) : NULL;
    json_auto_t *names = certificate_names(pem);

    if (certificate_judge(pem, m->authority, NULL) == CERTIFICATE_FOREIGN)
        return;
    json_replace(&m->names, json_copy(m->names)); /* the loop's thread may still have the array */
    EACH_ITEM(names, name) {
        if (json_array_size(m->names) < NAMES_MAX && !json_has_text(m->names, json_string_value(name)))
            json_array_append(m->names, name);
    }
}

static bool is_fit(const struct managed_task *m, const char *pem, bool lasting)
{
    struct validity validity = certificate_validity(pem);

    return certificate_judge(pem, m->authority, m->names) == CERTIFICATE_FIT &&
           validity_is_lasting(validity) == lasting && (lasting || !validity_needs_renewal(validity, m->now_s));
}

/* The dates of the certificate that replaces `former`. Only a new authority can bring the end forward. */
static struct validity next_validity(const struct managed_task *m, const char *former, enum lasting_setting setting)
{
    struct validity validity = certificate_validity(former);
    bool same_authority = certificate_judge(former, m->authority, NULL) == CERTIFICATE_FIT;

    if (setting == LASTING_ON || (validity_is_lasting(validity) && (same_authority || setting == LASTING_UNKNOWN)))
        return VALIDITY_LASTING;
    if (validity_is_lasting(validity) || (!same_authority && !clock_unset((uint64_t)m->now_s * 1000000)))
        validity = (struct validity){0};
    return validity_renewed(validity, m->now_s);
}

/* Replaces this file of SECRETS_DIR unless it is fit for use. Returns whether it is fit afterwards. */
static bool reissue(struct managed_task *m, const char *name, struct validity validity)
{
    char path[PG_PATH_LEN], host[HOST_NAME_MAX + 1] = "";
    bool lasting = validity_is_lasting(validity), fit;
    json_auto_t *pair = NULL;
    text_auto *stored = NULL;

    snprintf(path, sizeof(path), "%s/" SECRETS_DIR "/%s", m->state_dir, name);
    stored = file_read(path, NULL);
    if (is_fit(m, stored, lasting))
        return true;
    (void)gethostname(host, sizeof(host) - 1);
    pair = m->witness ? json_incref(m->delivery) : managed_issue(m->authority, m->names, host, validity);
    fit = is_fit(m, member_text(pair, "cert"), lasting);
    if (fit)
        store(m, name, member_text(pair, "cert"), member_text(pair, "key"));
    m->wanted = validity;
    m->unfit = !fit;
    return fit && m->job.err == 0;
}

/* Whether the file has certificates that the cluster did not issue. They are appended to `out`, unless that is NULL. */
static bool find_own(const struct managed_task *m, const char *path, struct buf *out)
{
    text_auto *pem = path != NULL ? file_read(path, NULL) : NULL;
    const char *at = pem != NULL ? pem : "";
    bool found = false;

    for (;;) {
        json_auto_t *one = take_certificate(&at);

        if (one == NULL)
            break;
        if (certificate_judge(json_string_value(one), m->authority, NULL) != CERTIFICATE_FOREIGN)
            continue;
        found = true;
        if (out != NULL)
            buf_printf(out, "%s", json_string_value(one));
    }
    return found;
}

/* Reissues the certificate at `cert_key` if the cluster issued it and it is no longer fit. An operator's own
 * certificate takes precedence, even if it has the file name that `init` uses, or was put there after a reissue. */
static void keep_certificate(struct managed_task *m, json_t *managed, const char *authority_key, const char *cert_key,
                             const char *key_key, enum lasting_setting setting)
{
    const char *path = document_text(m->document, cert_key);
    bool reissued = file_is_named(path, MANAGED_PEM) || file_is_named(path, MANAGED_LASTING_PEM);
    bool ours = file_is_named(path, API_CERT) || file_is_named(path, SERVER_CERT) || reissued;
    text_auto *pem = NULL;
    struct validity validity;
    const char *file;

    if (path == NULL || managed_authority_path(m->document, authority_key) == NULL)
        return;
    if (reissued && find_own(m, document_text(m->written, cert_key), NULL)) {
        set_text(m, managed, cert_key, document_text(m->written, cert_key));
        set_text(m, managed, key_key, document_text(m->written, key_key));
        return;
    }
    pem = ours ? file_read(path, NULL) : NULL;
    if (certificate_judge(pem, m->authority, NULL) == CERTIFICATE_FOREIGN) {
        m->foreign = true;
        return;
    }
    validity = next_validity(m, pem, setting);
    file = validity_is_lasting(validity) ? "./" MANAGED_LASTING_PEM : "./" MANAGED_PEM;
    if (is_fit(m, pem, validity_is_lasting(validity)) || !reissue(m, file + strlen("./"), validity))
        return;
    set_text(m, managed, cert_key, file);
    set_text(m, managed, key_key, file);
}

/* Authorities that the operator adds to the configured file stay trusted after a rotation. */
static void store_bundle(struct managed_task *m)
{
    buf_auto others = {.max = FILE_LEN_MAX};

    buf_printf(&others, "%s", member_text(m->authority, "accepted"));
    m->foreign |= find_own(m, managed_authority_path(m->written, NULL), &others);
    store(m, CLUSTER_CA_CERT, member_text(m->authority, "ca_cert"), buf_cstr(&others));
}

static void keep_certificates(struct managed_task *m, json_t *managed)
{
    static const char *const keys[] = {"restapi.cafile", SUPERUSER_KEY("sslrootcert"), REPLICATION_KEY("sslrootcert")};

    if (json_given(json_object_get(managed, "authority"), "ca_cert") != NULL) {
        store_bundle(m);
        store(m, MANAGED_SIGNER, member_text(m->authority, "ca_cert"), "");
        if (!m->witness)
            store(m, CLUSTER_CA_KEY, member_text(m->authority, "ca_key"), "");
        for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
            if (managed_authority_path(m->document, keys[i]) != NULL)
                set_text(m, managed, keys[i], "./" CLUSTER_CA_CERT);
        }
    }
    add_configured_names(m);
    keep_certificate(m, managed, "restapi.cafile", "restapi.certfile", "restapi.keyfile", LASTING_OFF);
    keep_certificate(m, managed, REPLICATION_KEY("sslrootcert"), "postgresql.parameters.ssl_cert_file",
                     "postgresql.parameters.ssl_key_file", m->lasting);
}

/* The chains under `root`; NULL if some are unknown. An authority can issue its root again with the same key, and
 * OpenSSL then uses whichever of the two it finds first, so each must accept the chains of both. */
static json_t *chains_under(const json_t *roots, const char *root)
{
    json_auto_t *all = json_object();

    EACH_PAIR(roots, other, chains) {
        if (root_is_among(root, other) && json_object_update(all, chains) != 0)
            return NULL;
    }
    return json_incref(all);
}

/* Writes the role's own authorities and the installed roots. One that the operator has put into the own file is meant
 * for other servers too, so it is not limited. */
static void store_roots(struct managed_task *m, const char *file, const char *own_path)
{
    const json_t *roots = json_object_get(m->installed, "roots");
    text_auto *own_text = file_read(own_path, NULL);
    const char *own = own_text != NULL ? own_text : "";
    buf_auto added = {.max = FILE_LEN_MAX};

    EACH_KEY(roots, root) {
        json_auto_t *chains = chains_under(roots, root), *limited = NULL;

        if (!member_flag(m->installed, "has_remote") && !root_is_among(root, own))
            limited = root_limited_to(root, chains);
        json_add_true(m->installed, "any_name", limited == NULL);
        buf_printf(&added, "\n%s", limited != NULL ? json_string_value(limited) : root);
    }
    store(m, file, own, buf_cstr(&added));
}

/* The file in use is replaced only by a certificate with which a handshake has just worked (S117). */
static void try_installed(struct managed_task *m)
{
    const char *error = chain_handshake_error(json_string_value(m->pem));

    json_object_del(m->installed, "refuses");
    json_add_text(m->installed, "refuses", error);
    if (!member_is(m->installed, "uses", member_text(m->installed, "trusts")))
        return;
    if (error != NULL)
        json_object_set_new(m->installed, "presents", json_false());
    if (member_flag(m->installed, "presents"))
        store(m, INSTALLED_PEM, json_string_value(m->pem), "");
}

/* Each role that verifies the server trusts the installed roots beside its own file. The API never does. */
static void keep_installed(struct managed_task *m, json_t *managed)
{
    json_t *roles = json_object_get(json_object_get(m->document, "postgresql"), "authentication");
    json_auto_t *values = json_object();

    json_object_del(m->installed, "any_name");
    EACH_PAIR(roles, name, item) {
        char key[PG_PATH_LEN], file[PG_PATH_LEN];

        if (json_object_get(m->installed, "roots") == NULL || json_given(item, "sslrootcert") == NULL)
            continue;
        snprintf(key, sizeof(key), "postgresql.authentication.%s.sslrootcert", name);
        snprintf(file, sizeof(file), "./%s-roots.crt", name);
        store_roots(m, file + strlen("./"), member_text(item, "sslrootcert"));
        json_add_text(values, key, file);
    }
    if (m->pem != NULL)
        try_installed(m);
    if (member_flag(m->installed, "presents")) {
        json_add_text(values, "postgresql.parameters.ssl_cert_file", "./" INSTALLED_PEM);
        json_add_text(values, "postgresql.parameters.ssl_key_file", "./" INSTALLED_PEM);
    }
    managed_install(managed, m->written, m->installed, values);
}

static void delete_file(const struct managed_task *m, const char *name)
{
    char path[PG_PATH_LEN];

    snprintf(path, sizeof(path), "%s/" SECRETS_DIR "/%s", m->state_dir, name);
    (void)unlink(path);
}

/* The cluster's own authority stays in the file beside installed roots, because the API uses it, and so does a member
 * for which no certificate is installed. */
static void keep_clients_file(struct managed_task *m)
{
    const char *path = managed_authority_path(m->document, NULL);
    text_auto *own = path != NULL ? file_read(path, NULL) : NULL;
    buf_auto roots = {.max = FILE_LEN_MAX};

    EACH_KEY(json_object_get(m->installed, "roots"), root)
        buf_printf(&roots, "\n%s", root);
    if (own == NULL && roots.len == 0)
        delete_file(m, CLIENTS_CA_CERT);
    else
        (void)write_changed(m, CLIENTS_CA_CERT, own != NULL ? own : "", buf_cstr(&roots));
}

/* ---- the task ---- */

/* The order makes a crash harmless: a stage is durable before the files that follow from it are written, and a file is
 * durable before the configuration names it. */
static void update(struct managed_task *m, json_t *managed)
{
    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        if (json_object_get(m->stages, rotation_parts[part]) != NULL)
            take_stage(m, managed, part, json_object_get(m->stages, rotation_parts[part]));
    }
    if (m->authority != NULL && m->delivery != NULL)
        set_authority(managed, member_text(m->delivery, "ca_cert"), document_text(m->delivery, "accepted"), NULL);
    json_replace(&m->authority, read_authority(m, managed));
    if (m->authority != NULL && m->lasting == LASTING_ON)
        extend_authority(m, managed);
    store_managed(m, managed);
    json_replace(&m->authority, read_authority(m, managed));
    if (m->authority != NULL)
        keep_certificates(m, managed);
    if (m->installed != NULL)
        keep_installed(m, managed);
    store_managed(m, managed);
    if (!m->witness)
        keep_clients_file(m);
}

void managed_task_run(struct managed_task *m)
{
    json_auto_t *managed = managed_read(m->state_dir);

    if (managed == NULL) {
        m->job.err = file_failed(&m->job, "read " MANAGED_FILE " in", m->state_dir);
        return;
    }
    m->authority = read_authority(m, managed);
    m->reload = !json_equal(managed, m->loaded);
    if (!m->reload) /* else m->document is out of date */
        update(m, managed);
    EACH_ITEM(m->obsolete, id)
        delete_file(m, json_string_value(id));
    /* While a reload is due, either the loaded or the stored configuration may still name this file. */
    if (m->job.err == 0 && !m->reload && m->installed != NULL && !member_flag(m->installed, "presents"))
        delete_file(m, INSTALLED_PEM);
}

void managed_task_close(struct managed_task *m)
{
    json_t *owned[] = {m->document, m->written,  m->loaded,    m->stages,    m->obsolete,
                       m->names,    m->delivery, m->authority, m->installed, m->pem};

    for (size_t i = 0; i < sizeof(owned) / sizeof(owned[0]); i++)
        json_decref(owned[i]);
    *m = (struct managed_task){0};
}
