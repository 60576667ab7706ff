"""An aio-pika worker. Its argument is `serial` for an iterator, or `concurrent` for a callback.

When it leaves the iterator, aio-pika rejects the job in progress, cancels, and then nacks the
prefetched messages. With a callback, it only closes the connection.
"""

import asyncio
import contextlib
import signal
import sys

import aio_pika
from aio_pika.abc import AbstractIncomingMessage

import jobs


async def handle(message: AbstractIncomingMessage) -> None:
    try:
        async with message.process(requeue=True, ignore_processed=True):
            try:
                await jobs.run_async(int(message.message_id or ""))
            except jobs.JobError:
                if jobs.FAULT != "nack":
                    raise
                await message.nack()
    except jobs.JobError:
        if jobs.FAULT == "raise":
            raise


async def work() -> None:
    async with await aio_pika.connect_robust(jobs.URL) as connection:
        channel = await connection.channel()
        await channel.set_qos(prefetch_count=jobs.SETTINGS["prefetch"])
        queue = await channel.get_queue("jobs")
        if sys.argv[1] == "concurrent":
            await queue.consume(handle)
            await asyncio.Future()
        else:
            async with queue.iterator() as messages:
                async for message in messages:
                    await handle(message)


async def main() -> None:
    task = asyncio.create_task(work())
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await task


if __name__ == "__main__":
    asyncio.run(main())
