#!/usr/bin/env python3
"""Runs the heaviest calls in one group, and prints how long another group of its core takes to answer meanwhile."""

import argparse
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/support/python"))

from lab import Client
from testbed import Cluster

Word = str | int

# The slots of these tags belong to the first group and to the second.
HEAVY, OTHER = "{b}", "{a}"

UNION: list[Word] = ["ZUNIONSTORE", f"{HEAVY}union", 2, f"{HEAVY}0", f"{HEAVY}1"]
SCANS = "while true do redis.call('ZSCAN', KEYS[1], 0, 'MATCH', 'x*', 'COUNT', 10000) end"
FILL = "for i = ARGV[1], ARGV[1] + 49999 do redis.call('ZADD', KEYS[1], i * 7919 % 10007, KEYS[1] .. i) end"

CALLS: dict[str, list[list[Word]]] = {
    "Nothing, for two seconds": [["BLPOP", f"{HEAVY}none", 2]],
    "`ZUNIONSTORE` of 500,000 members": [UNION],
    "A transaction of 20 such": [["MULTI"], *[UNION] * 20, ["EXEC"]],
    "An endless script": [["EVAL", "while true do end", 1, f"{HEAVY}0"]],
    "An endless script of `ZSCAN`": [["EVAL", SCANS, 1, f"{HEAVY}0"]],
}


def measure(heavy: Client, other: Client, commands: list[list[Word]]) -> str:
    waits, began = [], time.monotonic()
    with ThreadPoolExecutor() as pool:
        replies = pool.submit(lambda: [heavy.pipeline([command])[0] for command in commands])
        while not replies.done():
            asked = time.monotonic()
            other("INCR", OTHER)
            waits.append((time.monotonic() - asked) * 1e3)
            time.sleep(0.002)
    waits.sort()
    reply = str(replies.result()[-1])[:24]
    return f"{reply} | {time.monotonic() - began:.1f} | {waits[len(waits) // 2]:.1f} | {waits[-1]:.0f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar")
    parser.add_argument("--nodes", type=int, default=3)
    arguments = parser.parse_args()
    flags = {"groups": 2, "resp_forward": True, "memory": None, "log_segment_bytes": None}
    with Cluster(arguments.sunstar, arguments.nodes, **flags) as cluster:
        node = cluster.serve()[1]
        heavy, other = Client(node.host), Client(node.host)
        for batch in range(10):
            heavy("EVAL", FILL, 1, f"{HEAVY}{batch % 2}", batch * 50_000)
        print("| Call | Reply | Seconds | Median ms | Longest ms | Elections |\n|---|---|---:|---:|---:|---:|")
        for name, commands in CALLS.items():
            before = sum(replica["term"] for replica in node.replicas())
            row = measure(heavy, other, commands)
            elections = sum(replica["term"] for replica in node.replicas()) - before
            print(f"| {name} | {row} | {elections} |", flush=True)


if __name__ == "__main__":
    main()
