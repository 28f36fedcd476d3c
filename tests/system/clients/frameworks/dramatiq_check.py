"""Dramatiq: plain, delayed and retried messages, and a pipeline. Its one script declares none of its keys."""

import queue
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from rounds import HAS_ONE_GROUP, PATIENCE_S, URL, expect, repeat

broker = RedisBroker(url=URL) if HAS_ONE_GROUP else RedisBroker(url=URL, namespace="{dramatiq}")
dramatiq.set_broker(broker)
results: queue.Queue[tuple[int, int]] = queue.Queue()
failed: set[int] = set()


@dramatiq.actor
def record(number: int, value: int) -> None:
    results.put((number, value))


@dramatiq.actor
def double(value: int) -> int:
    return 2 * value


@dramatiq.actor(min_backoff=10, max_backoff=20)
def flaky(number: int, value: int) -> None:
    if number not in failed:
        failed.add(number)
        raise dramatiq.Retry
    results.put((number, value))


def collect(number: int, count: int) -> list[int]:
    """Passes over the late results of rounds that have failed."""
    values: list[int] = []
    end = time.monotonic() + PATIENCE_S
    while len(values) < count:
        found, value = results.get(timeout=max(end - time.monotonic(), 0))
        if found == number:
            values.append(value)
    return sorted(values)


def one_round(number: int) -> None:
    for value in range(10):
        record.send(number, value)
    record.send_with_options(args=(number, 10), delay=20)
    flaky.send(number, 11)
    (double.message(6) | record.message(number)).run()
    expect(collect(number, 13), list(range(13)))


def load(number: int) -> int:
    for value in range(400):
        record.send(number, value)
    expect(collect(number, 400), list(range(400)))
    return 400


dramatiq.Worker(broker).start()
repeat(one_round, load)
