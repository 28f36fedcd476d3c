#!/usr/bin/env python3
"""Runs the heaviest calls in one group, and prints how long another group of its core takes to answer meanwhile."""

import argparse
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from nodes import Client, Node, Word, free_ports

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
        replies = pool.submit(lambda: [heavy(*command) for command in commands])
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
    first = free_ports(4 * arguments.nodes)
    firsts = {f"n{number + 1}": first + 4 * number for number in range(arguments.nodes)}
    listed = ",".join(f"{name}=127.0.0.1:{at + 1}/127.0.0.1:{at}" for name, at in firsts.items())
    with tempfile.TemporaryDirectory() as place:
        nodes = [Node(arguments.sunstar, Path(place, it), firsts[it], "--initial-nodes", listed) for it in firsts]
        try:
            heavy, other = nodes[0].connect(), nodes[0].connect()
            for batch in range(10):
                heavy("EVAL", FILL, 1, f"{HEAVY}{batch % 2}", batch * 50_000)
            print("| Call | Reply | Seconds | Median ms | Longest ms | Elections |\n|---|---|---:|---:|---:|---:|")
            for name, commands in CALLS.items():
                before = sum(group["term"] for group in nodes[0].core()["groups"])
                row = measure(heavy, other, commands)
                elections = sum(group["term"] for group in nodes[0].core()["groups"]) - before
                print(f"| {name} | {row} | {elections} |", flush=True)
        finally:
            for node in nodes:
                node.stop()


if __name__ == "__main__":
    main()
