#include "pace.h"

#include "os/clock.h"
#include "pgquorum/base/text.h"

#include <stdio.h>

enum { MINUTE_S = 60, HOUR_S = 3600 };

const char *pace_time_left(struct pace *p, double percent)
{
    double seconds;

    if (p->first_ms == 0 || percent < p->first_percent) { /* the work may begin again */
        p->first_ms = monotonic_ms();
        p->first_percent = percent;
    }
    if (percent > p->percent || percent < p->percent)
        p->lapse_ms = 0;
    p->percent = percent;
    p->left[0] = '\0';
    seconds = (double)(monotonic_ms() - p->first_ms) / 1000;
    if (seconds < 2 || percent <= p->first_percent || percent >= 100) /* an earlier estimate would be noise */
        return "";
    seconds *= (100 - percent) / (percent - p->first_percent);
    if (p->lapse_ms == 0)
        p->lapse_ms = monotonic_ms() + ((uint64_t)seconds + 1) * 1000;
    if (monotonic_ms() >= p->lapse_ms)
        return "";
    if (seconds < 2 * MINUTE_S)
        snprintf(p->left, sizeof(p->left), ", about %u s left", (unsigned)seconds + 1);
    else if (seconds < 3 * HOUR_S)
        snprintf(p->left, sizeof(p->left), ", about %u min left", (unsigned)(seconds / MINUTE_S) + 1);
    else
        snprintf(p->left, sizeof(p->left), ", about %.0f hours left", seconds / HOUR_S);
    return p->left;
}

bool pace_lapsed(const struct pace *p)
{
    return p->left[0] != '\0' && monotonic_ms() >= p->lapse_ms;
}

const char *pace_text(struct pace *p, double percent, double total_bytes)
{
    snprintf(p->text, sizeof(p->text), "%d%% of %.0f MB", (int)percent, total_bytes / (1 << 20) + 0.49);
    text_append(p->text, sizeof(p->text), "%s", pace_time_left(p, percent));
    return p->text;
}
