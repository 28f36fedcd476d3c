#!/usr/bin/env python3
"""Measures one node on two pinned cores over one, and prints one JSON line for each backend.

The load is a script that costs the server far more than the client, so that two CPUs are enough.
"""

import argparse
import json
import os
import statistics
import subprocess
import time

from single_node import argument_parser, warm_node

SCRIPT = "for i = 1, 500 do redis.call('incr', KEYS[1]) end"


def children_cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def measure(options: argparse.Namespace, backend: str, cores: int) -> tuple[float, float]:
    """Scripts a second of a new node with a group for each core, and the share of a CPU that the client takes."""
    flags = [f"--smp={cores}", f"--groups={cores}", "--overprovisioned=false", f"--io-backend={backend}"]
    load = [options.benchmark, "-p", str(options.port), "-c", "200", "-r", "100000", "-n", str(options.calls)]
    with warm_node(options, *flags):
        began, cpu = time.monotonic(), children_cpu_seconds()
        subprocess.check_output([*load, "EVAL", SCRIPT, "1", "n:__rand_int__"])
        seconds = time.monotonic() - began
        return options.calls / seconds, (children_cpu_seconds() - cpu) / seconds


def main() -> None:
    parser = argument_parser(__doc__, rounds=5)
    parser.add_argument("--backends", nargs="+", default=["io_uring", "glommio", "epoll"])
    options = parser.parse_args()
    for backend in options.backends:
        orders = [(2, 1) if number % 2 else (1, 2) for number in range(options.rounds)]
        rounds = [{cores: measure(options, backend, cores) for cores in order} for order in orders]
        ratios = [round(it[2][0] / it[1][0], 2) for it in rounds]
        line = {
            "backend": backend,
            "ops_per_s": {cores: round(statistics.median(it[cores][0] for it in rounds)) for cores in (1, 2)},
            "ratio": {"median": statistics.median(ratios), "min": min(ratios), "max": max(ratios)},
            "client_cpus": round(statistics.median(it[2][1] for it in rounds), 2),
        }
        print(json.dumps(line), flush=True)


if __name__ == "__main__":
    main()
