"""The loop of each Python program: see run.py."""

import itertools
import os
import time

URL = os.environ["REDIS_URL"]
HAS_ONE_GROUP = os.environ["GROUPS"] == "1"
# For a result. It must outlast an election on a busy machine.
PATIENCE_S = 20


def expect(found, wanted):
    if found != wanted:
        raise AssertionError(f"{found!r} instead of {wanted!r}")


def repeat(one_round):
    for number in itertools.count():
        try:
            one_round(number)
            print("ok", flush=True)
        except Exception as error:
            print(f"round {number}: {error!r}", flush=True)
        time.sleep(0.2)
