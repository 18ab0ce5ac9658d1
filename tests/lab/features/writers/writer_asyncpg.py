"""The asyncpg client of drivers.py: writer_asyncpg.py URL [OPTION=NUMBER]... It has only the mode `busy`."""

import asyncio
import os
import sys

import asyncpg


async def write():
    last = None
    options = {name: int(value) for name, value in (word.split("=") for word in sys.argv[2:])}
    async with asyncpg.create_pool(sys.argv[1], min_size=0, **options) as pool:
        while True:
            try:
                epoch = await pool.fetchval(os.environ["INSERT"])
                if epoch != last:
                    print("busy", epoch, flush=True)
                last = epoch
            except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError) as error:
                print(f"busy: {error!r}", file=sys.stderr)
            await asyncio.sleep(0.1)


asyncio.run(write())
