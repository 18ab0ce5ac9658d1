"""The asyncpg client of drivers.py: writer_asyncpg.py URL [OPTION=NUMBER]..."""

import asyncio
import itertools
import os
import sys

import asyncpg

options = {name: int(value) for name, value in (word.split("=") for word in sys.argv[2:])}


async def write(mode, wake):
    last = None
    async with asyncpg.create_pool(sys.argv[1], min_size=0, **options) as pool:
        while True:
            try:
                epoch, first = await pool.fetchval(os.environ["INSERT"]), last is None
                if epoch != last:
                    print(mode, epoch, flush=True)
                last = epoch
                if first and mode == "idle":
                    await wake
                if first and mode == "waiting":
                    await pool.execute(os.environ["WAIT"])
            except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError) as error:
                print(f"{mode}: {error!r}", file=sys.stderr)
            await asyncio.sleep(0.1)


async def write_impatiently() -> None:
    number = 0
    async with asyncpg.create_pool(sys.argv[1], min_size=0) as pool:
        while True:
            try:
                await pool.execute(os.environ["INSERT"] % number, timeout=1)
                print(number, flush=True)
                number += 1
            except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError) as error:
                print(f"impatient: {error!r}", file=sys.stderr)
            await asyncio.sleep(0.1)


async def add(addend):
    async with asyncpg.create_pool(sys.argv[1], min_size=0, **options) as pool:
        for number in itertools.count():
            try:
                answer = await pool.fetchval(os.environ["SUM"] + addend, number)
            except (asyncpg.PostgresError, asyncpg.InterfaceError) as error:
                answer = repr(error)
            print(addend, number, answer, flush=True)


def session(mode, wake):
    if mode.startswith("+"):
        return add(mode)
    return write_impatiently() if mode == "impatient" else write(mode, wake)


async def main():
    wake = asyncio.create_task(asyncio.to_thread(sys.stdin.readline))
    await asyncio.gather(*(session(mode, wake) for mode in os.environ["MODES"].split()))


asyncio.run(main())
