"""Nodes on free ports, and a plain client of Redis' protocol."""

import json
import random
import socket
import subprocess
import time
import urllib.request
from pathlib import Path
from typing import Any

Word = str | bytes | int


def free_ports(count: int) -> int:
    """The first of so many free ports in a row."""
    while True:
        first = random.randrange(11000, 31000, 20)
        try:
            for port in range(first, first + count):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        return first


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), 300)
        self.file = self.socket.makefile("rb")

    def __call__(self, *words: Word) -> object:
        parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        body = b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)
        self.socket.sendall(b"*%d\r\n" % len(parts) + body)
        return self.read()

    def read(self) -> object:
        line = self.file.readline()
        kind, rest = line[:1], line[1:-2]
        if not line:
            raise ConnectionError("the node has closed the connection")
        if kind == b":":
            return int(rest)
        if kind == b"$":
            return None if rest == b"-1" else self.file.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        return line[:-2].decode()


class Node:
    """One core and two groups. Clients, peers, administration and Redis clients have the ports from `first` on."""

    def __init__(self, program: str, directory: Path, first: int, *flags: str, cgroup: Path | None = None) -> None:
        self.program, self.first = program, first
        words = [program, "start", "--node-id", directory.name, "--data-dir", str(directory), "--smp", "1"]
        words += ["--overprovisioned", "--resp-forward", "--groups", "2", *flags]
        for offset, name in enumerate(["client", "peer", "admin", "resp"]):
            words += [f"--{name}-addr", f"127.0.0.1:{first + offset}"]
        if cgroup:
            words = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(cgroup / "cgroup.procs"), *words]
        with directory.with_suffix(".log").open("wb") as log:
            self.process = subprocess.Popen(words, stdout=log, stderr=log)

    def connect(self) -> Client:
        """Waits until the node serves."""
        while True:
            try:
                self.get("readyz")
                return Client(self.first + 3)
            except OSError:
                if self.process.poll() is not None:
                    raise SystemExit(f"a node has ended with {self.process.returncode}") from None
                time.sleep(0.05)

    def get(self, route: str) -> bytes:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.first + 2}/{route}", timeout=60) as reply:
            return bytes(reply.read())

    def core(self) -> dict[str, Any]:
        return dict(json.loads(self.get("status"))["cores"][0])

    def ctl(self, *words: str) -> "subprocess.Popen[bytes]":
        command = [self.program, "ctl", *words, "--admin-addr", f"127.0.0.1:{self.first + 2}"]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def mebibytes(self, field: str) -> int:
        """`VmRSS` or `VmHWM`."""
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split(f"{field}:")[1].split()[0]) >> 10

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
