/* Brings the certificate authority of the backups' bucket to a joining host, which needs it to archive and to restore.
 *
 * The cluster's settings name the path, and this command usually runs as root. So that a member cannot use it to
 * configure this host, it writes only certificates, only under a certificate's name, and never over an existing file.
 * The file belongs to the user who runs the command. */
#include "joiner.h"

#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/join/installed_chain.h"

#include <errno.h>
#include <string.h>
#include <sys/stat.h>

void bucket_ca_note(struct joiner *joiner, const json_t *answer)
{
    struct backup_settings settings;

    if (json_given(joiner->bucket_ca, "pem") != NULL || !backup_configured(answer, &settings) ||
        settings.type != REPOSITORY_S3 || settings.s3_ca_file[0] != '/')
        return;
    json_replace(&joiner->bucket_ca, json_pack("{s:s, s:o*}", "path", settings.s3_ca_file, "pem",
                                               chain_only_certificates(member_text(answer, "s3_ca"))));
}

static bool has_certificate_name(const char *path)
{
    static const char *const endings[] = {".crt", ".pem", ".cer", ".cert", NULL};
    const char *ending = strrchr(path, '.');

    return ending != NULL && text_listed(endings, ending);
}

/* Returns why the file was not written, or NULL. */
static const char *store(const struct setup *setup, const char *path, const char *pem)
{
    int error;

    if (pem[0] == '\0')
        return "no member has sent it";
    if (!has_certificate_name(path))
        return "`join` writes only files that end in .crt, .pem, .cer or .cert";
    error = file_store_public(setup, path, pem);
    return error != 0 ? strerror(error) : NULL;
}

void bucket_ca_write(struct joiner *joiner)
{
    struct setup *setup = &joiner->setup;
    const char *path = member_text(joiner->bucket_ca, "path"), *obstacle = NULL;
    struct stat st;

    if (joiner->bucket_ca == NULL)
        return;
    if (lstat(path, &st) != 0) {
        obstacle = errno == ENOENT ? store(setup, path, member_text(joiner->bucket_ca, "pem")) : strerror(errno);
        if (obstacle == NULL)
            setup_say(setup, "Wrote %s, the CA of the backups' bucket.", path);
    }
    if (obstacle == NULL && !account_can(setup, "-r", path))
        obstacle = "PostgreSQL's user cannot read it here";
    if (obstacle != NULL) {
        setup_warn(setup,
                   "this host cannot archive or restore without %s, the CA of the backups' bucket: %s. "
                   "Copy it from a member, and let the user %s read it",
                   path, obstacle, setup->user);
    }
}
