#!/usr/bin/env python3
"""Measures the manual's map on disk with a large state and TLS, and prints one JSON line for each host and step.

Build the example by `cargo build --release -p sunstar-test-disk-map`. The run fails if a value is wrong, a host
needs 300 MB of memory, or the joiner receives the state more than once.
"""

import argparse
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

MB = 1_000_000
MEMORY_MAX = 300 * MB
# With its key, a value nearly fills a page of redb, whose sizes are powers of two.
VALUE_BYTES = 250_000
TIMEOUT_S = 600
COUNTERS = ["leader_changes", "snapshots_sent", "snapshots_installed", "received_bytes"]


class Host:
    """One process of the example, and its console."""

    def __init__(self, program: Path, directory: Path, node: int, arguments: list[str]) -> None:
        self.node = node
        self.directory = directory
        self.command = [str(program), str(node), f"data{node}", *arguments]
        self.start()

    def start(self) -> None:
        environment = {**os.environ, "MAP_CERT": "host.crt", "MAP_KEY": "host.key", "MAP_CA": "ca.crt"}
        self.process = subprocess.Popen(
            self.command, cwd=self.directory, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.reported: dict[str, int] = {}

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def ask(self, line: str) -> str:
        """Repeats a line until its answer is no error."""
        assert self.process.stdin and self.process.stdout
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            print(line, file=self.process.stdin, flush=True)
            answer: str = self.process.stdout.readline()
            require(answer != "", f"host {self.node} has ended")
            if not answer.startswith("error: "):
                return answer.rstrip("\n")
            require(time.monotonic() < deadline, f"host {self.node}: {answer}")

    def take_figures(self) -> dict[str, int]:
        """The counts and the peak of memory since the last call, or since the start."""
        metrics, proc = self.ask("metrics"), Path(f"/proc/{self.process.pid}")
        totals = {name: figure(metrics, name) for name in COUNTERS}
        totals["written_bytes"] = figure((proc / "io").read_text(), "write_bytes")
        figures = {name: total - self.reported.get(name, 0) for name, total in totals.items()}
        figures["peak_bytes"] = figure((proc / "status").read_text(), "VmHWM") * 1024
        (proc / "clear_refs").write_text("5")
        self.reported = totals
        return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the disk_map program")
    parser.add_argument("--megabytes", type=int, default=2000, help="the size of the state")
    parser.add_argument("--dir", help="a directory on a disk, with room for eight times the state")
    options = parser.parse_args()
    keys = range(options.megabytes * MB // VALUE_BYTES)
    with tempfile.TemporaryDirectory(dir=options.dir) as directory, ExitStack() as running:
        make_certificates(Path(directory))
        addresses = free_addresses(4)
        hosts: list[Host] = []

        def add_host(*arguments: str) -> None:
            hosts.append(Host(options.program.resolve(), Path(directory), len(hosts) + 1, list(arguments)))
            running.callback(hosts[-1].kill)

        for _ in range(3):
            add_host(",".join(f"{node}={address}" for node, address in enumerate(addresses[:3], 1)))
        with step("fill", hosts), ThreadPoolExecutor() as pool:
            list(pool.map(fill, hosts, [keys[first::3] for first in range(3)]))
        restart("restart one", hosts, hosts[:1])
        restart("restart all", hosts, hosts)
        with step("join", hosts) as extra:
            add_host(addresses[3], "join", addresses[0])
            extra.update(append_until_ready(hosts[0], hosts[3]))
        require(hosts[3].reported["received_bytes"] < 1.1 * options.megabytes * MB, "the joiner received too much")
        with step("join under load", hosts) as extra:
            hosts[3].kill()
            time.sleep(0.5)
            shutil.rmtree(Path(directory, "data4"))
            hosts[3].start()
            extra.update(fill_until_ready(hosts[0], hosts[3], len(keys)))
        require(hosts[3].reported["snapshots_installed"] == 1, "the joiner needed another snapshot")
        with step("read back", hosts[3:]):
            for key in keys:
                require(hosts[3].ask(f"get {key}") == value_of(key), f"the joiner's key {key} is wrong")


@contextmanager
def step(name: str, hosts: list[Host]) -> Iterator[dict[str, float]]:
    """Times its body until all hosts serve reads. Prints their figures, and those that the body adds."""
    began = time.monotonic()
    extra: dict[str, float] = {}
    yield extra
    for host in hosts:
        host.ask("get none")
    extra["took_s"] = round(time.monotonic() - began, 2)
    figures = {host.node: host.take_figures() for host in hosts}
    for node, own in figures.items():
        print(json.dumps({"step": name, "host": node, **extra, **own}), flush=True)
    require(all(own["peak_bytes"] < MEMORY_MAX for own in figures.values()), "a host took too much memory")


def fill(host: Host, keys: range) -> None:
    session = host.ask("open")
    for key in keys:
        length = host.ask(f"append {session} {key} {key}={value_of(key)}")
        require(int(length) == VALUE_BYTES, f"key {key} has {length} bytes")


def restart(name: str, hosts: list[Host], victims: list[Host]) -> None:
    for host in victims:
        host.kill()
    # The kernel closes the files and sockets of an io_uring some time after its process has ended.
    time.sleep(0.5)
    with step(name, hosts):
        for host in victims:
            host.start()


def append_until_ready(member: Host, joiner: Host) -> dict[str, float]:
    """Sends small appends, one at a time, until the joiner serves a read."""
    session, count, longest = member.ask("open"), 0, 0.0
    with ThreadPoolExecutor() as pool:
        read = pool.submit(joiner.ask, "get none")
        while not read.done():
            began = time.monotonic()
            length = member.ask(f"append {session} {count} small{count // 100}=x")
            require(int(length) == count % 100 + 1, f"append {count} was answered with {length}")
            count, longest = count + 1, max(longest, time.monotonic() - began)
        read.result()
    return {"appends": count, "longest_append_s": round(longest, 3)}


def fill_until_ready(member: Host, joiner: Host, first: int) -> dict[str, float]:
    """Adds large values, one at a time, until the joiner serves a read."""
    key = first
    with ThreadPoolExecutor() as pool:
        read = pool.submit(joiner.ask, "get none")
        while not read.done() and (key - first) * VALUE_BYTES < 2 * MEMORY_MAX:
            fill(member, range(key, key + 20))
            key += 20
        read.result()
    return {"added_bytes": (key - first) * VALUE_BYTES}


def make_certificates(directory: Path) -> None:
    common = "openssl req -x509 -newkey ec -pkeyopt group:P-256 -noenc"
    authority = "-subj /CN=raft-ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt"
    host = "-subj /CN=host -CA ca.crt -CAkey ca.key -keyout host.key -out host.crt"
    host += " -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    for own in [authority, host]:
        subprocess.run(f"{common} {own}".split(), cwd=directory, capture_output=True, check=True)


def free_addresses(count: int) -> list[str]:
    with ExitStack() as held:
        listeners = [held.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]


def value_of(key: int) -> str:
    return f"{key:010}" * (VALUE_BYTES // 10)


def figure(text: str, name: str) -> int:
    return int(re.findall(rf"\b{name}:\s+(\d+)", text)[0])


def require(condition: bool, failure: str) -> None:
    if not condition:
        raise SystemExit(failure)


if __name__ == "__main__":
    main()
