"""Huey, with its two queue commands wrapped in ONCE so that any node may die."""

import functools
import os
import threading

import redis
from huey import Huey
from huey.storage import RedisStorage

from once import PORT, Once

WORKER = ["huey.bin.huey_consumer", f"{__name__}.app", "--workers=4", "--no-periodic", "--quiet"]
VICTIMS = [1, 2, 3]


@functools.cache
def client_of(_thread):
    return Once(os.environ["HOSTS"].split())


class OnceRedis(redis.Redis):
    def execute_command(self, name, *arguments, **options):
        once = client_of(threading.get_ident())
        return once(name, *arguments) if name in ("LPUSH", "BRPOP") else once.until_answered(name, *arguments)


class OnceStorage(RedisStorage):
    redis_client = OnceRedis

    def read_schedule(self, ts):
        """Reading the schedule needs a script, and these jobs are not scheduled."""
        return []


app = Huey(storage_class=OnceStorage, results=False, host=os.environ["HOSTS"].split()[0], port=PORT)
KEY = app.storage.queue_key


@app.task()
def enqueue(number):
    with open(os.environ["DONE"], "a") as done:
        print(number, file=done)
