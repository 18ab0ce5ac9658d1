"""The libpq client of drivers.py."""

import contextlib
import os
import sys
import threading
import time

import psycopg2

wake = threading.Event()


def write(mode):
    last = None
    while True:
        try:
            with contextlib.closing(psycopg2.connect(sys.argv[1])) as connection:
                connection.autocommit = True
                cursor = connection.cursor()
                while True:
                    cursor.execute(os.environ["INSERT"])
                    (epoch,), first = cursor.fetchone(), last is None
                    if epoch != last:
                        os.write(1, f"{mode} {epoch}\n".encode())
                    last = epoch
                    if first and mode == "idle":
                        wake.wait()
                    if first and mode == "waiting":
                        cursor.execute(os.environ["WAIT"])
                    time.sleep(0.1)
        except psycopg2.Error as error:
            print(f"{mode}: {error}", file=sys.stderr)
            time.sleep(0.1)


for name in os.environ["MODES"].split():
    threading.Thread(target=write, args=(name,)).start()
sys.stdin.readline()
wake.set()
