#!/usr/bin/env python3
"""Measures a local cluster on each backend, and prints one JSON line for each load."""

import argparse
import json
import statistics
import subprocess

BACKENDS = ["io_uring", "glommio", "epoll"]
# Workload, clients, and commands in flight.
LOADS = [("put", 1, 1), ("put", 50, 50), ("get", 50, 50), ("mixed", 4, 256)]


def throughput(server: str, backend: str, load: tuple[str, int, int], seconds: int) -> float:
    """Commands a second of a new cluster. Fails if any command does."""
    workload, clients, in_flight = load
    command = [server, "dev", "--once", "--output=json", "--resp-port=0", f"--io-backend={backend}"]
    command += [f"--workload={workload}", f"--connections={clients}", f"--in-flight={in_flight}"]
    done = subprocess.run([*command, f"--duration={seconds}"], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(done.stderr)
    return float(json.loads(done.stdout)["ops_per_s"])


def over_io_uring(rounds: list[dict[str, float]], backend: str) -> dict[str, float]:
    """The ratios of the rates within each round."""
    ratios = [round(rates[backend] / rates["io_uring"], 2) for rates in rounds]
    return {"median": statistics.median(ratios), "min": min(ratios), "max": max(ratios)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the sunstar program")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    options = parser.parse_args()
    for load in LOADS:
        rounds = []
        for number in range(options.rounds):
            first = number % len(BACKENDS)
            order = BACKENDS[first:] + BACKENDS[:first]
            rounds.append({name: throughput(options.server, name, load, options.seconds) for name in order})
        line = {
            **dict(zip(["workload", "clients", "in_flight"], load, strict=True)),
            "ops_per_s": {name: statistics.median(rates[name] for rates in rounds) for name in BACKENDS},
            "ratio": over_io_uring(rounds, "epoll"),
            "glommio_ratio": over_io_uring(rounds, "glommio"),
        }
        print(json.dumps(line), flush=True)


if __name__ == "__main__":
    main()
