#!/usr/bin/env python3
"""Ten consumers share a stream while its slot moves and its leaders are killed.

They use plain commands, and resend what fails. So a reply can be lost, and its entries must then be claimed. Every
entry must be delivered, as new at most once, and never by a command that began after its XACK was answered.
"""

import argparse
import collections
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from once import Once
from servers import Cluster

# `servers` has put its folder on the path.
from lab import check  # isort: skip

STREAM, GROUP = "jobs", "workers"
CONSUMERS, BATCH, IDLE_MS = 10, 100, 500
# The share of batches that a consumer drops, as if it had crashed.
DROPPED = 0.02
ADD = "for id = ARGV[1], ARGV[2] do redis.call('xadd', KEYS[1], id, 'job', id) end"


@dataclass
class History:
    """What all consumers saw: IDs, with when their deliveries began and when their acknowledgements ended."""

    new: list[bytes] = field(default_factory=list)
    deliveries: list[tuple[bytes, float]] = field(default_factory=list)
    acknowledged: dict[bytes, float] = field(default_factory=dict)


def produce(client: Once, count: int, seconds: float) -> None:
    for first in range(1, count + 1, BATCH):
        client.execute(STREAM, "EVAL", ADD, 1, STREAM, first, min(first + BATCH - 1, count))
        time.sleep(seconds * BATCH / count)


def consume(client: Once, number: int, history: History, done: threading.Event) -> None:
    rng, name = random.Random(number), f"consumer-{number}"
    while not done.is_set():
        began = time.monotonic()
        if rng.random() < 0.1:
            entries = client.until_answered("XAUTOCLAIM", STREAM, GROUP, name, IDLE_MS, "-")[1]
        else:
            streams = client.until_answered("XREADGROUP", "GROUP", GROUP, name, "COUNT", 20, "BLOCK", 100,
                                            "STREAMS", STREAM, ">")
            entries = streams[0][1] if streams else []
            history.new.extend([entry[0] for entry in entries])
        ids = [entry[0] for entry in entries]
        history.deliveries.extend([(it, began) for it in ids])
        if ids and rng.random() > DROPPED:
            client.until_answered("XACK", STREAM, GROUP, *ids)
            ended = time.monotonic()
            for it in ids:
                history.acknowledged.setdefault(it, ended)


def judge(history: History, count: int) -> None:
    missing = {b"%d-0" % number for number in range(1, count + 1)} - history.acknowledged.keys()
    check(not missing, f"{len(missing)} entries were lost, such as {sorted(missing)[:5]}")
    doubled = [it for it, times in collections.Counter(history.new).items() if times > 1]
    check(not doubled, f"delivered as new twice: {doubled[:5]}")
    late = [it for it, began in history.deliveries if began > history.acknowledged[it]]
    check(not late, f"delivered after their XACK: {late[:5]}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("--entries", type=int, default=100_000)
    parser.add_argument("--seconds", type=float, default=20, help="over which they are added, at least")
    options = parser.parse_args()
    history, done, kills = History(), threading.Event(), itertools.count()
    with Cluster(options.sunstar, 3) as cluster, ThreadPoolExecutor(CONSUMERS + 1) as pool:
        producer, *clients = [Once(cluster.hosts) for _ in range(CONSUMERS + 1)]
        producer.execute(STREAM, "XGROUP", "CREATE", STREAM, GROUP, 0, "MKSTREAM")
        consuming = [pool.submit(consume, client, number, history, done) for number, client in enumerate(clients)]
        try:
            producing = pool.submit(produce, producer, options.entries, options.seconds)
            while not producing.done():
                cluster.kill_leader(STREAM, next(kills) % 3 + 1)
            end = time.monotonic() + 30
            while len(history.acknowledged) < options.entries and time.monotonic() < end:
                time.sleep(0.1)
        finally:
            done.set()
        for future in producing, *consuming:
            future.result()
        judge(history, options.entries)
        check(producer.execute(STREAM, "XPENDING", STREAM, GROUP)[0] == 0, "acknowledged entries are pending")
        cluster.check_states()
    print(f"{options.entries:,} entries in {len(history.deliveries):,} deliveries, none after its XACK; "
          f"{next(kills)} moves and kills, {sum(it.resent for it in clients)} commands resent")


if __name__ == "__main__":
    main()
