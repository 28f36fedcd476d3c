"""The loop of each Python program: see run.py and speed.py."""

import itertools
import os
import time
from collections.abc import Callable

URL = os.environ["REDIS_URL"]
HAS_ONE_GROUP = os.environ["GROUPS"] == "1"
# For a result. It must outlast an election on a busy machine.
PATIENCE_S = 20


def expect(found, wanted):
    if found != wanted:
        raise AssertionError(f"{found!r} instead of {wanted!r}")


def time_load(load: Callable[[int], int], seconds: float) -> None:
    """Prints how many jobs a second `load` has done. Its first call only warms up."""
    load(0)
    begun, numbers, jobs = time.monotonic(), itertools.count(1), 0
    while (took := time.monotonic() - begun) < seconds:
        jobs += load(next(numbers))
    print(jobs / took, flush=True)


def repeat(one_round, load=None):
    if seconds := os.environ.get("TIMED_SECONDS"):
        return time_load(load, float(seconds))
    for number in itertools.count():
        try:
            one_round(number)
            print("ok", flush=True)
        except Exception as error:
            # redis-py leaves the server's words out of `repr`.
            print(f"round {number}: {error!r} {str(error)!r}", flush=True)
        time.sleep(0.2)
