#ifndef PGQUORUM_PROCFS_H
#define PGQUORUM_PROCFS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Observes and signals PostgreSQL's processes through /proc, which works even if the server answers no query. Reading
 * another process's title can block, so call these functions in the thread pool, except where noted. */

struct buf;

enum { PROCFS_TITLE_LEN = 512 };

struct procfs_sample {
    int pid;                                /* 0: no such process */
    char state;                             /* R running, S sleeping, D waiting for I/O, T or t stopped */
    uint64_t io_bytes, cpu_ticks, switches; /* without those of its children */
    uint64_t faults;                        /* page faults, with those of the children that it has reaped */
    bool reload_pending;                    /* SIGHUP is not delivered yet */
    char title[PROCFS_TITLE_LEN];
};

uint64_t number_after(const char *text, const char *label, int base); /* 0 without the label */

/* The functions from here to process_signal_child() do not block. */

/* When the process started, in clock ticks since boot; 0 if it is gone or a zombie. This detects a reused PID. */
uint64_t process_start_ticks(int pid);
uint64_t process_birth_ticks(int pid); /* the same, also for a zombie */
int process_parent(int pid);           /* 0: no such process */
bool process_zombie(int pid);
/* Gets the path of the process's executable, even if an update has replaced that file. On failure, returns false with
 * errno and leaves `ret` unchanged. */
bool process_program(int pid, char *ret, size_t size);
bool process_signal_child(int parent, int pid, int signo); /* never a later process with that number */

/* Counters of processes, with their threads and their ended children. */
struct procfs_work {
    uint64_t io_bytes, cpu_ticks;
    uint64_t io_waits; /* context switches of those that wait for I/O: an fsync counts no bytes */
};
/* Adds the counters of one process, or of one thread, to *sum. */
void procfs_add_work(int pid, bool thread, struct procfs_work *sum);
/* Lists up to `max` descendants of a process, parents before their children. Returns their number. */
unsigned procfs_descendants(int ancestor, int *ret, unsigned max);
/* Adds the counters of all descendants of a process, but not its own. */
void procfs_add_descendants(int ancestor, struct procfs_work *sum);

void procfs_sample(int pid, struct procfs_sample *ret);
bool procfs_polls(int pid); /* whether it sleeps in select(), poll() or epoll_wait(); false if unknown */
/* A figure that changes while the postmaster's children of these kinds run or do I/O. */
uint64_t procfs_work_of(int postmaster, const char *const *kinds, unsigned kinds_nr);
/* The postmaster's child of a kind: "startup", "checkpointer", "walreceiver". 0 none. */
int procfs_auxiliary(int postmaster, const char *kind);
bool procfs_has_walsender(int postmaster);
/* Gets the file name of a shared library that the process has loaded and an update has since replaced, or "". */
void procfs_replaced_library(int pid, char *ret, size_t size);
/* A process that has `words` in its command line, and the pipe that is the standard error of `writer` as its standard
 * input. 0 none. */
int procfs_stderr_reader(int writer, const char *words);
int procfs_first_child(int parent); /* 0 none */
/* The process has received every SIGHUP sent so far and sleeps again, and not on a lock. */
bool procfs_reloaded(int pid);
/* The same for the postmaster and its checkpointer, which is what makes commits wait for a standby. */
bool procfs_checkpointer_reloaded(int postmaster);
/* Sends SIGTERM, as pg_terminate_backend() does, to the client sessions not shown as idle. Returns their number. */
unsigned procfs_terminate_sessions(int postmaster, int spared_pid);
/* Appends the PID of each client session, as an int. Walsenders are left out. */
void procfs_list_sessions(int postmaster, struct buf *pids);
/* The session whose running statement this child serves: itself, or a parallel worker's leader. 0 none. */
int procfs_running_session(int postmaster, int pid);
/* Sends SIGTERM to the children that wait for a startup packet, unless the server has another process besides its
 * logger. Returns their number. */
unsigned procfs_terminate_dead_ends(int postmaster);
void procfs_kill_descendants(int ancestor);

#endif
