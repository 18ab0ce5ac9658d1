/* Prints the command that restores a cluster on new hosts. Only that cluster knows its options. */

#include "backup.h"

#include "cli/internal.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/config.h"

#include <stdio.h>

#define PASSPHRASE_FILE "passphrase.txt"

static void add_option(struct buf *command, const char *option, const char *value)
{
    if (value[0] == '\0')
        return;
    buf_shell_word(command, option);
    buf_shell_word(command, value);
}

void way_back_command(const struct cli *cli, const char *scope, const struct backup_settings *s, struct buf *out)
{
    buf_printf(out, "sudo pgquorum init");
    add_option(out, "--from-backup", s->type == REPOSITORY_MEMBER ? s->path : s->repository);
    add_option(out, "--stanza", s->stanza);
    add_option(out, "--scope", scope);
    if (s->type == REPOSITORY_S3) {
        add_option(out, "--s3-endpoint", s->s3_endpoint);
        add_option(out, "--s3-region", s->s3_region);
        add_option(out, "--s3-uri-style", s->s3_uri_style);
        add_option(out, "--s3-ca-file", s->s3_ca_file);
    }
    if (s->encrypted)
        add_option(out, "--passphrase-file", PASSPHRASE_FILE);
    if (cli->config != NULL && cli->config->pgbouncer.manage_access) {
        buf_shell_word(out, "--pgbouncer");
        if (!same_text(cli->config->pgbouncer.pool_mode, "session"))
            add_option(out, "--pool-mode", "transaction");
    }
    buf_shell_word(out, "--original-gone");
}

const char *way_back_needs(const struct backup_settings *s, char ret[WAY_BACK_LEN])
{
    const char *ca_file = s->s3_ca_file[0] != '\0' ? ", and needs that CA file" : "";

    if (s->type == REPOSITORY_MEMBER)
        snprintf(ret, WAY_BACK_LEN, "That host needs a copy of %s from %s, at the same path.", s->path, s->place);
    else if (s->type == REPOSITORY_DIRECTORY)
        snprintf(ret, WAY_BACK_LEN, "That host needs %s, or a copy of it at the same path.", s->path);
    else
        snprintf(ret, WAY_BACK_LEN, "It asks for the bucket's keys%s.", ca_file);
    if (s->encrypted)
        text_append(ret, WAY_BACK_LEN, "\nFirst write the passphrase into " PASSPHRASE_FILE " there.");
    return ret;
}

void way_back_show(const struct cli *cli, const char *scope, const json_t *section)
{
    FILE *out = wants_json(cli) ? cli->io.err : cli->io.out;
    buf_auto command = {.max = CONFIG_LEN_MAX};
    struct backup_settings s;
    char needs[WAY_BACK_LEN];

    if (backup_settings_parse(section, &s, NULL) != 0)
        return;
    way_back_command(cli, scope, &s, &command);
    fputs("\nKeep this OFF the cluster. If all hosts are gone, it restores the cluster on a new one:\n", out);
    fprintf(out, "\n    %s\n\n", buf_cstr(&command));
    fprintf(out, "%s\n", way_back_needs(&s, needs));
    fputs("To try it while this cluster runs, leave out --original-gone.\n", out);
}
