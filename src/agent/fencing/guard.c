#include "pgquorum/agent/guard.h"

#include "guard_page.h"
#include "pgquorum/base/file_head.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* The agent's side of the guard: fork the spare, find a living one behind guard.sock, write the
 * page.
 *
 * The agent makes the listening socket and hands it over, because the guard must not touch a disk.
 * Two agents never share a guard: the second one is told so, and the lock file of the directory is
 * what keeps them apart in the first place. */

enum {
    GUARD_ATTACH_MS = 2000,
    GUARD_TURN_MS = 10000,
    GUARD_RETRY_MS = 20,
    GUARD_GRACE_MS = 500, /* for the answer to the last try */
    GUARD_TTL_KILL_MIN_MS = 50,
};
#define GUARD_SOCK "guard.sock"
#define GUARD_SOCK_NEW "guard.sock.new"

struct guard {
    struct guard_page *page;
    uint8_t build_id[GUARD_BUILD_ID_LEN];
    int fd;    /* to the guard process */
    int dirfd; /* the Raft directory, -1 before attach */
    int pid;
    bool child;    /* our own fork: to be waited for */
    bool wake_due; /* a message did not fit into the queue: again at the next change */
    bool keep_page;
};

/* ---- fork ---- */

static int build_id_cb(struct dl_phdr_info *info, size_t size, void *ctx)
{
    uint8_t *build_id = ctx;

    (void)size;
    for (int i = 0; i < info->dlpi_phnum; i++) {
        const ElfW(Phdr) *phdr = &info->dlpi_phdr[i];
        const char *at = (const char *)(uintptr_t)(info->dlpi_addr + phdr->p_vaddr);
        const char *end = at + phdr->p_memsz;

        if (phdr->p_type != PT_NOTE)
            continue;
        while (at + sizeof(ElfW(Nhdr)) <= end) {
            const ElfW(Nhdr) *note = (const void *)at;
            const char *name = at + sizeof(*note);
            const char *desc = name + ((note->n_namesz + 3U) & ~3U);

            if (note->n_type == NT_GNU_BUILD_ID && note->n_namesz == 4 &&
                memcmp(name, "GNU", 4) == 0) {
                size_t len = note->n_descsz;

                memcpy(build_id, desc, len < GUARD_BUILD_ID_LEN ? len : GUARD_BUILD_ID_LEN);
                return 1;
            }
            at = desc + ((note->n_descsz + 3U) & ~3U);
        }
    }
    return 1; /* the first object is the program: no other one counts */
}

int guard_fork(struct guard **ret, char *errmsg)
{
    uint8_t build_id[GUARD_BUILD_ID_LEN] = PGQUORUM_VERSION; /* of a binary without a note */

    (void)dl_iterate_phdr(build_id_cb, build_id);
    return guard_fork_build(ret, build_id, errmsg);
}

static struct guard_page *page_map(int memfd)
{
    void *page = mmap(NULL, GUARD_PAGE_LEN, PROT_READ | PROT_WRITE, MAP_SHARED, memfd, 0);

    return page == MAP_FAILED ? NULL : page;
}

/* The page and the process. After a failure the page may still be mapped. */
static int guard_spawn(struct guard *g, char *errmsg)
{
    fd_auto memfd = memfd_create("pgquorum-guard", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    int pair[2];

    if (memfd < 0 || ftruncate(memfd, GUARD_PAGE_LEN) != 0 ||
        fcntl(memfd, F_ADD_SEALS, F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_SEAL) != 0 ||
        (g->page = page_map(memfd)) == NULL)
        return errmsg_fail(ERR_IO, errmsg, "guard: shared memory: %s", strerror(errno));
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, pair) != 0)
        return errmsg_fail(ERR_IO, errmsg, "guard: socketpair: %s", strerror(errno));
    g->pid = fork();
    if (g->pid == 0)
        guard_process_run(g->page, memfd, pair[1], g->build_id);
    if (g->pid < 0) {
        errmsg_set(errmsg, "guard: fork: %s", strerror(errno));
        close(pair[0]);
    }
    close(pair[1]);
    g->fd = pair[0];
    return g->pid < 0 ? ERR_IO : 0;
}

int guard_fork_build(struct guard **ret, const uint8_t build_id[GUARD_BUILD_ID_LEN], char *errmsg)
{
    struct guard *g = calloc(1, sizeof(*g));

    if (g == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "guard: out of memory");
    g->dirfd = -1;
    memcpy(g->build_id, build_id, sizeof(g->build_id));
    if (guard_spawn(g, errmsg) != 0) {
        if (g->page != NULL)
            munmap(g->page, GUARD_PAGE_LEN);
        free(g);
        return ERR_IO;
    }
    g->child = true;
    *ret = g;
    return 0;
}

/* ---- messages with a deadline ---- */

static int guard_send(const struct guard *g, int fd, enum guard_msg_type type, uint64_t sequence,
                      int passed_fd)
{
    struct guard_msg msg = {
        .magic = GUARD_MAGIC, .layout = GUARD_LAYOUT, .type = type, .sequence = sequence};

    memcpy(msg.build_id, g->build_id, sizeof(msg.build_id));
    return guard_msg_send(fd, &msg, passed_fd);
}

/* Wait for readability (or the end of the connection). */
static bool guard_readable(int fd, uint64_t deadline_ms)
{
    struct pollfd poll_fd = {.fd = fd, .events = POLLIN};

    for (;;) {
        uint64_t now_ms = guard_now_ms();
        int rv = poll(&poll_fd, 1, now_ms < deadline_ms ? (int)(deadline_ms - now_ms) : 0);

        if (rv > 0)
            return true;
        if (rv == 0 || errno != EINTR)
            return false;
    }
}

static int guard_await(int fd, struct guard_msg *ret, int *ret_fd, uint64_t deadline_ms)
{
    int rv;

    do {
        if (!guard_readable(fd, deadline_ms))
            return ERR_TIMEOUT;
        rv = guard_msg_recv(fd, ret, ret_fd);
    } while (rv == ERR_BUSY);
    return rv;
}

/* Send and wait for GUARD_DONE. */
static int guard_order(const struct guard *g, enum guard_msg_type type, uint64_t sequence,
                       int passed_fd, uint64_t deadline_ms)
{
    struct guard_msg msg;
    int rv, fd;

    rv = guard_send(g, g->fd, type, sequence, passed_fd);
    if (rv != 0)
        return rv;
    do {
        rv = guard_await(g->fd, &msg, &fd, deadline_ms);
        if (rv != 0)
            return rv;
        if (fd >= 0)
            close(fd);
    } while (msg.type != GUARD_DONE);
    return 0;
}

/* Tell the guard behind fd to end and wait until its side is closed. */
static int guard_dismiss(const struct guard *g, int fd, uint64_t deadline_ms)
{
    struct guard_msg msg;
    int rv, passed_fd;

    rv = guard_send(g, fd, GUARD_END, 0, -1);
    while (rv == 0 || rv == ERR_MALFORMED) {
        rv = guard_await(fd, &msg, &passed_fd, deadline_ms);
        if (passed_fd >= 0)
            close(passed_fd);
    }
    return rv == ERR_CONN ? 0 : rv;
}

/* ---- attach ---- */

static void guard_address(int dirfd, const char *leaf, struct sockaddr_un *ret)
{
    /* By way of the descriptor: the directory's own path may be longer than the 108 bytes here. */
    *ret = (struct sockaddr_un){.sun_family = AF_UNIX};
    snprintf(ret->sun_path, sizeof(ret->sun_path), "/proc/self/fd/%d/%s", dirfd, leaf);
}

/* Connect to the guard that lives here. ERR_NOTFOUND: none does. */
static int guard_connect(int dirfd, int *ret_fd, char *errmsg)
{
    struct sockaddr_un address;
    struct ucred peer;
    socklen_t len = sizeof(peer);
    fd_auto fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);

    if (fd < 0)
        return errmsg_fail(ERR_IO, errmsg, "guard: socket: %s", strerror(errno));
    guard_address(dirfd, GUARD_SOCK, &address);
    if (connect(fd, (struct sockaddr *)&address, sizeof(address)) != 0) {
        int rv = errno == ENOENT || errno == ECONNREFUSED ? ERR_NOTFOUND : ERR_IO;

        return errmsg_fail(rv, errmsg, "guard: connect to %s: %s", GUARD_SOCK, strerror(errno));
    }
    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &len) != 0 || peer.uid != geteuid())
        return errmsg_fail(ERR_AUTH, errmsg, "guard: %s belongs to another user", GUARD_SOCK);
    *ret_fd = fd;
    fd = -1;
    return 0;
}

/* Connect and hear its HELLO. ERR_LOCKED: it has an agent (which, if it just died, may seem to be
 * there for a moment); ERR_CONN: it is ending. Both are worth another try. */
static int guard_greet(int dirfd, int *ret_fd, struct guard_msg *ret_hello, int *ret_memfd,
                       uint64_t deadline_ms, char *errmsg)
{
    int fd, rv;

    rv = guard_connect(dirfd, &fd, errmsg);
    if (rv != 0)
        return rv;
    rv = guard_await(fd, ret_hello, ret_memfd, deadline_ms);
    if (rv == 0 && ret_hello->type == GUARD_HELLO && *ret_memfd >= 0) {
        *ret_fd = fd;
        return 0;
    }
    close(fd);
    if (rv == 0 && *ret_memfd >= 0)
        close(*ret_memfd);
    if (rv == 0)
        return errmsg_fail(ERR_LOCKED, errmsg, "another pgquorum runs with this directory: one process per node");
    return errmsg_fail(rv, errmsg, "guard: no answer from the guard of this directory: %s", err_text(rv));
}

static int guard_meet(int dirfd, int *ret_fd, struct guard_msg *ret_hello, int *ret_memfd,
                      uint64_t deadline_ms, char *errmsg)
{
    struct timespec pause = {.tv_nsec = GUARD_RETRY_MS * 1000000L};
    int rv = guard_greet(dirfd, ret_fd, ret_hello, ret_memfd, deadline_ms, errmsg);

    while ((rv == ERR_LOCKED || rv == ERR_CONN) && guard_now_ms() + GUARD_RETRY_MS < deadline_ms) {
        nanosleep(&pause, NULL);
        rv = guard_greet(dirfd, ret_fd, ret_hello, ret_memfd, deadline_ms + GUARD_GRACE_MS, errmsg);
    }
    return rv;
}

static void guard_reap(struct guard *g)
{
    if (g->child)
        while (waitpid(g->pid, NULL, 0) < 0 && errno == EINTR)
            ;
    g->child = false;
}

/* The living guard becomes ours, the spare one ends. */
static int guard_adopt(struct guard *g, int fd, const struct guard_msg *hello, int memfd,
                       uint64_t deadline_ms, char *errmsg)
{
    struct guard_page *page = page_map(memfd);
    struct guard adopted = *g;
    int rv;

    if (page == NULL)
        return errmsg_fail(ERR_IO, errmsg, "guard: mmap: %s", strerror(errno));
    adopted.fd = fd;
    adopted.page = page;
    adopted.pid = hello->pid;
    adopted.child = false;
    rv = guard_order(&adopted, GUARD_ADOPT, 0, -1, deadline_ms);
    if (rv != 0) {
        munmap(page, GUARD_PAGE_LEN);
        return errmsg_fail(rv, errmsg, "guard: the existing guard cannot be adopted: %s", err_text(rv));
    }
    (void)guard_send(g, g->fd, GUARD_END, 0, -1);
    close(g->fd);
    guard_reap(g);
    munmap(g->page, GUARD_PAGE_LEN);
    *g = adopted;
    return 0;
}

/* Make our own guard the one of this directory. */
static int guard_settle(struct guard *g, uint64_t deadline_ms, char *errmsg)
{
    struct sockaddr_un address;
    fd_auto fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    int rv;

    if (fd < 0)
        return errmsg_fail(ERR_IO, errmsg, "guard: socket: %s", strerror(errno));
    guard_address(g->dirfd, GUARD_SOCK_NEW, &address);
    (void)unlinkat(g->dirfd, GUARD_SOCK_NEW, 0);
    if (bind(fd, (struct sockaddr *)&address, sizeof(address)) != 0 ||
        fchmodat(g->dirfd, GUARD_SOCK_NEW, 0600, 0) != 0 || listen(fd, 4) != 0)
        return errmsg_fail(ERR_IO, errmsg, "guard: bind %s: %s", GUARD_SOCK, strerror(errno));
    rv = guard_order(g, GUARD_LISTEN, 0, fd, deadline_ms);
    if (rv != 0)
        return errmsg_fail(rv, errmsg, "guard: does not answer: %s", err_text(rv));
    if (renameat(g->dirfd, GUARD_SOCK_NEW, g->dirfd, GUARD_SOCK) != 0)
        return errmsg_fail(ERR_IO, errmsg, "guard: rename %s: %s", GUARD_SOCK, strerror(errno));
    return 0;
}

/* Our own guard takes over what another build's one knows, and only then that one ends. */
static int guard_replace(struct guard *g, int fd, const struct guard_msg *hello,
                         uint64_t deadline_ms, char *errmsg)
{
    uint64_t sequence;
    int rv;

    guard_page_write(g->page, &hello->facts);
    sequence = atomic_load_explicit(&g->page->sequence, memory_order_relaxed);
    rv = guard_order(g, GUARD_SYNC, sequence, -1, deadline_ms);
    if (rv == 0)
        rv = guard_dismiss(g, fd, deadline_ms);
    if (rv != 0)
        return errmsg_fail(rv, errmsg, "guard: cannot replace the guard with pid %d: %s", (int)hello->pid,
                           err_text(rv));
    return guard_settle(g, deadline_ms, errmsg);
}

/* The usual mistake: the directory was made by root, or by another user's trial. */
static int guard_may_write(const struct guard *g, char *errmsg)
{
    struct stat dir;

    if (faccessat(g->dirfd, ".", R_OK | W_OK | X_OK, AT_EACCESS) == 0 || fstat(g->dirfd, &dir) != 0)
        return 0;
    errmsg_set(errmsg, "this process (user id %u) may not write here, the directory belongs to user id %u: start pgquorum "
                       "as that user, or give the directory to this one (chown -R)",
               (unsigned)geteuid(), (unsigned)dir.st_uid);
    return ERR_IO;
}

static int guard_attach_now(struct guard *g, const char *raft_data_dir, bool *ret_adopted, char *errmsg)
{
    uint64_t deadline_ms = guard_now_ms() + GUARD_ATTACH_MS;
    struct guard_msg hello;
    int rv, fd = -1, memfd = -1;
    bool same;

    assert(g->dirfd < 0);
    g->dirfd = open(raft_data_dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (g->dirfd < 0)
        return errmsg_fail(ERR_IO, errmsg, "guard: %s: %s", raft_data_dir, strerror(errno));
    rv = guard_may_write(g, errmsg);
    if (rv == 0)
        rv = guard_meet(g->dirfd, &fd, &hello, &memfd, deadline_ms, errmsg);
    *ret_adopted = rv == 0;
    if (rv == ERR_NOTFOUND)
        return guard_settle(g, deadline_ms, errmsg);
    if (rv != 0)
        return rv;
    same = hello.layout == GUARD_LAYOUT &&
           memcmp(hello.build_id, g->build_id, sizeof(g->build_id)) == 0;
    rv = same ? guard_adopt(g, fd, &hello, memfd, deadline_ms, errmsg)
              : guard_replace(g, fd, &hello, deadline_ms, errmsg);
    close(memfd);
    if (rv != 0 || !same)
        close(fd);
    return rv;
}

/* Of two processes that start at one instant the later one has to find the guard of the first. */
int guard_attach(struct guard *g, const char *raft_data_dir, bool *ret_adopted, char *errmsg)
{
    struct timespec pause = {.tv_nsec = GUARD_RETRY_MS * 1000000L};
    uint64_t deadline_ms = guard_now_ms() + GUARD_TURN_MS;
    fd_auto turn = -1;
    int rv;

    (void)mkdir(raft_data_dir, 0700); /* whatever is wrong with it is said below */
    turn = open(raft_data_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    while (turn >= 0 && flock(turn, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK && guard_now_ms() < deadline_ms)
        nanosleep(&pause, NULL);
    rv = guard_attach_now(g, raft_data_dir, ret_adopted, errmsg);
    if (rv != 0 && g->dirfd >= 0) {
        close(g->dirfd);
        g->dirfd = -1;
    }
    return rv;
}

/* ---- the page ---- */

/* Announced before it is written: an agent that is stopped between the two leaves a guard that
 * looks again and again, not one that sleeps past the deadline. */
static void guard_publish(struct guard *g, const struct guard_slot *slot, bool wake)
{
    if (wake || g->wake_due) {
        uint64_t next = atomic_load_explicit(&g->page->sequence, memory_order_relaxed) + 1;

        g->wake_due = guard_send(g, g->fd, GUARD_WAKE, next, -1) == ERR_BUSY;
    }
    guard_page_write(g->page, slot);
}

void guard_facts(const struct guard *g, struct guard_facts *ret)
{
    struct guard_slot slot;

    guard_page_read(g->page, &slot);
    *ret = (struct guard_facts){
        .epoch = slot.epoch,
        .released = slot.released != 0,
        .armed = slot.armed != 0,
        .unenforced = slot.unenforced,
        .until_ms = slot.until_ms,
        .quit_ms = slot.quit_ms,
        .postmaster_pid = (int)slot.postmaster_pid,
        .postmaster_start = slot.postmaster_start,
        .reload_us = slot.reload_us,
        .vip = slot.vip,
        .fired = slot.period != 0 &&
                 atomic_load_explicit(&g->page->fired_period, memory_order_acquire) == slot.period,
    };
}

void guard_note_epoch(struct guard *g, uint64_t epoch)
{
    struct guard_slot slot;

    guard_page_read(g->page, &slot);
    slot.epoch = epoch;
    slot.released = false;
    guard_publish(g, &slot, false);
}

void guard_note_released(struct guard *g)
{
    struct guard_slot slot;

    guard_page_read(g->page, &slot);
    slot.released = true;
    guard_publish(g, &slot, false);
}

void guard_note_reload(struct guard *g, uint64_t reload_us)
{
    struct guard_slot slot;

    guard_page_read(g->page, &slot);
    slot.reload_us = reload_us;
    guard_publish(g, &slot, false);
}

static void path_copy(char ret[GUARD_PATH_LEN], const char *path)
{
    size_t len = path != NULL ? strlen(path) : 0;

    assert(len < GUARD_PATH_LEN);
    memset(ret, 0, GUARD_PATH_LEN);
    if (len > 0)
        memcpy(ret, path, len);
}

void guard_set_postmaster(struct guard *g, int pid, uint64_t start_ticks, const char *data_dir,
                          struct guard_inode inode, const char *postgres_exe)
{
    struct guard_slot slot;

    assert(pid >= 0);
    guard_page_read(g->page, &slot);
    if (pid != 0 && (slot.postmaster_pid != (uint64_t)pid || slot.postmaster_start != start_ticks))
        slot.period++;
    if (slot.postmaster_pid != (uint64_t)pid || slot.postmaster_start != start_ticks)
        slot.unenforced = 0; /* it was said about the one before */
    slot.postmaster_pid = (uint64_t)pid;
    slot.postmaster_start = start_ticks;
    path_copy(slot.data_dir, data_dir);
    slot.data_inode = inode;
    path_copy(slot.postgres_exe, postgres_exe);
    /* When the times of an armed page have passed already, the new postmaster is due at once. */
    guard_publish(g, &slot, slot.armed != 0);
}

void guard_arm(struct guard *g, uint64_t until_ms, uint64_t quit_ms, uint64_t kill_ms)
{
    struct guard_slot slot;
    bool anew, earlier;

    assert(quit_ms <= kill_ms);
    assert(kill_ms <= until_ms);
    guard_page_read(g->page, &slot);
    anew = !slot.armed;
    earlier = quit_ms < slot.quit_ms || kill_ms < slot.kill_ms;
    if (anew)
        slot.period++;
    slot.armed = true;
    slot.unenforced = 0;
    slot.until_ms = until_ms;
    slot.quit_ms = quit_ms;
    slot.kill_ms = kill_ms;
    guard_publish(g, &slot, anew || earlier || quit_ms <= guard_now_ms());
}

void guard_disarm(struct guard *g)
{
    struct guard_slot slot;

    guard_page_read(g->page, &slot);
    slot.armed = false;
    slot.unenforced = 0;
    guard_publish(g, &slot, false);
}

void guard_unenforce(struct guard *g, uint64_t epoch)
{
    struct guard_slot slot;

    assert(epoch != 0);
    guard_page_read(g->page, &slot);
    if (slot.postmaster_pid == 0)
        return; /* nothing runs that could go on */
    slot.armed = false;
    slot.unenforced = epoch;
    guard_publish(g, &slot, false);
}

uint64_t guard_set_vip(struct guard *g, const struct vip_claim *claim, bool wake)
{
    struct guard_slot slot;
    uint64_t sequence = guard_page_read(g->page, &slot);

    slot.vip = *claim;
    guard_publish(g, &slot, wake);
    return sequence + 1;
}

struct guard_page *guard_shared_page(const struct guard *g)
{
    return g->page;
}

void guard_keep_page(struct guard *g)
{
    g->keep_page = true;
}

int guard_pid(const struct guard *g)
{
    return g->pid;
}

bool guard_alive(const struct guard *g)
{
    struct pollfd poll_fd = {.fd = g->fd, .events = POLLRDHUP};

    return poll(&poll_fd, 1, 0) <= 0; /* a signal may interrupt it: that says nothing */
}

/* Close and free what is ours of the handle. */
static void guard_release(struct guard *g)
{
    if (g->dirfd >= 0)
        close(g->dirfd);
    if (!g->keep_page)
        munmap(g->page, GUARD_PAGE_LEN);
    free(g);
}

void guard_leave(struct guard *g)
{
    if (g == NULL)
        return;
    close(g->fd); /* the guard sees its agent go */
    guard_release(g);
}

void guard_end(struct guard *g)
{
    if (g == NULL)
        return;
    if (guard_dismiss(g, g->fd, guard_now_ms() + GUARD_ATTACH_MS) != 0)
        (void)kill(g->pid, SIGKILL); /* frozen or worse: what it guards is the caller's by now */
    close(g->fd);
    guard_reap(g);
    if (g->dirfd >= 0)
        (void)unlinkat(g->dirfd, GUARD_SOCK, 0);
    guard_release(g);
}

struct guard_times guard_times(uint64_t until_ms, uint32_t ttl_ms)
{
    uint32_t kill_left_ms =
        ttl_ms / 16 > GUARD_TTL_KILL_MIN_MS ? ttl_ms / 16 : GUARD_TTL_KILL_MIN_MS;
    uint32_t quit_left_ms = ttl_ms / 8 > kill_left_ms ? ttl_ms / 8 : kill_left_ms;
    uint32_t fast_left_ms = ttl_ms / 5 > quit_left_ms ? ttl_ms / 5 : quit_left_ms;

    return (struct guard_times){
        .fast_ms = until_ms > fast_left_ms ? until_ms - fast_left_ms : 0,
        .quit_ms = until_ms > quit_left_ms ? until_ms - quit_left_ms : 0,
        .kill_ms = until_ms > kill_left_ms ? until_ms - kill_left_ms : 0,
    };
}

uint32_t guard_ttl_ms(const struct guard_facts *page)
{
    return page->armed ? (uint32_t)(page->until_ms - page->quit_ms) * 8 : 0;
}
