#!/usr/bin/env python3
"""redis-benchmark against one Redis without persistence and three durable nodes: medians of alternating rounds."""

import argparse
import csv
import statistics
import subprocess

from once import PORT
from servers import Cluster, testbed

TESTS = "set,lpush,rpush,lpop,rpop,sadd,hset,spop,zadd,zpopmin"


def benchmark(host, options, *flags):
    """Thousands of commands per second, by test."""
    rates = {}
    runs = [(options.commands, "-t", TESTS), (options.commands // 10, "-t", "lrange_100")]
    for count, *what in runs:
        command = ["redis-benchmark", "-h", host, "-p", PORT, "-P", 64, "-c", 50, "-n", count, "--csv", *flags, *what]
        output = subprocess.run(list(map(str, command)), check=True, stdout=subprocess.PIPE, text=True).stdout
        for name, rate, *_ in csv.reader(line for line in output.splitlines() if line.startswith('"')):
            if name != "test" and "needed" not in name:
                rates[name.split()[0]] = float(rate) / 1000
    return rates


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("redis", help="the redis-server program")
    parser.add_argument("--commands", type=int, default=1_000_000, help="of each test; a tenth for LRANGE")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--members", type=int, help="draw members from so many (-r); by default there is one")
    options = parser.parse_args()
    flags = ["-r", options.members] if options.members else []
    theirs, ours = [], []
    for _ in range(options.rounds):
        with testbed.Scope() as scope:
            theirs.append(benchmark(scope.redis_server(options.redis).host, options, *flags))
        with Cluster(options.sunstar, 3, groups=1) as cluster:
            # All slots on one leader, so that the same client sends the same keys to both.
            cluster.await_preferred_leader(1)
            ours.append(benchmark(cluster.hosts[0], options, *flags))
    print("| Test | Redis | Sunstar | Ratio |\n|---|---:|---:|---:|")
    for name in theirs[0]:
        redis, own = (statistics.median(rates[name] for rates in rounds) for rounds in (theirs, ours))
        print(f"| {name} | {redis:,.0f} | {own:,.0f} | {own / redis:.2f} |")


if __name__ == "__main__":
    main()
