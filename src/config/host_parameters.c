#include "pgquorum/config/host_parameters.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf.h"

#include <strings.h>

/* Sizes and costs are not here, since members should be alike in them, and a wrong one only costs speed. Nor are
 * unix_socket_permissions and the like, whose default would admit more users. The defaults are those on Linux. */
static const struct host_parameter {
    const char *name, *standard;
} parameters[] = {
    /* What the storage guarantees, and how it is best used */
    {"fsync", "on"},
    {"full_page_writes", "on"},
    {"data_sync_retry", "off"},
    {"wal_sync_method", "fdatasync"},
    {"wal_init_zero", "on"},
    {"wal_recycle", "on"},
    {"file_copy_method", "copy"},
    {"file_extend_method", "posix_fallocate"},
    {"debug_io_direct", ""},
    /* Left from the repair of one damaged copy */
    {"ignore_checksum_failure", "off"},
    {"ignore_invalid_pages", "off"},
    {"ignore_system_indexes", "off"},
    {"zero_damaged_pages", "off"},
    /* What the kernel offers */
    {"huge_pages", "try"},
    {"huge_page_size", "0"},
    {"shared_memory_type", "mmap"},
    {"dynamic_shared_memory_type", "posix"},
    {"io_method", "worker"},
    /* Groups and directories. `join` chooses unix_socket_directories, and checks the files of TLS. */
    {"unix_socket_group", ""},
    {"log_directory", "log"},
};

const char *host_parameter_at(size_t i)
{
    return i < LENGTH_OF(parameters) ? parameters[i].name : NULL;
}

const char *host_parameter_default(const char *name)
{
    const struct host_parameter *found = FIRST_OF(parameters, LENGTH_OF(parameters), p, strcasecmp(p->name, name) == 0);

    return found != NULL ? found->standard : NULL;
}

bool host_parameter_stays(const char *name, const json_t *value)
{
    json_auto_t *standard = json_string(host_parameter_default(name));
    bool on, standard_on;

    if (standard == NULL || value == NULL || json_is_null(value))
        return false;
    if (value_parse_bool(value, &on) && value_parse_bool(standard, &standard_on))
        return on != standard_on;
    return !json_equal(value, standard);
}

json_t *host_parameters_take(json_t *postgresql)
{
    json_t *taken = json_object();

    EACH_PAIR(postgresql, key, section) {
        json_auto_t *found = starts_with(key, "parameters") ? json_copy(section) : NULL;

        EACH_PAIR(found, name, value) {
            if (host_parameter_stays(name, value)) {
                json_object_set(taken, name, value);
                json_object_del(section, name);
            }
        }
    }
    return taken;
}
