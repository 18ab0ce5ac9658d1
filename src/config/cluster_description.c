/* Builds the description that a member sends to a joining host: the member's configuration without its host's own
 * values, and the certificate authority. A witness gets neither database passwords nor the authority's key. */
#include "pgquorum/config/cluster_description.h"
#include "pgquorum/base/file_head.h"

#include "loading.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/host_parameters.h"
#include "pgquorum/config/managed.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>

enum { PEM_LEN = 8192 };

/* What describes one host rather than the cluster. */
static const char *const host_keys[] = {
    "name",
    "site",
    "tags",
    "log",
    "watchdog",
    "bootstrap",
    "vip.interface",
    "raft.self_addr",
    "raft.bind_addr",
    "raft.partner_addrs",
    "raft.data_dir",
    "raft.voter",
    "raft.auto_bootstrap",
    "raft.initial_primary",
    "restapi.listen",
    "restapi.connect_address",
    "postgresql.name",
    "postgresql.listen",
    "postgresql.connect_address",
    "postgresql.proxy_address",
    "postgresql.data_dir",
    "postgresql.config_dir",
    "postgresql.config_base_name",
    "postgresql.custom_conf",
    "postgresql.pgpass",
    "postgresql.bin_dir",
    "postgresql.bin_name",
    "postgresql.parameters.unix_socket_directories",
};

static const char *const witness_sections[] = {"scope", "namespace", "raft", "restapi", "ctl"};

/* Reads the file `name` in the directory of `sibling`, which must contain a slash. */
static json_t *read_beside(const char *sibling, const char *name)
{
    char path[PATH_MAX], text[PEM_LEN + 1];
    json_t *value;

    snprintf(path, sizeof(path), "%.*s/%s", (int)(strrchr(sibling, '/') - sibling), sibling, name);
    (void)file_head(path, text, sizeof(text));
    value = text[0] != '\0' && strlen(text) < PEM_LEN ? json_string(text) : NULL;
    explicit_bzero(text, sizeof(text));
    return value;
}

bool file_is_named(const char *path, const char *name)
{
    const char *slash = path != NULL ? strrchr(path, '/') : NULL;

    return slash != NULL && strcmp(slash + 1, name) == 0;
}

json_t *cluster_authority_files(const char *root, bool with_key)
{
    return json_pack("{s:o*, s:o*}", "ca_cert", read_beside(root, CLUSTER_CA_CERT), "ca_key",
                     with_key ? read_beside(root, CLUSTER_CA_KEY) : NULL);
}

/* NULL unless PostgreSQL uses the authority, and both files are there. */
static json_t *read_authority(const json_t *document)
{
    const char *root = document_text(document, REPLICATION_KEY("sslrootcert"));

    if (!file_is_named(root, CLUSTER_CA_CERT))
        return NULL;
    return json_pack("{s:o, s:o}", "ca_cert", read_beside(root, CLUSTER_CA_CERT), "ca_key",
                     read_beside(root, CLUSTER_CA_KEY));
}

bool cluster_issued_api_certificate(const struct config *config)
{
    const char *path = config->restapi.certfile;

    return (file_is_named(path, API_CERT) || file_is_named(path, MANAGED_PEM)) &&
           file_is_named(config->restapi.cafile, CLUSTER_CA_CERT);
}

/* Takes the paths of this host out of the document. */
static json_t *describe_api(const struct config *config, bool for_witness, json_t *document)
{
    const char *root = config->restapi.cafile;

    if (!cluster_issued_api_certificate(config))
        return NULL;
    document_put(document, "restapi.certfile", json_null());
    document_put(document, "restapi.keyfile", json_null());
    document_put(document, "restapi.cafile", json_null());
    return cluster_authority_files(root, !for_witness);
}

json_t *cluster_description(const struct config *config, bool for_witness)
{
    json_t *document = managed_without_installed(config), *api = describe_api(config, for_witness, document), *reduced;

    config_remove_stores(document);
    for (size_t i = 0; i < sizeof(host_keys) / sizeof(host_keys[0]); i++)
        document_put(document, host_keys[i], json_null());
    json_decref(host_parameters_take(json_object_get(document, "postgresql")));
    if (document == NULL || !for_witness)
        return json_pack("{s:o, s:o*, s:o*}", "config", document, "tls", read_authority(document), "api", api);
    reduced = json_object();
    for (size_t i = 0; i < sizeof(witness_sections) / sizeof(witness_sections[0]); i++)
        json_object_set(reduced, witness_sections[i], json_object_get(document, witness_sections[i]));
    json_decref(document);
    return json_pack("{s:o, s:o*}", "config", reduced, "api", api);
}
