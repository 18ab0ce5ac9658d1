/* Starts and stops the agent's systemd service for `init`, `join` and `reset`. Where the service cannot be used,
 * the command that starts the agent is printed instead. */
#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "private.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define UNIT "pgquorum.service"
#define DROP_IN_DIR "/etc/systemd/system/" UNIT ".d"
#define DROP_IN DROP_IN_DIR "/joined-as-witness.conf"

static void own_program(char ret[PATH_MAX])
{
    ssize_t len = readlink("/proc/self/exe", ret, PATH_MAX - 1);

    if (len > 0)
        ret[len] = '\0';
    else
        snprintf(ret, PATH_MAX, "pgquorum");
}

/* NULL if the unit can run this node. */
static const char *why_not_systemd(const struct setup *s)
{
    if (!systemd_runs())
        return "This host does not run systemd";
    if (strcmp(s->file, CLI_NODE_FILE) != 0 || strcmp(s->user, "postgres") != 0)
        return UNIT " runs only " CLI_NODE_FILE ", as the user postgres";
    if (geteuid() != 0)
        return "Only root can start " UNIT;
    if (!program_succeeds(s, (const char *[]){"systemctl", "cat", UNIT, NULL}, false))
        return UNIT " is not installed";
    return NULL;
}

void append_shell_words(struct buf *out, const char *const *words)
{
    for (; *words != NULL; words++)
        buf_shell_word(out, *words);
}

void setup_warn_of_options(struct setup *s)
{
    char port[16], raft_port[16], api_port[16];
    const char *const options[][2] = {{"--name", s->name},
                                      {"--site", s->site},
                                      {"--address", s->address},
                                      {"--raft-port", raft_port},
                                      {"--api-port", api_port},
                                      {"--raft-data-dir", s->raft_dir},
                                      {"--port", s->witness ? "" : port},
                                      {"--data-dir", s->witness ? "" : s->data_dir},
                                      {"--bin-dir", s->witness ? "" : s->bin_dir}};
    buf_auto words = {.max = (size_t)8 * PATH_MAX};

    snprintf(port, sizeof(port), "%d", s->port);
    snprintf(raft_port, sizeof(raft_port), "%d", s->raft_port);
    snprintf(api_port, sizeof(api_port), "%d", s->api_port);
    for (size_t i = 0; i < LENGTH_OF(options); i++) {
        if (options[i][1][0] != '\0')
            append_shell_words(&words, (const char *const[]){options[i][0], options[i][1], NULL});
    }
    setup_warn(s,
               "this host has been reset, so `%s` no longer knows its settings. To keep them, repeat it with these "
               "options: %s",
               s->command, buf_cstr(&words));
}

static void print_command(struct setup *s, const char *why)
{
    /* A virtual IP needs capabilities, which only root can grant. */
    bool vip = !s->witness && s->cli->config->vip.address != NULL, as_root = vip || geteuid() != s->uid;
    char program[PATH_MAX], gid[16];
    const char *const runuser[] = {"runuser", "-u", s->user, "--", NULL};
    const char *const setpriv[] = {"setpriv",
                                   "--reuid",
                                   s->user,
                                   "--regid",
                                   gid,
                                   "--init-groups",
                                   "--reset-env",
                                   "--inh-caps=+net_admin,+net_raw",
                                   "--ambient-caps=+net_admin,+net_raw",
                                   NULL};
    const char *const agent[] = {program, s->witness ? "witness" : "run", s->file, NULL};
    buf_auto command = {.max = 8 * PATH_MAX};

    own_program(program);
    snprintf(gid, sizeof(gid), "%u", (unsigned)s->gid);
    if (as_root)
        append_shell_words(&command, vip ? setpriv : runuser);
    append_shell_words(&command, agent);
    json_object_set_new(s->result, "start_command", json_string(buf_cstr(&command)));
    setup_say(s, "%s, so the agent was not started. Start it%s, and at every boot, with:\n\n    %s\n", why,
              as_root ? " as root" : "", buf_cstr(&command));
    setup_say(s, "Then repeat this `pgquorum %s` command to finish.", s->command);
}

/* A witness gets a drop-in that changes the unit's command. A database host loses such a drop-in, if it has one. */
static int configure_unit(struct setup *s)
{
    const struct setup root = {.uid = 0, .gid = 0};
    char program[PATH_MAX], text[2 * PATH_MAX];
    int rv;

    if (!s->witness)
        return file_remove(s, DROP_IN) ? systemctl(s, "daemon-reload", NULL, NULL) : 0;
    rv = directory_make(s, DROP_IN_DIR, false);
    if (rv != 0)
        return rv;
    own_program(program);
    snprintf(text, sizeof(text), SETUP_SIGNATURE "[Service]\nExecStart=\nExecStart=\"%s\" witness " CLI_NODE_FILE "\n",
             s->command, program);
    rv = write_outcome(s, DROP_IN, file_store(&root, DROP_IN, text, 0644));
    return rv == 0 ? systemctl(s, "daemon-reload", NULL, NULL) : rv;
}

int setup_start(struct setup *s)
{
    const char *why = cli_flag(s->cli, "no-start") ? "--no-start was given" : why_not_systemd(s);
    json_auto_t *answer = setup_get(s, "/raft");
    int rv;

    s->running = answer != NULL;
    if (s->running)
        return 0;
    if (why != NULL) {
        print_command(s, why);
        return 0;
    }
    s->changed = true;
    rv = configure_unit(s);
    if (rv != 0)
        return rv;
    rv = systemctl(s, "enable", "--now", UNIT);
    if (rv != 0) {
        setup_say(s, "`journalctl -u pgquorum` shows why. Correct it and repeat this command.");
        return rv;
    }
    s->running = true;
    setup_say(s, "Started " UNIT ", which also starts at boot.");
    return 0;
}

int setup_stop(struct setup *s)
{
    int rv;

    if (why_not_systemd(s) != NULL)
        return 0;
    s->changed = true;
    rv = systemctl(s, "disable", "--now", UNIT);
    if (rv == 0)
        setup_say(s, "Stopped " UNIT ", which no longer starts at boot.");
    return rv == 0 ? pgbouncer_stop(s) : rv;
}

int setup_restore_unit(struct setup *s)
{
    if (why_not_systemd(s) != NULL || file_commit(s, DROP_IN, DROP_IN ".reset") != 0)
        return 0;
    return systemctl(s, "daemon-reload", NULL, NULL);
}
