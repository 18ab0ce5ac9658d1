#include "role_sql.h"

#include <string.h>

void role_append(struct buf *out, PGconn *conn, const struct config_role *role, const char *attributes)
{
    /* libpq's escaping functions need a connection object, but it need not be connected. */
    PGconn *none = conn == NULL ? PQconnectStart("no=connection") : NULL;
    char *identifier, *literal, *hashed = NULL, *password = NULL;

    if (conn == NULL)
        conn = none;
    if (conn == NULL || strpbrk(role->username, "\r\n") != NULL) {
        out->failed = true;
        PQfinish(none);
        return;
    }
    identifier = PQescapeIdentifier(conn, role->username, strlen(role->username));
    literal = PQescapeLiteral(conn, role->username, strlen(role->username));

    if (role->password != NULL) { /* the server never sees the password itself */
        hashed = PQencryptPasswordConn(conn, role->password, role->username, "scram-sha-256");
        password = hashed != NULL ? PQescapeLiteral(conn, hashed, strlen(hashed)) : NULL;
    }
    if (identifier == NULL || literal == NULL || (role->password != NULL && password == NULL)) {
        out->failed = true;
    } else {
        buf_printf(out,
                   "DO $pgquorum$ BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname ="
                   " %s) THEN CREATE ROLE %s; END IF; END $pgquorum$;"
                   " ALTER ROLE %s WITH %s%s%s; ",
                   literal, identifier, identifier, attributes, password != NULL ? " PASSWORD " : "",
                   password != NULL ? password : "");
    }
    PQfreemem(identifier);
    PQfreemem(literal);
    PQfreemem(hashed);
    PQfreemem(password);
    PQfinish(none);
}
