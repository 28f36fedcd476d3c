"""A client that executes every command exactly once, through whichever node answers."""

import itertools
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

PORT = 7403
PATIENCE_S = 120

PASSING = (redis.ConnectionError, redis.exceptions.ClusterDownError, redis.exceptions.TryAgainError)


def connect(host):
    """A client that never resends by itself."""
    return redis.Redis(host, PORT, protocol=2, retry=Retry(NoBackoff(), 0), socket_timeout=PATIENCE_S)


class Once:
    """For one thread, and nodes with --resp-forward."""

    def __init__(self, hosts):
        self.clients = itertools.cycle([connect(host) for host in hosts])
        self.sequence = self.resent = 0
        self.session = self.until_answered("SESSION", "OPEN")

    def __call__(self, name, key, *arguments):
        return self.execute(key, name, key, *arguments)

    def execute(self, key, *command):
        self.sequence += 1
        return self.until_answered("ONCE", key, self.session, self.sequence, *command)

    def until_answered(self, *command):
        end = time.monotonic() + PATIENCE_S
        while True:
            try:
                return next(self.clients).execute_command(*command)
            except redis.RedisError as error:
                passes = isinstance(error, PASSING) or str(error).startswith("UNCERTAIN outcome unknown")
                if not passes or time.monotonic() > end:
                    raise
            self.resent += 1
            time.sleep(0.02)
