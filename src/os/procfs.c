/* Reads /proc, and recognizes PostgreSQL's processes by their titles. Titles are "postgres: CLUSTER: KIND ACTIVITY" or
 * "postgres: CLUSTER: USER DATABASE HOST ACTIVITY". With update_process_title = off only ACTIVITY is missing. */

#include "procfs.h"

#include "fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"

#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Field numbers in /proc/PID/stat. */
enum {
    STAT_STATE = 3,
    STAT_PARENT = 4,
    STAT_MINFLT = 10, /* three more counts of faults follow */
    STAT_UTIME = 14,  /* stime, cutime and cstime follow */
    STAT_START = 22
};
enum { STAT_LEN = 1024, DESCENDANTS_MAX = 32, WORKERS_MAX = 1024 };

/* Reads the thread's file, since the process's own counters include its ended children. Empty if unreadable. */
static void read_text(int pid, const char *name, char *ret, size_t size)
{
    char path[96];

    snprintf(path, sizeof(path), "/proc/%d/task/%d/%s", pid, pid, name);
    (void)file_head(path, ret, size);
}

static void read_title(int pid, char ret[PROCFS_TITLE_LEN])
{
    read_text(pid, "cmdline", ret, PROCFS_TITLE_LEN);
    for (size_t n = strlen(ret); n > 0 && ret[n - 1] == ' '; n--)
        ret[n - 1] = '\0';
}

uint64_t number_after(const char *text, const char *label, int base)
{
    const char *at = strstr(text, label);

    return at != NULL ? strtoull(at + strlen(label), NULL, base) : 0;
}

/* NULL if the text ends before that field. */
static const char *stat_field(const char *text, unsigned number)
{
    const char *at = strrchr(text, ')'); /* the name may hold blanks and parentheses */

    for (unsigned field = 2; at != NULL && field < number; field++)
        at = strchr(at + 1, ' ');
    return at != NULL ? at + 1 : NULL;
}

static uint64_t stat_sum(const char *text, unsigned first, unsigned n)
{
    uint64_t sum = 0;

    for (unsigned i = 0; i < n; i++) {
        const char *at = stat_field(text, first + i);

        if (at == NULL)
            break;
        sum += strtoull(at, NULL, 10);
    }
    return sum;
}

void procfs_sample(int pid, struct procfs_sample *ret)
{
    char text[8192];

    memset(ret, 0, sizeof(*ret));
    /* The pending signals are read before the state. Otherwise procfs_reloaded() could take the sleep before a SIGHUP
     * for the sleep after it. */
    read_text(pid, "status", text, sizeof(text));
    ret->switches = number_after(text, "\nvoluntary_ctxt_switches:", 10);
    ret->reload_pending = (number_after(text, "\nShdPnd:", 16) & (1U << (SIGHUP - 1))) != 0;
    read_text(pid, "stat", text, sizeof(text));
    if (stat_field(text, STAT_STATE) == NULL)
        return;
    ret->pid = pid;
    ret->state = *stat_field(text, STAT_STATE);
    ret->faults = stat_sum(text, STAT_MINFLT, 4);
    ret->cpu_ticks = stat_sum(text, STAT_UTIME, 2);
    read_text(pid, "io", text, sizeof(text));
    ret->io_bytes = number_after(text, "rchar:", 10) + number_after(text, "wchar:", 10);
    read_title(pid, ret->title);
}

bool procfs_reloaded(int pid)
{
    struct procfs_sample sample;
    char waits_in[128];

    procfs_sample(pid, &sample);
    read_text(pid, "wchan", waits_in, sizeof(waits_in));
    return sample.state == 'S' && !sample.reload_pending && strstr(waits_in, "futex") == NULL;
}

bool procfs_checkpointer_reloaded(int postmaster)
{
    int checkpointer;

    if (!procfs_reloaded(postmaster)) /* it passes the signal on */
        return false;
    checkpointer = procfs_auxiliary(postmaster, "checkpointer");
    /* It also sleeps while archive_cleanup_command runs, and reloads only afterwards. */
    return procfs_first_child(checkpointer) == 0 && procfs_reloaded(checkpointer);
}

bool procfs_polls(int pid)
{
    char waits_in[128];

    read_text(pid, "wchan", waits_in, sizeof(waits_in));
    return strstr(waits_in, "poll") != NULL || strstr(waits_in, "select") != NULL;
}

/* Reads the stat file of the whole process. Returns `ret`, which is empty when there is no such process. */
static const char *read_stat(int pid, char ret[STAT_LEN])
{
    char path[64];

    snprintf(path, sizeof(path), "/proc/%d/stat", pid);
    (void)file_head(path, ret, STAT_LEN);
    return ret;
}

uint64_t process_birth_ticks(int pid)
{
    char text[STAT_LEN];

    return stat_sum(read_stat(pid, text), STAT_START, 1);
}

static bool dead(const char *text)
{
    const char *state = stat_field(text, STAT_STATE);

    return state != NULL && (*state == 'Z' || *state == 'X');
}

uint64_t process_start_ticks(int pid)
{
    char text[STAT_LEN];

    return dead(read_stat(pid, text)) ? 0 : stat_sum(text, STAT_START, 1);
}

int process_parent(int pid)
{
    char text[STAT_LEN];

    return (int)stat_sum(read_stat(pid, text), STAT_PARENT, 1);
}

bool process_zombie(int pid)
{
    char text[STAT_LEN];

    return dead(read_stat(pid, text));
}

bool process_program(int pid, char *ret, size_t size)
{
    char path[64], target[PATH_MAX] = "";
    const char *deleted;

    snprintf(path, sizeof(path), "/proc/%d/exe", pid);
    if (readlink(path, target, sizeof(target) - 1) < 0)
        return false;
    deleted = strstr(target, " (deleted)");
    snprintf(ret, size, "%.*s", deleted != NULL ? (int)(deleted - target) : PATH_MAX, target);
    return true;
}

/* Shared memory and generated code also appear as deleted files, but are not named like a library. */
void procfs_replaced_library(int pid, char *ret, size_t size)
{
    char path[64], line[PATH_MAX + 128];
    FILE *maps;

    ret[0] = '\0';
    snprintf(path, sizeof(path), "/proc/%d/maps", pid);
    maps = fopen(path, "re");
    if (maps == NULL)
        return;
    while (ret[0] == '\0' && fgets(line, sizeof(line), maps) != NULL) {
        const char *slash = strrchr(line, '/');
        const char *deleted = slash != NULL ? strstr(slash, " (deleted)\n") : NULL;

        if (deleted != NULL && strstr(line, " r-xp ") != NULL && strstr(slash, ".so") != NULL &&
            strstr(line, " /memfd:") == NULL)
            snprintf(ret, size, "%.*s", (int)(deleted - slash - 1), slash + 1);
    }
    (void)fclose(maps);
}

bool process_signal_child(int parent, int pid, int signo)
{
    fd_auto pidfd = pid != 0 ? (int)syscall(SYS_pidfd_open, pid, 0) : -1;

    return pidfd >= 0 && process_parent(pid) == parent && syscall(SYS_pidfd_send_signal, pidfd, signo, NULL, 0) == 0;
}

/* The link's text, such as "pipe:[123]". Unlike stat(), this touches no file system that could hang. */
static void read_descriptor(int pid, int fd, char ret[64])
{
    char path[64];
    ssize_t len;

    snprintf(path, sizeof(path), "/proc/%d/fd/%d", pid, fd);
    len = readlink(path, ret, 63);
    ret[len > 0 ? len : 0] = '\0';
}

int procfs_stderr_reader(int writer, const char *words)
{
    dir_auto *all = opendir("/proc");
    char wanted[64], input[64];

    read_descriptor(writer, STDERR_FILENO, wanted);
    if (strncmp(wanted, "pipe:", strlen("pipe:")) != 0)
        return 0;
    for (const char *name = directory_next(all); name != NULL; name = directory_next(all)) {
        int pid = (int)strtol(name, NULL, 10);
        char command[PROCFS_TITLE_LEN] = "";

        read_descriptor(pid, STDIN_FILENO, input);
        if (strcmp(input, wanted) != 0)
            continue;
        read_text(pid, "cmdline", command, sizeof(command));
        if (memmem(command, sizeof(command), words, strlen(words)) != NULL)
            return pid;
    }
    return 0;
}

/* ---- children ---- */

struct children {
    int parent;
    FILE *list;
    DIR *all; /* instead, on a kernel without CONFIG_PROC_CHILDREN */
};

static struct children children_open(int parent)
{
    struct children children = {.parent = parent};
    char path[96];

    snprintf(path, sizeof(path), "/proc/%d/task/%d/children", parent, parent);
    children.list = fopen(path, "re");
    if (children.list == NULL && parent != 0)
        children.all = opendir("/proc");
    return children;
}

/* 0: no more. */
static int children_next(struct children *children)
{
    char word[16];

    if (children->list != NULL)
        return fscanf(children->list, "%15s", word) == 1 ? (int)strtol(word, NULL, 10) : 0;
    for (const char *name = directory_next(children->all); name != NULL; name = directory_next(children->all)) {
        int pid = (int)strtol(name, NULL, 10);

        if (pid > 0 && process_parent(pid) == children->parent)
            return pid;
    }
    return 0;
}

static void children_close(struct children *children)
{
    if (children->list != NULL)
        fclose(children->list);
    if (children->all != NULL)
        closedir(children->all);
}

#define children_auto __attribute__((cleanup(children_close))) struct children

int procfs_first_child(int parent)
{
    children_auto children = children_open(parent);

    return children_next(&children);
}

void procfs_add_work(int pid, bool thread, struct procfs_work *sum)
{
    struct procfs_sample sample;
    char path[64], text[STAT_LEN];

    procfs_sample(pid, &sample);
    sum->io_waits += sample.state == 'D' ? sample.switches : 0;
    if (thread) {
        sum->io_bytes += sample.io_bytes;
        sum->cpu_ticks += sample.cpu_ticks;
        return;
    }
    snprintf(path, sizeof(path), "/proc/%d/io", pid);
    (void)file_head(path, text, sizeof(text));
    sum->io_bytes += number_after(text, "rchar:", 10) + number_after(text, "wchar:", 10);
    sum->cpu_ticks += stat_sum(read_stat(pid, text), STAT_UTIME, 4);
}

unsigned procfs_descendants(int ancestor, int *ret, unsigned max)
{
    unsigned n = 0;

    for (unsigned i = 0; i <= n; i++) {
        children_auto children = children_open(i == 0 ? ancestor : ret[i - 1]);

        while (n < max) {
            ret[n] = children_next(&children);
            if (ret[n] == 0)
                break;
            n++;
        }
    }
    return n;
}

void procfs_add_descendants(int ancestor, struct procfs_work *sum)
{
    int found[WORKERS_MAX];
    unsigned n = procfs_descendants(ancestor, found, WORKERS_MAX);

    for (unsigned i = 0; i < n; i++)
        procfs_add_work(found[i], false, sum);
}

/* What follows the client's "HOST(PORT)" or "[local]"; NULL for a process without a client. */
static const char *session_activity(const char *title)
{
    const char *activity = strstr(title, " [local]"), *at = strrchr(title, ':'); /* a colon ends the cluster's name */

    if (activity != NULL)
        return activity + strlen(" [local]");
    if (at == NULL)
        return NULL;
    for (at = strchr(at, '('); at != NULL; at = strchr(at + 1, '(')) { /* the activity may have parentheses too */
        size_t digits = strspn(at + 1, "0123456789");

        if (digits > 0 && at[1 + digits] == ')')
            return at + digits + 2;
    }
    return NULL;
}

int procfs_auxiliary(int postmaster, const char *kind)
{
    children_auto children = children_open(postmaster);
    char title[PROCFS_TITLE_LEN];
    int pid;

    for (pid = children_next(&children); pid != 0; pid = children_next(&children)) {
        const char *colon;

        read_title(pid, title);
        colon = strrchr(title, ':');
        if (session_activity(title) == NULL && colon != NULL && colon[1] == ' ' &&
            strncmp(colon + 2, kind, strlen(kind)) == 0)
            break;
    }
    return pid;
}

bool procfs_has_walsender(int postmaster)
{
    children_auto children = children_open(postmaster);
    char title[PROCFS_TITLE_LEN];

    for (int pid = children_next(&children); pid != 0; pid = children_next(&children)) {
        read_title(pid, title);
        if (strstr(title, ": walsender ") != NULL)
            return true;
    }
    return false;
}

uint64_t procfs_work_of(int postmaster, const char *const *kinds, unsigned kinds_nr)
{
    children_auto children = children_open(postmaster);
    struct procfs_sample child;
    uint64_t work = 0;

    for (int pid = children_next(&children); pid != 0; pid = children_next(&children)) {
        char prefix[32];

        read_title(pid, child.title);
        for (unsigned i = 0; i < kinds_nr; i++) {
            snprintf(prefix, sizeof(prefix), ": %s", kinds[i]);
            if (strstr(child.title, prefix) == NULL)
                continue;
            procfs_sample(pid, &child);
            /* The sum has no unit; only its change matters. I/O and CPU time are rounded down, because a mere wakeup
             * also costs a little of both. An fsync() counts no bytes, so its context switches are counted instead. */
            work += child.io_bytes / 8192 + child.cpu_ticks / 10 + (child.state == 'D' ? child.switches : 0);
        }
    }
    return work;
}

static bool is_client_session(const char *title)
{
    return session_activity(title) != NULL && strstr(title, ": walsender ") == NULL;
}

int procfs_running_session(int postmaster, int pid)
{
    char title[PROCFS_TITLE_LEN];

    if (process_parent(pid) != postmaster)
        return 0;
    read_title(pid, title);
    if (!is_client_session(title))
        return (int)number_after(title, "parallel worker for PID ", 10);
    return strncmp(session_activity(title), " idle", strlen(" idle")) != 0 ? pid : 0;
}

void procfs_list_sessions(int postmaster, struct buf *pids)
{
    children_auto children = children_open(postmaster);
    char title[PROCFS_TITLE_LEN];

    for (int pid = children_next(&children); pid != 0; pid = children_next(&children)) {
        read_title(pid, title);
        if (is_client_session(title))
            buf_append(pids, &pid, sizeof(pid));
    }
}

static bool terminate_session(int postmaster, int pid)
{
    fd_auto pidfd = (int)syscall(SYS_pidfd_open, pid, 0); /* first, so that the checks are about that process */
    char title[PROCFS_TITLE_LEN];

    if (pidfd < 0)
        return false;
    read_title(pid, title);
    return is_client_session(title) && strcmp(session_activity(title), " idle") != 0 &&
           process_parent(pid) == postmaster && syscall(SYS_pidfd_send_signal, pidfd, SIGTERM, NULL, 0) == 0;
}

unsigned procfs_terminate_sessions(int postmaster, int spared_pid)
{
    children_auto children = children_open(postmaster);
    unsigned n = 0;

    for (int pid = children_next(&children); pid != 0; pid = children_next(&children))
        n += pid != spared_pid && terminate_session(postmaster, pid);
    return n;
}

/* A child has the postmaster's title until it has read a startup packet. Every other kind of child has that title too
 * for a moment after the fork, but does not sleep before it sets its own. The sample reads the state first. */
static bool awaits_startup_packet(int pid, const char *postmaster_title)
{
    struct procfs_sample child;

    procfs_sample(pid, &child);
    return child.state == 'S' && strcmp(child.title, postmaster_title) == 0;
}

static bool has_titled_child(int postmaster, const char *postmaster_title)
{
    children_auto children = children_open(postmaster);
    int logger = procfs_auxiliary(postmaster, "logger");
    char title[PROCFS_TITLE_LEN];

    for (int pid = children_next(&children); pid != 0; pid = children_next(&children)) {
        read_title(pid, title); /* empty if it has exited */
        if (pid != logger && title[0] != '\0' && strcmp(title, postmaster_title) != 0)
            return true;
    }
    return false;
}

unsigned procfs_terminate_dead_ends(int postmaster)
{
    children_auto children = children_open(postmaster);
    char title[PROCFS_TITLE_LEN];
    unsigned n = 0;

    read_title(postmaster, title);
    if (title[0] == '\0' || has_titled_child(postmaster, title))
        return 0;
    for (int pid = children_next(&children); pid != 0; pid = children_next(&children))
        n += awaits_startup_packet(pid, title) && process_signal_child(postmaster, pid, SIGTERM);
    return n;
}

void procfs_kill_descendants(int ancestor)
{
    int doomed[DESCENDANTS_MAX], pidfds[DESCENDANTS_MAX];
    unsigned n = 0;

    /* A breadth-first search, with `doomed` as its growing queue. All are found before any is killed, because an orphan
     * gets another parent. */
    for (unsigned i = 0; i <= n; i++) {
        children_auto children = children_open(i == 0 ? ancestor : doomed[i - 1]);

        while (n < DESCENDANTS_MAX) {
            doomed[n] = children_next(&children);
            if (doomed[n] == 0)
                break;
            pidfds[n] = (int)syscall(SYS_pidfd_open, doomed[n], 0);
            if (pidfds[n] >= 0 && process_parent(doomed[n]) == children.parent)
                n++;
            else if (pidfds[n] >= 0)
                close(pidfds[n]);
        }
    }
    for (unsigned i = 0; i < n; i++) { /* parents first, so that a script cannot go on to its next command */
        (void)syscall(SYS_pidfd_send_signal, pidfds[i], SIGKILL, NULL, 0);
        close(pidfds[i]);
    }
}
