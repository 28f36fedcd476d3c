"""RQ: jobs, one of which depends on another, and their results."""

import operator

import redis
from rq import Queue, SimpleWorker

from rounds import URL, expect, repeat

client = redis.Redis.from_url(URL)


def one_round(number):
    queue = Queue(f"round-{number}", connection=client)
    first = queue.enqueue(operator.mul, number, 2)
    second = queue.enqueue(operator.add, number, 2, depends_on=first)
    SimpleWorker([queue], connection=client).work(burst=True, logging_level="ERROR")
    expect((first.return_value(), second.return_value(), len(queue)), (number * 2, number + 2, 0))


def load(number: int) -> int:
    queue = Queue("load", connection=client)
    jobs = [queue.enqueue(operator.add, number, at) for at in range(30)]
    SimpleWorker([queue], connection=client).work(burst=True, logging_level="ERROR")
    expect([job.return_value() for job in jobs], [number + at for at in range(30)])
    return len(jobs)


repeat(one_round, load)
