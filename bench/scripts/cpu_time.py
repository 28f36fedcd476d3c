#!/usr/bin/env python3
"""Divides one server's CPU time for a command by another's, such as the last release's. See bench/README.md."""

import argparse
import json
import math
import signal
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

NODES = 3
LISTENERS = ["client", "peer", "admin", "resp-plain"]
SCRIPT = "redis.call('set',KEYS[1],ARGV[1]);return(redis.call('get',KEYS[1]))"


@dataclass(frozen=True)
class Load:
    commands_per_round: int
    arguments: str


# Reads come first, so that they do not pay for a snapshot which writes have begun.
LOADS = {
    "one-get": Load(1_500, "-c 1 -t get"),
    "get": Load(12_000, "-t get"),
    "pipelined-get": Load(128_000, "-P 32 -t get"),
    "one-set": Load(500, "-c 1 -t set"),
    "set": Load(8_000, "-t set"),
    "mset": Load(2_500, "-t mset"),
    "large-set": Load(1_200, "-d 16384 -r 2000 set l:__rand_int__ __data__"),
    "pipelined-set": Load(64_000, "-P 32 -t set"),
    "set-ex": Load(48_000, "-P 32 set t:__rand_int__ value ex 1000"),
    "hset": Load(48_000, "-P 32 hset h:__rand_int__ field value"),
    "zadd": Load(32_000, "-P 32 zadd z __rand_int__ m:__rand_int__"),
    "xadd": Load(32_000, "-P 32 xadd x maxlen ~ 10000 * field value"),
    "eval": Load(19_200, f"-P 32 eval {SCRIPT} 1 e:__rand_int__ value"),
}


class Cluster:
    """Three nodes with default settings, which run only within `running`."""

    def __init__(self, stack: ExitStack, server: str, port: int, options: argparse.Namespace) -> None:
        self.port, self.options = port, options
        place = stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir))
        founders = ",".join(f"n{it + 1}={self.address(it, 'peer')}/{self.address(it, 'client')}" for it in range(NODES))
        self.nodes: list[subprocess.Popen[bytes]] = []
        for number in range(NODES):
            flags = [f"--node-id=n{number + 1}", f"--data-dir={place}/{number}", f"--initial-nodes={founders}"]
            flags += [f"--{name}-addr={self.address(number, name)}" for name in LISTENERS]
            flags += ["--smp=1", "--overprovisioned", "--memory=2GiB", "--log-level=error"]
            self.nodes.append(stack.enter_context(subprocess.Popen([server, "start", *flags])))
            stack.callback(self.nodes[-1].kill)

    def address(self, number: int, listener: str) -> str:
        return f"127.0.0.1:{self.port + len(LISTENERS) * number + LISTENERS.index(listener)}"

    @contextmanager
    def running(self) -> Iterator[None]:
        for node in self.nodes:
            node.send_signal(signal.SIGCONT)
        yield
        for node in self.nodes:
            node.send_signal(signal.SIGSTOP)

    def get(self, number: int, path: str) -> bytes:
        with urllib.request.urlopen(f"http://{self.address(number, 'admin')}{path}", timeout=2) as response:
            return bytes(response.read())

    def await_first_node_leading(self) -> None:
        """A node that forwards its commands would be another load."""
        with self.running():
            for _ in range(600):
                with suppress(OSError):
                    for number in range(NODES):
                        self.get(number, "/readyz")
                    cores = json.loads(self.get(0, "/status"))["cores"]
                    if all(it["role"] == "leader" for core in cores for it in core["groups"] if it["slots"]):
                        return
                time.sleep(0.1)
        raise SystemExit("the first node does not lead all keys after a minute")

    def cpu_ns(self) -> int:
        threads = (it for node in self.nodes for it in Path(f"/proc/{node.pid}/task").iterdir())
        return sum(int((it / "schedstat").read_text().split()[0]) for it in threads)

    def cpu_us_per_command(self, load: Load) -> float:
        port = self.address(0, "resp-plain").rpartition(":")[2]
        flags = f"-p {port} -q -c 50 -r {self.options.keys} -d 128 -n {load.commands_per_round} {load.arguments}"
        before = self.cpu_ns()
        with self.running():
            subprocess.run([self.options.benchmark, *flags.split()], stdout=subprocess.DEVNULL, check=True)
        return (self.cpu_ns() - before) / 1_000 / load.commands_per_round


def measure(order: list[int], options: argparse.Namespace) -> dict[str, list[float]]:
    """Starts both servers' clusters in `order`, and returns the CPU time of each for each load."""
    times = {name: [0.0, 0.0] for name in options.loads}
    with ExitStack() as stack:
        clusters: dict[int, Cluster] = {}
        for side in order:
            server, port = [options.server, options.baseline][side], options.port + side * NODES * len(LISTENERS)
            clusters[side] = Cluster(stack, server, port, options)
            clusters[side].await_first_node_leading()
            clusters[side].cpu_us_per_command(Load(3 * options.keys, "-P 32 -t set"))
        for name in options.loads:
            for cluster in clusters.values():
                cluster.await_first_node_leading()
            for number in range(options.rounds):
                for side in (number % 2, 1 - number % 2):
                    times[name][side] += clusters[side].cpu_us_per_command(LOADS[name]) / options.rounds
    return times


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the sunstar program")
    parser.add_argument("baseline", help="the sunstar program to divide by")
    parser.add_argument("--benchmark", default="valkey-benchmark", help="that program, of version 9.1 or later")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS))
    parser.add_argument("--starts", type=int, default=4, help="how often the clusters start afresh")
    parser.add_argument("--rounds", type=int, default=8, help="of each load after each start")
    parser.add_argument("--keys", type=int, default=300_000)
    parser.add_argument("--port", type=int, default=21_900, help="the first of 24")
    parser.add_argument("--dir", help="where the nodes keep their files")
    options = parser.parse_args()
    starts = [measure([number % 2, 1 - number % 2], options) for number in range(options.starts)]
    for name in options.loads:
        own, baseline = (statistics.mean(it[name][side] for it in starts) for side in (0, 1))
        figures = {"cpu_us_per_op": own, "baseline_cpu_us_per_op": baseline, "ratio": own / baseline}
        print(json.dumps({"load": name} | {key: round(value, 3) for key, value in figures.items()}))
    means = [statistics.geometric_mean(own / baseline for own, baseline in it.values()) for it in starts]
    error = round(statistics.stdev(means) / math.sqrt(len(means)), 3) if len(means) > 1 else None
    print(json.dumps({"load": "all", "ratio": round(statistics.geometric_mean(means), 3), "standard_error": error}))


if __name__ == "__main__":
    main()
