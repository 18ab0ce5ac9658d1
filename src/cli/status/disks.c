#include "disks.h"

#include "cli/internal.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <inttypes.h>
#include <stdio.h>

enum {
    HOUR_MINUTES = 60,
    DAY_MINUTES = 24 * HOUR_MINUTES,
    YEAR_MINUTES = 365 * DAY_MINUTES,
};

const char *size_in_words(uint64_t bytes, char ret[NAME_LEN])
{
    static const char *const units[] = {"B", "kB", "MB", "GB", "TB"};
    double size = (double)bytes;
    size_t unit = 0;

    while (size >= 1024 && unit + 1 < LENGTH_OF(units)) {
        size /= 1024;
        unit++;
    }
    snprintf(ret, NAME_LEN, "%.*f %s", unit > 0 && size < 10 ? 1 : 0, size, units[unit]);
    return ret;
}

static const char *time_in_words(uint64_t minutes, char ret[NAME_LEN])
{
    if (minutes < 2 * HOUR_MINUTES)
        snprintf(ret, NAME_LEN, "about %" PRIu64 " min", minutes);
    else if (minutes < 2 * DAY_MINUTES)
        snprintf(ret, NAME_LEN, "about %" PRIu64 " hours", minutes / HOUR_MINUTES);
    else if (minutes < YEAR_MINUTES)
        snprintf(ret, NAME_LEN, "about %" PRIu64 " days", minutes / DAY_MINUTES);
    else
        snprintf(ret, NAME_LEN, "more than a year");
    return ret;
}

/* `disk` is that of GET /activity. */
static void describe_trend(const json_t *disk, char *ret, size_t len)
{
    uint64_t hours = member_count(disk, "hours_observed");
    char left[NAME_LEN];

    time_in_words(member_count(disk, "full_in_seconds") / 60, left);
    if (json_given(disk, "bytes_per_hour") == NULL)
        snprintf(ret, len, "no forecast yet");
    else if (json_given(disk, "full_in_seconds") == NULL)
        snprintf(ret, len, "it has not been filling in the last %" PRIu64 " hours", hours);
    else if (hours == 0)
        snprintf(ret, len, "full in %s at the present rate", left);
    else
        snprintf(ret, len, "full in %s at the rate of the last %" PRIu64 " hours", left, hours);
}

/* A member whose API this host cannot reach still publishes the size of its data disk. */
static void print_disk(const struct cli *cli, const struct api_member *member)
{
    const struct api_disk *known = &member->pgquorum.disks.data;
    json_auto_t *activity = known->present ? member_get_json(cli, member, "/activity") : NULL;
    const json_t *disk = json_given(activity, "disk"); /* with its trend */
    uint64_t size = disk != NULL ? member_count(disk, "size_bytes") : known->size_bytes;
    uint64_t free_bytes = disk != NULL ? member_count(disk, "free_bytes") : known->free_bytes;
    char free_text[NAME_LEN], trend[REASON_LEN];

    if (size == 0)
        return;
    json_array_append_new(result_list(cli, "disks"),
                          json_pack("{s:s, s:I, s:I, s:O?}", "member", member->name, "size_bytes", (json_int_t)size,
                                    "free_bytes", (json_int_t)free_bytes, "full_in_seconds",
                                    json_given(disk, "full_in_seconds")));
    describe_trend(disk, trend, sizeof(trend));
    cli_say(cli, "Disk of %s: %.0f%% used, %s free; %s", member->name, 100 - 100 * (double)free_bytes / (double)size,
            size_in_words(free_bytes, free_text), trend);
}

void disks_print(const struct cli *cli, const struct cluster *c)
{
    EACH_OF(c->api.members, c->api.members_nr, member)
        print_disk(cli, member);
}
