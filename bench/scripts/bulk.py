#!/usr/bin/env python3
"""Times the work on all the data beside Valkey's, and prints one JSON line for each shape and kind of work."""

import argparse
import json
import os
import random
import resource
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

LISTENERS = ["resp-plain", "client", "peer", "admin"]
TIMEOUT_S = 3_600
RANDOM = random.Random(1)


def text(length: int) -> str:
    """Characters that compress to about half."""
    return RANDOM.randbytes(length // 2).hex()


def repeated(count: int, words: Callable[[int], str]) -> str:
    return " ".join(map(words, range(count)))


# How many commands make each shape, and the command with each number.
SHAPES: dict[str, tuple[int, Callable[[int], str]]] = {
    "expiring-strings": (1_000_000, lambda n: f"SET session:{text(24)} {text(100)} EX {86_400 + n}"),
    "small-lists": (200_000, lambda n: f"RPUSH recent:{n} {repeated(20, lambda _: text(12))}"),
    "integer-sets": (100_000, lambda n: f"SADD friends:{n} {repeated(50, lambda _: str(RANDOM.randrange(10**7)))}"),
    "medium-sorted-sets": (5_000, lambda n: f"ZADD feed:{n} {repeated(400, lambda k: f'{n + k}.5 {text(12)}')}"),
    "large-hashes": (20_000, lambda n: f"HSET index:{n % 8} {repeated(100, lambda _: f'{text(16)} {text(24)}')}"),
    "streams": (1_000_000, lambda n: f"XADD events:{n % 100} * user {n % 9_973} action {text(20)}"),
}


@dataclass(frozen=True)
class Cost:
    cpu_s: float
    clock_s: float


def ask(port: int, command: str) -> str:
    """The start of the reply, or nothing if nobody listens."""
    try:
        with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as link:
            link.sendall(f"{command}\r\n".encode())
            return link.recv(1 << 16).decode().strip()
    except ConnectionError:
        return ""


def run(*words: str, given: str | None = None) -> None:
    done = subprocess.run(words, input=given, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(words)}: {done.stderr}")


class Servers(ExitStack):
    """The running servers, by their Redis ports."""

    def __init__(self) -> None:
        super().__init__()
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, port: int, words: Iterable[str]) -> None:
        self.running[port] = subprocess.Popen(list(words), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.callback(self.running[port].kill)
        self.wait_until(lambda: ask(port, "EXISTS absent") == ":0")

    def kill(self, port: int) -> None:
        process = self.running.pop(port)
        process.kill()
        process.wait()

    def wait_until(self, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not holds():
            if time.monotonic() > deadline or any(it.poll() is not None for it in self.running.values()):
                raise SystemExit("a server has ended, or does not answer")
            time.sleep(0.01)

    def cpu_s(self) -> float:
        """Of the servers, their children, and the commands that have ended."""
        stats = [Path(f"/proc/{it.pid}/stat").read_text().rpartition(")")[2].split() for it in self.running.values()]
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        ticks = sum(int(it) for stat in stats for it in stat[11:15])
        return ticks / os.sysconf("SC_CLK_TCK") + ended.ru_utime + ended.ru_stime

    def timed(self, work: Callable[[], object]) -> Cost:
        cpu_s, began = self.cpu_s(), time.monotonic()
        work()
        return Cost(self.cpu_s() - cpu_s, time.monotonic() - began)


def measure_valkey(options: argparse.Namespace, place: Path, commands: str) -> tuple[str, dict[str, Cost]]:
    """Leaves the data in `dump.rdb`. Returns the reply to `DBSIZE`, and what stands beside each work of Sunstar."""
    first, second = options.port, options.port + 1
    server = [f"{options.valkey}/valkey-server", "--bind", "127.0.0.1", "--dir", str(place), "--save", ""]
    primary = [*server, "--port", str(first), "--repl-diskless-sync-delay", "0"]
    with Servers() as servers:

        def copy_to_replica() -> None:
            ask(second, f"REPLICAOF 127.0.0.1 {first}")
            servers.wait_until(lambda: "master_link_status:up" in ask(second, "INFO replication"))
            servers.wait_until(lambda: "rdb_bgsave_in_progress:0" in ask(first, "INFO persistence"))

        servers.start(first, primary)
        run(f"{options.valkey}/valkey-cli", "-p", str(first), "--pipe", given=commands)
        keys, save = ask(first, "DBSIZE"), servers.timed(lambda: ask(first, "SAVE"))
        servers.kill(first)
        load = servers.timed(lambda: servers.start(first, primary))
        check = servers.timed(lambda: run(f"{options.valkey}/valkey-check-rdb", str(place / "dump.rdb")))
        servers.start(second, [*server, "--port", str(second), "--dbfilename", "replica.rdb"])
        copy = servers.timed(copy_to_replica)
        servers.kill(first)
        servers.kill(second)
    loads = dict.fromkeys(["import", "restore", "restart"], load)
    return keys, {**loads, "backup": save, "export": save, "check": check, "repair": copy, "move": copy}


def measure_sunstar(options: argparse.Namespace, place: Path, keys: str) -> Iterator[tuple[str, Cost]]:
    first, second = options.port, options.port + len(LISTENERS)
    admin, backup = f"--admin-addr=127.0.0.1:{first + 3}", str(place / "backup")

    def node(name: str, port: int, *flags: str) -> list[str]:
        listeners = [f"--{kind}-addr=127.0.0.1:{port + number}" for number, kind in enumerate(LISTENERS)]
        start = [options.server, "start", f"--node-id={name}", f"--data-dir={place / name}", "--smp=1"]
        return [*start, "--overprovisioned", f"--memory={options.memory}", *listeners, *flags]

    with Servers() as servers:

        def command(*words: str) -> Cost:
            cost = servers.timed(lambda: run(options.server, *words))
            if (found := ask(first, "DBSIZE")) != keys:
                raise SystemExit(f"DBSIZE is {found} instead of {keys} after {words}")
            return cost

        servers.start(first, node("n3", first))
        yield "import", command("import", str(place / "dump.rdb"), f"--target=127.0.0.1:{first + 1}")
        yield "backup", command("ctl", "backup", backup, "--max-rate=0", admin)
        yield "export", command("export", str(place / "export.rdb"), "--max-rate=0", admin)
        yield "check", command("inspect", "backup", backup)
        servers.kill(first)
        servers.start(first, node("n1", first, "--replicas=1"))
        yield "restore", command("ctl", "restore", backup, admin)
        servers.kill(first)
        yield "restart", servers.timed(lambda: servers.start(first, node("n1", first, "--replicas=1")))
        servers.start(second, node("n2", second, f"--join=127.0.0.1:{first + 3}"))
        waiting = [f"--timeout={TIMEOUT_S}", admin]
        yield "repair", command("ctl", "group", "set", "g1", "n2", *waiting)
        halves = [command("ctl", "join", "--members=n1", "--wait", *waiting)]
        halves.append(command("ctl", "leave", "g1", "--wait", *waiting))
        yield "move", Cost(sum(it.cpu_s for it in halves), sum(it.clock_s for it in halves))
        servers.kill(first)
        servers.kill(second)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the sunstar program")
    parser.add_argument("valkey", help="the directory with valkey-server, valkey-cli and valkey-check-rdb")
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=list(SHAPES))
    parser.add_argument("--scale", type=float, default=1, help="multiplies the amount of data")
    parser.add_argument("--memory", default="4GiB", help="of each node")
    parser.add_argument("--port", type=int, default=21_800, help="the first of eight")
    parser.add_argument("--dir", help="where the servers keep their files")
    options = parser.parse_args()
    ratios = []
    for shape in options.shapes:
        count, command = SHAPES[shape]
        commands = "".join(f"{command(number)}\r\n" for number in range(int(count * options.scale)))
        with tempfile.TemporaryDirectory(dir=options.dir) as place:
            keys, valkey = measure_valkey(options, Path(place), commands)
            for work, ours in measure_sunstar(options, Path(place), keys):
                theirs = valkey[work]
                # The kernel counts CPU time in hundredths of a second.
                ratio = {"cpu": ours.cpu_s / max(theirs.cpu_s, 0.01), "clock": ours.clock_s / theirs.clock_s}
                ratios.append(ratio)
                line = {"shape": shape, "work": work, "sunstar": vars(ours), "valkey": vars(theirs)}
                print(json.dumps({**line, "ratio": ratio}), flush=True)
    means = {name: statistics.geometric_mean(it[name] for it in ratios) for name in ["cpu", "clock"]}
    print(json.dumps({"geometric_mean": means}))


if __name__ == "__main__":
    main()
