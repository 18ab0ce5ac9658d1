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


async def main():
    wake = asyncio.create_task(asyncio.to_thread(sys.stdin.readline))
    await asyncio.gather(*(write(mode, wake) for mode in os.environ["MODES"].split()))


asyncio.run(main())
