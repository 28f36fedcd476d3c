"""Django Channels: messages to a channel and to a group. Each receive runs a script that declares no keys."""

import asyncio

from channels_redis.core import RedisChannelLayer
from rounds import HAS_ONE_GROUP, PATIENCE_S, URL, expect, repeat


def new_layer() -> RedisChannelLayer:
    return RedisChannelLayer(hosts=[URL]) if HAS_ONE_GROUP else RedisChannelLayer(hosts=[URL], prefix="{asgi}")


async def chat(group: str, count: int) -> int:
    """Each layer stands for a server process, and has keys of its own."""
    one, other = new_layer(), new_layer()
    try:
        first, second = await one.new_channel(), await other.new_channel()
        await one.group_add(group, first)
        await other.group_add(group, second)
        for at in range(count):
            message = {"type": "chat", "at": at}
            await one.group_send(group, message)
            expect([await one.receive(first), await other.receive(second)], [message, message])
        await other.group_discard(group, second)
        await one.group_send(group, {"type": "late"})
        await one.send(second, {"type": "direct"})
        expect([await one.receive(first), await other.receive(second)], [{"type": "late"}, {"type": "direct"}])
    finally:
        await one.close_pools()
        await other.close_pools()
    return count + 2


def one_round(number: int) -> None:
    asyncio.run(asyncio.wait_for(chat(f"room-{number}", 3), PATIENCE_S))


def load(number: int) -> int:
    return asyncio.run(chat(f"hall-{number}", 20))


repeat(one_round, load)
