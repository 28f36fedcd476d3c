#!/usr/bin/env python3
"""Clients that find their server by Sentinel, while their master is cut off from the other nodes.

The clients still reach every node. Each program in sentinel/ must be served by the majority within ten seconds: first
with default settings, and then with a password only for the data, and with readers on the replicas. It needs root,
`ip` and `nft`.
"""

import argparse
import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "support/python"))

from failover import HERE, await_rounds, start
from lab import CLIENT_PORT, PEER_PORT, Client, check, program, run, wait_for
from run import install
from testbed import TESTBED, Cluster, Node

BOUND_S = 10
# Each node runs in a group of its own, by which the packet filter knows it.
FIRST_GID = 47_000


@contextlib.contextmanager
def cut_off(cluster: Cluster, node: Node) -> Iterator[None]:
    others = ",".join(it.host for it in cluster.nodes if it is not node)
    gid, ports = FIRST_GID + node.number, f"tcp dport {{ {CLIENT_PORT}, {PEER_PORT} }}"
    run("nft", "-f", "-", stdin=f"""table ip partition {{ chain out {{ type filter hook output priority 0;
        meta skgid {gid} ip daddr {{ {others} }} {ports} drop;
        meta skgid != {gid} ip daddr {node.host} {ports} drop; }}; }}""")
    yield
    run("nft", "delete", "table", "ip", "partition")


def trial(sunstar: str, python: Path, password: str) -> None:
    with Cluster(sunstar, groups=None, resp_forward=True) as cluster:
        for node in cluster.nodes:
            node.wrapper = [program("setpriv"), f"--regid={FIRST_GID + node.number}", "--clear-groups"]
        cluster.serve()
        # It takes the lead sooner or later, and would leave earlier clients behind on another node.
        master = cluster[1]
        wait_for("n1 leads", lambda: cluster.leader() is master)
        paths, operator = sorted(HERE.glob("sentinel/*_check.*")), Client(cluster[2].host)
        if password:
            operator.script("CONFIG SET sentinel-without-password yes sentinel-replica-role yes")
            operator("CONFIG", "SET", "requirepass", password)
            paths.append(HERE / "sentinel/replicas.js")
        processes = [start(cluster, path, python, password) for path in paths]
        await_rounds(processes)
        named = operator("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        check(named[0].decode() == master.host, f"the master has moved to {named}")
        with cut_off(cluster, master):
            waits = await_rounds(processes)
        times = ", ".join(f"{name} {waits[name]:.1f} s" for name in sorted(waits))
        print("with a password:" if password else "by default:", times)
        check(max(waits.values()) < BOUND_S, f"not all were served again within {BOUND_S} s")
        if password:
            operator("CONFIG", "SET", "requirepass", "")
        cluster.await_service()
        await_rounds(processes)
        for process in processes:
            process.kill()
        cluster.check_states()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", type=program, help="the server program")
    parser.add_argument("--libraries", type=Path, default=HERE.parents[3] / "target/frameworks",
                        help="where to install them")
    parser.add_argument("--python", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    check(os.geteuid() == 0, "this needs root, for a network of its own")
    if not options.python:
        # That network reaches no registry.
        again = ["unshare", "--net", sys.executable, *sys.argv, "--python", str(install(options.libraries.resolve()))]
        os.execve(program("unshare"), again, os.environ | {"SUNSTAR_TESTBED": TESTBED})
    os.environ["PARTITIONED"] = "1"  # For sentinel/celery_check.py.
    run("ip", "link", "set", "lo", "up")
    for password in "", "secret":
        trial(options.sunstar, options.python, password)


if __name__ == "__main__":
    main()
