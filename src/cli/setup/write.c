/* Writes a new node's directories, certificates and configuration file, from the description of the cluster and this
 * host's values. The configuration file gets its name last, so a run that was interrupted earlier starts afresh. */

#include "account.h"
#include "private.h"

#include "cli/config/validate.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/config/cluster_description.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/raft/storage.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { OWN_NAMES = 6 }; /* in a certificate */

static const struct {
    const char *name, *comment;
} sections[] = {
    {"scope", "The cluster's name and this member's. Neither can change."},
    {"namespace", NULL},
    {"name", NULL},
    {"site", "Where this host stands."},
    {"raft", "Consensus between the members, encrypted with the shared password."},
    {"restapi", "Health checks, metrics and the dashboard. Changes need the password."},
    {"postgresql", "This host's server. Settings for all members: pgquorum edit-config"},
    {"vip", "The address that follows the primary."},
    {"pgbouncer", PGBOUNCER_COMMENT},
    {"bootstrap", "Read once, when the cluster is created. Later edits have no effect."},
};

static int write_text(struct setup *s, const char *path, struct buf *text, mode_t mode)
{
    return write_outcome(s, path, text->failed ? EFBIG : file_store(s, path, buf_cstr(text), mode));
}

/* The certificates have fixed names, so those of another node in this directory would be overwritten. */
static int check_neighbours(struct setup *s, const char *name)
{
    dir_auto *directory = opendir(s->directory);

    for (const char *entry = directory_next(directory); entry != NULL; entry = directory_next(directory)) {
        const char *suffix = strrchr(entry, '.');
        char path[PATH_MAX], certificate[PATH_MAX];
        buf_auto text = {0};

        if (suffix == NULL || (strcmp(suffix, ".yml") != 0 && strcmp(suffix, ".yaml") != 0))
            continue;
        snprintf(path, sizeof(path), "%s/%s", s->directory, entry);
        snprintf(certificate, sizeof(certificate), "%s%s", s->directory, name);
        if (file_load(s, path, &text) && strstr(buf_cstr(&text), name) != NULL && access(certificate, F_OK) == 0) {
            return setup_fail(s, SETUP_FAILED,
                              "%s uses the certificates in %s. Give the new node a directory of its own with -c, or "
                              "move that file away if it is no longer used",
                              path, s->directory);
        }
    }
    return 0;
}

static bool is_container(const struct setup *s)
{
    return strcmp(s->command, "container") == 0;
}

static bool is_generated(const char *text)
{
    return signed_by(text, "init") || signed_by(text, "join") || signed_by(text, "container");
}

bool file_is_operators(const struct setup *s, const char *path)
{
    buf_auto text = {0};
    struct stat st;

    if (lstat(path, &st) != 0)
        return false;
    return !(file_load(s, path, &text) && S_ISREG(st.st_mode) && is_generated(buf_cstr(&text)));
}

int setup_check_certificates(struct setup *s, unsigned files)
{
    static const struct {
        unsigned kind;
        const char *name;
    } all[] = {
        {FILES_POSTGRES, SERVER_CERT},     {FILES_POSTGRES, SERVER_KEY}, {FILES_AUTHORITY, CLUSTER_CA_CERT},
        {FILES_AUTHORITY, CLUSTER_CA_KEY}, {FILES_API, API_CERT},        {FILES_API, API_KEY},
    };
    char path[PATH_MAX];

    for (size_t i = 0; i < LENGTH_OF(all); i++) {
        snprintf(path, sizeof(path), "%s/%s", s->directory, all[i].name);
        if ((files & all[i].kind) != 0 && file_is_operators(s, path)) {
            return setup_fail(s, SETUP_FAILED,
                              "%s exists and pgquorum did not write it, so it was left as it is. `pgquorum %s` needs "
                              "that name for a file of its own; rename yours and repeat the command",
                              path, s->command);
        }
    }
    return (files & FILES_AUTHORITY) != 0 && !is_container(s) ? check_neighbours(s, "/" CLUSTER_CA_CERT) : 0;
}

static int fail_locked(struct setup *s)
{
    return setup_fail(s, SETUP_FAILED, "another `pgquorum init`, `join` or `reset` is setting up this host");
}

int setup_lock_directory(struct setup *s)
{
    struct place place;
    int rv;

    if (s->lock_fd >= 0)
        return 0;
    rv = directory_make(s, s->directory, false);
    if (rv != 0)
        return rv;
    if (place_open(s, s->directory, &place) && faccessat(place.fd, ".", W_OK, AT_EACCESS) == 0)
        s->lock_fd = openat(place.fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    place_close(&place);
    if (s->lock_fd < 0) {
        const char *cause = strerror(errno);

        return setup_fail(s, SETUP_FAILED, "cannot write to %s: %s%s", s->directory, cause, access_hint(s->directory));
    }
    return flock(s->lock_fd, LOCK_EX | LOCK_NB) == 0 ? 0 : fail_locked(s);
}

int setup_lock(struct setup *s)
{
    int rv = setup_lock_directory(s);

    if (rv != 0)
        return rv;
    if (access(s->file, F_OK) == 0)
        return fail_locked(s);
    return s->witness ? 0 : check_neighbours(s, "/" SERVER_CERT);
}

/* ---- the document ---- */

static void merge(json_t *document, json_t *patch)
{
    (void)dynconf_merge(document, patch);
    json_decref(patch);
}

static json_t *beside_file(const struct setup *s, const char *name)
{
    return json_sprintf("%s/%s", s->directory, name);
}

/* Corrects the cluster's settings that fit only the host on which they were made. */
static void adapt_postgresql(const struct setup *s, json_t *section)
{
    const json_t *superuser = json_object_get(json_object_get(section, "authentication"), "superuser");
    json_t *parameters = json_object_get(section, "parameters");

    if (member_is(superuser, "username", "postgres") && strcmp(s->user, "postgres") != 0)
        json_object_del(section, "use_unix_socket"); /* peer authentication would fail */
    if (json_object_get(parameters, "data_directory") != NULL)
        json_object_set_new(parameters, "data_directory", json_string(s->data_dir));
}

static void add_host(const struct setup *s, json_t *document)
{
    char raft[ADDR_LEN], api[ADDR_LEN], postgres[ADDR_LEN];

    setup_endpoint(s, s->raft_port, raft);
    setup_endpoint(s, s->api_port, api);
    setup_endpoint(s, s->port, postgres);
    merge(document, json_pack("{s:s, s:{s:s, s:s*, s:b}, s:{s:s, s:s}}", "name", s->name, "raft", "self_addr", raft,
                              "data_dir", s->raft_dir[0] != '\0' ? s->raft_dir : NULL, "auto_bootstrap", false,
                              "restapi", "listen", api, "connect_address", api));
    json_add_text(document, "site", s->site);
    if (strcmp(s->address, s->ip) != 0) /* a name may resolve late, and a published address is not the container's */
        merge(document, json_pack("{s:{s:o}, s:{s:o, s:n}}", "raft", "bind_addr", json_sprintf("*:%d", s->raft_port),
                                  "restapi", "listen", json_sprintf("*:%d", s->api_port), "listen_loopback"));
    if (s->witness)
        return;
    merge(document, json_pack("{s:{s:o, s:s, s:s, s:s, s:{s:s}}}", "postgresql", "listen",
                              json_sprintf("*:%d", s->port), "connect_address", postgres, "data_dir", s->data_dir,
                              "bin_dir", s->bin_dir, "parameters", "unix_socket_directories", setup_socket_dir(s)));
    if (member_flag(json_object_get(document, "pgbouncer"), "manage_access"))
        pgbouncer_describe(s, json_object_get(document, "pgbouncer"));
    adapt_postgresql(s, json_object_get(document, "postgresql"));
}

static void append_section(struct buf *out, json_t *document, const char *name, const char *comment)
{
    json_auto_t *section = json_pack("{s:O}", name, json_object_get(document, name));

    if (section == NULL)
        return;
    if (comment != NULL)
        buf_printf(out, "\n# %s\n", comment);
    yaml_dump(section, out);
    json_object_del(document, name);
}

static void render(const struct setup *s, const json_t *document, struct buf *out)
{
    json_auto_t *rest = json_deep_copy(document);

    buf_printf(out, SETUP_SIGNATURE, s->command);
    buf_printf(out, "# It holds the cluster's secrets. %s\n",
               is_container(s) ? "Each start replaces it, so change PGQUORUM_SETTINGS instead."
                               : "After an edit: systemctl reload pgquorum");
    for (size_t i = 0; i < LENGTH_OF(sections); i++)
        append_section(out, rest, sections[i].name, sections[i].comment);
    if (json_object_size(rest) > 0) {
        buf_printf(out, "\n");
        yaml_dump(rest, out);
    }
}

/* ---- TLS ---- */

/* The signature tells a repeated run that it may replace the file. PEM allows text before the first boundary. */
static int store(struct setup *s, const char *name, const char *pem, mode_t mode)
{
    char path[PATH_MAX];
    buf_auto text = {.max = 1 << 20};

    snprintf(path, sizeof(path), "%s/%s", s->directory, name);
    if (!is_generated(pem))
        buf_printf(&text, SETUP_SIGNATURE, s->command);
    buf_printf(&text, "%s", pem);
    return write_text(s, path, &text, mode);
}

/* PostgreSQL's certificate is lasting if the authority is. A container's authority always is, whatever the cluster has
 * chosen, so there the agent decides: it can extend a certificate, but never shortens one. */
static struct validity first_validity(const struct setup *s, const json_t *authority, const char *cert_file)
{
    if (authority == NULL) /* no agent renews a self-signed one */
        return validity_of_ten_years(time(NULL));
    if (strcmp(cert_file, SERVER_CERT) == 0 && !is_container(s) &&
        validity_is_lasting(certificate_validity(member_text(authority, "ca_cert"))))
        return VALIDITY_LASTING;
    return validity_renewed((struct validity){0}, time(NULL));
}

/* Issues and stores a certificate for this host. A witness lacks the authority's key, so `authority` holds a
 * certificate that a member has issued for it. */
static int write_certificate(struct setup *s, json_t *authority, const json_t *document, const char *cert_file,
                             const char *key_file)
{
    const char *vip_prefix = member_text(json_object_get(document, "vip"), "address");
    char host[HOST_NAME_MAX + 1] = "", vip[SETUP_HOST_LEN];
    const char *names[CERTIFICATE_NAMES_MAX + 1] = {s->address, vip, host, "localhost", "127.0.0.1", "::1"};
    json_auto_t *pair = NULL;
    int rv;

    for (size_t i = 0; i < CERTIFICATE_NAMES_MAX - OWN_NAMES; i++)
        names[OWN_NAMES + i] = json_string_value(json_array_get(s->more_names, i));
    (void)gethostname(host, sizeof(host) - 1);
    snprintf(vip, sizeof(vip), "%.*s", (int)strcspn(vip_prefix, "/"), vip_prefix);
    if (json_object_get(authority, "cert") != NULL)
        pair = json_incref(authority);
    else
        pair = certificate_issue(authority, names, first_validity(s, authority, cert_file));
    if (pair == NULL)
        return setup_fail(s, SETUP_FAILED, "cannot issue the certificate %s", cert_file);
    rv = store(s, key_file, member_text(pair, "key"), 0600);
    return rv == 0 ? store(s, cert_file, member_text(pair, "cert"), 0644) : rv;
}

static bool file_missing(const json_t *parameters, const char *name)
{
    const char *path = member_text(parameters, name);

    return path[0] == '/' && access(path, F_OK) != 0;
}

/* Without an authority the cluster uses the operator's own certificates, which this host may not have yet. */
static int write_postgres_tls(struct setup *s, json_t *authority, json_t *document)
{
    static const char *const others[] = {"ssl_ca_file", "ssl_crl_file", "ssl_dh_params_file"};
    json_t *section = json_object_get(document, "postgresql");
    const json_t *parameters = json_object_get(section, "parameters");
    int rv;

    for (size_t i = 0; i < LENGTH_OF(others); i++) {
        if (file_missing(parameters, others[i])) {
            setup_warn(s, "PostgreSQL cannot start until you copy %s (%s) to this host",
                       member_text(parameters, others[i]), others[i]);
        }
    }
    if (authority == NULL && !file_missing(parameters, "ssl_cert_file"))
        return 0;
    rv = setup_check_certificates(s, FILES_POSTGRES);
    if (rv == 0 && authority == NULL) {
        setup_warn(s, "%s does not exist here, so PostgreSQL gets a self-signed certificate; name your own in %s",
                   member_text(parameters, "ssl_cert_file"), s->file);
    }
    EACH_PAIR(json_object_get(section, "authentication"), name, role) {
        if (authority != NULL)
            json_object_set_new(role, "sslrootcert", beside_file(s, CLUSTER_CA_CERT));
    }
    merge(document, json_pack("{s:{s:{s:s, s:o, s:o}}}", "postgresql", "parameters", "ssl", "on", "ssl_cert_file",
                              beside_file(s, SERVER_CERT), "ssl_key_file", beside_file(s, SERVER_KEY)));
    return rv == 0 ? write_certificate(s, authority, document, SERVER_CERT, SERVER_KEY) : rv;
}

static int write_authority(struct setup *s, const json_t *authority)
{
    int rv = setup_check_certificates(s, FILES_AUTHORITY);

    if (rv == 0 && !s->witness)
        rv = store(s, CLUSTER_CA_KEY, member_text(authority, "ca_key"), 0600);
    return rv == 0 ? store(s, CLUSTER_CA_CERT, member_text(authority, "ca_cert"), 0644) : rv;
}

static int write_tls(struct setup *s, const json_t *description, json_t *document)
{
    json_t *postgres = json_object_get(description, "tls"), *api = json_object_get(description, "api");
    int rv = postgres != NULL || api != NULL ? write_authority(s, api != NULL ? api : postgres) : 0;

    if (rv == 0 && !s->witness)
        rv = write_postgres_tls(s, postgres, document);
    if (rv != 0 || api == NULL)
        return rv;
    rv = setup_check_certificates(s, FILES_API);
    if (rv != 0)
        return rv;
    merge(document, json_pack("{s:{s:o, s:o, s:o}}", "restapi", "certfile", beside_file(s, API_CERT), "keyfile",
                              beside_file(s, API_KEY), "cafile", beside_file(s, CLUSTER_CA_CERT)));
    return write_certificate(s, api, document, API_CERT, API_KEY);
}

/* ---- the file ---- */

int setup_write_draft(struct setup *s, struct buf *text, const char *path, mode_t mode)
{
    static char *const no_variables[] = {NULL};
    struct config_report report;
    struct config *config = NULL;
    account_auto scope = {0};
    int rv = write_text(s, path, text, mode);

    if (rv != 0)
        return rv;
    if (!account_can(s, "-r", path))
        return setup_fail(s, SETUP_FAILED, "the user %s cannot read files in %s", s->user, s->directory);
    rv = account_require(s, &scope);
    if (rv != 0)
        return rv;
    if (config_load(path, no_variables, s->witness ? CONFIG_WITNESS : CONFIG_RUN, &config, &report) != 0)
        rv = setup_fail(s, SETUP_FAILED, "the configuration would be invalid:\n%s", buf_cstr(&report.errors));
    config_free(config);
    config_report_close(&report);
    return rv;
}

static int make_directory(struct setup *s, const char *path)
{
    int rv = directory_make(s, path, true);

    if (rv == 0 && !account_can(s, "-w", path)) {
        rv = setup_fail(s, SETUP_FAILED, "the user %s cannot write to %s; check the directories above it", s->user,
                        path);
    }
    return rv;
}

static int stop_unit(struct setup *s, const struct server_unit *unit)
{
    int rv = systemctl(s, "disable", "--now", unit->name);

    if (rv != 0)
        return rv;
    s->changed = true;
    setup_say(s, "%s is stopped and no longer starts at boot. Its data is still in %s.", unit->name, unit->data_dir);
    return 0;
}

static int stop_existing(struct setup *s)
{
    const struct debian_cluster *cluster = &s->to_stop;
    int rv = 0;

    if (s->unit_to_stop.name[0] != '\0')
        return stop_unit(s, &s->unit_to_stop);
    if (strcmp(cluster->start, "auto") == 0)
        rv = debian_set_start(s, cluster, "manual");
    if (rv == 0 && cluster->running)
        rv = debian_control(s, cluster, "stop");
    if (rv == 0 && cluster->major != 0) {
        setup_say(s, "Debian's cluster %u/%s is stopped and no longer starts at boot. Its data is still in %s.",
                  cluster->major, cluster->name, cluster->data_dir);
    }
    return rv;
}

/* The configuration file forbids a bootstrap, so `init` allows one in the Raft directory. `join` withdraws the permit
 * of an interrupted `init`. */
static int write_permit(struct setup *s, const char *raft_dir)
{
    static const char text[] = "`pgquorum init` allows this node to bootstrap one cluster.\n";
    char path[PATH_MAX];

    snprintf(path, sizeof(path), "%s/" STORAGE_PERMIT, raft_dir);
    if (strcmp(s->command, "init") == 0)
        return write_outcome(s, path, file_store(s, path, text, 0600));
    (void)file_remove(s, path);
    return 0;
}

static int write_files(struct setup *s, const json_t *description, json_t *document, const char *draft)
{
    char raft_dir[SETUP_PATH_LEN], managed[PATH_MAX];
    buf_auto text = {.max = 4 << 20};
    int rv = setup_check_raft_dir(s, member_text(document, "scope"), raft_dir);

    if (rv == 0)
        rv = make_directory(s, raft_dir);
    if (rv != 0)
        return rv;
    snprintf(managed, sizeof(managed), "%s/" SECRETS_DIR "/" MANAGED_FILE, raft_dir);
    (void)file_remove(s, managed); /* of a former node; it would override the new file */
    if (!s->witness)
        rv = make_directory(s, s->data_dir);
    if (rv == 0)
        rv = write_tls(s, description, document);
    if (rv != 0)
        return rv;
    render(s, document, &text);
    rv = setup_write_draft(s, &text, draft, 0600);
    if (rv == 0)
        rv = write_permit(s, raft_dir);
    if (rv == 0)
        rv = stop_existing(s);
    if (rv != 0)
        return rv;
    return write_outcome(s, s->file, file_commit(s, draft, s->file));
}

static void warn_of_loopback(struct setup *s, const json_t *document)
{
    if (member_flag(json_object_get(document, "restapi"), "listen_loopback") &&
        (port_taken("127.0.0.1", s->api_port) || port_taken("::1", s->api_port))) {
        setup_warn(s, "another program listens on localhost:%d (`ss -ltnp` shows it), so use %s to reach the API",
                   s->api_port, s->address);
    }
}

static json_t *new_document(const struct setup *s, const json_t *description)
{
    json_t *document = json_deep_copy(json_object_get(description, "config"));

    add_host(s, document);
    if (s->own != NULL)
        (void)dynconf_merge(document, s->own);
    return document;
}

int setup_rewrite(struct setup *s, const json_t *description)
{
    json_auto_t *document = new_document(s, description);
    int rv = write_tls(s, description, document);
    buf_auto text = {.max = 4 << 20};

    (void)dynconf_merge(document, s->own); /* it may name other certificates */
    render(s, document, &text);
    return rv == 0 ? write_text(s, s->file, &text, 0600) : rv;
}

int setup_write(struct setup *s, const json_t *description)
{
    char draft[PATH_MAX];
    json_auto_t *document = NULL;
    int rv;

    if (!json_is_object(json_object_get(description, "config")))
        return setup_fail(s, SETUP_FAILED, "the description of the cluster has no settings");
    rv = setup_lock(s);
    if (rv != 0)
        return rv;
    document = new_document(s, description);
    warn_of_loopback(s, document);
    snprintf(draft, sizeof(draft), "%s.new", s->file);
    rv = write_files(s, description, document, draft);
    if (rv != 0) {
        (void)file_remove(s, draft);
        return rv;
    }
    s->changed = true;
    setup_say(s, "Wrote %s.", s->file);
    return setup_load(s);
}
