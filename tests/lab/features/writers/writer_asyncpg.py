"""The asyncpg client of drivers.py: writer_asyncpg.py URL [OPTION=NUMBER]..."""

import asyncio
import os
import sys

import asyncpg


async def write(mode, wake):
    last = None
    options = {name: int(value) for name, value in (word.split("=") for word in sys.argv[2:])}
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


async def main():
    wake = asyncio.create_task(asyncio.to_thread(sys.stdin.readline))
    modes = os.environ["MODES"].split()
    await asyncio.gather(*(write_impatiently() if mode == "impatient" else write(mode, wake) for mode in modes))


asyncio.run(main())
