"""Redis servers, Sunstar nodes and imports as child processes on loopback."""

import contextlib
import itertools
import json
import os
import socket
import subprocess
from pathlib import Path

from lab import Client, check, is_running, wait_for
from testbed import Cluster, Scope

HOST = "127.0.0.1"
PATIENCE_S = 900
# Below the testbed's ports and the ephemeral range, where outgoing connections could take a port before its server does.
PORTS = itertools.count(5_000 + os.getpid() % 20 * 200)


def free_port():
    while True:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind((HOST, next(PORTS)))
            return probe.getsockname()[1]


class Lab(Scope):
    """The servers of one scenario."""

    def __init__(self, sunstar, redis):
        super().__init__()
        self.sunstar_program, self.redis_program, self.imports = sunstar, redis, itertools.count()

    def redis(self, *settings):
        port = free_port()
        client = self.redis_server(self.redis_program, "--dbfilename", f"{port}.rdb", "--repl-diskless-sync-delay", 0,
                                   *settings, host=HOST, port=port)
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
        wait_for("the replica joins", lambda: nodes[3]("CLUSTER", "REPLICATE", nodes[0]("CLUSTER", "MYID")))
        wait_for("the cluster forms", lambda: all(b"state:ok" in node("CLUSTER", "INFO") for node in nodes))
        return nodes

    def sunstar(self, count=1, **flags):
        """A cluster, and a client of its first node."""
        cluster = Cluster(self.sunstar_program, count, groups=3, memory="3GiB", log_segment_bytes=None, resp_forward=True,
                          **flags)
        client = Client(self.enter_context(cluster).serve()[1].host)
        client.nodes = cluster.nodes
        return client


class Import:
    """A running `sunstar import`."""

    def __init__(self, lab, source, target, *flags):
        command = [lab.sunstar_program, "import", source, "--target", target.nodes[0].flags["client_addr"]]
        self.process = lab.spawn(f"import-{next(lab.imports)}", [*command, "--output", "json", *flags], stdout=subprocess.PIPE)

    def await_that(self, what, holds):
        wait_for(what, lambda: is_running(self.process) and holds(), PATIENCE_S)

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
