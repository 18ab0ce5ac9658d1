/* One bad line makes PostgreSQL ignore a whole file at a reload, and refuse the next start. Leaving a bad parameter out
 * would reset it to its default, which could switch off TLS or archiving. So it keeps its previous value. */

#include "conf_judge.h"

#include "os/fs.h"
#include "os/job.h"
#include "pgdata/conf/conf_messages.h"
#include "pgdata/conf/conf_test.h"
#include "pgdata/conf/promotion_block.h"
#include "pgdata/wal/archive_command.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/member_rules.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TEXT_MAX = 4 << 20, LOG_MAX = 1 << 16, HEADER_LINES = 2 };

void conf_judge_free(struct conf_judge *judge)
{
    if (judge != NULL) {
        json_decref(judge->refused);
        json_decref(judge->validators);
    }
    free(judge);
}

void conf_judge_apply(const json_t *refused, json_t *parameters, json_t *recovery)
{
    EACH_PAIR(refused, name, refusal) {
        json_t *target = recovery != NULL && pgconf_is_recovery(name) ? recovery : parameters;
        json_t *kept = json_object_get(refusal, "kept");

        if (json_is_string(kept))
            json_object_set(target, name, kept);
        else if (json_is_null(kept))
            json_object_del(target, name);
    }
}

static json_t *values_on_disk(const char *path)
{
    text_auto *text = file_read(path, NULL);

    return conf_values(text);
}

static bool is_tls(const char *name)
{
    return strcmp(name, "ssl") == 0 || strncmp(name, "ssl_", 4) == 0;
}

/* False for the recovery settings and those that the agent changes itself. A test start cannot judge them. */
static bool is_tried(const char *name)
{
    static const char *const names[] = {"synchronous_standby_names",
                                        "synchronized_standby_slots",
                                        "sync_replication_slots",
                                        "hot_standby_feedback",
                                        "wal_receiver_status_interval",
                                        "wal_retrieve_retry_interval",
                                        "restart_after_crash",
                                        "max_standby_streaming_delay",
                                        "max_standby_archive_delay",
                                        "wal_recycle",
                                        "recovery_init_sync_method",
                                        "listen_addresses",
                                        "port",
                                        "cluster_name",
                                        "hba_file",
                                        "ident_file",
                                        "hosts_file",
                                        "summarize_wal",
                                        NULL};

    return !pgconf_is_recovery(name) && !pgconf_is_custom(name) && !text_listed(names, name);
}

/* The part of a value that does not follow from the member's role. NULL if it is absent. */
static const char *own_text(const json_t *values, const char *name)
{
    const char *text = json_string_value(json_object_get(values, name));

    return text != NULL && strcmp(name, "archive_command") == 0 ? archive_command_unguarded(text) : text;
}

static json_int_t values_fingerprint(const json_t *values, bool (*counts)(const char *name))
{
    uint32_t crc = 0;

    EACH_KEY(values, name) {
        const char *text = own_text(values, name);

        if (text != NULL && counts(name)) /* in any order */
            crc += crc32c(crc32c(1, name, strlen(name)), text, strlen(text));
    }
    return crc;
}

static json_int_t file_fingerprint(const char *directory, const char *setting)
{
    text_auto *text = NULL;
    char path[PG_PATH_LEN + 32];
    size_t len;

    snprintf(path, sizeof(path), "%s/%s.conf", directory, setting);
    text = file_read(path, &len);
    return text != NULL ? (json_int_t)crc32c(1, text, len) : -1;
}

json_t *conf_fingerprints(const char *config_dir, const char *conf)
{
    json_auto_t *values = values_on_disk(conf);
    json_t *fingerprints = json_pack("{s:I, s:I}", "ssl", values_fingerprint(values, is_tls), "parameters",
                                     values_fingerprint(values, is_tried));

    EACH_OF(access_files, ACCESS_FILES, file)
        json_object_set_new(fingerprints, file->setting, json_integer(file_fingerprint(config_dir, file->setting)));
    return fingerprints;
}

/* Whether the settings on disk with this fingerprint were in effect on this member, so that it may fall back on them.
 * pg_rewind and base backups bring another member's files, whose rules may be weaker than this member's were. */
static bool was_in_effect(const struct conf_judge *judge, const char *what, json_int_t fingerprint, bool if_unknown)
{
    json_auto_t *record = judge->running ? NULL : json_load_file(judge->record, 0, NULL);
    const json_t *recorded = json_object_get(json_object_get(record, "fingerprints"), what);

    return judge->running || (recorded != NULL ? json_integer_value(recorded) == fingerprint : if_unknown);
}

/* ---- postgresql.conf ---- */

struct round {
    struct conf_judge *judge;
    struct job *job;
    char path[PG_PATH_LEN + 32]; /* of the temporary file */
    json_t *values, *previous;
    json_t *passed; /* the values in the temporary file, if PostgreSQL has accepted them; else NULL */
    struct buf log;
};

static void render(const struct conf_judge *judge, const json_t *values, struct buf *out)
{
    const struct pgconf_in in = {.include = judge->include, .config_dir = judge->config_dir};

    buf_clear(out);
    pgconf_text(&in, values, NULL, out);
}

static enum program_result try_values(struct round *round, const json_t *values)
{
    buf_auto text = {.max = TEXT_MAX};
    enum program_result result = PROGRAM_UNKNOWN;

    if (json_equal(values, round->passed))
        return PROGRAM_OK;
    render(round->judge, values, &text);
    if (!text.failed && write_atomically(round->job, round->path, buf_cstr(&text), 0600, false) == 0)
        result = server_program_check(&round->judge->program, round->path, &round->log);
    json_replace(&round->passed, result == PROGRAM_OK ? json_deep_copy(values) : NULL);
    return result;
}

static bool is_changed(const struct round *round, const char *name)
{
    return !same_text(own_text(round->values, name), own_text(round->previous, name));
}

/* Records that the parameter keeps its previous value. If that is the refused value, the parameter is left out.
 * Without an `error`, the refusal is not reported. */
static void refuse(struct round *round, const char *name, const char *error)
{
    json_t *refusal = json_object_get(round->judge->refused, name);
    json_t *kept = is_changed(round, name) ? json_object_get(round->previous, name) : NULL;

    if (refusal == NULL)
        json_object_set_new(round->judge->refused, name, json_pack("{s:s*}", "error", error));
    json_object_set_new(json_object_get(round->judge->refused, name), "kept",
                        kept != NULL ? json_incref(kept) : json_null());
}

/* Some messages name no parameter. Tries each changed one alone; false if the included files are at fault. */
static bool find_by_trying(struct round *round, char *ret_name, size_t len, char ret_error[REASON_LEN])
{
    json_auto_t *none = json_object();

    if (try_values(round, none) != PROGRAM_OK)
        return false;
    EACH_PAIR(round->values, name, value) {
        json_auto_t *alone = json_pack("{s:O}", name, value);

        if (is_changed(round, name) && try_values(round, alone) == PROGRAM_FAILED) {
            snprintf(ret_name, len, "%s", name);
            conf_parameter_error(buf_cstr(&round->log), ret_error);
            return true;
        }
    }
    return false;
}

/* Returns whether PostgreSQL accepts the values that remain. */
static bool refuse_bad_values(struct round *round)
{
    enum program_result result = try_values(round, round->values);

    /* Each pass changes one value to the previous one, or removes it. */
    while (result == PROGRAM_FAILED) {
        char name[128], error[REASON_LEN];
        bool named, awaits_update;

        conf_parameter_error(buf_cstr(&round->log), error);
        named = pgconf_bad_parameter(error, name, sizeof(name)) && json_object_get(round->values, name) != NULL;
        if (!named && !find_by_trying(round, name, sizeof(name), error)) {
            json_object_set_new(round->judge->refused, "postgresql.conf", json_pack("{s:s}", "error", error));
            return false;
        }
        if (strncmp(name, "recovery_target", 15) == 0) /* without it, a restore would run past its target */
            return false;
        awaits_update = strcmp(name, PGCONF_PLUGIN_LIST) == 0 && starts_with(error, "unrecognized");
        refuse(round, name, awaits_update ? NULL : error);
        conf_judge_apply(round->judge->refused, round->values, NULL);
        if (json_object_get(round->judge->refused, name) == NULL) /* out of memory */
            return false;
        result = try_values(round, round->values);
    }
    return result == PROGRAM_OK;
}

/* ---- tests ---- */

/* The changed parameters that `test` judges, as {group: {name: true}}. A group is accepted or refused as a whole. */
static json_t *changed_groups(const struct round *round, const struct conf_test *test)
{
    bool own_tls = was_in_effect(round->judge, "ssl", values_fingerprint(round->previous, is_tls), false);
    json_t *groups = json_object();
    json_auto_t *names = json_copy(round->values);

    json_object_update(names, round->previous);
    EACH_KEY(names, name) {
        const char *group = is_tls(name) ? "ssl" : name;
        /* In the real file, the agent wraps and suspends restore_command. */
        bool judged = test->names[0] == NULL ? is_tried(name)
                                             : text_listed(test->names, name) &&
                                                   (round->judge->candidate || strcmp(name, "restore_command") != 0);

        if (!judged || !is_changed(round, name) || (is_tls(name) && !own_tls))
            continue;
        if (json_object_get(groups, group) == NULL)
            json_object_set_new(groups, group, json_object());
        json_object_set_new(json_object_get(groups, group), name, json_true());
    }
    return groups;
}

static void copy_group(json_t *to, const json_t *from, json_t *group)
{
    EACH_KEY(group, name) {
        if (json_object_set(to, name, json_object_get(from, name)) != 0)
            json_object_del(to, name);
    }
}

static bool tls_changes(const struct round *round)
{
    json_auto_t *names = json_copy(round->values);

    json_object_update(names, round->previous);
    EACH_KEY(names, name) {
        if (is_tls(name) && is_changed(round, name))
            return true;
    }
    return false;
}

/* False without a verdict. Otherwise `ret_error` is "" if the values pass. */
static bool run_test(struct round *round, const struct conf_test *test, const json_t *values,
                     char ret_error[REASON_LEN])
{
    struct conf_test_in in = {.program = &round->judge->program, .conf = round->path, .log = &round->log};

    in.shared_libraries = is_changed(round, "dynamic_library_path") || is_changed(round, "wal_consistency_checking");
    in.tls_changes = tls_changes(round);
    in.hba_changes = round->judge->hba_changes;
    ret_error[0] = '\0';
    return !server_program_time_is_up(in.program) && try_values(round, values) == PROGRAM_OK &&
           test->run(&in, ret_error);
}

/* Adds the changes to the previous values one by one, and refuses those that bring a new error. A test that fails in
 * the same way without any change therefore refuses nothing. A change can depend on a later one, so each gets two
 * tries. Empties `groups` of all that have a verdict. */
static void refuse_failing_groups(struct round *round, const struct conf_test *test, json_t *groups)
{
    char before[REASON_LEN], error[REASON_LEN];
    json_auto_t *accepted = json_copy(round->values);
    const char *key;
    json_t *group;
    bool known;
    void *next;

    EACH_PAIR(groups, name, members)
        copy_group(accepted, round->previous, members);
    known = run_test(round, test, accepted, before);
    for (int pass = 0; pass < 2; pass++) {
        json_object_foreach_safe(groups, next, key, group)
        {
            copy_group(accepted, round->values, group);
            known = known && run_test(round, test, accepted, error);
            if (known && (error[0] == '\0' || strcmp(error, before) == 0)) {
                memcpy(before, error, sizeof(before));
                json_object_del(groups, key);
                continue;
            }
            copy_group(accepted, round->previous, group);
            if (!known || pass == 0)
                continue;
            EACH_KEY(group, name)
                refuse(round, name, error);
            json_object_del(groups, key);
        }
    }
}

/* When the time is up, untried changes wait for the next round. */
static void judge_by_test(struct round *round, const struct conf_test *test)
{
    json_auto_t *groups = changed_groups(round, test);
    char error[REASON_LEN];

    if (json_object_size(groups) > 0 && run_test(round, test, round->values, error)) {
        if (error[0] == '\0')
            json_object_clear(groups);
        else
            refuse_failing_groups(round, test, groups);
    }
    conf_judge_apply(round->judge->refused, round->values, NULL);
    if (!server_program_time_is_up(&round->judge->program))
        return;
    EACH_PAIR(groups, key, group) {
        round->judge->postponed = true;
        copy_group(round->values, round->previous, group);
    }
}

int conf_judge_parameters(struct conf_judge *judge, struct job *job, const char *path, const char *text,
                          struct buf *out)
{
    struct round round = {.judge = judge, .job = job, .values = conf_values(text), .previous = values_on_disk(path)};
    json_t *generated = json_copy(round.values);

    snprintf(round.path, sizeof(round.path), "%s%s", path, judge->suffix);
    buf_init(&round.log, LOG_MAX);
    EACH_PAIR(judge->refused, name, refusal) {
        if (json_object_get(refusal, "kept") == NULL && json_object_get(round.previous, name) != NULL)
            json_object_set(refusal, "kept", json_object_get(round.previous, name));
    }
    conf_judge_apply(judge->refused, round.values, NULL);
    if (refuse_bad_values(&round) && !judge->bootstrap) {
        /* The server must not start with another member's values instead of untried ones. */
        if (!was_in_effect(judge, "parameters", values_fingerprint(round.previous, is_tried), false)) {
            judge->program.end_ms = 0;
            judge->program.operations = NULL;
        }
        for (const struct conf_test *test = conf_tests; test->run != NULL; test++)
            judge_by_test(&round, test);
    }
    (void)unlink(round.path);
    buf_clear(out);
    if (json_equal(generated, round.values)) {
        buf_append(out, text, strlen(text));
    } else {
        render(judge, round.values, out);
        if (strstr(text, "\n" BLOCK_LINE) != NULL)
            buf_printf(out, BLOCK_LINE);
    }
    if (job->err == 0 && (out->failed || generated == NULL))
        job_error(job, ERR_NOMEM, "out of memory while checking %s", path);
    judge->complete = job->err == 0;
    buf_close(&round.log);
    json_decref(generated);
    json_decref(round.values);
    json_decref(round.previous);
    json_decref(round.passed);
    return job->err;
}

/* ---- the access_files ---- */

/* The lines before the first entry of the operator's list. */
static unsigned lines_before_list(const char *text)
{
    const char *end = strstr(text, "\n" AGENT_RULES_END);
    unsigned lines = 2;

    if (end == NULL)
        return HEADER_LINES;
    for (const char *at = text; at < end; at++) {
        if (*at == '\n')
            lines++;
    }
    return lines;
}

/* Whether a test start has failed on a certificate or a key that the real server could not read either. A relative path
 * always fails there, because the test has another data directory. */
static bool names_unreadable_file(const struct conf_judge *judge, const char *log, char ret_error[REASON_LEN])
{
    char name[PG_PATH_LEN], path[PG_PATH_LEN];

    if (!conf_start_error(log, ret_error) || sscanf(ret_error, "could not %*[^\"]\"%1000[^\"]", name) != 1)
        return false;
    if (strstr(ret_error, "certificate file") == NULL && strstr(ret_error, "key file") == NULL)
        return false;
    return access(path_join(path, name[0] == '/' ? "" : judge->program.data_dir, name), R_OK) != 0;
}

bool conf_judge_access(struct conf_judge *judge, const char *key, const char *path, const char *text)
{
    const struct access_file *file = access_file_of(key);
    const char *setting = file->setting;
    bool hosts = file == &access_files[ACCESS_HOSTS];
    json_int_t on_disk = file_fingerprint(judge->config_dir, setting);
    char temporary[PG_PATH_LEN + 32], error[REASON_LEN];
    struct job job = {.err = 0};
    json_auto_t *settings = NULL;
    buf_auto log = {.max = LOG_MAX};
    bool bad;

    if (judge->bootstrap || on_disk == crc32c(1, text, strlen(text)))
        return true;
    if (server_program_time_is_up(&judge->program)) {
        judge->postponed = true;
        return on_disk < 0 || !was_in_effect(judge, setting, on_disk, true);
    }
    snprintf(temporary, sizeof(temporary), "%s%s", path, judge->suffix); /* beside it, for relative includes */
    settings = json_pack("{s:s}", file->parameter, temporary);
    if (hosts) /* or PostgreSQL does not read it */
        json_object_update_new(settings, json_pack("{s:s, s:s}", "ssl", "on", "ssl_sni", "on"));
    if (judge->program.major >= 18 && judge->validators != NULL) /* an oauth entry does not load without them */
        json_object_set(settings, OAUTH_VALIDATORS, judge->validators);
    else if (judge->program.major >= 18 &&
             server_program_show(&judge->program, judge->conf, OAUTH_VALIDATORS, &log) == PROGRAM_OK)
        json_object_set_new(settings, OAUTH_VALIDATORS, json_string(buf_cstr(&log)));
    bad = write_atomically(&job, temporary, text, 0600, false) == 0 &&
          server_program_test(&judge->program, settings, &log) &&
          (conf_access_error(buf_cstr(&log), temporary, lines_before_list(text), error) ||
           (hosts && names_unreadable_file(judge, buf_cstr(&log), error)));
    (void)unlink(temporary);
    if (!bad)
        return true;
    json_object_set_new(judge->refused, key, json_pack("{s:s}", "error", error));
    return on_disk < 0 || !was_in_effect(judge, setting, on_disk, true);
}
