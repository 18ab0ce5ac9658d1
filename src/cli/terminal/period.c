#include "period.h"

#include "cli/internal.h"

#include <sys/param.h>

static int read_time(const struct cli *cli, const char *option, struct cli_period *period, int64_t *ret_s)
{
    const char *text = cli_text(cli, option);
    struct when when;

    if (text == NULL)
        return 0;
    if (!when_parse_bound(cli, text, &when))
        return cli_usage_error(cli, "--%s: cannot read the time '%s'. %s", option, text, when.text);
    period->given = true;
    *ret_s = (int64_t)(when.us / 1000000);
    return 0;
}

int period_get(const struct cli *cli, struct cli_period *ret)
{
    int64_t present_s = (int64_t)(cli_wall_us(cli) / 1000000) + 1;
    int rv;

    *ret = (struct cli_period){.until_s = present_s};
    rv = read_time(cli, "since", ret, &ret->since_s);
    if (rv == 0)
        rv = read_time(cli, "until", ret, &ret->until_s);
    ret->until_s = MIN(ret->until_s, present_s);
    if (rv == 0 && ret->since_s >= ret->until_s) {
        return cli_usage_error(cli,
                               "--since must be before %s. A time alone means today; last night is like "
                               "'yesterday 22:00'.",
                               ret->until_s < present_s ? "--until" : "the present");
    }
    return rv;
}
