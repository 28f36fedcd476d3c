#!/usr/bin/env python3
"""Proves the manual's rule for RAM: three full nodes, each in a cgroup of just that size, refuse no write.

Prints each step's peak of resident memory. Needs root.
"""

import argparse
import itertools
import math
import os
import random
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from json import JSONDecodeError
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import Client, check
from memory import entering, limited, mebibytes
from testbed import Cluster, Node

# The rule of docs/memory.md.
RAM_FACTOR, MIB_PER_CORE = 1.4, 128
# The data's share of --memory. The rest is for commands in flight and for slots that move.
FULL = 0.95
PIPELINE = 500
STEP_SECONDS_MAX = 600


class Trial:
    """A cluster and its keys. Each key's name begins with the size of its value."""

    def __init__(self, cluster: Cluster, memory_mib: int) -> None:
        self.cluster, self.full_bytes = cluster, FULL * (memory_mib << 20)
        self.leader = cluster.leader()
        self.follower = next(node for node in reversed(cluster.nodes) if node is not self.leader)
        self.client, self.random = Client(self.leader.host), random.Random(1)
        self.keys: list[str] = []
        self.numbers, self.noise = itertools.count(), os.urandom(16 << 20)

    def write(self, keys: list[str]) -> None:
        starts = (self.random.randrange(15 << 20) for _ in itertools.count())
        commands = [["SET", key, self.noise[at:at + int(key[:4])]] for key, at in zip(keys, starts, strict=False)]
        for reply in self.client.pipeline(commands):
            check(reply == "OK", f"a write got {reply}")

    def fill(self, size: int = 1_000) -> None:
        while sum(core["state_bytes"] for core in self.leader.json("/status")["cores"]) < self.full_bytes:
            self.keys += [f"{size:04}:{next(self.numbers):011}" for _ in range(PIPELINE)]
            self.write(self.keys[-PIPELINE:])

    def overwrite_until(self, is_done: Callable[[], object]) -> None:
        deadline = time.monotonic() + STEP_SECONDS_MAX
        while time.monotonic() < deadline:
            for _ in range(4):
                self.write(self.random.sample(self.keys, PIPELINE))
            # A node that has just been started has no status yet.
            with suppress(OSError, JSONDecodeError):
                if is_done():
                    return
        raise SystemExit("the step does not end")

    def overwrite(self) -> None:
        for _ in range(3 * len(self.keys) // PIPELINE):
            self.write(self.random.sample(self.keys, PIPELINE))

    def drift(self) -> None:
        """A tenth of the keys outlives each change of size, so hardly any of the allocator's pages becomes empty."""
        for size in (600, 1_480, 2_000):
            self.random.shuffle(self.keys)
            kept = len(self.keys) // 10
            for start in range(kept, len(self.keys), PIPELINE):
                self.client("DEL", *self.keys[start:start + PIPELINE])
            del self.keys[kept:]
            self.fill(size)

    def ctl(self, *words: object) -> None:
        process = self.cluster.spawn("ctl", [self.cluster.program, "ctl", *words, "--admin-addr", self.leader.admin])
        self.overwrite_until(lambda: process.poll() is not None)
        check(process.returncode == 0, f"{words} failed")

    def restart(self) -> None:
        self.follower.restart()
        self.await_follower()

    def catch_up_by_snapshot(self) -> None:
        self.follower.kill()
        # The log stays for a snapshot or two, so that a short absence costs no transfer.
        for _ in range(3):
            self.overwrite_until(self.reaches(self.leader, "snapshot_index"))
        self.follower.start()
        self.overwrite_until(lambda: next(self.follower.volume.rglob("*.spool.tmp"), None))
        self.await_follower()

    def await_follower(self) -> None:
        self.overwrite_until(self.reaches(self.follower, "applied_index"))
        self.cluster.check_states()

    def reaches(self, node: Node, field: str) -> Callable[[], bool]:
        """Whether that index of the node has reached what is committed now."""
        target = index(self.leader, "commit_index")
        check(target > 0, "the leader reports no index")
        return lambda: index(node, field) >= target


def index(node: Node, field: str) -> int:
    return next((int(it[field]) for it in node.replicas() if it["group"] == 1), 0)


def measure(cluster: Cluster, memory_mib: int) -> None:
    trial = Trial(cluster, memory_mib)
    steps: dict[str, Callable[[], None]] = {
        "Filling": trial.fill,
        "Overwrites": trial.overwrite,
        "Drifting sizes": trial.drift,
        "A backup": lambda: trial.ctl("backup", cluster.folder / "backup"),
        "A follower's restart": trial.restart,
        "A follower's snapshot": trial.catch_up_by_snapshot,
        "A move of half of the slots": lambda: trial.ctl("join", "--wait", f"--timeout={STEP_SECONDS_MAX}"),
    }
    print("| Step | Seconds | Peak, MiB | Over `--memory` |\n|---|---:|---:|---:|")
    for name, step in steps.items():
        for node in cluster.nodes:
            Path(f"/proc/{node.pid}/clear_refs").write_text("5")
        began = time.monotonic()
        step()
        peak = max(mebibytes(node, "VmHWM") for node in cluster.nodes)
        print(f"| {name} | {time.monotonic() - began:.0f} | {peak:,} | {peak / memory_mib:.2f} |", flush=True)
    cluster.check_states()
    check(trial.client("DBSIZE") == len(trial.keys), "keys are missing")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar")
    parser.add_argument("--memory", type=int, default=512, metavar="MiB")
    parser.add_argument("--cores", type=int, default=1)
    parser.add_argument("--factor", type=float, default=RAM_FACTOR, help="to try another rule")
    options = parser.parse_args()
    limit = math.ceil(options.factor * options.memory) + MIB_PER_CORE * options.cores
    print(f"`--memory {options.memory}MiB` in cgroups of {limit} MiB\n")
    with ExitStack() as stack:
        cgroups = [stack.enter_context(limited(limit)) for _ in range(3)]
        flags = {"memory": f"{options.memory}MiB", "smp": options.cores, "resp_forward": True}
        cluster = stack.enter_context(Cluster(options.sunstar, 3, groups=1, log_segment_bytes=None, **flags))
        for node, cgroup in zip(cluster.nodes, cgroups, strict=True):
            node.wrapper = entering(cgroup)
        measure(cluster.serve(), options.memory)


if __name__ == "__main__":
    main()
