/* Calls the steps of src/jobs/backup/copy.h for test_copy.py: copy_driver STEP JSON. Prints the result or {"error"},
 * and its progress to the standard error. */

#include "jobs/backup/copy.h"
#include "pgquorum/base/json.h"

#include <stdio.h>
#include <string.h>

static json_t *run(struct copy *c, const char *step, const json_t *in)
{
    const json_t *plan = json_given(in, "plan");
    struct copy_target target = {.time_us = member_count(in, "time_us"),
                                 .lsn = member_count(in, "lsn"),
                                 .name = json_string_value(json_object_get(in, "name")),
                                 .timeline = (uint32_t)member_count(in, "timeline"),
                                 .system_id = member_count(in, "system_id"),
                                 .complete = json_is_true(json_object_get(in, "complete")),
                                 .primary_lsn = member_count(in, "primary_lsn")};
    struct copy_promotion promotion = {.timeline = target.timeline,
                                       .replaces = (uint32_t)member_count(in, "replaces"),
                                       .sql = json_string_value(json_object_get(in, "sql"))};

    if (strcmp(step, "plan") == 0)
        return copy_plan(c, &target);
    if (strcmp(step, "replay") == 0)
        return copy_restore(c, plan) && copy_replay(c, plan, false)
                   ? json_pack("{s:s, s:s}", "user", c->user, "caveat", c->caveat)
                   : NULL;
    if (strcmp(step, "through") == 0)
        return copy_restore(c, plan) && copy_replay_through(c, plan, promotion.timeline) ? json_object() : NULL;
    if (strcmp(step, "promote") == 0)
        return copy_promote(c, plan, &promotion) != 0 ? json_object() : NULL;
    return copy_release(c, plan) ? json_object() : NULL;
}

static void show_progress(void *ctx, const char *line)
{
    (void)ctx;
    fprintf(stderr, "%s\n", line);
}

int main(int argc, char **argv)
{
    json_t *in = argc == 3 ? json_loads(argv[2], 0, NULL) : NULL, *result;
    struct pgbackrest repository = {.stanza = "main"};
    struct copy c = {.repository = &repository,
                     .data_dir = member_text(in, "data_dir"),
                     .member_dir = member_text(in, "member_dir"),
                     .bin_dir = member_text(in, "bin_dir"),
                     .home = member_text(in, "home"),
                     .wal_dir = json_string_value(json_object_get(in, "wal_dir")),
                     .own_wal = json_string_value(json_object_get(in, "own_wal")),
                     .beside = json_is_true(json_object_get(in, "beside")),
                     .fresh = json_is_true(json_object_get(in, "fresh")),
                     .progress = show_progress,
                     .user = "pgquorum"};

    if (in == NULL)
        return 2;
    snprintf(repository.config, sizeof(repository.config), "%s", member_text(in, "config"));
    result = run(&c, argv[1], in);
    if (result == NULL)
        result = json_pack("{s:s, s:o*}", "error", repository.errmsg, "rivals", c.rivals);
    json_dumpf(result, stdout, 0);
    json_decref(result);
    json_decref(c.config);
    json_decref(in);
    return 0;
}
