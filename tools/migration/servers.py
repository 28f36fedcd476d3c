"""Redis servers, Sunstar nodes and imports as child processes on loopback, and a minimal client for them."""

import contextlib
import itertools
import json
import os
import socket
import subprocess
import tempfile
import time
from pathlib import Path

HOST = "127.0.0.1"
PATIENCE_S = 900
# Below the ephemeral range, where outgoing connections could take a port before its server does.
PORTS = itertools.count(12_000 + os.getpid() % 20 * 200)


class RedisError(Exception):
    """An error reply."""


def check(is_right, text):
    if not is_right:
        raise AssertionError(text)


def await_that(what, holds):
    end = time.monotonic() + PATIENCE_S
    while True:
        with contextlib.suppress(OSError, RedisError):
            if holds():
                return
        check(time.monotonic() < end, f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.02)


def free_port():
    while True:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind((HOST, next(PORTS)))
            return probe.getsockname()[1]


def encode(words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Client:
    """A RESP2 connection. Calling it runs one command."""

    def __init__(self, port):
        self.port = port
        self.socket = socket.create_connection((HOST, port), PATIENCE_S)
        self.input = self.socket.makefile("rb")

    def __call__(self, *words):
        (reply,) = self.pipeline([words])
        if isinstance(reply, RedisError):
            raise reply
        return reply

    def script(self, text):
        """Runs commands that are separated by semicolons."""
        for line in text.split(";"):
            self(*line.split())

    def pipeline(self, commands):
        self.socket.sendall(b"".join(map(encode, commands)))
        return [self.reply() for _ in commands]

    def raw(self, request):
        """The unparsed replies to encoded commands: millions of them are compared faster so."""
        self.socket.sendall(request + encode(["ECHO", "end of replies"]))
        replies, end = bytearray(), b"$14\r\nend of replies\r\n"
        while not replies.endswith(end):
            more = self.input.read1(1 << 20)
            check(more, "the server closed the connection")
            replies += more
        return bytes(replies[: -len(end)])

    def reply(self):
        line = self.input.readline()
        if not line:
            raise ConnectionResetError
        kind, text = line[:1], line[1:-2]
        if kind in b"+-":
            return text.decode() if kind == b"+" else RedisError(text.decode())
        if kind == b":":
            return int(text)
        if text == b"-1":
            return None
        return self.input.read(int(text) + 2)[:-2] if kind == b"$" else [self.reply() for _ in range(int(text))]

    def info(self, name):
        return self("INFO").decode().split(f"\n{name}:")[1].split()[0]


class Lab(contextlib.ExitStack):
    """A temporary directory, and processes that end with it."""

    def __init__(self, sunstar, redis):
        super().__init__()
        self.sunstar_program, self.redis_program = sunstar, redis
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="sunstar-migration-")))

    def spawn(self, *command, stdout=None):
        with tempfile.NamedTemporaryFile(dir=self.folder, delete=False) as log:
            process = subprocess.Popen(list(map(str, command)), stdout=stdout or log, stderr=log)
        process.log = Path(log.name)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def redis(self, *settings):
        port = free_port()
        process = self.spawn(self.redis_program, "--bind", HOST, "--port", port, "--dir", self.folder, "--save", "",
                             "--dbfilename", f"{port}.rdb", "--repl-diskless-sync-delay", 0, *settings)
        await_process(process, "Redis answers", lambda: Client(port)("PING"))
        client = Client(port)
        client.url = f"redis://{HOST}:{port}"
        return client

    def redis_cluster(self, *settings):
        """Three primaries and, last, a replica of the first."""
        buses = [free_port() for _ in range(4)]
        nodes = [self.redis("--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-config-file", f"{bus}.conf",
                            *settings) for bus in buses]
        for epoch, (node, slots) in enumerate(zip(nodes, ["0 4999", "5000 9999", "10000 16383"]), 1):
            node.script(f"CLUSTER ADDSLOTSRANGE {slots}; CLUSTER SET-CONFIG-EPOCH {epoch}")
        for node in nodes[1:]:
            node("CLUSTER", "MEET", HOST, nodes[0].port, buses[0])
        await_that("the replica joins", lambda: nodes[3]("CLUSTER", "REPLICATE", nodes[0]("CLUSTER", "MYID")))
        await_that("the cluster forms", lambda: all(b"state:ok" in node("CLUSTER", "INFO") for node in nodes))
        return nodes

    def sunstar(self, count=1):
        """A cluster, and a client of its first node."""
        nodes = [{name: f"{HOST}:{free_port()}" for name in ("client", "peer", "admin", "resp")} for _ in range(count)]
        listed = ",".join(f"n{number}={it['peer']}/{it['client']}" for number, it in enumerate(nodes, 1))
        processes = [
            self.spawn(self.sunstar_program, "start", "--node-id", f"n{number}", "--initial-nodes", listed,
                       "--data-dir", tempfile.mkdtemp(dir=self.folder), "--smp", 1, "--groups", 3, "--memory", "3GiB",
                       "--overprovisioned", "--resp-forward", *(f"--{name}-addr={at}" for name, at in node.items()))
            for number, node in enumerate(nodes, 1)
        ]
        port = int(nodes[0]["resp"].split(":")[1])
        # One key of each group.
        await_process(processes[0], "all groups know DUMP", lambda: [Client(port)("DUMP", key) for key in "abc"])
        client = Client(port)
        client.addresses, client.processes = nodes[0], processes
        return client


def await_process(process, what, holds):
    await_that(what, lambda: check(process.poll() is None, process.log.read_text()) or holds())


class Import:
    """A running `sunstar import`."""

    def __init__(self, lab, source, target, *flags):
        self.process = lab.spawn(lab.sunstar_program, "import", source, "--target", target.addresses["client"],
                                 "--output", "json", *flags, stdout=subprocess.PIPE)

    def await_that(self, what, holds):
        await_process(self.process, what, holds)

    def caught_up(self):
        self.await_that("the import catches up", lambda: "caught up" in self.process.log.read_text())
        return self

    def peak_mib(self):
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024

    def end(self, error=None):
        """Waits for success or, if given, that error, and returns the report."""
        output = self.process.communicate(timeout=PATIENCE_S)[0]
        log = self.process.log.read_text()
        check((self.process.returncode == 0) == (error is None) and (error or "") in log, f"expected {error}: {log}")
        return json.loads(output)
