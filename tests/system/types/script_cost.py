#!/usr/bin/env python3
"""What a script of two commands costs beside SET, on three nodes with one group: medians of alternating rounds."""

import argparse
import csv
import os
import statistics
from pathlib import Path

from once import PORT
from servers import Cluster, lab

KEY = "key:__rand_int__"
SCRIPT = "redis.call('set', KEYS[1], ARGV[1]) return redis.call('get', KEYS[1])"
COMMANDS = {"SET": ["SET", KEY, "value"], "EVAL": ["EVAL", SCRIPT, 1, KEY, "value"]}
# Connections, pipeline, and commands in one measurement.
LOADS = [(1, 1, 5_000), (50, 1, 60_000), (50, 16, 300_000), (50, 64, 600_000)]


def cpu_seconds(processes):
    fields = (Path(f"/proc/{it.pid}/stat").read_text().rsplit(")", 1)[1].split() for it in processes)
    return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")


def measure(host, processes, load, command):
    """Commands per second, and the servers' CPU microseconds for each."""
    (connections, pipeline, count), before = load, cpu_seconds(processes)
    output = lab.run("redis-benchmark", "-h", host, "-p", PORT, "-c", connections, "-P", pipeline, "-n", count,
                     "-r", 100_000, "--csv", *command)
    *_, last = csv.reader(output.splitlines())
    return float(last[1]), (cpu_seconds(processes) - before) / count * 1e6


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("--redis", help="measures this redis-server too")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print("| Server | Load | SET/s | EVAL/s | Ratio | SET CPU µs | EVAL CPU µs | Ratio |\n|---|---|" + "---:|" * 6)
    with Cluster(options.sunstar, 3, groups=1) as cluster:
        cluster.await_preferred_leader(1)
        servers = {"Sunstar": (cluster.hosts[0], cluster.nodes)}
        if options.redis:
            redis = cluster.redis_server(options.redis)
            servers["Redis"] = redis.host, [redis.process]
        for name, server in servers.items():
            for load in LOADS:
                rounds = [[measure(*server, load, it) for it in COMMANDS.values()] for _ in range(options.rounds)]
                (sets, set_cpu), (evals, eval_cpu) = (map(statistics.median, zip(*it)) for it in zip(*rounds))
                print(f"| {name} | {load[0]} × {load[1]} | {sets:,.0f} | {evals:,.0f} | {sets / evals:.1f} "
                      f"| {set_cpu:.1f} | {eval_cpu:.1f} | {eval_cpu / set_cpu:.1f} |", flush=True)


if __name__ == "__main__":
    main()
