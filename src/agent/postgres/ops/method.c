/* Programs of the operator's own that make a data directory: the sections of bootstrap.method and of
 * create_replica_methods. Every key of the section but our own becomes an argument --key=value. */

#include "method.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/base/text.h"
#include "agent/postgres/conf/connections.h"

enum { METHOD_ARGS_MAX = PG_ARGV_MAX / 2 };

void method_add(struct method *m, const char *key, const char *value)
{
    if (m->n == METHOD_ARGS_MAX - 1) {
        m->text.failed = true;
        return;
    }
    buf_printf(&m->text, "--%s=%s", key, value);
    buf_append(&m->text, "", 1);
    m->n++;
}

void method_add_section(struct method *m, const json_t *section, const char *const *own)
{
    EACH_PAIR(section, key, value) {
        char text[PG_PATH_LEN];

        if (text_listed(own, key))
            continue;
        if (json_is_boolean(value))
            method_add(m, key, json_is_true(value) ? "true" : "false");
        else if (pgconf_scalar(value, text, sizeof(text)))
            method_add(m, key, text);
    }
}

bool method_flag(const json_t *section, const char *key)
{
    bool on;

    return value_parse_bool(json_given(section, key), &on) && on;
}

void method_run(struct pg *pg, struct method *m, const char *command, op_next next)
{
    const char *args[PG_ARGV_MAX];

    argv_append(args, 0, &m->text, m->n);
    if (m->text.failed)
        op_fail(pg, ERR_TOOBIG, "\"%.200s\": too many or too long arguments", command);
    else if (!op_command(pg, command, args, settings_service(pg), 0, NULL, next))
        op_fail(pg, ERR_INVALID, "a method to create the data directory has no command");
    buf_close(&m->text);
}
