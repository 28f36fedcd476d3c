"""taskiq: tasks through its stream broker, which reads in a consumer group and acknowledges, with their results."""

import asyncio

from rounds import PATIENCE_S, URL, expect, repeat
from taskiq.api import run_receiver_task
from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker


async def work(number: int, count: int) -> int:
    """A round has its own stream, so that a failed one leaves no tasks to the next."""
    # With a timeout redis-py sends under `wait_for`, which in Python 3.11 can swallow the worker's cancellation.
    broker = RedisStreamBroker(URL, queue_name=f"tasks-{number}", socket_timeout=None)
    broker = broker.with_result_backend(RedisAsyncResultBackend(URL))

    @broker.task(task_name="square")
    async def square(base: int) -> int:
        return base * base

    await broker.startup()
    worker = asyncio.create_task(run_receiver_task(broker))
    try:
        tasks = [await square.kiq(base) for base in range(count)]
        results = [await task.wait_result(check_interval=0.01) for task in tasks]
        expect([it.return_value for it in results], [base * base for base in range(count)])
    finally:
        worker.cancel()
        await asyncio.gather(worker, return_exceptions=True)
        await broker.shutdown()
    return count


def one_round(number: int) -> None:
    asyncio.run(asyncio.wait_for(work(number, 5), PATIENCE_S))


def load(number: int) -> int:
    return asyncio.run(work(number, 200))


repeat(one_round, load)
