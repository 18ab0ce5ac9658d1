#ifndef PGQUORUM_GUARD_PAGE_H
#define PGQUORUM_GUARD_PAGE_H

#include "pgquorum/agent/guard.h"
#include <assert.h>
#include <stdatomic.h>
#include <stddef.h>

/* What the agent's side (guard.c) and the guard process (guard_process.c) share: the memory and the
 * messages. The agent alone writes the facts, the guard alone writes `fired_period`.
 *
 * The facts exist twice. A writer fills the copy that is not current and then moves the sequence
 * on, so an agent that is stopped or killed in the middle of a write leaves the old facts whole and
 * readable. */

static_assert(ATOMIC_LLONG_LOCK_FREE == 2, "the shared memory needs lock-free 64-bit atomics");

enum {
    GUARD_LAYOUT = 5, /* grows when struct guard_slot or a message changes */
    GUARD_BUILD_ID_LEN = 20,
    GUARD_PAGE_LEN = 8192,
};

/* Frozen order, fields are only ever added at the end: a newer agent reads an older guard's. */
struct guard_slot {
    uint64_t period; /* grows when the guard is armed anew or a new postmaster is named */
    uint64_t epoch, released, armed;
    uint64_t until_ms, quit_ms, kill_ms;
    uint64_t postmaster_pid, postmaster_start;
    char data_dir[GUARD_PATH_LEN];
    char postgres_exe[GUARD_PATH_LEN];
    uint64_t unenforced; /* layout 2 */
    struct guard_inode data_inode; /* layout 3 */
    struct vip_claim vip;          /* layout 4 */
    uint64_t reload_us;            /* layout 5 */
};
enum { GUARD_SLOT_WORDS = sizeof(struct guard_slot) / sizeof(uint64_t) };
static_assert(sizeof(struct guard_slot) % sizeof(uint64_t) == 0, "a slot is whole words");

struct guard_page {
    _Atomic uint64_t sequence;     /* slots[sequence % 2] is current */
    _Atomic uint64_t fired_period; /* period in which the guard fired last, 0 never */
    _Atomic uint64_t slots[2][GUARD_SLOT_WORDS];
    /* Written by the threads of the virtual IP in both processes; as in struct vip_moment. */
    _Atomic uint64_t vip_expires_ms, vip_yielded;
    _Atomic uint64_t vip_guard_errno; /* by the guard: why its thread has not started, 0 no failure */
};
static_assert(sizeof(struct guard_page) <= GUARD_PAGE_LEN, "the page holds both slots");

/* A whole copy of the current facts; returns the sequence they belong to. Never blocks. */
uint64_t guard_page_read(const struct guard_page *page, struct guard_slot *ret);
/* Publish. One writer at a time. */
void guard_page_write(struct guard_page *page, const struct guard_slot *slot);

enum guard_msg_type {                  /* on a socket between different builds: never renumber */
                      GUARD_HELLO = 1, /* guard -> new agent, carries the page's descriptor */
                      GUARD_TAKEN = 2, /* guard -> new agent: another agent is attached */
                      GUARD_ADOPT = 3, /* agent -> guard: you are mine now */
                      GUARD_WAKE =
                          4, /* agent -> guard: look at the page when it has reached `sequence` */
                      GUARD_SYNC = 5, /* the same, answered by GUARD_DONE once looked at */
                      GUARD_DONE = 6,
                      GUARD_LISTEN = 7, /* agent -> guard, carries the listening socket */
                      GUARD_END = 8,    /* agent -> guard: end, whatever the page says */
};
enum { GUARD_MAGIC = 0x70677164 };

struct guard_msg {
    uint32_t magic, layout, type;
    int32_t pid; /* of the guard, in HELLO */
    uint64_t sequence;
    uint8_t build_id[GUARD_BUILD_ID_LEN];
    uint32_t spare;
    struct guard_slot facts; /* HELLO only: lets an agent of another layout take them over */
};

/* Send one message, with a descriptor unless passed_fd is -1. 0, ERR_BUSY (queue full) or ERR_CONN.
 */
int guard_msg_send(int fd, const struct guard_msg *msg, int passed_fd);
/* Receive one without waiting. 0, ERR_BUSY (nothing there), ERR_CONN (peer gone), ERR_MALFORMED. A
 * passed descriptor goes into *ret_fd (-1 none), which the caller closes. */
int guard_msg_recv(int fd, struct guard_msg *ret, int *ret_fd);

struct guard_page *guard_shared_page(const struct guard *g); /* fixed after guard_attach() */
void guard_keep_page(struct guard *g); /* a thread may use it until the process exits: never unmap it */
uint64_t guard_now_ms(void); /* CLOCK_BOOTTIME */

/* Body of the guard process; never returns. */
_Noreturn void guard_process_run(struct guard_page *page, int memfd, int agent_fd,
                                 const uint8_t build_id[GUARD_BUILD_ID_LEN]);
/* guard_fork() under another build id, for the tests of replacement. */
int guard_fork_build(struct guard **ret, const uint8_t build_id[GUARD_BUILD_ID_LEN], char *errmsg);
/* pidfd of the postmaster that runs with that start time, -1 when it is gone. */
int guard_open_postgres(int pid, uint64_t start_ticks);
/* SIGQUIT to the postmaster if it is still the process with that start time. */
void guard_quit_postgres(int pid, uint64_t start_ticks);

#endif
