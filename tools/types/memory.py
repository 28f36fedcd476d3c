#!/usr/bin/env python3
"""Resident bytes per key of one node and of Valkey.

Each server gets the keys twice over, and only the growth for the second half counts, so that buffers and the log entries
that a node keeps in memory cancel out.
"""

import argparse
import time

from servers import Cluster, encode, load, resident_bytes, testbed

KEY = "key:" + "#" * 12


def ten(element):
    return " ".join(element.format(number) for number in range(10))


# Name, command, and how many times --keys are written.
SHAPES = [
    ("String of 16 bytes", f"SET {KEY} {'v' * 16}", 4),
    ("Hash, 10 fields of 8 + 16 bytes", f"HSET {KEY} {ten('field:{0:02} value:{0:010}')}", 1),
    ("List, 10 × 16 bytes", f"RPUSH {KEY} {ten('value:{0:010}')}", 1),
    ("Set, 10 × 16 bytes", f"SADD {KEY} {ten('value:{0:010}')}", 1),
    ("Set, 10 integers of 6 digits", f"SADD {KEY} {ten('10000{0}')}", 2),
    ("Sorted set, 10 × 16 bytes", f"ZADD {KEY} {ten('100{0} value:{0:010}')}", 1),
]


def bytes_per_key(host, process, command, keys):
    pattern, sizes = encode(command).replace(b"#" * 12, b"%012d"), []
    for first in 0, keys:
        load(host, (pattern % number for number in range(first, first + keys)), 1000)
        time.sleep(2)
        sizes.append(resident_bytes(process))
    return (sizes[1] - sizes[0]) / keys


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("valkey", help="the valkey-server program")
    parser.add_argument("--keys", type=int, default=500_000)
    options = parser.parse_args()
    print("| Value | Keys | Valkey | Sunstar | Ratio |\n|---|---:|---:|---:|---:|")
    for name, command, factor in SHAPES:
        keys = options.keys * factor
        with testbed.Scope() as scope:
            valkey = scope.redis_server(options.valkey)
            theirs = bytes_per_key(valkey.host, valkey.process, command, keys)
        with Cluster(options.sunstar, 1) as cluster:
            ours = bytes_per_key(cluster.hosts[0], cluster[1], command, keys)
        print(f"| {name} | {2 * keys:,} | {theirs:.0f} | {ours:.0f} | {ours / theirs:.2f} |", flush=True)


if __name__ == "__main__":
    main()
