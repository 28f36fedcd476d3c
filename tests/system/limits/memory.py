#!/usr/bin/env python3
"""Fills a node with each type until OOM, under a cgroup's limit and the default --memory, and prints its peaks.

Then it overwrites everything under `backup --follow`, has a snapshot written, and moves slots. Needs root.
"""

import argparse
import itertools
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import Client, check, is_running
from testbed import Cluster, Node

# By name: how many keys one script makes, and how it makes the key `k` from the letter `c`.
SHAPES = {
    "strings of 20 bytes": (20_000, "call('SET', k, c:rep(20))"),
    "strings of 16 kB": (100, "call('SET', k, c:rep(16000))"),
    "sets of one token": (5_000, "call('SADD', k, c:rep(70))"),
    "hashes of 5 fields": (5_000, "local v = c:rep(30) call('HSET', k, 1, v, 2, v, 3, v, 4, v, 5, v)"),
    "streams of one entry": (4_000, "call('XADD', k, '1-1', 'field', c:rep(100))"),
    "large hashes": (1, "for j = 1, 10000 do call('HSET', k, j, c:rep(100)) end"),
    "large lists": (1, "for j = 1, 10000 do call('RPUSH', k, c:rep(100)) end"),
    "large sorted sets": (1, "for j = 1, 10000 do call('ZADD', k, j * 7919 % 10007, c:rep(40) .. j) end"),
    "large streams": (1, "for j = 1, 10000 do call('XADD', k, j .. '-1', 'field', c:rep(100)) end"),
}


@contextmanager
def limited(mebibytes: int) -> Iterator[Path]:
    """A cgroup below this process's, of version 1 or 2."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    root, limit = ("memory", "memory.limit_in_bytes") if "memory" in own else ("", "memory.max")
    cgroup = Path("/sys/fs/cgroup", root, own[root].lstrip("/"), f"sunstar-{os.urandom(4).hex()}")
    cgroup.mkdir()
    try:
        (cgroup / limit).write_text(str(mebibytes << 20))
        yield cgroup
    finally:
        cgroup.rmdir()


def entering(cgroup: Path) -> list[str]:
    """The words before a program that run it in a cgroup."""
    return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(cgroup / "cgroup.procs")]


def write(client: Client, shape: str, batch: int, letter: str) -> bool:
    """Replaces the keys of a batch, or only deletes them. Returns whether there was memory."""
    count, body = SHAPES[shape]
    script = (
        f"local call, c = redis.call, ARGV[1] for i = 1, {count} do "
        f"local k = KEYS[1] .. i call('DEL', k) if c ~= '' then {body} end end return 1"
    )
    (reply,) = client.pipeline([["EVAL", script, 1, f"{{{batch}}}", letter]])
    if reply != 1 and not str(reply).startswith("OOM"):
        raise SystemExit(f"{shape}: {reply}")
    return bool(reply == 1)


def core(node: Node) -> Any:
    return node.json("/status")["cores"][0]


def mebibytes(node: Node, field: str) -> int:
    """`VmRSS` or `VmHWM`."""
    status = Path(f"/proc/{node.pid}/status").read_text()
    check(field in status, f"{node.name} has ended")
    return int(status.split(f"{field}:")[1].split()[0]) >> 10


def measure(cluster: Cluster, shape: str) -> str:
    node = cluster[1]
    client, filler = Client(node.host), os.urandom(1_000_000)
    client("SET", "filler", filler)
    empty = mebibytes(node, "VmRSS")
    batches = next(batch for batch in itertools.count() if not write(client, shape, batch, "a"))
    counted, full = core(node)["state_bytes"] >> 20, mebibytes(node, "VmRSS")
    follow = [cluster.program, "ctl", "backup", cluster.folder / "backup", "--follow", "--admin-addr", node.admin]
    backup = cluster.spawn("backup", follow)
    time.sleep(1)
    snapshots = core(node)["snapshots"]
    for batch in itertools.count():
        if batch >= batches and core(node)["snapshots"] > snapshots:
            break
        if batch < batches and not write(client, shape, batch, "b"):
            raise SystemExit(f"{shape}: an overwrite was refused")
        # A snapshot is due when the log has grown.
        for _ in range(3):
            client("SET", "filler", filler)
    # The taker of slots needs room for them.
    for batch in range(0, batches, 4):
        write(client, shape, batch, "")
    cluster.ctl("move 0-2047 --to g2 --wait")
    is_running(backup)
    growth, peak = (full - empty) / counted, mebibytes(node, "VmHWM")
    return f"| {shape[0].upper() + shape[1:]} | {counted} | {full} | {growth:.2f} | {peak} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar")
    parser.add_argument("shapes", nargs="*", default=list(SHAPES))
    parser.add_argument("--limit", type=int, default=1024, metavar="MiB")
    arguments = parser.parse_args()
    print("| Data | Counted MiB | Resident MiB | Growth / counted | Peak MiB |\n|---|---:|---:|---:|---:|")
    for shape in arguments.shapes:
        with (
            limited(arguments.limit) as cgroup,
            Cluster(arguments.sunstar, 1, groups=2, resp_forward=True, memory=None, log_segment_bytes=None) as cluster,
        ):
            cluster[1].wrapper = entering(cgroup)
            print(measure(cluster.serve(), shape), flush=True)


if __name__ == "__main__":
    main()
