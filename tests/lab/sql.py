"""Connections in autocommit mode, and single statements."""

import contextlib

import psycopg2


def connect(dsn, **more):
    connection = psycopg2.connect(dsn, **more)
    connection.autocommit = True
    return connection


def query(dsn, *statements, **more):
    """Runs the statements on a new connection. Returns the rows of the last, or [] if it has none."""
    with contextlib.closing(connect(dsn, **more)) as connection, connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []
