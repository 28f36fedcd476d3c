#!/usr/bin/env python3
"""Six nodes in three zones look after themselves under a checked load. Needs root, `ip` and `nft`.

A zone is cut off and returns, a node dies for good, a disk is wiped, and a node joins. Nobody gives a command. No
acknowledged increment may be lost, no key may be unserved for five seconds, and in the end the nodes of each zone hold
about the same. It also prints what the repair does to the latency of the other groups' keys.
"""

import argparse
import contextlib
import itertools
import os
import shutil
import statistics
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import CLIENT_PORT, PEER_PORT, Client, RedisError, check, program, run, wait_for
from testbed import TESTBED, Cluster, Node

ZONES = "aabbcc"
REPLACE_AFTER_S = 8
UNSERVED_MAX_S = 5
COUNTERS = 24
# The nodes of a zone run in a group of their own, by which the packet filter knows them.
FIRST_GID = 47_000


@dataclass
class Counter:
    """A key that one client increments, through whichever node answers."""

    key: str
    acknowledged: int = 0
    unknown: int = 0
    # When each increment was acknowledged, and how long it took.
    times: list[tuple[float, float]] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)

    def count(self, hosts: list[str], ended: threading.Event) -> None:
        for host in itertools.takewhile(lambda _: not ended.is_set(), itertools.cycle(hosts)):
            with contextlib.suppress(OSError, RedisError):
                client = Client(host)
                client.socket.settimeout(1)
                client("PING")
                while not ended.wait(0.02):
                    self.increment(client)

    def increment(self, client: Client) -> None:
        begun, self.unknown = time.monotonic(), self.unknown + 1
        value = client("INCR", self.key)
        self.unknown, self.acknowledged = self.unknown - 1, self.acknowledged + 1
        self.times.append((time.monotonic(), time.monotonic() - begun))
        if not self.acknowledged <= value <= self.acknowledged + self.unknown:
            self.faults.append(f"{self.key} is {value} after {self.acknowledged} and {self.unknown} unknown increments")


def start(node: Node, zone: str, **flags: object) -> None:
    node.wrapper = [program("setpriv"), f"--regid={FIRST_GID + ord(zone)}", "--clear-groups"]
    groups = None if "join" in flags else 6  # Gathered keys would leave half of the nodes spares.
    node.start(zone=zone, resp_forward=True, replace_after=f"{REPLACE_AFTER_S}s", memory="1GiB", groups=groups, **flags)


@contextlib.contextmanager
def cut_off(cluster: Cluster, zone: str) -> Iterator[None]:
    inside, outside = (",".join(it.host for it in cluster.nodes if (it.flags["zone"] == zone) == is_inside)
                       for is_inside in (True, False))
    gid, ports = FIRST_GID + ord(zone), f"tcp dport {{ {CLIENT_PORT}, {PEER_PORT} }}"
    run("nft", "-f", "-", stdin=f"""table ip zones {{ chain out {{ type filter hook output priority 0;
        meta skgid {gid} ip daddr {{ {outside} }} {ports} drop;
        meta skgid != {gid} ip daddr {{ {inside} }} {ports} drop; }}; }}""")
    yield
    run("nft", "delete", "table", "ip", "zones")


def held(node: Node) -> int:
    return sum(core["state_bytes"] for core in node.json("/status")["cores"])


def await_rest(asked: Node, nodes: list[Node], what: str) -> None:
    """Waits until no zone's loss would stop anything, nothing moves, and the nodes of each zone hold about the same."""
    def rests() -> bool:
        supervision, view = asked.json("/overview")["supervision"], asked.json("/placement")
        if not supervision or "groups" not in view:
            return False
        moves = any(not it["progress"] or it["progress"]["members_epoch"] < it["members_epoch"]
                    or it["progress"]["arriving"] for it in view["groups"])
        sizes = [[held(it) for it in nodes if it.flags["zone"] == zone] for zone in set(ZONES)]
        return (not moves and supervision["plan"] == ["nothing is to be done"]
                and sum(it.endswith("stop nothing") for it in supervision["zones"]) == len(sizes)
                and all(5 * min(it) > 4 * max(it) for it in sizes))

    begun = time.monotonic()
    wait_for(what, rests, 300)
    sizes = " ".join(f"{it.name}/{it.flags['zone']}={held(it) >> 20}" for it in nodes)
    print(f"{what} after {time.monotonic() - begun:.0f} s; MiB: {sizes}", flush=True)


def p99_ms(counters: list[Counter], span: tuple[float, float]) -> float:
    times = [took for it in counters for at, took in it.times if span[0] <= at <= span[1]]
    return 1000 * statistics.quantiles(times, n=100)[98]


def lose_for_good(cluster: Cluster, counters: list[Counter]) -> None:
    dead, view, client = cluster[6], cluster[1].json("/placement"), Client(cluster[1].host)
    runs = [run for it in view["groups"] if dead.number not in it["members"] for run in it["slots"]]
    others = [it for it in counters if any(a <= client("CLUSTER", "KEYSLOT", it.key) <= b for a, b in runs)]
    dead.kill()
    waiting = time.monotonic() + 2
    wait_for("the repair begins", lambda: cluster[1].json("/map?json")["epoch"] > view["epoch"])
    begun = time.monotonic()
    await_rest(cluster[1], cluster.nodes[:5], "n6 is replaced")
    before, during = p99_ms(others, (waiting, begun)), p99_ms(others, (begun, time.monotonic()))
    print(f"p99 of other keys: {before:.1f} ms before the repair, {during:.1f} ms during it", flush=True)


def disturb(cluster: Cluster, counters: list[Counter]) -> None:
    epoch = cluster[1].json("/map?json")["epoch"]
    with cut_off(cluster, "b"):
        wait_for("the zone is missed", lambda: "zone b is down" in cluster[1].get("/overview"))
        time.sleep(2 * REPLACE_AFTER_S)
    await_rest(cluster[1], cluster.nodes, "zone b is back")
    check(cluster[1].json("/map?json")["epoch"] == epoch, "the partition has caused a step")

    lose_for_good(cluster, counters)
    nodes = cluster.nodes[:5]
    cluster[2].kill()
    shutil.rmtree(str(cluster[2].flags["data_dir"]))
    cluster[2].start()
    cluster[2].await_ready()
    await_rest(cluster[1], nodes, "n2 is filled again")

    start(cluster.add(), "b", join=cluster[1].admin, initial_nodes=None)
    cluster[7].await_ready()
    await_rest(cluster[1], [*nodes, cluster[7]], "n7 has its share")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", type=program, help="the server program")
    parser.add_argument("--mib", type=int, default=200, help="of keys and values")
    parser.add_argument("--in-own-network", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    check(os.geteuid() == 0, "this needs root, for a network of its own")
    if not options.in_own_network:
        again = ["unshare", "--net", sys.executable, *sys.argv, "--in-own-network"]
        os.execve(program("unshare"), again, os.environ | {"SUNSTAR_TESTBED": TESTBED})
    run("ip", "link", "set", "lo", "up")
    with Cluster(options.sunstar, len(ZONES)) as cluster:
        for node, zone in zip(cluster.nodes, ZONES, strict=True):
            start(node, zone)
        cluster.await_service()
        client = Client(cluster[1].host)
        for first in range(0, options.mib << 10, 256):
            replies = client.pipeline([("SET", f"key:{it}", os.urandom(900)) for it in range(first, first + 256)])
            check(set(replies) == {"OK"}, replies)
        await_rest(cluster[1], cluster.nodes, "the zones are in order")

        counters, ended = [Counter(f"counter:{it}") for it in range(COUNTERS)], threading.Event()
        hosts = [node.host for node in cluster.nodes]
        threads = [threading.Thread(target=it.count, args=(hosts[at % 6:] + hosts[:at % 6], ended))
                   for at, it in enumerate(counters)]
        for thread in threads:
            thread.start()
        try:
            disturb(cluster, counters)
        finally:
            ended.set()
        for thread in threads:
            thread.join()

        gap = max(later[0] - earlier[0] for it in counters for earlier, later in itertools.pairwise(it.times))
        print(f"{sum(it.acknowledged for it in counters)} increments; a key was unserved for at most {gap:.1f} s")
        print(cluster.ctl("epochs --last 50"))
        client = Client(cluster[1].host)
        for counter in counters:
            counter.increment(client)
        check(not any(it.faults for it in counters), [it.faults[:1] for it in counters])
        check(client("DBSIZE") == (options.mib << 10) + COUNTERS, "keys are missing")
        check(gap < UNSERVED_MAX_S, f"a key was unserved for more than {UNSERVED_MAX_S} s")


if __name__ == "__main__":
    main()
