/* Writes the configuration file for `migrate`: Patroni's file, with a `raft` section in place of its external store.
 * The command runs on each member separately, so all derive the same voters and ports from Patroni's /cluster. */

#include "cli/config/generate.h"
#include "cli/config/validate.h"
#include "cli/internal.h"
#include "migrate.h"
#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

enum { PASSWORD_BYTES = 24 };

static bool member_host(const struct api_member *member, char ret[ADDR_LEN])
{
    char base[URL_LEN];
    const char *address = member_base(member, base) ? strstr(base, "://") : NULL;
    int port;

    return address != NULL && config_split_address(address + strlen("://"), CLI_PORT, ret, ADDR_LEN, &port) == 0;
}

static bool sorts_before(const struct api_member *a, const struct api_member *b)
{
    return strcmp(a->name, b->name) < 0;
}

/* A member's Raft address is on the host of its REST API. Members that share a host get consecutive ports. Returns NULL
 * if the member has no API address. */
static json_t *raft_address(const struct migration *m, const struct api_member *member)
{
    char host[ADDR_LEN], other_host[ADDR_LEN];
    int port = m->raft_port;

    if (!member_host(member, host))
        return NULL;
    EACH_OF(m->cluster.members, m->cluster.members_nr, other)
        port += sorts_before(other, member) && member_host(other, other_host) && strcmp(host, other_host) == 0;
    return json_sprintf(strchr(host, ':') != NULL ? "[%s]:%d" : "%s:%d", host, port);
}

/* Whether the member becomes a voter. The leader must be one; the others follow by name, up to the limit. */
static bool votes(const struct migration *m, const struct api_member *member)
{
    unsigned before = 1;

    EACH_OF(m->cluster.members, m->cluster.members_nr, other)
        before += other != m->leader && sorts_before(other, member);
    return member == m->leader || before < PROMOTED_VOTERS_MAX;
}

static json_t *raft_section(struct migration *m)
{
    const char *witness = cli_text(m->cli, "witness"), *data_dir = cli_text(m->cli, "raft-data-dir");
    json_t *partners = json_array(), *raft;

    EACH_OF(m->cluster.members, m->cluster.members_nr, member) {
        json_auto_t *address = raft_address(m, member);

        if (address == NULL)
            finding_error(&m->findings, "%s has no usable api_url", member->name);
        else if (member != m->self && votes(m, member))
            json_array_append(partners, address);
    }
    if (witness != NULL)
        json_array_append_new(partners, json_string(witness));
    raft = json_pack("{s:o*, s:o, s:s, s:s*}", "self_addr", raft_address(m, m->self), "partner_addrs", partners,
                     "password_file", m->password_file, "data_dir", data_dir);
    if (!votes(m, m->self))
        json_object_set_new(raft, "voter", json_false());
    if (m->dynconf.standby_cluster != NULL) /* all of its data directories are those of standbys */
        json_object_set_new(raft, "initial_primary", json_string(member_name(m->leader)));
    return raft;
}

/* A relative path would break, because the service has another working directory. */
static void make_absolute(json_t *section, const char *key)
{
    const char *path = json_string_value(json_object_get(section, key));
    text_auto *absolute = path != NULL && path[0] != '/' ? realpath(path, NULL) : NULL;

    if (absolute != NULL)
        json_object_set_new(section, key, json_string(absolute));
}

static json_t *new_document(struct migration *m, const char *passfile)
{
    json_t *document = json_deep_copy(m->cli->config->document);
    json_t *postgresql = json_object_get(document, "postgresql");

    config_remove_stores(document);
    json_object_set_new(document, "raft", raft_section(m));
    if (!json_is_object(json_object_get(document, "bootstrap")))
        json_object_set_new(document, "bootstrap", json_object());
    json_object_set(json_object_get(document, "bootstrap"), "dcs", m->dynconf.document);
    make_absolute(postgresql, "data_dir");
    make_absolute(postgresql, "config_dir");
    make_absolute(postgresql, "bin_dir");
    /* The default differs from Patroni's, and another path in primary_conninfo would restart the WAL receiver. */
    if (m->cli->config->postgresql.pgpass == NULL && passfile[0] != '\0')
        json_object_set_new(postgresql, "pgpass", json_string(passfile));
    return document;
}

/* The old file, if any, stays until the new one is complete. */
static bool save(struct migration *m, const char *path, const char *text)
{
    char temporary[CLI_TEXT_LEN + 32];
    int error;

    snprintf(temporary, sizeof(temporary), "%s.%d.new", path, (int)getpid());
    error = generate_file(temporary, text);
    if (error == 0 && geteuid() == 0 && lchown(temporary, m->owner, m->group) != 0)
        error = errno;
    if (error == 0 && rename(temporary, path) != 0)
        error = errno;
    if (error == 0)
        (void)sync_parent(path);
    if (error != 0) {
        (void)unlink(temporary);
        return finding_error(&m->findings, "cannot write %s: %s; run as root, or name another file", path,
                             strerror(error));
    }
    cli_say(m->cli, "Wrote %s", path);
    return true;
}

/* Only the leader creates the Raft password, so that the members cannot end up with different ones. */
static bool ensure_password(struct migration *m)
{
    char text[2 * PASSWORD_BYTES + 2] = "";
    unsigned char bytes[PASSWORD_BYTES];

    if (access(m->password_file, F_OK) == 0)
        return true;
    if (m->self != m->leader) {
        return finding_error(&m->findings,
                             "%s is missing; run this command on the leader, %s, first and copy the file here",
                             m->password_file, member_name(m->leader));
    }
    if (getrandom(bytes, sizeof(bytes), 0) != (ssize_t)sizeof(bytes))
        return finding_error(&m->findings, "cannot generate a password: %s", strerror(errno));
    for (size_t i = 0; i < sizeof(bytes); i++)
        snprintf(text + 2 * i, sizeof(text) - 2 * i, "%02x\n", bytes[i]);
    return save(m, m->password_file, text);
}

bool migrate_write(struct migration *m, const char *passfile)
{
    buf_auto text = {.max = 4 << 20};

    generate_text(new_document(m, passfile), &text);
    if (text.failed)
        finding_error(&m->findings, "the configuration is too large");
    return m->findings.errors == 0 && ensure_password(m) && save(m, m->output, buf_cstr(&text));
}
