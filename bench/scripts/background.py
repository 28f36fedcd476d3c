#!/usr/bin/env python3
"""Measures a pinned core's rate during scheduled backups over its rate without, and prints JSON lines."""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

LISTENERS = ["resp-plain", "client", "peer", "admin"]
# It only reads, and costs the server far more than the client.
SCRIPT = "for i = 1, 500 do redis.call('exists', KEYS[1]) end"


def run_load(options: argparse.Namespace, *arguments: str) -> float:
    """The seconds that `redis-benchmark` takes."""
    began = time.monotonic()
    subprocess.check_output([options.benchmark, "-p", str(options.port), "-r", str(options.keys), *arguments])
    return time.monotonic() - began


def measure(options: argparse.Namespace, cpus: list[int]) -> float:
    """The rate of a new node with one core during backups, over its rate before."""
    start = [options.server, "start", "--smp=1", f"--cpuset={','.join(map(str, cpus))}", "--backup-rate=0"]
    start += [f"--{name}-addr={options.port + number}" for number, name in enumerate(LISTENERS)]
    warm_up = [options.server, "bench", f"--target={options.port + 1}", "--duration=1"]
    schedule = [options.server, "ctl", "backups", "schedule", "--every=1s", "--keep=2"]
    schedule += [f"--admin-addr={options.port + 3}"]
    scripts = ["-n", str(options.calls), "EVAL_RO", SCRIPT, "1", "key:__rand_int__"]
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as place,
        subprocess.Popen([*start, f"--data-dir={place}/data", "--log-level=error"]) as node,
    ):
        try:
            while subprocess.run(warm_up, capture_output=True, check=False).returncode != 0:
                if node.poll() is not None:
                    raise SystemExit("the node has not started")
            run_load(options, "-t", "set", "-d", "100", "-P", "32", "-n", str(options.keys))
            alone = run_load(options, *scripts)
            subprocess.check_output([*schedule, f"{place}/backups"])
            while not Path(place, "backups").exists() and node.poll() is None:
                time.sleep(0.05)
            return alone / run_load(options, *scripts)
        finally:
            node.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the sunstar program")
    parser.add_argument("--benchmark", default="redis-benchmark", help="that program, or valkey-benchmark")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keys", type=int, default=1_500_000)
    parser.add_argument("--calls", type=int, default=10_000)
    parser.add_argument("--port", type=int, default=21_800, help="the first of four")
    parser.add_argument("--dir", help="where the node keeps its data and its backups")
    options = parser.parse_args()
    allowed = sorted(os.sched_getaffinity(0))
    for cpus in (allowed[:2], allowed[:1]):
        ratios = [round(measure(options, cpus), 2) for _ in range(options.rounds)]
        ratio = {"median": statistics.median(ratios), "min": min(ratios), "max": max(ratios)}
        print(json.dumps({"free_cpus": len(cpus) - 1, "ratio": ratio}), flush=True)


if __name__ == "__main__":
    main()
