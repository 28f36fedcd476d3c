"""The testbed (tests/support/testbed) for the Python checks in tests/system.

The program `sunstar-testbed` lays out, starts, kills and waits for the nodes; this module only sends it requests.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Self

from lab import CLIENT_PORT, REDIS_PORT, Client, check, get, is_running, run, wait_for

# Removed from the environment, because a server warns of variables named SUNSTAR_… that it does not know.
TESTBED = os.environ.pop("SUNSTAR_TESTBED", "") or str(Path(__file__).parents[3] / "target/debug/sunstar-testbed")

# Unwinding stops the programs of every scope and removes their files.
signal.signal(signal.SIGTERM, signal.default_int_handler)


class Process(subprocess.Popen[bytes]):
    """A program other than a node, and the file with its output."""

    log: Path


class Scope(contextlib.ExitStack):
    """A temporary directory, and processes and threads that end with it. A failure shows the ends of their logs."""

    def __init__(self) -> None:
        super().__init__()
        check(shutil.which(TESTBED),
              f"`{TESTBED}` is missing: run `cargo build -p sunstar-testbed`, or name it in SUNSTAR_TESTBED")
        self._turn = threading.Lock()
        # It ends with its input. In a session of its own, Ctrl-C does not end it before it has cleaned up.
        self._testbed = self.enter_context(subprocess.Popen(
            [TESTBED], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True))
        self.folder = Path(self.ask("directory"))
        self.push(self._show_logs)

    def ask(self, action: str, **fields: object) -> Any:
        """Sends one request of tests/support/testbed/remote/request.rs, and returns its result."""
        requests, replies = self._testbed.stdin, self._testbed.stdout
        assert requests and replies
        with self._turn:
            print(json.dumps({"do": action} | fields), file=requests, flush=True)
            line = replies.readline()
        check(line, "sunstar-testbed has ended")
        reply = json.loads(line)
        check("ok" in reply, reply.get("error"))
        return reply["ok"]

    def _show_logs(self, failure: object, *_: object) -> None:
        for log in sorted(self.folder.glob("*.log")) if failure else ():
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-8:], sep="\n", file=sys.stderr)

    def new_host(self) -> str:
        """A loopback address of its own, so that all servers can use the same ports."""
        return str(self.ask("host"))

    def spawn(self, name: str, command: Iterable[object], **options: Any) -> Process:
        with open(self.folder / f"{name}.log", "ab") as log:
            options = {"stdout": log, "stderr": log} | options
            process = Process(list(map(str, command)), **options)
        process.log = Path(log.name)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def redis_server(self, path: str, *settings: object, host: str | None = None, port: int = REDIS_PORT) -> Any:
        """Starts Redis or Valkey without persistence. Returns a client, whose attribute `process` is the server."""
        address = host or self.new_host()
        process = self.spawn(f"redis-{address}-{port}", [path, "--bind", address, "--port", port, "--dir", self.folder,
                                                         "--save", "", *settings])
        wait_for("Redis answers", lambda: is_running(process) and Client(address, port)("PING"))
        client: Any = Client(address, port)
        client.process = process
        return client

    def repeat(self, pause_s: float, action: Callable[[], object]) -> None:
        """Repeats `action` in the background. Refused and broken connections are expected."""
        ended = threading.Event()

        def loop() -> None:
            while not ended.wait(pause_s):
                with contextlib.suppress(OSError):
                    action()

        thread = threading.Thread(target=loop)
        thread.start()
        self.callback(thread.join)
        self.callback(ended.set)


class Node:
    """`flags` are those of `sunstar start`, with underscores: True for a switch, None for the default.

    They, `environment` and `wrapper`, the words before the program, apply from the next start on.
    """

    def __init__(self, cluster: Cluster, layout: dict[str, Any]) -> None:
        self.cluster, self.number, self.host = cluster, int(layout["number"]), str(layout["host"])
        self.flags: dict[str, object] = {name.replace("-", "_"): value for name, value in layout["flags"].items()}
        self.name, self.admin = str(self.flags["node_id"]), str(self.flags["admin_addr"])
        self.volume, self.pid = Path(layout["volume"]), 0
        self.environment: dict[str, str] = {}
        self.wrapper: list[str] = []

    def ask(self, action: str, **fields: object) -> Any:
        return self.cluster.ask(action, node=self.number, **fields)

    def start(self, **flags: object) -> None:
        self.flags.update(flags)
        texts = {name.replace("_", "-"): None if value is None else "true" if value is True else str(value)
                 for name, value in self.flags.items()}
        self.pid = self.ask("start", flags=texts, environment=self.environment, wrapper=self.wrapper)

    def signal(self, number: int) -> None:
        self.ask("signal", signal=number)

    def await_exit(self) -> int:
        """Returns its exit code, or the negated signal."""
        return int(self.ask("await_exit"))

    def await_ready(self) -> None:
        self.ask("await_ready")

    def kill(self) -> None:
        self.signal(signal.SIGKILL)
        self.await_exit()

    def restart(self, **flags: object) -> None:
        self.kill()
        self.start(**flags)

    def get(self, path: str) -> str:
        return str(get(f"http://{self.admin}{path}"))

    def json(self, path: str) -> Any:
        return json.loads(self.get(path))

    def post(self, path: str, **body: object) -> Any:
        request = urllib.request.Request(f"http://{self.admin}{path}", json.dumps(body).encode(),
                                         {"Content-Type": "application/json"})
        return json.loads(get(request))

    def replicas(self) -> list[Any]:
        return [replica for core in self.json("/status").get("cores", ()) for replica in core["groups"]]

    def problem(self, rule: str) -> Any:
        return next((it for it in self.json("/overview")["problems"] if it["rule"] == rule), None)

    def connect(self, port: int) -> socket.socket:
        return socket.create_connection((self.host, port), timeout=15)

    def redis(self, *commands: str) -> bytes:
        """Sends inline commands on one connection, and returns all replies as bytes."""
        with self.connect(REDIS_PORT) as connection, connection.makefile("rb") as replies:
            connection.sendall("".join(f"{command}\r\n" for command in (*commands, "QUIT")).encode())
            return replies.read()


class Cluster(Scope):
    """Nodes n1, n2, ... with the same flags; by default as many groups as nodes."""

    def __init__(self, path: str, size: int = 3, **flags: object) -> None:
        super().__init__()
        self.program = path
        self.nodes = [Node(self, layout) for layout in self.ask("prepare", program=path, nodes=size)]
        for node in self.nodes:
            node.flags.update({"groups": size, "memory": "256MiB"} | flags)

    def __getitem__(self, number: int) -> Node:
        return self.nodes[number - 1]

    def add(self) -> Node:
        """One more node, which is not started and which the others do not know."""
        self.nodes.append(Node(self, self.ask("add")))
        return self.nodes[-1]

    def start(self) -> None:
        """Starts all nodes, and waits until nothing is wrong."""
        for node in self.nodes:
            node.start()
        self.ask("await_health")

    def serve(self) -> Self:
        """Starts all nodes, and waits only until they serve: a busy machine may have problems to report."""
        for node in self.nodes:
            node.start()
        self.await_service()
        return self

    def await_service(self) -> None:
        self.ask("await_service")

    def leader(self, group: int = 1) -> Node:
        return self[self.ask("await_leader", group=group)]

    def check_states(self) -> None:
        """Waits until all replicas have applied the same entries, and compares their state hashes."""
        self.ask("await_equal_states")

    def ctl(self, words: str) -> str:
        return str(run(self.program, "ctl", *words.split(), "--admin-addr", self[1].admin))

    def bench_command(self, options: str) -> list[str]:
        port = REDIS_PORT if "--protocol resp" in options else CLIENT_PORT
        return [self.program, "bench", "--target", f"{self[1].host}:{port}", "--output", "json", *options.split()]

    def bench(self, options: str) -> Any:
        """Runs a load in which no command may fail, and returns its report."""
        return json.loads(run(*self.bench_command(options)))

    def load(self, options: str = "--rate 100") -> Process:
        """Starts a load that lasts until the end."""
        return self.spawn("load", self.bench_command(f"--duration 10000m {options}"))
