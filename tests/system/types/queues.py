#!/usr/bin/env python3
"""Clients push to and pop from a list and a sorted set while the slot moves and its leaders are killed.

The history holds only what clients saw, and when. Every element must be popped exactly once, and no pop may pass over
an element that was certainly there and ahead in line.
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
from servers import Cluster, check

LIST, RANKED = "{queues}list", "{queues}ranked"
POPS = {LIST: "LPOP", RANKED: "ZPOPMIN"}
CLIENTS = 8

# Elements are distinct numbers, and their own scores. A pop that found nothing has None.
Call = collections.namedtuple("Call", "key is_push element began ended")


def objection(history, is_fifo):
    """Why the history of a queue that ends empty is not linearizable, if one of the rules above shows it.

    >>> def judge(elements, is_fifo):  # One call after another: pushes above zero, pops below, an empty pop at zero.
    ...     calls = [Call("", it > 0, abs(it) or None, at, at + 0.5) for at, it in enumerate(elements)]
    ...     return (objection(calls, is_fifo) or "right").split(":")[0]
    >>> [judge(it, is_fifo) for it in ([2, 1, -2, -1, 0], [2, 1, -1, -2]) for is_fifo in (True, False)]
    ['right', 'passed over', 'passed over', 'right']
    >>> [judge(it, True) for it in ([1], [1, -1, -1], [-1, 1], [1, 0, -1])]
    ['not popped once', 'not popped once', 'popped too early', 'passed over']
    """
    pushes = {call.element: call for call in history if call.is_push}
    pops = [call for call in history if not call.is_push]
    surplus = collections.Counter(pop.element for pop in pops if pop.element)
    surplus.subtract(pushes.keys())
    if any(surplus.values()):
        return f"not popped once: lost {list(-surplus)[:9]}, surplus {list(+surplus)[:9]}"
    stays_until = {pop.element: pop.began for pop in pops}
    present = []
    for call in sorted(history, key=lambda call: call.ended):
        if call.is_push:
            present.append(call)
            continue
        if call.element and call.ended < pushes[call.element].began:
            return f"popped too early: {call}"
        present = [push for push in present if stays_until[push.element] > call.ended]
        earliest = max(call.began, pushes[call.element].began) if call.element else call.began
        for push in present:
            if call.element and is_fifo:
                is_ahead = push.ended < pushes[call.element].began
            else:
                is_ahead = push.ended < earliest and (not call.element or push.element < call.element)
            if is_ahead:
                return f"passed over: {push} by {call}"
    return None


def push(once, key, element):
    began = time.monotonic()
    once(*(("RPUSH", key) if key == LIST else ("ZADD", key, element)), element)
    return Call(key, True, element, began, time.monotonic())


def pop(once, key, blocks):
    began = time.monotonic()
    reply = once("B" + POPS[key], key, 0.2) if blocks else once(POPS[key], key)
    element = int(reply[-1] if isinstance(reply, list) else reply) if reply else None
    return Call(key, False, element, began, time.monotonic())


def work(once, rng, serials, done):
    """Pushes a little less often than it pops, so that the queues stay short and pops have to wait."""
    history = []
    while not done.is_set():
        key, element = rng.choice(list(POPS)), rng.randrange(100) * 10**9 + next(serials)
        history.append(push(once, key, element) if rng.random() < 0.48 else pop(once, key, rng.random() < 0.6))
    return history


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("--kills", type=int, default=6)
    options = parser.parse_args()
    check(doctest.testmod().failed == 0, "the checker misjudges its examples")
    with Cluster(options.sunstar, 3) as cluster, ThreadPoolExecutor(CLIENTS) as pool:
        clients, serials, done = [Once(cluster.hosts) for _ in range(CLIENTS)], itertools.count(1), threading.Event()
        working = [pool.submit(work, once, random.Random(seed), serials, done) for seed, once in enumerate(clients)]
        try:
            for kill in range(options.kills):
                cluster.kill_leader(LIST, kill % 3 + 1)
        finally:
            done.set()
        calls = [call for future in working for call in future.result()]
        for key in POPS:
            history = [call for call in calls if call.key == key]
            while (last := pop(clients[0], key, False)).element:
                history.append(last)
            found, pushed = objection(history, key == LIST), sum(call.is_push for call in history)
            check(found is None and pushed > 0, f"{key}: {found or 'nothing was pushed'}")
            print(f"{key}: {len(history)} calls; {pushed} elements, each popped once and in order")
        cluster.check_states()
        print(f"{options.kills} leaders killed, {sum(once.resent for once in clients)} commands resent")


if __name__ == "__main__":
    main()
