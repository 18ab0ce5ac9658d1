"""The libpq clients of drivers.py: writer.py psycopg2|psycopg URL [OPTION=VALUE]..."""

import ast
import contextlib
import importlib
import itertools
import os
import sys
import threading
import time

driver = importlib.import_module(sys.argv[1])
options = {name: ast.literal_eval(value) for name, value in (word.split("=") for word in sys.argv[3:])}
wake = threading.Event()


def write(mode):
    last = None
    while True:
        try:
            with contextlib.closing(driver.connect(sys.argv[2], **options)) as connection:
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
        except driver.Error as error:
            print(f"{mode}: {error}", file=sys.stderr)
            time.sleep(0.1)


def write_impatiently(mode: str) -> None:
    number = 0
    while True:
        try:
            with contextlib.closing(driver.connect(sys.argv[2], **options)) as connection:
                connection.autocommit = True
                while True:
                    timeout = threading.Timer(1, connection.cancel)
                    timeout.start()
                    try:
                        connection.cursor().execute(os.environ["INSERT"] % number)
                    finally:
                        timeout.cancel()
                    print(number, flush=True)
                    number += 1
                    time.sleep(0.1)
        except driver.Error as error:
            print(f"{mode}: {error}", file=sys.stderr)
            time.sleep(0.1)


def add(addend):
    connection = driver.connect(sys.argv[2], **options)
    connection.autocommit = True
    for number in itertools.count():
        try:
            cursor = connection.cursor()
            cursor.execute(os.environ["SUM"].replace("$1", "%s") + addend, (number,))
            (answer,) = cursor.fetchone()
        except driver.Error as error:
            answer = repr(error)
        os.write(1, f"{addend} {number} {answer}\n".encode())


for name in os.environ["MODES"].split():
    session = add if name.startswith("+") else write_impatiently if name == "impatient" else write
    threading.Thread(target=session, args=(name,)).start()
sys.stdin.readline()
wake.set()
