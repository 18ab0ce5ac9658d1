/* `pgquorum rotate` replaces the cluster's secrets. It generates the new ones, hands them to this host's agent, and
 * starts the procedure that switches all members (agent/procedures/rotation.h). For secrets that the operator manages,
 * it only prints the steps. */

#include "cli/backup/backup.h"
#include "cli/container/container.h"
#include "cli/internal.h"
#include "cli/setup/init.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/cluster_description.h"
#include "pgquorum/config/dynconf_stored.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/raft/state_rotation.h"

#include <libpq-fe.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#define RELOAD "and run `systemctl reload pgquorum` there"

static const char *const by_hand[ROTATION_PARTS] = {
    [PART_RAFT] = "1. set raft.accepted_password to a new secret; 2. exchange it with raft.password; 3. remove it; 4. "
                  "run `pgquorum restart-agent`, and revoke all tokens. With certificates, add a new CA to "
                  "raft.cafile, replace the certificates, and remove the old CA instead.",
    [PART_API] = "1. set restapi.authentication.accepted_password to a new password; 2. exchange it with password, "
                 "also in ctl.authentication and in your clients; 3. remove it.",
    [PART_DATABASE] = "1. run `pgquorum pause`, and \\password for each role of postgresql.authentication on the "
                      "primary; 2. write the passwords into the configuration; 3. run `pgquorum resume`, and end the "
                      "sessions of former members with pg_terminate_backend. One whose commit waits for a standby ends "
                      "when the standby confirms it.",
    [PART_POSTGRES] = "run \\password postgres on the primary.",
    [PART_AUTHORITY] = "1. add a new CA to sslrootcert, restapi.cafile and your clients; 2. install certificates that "
                       "it has issued; 3. remove the old CA.",
};

static int choose_parts(struct cli *cli, bool ret[ROTATION_PARTS])
{
    for (unsigned i = 0; i < cli->args.texts_nr; i++) {
        unsigned part = 0;

        while (part < ROTATION_PARTS && strcmp(rotation_parts[part], cli->args.texts[i]) != 0)
            part++;
        if (part == ROTATION_PARTS || part == PART_POSTGRES)
            return cli_usage_error(cli, "Expected raft, api, database or authority.");
        ret[part] = true;
    }
    if (cli_flag(cli, "finish") &&
        (cli->args.texts_nr > ret[PART_AUTHORITY] || cli_flag(cli, "postgres") || cli_flag(cli, "done-by-hand")))
        return cli_usage_error(cli, "--finish only completes the change of the CA.");
    for (unsigned part = 0; part < ROTATION_PARTS && cli->args.texts_nr == 0; part++)
        ret[part] = part == PART_AUTHORITY || !cli_flag(cli, "finish");
    ret[PART_POSTGRES] = cli_flag(cli, "postgres");
    ret[PART_DATABASE] |= ret[PART_POSTGRES];
    return 0;
}

static int check_ownership(const struct cli *cli, const bool parts[ROTATION_PARTS])
{
    const char *why = NULL;

    if (container_file(cli) != NULL) {
        return cli_error(cli, "nothing was changed: the secrets follow from PGQUORUM_SECRET, with which a new or "
                              "emptied volume joins. To replace it, see "
                              "docs/layouts/containers.md#a-lost-or-leaked-secret");
    }
    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        const char *own = parts[part] ? document_text(cli->config->foreign, rotation_parts[part]) : NULL;

        if (own != NULL && why == NULL)
            cli_say(cli, "Take each step on every member before the next, " RELOAD ".");
        if (own != NULL)
            cli_say(cli, "\n%s (%s): %s", rotation_parts[part], own, by_hand[part]);
        why = own != NULL ? own : why;
    }
    if (why == NULL)
        return 0;
    cli_say(cli, "\nAfterwards, `pgquorum rotate --done-by-hand` records it. Both also take single names.");
    return cli_error(cli, "nothing was changed, because pgquorum does not own these secrets");
}

/* Adds a password, and the verifier that PostgreSQL gets in its place. */
static bool add_password(json_t *secret, const char *key, const char *verifier_key)
{
    PGconn *none = PQconnectStart("no=connection"); /* libpq wants an object, though not one that is connected */
    char *verifier = json_object_set_new(secret, key, new_secret()) == 0
                         ? PQencryptPasswordConn(none, member_text(secret, key), "", INIT_METHOD)
                         : NULL;
    bool good = json_object_set_new(secret, verifier_key, json_string(verifier)) == 0;

    PQfreemem(verifier);
    PQfinish(none);
    return good;
}

static bool wants_lasting(const struct cluster *c)
{
    text_auto *text = json_dumps(json_object_get(c->state, "config"), 0);
    struct dynconf d = {0};
    bool lasting = text != NULL && dynconf_parse_stored(text, NULL, &d, NULL, (char[ERRMSG_LEN]){0}) == 0 &&
                   d.lasting_certificates;

    dynconf_close(&d);
    return lasting;
}

static int hand_over(const struct cli *cli, const struct cluster *c, enum rotation_part part, json_t *arguments)
{
    struct validity validity = wants_lasting(c) ? VALIDITY_LASTING : validity_of_ten_years(time(NULL));
    char subject[2 * NAME_LEN], id[SECRET_ID_LEN];
    json_auto_t *secret = NULL;
    text_auto *text = NULL;
    int rv;

    /* Some clients cannot tell two authorities of one name apart. */
    snprintf(subject, sizeof(subject), "%.40s %lld", cli->config->scope, (long long)time(NULL));
    secret = part == PART_AUTHORITY ? certificate_authority(subject, NULL, validity) : json_object();
    if ((part == PART_AUTHORITY || add_password(secret, "password", "verifier")) &&
        (part != PART_DATABASE || add_password(secret, "replication_password", "replication_verifier")))
        text = json_dumps(secret, JSON_COMPACT);
    if (text == NULL)
        return cli_error(cli, "cannot generate a secret");
    rv = cli_secret_add(cli, rotation_parts[part], text, rotation_for_witness(part) ? SECRET_EVERY_WITNESS : "", id);
    if (rv == 0)
        json_object_set_new(arguments, rotation_parts[part], json_string(id));
    return rv;
}

static bool has_backups(const struct cluster *c, struct backup_settings *ret)
{
    return backup_configured(json_object_get(c->state, "config"), ret) && ret->authority[0] != '\0';
}

/* The authority of backups is always ours and has no clients, so it changes at once, also with --done-by-hand. */
static int make_arguments(const struct cli *cli, const struct cluster *c, const bool parts[ROTATION_PARTS],
                          json_t *arguments)
{
    struct backup_settings backup;
    const struct config *config = cli->config;
    bool authority = file_is_named(config->restapi.cafile, CLUSTER_CA_CERT) ||
                     file_is_named(config->postgresql.replication.sslrootcert, CLUSTER_CA_CERT);
    int rv = 0;

    if (parts[PART_AUTHORITY] && !cli_flag(cli, "finish") && has_backups(c, &backup)) {
        rv = backup_hand_over(cli, &backup, arguments, "backups",
                              certificate_authority("backups", NULL, VALIDITY_LASTING));
    }
    for (unsigned part = 0; part < ROTATION_PARTS && rv == 0; part++) {
        if (!parts[part])
            continue;
        if (cli_flag(cli, "finish")) {
            json_object_set_new(arguments, rotation_parts[part], json_string(ROTATION_FINISH));
        } else if (cli_flag(cli, "done-by-hand") ||
                   (part == PART_AUTHORITY && !authority && config->postgresql.data_dir != NULL)) {
            json_object_set_new(arguments, rotation_parts[part], json_true());
        } else {
            rv = hand_over(cli, c, part, arguments);
            if (rv == 0 && part == PART_AUTHORITY && !cli_flag(cli, "now"))
                json_object_set_new(arguments, "trust_only", json_true());
        }
    }
    return rv;
}

/* Has the operator confirm the list of members, because a removed host that still has the Raft secret may have joined
 * again. */
static int confirm(const struct cli *cli, const struct cluster *c, const bool parts[ROTATION_PARTS])
{
    bool yes = false;

    if (cli_flag(cli, "done-by-hand"))
        return 0;
    /* We always warn, because we cannot see a standby cluster that uses no slot or is disconnected. */
    if (parts[PART_DATABASE] || parts[PART_AUTHORITY]) {
        cli_say(cli, "Warning: this cuts off any standby cluster that follows this one, until you give it the new "
                     "roles and CA; see docs/layouts/standby-cluster.md#after-a-rotation");
    }
    if (parts[PART_AUTHORITY] && cli_flag(cli, "finish")) {
        cli_say(cli,
                "Warning: clients that verify the server by the old CA are locked out, unless they have "
                "today's %s.",
                managed_clients_file(cli->config, (char[PATH_MAX]){0}));
    } else if (parts[PART_AUTHORITY] && cli_flag(cli, "now")) {
        cli_say(cli, "Warning: --now locks out clients that verify the server by the old CA, until you give "
                     "them the new one.");
    }
    if (cli_flag(cli, "force"))
        return 0;
    cli_say(cli, "These members get the new secrets. Remove first any that you do not know:");
    EACH_OF(c->api.members, c->api.members_nr, member)
        cli_say(cli, "  %-20s %s", member->name, member->api_url);
    if (prompt_confirm(cli, &yes,
                       "Rotate? Your own programs are locked out if they use an old secret, such as the "
                       "API password or the replication role") != 0)
        return 1;
    return yes ? 0 : cli_error(cli, "nothing was changed");
}

static void conclude(const struct cli *cli, const struct cluster *c, const json_t *arguments)
{
    const char *clients_file = managed_clients_file(cli->config, (char[PATH_MAX]){0});
    struct backup_settings backup;

    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        bool named = json_object_get(arguments, rotation_parts[part]) != NULL;

        if (part == PART_AUTHORITY && json_given(arguments, "trust_only") != NULL) {
            cli_say(cli,
                    "Not rotated yet: authority. The members trust a new CA, but still use the old one. Give "
                    "clients that verify the server %s, which has both, then run `pgquorum rotate --finish`.",
                    clients_file);
        } else if (member_text(arguments, rotation_parts[part])[0] != '\0') {
            cli_say(cli, "Rotated: %s", rotation_parts[part]);
        } else if (part == PART_POSTGRES && !cli_flag(cli, "finish")) {
            cli_say(cli, "Not rotated: the password of postgres (--postgres), which the first host knows, and each "
                         "host whose file contains it. After an earlier --postgres, every database host does.");
        } else if (!named && !cli_flag(cli, "finish")) {
            cli_say(cli, "Not rotated: %s", rotation_parts[part]);
        }
    }
    if (has_backups(c, &backup) && !cli_flag(cli, "finish")) {
        cli_say(cli, "%s: the CA of the backups",
                member_is(arguments, "backups", backup.authority) ? "Rotated" : "Not rotated");
    }
    if (member_text(arguments, "authority")[0] != '\0' && json_given(arguments, "trust_only") == NULL)
        cli_say(cli, "Clients should now trust only %s.", clients_file);
    if (json_given(json_object_get(c->state, "config"), INSTALLED) != NULL)
        cli_say(cli, "Clients of the database go on seeing the certificates that you have installed.");
    if (cli->config->pgbouncer.manage_access)
        cli_say(cli, "The agents give PgBouncer the password and the certificate in use.");
    cli_say(cli, "Never rotated: other roles, %sthe passphrase and S3 keys of backups, your own certificates.",
            cli->config->pgbouncer.password != NULL ? "pgbouncer.password, " : "");
    cli_say(cli, "`pgquorum validate-config --print` shows the passwords in use; the file keeps the former ones.");
}

int rotate_verb(struct cli *cli)
{
    bool parts[ROTATION_PARTS] = {false};
    json_auto_t *arguments = NULL;
    document_auto struct api_procedure last = {0};
    cluster_auto c = {0};
    int rv = choose_parts(cli, parts);

    if (rv == 0)
        rv = cluster_find(cli, NULL, &c);
    if (rv != 0)
        return rv;
    arguments = json_object();
    if (cli->config->raft.data_dir == NULL) {
        rv = cli_error(cli, "run this command on a member, as root; name its configuration file with -c");
    } else if (cluster_paused(&c)) {
        rv = cli_error(cli, "the cluster is paused; run `pgquorum resume` first");
    } else if (cluster_unreachable_site(&c) != NULL) {
        rv = cli_error(cli, "nothing was changed: the site %s is unreachable, and every member needs the new secrets",
                       cluster_unreachable_site(&c));
    } else if (cli->config->postgresql.data_dir == NULL && (parts[PART_DATABASE] || parts[PART_AUTHORITY])) {
        rv = cli_error(cli, "a witness may not know the database's secrets; run this command on a database host");
    } else if (parts[PART_AUTHORITY] && clock_unset(cli_wall_us(cli)) && !wants_lasting(&c)) {
        rv = cli_error(cli, "nothing was changed: this host's clock is not set, and would date the new CA");
    } else if (!cli_flag(cli, "done-by-hand")) {
        rv = check_ownership(cli, parts);
    }
    if (rv == 0)
        rv = confirm(cli, &c, parts);
    if (rv == 0)
        rv = make_arguments(cli, &c, parts, arguments);
    if (rv == 0) {
        rv = procedure_run(cli, &c, PROCEDURE_ROTATE, arguments,
                           "the rotation has not finished. The cluster works, but the old secrets may still be valid: "
                           "remove the cause and run the command again");
    }
    if (rv != 0 || cli_flag(cli, "done-by-hand"))
        return rv;
    rv = procedure_refresh(cli, &c, PROCEDURE_ROTATE, &last);
    if (rv == 0)
        conclude(cli, &c, arguments);
    return rv;
}
