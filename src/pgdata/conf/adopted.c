#include "pgquorum/pgdata/adopted.h"
#include "conf_value.h"
#include "os/fs.h"
#include "pgquorum/base/scoped.h"

#include <libpq-fe.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

enum { SOCKET_DIR_LINE = 5 }; /* of postmaster.pid: LOCK_FILE_LINE_SOCKET_DIR */

static void read_socket_dir(const char *data_dir, struct adopted *ret)
{
    char path[PG_PATH_LEN];
    text_auto *text = file_read(path_join(path, data_dir, "postmaster.pid"), NULL);
    char *rest = text, *line = NULL;

    for (int number = 1; number <= SOCKET_DIR_LINE; number++)
        line = strsep(&rest, "\n");
    if (line != NULL && line[0] == '/' && strlen(line) < sizeof(ret->socket_dir))
        snprintf(ret->socket_dir, sizeof(ret->socket_dir), "%s", line);
}

void adopted_read(const char *data_dir, const char *config_file, struct adopted *ret)
{
    memset(ret, 0, sizeof(*ret));
    read_socket_dir(data_dir, ret);
    (void)conf_file_value(config_file, "primary_conninfo", ret->conninfo, sizeof(ret->conninfo));
    if (!conf_file_value(config_file, "wal_keep_size", ret->wal_keep, sizeof(ret->wal_keep)))
        (void)conf_file_value(config_file, "wal_keep_segments", ret->wal_keep, sizeof(ret->wal_keep));
}

/* Timeouts do not change where the connection goes or how it is secured. Only slot synchronization uses dbname. */
static bool is_compared(const char *keyword, unsigned major)
{
    if (strcmp(keyword, "dbname") == 0)
        return major >= 17;
    return strncmp(keyword, "keepalives", strlen("keepalives")) != 0 && strcmp(keyword, "connect_timeout") != 0 &&
           strcmp(keyword, "tcp_user_timeout") != 0;
}

static const char *option_value(const PQconninfoOption *option)
{
    if (option->val != NULL)
        return option->val;
    return option->compiled != NULL ? option->compiled : "";
}

static bool same_connection(const char *first, const char *second, unsigned major)
{
    PQconninfoOption *a = PQconninfoParse(first, NULL), *b = PQconninfoParse(second, NULL);
    bool same = a != NULL && b != NULL;

    for (size_t i = 0; same && a[i].keyword != NULL; i++) /* both list all of libpq's keywords, in one order */
        same = !is_compared(a[i].keyword, major) || strcmp(option_value(&a[i]), option_value(&b[i])) == 0;
    PQconninfoFree(a);
    PQconninfoFree(b);
    return same;
}

const char *adopted_conninfo(struct adopted *adopted, const char *wanted, unsigned major)
{
    if (adopted->conninfo[0] != '\0' && same_connection(adopted->conninfo, wanted, major))
        return adopted->conninfo;
    adopted->conninfo[0] = '\0';
    return wanted;
}
