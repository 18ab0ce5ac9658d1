#include "guard_page.h"

#include <assert.h>
#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>

uint64_t guard_now_ms(void)
{
    struct timespec now;

    clock_gettime(CLOCK_BOOTTIME, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

uint64_t guard_page_read(const struct guard_page *page, struct guard_slot *ret)
{
    uint64_t words[GUARD_SLOT_WORDS];

    for (;;) {
        uint64_t sequence = atomic_load_explicit(&page->sequence, memory_order_acquire);
        const _Atomic uint64_t *slot = page->slots[sequence % 2];

        for (size_t i = 0; i < GUARD_SLOT_WORDS; i++)
            words[i] = atomic_load_explicit(&slot[i], memory_order_relaxed);
        /* If a word above came from a later write into this copy, the sequence has moved on. */
        atomic_thread_fence(memory_order_acquire);
        if (atomic_load_explicit(&page->sequence, memory_order_relaxed) != sequence)
            continue;
        memcpy(ret, words, sizeof(*ret));
        ret->data_dir[GUARD_PATH_LEN - 1] = '\0';
        ret->postgres_exe[GUARD_PATH_LEN - 1] = '\0';
        return sequence;
    }
}

void guard_page_write(struct guard_page *page, const struct guard_slot *slot)
{
    uint64_t words[GUARD_SLOT_WORDS];
    uint64_t sequence = atomic_load_explicit(&page->sequence, memory_order_relaxed) + 1;

    memcpy(words, slot, sizeof(words));
    atomic_thread_fence(memory_order_release); /* the last move, before these words */
    for (size_t i = 0; i < GUARD_SLOT_WORDS; i++)
        atomic_store_explicit(&page->slots[sequence % 2][i], words[i], memory_order_relaxed);
    atomic_store_explicit(&page->sequence, sequence, memory_order_release);
}

int guard_msg_send(int fd, const struct guard_msg *msg, int passed_fd)
{
    union {
        char bytes[CMSG_SPACE(sizeof(int))];
        struct cmsghdr align;
    } control;
    struct iovec iov = {.iov_base = (void *)(uintptr_t)msg, .iov_len = sizeof(*msg)};
    struct msghdr header = {.msg_iov = &iov, .msg_iovlen = 1};
    ssize_t n;

    if (passed_fd >= 0) {
        struct cmsghdr *cmsg;

        memset(&control, 0, sizeof(control));
        header.msg_control = control.bytes;
        header.msg_controllen = sizeof(control.bytes);
        cmsg = CMSG_FIRSTHDR(&header);
        cmsg->cmsg_level = SOL_SOCKET;
        cmsg->cmsg_type = SCM_RIGHTS;
        cmsg->cmsg_len = CMSG_LEN(sizeof(int));
        memcpy(CMSG_DATA(cmsg), &passed_fd, sizeof(int));
    }
    do
        n = sendmsg(fd, &header, MSG_NOSIGNAL | MSG_DONTWAIT);
    while (n < 0 && errno == EINTR);
    if (n < 0)
        return errno == EAGAIN || errno == ENOBUFS ? ERR_BUSY : ERR_CONN;
    return 0;
}

int guard_msg_recv(int fd, struct guard_msg *ret, int *ret_fd)
{
    union {
        char bytes[CMSG_SPACE(sizeof(int))];
        struct cmsghdr align;
    } control;
    struct guard_msg msg;
    struct iovec iov = {.iov_base = &msg, .iov_len = sizeof(msg)};
    struct msghdr header = {.msg_iov = &iov,
                            .msg_iovlen = 1,
                            .msg_control = control.bytes,
                            .msg_controllen = sizeof(control.bytes)};
    struct cmsghdr *cmsg;
    ssize_t n;

    assert(ret_fd != NULL);
    *ret_fd = -1;
    memset(&msg, 0, sizeof(msg));
    do
        n = recvmsg(fd, &header, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    while (n < 0 && errno == EINTR);
    if (n < 0)
        return errno == EAGAIN ? ERR_BUSY : ERR_CONN;
    for (cmsg = CMSG_FIRSTHDR(&header); cmsg != NULL; cmsg = CMSG_NXTHDR(&header, cmsg))
        if (cmsg->cmsg_level == SOL_SOCKET && cmsg->cmsg_type == SCM_RIGHTS &&
            cmsg->cmsg_len == CMSG_LEN(sizeof(int)))
            memcpy(ret_fd, CMSG_DATA(cmsg), sizeof(int));
    if (n == 0)
        return ERR_CONN;
    if ((size_t)n < offsetof(struct guard_msg, facts) || msg.magic != GUARD_MAGIC)
        return ERR_MALFORMED;
    msg.facts.data_dir[GUARD_PATH_LEN - 1] = '\0';
    msg.facts.postgres_exe[GUARD_PATH_LEN - 1] = '\0';
    *ret = msg;
    return 0;
}
