/* PostgreSQL's memory settings for a new cluster, and whether a joining host has room for them. */

#include "private.h"

#include "cli/internal.h"
#include "cli/setup/hardware.h"
#include "cli/setup/setup.h"
#include "cli/setup/sizing.h"
#include "os/procfs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/dynconf.h"

enum { STEP_MB = 128 }; /* PostgreSQL's default shared_buffers */

int memory_available(struct setup *s, uint64_t *ret_mb)
{
    const char *given = cli_text(s->cli, "memory");
    char text[4096];
    int64_t mb;

    if (given != NULL) {
        if (!value_parse_int_text(given, "MB", &mb) || mb < STEP_MB) {
            return setup_fail(s, SETUP_USAGE, "--memory: expected a size of at least %dMB, such as 8GB, not '%s'",
                              STEP_MB, given);
        }
        *ret_mb = (uint64_t)mb;
        return 0;
    }
    if (!file_head("/proc/meminfo", text, sizeof(text)) || number_after(text, "MemAvailable:", 10) == 0)
        return setup_fail(s, SETUP_FAILED, "/proc/meminfo does not show the available memory; give it with --memory");
    *ret_mb = hardware_limit_memory("", number_after(text, "MemAvailable:", 10) << 10) >> 20;
    return 0;
}

static json_t *sizes_for(uint64_t mb)
{
    /* Beyond 16 GB shared_buffers wants huge pages. Each of three autovacuum workers may use maintenance_work_mem, and
     * each of 100 sessions several times work_mem. */
    const struct {
        const char *name;
        uint64_t mb;
    } sizes[] = {
        {"shared_buffers", clamp(mb / 4 / STEP_MB * STEP_MB, clamp(mb / 4, 16, STEP_MB), 16384)},
        {"effective_cache_size", clamp(mb * 3 / 4 / STEP_MB * STEP_MB, STEP_MB, 1 << 22)},
        {"maintenance_work_mem", clamp(mb / 16 / 16 * 16, 16, 1024)},
        {"work_mem", clamp(mb / 1200, 4, 64)},
    };
    json_t *chosen = json_object();

    for (size_t i = 0; i < LENGTH_OF(sizes); i++)
        json_object_set_new(chosen, sizes[i].name, json_sprintf("%uMB", (unsigned)sizes[i].mb));
    return chosen;
}

int memory_warn_of_change(struct setup *s, const json_t *parameters)
{
    uint64_t mb = 0;
    int rv = memory_available(s, &mb);
    json_auto_t *chosen = sizes_for(mb);
    buf_auto options = {.max = CLI_TEXT_LEN};
    bool differs = false;

    EACH_PAIR(chosen, name, size) {
        differs = differs || !json_equal(size, json_object_get(parameters, name));
        buf_printf(&options, " -p %s=%s", name, json_string_value(size));
    }
    if (rv == 0 && differs)
        setup_warn(s, NOT_APPLIED "pgquorum edit-config%s", "memory", buf_cstr(&options));
    return rv;
}

void memory_size(struct setup *s, uint64_t mb, json_t *parameters)
{
    json_t *chosen = sizes_for(mb);

    setup_say(s, "Sized for %llu MB of memory; change that with --memory, or later with `pgquorum edit-config`:",
              (unsigned long long)mb);
    sizing_show(s, chosen);
    json_object_update(parameters, chosen);
    json_object_set_new(s->result, "memory", chosen);
}

static uint64_t buffers_mb(const json_t *value)
{
    int64_t pages;

    return value != NULL && value_parse_int(value, "8kB", &pages) ? (uint64_t)pages / 128 : 0;
}

void memory_fit(struct setup *s, json_t *parameters)
{
    uint64_t mb = 0;

    if (memory_available(s, &mb) == 0 && buffers_mb(json_object_get(parameters, "shared_buffers")) > mb / 2)
        memory_size(s, mb, parameters);
}

int memory_check(struct setup *s, const json_t *shared_buffers)
{
    uint64_t mb = 0, needed_mb = buffers_mb(shared_buffers);
    int rv = memory_available(s, &mb);

    if (rv != 0 || needed_mb <= mb / 2)
        return rv;
    return setup_fail(s, SETUP_FAILED,
                      "the cluster's shared_buffers of %llu MB need twice that much memory, but this host has %llu MB "
                      "available. On a member run `pgquorum edit-config -p shared_buffers=%lluMB`, or use --memory if "
                      "more is available",
                      (unsigned long long)needed_mb, (unsigned long long)mb, (unsigned long long)mb / 4);
}
