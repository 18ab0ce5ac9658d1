/* `backup setup`: makes the new section `backup` from the stored one and the options, and hands over its secrets. */

#include "backup.h"

#include "cli/client/move_losses.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/setup/hardware.h"
#include "cli/setup/init.h"
#include "os/fs.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/join/authority.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Each is an option, with dashes for underscores. The first ones describe the repository. */
static const char *const keys[] = {"stanza",       "s3_endpoint", "s3_region",  "s3_uri_style",
                                   "s3_ca_file",   "keep",        "full_every", "incremental_every",
                                   "verify_every", "start_time",  "processes"};
enum { REPOSITORY_KEYS = 5 };

void repository_options(const struct cli *cli, const char *scope, json_t *section)
{
    char stanza[NAME_LEN];

    snprintf(stanza, sizeof(stanza), "%s", scope);
    for (char *at = stanza; *at != '\0'; at++)
        *at = isalnum((unsigned char)*at) || *at == '_' ? *at : '-';
    if (json_given(section, "stanza") == NULL)
        json_object_set_new(section, "stanza", json_string(stanza));
    for (size_t i = 0; i < LENGTH_OF(keys); i++) {
        char option[NAME_LEN];

        snprintf(option, sizeof(option), "%s", keys[i]);
        for (char *at = strchr(option, '_'); at != NULL; at = strchr(at, '_'))
            *at = '-';
        if (cli_text(cli, option) != NULL)
            json_object_set_new(section, keys[i], json_string(cli_text(cli, option)));
    }
}

/* Reads secret[key] from the option's file, else from the variable, else from a prompt. If `question` is NULL, the
 * secret is optional. Returns 0 or the exit code. */
static int read_secret(const struct cli *cli, json_t *secret, const char *key, const char *option, const char *variable,
                       const char *question, bool in_use)
{
    const char *path = cli_text(cli, option), *given = cli_environ(cli, variable), *flaw = NULL;
    const char *source = path != NULL ? path : (given != NULL ? variable : "the answer");
    text_auto *text = NULL;

    if (path == NULL && given == NULL && question == NULL)
        return 0;
    if (path != NULL) {
        text = file_secret(path, true, &flaw);
        if (text == NULL)
            return cli_error(cli, "cannot read %s: %s", path, strerror(errno));
    } else {
        text = given != NULL ? strdup(given) : cli_ask_secret(cli, question, cli->io.err);
        if (text != NULL)
            flaw = utf8_trim_secret(text, strlen(text));
    }
    if (text == NULL || (flaw == NULL && text[0] == '\0'))
        return cli_error(cli, "expected one line from --%s or %s", option, variable);
    text[strcspn(text, "\r\n")] = '\0';
    if ((flaw != NULL && !in_use) || text[0] == '\0' || json_object_set_new(secret, key, json_string(text)) != 0)
        return cli_error(cli, "%s has %s; expected one line of plain UTF-8 without invisible characters", source, flaw);
    if (flaw != NULL)
        fprintf(cli->io.err, "Warning: %s has %s; keep it as it is, if the backups were set up so\n", source, flaw);
    return 0;
}

int repository_secrets(const struct cli *cli, bool need_keys, bool in_use, json_t *secret)
{
    return read_secret(cli, secret, "s3_key", "s3-key-file", "PGQUORUM_S3_KEY", need_keys ? "S3 access key ID: " : NULL,
                       false) ||
           read_secret(cli, secret, "s3_secret", "s3-secret-file", "PGQUORUM_S3_SECRET",
                       json_given(secret, "s3_key") != NULL ? "S3 secret access key: " : NULL, false) ||
           read_secret(cli, secret, "cipher", "passphrase-file", "PGQUORUM_BACKUP_PASSPHRASE", NULL, in_use);
}

/* Whether the repository moves to another member. That needs a new certificate authority, because the authority's
 * secret names the one witness that may have it. */
static bool gets_new_holder(const char *repository, const char *before)
{
    size_t len = strcspn(repository, "/");

    return starts_with(repository, "member:") && (len != strcspn(before, "/") || strncmp(repository, before, len) != 0);
}

/* Without an option, the members decide anew for another stanza, unless the owner has turned blocks off. */
static void set_blocks(const struct cli *cli, const json_t *stored, json_t *section)
{
    bool same_stanza = member_is(stored, "repository", member_text(section, "repository")) &&
                       member_is(stored, "stanza", member_text(section, "stanza"));

    if (cli_flag(cli, "blocks") || cli_flag(cli, "no-blocks"))
        json_add(section, "blocks", json_boolean(cli_flag(cli, "blocks")));
    else if (!same_stanza && member_flag(section, "blocks"))
        json_object_del(section, "blocks");
}

/* Builds the new section `backup`. A change of repository keeps the schedule, and drops all that belonged to the former
 * repository. */
static json_t *new_section(const struct cli *cli, const struct cluster *c, const json_t *stored)
{
    json_t *section = json_given(stored, "repository") != NULL ? json_deep_copy(stored) : json_object();
    const char *repository = cli_text(cli, "repository");

    if (repository != NULL && strcmp(repository, member_text(section, "repository")) != 0) {
        for (size_t i = 0; i < REPOSITORY_KEYS; i++)
            json_object_del(section, keys[i]);
        json_object_del(section, "secret");
        json_object_del(section, "cipher_secret");
        if (gets_new_holder(repository, member_text(stored, "repository")))
            json_object_del(section, "authority");
        json_object_set_new(section, "repository", json_string(repository));
    }
    if (repository != NULL) /* only a repository that is named may be empty */
        json_object_set_new(section, "repository_id", json_null());
    json_object_set(section, "give_up_wal", json_given(stored, "give_up_wal")); /* it may precede the first setup */
    repository_options(cli, c->api.scope, section);
    set_blocks(cli, stored, section);
    return section;
}

/* Of the witnesses, only one that holds the repository gets a secret. */
int backup_hand_over(const struct cli *cli, const struct backup_settings *s, json_t *section, const char *key,
                     json_t *value)
{
    char *text = json_dumps(value, JSON_COMPACT), id[SECRET_ID_LEN];
    int rv = text != NULL ? cli_secret_add(cli, "backup", text, s->type == REPOSITORY_MEMBER ? s->place : "", id)
                          : cli_error(cli, "cannot generate a key");

    if (rv == 0)
        json_object_set_new(section, key, json_string(id));
    free(text);
    json_decref(value);
    return rv;
}

/* Adds the IDs of the secrets to the section. */
static int hand_over_secrets(const struct cli *cli, json_t *section, const json_t *secret)
{
    struct backup_settings s;
    char errmsg[ERRMSG_LEN] = "no repository is named";
    int rv = backup_settings_parse(section, &s, errmsg) != 0 ? cli_error(cli, "%s", errmsg) : 0;

    if (rv == 0 && s.type == REPOSITORY_S3 && json_given(secret, "s3_key") != NULL) {
        rv = backup_hand_over(cli, &s, section, "secret",
                              json_pack("{s:s, s:s}", "s3_key", member_text(secret, "s3_key"), "s3_secret",
                                        member_text(secret, "s3_secret")));
    }
    if (rv == 0 && json_given(secret, "cipher") != NULL) {
        rv = backup_hand_over(cli, &s, section, "cipher_secret",
                              json_pack("{s:s}", "cipher", member_text(secret, "cipher")));
    }
    if (rv == 0 && json_given(section, "authority") == NULL)
        rv = backup_hand_over(cli, &s, section, "authority", certificate_authority("backups", NULL, VALIDITY_LASTING));
    return rv;
}

static json_t *arguments_for(const struct cli *cli, json_t *section, bool take_over)
{
    bool extend_keep = cli_flag(cli, "take-over-stanza") && cli_text(cli, "keep") == NULL;

    return json_pack("{s:O, s:b, s:b, s:b}", "settings", section, "replace", cli_flag(cli, "replace-archive-command"),
                     "take_over", take_over, "extend_keep", extend_keep);
}

int backup_follow(const struct cli *cli, const struct cluster *c, const char *kind, json_t *arguments)
{
    bool only_check = member_flag(arguments, "check_new"); /* if it passes, the setup's own record follows */
    struct cli quiet = *cli;
    document_auto struct api_procedure last = {0};
    int rv;

    quiet.io.out = wants_json(cli) ? cli->io.err : cli->io.out;
    rv = procedure_run_for(&quiet, c, kind, arguments, "the procedure has not succeeded", &last);
    json_decref(arguments);
    if (last.present && wants_json(cli) && (rv != 0 || !only_check))
        objects_print(cli->io.out, FORMAT_JSON, api_procedure_json(&last));
    return rv;
}

static int run_setup(const struct cli *cli, const struct cluster *c, json_t *section, bool take_over)
{
    int rv = backup_follow(cli, c, PROCEDURE_BACKUP_SETUP, arguments_for(cli, section, take_over));

    if (rv == 0)
        way_back_show(cli, c->api.scope, section);
    return rv;
}

int backup_setup_run(const struct cli *cli, const struct cluster *c, json_t *section, const json_t *secret,
                     bool take_over)
{
    if (hand_over_secrets(cli, section, secret) != 0)
        return 1;
    return run_setup(cli, c, section, take_over);
}

/* Runs the checks of the setup, and changes nothing. */
static int check_new_stanza(const struct cli *cli, const struct cluster *c, json_t *section)
{
    json_t *arguments = arguments_for(cli, section, false);

    json_add_true(arguments, "check_new", true);
    return backup_follow(cli, c, PROCEDURE_BACKUP_SETUP, arguments);
}

/* A new passphrase is printed only once the checks have passed, lest it replace the one that the owner keeps for an
 * existing stanza. It is printed before anything is encrypted with it, since the setup outlives this command. */
static int set_up(const struct cli *cli, const struct cluster *c, const struct backup_settings *s, const json_t *stored,
                  json_t *section)
{
    bool stays = json_given(stored, "cipher_secret") != NULL && !cli_flag(cli, "no-encrypt");
    bool take_over = cli_flag(cli, "take-over-stanza");
    json_auto_t *secret = json_object();
    bool generate;

    if (repository_secrets(cli, s->type == REPOSITORY_S3 && s->secret[0] == '\0', s->encrypted || take_over, secret))
        return 1;
    generate = (cli_flag(cli, "encrypt") || stays) && !s->encrypted && json_given(secret, "cipher") == NULL;
    if (generate && json_object_set_new(secret, "cipher", new_secret()) != 0)
        return cli_error(cli, "cannot generate a passphrase");
    if (hand_over_secrets(cli, section, secret) != 0 || (generate && check_new_stanza(cli, c, section) != 0))
        return 1;
    if (json_given(secret, "cipher") != NULL) {
        fprintf(cli->io.err,
                "Keep this OFF the cluster. Without it, no backup can be restored once the hosts are lost:\n"
                "  repository  %s\n  stanza      %s\n  passphrase  %s\n%s"
                "If you have to repeat this command, give it that passphrase with --passphrase-file.\n",
                s->repository, s->stanza, generate ? member_text(secret, "cipher") : "(the one that you gave)",
                s->type == REPOSITORY_S3 ? "  and the bucket's endpoint and keys\n" : "");
    }
    return run_setup(cli, c, section, take_over);
}

static int confirm(const struct cli *cli, const json_t *stored)
{
    bool agreed = json_given(stored, "repository") != NULL || !cli->terminal || cli_flag(cli, "force");

    if (!agreed && prompt_confirm(cli, &agreed,
                                  "Unless archive_mode is on, this restarts PostgreSQL on each member in "
                                  "turn, usually with a switchover. Continue?") != 0)
        return 1;
    return agreed ? 0 : cli_error(cli, "nothing was changed");
}

static bool data_is_on_card(const struct cli *cli)
{
    const char *data_dir = cli->config->postgresql.data_dir;

    return data_dir != NULL && hardware_disk_is_card("", hardware_disk(data_dir).device);
}

int backup_setup(const struct cli *cli, const struct cluster *c)
{
    struct backup_settings settings;
    char errmsg[ERRMSG_LEN] = "Missing option --repository";
    json_auto_t *config = NULL, *section = NULL;
    json_t *stored;
    int rv;

    if (cli_flag(cli, "blocks") && cli_flag(cli, "no-blocks"))
        return cli_usage_error(cli, "--blocks and --no-blocks exclude each other.");
    if (cluster_need_quorum(cli, c) != 0)
        return 1;
    config = request_read(cli, c, "/config", JSON_OBJECT, "the configuration");
    if (config == NULL)
        return 1;
    stored = json_object_get(config, "backup");
    section = new_section(cli, c, stored);
    if (backup_settings_parse(section, &settings, errmsg) != 0)
        return cli_usage_error(cli, "%s.", errmsg);
    if (json_given(stored, "repository") == NULL)
        move_losses_warn_of_slots(cli, c);
    rv = confirm(cli, stored);
    if (rv == 0)
        rv = set_up(cli, c, &settings, stored, section);
    if (rv == 0 && json_given(stored, "repository") == NULL && data_is_on_card(cli)) {
        fputs("Note: by default, each minute with a write now costs every host a whole WAL segment. With segments of\n"
              "16 MB that is up to 30 GB a day, which wears out an SD card; see docs/backup/repository.md#disk-wear\n",
              cli->io.err);
    }
    return rv;
}
