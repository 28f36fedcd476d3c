#!/usr/bin/env python3
"""Measures a pinned core's rate during scheduled backups over its rate without, and prints JSON lines."""

import argparse
import json
import os
import statistics
import subprocess
import time

from single_node import argument_parser, warm_node

# It only reads, and costs the server far more than the client.
SCRIPT = "for i = 1, 500 do redis.call('exists', KEYS[1]) end"


def run_load(options: argparse.Namespace, *arguments: str) -> float:
    """The seconds that `redis-benchmark` takes."""
    began = time.monotonic()
    subprocess.check_output([options.benchmark, "-p", str(options.port), "-r", str(options.keys), *arguments])
    return time.monotonic() - began


def measure(options: argparse.Namespace, cpus: list[int]) -> float:
    """The rate of a new node with one core during backups, over its rate before."""
    schedule = [options.server, "ctl", "backups", "schedule", "--every=1s", "--keep=2"]
    schedule += [f"--admin-addr={options.port + 3}"]
    scripts = ["-n", str(options.calls), "EVAL_RO", SCRIPT, "1", "key:__rand_int__"]
    cpuset = ",".join(map(str, cpus))
    with warm_node(options, "--smp=1", f"--cpuset={cpuset}", "--backup-rate=0") as (node, place):
        run_load(options, "-t", "set", "-d", "100", "-P", "32", "-n", str(options.keys))
        alone = run_load(options, *scripts)
        subprocess.check_output([*schedule, place / "backups"])
        while not (place / "backups").exists() and node.poll() is None:
            time.sleep(0.05)
        return alone / run_load(options, *scripts)


def main() -> None:
    parser = argument_parser(__doc__, rounds=3)
    parser.add_argument("--keys", type=int, default=1_500_000)
    options = parser.parse_args()
    allowed = sorted(os.sched_getaffinity(0))
    for cpus in (allowed[:2], allowed[:1]):
        ratios = [round(measure(options, cpus), 2) for _ in range(options.rounds)]
        ratio = {"median": statistics.median(ratios), "min": min(ratios), "max": max(ratios)}
        print(json.dumps({"free_cpus": len(cpus) - 1, "ratio": ratio}), flush=True)


if __name__ == "__main__":
    main()
