#!/usr/bin/env python3
"""One huge collection on one core: the cost of a change, and what a snapshot, a move and DEL do to other clients.

During each step one client changes the collection, and another sends PING, which waits only for the core.
"""

import argparse
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import redis

from once import connect
from servers import Cluster, check, encode, load, resident_bytes, wait_for

KEY = "large"
CHANGES = 50_000

# Commands that add, change at a place, count and read everything; and an element.
TYPES = {
    "list": ("RPUSH large", "LSET large {at} {value}", "LLEN large", "LRANGE large 0 -1", "e{}"),
    "hash": ("HSET large", "HSET large e{at:08} {value}", "HLEN large", "HGETALL large", "e{} value"),
    "zset": ("ZADD large", "ZADD large {value} e{at:08}", "ZCARD large", "ZRANGE large 0 -1", "{0} e{0}"),
}


def longest_wait_ms(host, commands, done):
    client, longest = connect(host), 0
    client.ping()
    while not done.wait(0.002):
        began = time.monotonic()
        client.execute_command(*next(commands).split())
        longest = max(longest, time.monotonic() - began)
    return longest * 1000


class Trial:
    def __init__(self, cluster, kind, elements):
        self.cluster, self.host, self.node, self.elements = cluster, cluster.hosts[0], cluster[1], elements
        self.add, change, self.count, self.read, self.element = TYPES[kind]
        pick = random.Random(1).randrange
        self.changes = (change.format(at=pick(elements), value=pick(elements)) for _ in itertools.count())

    def run(self):
        self.cluster.move(KEY, 1)
        thousand = encode(" ".join([self.add, *(self.element.format(f"#####{at:03}") for at in range(1000))]))
        load(self.host, (thousand.replace(b"#####", b"%05d" % at) for at in range(self.elements // 1000)), 8)
        print(f"  resident: {resident_bytes(self.node) >> 20} MiB", flush=True)
        changes = [encode(change) for change in itertools.islice(self.changes, CHANGES)]
        began = time.monotonic()
        load(self.host, iter(changes), 1000)
        print(f"  pipelined change at a random place: {(time.monotonic() - began) / CHANGES * 1e6:.1f} µs")
        self.step(self.read, self.read_all, self.changes)
        self.step("snapshot", self.snapshot, self.changes)
        self.step("move", lambda: self.cluster.move(KEY, 2), self.changes)
        check(connect(self.host).execute_command(*self.count.split()) == self.elements, "elements were lost")
        self.step("DEL", self.delete, itertools.repeat("INCR {large}other"))

    def step(self, name, work, writes):
        done, before = threading.Event(), resident_bytes(self.node)
        with ThreadPoolExecutor() as pool:
            waits = [pool.submit(longest_wait_ms, self.host, it, done) for it in (itertools.repeat("PING"), writes)]
            time.sleep(0.1)
            began, working, peak = time.monotonic(), pool.submit(work), before
            working.add_done_callback(lambda _: done.set())
            while not done.wait(0.05):
                peak = max(peak, resident_bytes(self.node))
        print(f"  {name}: {time.monotonic() - began:.2f} s, +{(peak - before) >> 20} MiB, longest PING "
              f"{waits[0].result():.0f} ms, write {waits[1].result():.0f} ms. {working.result() or ''}", flush=True)

    def core(self):
        return self.node.json("/status")["cores"][0]

    def read_all(self):
        try:
            return f"{len(connect(self.host).execute_command(*self.read.split()))} elements"
        except redis.ResponseError as error:
            return str(error)

    def snapshot(self):
        """Fills the log until the group has a snapshot of the whole collection."""
        def group():
            return next(it for it in self.node.replicas() if it["group"] == 1)

        filled, filler = group()["applied_index"], encode("SET {large}filler " + "x" * 200_000)
        while group()["snapshot_index"] < filled:
            if self.core()["makes_snapshot"]:
                time.sleep(0.05)
            else:
                load(self.host, itertools.repeat(filler, 40), 4)

    def delete(self):
        client = connect(self.host)
        client.ping()
        began = time.monotonic()
        check(client.delete(KEY) == 1, "the key was gone")
        answered = time.monotonic() - began
        wait_for("the memory is freed", lambda: self.core()["state_bytes"] < 8 << 20)
        time.sleep(1)
        return f"Answered in {answered * 1000:.1f} ms"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("--thousands", type=int, default=10_000, help="of elements")
    parser.add_argument("--types", nargs="+", choices=TYPES, default=list(TYPES))
    options = parser.parse_args()
    for kind in options.types:
        print(f"{kind} of {options.thousands * 1000:,} elements")
        with Cluster(options.sunstar, 1, memory="8GiB") as cluster:
            Trial(cluster, kind, options.thousands * 1000).run()


if __name__ == "__main__":
    main()
