#include "tcp_window.h"

#include "clock.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"

#include <limits.h>
#include <linux/sock_diag.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    QUEUE_US = 10000, /* the delay that the download may add on a short link */
    QUEUE_MAX_MS = 250,
    SAMPLE_MS = 500, /* a rate over less time would be noise */
    SEGMENTS_MIN = 8,
    DESCRIPTORS_MAX = 32
};

/* Enough for the best rate so far, and more. So a rate that only the window limits grows with each sample. */
static uint64_t window_for_idle_link(const struct tcp_window *w, struct tcp_sample sample)
{
    uint64_t window = w->peak_rate * ((uint64_t)sample.min_rtt_us * 3 / 2 + QUEUE_US) / 1000000;

    return MAX(window, (uint64_t)SEGMENTS_MIN * sample.segment_size);
}

/* If other traffic fills the queue, a small window would starve the download and help no commit. So the window also
 * moves towards the size that yields half of the best rate. */
static uint64_t window_for_half_rate(const struct tcp_window *w, uint64_t rate)
{
    double factor = MIN(2, (double)w->peak_rate / 2 / (double)rate);

    return MIN((uint64_t)((double)w->bytes * factor), w->peak_rate * QUEUE_MAX_MS / 1000);
}

/* From 5.15 to December 2023, Linux takes the window of that moment as a second limit, which never grows from zero. The
 * window closes only when the reader falls behind, and then the link has no queue that a limit could shorten. */
static bool may_be_closed(struct tcp_sample sample)
{
    return sample.unread > sample.buffer_size / 4;
}

uint64_t tcp_window_next(struct tcp_window *w, struct tcp_sample sample)
{
    uint64_t elapsed_ms = sample.now_ms - w->sampled_ms, rate = 0;

    if (w->sampled_ms != 0 && elapsed_ms < SAMPLE_MS)
        return 0;
    if (w->sampled_ms != 0 && sample.received > w->received)
        rate = (sample.received - w->received) * 1000 / elapsed_ms;
    w->sampled_ms = sample.now_ms;
    w->received = sample.received;
    if (rate == 0 || sample.min_rtt_us == 0 || sample.min_rtt_us == UINT32_MAX)
        return 0;
    w->peak_rate = MAX(w->peak_rate, rate);
    if (may_be_closed(sample))
        return 0;
    w->bytes = MAX(window_for_idle_link(w, sample), window_for_half_rate(w, rate));
    return w->bytes;
}

/* Only sockets are copied, because closing the copy of a file's descriptor can wait for the disk. */
static bool is_socket(int pid, int number)
{
    char path[64], target[16] = "";

    snprintf(path, sizeof(path), "/proc/%d/fd/%d", pid, number);
    return readlink(path, target, sizeof(target) - 1) > 0 && starts_with(target, "socket:");
}

/* False if it is no TCP socket. */
static bool adjust(struct tcp_window *w, int fd)
{
    struct tcp_info info = {0};
    uint32_t memory[SK_MEMINFO_VARS] = {0};
    socklen_t len = sizeof(info), memory_len = sizeof(memory);
    uint64_t window;

    if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &len) != 0 ||
        getsockopt(fd, SOL_SOCKET, SO_MEMINFO, memory, &memory_len) != 0)
        return false;
    window = tcp_window_next(w, (struct tcp_sample){.now_ms = monotonic_ms(),
                                                    .received = info.tcpi_bytes_received,
                                                    .min_rtt_us = info.tcpi_min_rtt,
                                                    .segment_size = info.tcpi_advmss,
                                                    .unread = memory[SK_MEMINFO_RMEM_ALLOC],
                                                    .buffer_size = memory[SK_MEMINFO_RCVBUF]});
    if (window != 0)
        (void)setsockopt(fd, IPPROTO_TCP, TCP_WINDOW_CLAMP, &(int){(int)MIN(window, INT_MAX)}, sizeof(int));
    return true;
}

bool tcp_window_adjust(struct tcp_window *w, int pid)
{
    fd_auto pidfd = (int)syscall(SYS_pidfd_open, pid, 0);

    for (int number = STDERR_FILENO + 1; pidfd >= 0 && number < DESCRIPTORS_MAX; number++) {
        fd_auto fd = -1;

        if (!is_socket(pid, number))
            continue;
        fd = (int)syscall(SYS_pidfd_getfd, pidfd, number, 0);
        if (fd < 0)
            return false;
        if (adjust(w, fd))
            break;
    }
    return true;
}
