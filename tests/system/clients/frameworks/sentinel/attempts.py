"""The loop of each Python program: see ../failover.py."""

import contextlib
import os
import time
from collections.abc import Callable

SENTINELS = [(host, int(port)) for host, port in (it.split(":") for it in os.environ["SENTINELS"].split())]
# For the data only.
PASSWORD = os.environ["PASSWORD"] or None


def repeat(one_round: Callable[[], None]) -> None:
    """Prints when each round began that succeeds. One may fail while a node dies, as with Redis."""
    while True:
        begun = time.time()
        with contextlib.suppress(Exception):
            one_round()
            print(begun, flush=True)
        time.sleep(0.05)
