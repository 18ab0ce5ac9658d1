"""Connections in autocommit mode, and single statements."""

import contextlib
import ctypes

import psycopg2


def own_libpq():
    """The libpq of psycopg2's connections. Its wheel brings one, whose structures differ from the system's."""
    return ctypes.CDLL(psycopg2._psycopg.__file__)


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
