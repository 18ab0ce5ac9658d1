/* The environment layer of the configuration: one table of variable tails and the keys they set.
 * PATRONI_<tail> is read first, PGQUORUM_<tail> after it and so wins. An empty value is "not set".
 */
#include "loading.h"

#include "pgquorum/dynconf.h"
#include "pgquorum/err.h"
#include "pgquorum/nearest.h"
#include "pgquorum/scoped.h"
#include "pgquorum/text.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char *const prefixes[] = {"PATRONI_", "PGQUORUM_"};

#define ROLE_VARIABLES(TAIL, role)                                                                 \
    {TAIL "_USERNAME", "postgresql.authentication." role ".username"},                             \
        {TAIL "_PASSWORD", "postgresql.authentication." role ".password"},                         \
        {TAIL "_SSLMODE", "postgresql.authentication." role ".sslmode"},                           \
        {TAIL "_SSLCERT", "postgresql.authentication." role ".sslcert"},                           \
        {TAIL "_SSLKEY", "postgresql.authentication." role ".sslkey"},                             \
        {TAIL "_SSLPASSWORD", "postgresql.authentication." role ".sslpassword"},                   \
        {TAIL "_SSLROOTCERT", "postgresql.authentication." role ".sslrootcert"},                   \
        {TAIL "_SSLCRL", "postgresql.authentication." role ".sslcrl"},                             \
        {TAIL "_SSLCRLDIR", "postgresql.authentication." role ".sslcrldir"},                       \
        {TAIL "_GSSENCMODE", "postgresql.authentication." role ".gssencmode"},                     \
        {TAIL "_CHANNEL_BINDING", "postgresql.authentication." role ".channel_binding"},           \
    {                                                                                              \
        TAIL "_SSLNEGOTIATION", "postgresql.authentication." role ".sslnegotiation"                \
    }

/* clang-format off */
static const struct {
    const char *tail, *path;
} variables[] = {
    {"NAME", "name"},
    {"NAMESPACE", "namespace"},
    {"SCOPE", "scope"},
    {"SITE", "site"},
    {"THREAD_POOL_SIZE", "thread_pool_size"},
    {"THREAD_STACK_SIZE", "thread_stack_size"},
    {"LOGLEVEL", "log.level"}, /* the old names first: the new ones win */
    {"LOGFORMAT", "log.format"},
    {"LOG_DATEFMT", "log.dateformat"},
    {"LOG_TYPE", "log.type"},
    {"LOG_LEVEL", "log.level"},
    {"LOG_TRACEBACK_LEVEL", "log.traceback_level"},
    {"LOG_FORMAT", "log.format"},
    {"LOG_DATEFORMAT", "log.dateformat"},
    {"LOG_STATIC_FIELDS", "log.static_fields"},
    {"LOG_MAX_QUEUE_SIZE", "log.max_queue_size"},
    {"LOG_DIR", "log.dir"},
    {"LOG_MODE", "log.mode"},
    {"LOG_FILE_SIZE", "log.file_size"},
    {"LOG_FILE_NUM", "log.file_num"},
    {"LOG_LOGGERS", "log.loggers"},
    {"LOG_DEDUPLICATE_HEARTBEAT_LOGS", "log.deduplicate_heartbeat_logs"},
    {"LOG_TRACE", "log.trace"},
    {"RESTAPI_LISTEN", "restapi.listen"},
    {"RESTAPI_LISTEN_LOOPBACK", "restapi.listen_loopback"},
    {"RESTAPI_CONNECT_ADDRESS", "restapi.connect_address"},
    {"RESTAPI_USERNAME", "restapi.authentication.username"},
    {"RESTAPI_PASSWORD", "restapi.authentication.password"},
    {"RESTAPI_CERTFILE", "restapi.certfile"},
    {"RESTAPI_KEYFILE", "restapi.keyfile"},
    {"RESTAPI_KEYFILE_PASSWORD", "restapi.keyfile_password"},
    {"RESTAPI_CAFILE", "restapi.cafile"},
    {"RESTAPI_CIPHERS", "restapi.ciphers"},
    {"RESTAPI_VERIFY_CLIENT", "restapi.verify_client"},
    {"RESTAPI_ALLOW_HTTP", "restapi.allow_http"},
    {"RESTAPI_ALLOWLIST", "restapi.allowlist"},
    {"RESTAPI_ALLOWLIST_INCLUDE_MEMBERS", "restapi.allowlist_include_members"},
    {"RESTAPI_ALLOW_UNAUTHENTICATED", "restapi.allow_unauthenticated"},
    {"RESTAPI_HTTP_EXTRA_HEADERS", "restapi.http_extra_headers"},
    {"RESTAPI_HTTPS_EXTRA_HEADERS", "restapi.https_extra_headers"},
    {"RESTAPI_REQUEST_QUEUE_SIZE", "restapi.request_queue_size"},
    {"RESTAPI_SERVER_TOKENS", "restapi.server_tokens"},
    {"CTL_USERNAME", "ctl.authentication.username"},
    {"CTL_PASSWORD", "ctl.authentication.password"},
    {"CTL_INSECURE", "ctl.insecure"},
    {"CTL_CACERT", "ctl.cacert"},
    {"CTL_CERTFILE", "ctl.certfile"},
    {"CTL_KEYFILE", "ctl.keyfile"},
    {"CTL_KEYFILE_PASSWORD", "ctl.keyfile_password"},
    {"POSTGRESQL_LISTEN", "postgresql.listen"},
    {"POSTGRESQL_CONNECT_ADDRESS", "postgresql.connect_address"},
    {"POSTGRESQL_PROXY_ADDRESS", "postgresql.proxy_address"},
    {"POSTGRESQL_CONFIG_DIR", "postgresql.config_dir"},
    {"POSTGRESQL_DATA_DIR", "postgresql.data_dir"},
    {"POSTGRESQL_PGPASS", "postgresql.pgpass"},
    {"POSTGRESQL_BIN_DIR", "postgresql.bin_dir"},
    {"POSTGRESQL_BIN_PG_CTL", "postgresql.bin_name.pg_ctl"},
    {"POSTGRESQL_BIN_INITDB", "postgresql.bin_name.initdb"},
    {"POSTGRESQL_BIN_PG_CONTROLDATA", "postgresql.bin_name.pg_controldata"},
    {"POSTGRESQL_BIN_PG_BASEBACKUP", "postgresql.bin_name.pg_basebackup"},
    {"POSTGRESQL_BIN_POSTGRES", "postgresql.bin_name.postgres"},
    {"POSTGRESQL_BIN_PG_ISREADY", "postgresql.bin_name.pg_isready"},
    {"POSTGRESQL_BIN_PG_REWIND", "postgresql.bin_name.pg_rewind"},
    ROLE_VARIABLES("SUPERUSER", "superuser"),
    ROLE_VARIABLES("REPLICATION", "replication"),
    ROLE_VARIABLES("REWIND", "rewind"),
    {"VIP_ADDRESS", "vip.address"},
    {"VIP_INTERFACE", "vip.interface"},
    {"RAFT_SELF_ADDR", "raft.self_addr"},
    {"RAFT_BIND_ADDR", "raft.bind_addr"},
    {"RAFT_PARTNER_ADDRS", "raft.partner_addrs"},
    {"RAFT_DATA_DIR", "raft.data_dir"},
    {"RAFT_PASSWORD", "raft.password"},
    {"RAFT_ACCEPTED_PASSWORD", "raft.accepted_password"},
    {"RAFT_CERTFILE", "raft.certfile"},
    {"RAFT_KEYFILE", "raft.keyfile"},
    {"RAFT_KEYFILE_PASSWORD", "raft.keyfile_password"},
    {"RAFT_CAFILE", "raft.cafile"},
    {"RAFT_VOTER", "raft.voter"},
    {"RAFT_AUTO_BOOTSTRAP", "raft.auto_bootstrap"},
    {"RAFT_AUTO_RESEED", "raft.auto_reseed"},
    {"RAFT_INITIAL_PRIMARY", "raft.initial_primary"},
    {"RAFT_ELECTION_TIMEOUT", "raft.election_timeout"},
    {"RAFT_HEARTBEAT", "raft.heartbeat"},
    {"RAFT_MIN_TIMEOUT", "raft.min_timeout"},
    {"RAFT_MAX_TIMEOUT", "raft.max_timeout"},
    {"RAFT_CONNECTION_TIMEOUT", "raft.connection_timeout"},
    {"RAFT_APPEND_ENTRIES_PERIOD", "raft.append_entries_period"},
    {"RAFT_CONNECTION_RETRY_TIME", "raft.connection_retry_time"},
    {"RAFT_LEADER_FALLBACK_TIMEOUT", "raft.leader_fallback_timeout"},
};
/* clang-format on */

#define VARIABLES_NR (sizeof(variables) / sizeof(variables[0]))

/* Value of <prefix><tail>, NULL when unset or empty. */
static const char *lookup(char *const *environ_vars, const char *prefix, const char *tail)
{
    size_t prefix_len = strlen(prefix), tail_len = strlen(tail);
    const char *entry;

    for (size_t i = 0; environ_vars != NULL && environ_vars[i] != NULL; i++) {
        entry = environ_vars[i];
        if (strncmp(entry, prefix, prefix_len) == 0 &&
            strncmp(entry + prefix_len, tail, tail_len) == 0 &&
            entry[prefix_len + tail_len] == '=' && entry[prefix_len + tail_len + 1] != 0)
            return entry + prefix_len + tail_len + 1;
    }
    return NULL;
}

const char *environment_get(char *const *environ_vars, const char *tail, const char **ret_prefix)
{
    const char *value = NULL;

    for (size_t i = sizeof(prefixes) / sizeof(prefixes[0]); i > 0 && value == NULL; i--) {
        value = lookup(environ_vars, prefixes[i - 1], tail);
        *ret_prefix = prefixes[i - 1];
    }
    return value;
}

/* "a,b" or "[a, b]"; "{k: v}" or "k: v". NULL when it is neither, or memory is out. */
static json_t *parse_flow(const char *text, bool list, char *errmsg)
{
    bool whole = text[strspn(text, " \t\n")] == (list ? '[' : '{');
    buf_auto wrapped = {.max = SIZE_MAX};
    json_auto_t *value = NULL;

    buf_printf(&wrapped, whole ? "%s" : list ? "[%s]"
                                             : "{%s}",
               text);
    if (wrapped.failed || yaml_parse(buf_cstr(&wrapped), wrapped.len, &value, whole ? errmsg : NULL) != 0)
        return NULL;
    return (list ? json_is_array(value) : json_is_object(value)) ? json_incref(value) : NULL;
}

static json_t *variable_value(const struct config_key *key, const char *text, char *errmsg)
{
    json_t *fields;

    switch (key->type) {
    case KEY_TEXTS:
    case KEY_ADDRESSES:
    case KEY_LINES:
    case KEY_LIST:
        return parse_flow(text, true, errmsg);
    case KEY_MAP:
        return parse_flow(text, false, errmsg);
    case KEY_ANY: /* log.format: fields in a list, or a text that may also begin with a bracket */
        fields = text[0] == '[' ? parse_flow(text, true, NULL) : NULL;
        return fields != NULL ? fields : json_string(text);
    default:
        return json_string(text);
    }
}

/* One variable that is set. key NULL: a plain text. */
static int apply(const char *prefix, const char *tail, const char *path, const struct config_key *key,
                 const char *text, json_t *document, json_t *places, struct config_report *report)
{
    char place[128], cause[ERRMSG_LEN] = "";
    json_auto_t *patch = json_object();
    json_t *value;

    snprintf(place, sizeof(place), "environment variable %s%s", prefix, tail);
    value = key != NULL ? variable_value(key, text, cause) : json_string(text);
    if (value == NULL) {
        config_error(report, place, path, "%s%sexpected %s", cause, cause[0] != 0 ? "; " : "",
                     key != NULL && key->type == KEY_MAP ? "a map such as {k: v}"
                                          : "a list such as 'a:1','b:2', in UTF-8");
        return ERR_INVALID;
    }
    document_put(patch, path, value);
    if (document_value(patch, path) == NULL || json_object_set_new(places, path, json_string(place)) != 0)
        return ERR_NOMEM;
    dynconf_merge(document, patch);
    return 0;
}

/* X_PASSWORD_FILE names the file of a secret. The file takes the place of a value from the file below. */
static int apply_file(char *const *environ_vars, const char *prefix, size_t i, json_t *document, json_t *places, unsigned *used,
                      struct config_report *report)
{
    char tail[64], path[128];
    const char *text;

    if ((config_key_find(variables[i].path)->flags & KEY_SECRET) == 0)
        return 0;
    snprintf(tail, sizeof(tail), "%s_FILE", variables[i].tail);
    text = lookup(environ_vars, prefix, tail);
    if (text == NULL)
        return 0;
    document_put(document, variables[i].path, json_null());
    snprintf(path, sizeof(path), "%s_file", variables[i].path);
    (*used)++;
    return apply(prefix, tail, path, NULL, text, document, places, report);
}

static bool known_tail(const char *tail)
{
    static const char *const others[] = {"CONFIGURATION", "CONFIG_FILE", "VERSION", NULL};

    for (size_t i = 0; i < VARIABLES_NR; i++) {
        if (starts_with(tail, variables[i].tail) &&
            text_listed((const char *const[]){"", "_FILE", NULL}, tail + strlen(variables[i].tail)))
            return true;
    }
    return text_listed(others, tail);
}

/* A variable that looks like one of ours with a slip of the pen. Others are left alone: Kubernetes,
 * for one, makes PATRONI_* variables of its own. */
static void warn_misspelt(char *const *environ_vars, struct config_report *report)
{
    char tail[64], place[128];
    const char *start;
    size_t len;

    for (size_t i = 0; environ_vars != NULL && environ_vars[i] != NULL; i++) {
        for (size_t p = 0; p < sizeof(prefixes) / sizeof(prefixes[0]); p++) {
            if (!starts_with(environ_vars[i], prefixes[p]))
                continue;
            start = environ_vars[i] + strlen(prefixes[p]);
            len = strcspn(start, "=");
            snprintf(tail, sizeof(tail), "%.*s", (int)len, start);
            if (len < 4 || len >= sizeof(tail) || known_tail(tail))
                continue;
            snprintf(place, sizeof(place), "environment variable %s%s", prefixes[p], tail);
            for (size_t v = 0; v < VARIABLES_NR; v++) {
                if (nearest_distance(tail, variables[v].tail, 2) <= 2) {
                    config_warning(report, place, tail,
                                   "unknown variable, ignored; did you mean %s%s?", prefixes[p],
                                   variables[v].tail);
                    break;
                }
            }
        }
    }
}

int environment_read(char *const *environ_vars, json_t *document, json_t *places,
                     unsigned *ret_used, struct config_report *report)
{
    const char *text;
    int rv = 0, one;

    *ret_used = 0;
    for (size_t p = 0; p < sizeof(prefixes) / sizeof(prefixes[0]); p++) {
        for (size_t i = 0; i < VARIABLES_NR; i++) {
            text = lookup(environ_vars, prefixes[p], variables[i].tail);
            if (text == NULL) {
                one = apply_file(environ_vars, prefixes[p], i, document, places, ret_used, report);
                if (one != 0)
                    return one;
                continue;
            }
            one = apply(prefixes[p], variables[i].tail, variables[i].path, config_key_find(variables[i].path), text,
                        document, places, report);
            if (one == ERR_NOMEM)
                return one;
            rv = one != 0 ? one : rv;
            (*ret_used)++;
        }
    }
    warn_misspelt(environ_vars, report);
    return rv;
}
