#include "cli/internal.h"

#include "pgquorum/timestamp.h"

#include <string.h>

bool when_parse(const struct cli *cli, const char *text, char *ret, size_t len)
{
    time_t now = (time_t)(cli_wall_us(cli) / 1000000);
    char stamp[32], fraction[16] = "";
    struct timestamp w;
    struct tm local;
    long minutes;

    ret[0] = '\0';
    if (text[0] == '\0' || strcmp(text, "now") == 0)
        return true;
    if (!timestamp_parse(text, localtime_r(&now, &local), &w))
        return false;
    if (!w.zoned) { /* this machine's zone at that time */
        local = w.tm;
        local.tm_isdst = -1;
        if (mktime(&local) == (time_t)-1 || local.tm_mday != w.tm.tm_mday)
            return false;
        w.offset_s = local.tm_gmtoff;
    }
    strftime(stamp, sizeof(stamp), "%Y-%m-%dT%H:%M:%S", &w.tm);
    if (w.us > 0)
        snprintf(fraction, sizeof(fraction), ".%06u", w.us % 1000000);
    minutes = (w.offset_s < 0 ? -w.offset_s : w.offset_s) / 60;
    snprintf(ret, len, "%s%s%c%02ld:%02ld", stamp, fraction, w.offset_s < 0 ? '-' : '+',
             minutes / 60, minutes % 60);
    return true;
}
