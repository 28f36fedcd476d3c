"""FastStream: two consumers share a stream in one group, a second group gets all of it, and nothing stays pending."""

import asyncio

from faststream.redis import RedisBroker, StreamSub
from rounds import PATIENCE_S, URL, expect, repeat


async def consume(stream: str, count: int) -> int:
    broker = RedisBroker(URL, logger=None)
    seen: dict[str, list[int]] = {"workers": [], "audit": []}

    def subscribe(group: str, consumer: str) -> None:
        @broker.subscriber(stream=StreamSub(stream, group=group, consumer=consumer))
        async def handle(number: int) -> None:
            seen[group].append(number)

    for group, consumer in ("workers", "one"), ("workers", "other"), ("audit", "one"):
        subscribe(group, consumer)
    try:
        client = await broker.connect()
        await broker.start()
        for number in range(count):
            await broker.publish(number, stream=stream)
        while any(group["lag"] or group["pending"] for group in await client.xinfo_groups(stream)):
            await asyncio.sleep(0.01)
        expect([sorted(numbers) for numbers in seen.values()], [list(range(count))] * 2)
    finally:
        await broker.stop()
    return count


def one_round(number: int) -> None:
    asyncio.run(asyncio.wait_for(consume(f"events-{number}", 6), PATIENCE_S))


def load(number: int) -> int:
    return asyncio.run(consume(f"load-{number}", 200))


repeat(one_round, load)
