/* What `restore table` tells the operator once the tables are loaded: what has become of their rows, who can put them
 * back, and with which statements. */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "cli/terminal/controls.h"
#include "jobs/backup/copy.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <endian.h>
#include <errno.h>
#include <inttypes.h>
#include <linux/posix_acl.h>
#include <linux/posix_acl_xattr.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

#define FILE_IS_PRIVATE "Only you and PostgreSQL's user can read the file. Delete it at the end, with sudo.\n"

enum { PASTED_BYTES_MAX = 4096 };

enum login_field { LOGIN_ROLE, LOGIN_PLAIN_NAME, LOGIN_WORKS, LOGIN_IS_SUPERUSER };

static void describe_counts(const struct table *t, struct buf *out)
{
    const struct comparison *c = &t->comparison;

    buf_printf(out, "In the live table%s: %" PRIu64 " missing, %" PRIu64 " equal",
               c->estimated ? ", estimated from a sample" : "", c->missing, c->equal);
    if (table_has_key(t))
        buf_printf(out, ", %" PRIu64 " with the same key and other contents", c->changed);
    buf_printf(out, ".\n");
    if (c->only_keys && c->changed > 0)
        buf_printf(out, "Only the key can be compared, and it has started again, so no row counts as equal.\n");
}

static void describe_table(const struct table *t, const char *time, struct buf *out)
{
    buf_printf(out, "%s now has the %" PRIu64 " rows that %s had at %s.\n", t->name, t->rows,
               table_former(t, TABLE_FULL_NAME), time);
    if (!t->named)
        buf_printf(out, "It is loaded too, because your tables refer to it and its keys may have started again.\n");
    if (PQntuples(t->comparison.columns) > 0)
        describe_counts(t, out);
    if (!table_has_live(t))
        buf_printf(out, "There is no live table.\n");
    if (result_text(t->columns, 0, COLUMNS_GENERATED)[0] != '\0')
        buf_printf(out, "Generated columns are left out: %s.\n", result_text(t->columns, 0, COLUMNS_GENERATED));
    if (result_flag(t->former, 0, TABLE_IS_INHERITED))
        buf_printf(out, "The rows of tables that inherit from it are left out; restore each by its own name.\n");
}

static void explain_choice(const struct tables *set, struct buf *out)
{
    EACH_TABLE(set, t)
    {
        if (t->comparison.reused) {
            buf_printf(out,
                       "No INSERT for %s: it was emptied or its sequence has started again, so KEYS MAY HAVE BEEN "
                       "USED AGAIN.\n",
                       table_former(t, TABLE_FULL_NAME));
        } else if (t->held_by != NULL) {
            buf_printf(out, "No INSERT for %s: its rows refer to %s, directly or not.\n",
                       table_former(t, TABLE_FULL_NAME), table_former(t->held_by, TABLE_FULL_NAME));
        }
    }
    buf_printf(out, "An INSERT would skip the old rows whose keys are taken, and attach what referred to them to the "
                    "newer rows.\n"
                    "Look at those rows first: after VACUUM FULL or the like, they may be merely updated. "
                    "If they are newer, choose:\n"
                    "- Delete the newer rows, or give them unused keys. Then repeat this command.\n"
                    "- Leave the newer rows as they are, and insert the old ones with new keys.\n"
                    "A table that refers to them WITHOUT A FOREIGN KEY is not held back; leave out its INSERT.\n"
                    "See " KEYS_USED_AGAIN ".\n\n");
}

/* ---- the login ---- */

/* Adds the role whose rights the table's statements need to `owners`. A table that was created again may have another
 * owner, who perhaps could not read the original. So the operator decides whether that role gets the rows. */
static bool add_owner(const struct tables *set, const struct table *t, json_t *owners, struct buf *out)
{
    result_auto *res = RESTORE_QUERY(set->cli, set->primary, "SELECT $1::regrole", table_acting_owner(t));
    const char *owner = result_text(res, 0, 0);

    if (res == NULL)
        return false;
    json_array_append_new(owners, json_string(owner));
    if (same_text(owner, t->owner))
        return true;
    buf_printf(out,
               "%s belongs to %s, but the live table to %s.\n"
               "If that role may read the old rows, first run this with ",
               SQL_SHOWN(t->name), SQL_SHOWN(t->owner), SQL_SHOWN(owner));
    tables_write_psql(set, out);
    buf_printf(out, ":\nALTER SCHEMA %s OWNER TO %s; ALTER TABLE %s OWNER TO %s;\n\n", set->schema, SQL_SHOWN(owner),
               SQL_SHOWN(t->name), SQL_SHOWN(owner));
    return true;
}

#define OWNERS "WITH owners AS (SELECT DISTINCT value::regrole::oid AS owner FROM json_array_elements_text($1)) "

/* The role that best runs the statements: it has the rights of all owners, and if possible can log in with a password.
 * The statements fire triggers, so that is a superuser only if a superuser owns a table. With $2, it must not even be
 * able to become one. */
static const char login_sql[] =
    OWNERS "SELECT oid::regrole, rolname, rolsuper OR rolcanlogin AND rolpassword IS NOT NULL"
           "  AND coalesce(rolvaliduntil > now(), true) AS works, rolsuper"
           " FROM pg_authid r WHERE rolname !~ '^pg_' AND (rolsuper OR rolconnlimit <> 0)"
           " AND has_database_privilege(oid, current_database(), 'CONNECT')"
           " AND (SELECT bool_and(pg_has_role(r.oid, owner, 'USAGE')) FROM owners)"
           " AND (NOT rolsuper OR oid IN (TABLE owners) OR rolname = session_user"
           "  AND EXISTS (SELECT FROM owners JOIN pg_authid o ON o.oid = owner WHERE o.rolsuper))"
           " AND NOT ($2 AND " MAY_BE_SUPERUSER ")"
           " ORDER BY rolsuper, works DESC, oid IN (TABLE owners) DESC, rolname LIMIT 1";

static void write_password_command(const char *role, struct buf *out)
{
    buf_printf(out, "sudo pgquorum database password");
    buf_shell_word(out, role);
    buf_printf(out, "\n\n");
}

/* The new role has the name of the schema. */
static bool explain_new_role(const struct tables *set, const char *owners, struct buf *out)
{
    static const char sql[] = OWNERS "SELECT string_agg(owner::regrole::text, ', '), quote_ident(current_database())"
                                     " FROM owners";
    result_auto *res = RESTORE_QUERY(set->cli, set->primary, sql, owners);

    buf_printf(out, "No role can connect with the rights of %s. Create one with ", result_text(res, 0, 0));
    tables_write_psql(set, out);
    buf_printf(out, ":\nCREATE ROLE %s IN ROLE %s; GRANT CONNECT ON DATABASE %s TO %s;\n", set->schema,
               result_text(res, 0, 0), result_text(res, 0, 1), set->schema);
    buf_printf(out, "Remove it at the end with: DROP OWNED BY %s; DROP ROLE %s;\nGive it a password: ", set->schema,
               set->schema);
    write_password_command(set->schema, out);
    return res != NULL;
}

static bool explain_login(const struct tables *set, struct buf *out)
{
    json_auto_t *owners = json_array();
    text_auto *owners_text = NULL;
    result_auto *login = NULL;

    EACH_TABLE(set, t)
    {
        if (!add_owner(set, t, owners, out))
            return false;
    }
    owners_text = json_dumps(owners, 0);
    login = RESTORE_QUERY(set->cli, set->primary, login_sql, owners_text != NULL ? owners_text : "[]",
                          definition_is_guarded(&set->definition) ? "true" : "false");
    if (login == NULL || (PQntuples(login) == 0 && !explain_new_role(set, owners_text, out)))
        return false;
    if (PQntuples(login) > 0 && !result_flag(login, 0, LOGIN_WORKS)) {
        buf_printf(out, "The role %s cannot log in with a password. This gives it one, and lets it log in: ",
                   result_text(login, 0, LOGIN_ROLE));
        write_password_command(result_text(login, 0, LOGIN_PLAIN_NAME), out);
    }
    buf_printf(out, "No live table was changed. To %s, log in as %s",
               ANY_OF(set->all, set->nr, t, t->held_by == NULL) ? "put the missing rows back"
                                                                : "keep further keys from being used again",
               PQntuples(login) > 0 ? result_text(login, 0, LOGIN_ROLE) : set->schema);
    if (result_flag(login, 0, LOGIN_IS_SUPERUSER)) {
        buf_printf(out, ", or use ");
        tables_write_psql(set, out);
        buf_printf(out, ",");
    }
    buf_printf(out, " and run:\n\n");
    return true;
}

/* ---- the statements ---- */

static struct posix_acl_xattr_entry acl_entry(uint16_t tag, uint16_t permissions, uint32_t id)
{
    return (struct posix_acl_xattr_entry){htole16(tag), htole16(permissions), htole32(id)};
}

/* This process has become the agent's user, but the user who has called sudo runs psql. False with errno. */
static bool let_caller_read(const struct cli *cli, int fd)
{
    const char *sudo_uid = cli_environ(cli, "SUDO_UID");
    uid_t caller = sudo_uid != NULL ? (uid_t)strtoul(sudo_uid, NULL, 10) : 0;
    struct {
        struct posix_acl_xattr_header header;
        struct posix_acl_xattr_entry entries[5];
    } acl = {{htole32(POSIX_ACL_XATTR_VERSION)},
             {acl_entry(ACL_USER_OBJ, ACL_READ | ACL_WRITE, 0), acl_entry(ACL_USER, ACL_READ, caller),
              acl_entry(ACL_GROUP_OBJ, 0, 0), acl_entry(ACL_MASK, ACL_READ, 0), acl_entry(ACL_OTHER, 0, 0)}};

    return caller == 0 || caller == geteuid() || fsetxattr(fd, "system.posix_acl_access", &acl, sizeof(acl), 0) == 0;
}

/* The file has no rows, but a definition can hold a secret, such as a token in a trigger's argument. False with
 * errno. */
static bool write_file(const struct tables *set, struct buf *sql, char ret_path[PG_PATH_LEN])
{
    static const char head[] = "SET client_encoding = UTF8;\n", suffix[] = ".sql";
    const char *given = cli_environ(set->cli, "TMPDIR");
    char name[2 * NAME_LEN];
    bool ok;
    int fd;

    snprintf(name, sizeof(name), "%s-XXXXXX%s", set->schema, suffix);
    path_join(ret_path, given != NULL && given[0] == '/' ? given : "/var/tmp", name);
    fd = mkstemps(ret_path, (int)strlen(suffix));
    if (fd < 0)
        return false;
    ok = let_caller_read(set->cli, fd) && write_all(fd, head, strlen(head)) == 0 &&
         write_all(fd, sql->bytes, sql->len) == 0;
    if (close(fd) == 0 && ok)
        return true;
    (void)unlink(ret_path);
    return false;
}

/* Writes psql's command that runs the file. */
static void write_include(const char *path, struct buf *out)
{
    buf_printf(out, "\\i '");
    for (const char *at = path; *at != '\0'; at++) {
        if (*at == '\'' || *at == '\\')
            buf_append(out, at, 1);
        buf_append(out, at, 1);
    }
    buf_printf(out, "'");
}

/* Long statements go to a file. Scripts take them from the output, so only a terminal is spared them. */
static void show_statements(const struct tables *set, struct buf *sql, struct buf *out)
{
    buf_auto shown = {.max = FILE_LEN_MAX};
    char path[PG_PATH_LEN];

    sql_show(&shown, buf_cstr(sql));
    if (shown.failed) {
        out->failed = true;
    } else if (shown.len <= PASTED_BYTES_MAX) {
        buf_printf(out, "%s\n", buf_cstr(&shown));
    } else if (!write_file(set, &shown, path)) {
        const char *reason = strerror(errno);

        buf_printf(out, "%s\nThese statements could not be written to %s: %s.\n", buf_cstr(&shown), path, reason);
    } else if (set->cli->terminal) {
        buf_printf(out, "  ");
        write_include(path, out);
        buf_printf(out, "\n\nIn psql on this host, that runs a file with the statements.\n" FILE_IS_PRIVATE);
    } else {
        buf_printf(out, "%s\nThese statements are also in a file on this host.\n" FILE_IS_PRIVATE "To run it in psql: ",
                   buf_cstr(&shown));
        write_include(path, out);
        buf_printf(out, "\n");
    }
}

bool tables_advise(struct tables *set, uint64_t commit_us, struct buf *out)
{
    buf_auto head = {.max = FILE_LEN_MAX}, sql = {.max = FILE_LEN_MAX}, notes = {.max = FILE_LEN_MAX};
    char time[COPY_TIME_LEN];

    EACH_TABLE(set, t)
    {
        describe_table(t, copy_time_text(commit_us, time), &head);
    }
    buf_append(&head, set->remarks.bytes, set->remarks.len);
    buf_printf(&head, "\n");
    if (ANY_OF(set->all, set->nr, t, t->held_by != NULL))
        explain_choice(set, &head);
    sql_show(out, buf_cstr(&head));
    if (!tables_define(set, out))
        return false;
    if (!publications_explain(set, &notes) || !tables_statement(set, &sql, &notes) ||
        (sql.len > 0 && !explain_login(set, out)))
        return false;
    if (sql.len > 0)
        show_statements(set, &sql, out);
    sql_show(out, buf_cstr(&notes));
    buf_append(out, set->definition.notes.bytes, set->definition.notes.len);
    buf_printf(out, "When you are done: DROP SCHEMA %s CASCADE;\n", set->schema);
    if (!head.failed && !sql.failed && !out->failed)
        return true;
    cli_error(set->cli, "the statements would be too long; name fewer tables");
    return false;
}
