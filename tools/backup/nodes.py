"""Clusters of real nodes on loopback, and a Redis client that is just enough to dump them."""

import contextlib
import hashlib
import json
import random
import socket
import subprocess
import tempfile
import time

PATIENCE_S = 300


def check(is_right, text):
    if not is_right:
        raise AssertionError(text)


def await_that(what, holds):
    end = time.monotonic() + PATIENCE_S
    while not holds():
        check(time.monotonic() < end, f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.02)


def loopback():
    """An address that no other run is likely to use."""
    return "127.85.{}.{}".format(*random.SystemRandom().sample(range(1, 255), 2))


@contextlib.contextmanager
def running(command, **options):
    """A process that is killed at the end of the block."""
    with subprocess.Popen(list(map(str, command)), text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def attempt(command):
    """The exit code and the JSON of a command of `sunstar`."""
    ended = subprocess.run([*map(str, command), "--output", "json"], capture_output=True, text=True, check=False)
    check(ended.stdout, f"{command}: {ended.stderr}")
    return ended.returncode, json.loads(ended.stdout)


def succeed(command):
    code, report = attempt(command)
    check(code == 0, f"{command}: {report}")
    return report


class Cluster(contextlib.ExitStack):
    """Runs for the length of a `with` block."""

    def __init__(self, program, nodes, cores, groups):
        super().__init__()
        self.program, self.hosts, self.processes = program, [loopback() for _ in range(nodes)], {}
        self.admins = ",".join(f"{host}:7402" for host in self.hosts)
        self.folder = self.enter_context(tempfile.TemporaryDirectory(prefix="sunstar-nodes-"))
        listed = ",".join(f"n{number}={host}:7401/{host}:7400" for number, host in enumerate(self.hosts, 1))
        self.flags = ["--initial-nodes", listed, "--smp", cores, "--groups", groups, "--overprovisioned",
                      "--memory", "4GiB", "--resp-forward", "--log-level", "error"]

    def __enter__(self):
        try:
            for node in range(len(self.hosts)):
                self.start(node)
            await_that("a healthy cluster", lambda: attempt(self.ctl("health"))[0] == 0)
        except BaseException:
            self.close()
            raise
        return self

    def start(self, node):
        ports = {"client": 7400, "peer": 7401, "admin": 7402, "resp": 7403}
        addresses = [f"--{name}-addr={self.hosts[node]}:{port}" for name, port in ports.items()]
        command = [self.program, "start", "--node-id", f"n{node + 1}", "--data-dir", f"{self.folder}/{node}"]
        self.processes[node] = self.enter_context(running(command + addresses + self.flags, stdout=subprocess.DEVNULL))

    def crash_and_restart(self, node):
        self.processes[node].kill()
        self.processes[node].wait()
        self.start(node)

    def ctl(self, *words):
        return [self.program, "ctl", *words, "--admin-addr", self.admins]

    def bench(self, *words):
        return [self.program, "bench", "--target", ",".join(f"{host}:7400" for host in self.hosts), *words]

    def pairs(self):
        """Every key with its value, by SCAN and GET: no code of backups is involved."""
        with socket.create_connection((self.hosts[0], 7403), PATIENCE_S) as link, link.makefile("rb") as replies:
            cursor = None
            while cursor != b"0":
                link.sendall(b"SCAN %s COUNT 500\r\n" % (cursor or b"0"))
                cursor, keys = read_reply(replies)
                link.sendall(b"".join(b"GET %s\r\n" % key for key in keys))
                yield from ((key, read_reply(replies)) for key in keys)

    def dump(self):
        return sorted({(key, hashlib.sha1(value).digest()) for key, value in self.pairs()})


def read_reply(replies):
    line = replies.readline()
    check(line[:1] in (b"*", b"$"), line)
    count = int(line[1:])
    return [read_reply(replies) for _ in range(count)] if line[:1] == b"*" else replies.read(count + 2)[:-2]
