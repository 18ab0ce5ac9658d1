#include "recovery_target.h"

#include "conf_value.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"

#include <stdio.h>
#include <string.h>

static const struct target {
    const char *parameter;
    const char *option; /* NULL: `restore` has no such target */
} targets[] = {{"recovery_target_time", "--to"},
               {"recovery_target_lsn", "--to"},
               {"recovery_target_name", "--to-point"},
               {"recovery_target_xid", NULL},
               {"recovery_target", NULL}};

static const struct target *find_target(const char *data_dir, char ret[NAME_LEN])
{
    static const char *const files[] = {"postgresql.auto.conf", "postgresql.conf"};
    char path[PG_PATH_LEN];

    EACH_OF(files, LENGTH_OF(files), file) {
        EACH_OF(targets, LENGTH_OF(targets), target) {
            if (conf_file_value(path_join(path, data_dir, *file), target->parameter, ret, NAME_LEN))
                return target;
        }
    }
    return NULL;
}

void recovery_target_options(const char *data_dir, char *ret, size_t size)
{
    char value[NAME_LEN];
    const struct target *target = find_target(data_dir, value);
    buf_auto words = {.max = size};

    if (target != NULL) {
        buf_shell_word(&words, target->option != NULL ? target->option : "--to");
        buf_shell_word(&words, target->option != NULL ? value : "TIME");
    }
    snprintf(ret, size, "%s", buf_cstr(&words));
    utf8_sanitize(ret, strlen(ret));
}
