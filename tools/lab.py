"""Real nodes on loopback and a minimal Redis client, for the Python checks in tools/ and bench/."""

import contextlib
import itertools
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

PATIENCE_S = 120
CLIENT_PORT, PEER_PORT, ADMIN_PORT, REDIS_PORT = 7400, 7401, 7402, 7403
CLUSTER_VERSION = 3

_hosts = itertools.count()
_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class RedisError(Exception):
    """An error reply."""


def check(is_right, text):
    if not is_right:
        raise AssertionError(text)


def program(name):
    path = shutil.which(name)
    check(path, f"`{name}` was not found; install it, or give its path")
    return os.path.abspath(path)


def run(*command, stdin=None):
    done = subprocess.run([program(command[0]), *map(str, command[1:])], input=stdin, capture_output=True, text=True)
    check(done.returncode == 0, f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


def wait_for(what, attempt, seconds=PATIENCE_S):
    """Returns the first true result. A server that does not serve yet is asked again."""
    begun = time.monotonic()
    while True:
        with contextlib.suppress(OSError, json.JSONDecodeError, RedisError):
            if result := attempt():
                return result
        waited = time.monotonic() - begun
        check(waited < seconds, f"not within {seconds} s: {what}")
        time.sleep(min(0.005 + waited / 50, 0.5))


def get(url):
    """The body of the answer to a URL or a request, whatever its status."""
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


def encode(words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Client:
    """A RESP2 connection that never resends. Calling it runs one command."""

    def __init__(self, host, port=REDIS_PORT):
        self.host, self.port = host, port
        self.socket = socket.create_connection((host, port), PATIENCE_S)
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


class Scope(contextlib.ExitStack):
    """A temporary directory, and processes and threads that end with it. A failure shows the ends of their logs."""

    def __init__(self):
        super().__init__()
        # Not /tmp, which may be a tmpfs.
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="sunstar-lab-", dir="/var/tmp")))
        self.push(self._show_logs)

    def _show_logs(self, failure, *_):
        for log in sorted(self.folder.glob("*.log")) if failure else ():
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-8:], sep="\n", file=sys.stderr)

    def spawn(self, name, command, **options):
        """Starts a process, whose attribute `log` is the path of its output."""
        with open(self.folder / f"{name}.log", "ab") as log:
            process = subprocess.Popen(list(map(str, command)), **{"stdout": log, "stderr": log} | options)
        process.log = Path(log.name)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def redis_server(self, path, *settings, host=None, port=REDIS_PORT):
        """Starts Redis or Valkey without persistence. Returns a client, whose attribute `process` is the server."""
        host = host or new_host()
        process = self.spawn(f"redis-{host}-{port}", [path, "--bind", host, "--port", port, "--dir", self.folder,
                                                      "--save", "", *settings])
        wait_for("Redis answers", lambda: is_running(process) and Client(host, port)("PING"))
        client = Client(host, port)
        client.process = process
        return client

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


def is_running(process):
    """True, or a failure: nobody should wait for a process that has ended."""
    check(process.poll() is None, f"{process.log.stem} ended with {process.returncode}: {process.log.read_text()[-4000:]}")
    return True


class Node:
    """`flags` are those of `sunstar start`: True for a switch, None for the default."""

    def __init__(self, cluster, number):
        self.cluster, self.number, self.name, self.host = cluster, number, f"n{number}", new_host()
        self.admin, self.volume = f"{self.host}:{ADMIN_PORT}", cluster.folder / self.name
        self.program, self.process, self.environment, self.group_id = cluster.program, None, {}, None
        self.volume.mkdir()
        self.flags = dict(node_id=self.name, data_dir=self.volume / "data", admin_addr=self.admin,
                          client_addr=f"{self.host}:{CLIENT_PORT}", peer_addr=f"{self.host}:{PEER_PORT}",
                          resp_addr=f"{self.host}:{REDIS_PORT}", smp=1, memory="256MiB", log_segment_bytes="32MiB")

    def start(self, **flags):
        self.flags.update(flags)
        words = [f"--{name.replace('_', '-')}" + ("" if value is True else f"={value}")
                 for name, value in self.flags.items() if value is not None]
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

    def post(self, path, **body):
        request = urllib.request.Request(f"http://{self.admin}{path}", json.dumps(body).encode(),
                                         {"Content-Type": "application/json"})
        return json.loads(get(request))

    def replicas(self, query=""):
        return [replica for core in self.json(f"/status{query}").get("cores", ()) for replica in core["groups"]]

    def is_serving(self):
        """Whether all its groups have leaders and know the newest commands."""
        return is_running(self.process) and self.json("/health")["healthy"] and all(
            it["leader"] and (not it["slots"] or it["version"] >= CLUSTER_VERSION) for it in self.replicas())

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
    """Nodes n1, n2, ... with the same flags; by default as many groups as nodes."""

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

    def serve(self):
        """Starts all nodes, and waits only until they serve: a busy machine may have problems to report."""
        for node in self.nodes:
            node.start()
        self.await_service()
        return self

    def await_service(self):
        wait_for("all nodes serve", lambda: all(node.is_serving() for node in self.nodes))

    def leader(self, group=1):
        """By the nodes' own reports: a question that is passed on to a leader who has just died waits ten seconds."""
        def newest():
            terms = [(it["term"], node.number) for node in self.nodes if node.process.poll() is None
                     for it in node.replicas() if (it["group"], it["role"]) == (group, "leader")]
            return terms and self[max(terms)[1]]

        return wait_for(f"g{group} has a leader", newest)

    def check_states(self):
        """Waits until all replicas have applied the same entries, and compares their state hashes."""
        def have_converged():
            states = {(it["group"], it["applied_index"], it["state_hash"])
                      for node in self.nodes for it in node.replicas("?hash=1")}
            check(len({state[:2] for state in states}) == len(states), f"replicas differ: {states}")
            return len({state[0] for state in states}) == len(states)

        wait_for("replicas apply the same entries", have_converged)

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
