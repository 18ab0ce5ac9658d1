#include "pgquorum/config/programs.h"

#include "pgquorum/base/file_head.h"
#include "pgquorum/config/config.h"

#include <ctype.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FIRST_MAJOR = 10, LAST_MAJOR = 99 };

/* The agent's user writes the record, and must not choose what root runs. */
static bool only_root_can_change(const char *directory)
{
    char path[PATH_MAX];
    struct stat st;

    snprintf(path, sizeof(path), "%s", directory);
    for (char *at = path; strlen(at) > 1; at = dirname(at)) {
        if (lstat(at, &st) != 0 || !S_ISDIR(st.st_mode) || st.st_uid != 0 || (st.st_mode & (S_IWGRP | S_IWOTH)) != 0)
            return false;
    }
    return true;
}

static bool recorded(const char *configured, const char *state_dir, unsigned major, char ret[BIN_DIR_LEN])
{
    char path[PATH_MAX], text[2 * BIN_DIR_LEN], *rest = text;

    snprintf(path, sizeof(path), PROGRAMS_RECORD, state_dir, major);
    (void)file_head(path, text, sizeof(text));
    if (strcmp(strsep(&rest, "\n"), configured) != 0 || rest == NULL || rest[0] != '/')
        return false;
    snprintf(ret, BIN_DIR_LEN, "%.*s", (int)strcspn(rest, "\n"), rest);
    return ((getuid() != 0 && geteuid() != 0) || only_root_can_change(ret)) && config_program_exists(ret, "postgres");
}

/* Looks for the directory that differs from the configured one only in the version: /usr/lib/postgresql/17/bin for
 * /usr/lib/postgresql/15/bin, or /usr/pgsql-17/bin for /usr/pgsql-15/bin. */
static bool sibling(const char *configured, unsigned major, char ret[BIN_DIR_LEN])
{
    const char *end = configured + strlen(configured), *number;

    while (end > configured && end[-1] == '/')
        end--;
    if (end - configured <= (int)strlen("00/bin"))
        return false;
    number = end - strlen("00/bin");
    if (strncmp(number + 2, "/bin", strlen("/bin")) != 0 || strspn(number, "0123456789") != 2 ||
        isdigit((unsigned char)number[-1]) || number[-1] == '.')
        return false;
    snprintf(ret, BIN_DIR_LEN, "%.*s%u%s", (int)(number - configured), configured, major, number + 2);
    return config_program_exists(ret, "postgres");
}

static bool find_version(const char *configured, const char *state_dir, unsigned major, char ret[BIN_DIR_LEN])
{
    return (state_dir != NULL && recorded(configured, state_dir, major, ret)) || sibling(configured, major, ret);
}

const char *programs_find(const char *configured, const char *state_dir, unsigned major, char ret[BIN_DIR_LEN])
{
    bool gone;

    configured = configured != NULL ? configured : "";
    if (major != 0 && find_version(configured, state_dir, major, ret))
        return ret;
    /* Debian's client package leaves the directory, without the server. */
    gone = !config_program_exists(configured[0] != '\0' ? configured : NULL, "postgres");
    for (unsigned other = major != 0 ? major + 1 : FIRST_MAJOR; gone && other <= LAST_MAJOR; other++) {
        if (find_version(configured, state_dir, other, ret))
            return ret;
    }
    snprintf(ret, BIN_DIR_LEN, "%s", configured);
    return ret;
}

const char *programs_of_node(const struct config *config, char ret[BIN_DIR_LEN])
{
    const struct config_postgresql *postgresql = &config->postgresql;
    unsigned major = postgresql->data_dir != NULL ? data_major(postgresql->data_dir) : 0;

    return programs_find(postgresql->bin_dir, config->raft.data_dir, major, ret)[0] != '\0' ? ret : NULL;
}
