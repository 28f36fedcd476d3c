"""Sunstar clusters and Redis servers on loopback addresses of their own, and faults for the clusters."""

import contextlib
import itertools
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import redis

from once import PATIENCE_S, PORT, connect

NETWORK = f"127.85.{os.getpid() % 256}"


def check(is_right, text):
    if not is_right:
        raise AssertionError(text)


def await_that(what, holds, seconds=PATIENCE_S):
    """Asks until it holds; a server that does not answer yet is asked again."""
    end = time.monotonic() + seconds
    while True:
        with contextlib.suppress(OSError, redis.RedisError):
            if holds():
                return
        check(time.monotonic() < end, f"not within {seconds} s: {what}")
        time.sleep(0.1)


def encode(command):
    """A command whose words are separated by spaces, in RESP."""
    words = command.split()
    return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


def load(host, commands, batch):
    """Sends encoded commands whose replies are single lines, far faster than redis-py."""
    with socket.create_connection((host, PORT), PATIENCE_S) as connection, connection.makefile("rb") as replies:
        while sent := list(itertools.islice(commands, batch)):
            connection.sendall(b"".join(sent))
            for _ in sent:
                reply = replies.readline()
                check(reply[:1] in (b"+", b":"), reply)


class Process:
    """A program that runs for a `with` block. The end of its log is shown if the block fails."""

    def __init__(self, command, log, **options):
        self.command, self.log, self.options, self.process = command, Path(log), options, None

    def start(self):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, **self.options)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def resident_bytes(self):
        return int(Path(f"/proc/{self.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, failure, *_):
        self.kill()
        if failure:
            print(f"--- {self.log.name}", *self.log.read_text().splitlines()[-12:], sep="\n", file=sys.stderr)


class Cluster:
    """Nodes of one core each."""

    def __init__(self, program, folder, count, groups, flags):
        self.program, self.folder = program, Path(folder)
        self.hosts = [f"{NETWORK}.{number}" for number in range(1, count + 1)]
        listed = ",".join(f"n{number}={host}:7401/{host}:7400" for number, host in enumerate(self.hosts, 1))
        self.nodes = [
            Process([program, "start", "--node-id", f"n{number}", "--data-dir", f"{folder}/n{number}",
                     "--client-addr", f"{host}:7400", "--peer-addr", f"{host}:7401", "--admin-addr", f"{host}:7402",
                     "--resp-addr", f"{host}:{PORT}", "--initial-nodes", listed, "--smp", "1",
                     "--groups", str(groups), "--overprovisioned", *flags], f"{folder}/n{number}.log")
            for number, host in enumerate(self.hosts, 1)
        ]

    def core(self, at, query=""):
        with urllib.request.urlopen(f"http://{self.hosts[at]}:7402/status{query}", timeout=PATIENCE_S) as answer:
            return json.load(answer)["cores"][0]

    def groups(self, query=""):
        """Every replica on every node."""
        return [group for at in range(len(self.nodes)) for group in self.core(at, query)["groups"]]

    def await_leaders(self):
        await_that("every group has a leader and serves collections",
                   lambda: all(it["leader"] and (it["group"] == 0 or it["version"] >= 3) for it in self.groups()))

    def await_preferred_leader(self, at):
        await_that(f"n{at + 1} leads g{at + 1}",
                   lambda: any((it["group"], it["role"]) == (at + 1, "leader") for it in self.core(at)["groups"]))

    def move(self, key, group):
        slot = str(redis.crc.key_slot(key.encode()))
        moved = subprocess.run([self.program, "ctl", "move", slot, "--to", f"g{group}", "--wait",
                                "--admin-addr", f"{self.hosts[0]}:7402"], check=False, capture_output=True, text=True)
        check(moved.returncode == 0, moved.stderr)

    def kill_leader(self, key, victim):
        """Moves a key to the group that the node at `victim` leads, kills that node, and restarts it a second later."""
        self.move(key, victim + 1)
        self.await_preferred_leader(victim)
        time.sleep(0.3)
        self.nodes[victim].kill()
        time.sleep(1)
        self.nodes[victim].start()
        self.await_leaders()

    def check_states(self):
        """Waits until all replicas have applied the same entries, and compares their state hashes."""
        def have_converged():
            states = {(it["group"], it["applied_index"], it["state_hash"]) for it in self.groups("?hash=1")}
            check(len({state[:2] for state in states}) == len(states), f"replicas differ: {sorted(states)}")
            return len({state[0] for state in states}) == len(states)

        await_that("replicas apply the same entries", have_converged)


@contextlib.contextmanager
def sunstar(program, count, *flags, groups=3):
    with tempfile.TemporaryDirectory(prefix="sunstar-types-") as folder, contextlib.ExitStack() as stack:
        cluster = Cluster(program, folder, count, groups, flags)
        for node in cluster.nodes:
            stack.enter_context(node)
        cluster.await_leaders()
        yield cluster


@contextlib.contextmanager
def redis_server(program):
    """Redis or Valkey without persistence: its host and its process."""
    host = f"{NETWORK}.9"
    with tempfile.TemporaryDirectory(prefix="sunstar-types-") as folder:
        command = [program, "--bind", host, "--port", str(PORT), "--save", "", "--dir", folder]
        with Process(command, f"{folder}/redis.log") as process:
            await_that(f"{program} answers", connect(host).ping)
            yield host, process
