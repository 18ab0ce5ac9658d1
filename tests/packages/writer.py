"""A client that commits all the time on one connection, and never reconnects."""

import threading

import psycopg2

from lab.backends.systemd import wait_for

PASSWORD = "password of the test's client"


def create_table(primary):
    primary.sql(f"create role app login password $${PASSWORD}$$;"
                "create table writes (id bigint generated always as identity); grant all on writes to app")


def connect(databases):
    connection = psycopg2.connect(host=",".join(host.address for host in databases), user="app", password=PASSWORD,
                                  dbname="postgres", target_session_attrs="read-write", connect_timeout=2)
    connection.autocommit = True
    return connection


class Writer(threading.Thread):
    """As a context manager it requires commits before and after the block, and no error in between."""

    def __init__(self, databases):
        super().__init__(daemon=True)
        self.connection = wait_for(lambda: connect(databases), "a primary that accepts the client")
        self.acknowledged, self.error, self.done = [], None, threading.Event()

    def run(self):
        try:
            with self.connection.cursor() as cursor:
                while not self.done.wait(0.01):
                    cursor.execute("insert into writes default values returning id")
                    self.acknowledged.append(cursor.fetchone()[0])
        except psycopg2.Error as error:
            self.error = error

    def wait_commits(self):
        wanted = len(self.acknowledged) + 20
        wait_for(lambda: self.error or len(self.acknowledged) >= wanted, "commits")
        assert self.error is None

    def __enter__(self):
        self.start()
        self.wait_commits()
        return self

    def __exit__(self, kind, *_):
        try:
            if kind is None:
                self.wait_commits()
        finally:
            self.done.set()


def assert_kept(databases, acknowledged):
    with wait_for(lambda: connect(databases), "a primary that accepts the client").cursor() as cursor:
        cursor.execute("select id from writes")
        assert acknowledged and not set(acknowledged) - {row[0] for row in cursor}
