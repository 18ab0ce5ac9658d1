/* Runs other programs for the setup commands, with a fixed environment and a time limit, and if wanted as the agent's
 * user. Their output is captured, so that an error message can quote it. */
#include "os/program.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "private.h"

#include <errno.h>
#include <grp.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

#define SOCKET_DIR "/var/run/postgresql"

enum {
    QUICK_MS = 120 * 1000,
    PATIENT_MS = 3600 * 1000,
    OUTPUT_MAX = 16 << 20,
    QUOTED_MAX = 2000,
};

bool systemd_runs(void)
{
    return access("/run/systemd/system", F_OK) == 0;
}

/* Runs in the child before exec. `setup` is NULL if the program keeps our user. */
static bool prepare(const void *setup)
{
    const struct setup *s = setup;

    signal(SIGPIPE, SIG_DFL);
    return chdir("/") == 0 && (s == NULL || geteuid() == s->uid ||
                               (initgroups(s->user, s->gid) == 0 && setgid(s->gid) == 0 && setuid(s->uid) == 0));
}

bool setup_run(const struct setup *s, const struct setup_command *command, struct buf *output)
{
    char path[] = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", locale[] = "LC_ALL=C";
    const struct program program = {.argv = command->argv,
                                    .environment = (char *[]){path, locale, NULL},
                                    .input = command->input != NULL ? command->input : "",
                                    .capture = CAPTURE_STDOUT | CAPTURE_STDERR,
                                    .limit_ms = command->patient ? PATIENT_MS : QUICK_MS,
                                    .prepare = prepare,
                                    .ctx = command->as_account ? s : NULL};
    int status;

    buf_init(output, OUTPUT_MAX);
    status = program_run(&program, output);
    if (status < 0 && errno != ETIMEDOUT)
        buf_printf(output, "%s", strerror(errno));
    while (output->len > 0 && output->bytes[output->len - 1] == '\n')
        output->len--;
    return status == 0 && !output->failed;
}

bool setup_run_as_account(const void *setup, const char *const *argv, struct buf *output)
{
    return setup_run(setup, &(struct setup_command){.argv = argv, .as_account = true}, output);
}

int program_require(struct setup *s, const struct setup_command *program)
{
    buf_auto output = {0}, command = {.max = OUTPUT_MAX};

    if (setup_run(s, program, &output))
        return 0;
    for (const char *const *word = program->argv; *word != NULL; word++)
        buf_printf(&command, "%s%s", word == program->argv ? "" : " ", *word);
    return setup_fail(s, SETUP_FAILED, "`%s` failed: %.*s", buf_cstr(&command), QUOTED_MAX, buf_cstr(&output));
}

bool program_succeeds(const struct setup *s, const char *const *argv, bool as_account)
{
    buf_auto output = {0};

    return setup_run(s, &(struct setup_command){.argv = argv, .as_account = as_account}, &output);
}

bool account_can(const struct setup *s, const char *test, const char *path)
{
    return program_succeeds(s, (const char *[]){"test", test, path, NULL}, true);
}

int systemctl(struct setup *s, const char *action, const char *first, const char *second)
{
    const char *const argv[] = {"systemctl", action, first, second, NULL};

    return program_require(s, &(struct setup_command){.argv = argv, .patient = true});
}

const char *setup_socket_dir(const struct setup *s)
{
    return account_can(s, "-w", SOCKET_DIR) ? SOCKET_DIR : "/tmp";
}
