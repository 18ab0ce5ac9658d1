#include "rate_limit.h"

uint64_t rate_limit_pause_ms(struct rate_limit *limit, uint64_t bytes, uint64_t now_ms)
{
    if (limit->rate == 0)
        return 0;
    limit->due_ms += (double)bytes * 1000 / (double)limit->rate;
    if (limit->due_ms < (double)now_ms)
        limit->due_ms = (double)now_ms;
    return (uint64_t)limit->due_ms - now_ms;
}
