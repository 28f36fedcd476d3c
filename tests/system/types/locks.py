#!/usr/bin/env python3
"""Clients take and release one lock by script while its group changes leader, by transfers and by kills.

The history holds only what clients saw, and when. No two of them may have been sure of the lock at the same moment.
"""

import argparse
import collections
import doctest
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from once import Once
from servers import Cluster, check, wait_for

LOCK, FENCE = "{lock}", "{lock}fence"
CLIENTS = 6
ACQUIRE = "if redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2]) then return redis.call('incr', KEYS[2]) end"
RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0"

# A client was sure of the lock from `since` to `until`, and `fence` is the number that it got with it.
Hold = collections.namedtuple("Hold", "fence since until was_released")


def objection(holds):
    """Why these holds are not those of one lock, if they are not.

    >>> [objection([Hold(*it, True) for it in holds]) for holds in ([(2, 2, 3), (1, 0, 1)], [(1, 0, 1), (2, 3, 2)])]
    [None, None]
    >>> [objection([Hold(*it, True) for it in holds]).split(":")[0] for holds in (
    ...     [(1, 0, 2), (2, 1, 3)], [(2, 0, 1), (1, 2, 3)], [(1, 0, 1), (1, 2, 3)], [(1, 0, 1), (3, 2, 3)])]
    ['two holders', 'two holders', 'not granted once', 'not granted once']
    """
    holds = sorted(holds)
    for fence, hold in enumerate(holds, 1):
        if hold.fence != fence:
            return f"not granted once: {fence}"
    # A lock whose time was over before its grant arrived was never held.
    for earlier, later in itertools.pairwise(hold for hold in holds if hold.since <= hold.until):
        if later.since < earlier.until:
            return f"two holders: {earlier} and {later}"
    return None


def hold(once, rng, token):
    """One attempt. Some holders take a short lock and leave it to expire."""
    abandons = rng.random() < 0.1
    lifetime_ms, began = 20 if abandons else 60_000, time.monotonic()
    fence = once.execute(LOCK, "EVAL", ACQUIRE, 2, LOCK, FENCE, token, lifetime_ms)
    if fence is None:
        return None
    # Log time has whole milliseconds.
    since, expiry = time.monotonic(), began + (lifetime_ms - 1) / 1000
    if abandons:
        return Hold(fence, since, expiry, False)
    time.sleep(rng.random() * 0.004)
    until = time.monotonic()
    check(once.execute(LOCK, "EVAL", RELEASE, 1, LOCK, token) == 1, f"lock {fence} was lost before its time")
    return Hold(fence, since, until, True)


def work(once, number, done):
    rng, holds = random.Random(number), []
    while not done.wait(rng.random() * 0.004):
        holds += filter(None, [hold(once, rng, f"{number}.{once.sequence}")])
    return holds


def change_leader(cluster, kills):
    """Returns when another node leads."""
    old = cluster.leader()
    if kills:
        old.kill()
        cluster.leader()
        old.start()
        cluster.await_service()
        return
    successor = old.number % 3 + 1

    def has_taken_over():
        old.post("/group/1", operation="transfer", node=successor)
        return cluster.leader() is not old

    wait_for(f"n{successor} takes over", has_taken_over)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("--changes", type=int, default=1000, help="of the leader")
    parser.add_argument("--kill-every", type=int, default=20, help="one of so many changes is by SIGKILL")
    options = parser.parse_args()
    check(doctest.testmod().failed == 0, "the checker misjudges its examples")
    with Cluster(options.sunstar, 3, groups=1) as cluster, ThreadPoolExecutor(CLIENTS) as pool:
        clients, done = [Once(cluster.hosts) for _ in range(CLIENTS)], threading.Event()
        working = [pool.submit(work, once, number, done) for number, once in enumerate(clients)]
        try:
            for change in range(1, options.changes + 1):
                change_leader(cluster, change % options.kill_every == 0)
                time.sleep(0.02)
        finally:
            done.set()
        holds = [hold for future in working for hold in future.result()]
        found = objection(holds)
        check(found is None and holds, found or "nobody got the lock")
        check(int(clients[0].until_answered("GET", FENCE)) == len(holds), "the lock was granted to nobody")
        cluster.check_states()
        print(f"{options.changes} leader changes, {options.changes // options.kill_every} of them kills: {len(holds)} holds, "
              f"{sum(not it.was_released for it in holds)} left to expire, never two at once; "
              f"{sum(once.resent for once in clients)} commands resent")


if __name__ == "__main__":
    main()
