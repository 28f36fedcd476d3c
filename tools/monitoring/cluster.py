"""Clusters of real nodes on loopback."""

import contextlib
import itertools
import json
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

PATIENCE_S = 90
CLIENT_PORT, PEER_PORT, ADMIN_PORT, REDIS_PORT = 7400, 7401, 7402, 7403

_hosts = itertools.count()
_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def check(is_right, text):
    if not is_right:
        raise AssertionError(text)


def program(name):
    path = shutil.which(name)
    check(path, f"`{name}` was not found; docs/monitoring.md lists what these checks need")
    return os.path.abspath(path)


def run(*command, stdin=None):
    done = subprocess.run([program(command[0]), *map(str, command[1:])], input=stdin, capture_output=True, text=True)
    check(done.returncode == 0, f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


def wait_for(what, attempt):
    """Returns the first true result. A server that does not serve JSON yet is asked again."""
    end = time.monotonic() + PATIENCE_S
    while True:
        with contextlib.suppress(OSError, json.JSONDecodeError):
            if result := attempt():
                return result
        check(time.monotonic() < end, f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.5)


def get(url):
    """The body of the answer, whatever its status."""
    try:
        answer = _opener.open(url, timeout=15)
    except urllib.error.HTTPError as error:
        answer = error
    with answer:
        return answer.read().decode()


def new_host():
    """A loopback address of its own, so that all servers can use the same ports."""
    block, number = divmod(next(_hosts), 250)
    return f"127.{100 + block}.{os.getpid() % 250}.{number + 1}"


class Scope(contextlib.ExitStack):
    """A temporary directory, and processes and threads that end with it."""

    def __init__(self):
        super().__init__()
        # Not /tmp, which may be a tmpfs.
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="sunstar-monitoring-", dir="/var/tmp")))

    def spawn(self, name, command, **options):
        with open(self.folder / f"{name}.log", "ab") as log:
            process = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, **options)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def repeat(self, pause_s, action):
        """Repeats `action` in the background. Refused and broken connections are expected."""
        ended = threading.Event()

        def loop():
            while not ended.wait(pause_s):
                with contextlib.suppress(OSError):
                    action()

        thread = threading.Thread(target=loop)
        thread.start()
        self.callback(thread.join)
        self.callback(ended.set)


class Node:
    def __init__(self, cluster, number):
        self.cluster, self.name, self.host = cluster, f"n{number}", new_host()
        self.admin, self.volume = f"{self.host}:{ADMIN_PORT}", cluster.folder / self.name
        self.program, self.process, self.environment, self.group_id = cluster.program, None, {}, None
        self.volume.mkdir()
        self.flags = dict(node_id=self.name, data_dir=self.volume / "data", admin_addr=self.admin,
                          client_addr=f"{self.host}:{CLIENT_PORT}", peer_addr=f"{self.host}:{PEER_PORT}",
                          resp_addr=f"{self.host}:{REDIS_PORT}", smp=1, memory="256MiB", log_segment_bytes="32MiB")

    def start(self, **flags):
        self.flags.update(flags)
        words = [f"--{name.replace('_', '-')}={value}" for name, value in self.flags.items()]
        self.process = self.cluster.spawn(self.name, [self.program, "start", "--overprovisioned", *words],
                                          env=os.environ | self.environment, group=self.group_id)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def restart(self, **flags):
        self.kill()
        self.start(**flags)

    def get(self, path):
        return get(f"http://{self.admin}{path}")

    def json(self, path):
        return json.loads(self.get(path))

    def problem(self, rule):
        return next((it for it in self.json("/overview")["problems"] if it["rule"] == rule), None)

    def connect(self, port):
        return socket.create_connection((self.host, port), timeout=15)

    def redis(self, *commands):
        """Sends inline commands on one connection, and returns all replies as bytes."""
        with self.connect(REDIS_PORT) as connection, connection.makefile("rb") as replies:
            connection.sendall("".join(f"{command}\r\n" for command in (*commands, "QUIT")).encode())
            return replies.read()


class Cluster(Scope):
    def __init__(self, path, size=3, **flags):
        super().__init__()
        self.program = path
        self.nodes = [Node(self, number + 1) for number in range(size)]
        listed = ",".join(f"{it.name}={it.host}:{PEER_PORT}/{it.host}:{CLIENT_PORT}" for it in self.nodes)
        for node in self.nodes:
            node.flags.update({"initial_nodes": listed, "groups": size} | flags)

    def __getitem__(self, number):
        return self.nodes[number - 1]

    def start(self):
        """Starts all nodes, and waits until nothing is wrong."""
        for node in self.nodes:
            node.start()
        self.await_health()

    def await_health(self):
        wait_for("all nodes are ready", lambda: all(it.json("/health")["healthy"] for it in self.nodes))
        wait_for("no problem is left", lambda: not self[1].json("/overview")["problems"])

    def ctl(self, words):
        return run(self.program, "ctl", *words.split(), "--admin-addr", self[1].admin)

    def bench_command(self, options):
        port = REDIS_PORT if "--protocol resp" in options else CLIENT_PORT
        return [self.program, "bench", "--target", f"{self[1].host}:{port}", "--output", "json", *options.split()]

    def bench(self, options):
        """Runs a load in which no command may fail, and returns its report."""
        return json.loads(run(*self.bench_command(options)))

    def load(self, options="--rate 100"):
        """Starts a load that lasts until the end."""
        return self.spawn("load", self.bench_command(f"--duration 10000m {options}"))
