/* Checks that the directories and programs named by a configuration exist. */
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/config/programs.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static void file_problem(struct config_report *report, const char *key, const char *value, const char *words)
{
    buf_printf(&report->errors, "%s %s %s\n", key, value, words);
    report->errors_nr++;
}

bool config_program_exists(const char *dir, const char *name)
{
    const char *at = dir != NULL ? dir : getenv("PATH");
    char path[4096];

    if (dir == NULL && strchr(name, '/') != NULL)
        return access(name, X_OK) == 0;
    while (at != NULL) {
        size_t len = dir != NULL ? strlen(at) : strcspn(at, ":");

        snprintf(path, sizeof(path), "%.*s/%s", (int)len, at, name);
        if (access(path, X_OK) == 0)
            return true;
        at = at[len] == ':' ? at + len + 1 : NULL;
    }
    return false;
}

int config_check_files(const struct config *config, struct config_report *report)
{
    static const char *const programs[] = {"postgres", "initdb", "pg_controldata", "pg_basebackup", "pg_rewind"};
    char found[BIN_DIR_LEN];
    const char *bin_dir = programs_of_node(config, found);
    const char *data_dir = config->postgresql.data_dir;
    unsigned before = report->errors_nr;
    char words[256];
    struct stat st;

    if (bin_dir != NULL && (stat(bin_dir, &st) != 0 || !S_ISDIR(st.st_mode))) {
        file_problem(report, "postgresql.bin_dir", bin_dir,
                     "does not exist: it must be the directory with "
                     "PostgreSQL's programs");
    }
    for (size_t i = 0; !config->witness && report->errors_nr == before && i < sizeof(programs) / sizeof(programs[0]);
         i++) {
        const char *name = json_string_value(json_object_get(config->postgresql.bin_name, programs[i]));

        if (config_program_exists(bin_dir, name != NULL ? name : programs[i]))
            continue;
        snprintf(words, sizeof(words),
                 bin_dir != NULL ? "does not contain %s"
                                 : "is not given, and %s is not in PATH: it must be the directory with PostgreSQL's "
                                   "programs, as /usr/lib/postgresql/15/bin",
                 name != NULL ? name : programs[i]);
        file_problem(report, "postgresql.bin_dir", bin_dir != NULL ? bin_dir : "", words);
    }
    if (data_dir != NULL && stat(data_dir, &st) == 0 && !S_ISDIR(st.st_mode))
        file_problem(report, "postgresql.data_dir", data_dir, "is not a directory");
    return report->errors_nr == before ? 0 : ERR_INVALID;
}
