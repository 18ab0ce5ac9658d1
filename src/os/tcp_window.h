/* Keeps a child's download from filling the queue of the slowest link, in which every commit would wait behind it.
 *
 * TCP sends as much as the receiver's window allows, until that queue overflows. A window of the link's rate times its
 * round trip, and a little more, uses the whole link too, but leaves the queue nearly empty. */
#ifndef PGQUORUM_OS_TCP_WINDOW_H
#define PGQUORUM_OS_TCP_WINDOW_H

#include <stdbool.h>
#include <stdint.h>

struct tcp_window { /* starts zeroed */
    uint64_t sampled_ms, received;
    uint64_t peak_rate; /* bytes a second */
    uint64_t bytes;     /* the present window; 0 none yet */
};

/* What the kernel knows of the connection. */
struct tcp_sample {
    uint64_t now_ms, received;
    uint32_t min_rtt_us, segment_size;
    uint32_t unread, buffer_size; /* the memory that the receive queue takes, and its limit */
};

/* Returns the window in bytes that follows from this sample, or 0 if it is to stay as it is. Pure. */
uint64_t tcp_window_next(struct tcp_window *w, struct tcp_sample sample);
/* Sets that window on the child's TCP connection. Call it about once a second; it does not block. Returns false, with
 * errno, if the kernel refuses access to the socket, as before Linux 5.6 and in most containers. */
bool tcp_window_adjust(struct tcp_window *w, int pid);

#endif
