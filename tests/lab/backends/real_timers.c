/* Preloaded before libfaketime, which would shift a timerfd by its offset even if that timer does not follow the wall
 * clock. The guard's timer follows CLOCK_BOOTTIME. */

#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <unistd.h>

int timerfd_settime(int fd, int flags, const struct itimerspec *value, struct itimerspec *old)
{
    return (int)syscall(SYS_timerfd_settime, fd, flags, value, old);
}
