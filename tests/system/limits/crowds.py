#!/usr/bin/env python3
"""Crowds meet three nodes that are 90 % full, each in a cgroup of the planned RAM.

No node may be killed, no leader may change, and every client that reads must get its replies. Prints each crowd's peak
of resident memory, and the p99 of a bystander. Needs root.
"""

import argparse
import math
import multiprocessing
import os
import resource
import selectors
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import Client, check, encode
from memory import entering, limited, mebibytes
from ram import MIB_PER_CORE, RAM_FACTOR
from testbed import Cluster, Node

FULL = 0.9
CONNECTIONS = 9_000
CROWD_SECONDS_MAX = 180
PAGE, LONG_VALUE = os.urandom(500_000), os.urandom(4 << 20)
OK = b"+OK\r\n"


@dataclass
class Task:
    """What one client sends, and the replies that it then reads: their first bytes, and at least their size."""

    client: Client
    request: bytes | memoryview
    start: bytes
    size: int


def bulk_size(value: bytes) -> int:
    return len(b"$%d\r\n" % len(value)) + len(value) + 2


class Crowds:
    """Each method prepares a crowd, and returns its tasks."""

    def __init__(self, node: Node) -> None:
        self.node, self.clients = node, list[Client]()

    def connect(self, count: int) -> list[Client]:
        clients = [Client(self.node.host) for _ in range(count)]
        for client in clients:
            client("PING")
        self.clients += clients
        return clients

    def writers(self) -> list[Task]:
        requests = [encode(["SET", f"{{w}}{number}", PAGE[:30_000]]) for number in range(50)]
        return [Task(it, requests[n % 50], OK, len(OK)) for n, it in enumerate(self.connect(6_000))]

    def subscribers(self) -> list[Task]:
        publisher, *subscribers = self.connect(401)
        for client in subscribers:
            client("SUBSCRIBE", "news")
        message = encode(["message", "news", PAGE[:5_000]])
        publishing = Task(publisher, encode(["PUBLISH", "news", PAGE[:5_000]]) * 100, b":400\r\n", 600)
        return [publishing, *(Task(it, b"", message[:30], 100 * len(message)) for it in subscribers)]

    def feed_readers(self) -> list[Task]:
        writer, *readers = self.connect(401)
        cursor = writer("FEED", "LIST", "{config}/")[0]
        for client in readers:
            client.socket.sendall(encode(["FEED", "READ", "{config}/", cursor, "BLOCK", 0]))
            writer("PING")
        pairs = (word for key in range(50) for word in (f"{{config}}/{key}", os.urandom(60_000)))
        writing = Task(writer, encode(["MSET", *pairs]), OK, len(OK))
        return [writing, *(Task(it, b"", b"*2\r\n", 3_000_000) for it in readers)]

    def readers(self) -> list[Task]:
        return [Task(it, b"GET page\r\n", b"$500000\r\n", bulk_size(PAGE)) for it in self.connect(1_500)]

    def long_readers(self) -> list[Task]:
        return [Task(it, b"GET long\r\n", b"$4194304\r\n", bulk_size(LONG_VALUE)) for it in self.connect(100)]

    def collection_readers(self) -> list[Task]:
        """Each reply differs from the others, and is built as a copy."""
        clients = enumerate(self.connect(100))
        return [Task(it, b"LRANGE list %d -1\r\n" % n, b"*", (5_000 - n) * 1_009) for n, it in clients]

    def long_writers(self) -> list[Task]:
        request = encode(["SET", "long", LONG_VALUE])
        return [Task(it, request, OK, len(OK)) for it in self.connect(100)]

    def transactions(self) -> list[Task]:
        request = b"MULTI\r\n" + encode(["SET", "{t}", PAGE[:10_000]]) * 50 + b"EXEC\r\n"
        replies = OK + b"+QUEUED\r\n" * 50 + b"*50\r\n" + OK * 50
        return [Task(it, request, replies, len(replies)) for it in self.connect(300)]

    def clients_that_never_read(self) -> list[Task]:
        return [Task(it, b"GET page\r\n" * 100, b"", 0) for it in self.connect(100)]

    def close(self) -> None:
        for client in self.clients:
            client.input.close()
            client.socket.close()


def run(tasks: list[Task]) -> None:
    """Sends and reads for all clients at once."""
    selector, buffer = selectors.DefaultSelector(), memoryview(bytearray(1 << 20))
    for task in tasks:
        task.client.socket.setblocking(False)
        task.request = memoryview(task.request)
        selector.register(task.client.socket, selectors.EVENT_WRITE, task)
    deadline = time.monotonic() + CROWD_SECONDS_MAX
    while selector.get_map():
        check(time.monotonic() < deadline, f"{len(selector.get_map())} clients still wait")
        for key, _ in selector.select(1):
            task = key.data
            if task.request:
                task.request = task.request[task.client.socket.send(task.request):]
            elif key.events == selectors.EVENT_READ:
                count = task.client.socket.recv_into(buffer)
                check(count > 0, f"a client was closed {task.size} bytes before the end")
                checked = min(count, len(task.start))
                check(buffer[:checked] == task.start[:checked], f"a client got {bytes(buffer[:count][-200:])!r}")
                task.start, task.size = task.start[checked:], task.size - count
            if not task.request and task.size <= 0:
                selector.unregister(key.fileobj)
            elif not task.request and key.events != selectors.EVENT_READ:
                selector.modify(key.fileobj, selectors.EVENT_READ, task)


def stand_by(host: str, pipe: Connection) -> None:
    """Writes and reads a small key until told to stop, and then sends the p99 in milliseconds."""
    client, times = Client(host), list[float]()
    pipe.send(None)
    while not pipe.poll(0.002):
        began = time.monotonic()
        client(*(("GET", "bystander") if len(times) % 2 else ("SET", "bystander", "v")))
        times.append(time.monotonic() - began)
    pipe.send(sorted(times)[len(times) * 99 // 100] * 1_000)


def beside_bystander(host: str, action: Callable[[], object]) -> float:
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    context.Process(target=stand_by, args=(host, theirs), daemon=True).start()
    theirs.close()
    ours.recv()
    action()
    ours.send(None)
    return float(ours.recv())


def fill(leader: Node, memory_mib: int) -> None:
    client, batch = Client(leader.host), 0
    script = "for i = 1, 1000 do redis.call('SET', KEYS[1] .. i, ARGV[1]) end"
    client("FEED", "CREATE", "{config}/")
    client.pipeline([["SET", "page", PAGE], ["SET", "long", LONG_VALUE], ["RPUSH", "list", *[PAGE[:1_000]] * 5_000]])
    while sum(core["state_bytes"] for core in leader.json("/status")["cores"]) < FULL * (memory_mib << 20):
        client("EVAL", script, 1, f"{{{batch}}}", "v" * 2_000)
        batch += 1


def terms(cluster: Cluster) -> list[list[int]]:
    return [[replica["term"] for replica in node.replicas()] for node in cluster.nodes]


def measure(cluster: Cluster, node: Node, only: str) -> None:
    kinds = {
        "6,000 writes of 30 KB": [Crowds.writers],
        "100 messages of 5 KB for 400 subscribers": [Crowds.subscribers],
        "A revision of 3 MB for 400 feed readers": [Crowds.feed_readers],
        "1,500 reads of 500 KB": [Crowds.readers],
        "100 reads of 4 MiB": [Crowds.long_readers],
        "100 reads of a list of 5 MB": [Crowds.collection_readers],
        "100 writes of 4 MiB": [Crowds.long_writers],
        "300 transactions of 500 KB": [Crowds.transactions],
    }
    every = [crowd for (crowd,) in kinds.values()]
    kinds["All together, with 9,000 connections"] = every
    kinds["Those reads, beside 100 clients that take no replies"] = [Crowds.clients_that_never_read, Crowds.readers]
    before = terms(cluster)
    print("| Crowd | Seconds | Peak, MiB | A bystander's p99, ms |\n|---|---:|---:|---:|")
    print(f"| None | | {mebibytes(node, 'VmRSS')} | {beside_bystander(node.host, lambda: time.sleep(3)):.1f} |")
    for name, parts in kinds.items():
        if only not in name:
            continue
        for it in cluster.nodes:
            Path(f"/proc/{it.pid}/clear_refs").write_text("5")
        crowds = Crowds(node)
        tasks = [task for part in parts for task in part(crowds)]
        if parts is every:
            crowds.connect(CONNECTIONS - len(crowds.clients))
        began = time.monotonic()
        p99 = beside_bystander(node.host, partial(run, tasks))
        peak = max(mebibytes(it, "VmHWM") for it in cluster.nodes)
        print(f"| {name} | {time.monotonic() - began:.1f} | {peak} | {p99:.1f} |", flush=True)
        crowds.close()
        check(terms(cluster) == before, "a leader has changed")
    cluster.check_states()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar")
    parser.add_argument("--memory", type=int, default=512, metavar="MiB")
    parser.add_argument("--connection-kib", type=int, default=0, metavar="KiB", help="their share; 12 is planned")
    parser.add_argument("--follower", action="store_true", help="connect to a follower, which forwards")
    parser.add_argument("--only", default="", metavar="TEXT", help="run the crowds with this in their name")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    limit = math.ceil(RAM_FACTOR * options.memory + CONNECTIONS * options.connection_kib / 1024) + MIB_PER_CORE
    print(f"`--memory {options.memory}MiB` in cgroups of {limit} MiB\n")
    with ExitStack() as stack:
        cgroups = [stack.enter_context(limited(limit)) for _ in range(3)]
        flags = {"memory": f"{options.memory}MiB", "smp": 1, "resp_forward": True}
        cluster = stack.enter_context(Cluster(options.sunstar, 3, groups=1, log_segment_bytes=None, **flags))
        for node, cgroup in zip(cluster.nodes, cgroups, strict=True):
            node.wrapper = entering(cgroup)
        leader = cluster.serve().leader()
        fill(leader, options.memory)
        measure(cluster, next(it for it in cluster.nodes if (it is not leader) == options.follower), options.only)


if __name__ == "__main__":
    main()
