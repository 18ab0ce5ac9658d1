#include "private.h"

#include <errno.h>
#include <grp.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { POLL_MS = 5,
       QUICK_MS = 120 * 1000,
       PATIENT_MS = 3600 * 1000,
       GRACE_MS = 10 * 1000,
       OUTPUT_MAX = 16 << 20,
       QUOTED_MAX = 2000,
       NOT_STARTED = 127,
};

bool systemd_runs(void)
{
    return access("/run/systemd/system", F_OK) == 0;
}

static void execute(const struct setup *s, const struct program *program, int input, int output)
{
    char path[] = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", locale[] = "LC_ALL=C";
    char *variables[] = {path, locale, NULL};
    bool ready = dup2(input, STDIN_FILENO) >= 0 && dup2(output, STDOUT_FILENO) >= 0 &&
                 dup2(output, STDERR_FILENO) >= 0 && chdir("/") == 0;

    if (ready && program->as_account && geteuid() != s->uid)
        ready = initgroups(s->user, s->gid) == 0 && setgid(s->gid) == 0 && setuid(s->uid) == 0;
    signal(SIGPIPE, SIG_DFL);
    environ = variables;
    if (ready)
        execvp(program->argv[0], (char *const *)program->argv);
    dprintf(STDERR_FILENO, "%s\n", strerror(errno));
    _exit(NOT_STARTED);
}

static bool succeeds(pid_t pid, unsigned limit_ms)
{
    int status = -1;

    for (unsigned waited_ms = 0; waitpid(pid, &status, WNOHANG) == 0; waited_ms += POLL_MS) {
        if (waited_ms == limit_ms)
            kill(pid, SIGTERM);
        if (waited_ms > limit_ms + GRACE_MS) {
            kill(pid, SIGKILL);
            return false;
        }
        cli_sleep_ms(POLL_MS);
    }
    return status == 0;
}

/* Input and output are files in memory: a pipe would stay open in a daemon that the program starts. */
bool program_run(const struct setup *s, const struct program *program, struct buf *output)
{
    int in = memfd_create("input", MFD_CLOEXEC), out = memfd_create("output", MFD_CLOEXEC);
    const char *input = program->input != NULL ? program->input : "";
    char bytes[4096];
    bool ok = false;
    pid_t pid = -1;
    ssize_t n;

    buf_init(output, OUTPUT_MAX);
    if (in >= 0 && out >= 0 && pwrite(in, input, strlen(input), 0) == (ssize_t)strlen(input))
        pid = fork();
    if (pid == 0)
        execute(s, program, in, out);
    if (pid < 0)
        buf_printf(output, "%s", strerror(errno));
    else
        ok = succeeds(pid, program->patient ? PATIENT_MS : QUICK_MS);
    while (out >= 0 && !output->failed && (n = pread(out, bytes, sizeof(bytes), (off_t)output->len)) > 0)
        buf_append(output, bytes, (size_t)n);
    while (output->len > 0 && output->bytes[output->len - 1] == '\n')
        output->len--;
    if (in >= 0)
        close(in);
    if (out >= 0)
        close(out);
    return ok && !output->failed;
}

int program_require(struct setup *s, const struct program *program)
{
    struct buf output, command;
    int rv = 0;

    if (!program_run(s, program, &output)) {
        buf_init(&command, OUTPUT_MAX);
        for (const char *const *word = program->argv; *word != NULL; word++)
            buf_printf(&command, "%s%s", word == program->argv ? "" : " ", *word);
        rv = setup_fail(s, SETUP_FAILED, "`%s` failed: %.*s", buf_cstr(&command), QUOTED_MAX, buf_cstr(&output));
        buf_close(&command);
    }
    buf_close(&output);
    return rv;
}

bool account_can(const struct setup *s, const char *test, const char *path)
{
    const char *const argv[] = {"test", test, path, NULL};
    struct buf output;
    bool can = program_run(s, &(struct program){.argv = argv, .as_account = true}, &output);

    buf_close(&output);
    return can;
}
