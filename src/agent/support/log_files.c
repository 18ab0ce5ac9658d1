/* Reads the ends of the agent's and the logging collector's files. */

#include "os/fs.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/utf8.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TAIL_BYTES = 1 << 16 };

/* Opens only a regular file, because reading a FIFO would take lines from its real reader. */
int open_regular(const char *path)
{
    struct stat file;

    return stat(path, &file) == 0 && S_ISREG(file.st_mode) ? open(path, O_RDONLY | O_CLOEXEC) : -1;
}

/* Each line of current_logfiles is "FORMAT PATH". */
bool collector_file_path(const char *data_dir, char *ret)
{
    char line[PG_PATH_LEN] = "", path[2 * PG_PATH_LEN];
    const char *name;

    snprintf(path, sizeof(path), "%s/current_logfiles", data_dir);
    if (!file_head(path, line, sizeof(line)))
        return false;
    line[strcspn(line, "\n")] = '\0';
    name = strchr(line, ' ');
    if (name == NULL)
        return false;
    snprintf(ret, sizeof(path), "%s/%s", name[1] == '/' ? "" : data_dir, name + 1);
    return true;
}

int open_collector_file(const char *data_dir)
{
    char path[2 * PG_PATH_LEN];

    return collector_file_path(data_dir, path) ? open_regular(path) : -1;
}

/* Returns the end of the file as a JSON string, and closes `opened`. The file must belong to `owner`, who could
 * otherwise make root copy another user's file through a link. */
static json_t *read_end(int opened, uid_t owner)
{
    fd_auto fd = opened;
    char text[TAIL_BYTES];
    struct stat file;
    ssize_t len;
    off_t from;

    if (fd < 0 || fstat(fd, &file) != 0 || !S_ISREG(file.st_mode) || file.st_uid != owner)
        return NULL;
    from = file.st_size > TAIL_BYTES ? file.st_size - TAIL_BYTES : 0;
    len = pread(fd, text, TAIL_BYTES, from);
    if (len <= 0)
        return NULL;
    for (ssize_t i = 0; i < len; i++) {
        if (text[i] == '\0' || (i == 0 && from > 0)) /* a tab continues a message */
            text[i] = '\t';
    }
    utf8_sanitize(text, (size_t)len);
    return json_stringn(text, (size_t)len);
}

void support_read_logs(json_t *logs, const char *log_dir, const char *data_dir, uid_t owner)
{
    char path[PG_PATH_LEN];

    if (log_dir != NULL)
        json_add(logs, "agent_file", read_end(open_regular(path_join(path, log_dir, "pgquorum.log")), owner));
    if (data_dir != NULL)
        json_add(logs, "postgresql_file", read_end(open_collector_file(data_dir), owner));
}
