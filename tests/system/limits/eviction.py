#!/usr/bin/env python3
"""The hit rate of a cache under `maxmemory`, beside Valkey's or Redis' with the same requests.

A client reads keys whose popularity follows Zipf's law, and stores those that it misses. All keys together take three
times the limit. Both servers get the limit at which they hold equally many, since a key's cost differs. Halfway, the
leader of the keys is killed and started again.
"""

import argparse
import itertools
import random
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import Client, RedisError, check, program
from testbed import Cluster

VALUE = b"v" * 500
PIPELINE = 100
POINTS_MAX = 2


def ask(client: Client, commands: list[tuple[object, ...]]) -> list[object]:
    replies: list[object] = client.pipeline(commands)
    errors = [it for it in replies if isinstance(it, RedisError)]
    check(not errors, errors)
    return replies


def limit(client: Client, policy: str, keys: int) -> None:
    """Sets `maxmemory` to what a third of the keys take."""
    client("CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", policy)
    client("FLUSHALL")
    for first in range(0, keys // 3, PIPELINE):
        ask(client, [("SET", f"key:{number:09}", VALUE) for number in range(first, first + PIPELINE)])
    client("CONFIG", "SET", "maxmemory", client.info("used_memory"))
    client("FLUSHALL")


def hit_rate(client: Client, requests: list[str]) -> float:
    """In percent."""
    misses = 0
    for first in range(0, len(requests), PIPELINE):
        keys = requests[first:first + PIPELINE]
        values = ask(client, [("GET", key) for key in keys])
        missed = [key for key, value in zip(keys, values, strict=True) if value is None]
        ask(client, [("SET", key, VALUE) for key in missed])
        misses += len(missed)
    return 100 - 100 * misses / len(requests)


def compare(cluster: Cluster, reference: Client, policy: str, keys: int, skew: float) -> None:
    draw, names = random.Random(1), [f"key:{number:09}" for number in range(keys)]
    draw.shuffle(names)
    weights = list(itertools.accumulate(rank ** -skew for rank in range(1, keys + 1)))
    for client in Client(cluster[1].host), reference:
        limit(client, policy, keys)
    for phase in "warming up", "steady", "new leader":
        leader = cluster.leader()
        if phase == "new leader":
            leader.restart()
            cluster.await_service()
        clients = Client(cluster[leader.number % 3 + 1].host), reference
        requests = draw.choices(names, cum_weights=weights, k=4 * keys)
        ours, theirs = (hit_rate(client, requests) for client in clients)
        held = " and ".join(str(client("DBSIZE")) for client in clients)
        print(f"{policy}, {phase}: {ours:.1f} % beside {theirs:.1f} %, with {held} keys", flush=True)
        check(ours >= theirs - POINTS_MAX, f"the hit rate is more than {POINTS_MAX} points lower")
    cluster.check_states()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", type=program, help="the server program")
    parser.add_argument("reference", type=program, help="valkey-server or redis-server")
    parser.add_argument("--keys", type=int, default=150_000)
    parser.add_argument("--skew", type=float, default=0.9, help="the exponent of Zipf's law")
    options = parser.parse_args()
    with Cluster(options.sunstar, groups=None, memory="1GiB", resp_forward=True).serve() as cluster:
        reference = cluster.redis_server(options.reference)
        for policy in "allkeys-lru", "allkeys-lfu":
            compare(cluster, reference, policy, options.keys, options.skew)


if __name__ == "__main__":
    main()
