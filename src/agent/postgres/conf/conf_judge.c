/* One bad line makes PostgreSQL ignore a whole file at a reload, and refuse the next start. Leaving a bad parameter out
 * would reset it to its default, which could switch off TLS or archiving. So it keeps its previous value. */

#include "conf_judge.h"

#include "agent/postgres/conf/conf_messages.h"
#include "agent/postgres/pg.h"

#include <errno.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TEXT_MAX = 4 << 20,
       LOG_MAX = 1 << 16,
       HEADER_LINES = 2 };

struct conf_judge *conf_judge_new(const struct pg *pg, const struct pgconf_in *in, const char *suffix)
{
    struct conf_judge *judge = calloc(1, sizeof(*judge));
    const char *name;
    json_t *error;

    if (judge == NULL)
        return NULL;
    server_program_init(&judge->program, pg);
    snprintf(judge->include, sizeof(judge->include), "%s", in->include);
    snprintf(judge->config_dir, sizeof(judge->config_dir), "%s", in->config_dir);
    in_effect_path(pg, judge->record, sizeof(judge->record));
    judge->suffix = suffix;
    judge->running = pg->facts.run == PG_RUN_UP;
    judge->bootstrap = pg->op.running && pg->op.order.kind == PG_ORDER_INITDB;
    judge->refused = json_object();
    json_object_foreach(in->refused, name, error)
        json_object_set_new(judge->refused, name, json_pack("{s:s}", "error", json_string_value(error)));
    return judge;
}

void conf_judge_free(struct conf_judge *judge)
{
    if (judge != NULL)
        json_decref(judge->refused);
    free(judge);
}

void conf_judge_apply(const json_t *refused, json_t *parameters, json_t *recovery)
{
    const char *name;
    json_t *refusal;

    json_object_foreach((json_t *)refused, name, refusal)
    {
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
    size_t len;
    char *text = file_read(path, &len);
    json_t *values = conf_values(text);

    free(text);
    return values;
}

static bool is_tls(const char *name)
{
    return strcmp(name, "ssl") == 0 || strncmp(name, "ssl_", 4) == 0;
}

static json_int_t tls_fingerprint(const json_t *values)
{
    uint32_t crc = 0;
    const char *name;
    json_t *value;

    json_object_foreach((json_t *)values, name, value)
    {
        if (is_tls(name)) /* in any order */
            crc += crc32c(crc32c(1, name, strlen(name)), json_string_value(value), json_string_length(value));
    }
    return crc;
}

static json_int_t file_fingerprint(const char *directory, const char *setting)
{
    char path[PG_PATH_LEN + 32], *text;
    json_int_t crc;
    size_t len;

    snprintf(path, sizeof(path), "%s/%s.conf", directory, setting);
    text = file_read(path, &len);
    crc = text != NULL ? (json_int_t)crc32c(1, text, len) : -1;
    free(text);
    return crc;
}

json_t *conf_fingerprints(const char *config_dir, const char *conf)
{
    json_t *values = values_on_disk(conf);
    json_t *prints = json_pack("{s:I, s:I, s:I}", "pg_hba", file_fingerprint(config_dir, "pg_hba"), "pg_ident",
                               file_fingerprint(config_dir, "pg_ident"), "ssl", tls_fingerprint(values));

    json_decref(values);
    return prints;
}

/* pg_rewind and base backups bring another member's files, whose rules may be weaker than this member's were. */
static bool was_in_effect(const struct conf_judge *judge, const char *what, json_int_t fingerprint, bool if_unknown)
{
    json_t *record = judge->running ? NULL : json_load_file(judge->record, 0, NULL);
    const json_t *recorded = json_object_get(json_object_get(record, "fingerprints"), what);
    bool same = judge->running || (recorded != NULL ? json_integer_value(recorded) == fingerprint : if_unknown);

    json_decref(record);
    return same;
}

/* ---- postgresql.conf ---- */

struct round {
    struct conf_judge *judge;
    struct job *job;
    char path[PG_PATH_LEN + 32]; /* of the temporary file */
    json_t *values, *previous;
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
    struct buf text;
    bool written;

    buf_init(&text, TEXT_MAX);
    render(round->judge, values, &text);
    written = !text.failed && write_atomically(round->job, round->path, buf_cstr(&text), 0600, false) == 0;
    buf_close(&text);
    return written ? server_program_check(&round->judge->program, round->path, &round->log) : PROGRAM_UNKNOWN;
}

static bool is_changed(const struct round *round, const char *name)
{
    return !json_equal(json_object_get(round->values, name), json_object_get(round->previous, name));
}

/* A previous value that is refused too is left out. */
static void refuse(struct round *round, const char *name, const char *error)
{
    json_t *refusal = json_object_get(round->judge->refused, name);
    json_t *kept = is_changed(round, name) ? json_object_get(round->previous, name) : NULL;

    if (refusal == NULL)
        json_object_set_new(round->judge->refused, name, json_pack("{s:s}", "error", error));
    json_object_set_new(json_object_get(round->judge->refused, name), "kept",
                        kept != NULL ? json_incref(kept) : json_null());
}

/* Some messages name no parameter. Tries each changed one alone; false if the included files are at fault. */
static bool find_by_trying(struct round *round, char *ret_name, size_t len, char ret_error[REASON_LEN])
{
    json_t *alone = json_object(), *value;
    bool includes_load = try_values(round, alone) == PROGRAM_OK, found = false;
    const char *name;

    json_object_foreach(round->values, name, value)
    {
        if (!includes_load || found || !is_changed(round, name))
            continue;
        json_object_clear(alone);
        json_object_set(alone, name, value);
        found = try_values(round, alone) == PROGRAM_FAILED;
        if (found) {
            snprintf(ret_name, len, "%s", name);
            conf_parameter_error(buf_cstr(&round->log), ret_error);
        }
    }
    json_decref(alone);
    return found;
}

/* Returns whether PostgreSQL accepts the values that remain. */
static bool refuse_bad_values(struct round *round)
{
    enum program_result result;

    /* Each pass changes one value to the previous one, or removes it. */
    while ((result = try_values(round, round->values)) == PROGRAM_FAILED) {
        char name[128], error[REASON_LEN];
        bool named;

        conf_parameter_error(buf_cstr(&round->log), error);
        named = pgconf_bad_parameter(error, name, sizeof(name)) && json_object_get(round->values, name) != NULL;
        if (!named && !find_by_trying(round, name, sizeof(name), error)) {
            json_object_set_new(round->judge->refused, "postgresql.conf", json_pack("{s:s}", "error", error));
            return false;
        }
        if (strncmp(name, "recovery_target", 15) == 0) /* without it, a restore would run past its target */
            return false;
        refuse(round, name, error);
        conf_judge_apply(round->judge->refused, round->values, NULL);
        if (json_object_get(round->judge->refused, name) == NULL) /* out of memory */
            return false;
    }
    return result == PROGRAM_OK;
}

/* The TLS settings of the temporary file, for a trial start. NULL if TLS is off, or the trial would run a command. */
static json_t *tls_settings(struct round *round)
{
    static const char *const names[] = {
        "ssl", "ssl_passphrase_command", "ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file",
        "ssl_dh_params_file", "ssl_ciphers", "ssl_ecdh_curve", "ssl_min_protocol_version", "ssl_max_protocol_version"};
    const struct server_program *program = &round->judge->program;
    json_t *settings = json_object();

    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        bool shown = server_program_show(program, round->path, names[i], &round->log) == PROGRAM_OK;
        const char *value = buf_cstr(&round->log);
        bool relative = strstr(names[i], "_file") != NULL && value[0] != '\0' && value[0] != '/';

        if (!shown || (i == 0 && strcmp(value, "on") != 0) || (i == 1 && value[0] != '\0')) {
            json_decref(settings);
            return NULL;
        }
        json_object_set_new(settings, names[i],
                            relative ? json_sprintf("%s/%s", program->data_dir, value) : json_string(value));
    }
    return settings;
}

/* A reload with unusable TLS files only logs an error, and the next start fails. */
static void refuse_bad_tls(struct round *round)
{
    json_int_t previous = tls_fingerprint(round->previous);
    json_t *settings, *names, *value;
    char error[REASON_LEN];
    const char *name;
    bool bad;

    if (round->judge->bootstrap || previous == tls_fingerprint(round->values) ||
        !was_in_effect(round->judge, "ssl", previous, false))
        return;
    settings = tls_settings(round);
    bad = settings != NULL && server_program_trial(&round->judge->program, settings, &round->log) &&
          conf_tls_error(buf_cstr(&round->log), error);
    json_decref(settings);
    if (!bad)
        return;
    names = json_copy(round->values);
    json_object_update(names, round->previous);
    json_object_foreach(names, name, value)
    {
        if (is_tls(name) && is_changed(round, name))
            refuse(round, name, error);
    }
    json_decref(names);
}

/* The new value of a parameter that has changed; NULL otherwise. */
static const char *changed_to(const struct round *round, const char *name)
{
    return !round->judge->bootstrap && is_changed(round, name) ? json_string_value(json_object_get(round->values, name))
                                                               : NULL;
}

/* A reload accepts any name, and every new session fails from then on. */
static void refuse_missing_library(struct round *round)
{
    static const char name[] = "session_preload_libraries";
    const struct server_program *program = &round->judge->program;
    const char *libraries = changed_to(round, name);
    char error[REASON_LEN];
    json_t *settings;

    if (libraries == NULL ||
        server_program_show(program, round->path, "dynamic_library_path", &round->log) != PROGRAM_OK)
        return;
    settings = json_pack("{s:s, s:s}", "shared_preload_libraries", libraries, "dynamic_library_path",
                         buf_cstr(&round->log));
    if (server_program_trial(program, settings, &round->log) && conf_library_error(buf_cstr(&round->log), error))
        refuse(round, name, error);
    json_decref(settings);
}

/* A reload goes on with the old log file, and the next start fails. PostgreSQL creates the last path component. */
static void refuse_bad_log_directory(struct round *round)
{
    static const char name[] = "log_directory";
    const struct server_program *program = &round->judge->program;
    const char *directory = changed_to(round, name);
    char path[2 * PG_PATH_LEN], error[REASON_LEN];

    if (directory == NULL ||
        server_program_show(program, round->path, "logging_collector", &round->log) != PROGRAM_OK ||
        strcmp(buf_cstr(&round->log), "on") != 0)
        return;
    snprintf(path, sizeof(path), "%s/%s", directory[0] == '/' ? "" : program->data_dir, directory);
    if (access(path, W_OK | X_OK) == 0 || (errno == ENOENT && access(dirname(path), W_OK | X_OK) == 0))
        return;
    snprintf(error, sizeof(error), "cannot write to the directory: %s", strerror(errno));
    refuse(round, name, error);
}

int conf_judge_parameters(struct conf_judge *judge, struct job *job, const char *path, const char *text,
                          struct buf *out)
{
    struct round round = {.judge = judge, .job = job, .values = conf_values(text), .previous = values_on_disk(path)};
    json_t *generated = json_copy(round.values), *refusal;
    const char *name;

    snprintf(round.path, sizeof(round.path), "%s%s", path, judge->suffix);
    buf_init(&round.log, LOG_MAX);
    json_object_foreach(judge->refused, name, refusal)
    {
        if (json_object_get(refusal, "kept") == NULL && json_object_get(round.previous, name) != NULL)
            json_object_set(refusal, "kept", json_object_get(round.previous, name));
    }
    conf_judge_apply(judge->refused, round.values, NULL);
    if (refuse_bad_values(&round)) {
        refuse_bad_tls(&round);
        refuse_missing_library(&round);
        refuse_bad_log_directory(&round);
        conf_judge_apply(judge->refused, round.values, NULL);
    }
    (void)unlink(round.path);
    buf_clear(out);
    if (json_equal(generated, round.values))
        buf_append(out, text, strlen(text));
    else
        render(judge, round.values, out);
    if (job->err == 0 && (out->failed || generated == NULL)) {
        job->err = ERR_NOMEM;
        errmsg_set(job->errmsg, "out of memory while checking %s", path);
    }
    judge->complete = job->err == 0;
    buf_close(&round.log);
    json_decref(generated);
    json_decref(round.values);
    json_decref(round.previous);
    return job->err;
}

/* ---- pg_hba.conf and pg_ident.conf ---- */

bool conf_judge_access(struct conf_judge *judge, const char *key, const char *path, const char *text)
{
    bool hba = strncmp(key, "pg_hba", 6) == 0;
    const char *setting = hba ? "pg_hba" : "pg_ident";
    json_int_t on_disk = file_fingerprint(judge->config_dir, setting);
    char temporary[PG_PATH_LEN + 32], error[REASON_LEN];
    struct job job = {.err = 0};
    json_t *settings;
    struct buf log;
    bool bad;

    if (judge->bootstrap || on_disk == crc32c(1, text, strlen(text)))
        return true;
    snprintf(temporary, sizeof(temporary), "%s%s", path, judge->suffix); /* beside it, for relative includes */
    settings = json_pack("{s:s}", hba ? "hba_file" : "ident_file", temporary);
    buf_init(&log, LOG_MAX);
    bad = write_atomically(&job, temporary, text, 0600, false) == 0 &&
          server_program_trial(&judge->program, settings, &log) &&
          conf_access_error(buf_cstr(&log), temporary, HEADER_LINES, error);
    (void)unlink(temporary);
    buf_close(&log);
    json_decref(settings);
    if (!bad)
        return true;
    json_object_set_new(judge->refused, key, json_pack("{s:s}", "error", error));
    return on_disk < 0 || !was_in_effect(judge, setting, on_disk, true);
}
