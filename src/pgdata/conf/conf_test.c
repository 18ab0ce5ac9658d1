#include "conf_test.h"

#include "os/fs.h"
#include "pgdata/conf/conf_messages.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"

#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <openssl/pem.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { PATH_LEN = 2 * PG_PATH_LEN };

/* Returns the value that a start would give the parameter, or NULL if unknown. It is valid until the next call. */
static const char *shown(const struct conf_test_in *in, const char *name)
{
    if (server_program_time_is_up(in->program) ||
        server_program_show(in->program, in->conf, name, in->log) != PROGRAM_OK)
        return NULL;
    return buf_cstr(in->log);
}

static bool shown_is(const struct conf_test_in *in, const char *name, const char *expected)
{
    const char *value = shown(in, name);

    return value != NULL && strcmp(value, expected) == 0;
}

/* The same for a path, which is relative to `base` unless it is absolute or empty. */
static bool shown_path(const struct conf_test_in *in, const char *name, const char *base, char ret[PATH_LEN])
{
    const char *value = shown(in, name);

    if (value != NULL && (value[0] == '/' || value[0] == '\0'))
        return snprintf(ret, PATH_LEN, "%s", value) < PATH_LEN;
    return value != NULL && snprintf(ret, PATH_LEN, "%s/%s", base, value) < PATH_LEN;
}

static bool try_start(const struct conf_test_in *in, const json_t *overrides, char ret_error[REASON_LEN])
{
    enum program_result result =
        overrides != NULL ? server_program_try_start(in->program, in->conf, overrides, in->log) : PROGRAM_UNKNOWN;

    return result == PROGRAM_OK || (result == PROGRAM_FAILED && conf_start_error(buf_cstr(in->log), ret_error));
}

/* ---- the start ---- */

/* Writes a new key and a certificate for it to one file. */
static bool write_test_identity(const char *path)
{
    EVP_PKEY *key = EVP_EC_gen("P-384");
    X509 *cert = X509_new();
    BIO *file = BIO_new_file(path, "we");
    bool written = key != NULL && cert != NULL && file != NULL && chmod(path, 0600) == 0 &&
                   X509_gmtime_adj(X509_getm_notBefore(cert), 0) != NULL &&
                   X509_gmtime_adj(X509_getm_notAfter(cert), 0) != NULL && X509_set_pubkey(cert, key) &&
                   X509_sign(cert, key, EVP_sha384()) > 0 && PEM_write_bio_X509(file, cert) &&
                   PEM_write_bio_PrivateKey(file, key, NULL, NULL, 0, NULL, NULL) && BIO_flush(file) == 1;

    BIO_free(file);
    X509_free(cert);
    EVP_PKEY_free(key);
    return written;
}

/* Whether the TLS key is encrypted and may get its passphrase from a command or library of the user. A test start runs
 * neither, so it needs a substitute key. */
static bool needs_passphrase(const struct conf_test_in *in, const json_t *files)
{
    char head[512];

    if (!file_head(json_string_value(json_object_get(files, "ssl_key_file")), head, sizeof(head)) ||
        strstr(head, "ENCRYPTED") == NULL ||
        access(json_string_value(json_object_get(files, "ssl_cert_file")), R_OK) != 0)
        return false;
    if (!shown_is(in, "ssl_passphrase_command", ""))
        return true;
    return !shown_is(in, "shared_preload_libraries", "") &&
           !shown_is(in, "shared_preload_libraries", "pg_stat_statements"); /* as `init` sets it */
}

/* Adds the TLS files to `overrides` with absolute paths, because a test start has another data directory. */
static bool add_tls_files(const struct conf_test_in *in, const char *test_identity, json_t *overrides)
{
    static const char *const names[] = {"ssl_cert_file", "ssl_key_file",       "ssl_ca_file",
                                        "ssl_crl_file",  "ssl_dh_params_file", "ssl_crl_dir"};
    size_t known = sizeof(names) / sizeof(names[0]) - (in->program->major < 14);
    char path[PATH_LEN];

    for (size_t i = 0; i < known; i++) {
        if (!shown_path(in, names[i], in->program->data_dir, path) ||
            json_object_set_new(overrides, names[i], json_string(path)) != 0)
            return false;
    }
    return !needs_passphrase(in, overrides) ||
           (write_test_identity(test_identity) &&
            json_object_set_new(overrides, "ssl_cert_file", json_string(test_identity)) == 0 &&
            json_object_set_new(overrides, "ssl_key_file", json_string(test_identity)) == 0);
}

/* A preloaded library can run commands, connect elsewhere or need the real data, so a test start normally loads none.
 * wal_consistency_checking is cleared too, because it can name their resource managers. */
static json_t *without_shared_libraries(void)
{
    return json_pack("{s:s, s:s}", "shared_preload_libraries", "", "wal_consistency_checking", "");
}

/* An error that does not come from a change refuses nothing, so TLS is tried only if it has changed. Each of its files
 * costs a run of the server program. */
static bool try_server(const struct conf_test_in *in, char ret_error[REASON_LEN])
{
    json_auto_t *overrides = in->shared_libraries ? json_object() : without_shared_libraries();
    char test_identity[PATH_LEN];
    bool known;

    snprintf(test_identity, sizeof(test_identity), "%s.pem", in->conf);
    if (!in->tls_changes)
        json_add_text(overrides, "ssl", "off");
    known = (!in->tls_changes || shown_is(in, "ssl", "off") || add_tls_files(in, test_identity, overrides)) &&
            try_start(in, overrides, ret_error);
    (void)unlink(test_identity);
    return known;
}

/* ---- sessions ---- */

/* Checks that libraries meant for sessions can be loaded. A test start has no session, so the postmaster preloads them.
 * A library may object to that, so only a failure to load it counts. */
static bool try_libraries(const struct conf_test_in *in, const char *list, const char *path, char ret_error[REASON_LEN])
{
    json_auto_t *overrides = without_shared_libraries();

    json_object_update_new(overrides, json_pack("{s:s, s:s, s:s*}", "ssl", "off", "shared_preload_libraries", list,
                                                "dynamic_library_path", path));
    return try_start(in, overrides, ret_error) && (ret_error[0] == '\0' || conf_is_library_error(ret_error));
}

static bool try_session_libraries(const struct conf_test_in *in, char ret_error[REASON_LEN])
{
    const char *list = shown(in, "session_preload_libraries");

    return list != NULL && (list[0] == '\0' || try_libraries(in, list, NULL, ret_error));
}

/* PostgreSQL loads local_preload_libraries only from $libdir/plugins, and refuses a path to any other directory. */
static bool try_local_libraries(const struct conf_test_in *in, char ret_error[REASON_LEN])
{
    static const char plugins[] = "$libdir/plugins/";
    const char *list = shown(in, "local_preload_libraries");
    char error[REASON_LEN] = "";
    const char *at = list;

    if (list == NULL)
        return false;
    while (*at != '\0') {
        at += strspn(at, ", \t\"");
        if (strncmp(at, plugins, strlen(plugins)) == 0)
            at += strlen(plugins);
        if (at[strcspn(at, ",/")] == '/')
            snprintf(error, sizeof(error), "access to the library is not allowed");
        at += strcspn(at, ",");
    }
    if (error[0] == '\0' && !try_libraries(in, list, "$libdir/plugins", error))
        return false;
    if (error[0] != '\0')
        snprintf(ret_error, REASON_LEN, "%.*s; it must be in $libdir/plugins", REASON_LEN - 40, error);
    return true;
}

/* ---- files and commands that a test start must not use ---- */

/* Checks that the log file can be written. If it cannot, a reload keeps the old file, but the next start fails. The
 * last component of the directory may be missing, because PostgreSQL creates it. */
static bool check_log_file(const struct conf_test_in *in, char ret_error[REASON_LEN])
{
    char directory[PATH_LEN], name[PG_PATH_LEN] = "", path[PATH_LEN + PG_PATH_LEN];
    time_t now = time(NULL);
    const char *pattern;
    struct stat status;
    struct tm local;

    if (shown_is(in, "logging_collector", "off"))
        return true;
    if (!shown_path(in, "log_directory", in->program->data_dir, directory))
        return false;
    pattern = shown(in, "log_filename");
    if (pattern == NULL)
        return false;
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
    (void)strftime(name, sizeof(name), pattern, localtime_r(&now, &local));
#pragma GCC diagnostic pop
    snprintf(path, sizeof(path), "%s/%s", directory, name);
    if (name[0] == '\0' || (stat(path, &status) == 0 && S_ISDIR(status.st_mode)))
        errno = EISDIR;
    else if (access(path, W_OK) == 0 || (errno == ENOENT && access(dirname(path), W_OK | X_OK) == 0) ||
             (errno == ENOENT && strchr(name, '/') == NULL && access(dirname(directory), W_OK | X_OK) == 0))
        return true;
    snprintf(ret_error, REASON_LEN, "cannot write the log file: %s", strerror(errno));
    return true;
}

static bool check_data_directory(const struct conf_test_in *in, char ret_error[REASON_LEN])
{
    const char *directory = shown(in, "data_directory");

    if (directory != NULL && !same_file(directory, in->program->data_dir))
        snprintf(ret_error, REASON_LEN, "it differs from postgresql.data_dir");
    return directory != NULL;
}

/* Recovery ends with FATAL if the shell does not find its command. Only a single, plain command can be judged. */
static bool check_command(const struct conf_test_in *in, const char *name, char ret_error[REASON_LEN])
{
    const char *command = shown(in, name);
    enum program_result result;
    char word[PG_PATH_LEN];
    int end = 0;

    if (command == NULL || strpbrk(command, ";&|\n") != NULL ||
        sscanf(command, " %1023[A-Za-z0-9_./-]%n", word, &end) != 1 || strchr(" \t", command[end]) == NULL)
        return command != NULL;
    result = server_program_finds(in->program, word, in->log);
    if (result == PROGRAM_FAILED)
        snprintf(ret_error, REASON_LEN, "the command \"%.200s\" is not found, or not executable", word);
    return result != PROGRAM_UNKNOWN;
}

static bool check_restore_command(const struct conf_test_in *in, char ret_error[REASON_LEN])
{
    return check_command(in, "restore_command", ret_error);
}

static bool check_end_command(const struct conf_test_in *in, char ret_error[REASON_LEN])
{
    return check_command(in, "recovery_end_command", ret_error);
}

/* An oauth entry of pg_hba.conf loads only with a matching validator. */
static bool try_validators(const struct conf_test_in *in, char ret_error[REASON_LEN])
{
    char hba[PATH_LEN];
    json_auto_t *settings = NULL;
    bool tried;

    if (in->hba_changes || !shown_path(in, "hba_file", in->program->data_dir, hba))
        return in->hba_changes;
    settings = json_pack("{s:s, s:s}", "hba_file", hba, OAUTH_VALIDATORS, shown(in, OAUTH_VALIDATORS));
    tried = settings != NULL && server_program_test(in->program, settings, in->log);
    if (tried)
        (void)conf_access_error(buf_cstr(in->log), hba, UINT_MAX, ret_error);
    return tried;
}

const struct conf_test conf_tests[] = {
    {check_data_directory, {"data_directory"}},
    {check_log_file, {"logging_collector", "log_directory", "log_filename"}},
    {try_server, {NULL}}, /* before the library tests, which its errors would end early */
    {try_session_libraries, {"session_preload_libraries", "dynamic_library_path"}},
    {try_local_libraries, {"local_preload_libraries"}},
    {check_restore_command, {"restore_command"}},
    {check_end_command, {"recovery_end_command"}},
    {try_validators, {OAUTH_VALIDATORS}},
    {NULL, {NULL}},
};
