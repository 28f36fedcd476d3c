#!/usr/bin/env python3
"""Measures one node on two pinned cores over one, and prints one JSON line for each backend.

The load is a script that costs the server far more than the client, so that two CPUs are enough.
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time

LISTENERS = ["resp-plain", "client", "peer", "admin"]
SCRIPT = "for i = 1, 500 do redis.call('incr', KEYS[1]) end"


def children_cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def measure(options: argparse.Namespace, backend: str, cores: int) -> tuple[float, float]:
    """Scripts a second of a new node with a group for each core, and the share of a CPU that the client takes."""
    start = [options.server, "start", f"--smp={cores}", f"--groups={cores}", "--overprovisioned=false"]
    start += [f"--{name}-addr={options.port + number}" for number, name in enumerate(LISTENERS)]
    start += [f"--io-backend={backend}", "--log-level=error"]
    warm_up = [options.server, "bench", f"--target={options.port + 1}", "--duration=1"]
    load = [options.benchmark, "-p", str(options.port), "-c", "200", "-r", "100000", "-n", str(options.calls)]
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as place,
        subprocess.Popen([*start, f"--data-dir={place}"]) as node,
    ):
        try:
            while subprocess.run(warm_up, capture_output=True, check=False).returncode != 0:
                if node.poll() is not None:
                    raise SystemExit("the node has not started")
            began, cpu = time.monotonic(), children_cpu_seconds()
            subprocess.check_output([*load, "EVAL", SCRIPT, "1", "n:__rand_int__"])
            seconds = time.monotonic() - began
            return options.calls / seconds, (children_cpu_seconds() - cpu) / seconds
        finally:
            node.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the sunstar program")
    parser.add_argument("--benchmark", default="redis-benchmark", help="that program, or valkey-benchmark")
    parser.add_argument("--backends", nargs="+", default=["io_uring", "glommio", "epoll"])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--calls", type=int, default=10_000)
    parser.add_argument("--port", type=int, default=21_800, help="the first of four")
    parser.add_argument("--dir", help="where the node keeps its data")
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
