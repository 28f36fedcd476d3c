#!/usr/bin/env python3
"""Models growth with nodes and with lanes on one machine. Prints one JSON line for each program, system and load."""

import argparse
import json
import os
import random
import selectors
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

LISTENERS = ["client", "peer", "admin", "resp", "resp-plain"]
# A slow node runs for QUOTA_US of every PERIOD_US.
QUOTA_US, PERIOD_US = 2_000, 20_000
LINK = "rate 100mbit burst 128kb latency 200ms"
KEYS = 1_000_000
WARMUP_S = 2
# The time in which the leaders of a new cluster come to their places.
SETTLE_S = 5


@dataclass(frozen=True)
class System:
    nodes: int
    groups: int
    lanes: int = 1


@dataclass(frozen=True)
class Load:
    listener: str
    # Connections for each node. Zero is one client for the whole cluster.
    connections: int
    # Commands in flight for each node.
    in_flight: int
    # Flags of `sunstar bench`. Without any, the load is this script's `MSET`.
    flags: str = ""


@dataclass(frozen=True)
class Sample:
    ops_per_s: float
    cpu_us_per_op: float


SMALL, LARGE = f"--keys={KEYS} --no-preload", "--keys=1000 --value-size=4096"
SYSTEMS = {
    "slow-nodes": {
        "3-one-group": System(3, 1),
        "3-lanes": System(3, 1, 3),
        "3": System(3, 3),
        "12": System(12, 12),
    },
    "slow-links": {"one-leader": System(3, 1), "three-lanes": System(3, 1, 3)},
}
LOADS = {
    "slow-nodes": {
        "put": Load("client", 1, 2048, f"{SMALL} --workload=put"),
        "get": Load("client", 1, 2048, f"{SMALL} --workload=get"),
        "cluster-set": Load("resp", 1, 1024, f"{SMALL} --protocol=resp-cluster"),
        "plain-set": Load("resp-plain", 32, 1024, f"{SMALL} --protocol=resp"),
        "plain-get": Load("resp-plain", 32, 1024, f"{SMALL} --protocol=resp --workload=get"),
        "plain-mset": Load("resp-plain", 32, 32),
    },
    "slow-links": {
        "put": Load("client", 4, 64, LARGE),
        "put-one-client": Load("client", 0, 64, LARGE),
        "plain-set": Load("resp-plain", 4, 64, f"{LARGE} --protocol=resp"),
    },
}


class Cluster:
    """The nodes of one system, numbered from 1. Host 0 has the clients. `cleanup` removes all that is made."""

    def __init__(self, program: str, system: System, options: argparse.Namespace, cleanup: ExitStack) -> None:
        self.program, self.options, self.cleanup = program, options, cleanup
        self.nodes = range(1, system.nodes + 1)
        self.has_slow_links = options.model == "slow-links"
        if self.has_slow_links:
            self.make_network()
        # A cgroup can be removed only after its process has ended, so it is made first.
        cgroups = [] if self.has_slow_links else [self.make_cgroup(node) for node in self.nodes]
        place = cleanup.enter_context(tempfile.TemporaryDirectory(dir=options.dir))
        self.servers = [self.start(node, system, place) for node in self.nodes]
        for node in self.nodes:
            self.await_service(node)
        time.sleep(SETTLE_S)
        for cgroup, server in zip(cgroups, self.servers, strict=False):
            (cgroup / "cgroup.procs").write_text(str(server.pid))

    def endpoint(self, node: int, listener: str) -> tuple[str, int]:
        host = f"10.83.0.{node}" if self.has_slow_links else "127.0.0.1"
        return host, self.options.port + len(LISTENERS) * node + LISTENERS.index(listener)

    def address(self, node: int, listener: str) -> str:
        return ":".join(map(str, self.endpoint(node, listener)))

    def on(self, host: int, command: Sequence[str]) -> list[str]:
        """The command line that runs `command` in the network of `host`."""
        return [*(["ip", "netns", "exec", name_of(host)] if self.has_slow_links else []), *command]

    def make_network(self) -> None:
        def run(host: int, *commands: str) -> None:
            for command in commands:
                subprocess.check_call(self.on(host, command.split()))

        for host in (0, *self.nodes):
            subprocess.check_call(["ip", "netns", "add", name_of(host)])
            self.cleanup.callback(subprocess.call, ["ip", "netns", "del", name_of(host)])
        run(0, "ip link add hub type bridge", "ip addr add 10.83.0.254/24 dev hub", "ip link set hub up")
        for node in self.nodes:
            run(0, f"ip link add to{node} type veth peer name eth0 netns {name_of(node)}")
            run(0, f"ip link set to{node} master hub up")
            run(node, "ip link set lo up", f"ip addr add 10.83.0.{node}/24 dev eth0", "ip link set eth0 up")
            run(node, f"tc qdisc add dev eth0 root tbf {LINK}")

    def make_cgroup(self, node: int) -> Path:
        rows = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
        own = [path for _, controllers, path in rows if "cpu" in controllers.split(",")]
        if not own:
            raise SystemExit("slow nodes need version 1 of the cgroup controller `cpu`")
        cgroup = Path("/sys/fs/cgroup/cpu", own[0].lstrip("/"), name_of(node))
        cgroup.mkdir()
        self.cleanup.callback(cgroup.rmdir)
        (cgroup / "cpu.cfs_period_us").write_text(str(PERIOD_US))
        (cgroup / "cpu.cfs_quota_us").write_text(str(QUOTA_US))
        return cgroup

    def spawn(self, host: int, command: Sequence[str], output: int) -> subprocess.Popen[bytes]:
        process = self.cleanup.enter_context(subprocess.Popen(self.on(host, command), stdout=output, stderr=output))
        self.cleanup.callback(process.kill)
        return process

    def start(self, node: int, system: System, place: str) -> subprocess.Popen[bytes]:
        founders = ",".join(f"n{it}={self.address(it, 'peer')}/{self.address(it, 'client')}" for it in self.nodes)
        command = [self.program, "start", f"--node-id=n{node}", f"--data-dir={place}/n{node}"]
        command += [f"--{listener}-addr={self.address(node, listener)}" for listener in LISTENERS]
        command += [f"--initial-nodes={founders}", f"--groups={system.groups}", f"--lanes={system.lanes}"]
        command += [f"--smp={self.options.smp}", "--overprovisioned", "--memory=1GiB", "--log-segment-bytes=32MiB"]
        command += ["--protected-mode=false"]
        return self.spawn(node, command, subprocess.DEVNULL)

    def await_service(self, node: int) -> None:
        command = [self.program, "bench", f"--target={self.address(node, 'client')}", "--duration=10ms"]
        for _ in range(10):
            if subprocess.run(self.on(0, command), capture_output=True, check=False).returncode == 0:
                return
            if self.servers[node - 1].poll() is not None:
                break
            time.sleep(1)
        raise SystemExit(f"a node does not serve: {self.servers[node - 1].args!r}")

    def cpu_seconds(self) -> float:
        rows = [Path(f"/proc/{it.pid}/stat").read_text().rpartition(")")[2].split() for it in self.servers]
        return sum(int(row[11]) + int(row[12]) for row in rows) / os.sysconf("SC_CLK_TCK")


def name_of(host: int) -> str:
    """The name of a host's network namespace or cgroup."""
    return f"sunstar-{os.getpid()}-{host}"


def run_bench(cluster: Cluster, load: Load, seconds: int) -> Sample:
    """Plain clients connect to all nodes, as through a load balancer. The others find the leaders themselves."""
    targets = cluster.nodes if load.listener == "resp-plain" else cluster.nodes[:1]
    factor = len(cluster.nodes) // len(targets)
    command = [cluster.program, "bench", *load.flags.split(), f"--warmup={WARMUP_S}", f"--duration={seconds}"]
    command += [f"--connections={load.connections * factor or 1}", f"--in-flight={load.in_flight * factor}"]
    flags = [[f"--target={cluster.address(it, load.listener)}", f"--seed={it}", "--output=json"] for it in targets]
    clients = [cluster.spawn(0, command + own, subprocess.PIPE) for own in flags]
    time.sleep(WARMUP_S)
    before = cluster.cpu_seconds()
    time.sleep(seconds)
    cpu, rate = cluster.cpu_seconds() - before, 0.0
    for client in clients:
        report, complaints = client.communicate(timeout=90)
        if not report:
            raise SystemExit(complaints.decode())
        if client.returncode != 0:
            print("some commands have failed", file=sys.stderr)
        rate += json.loads(report)["ops_per_s"]
    return sample_of(rate * seconds, cpu, seconds)


def run_mset(cluster: Cluster, load: Load, seconds: int) -> Sample:
    """Each connection sends one `MSET` of ten random keys after another."""
    chance = random.Random(1)

    def send(connection: socket.socket) -> None:
        pairs = (b"$16\r\nkey:%012d\r\n$3\r\nxxx\r\n" % chance.randrange(KEYS) for _ in range(10))
        connection.sendall(b"*21\r\n$4\r\nMSET\r\n" + b"".join(pairs))

    def run(span: int) -> int:
        done, end = 0, time.monotonic() + span
        while (left := end - time.monotonic()) > 0:
            for key, _ in selector.select(left):
                connection, replies = key.data
                reply = replies.readline()
                if reply == b"+OK\r\n":
                    done += 1
                else:
                    print(f"MSET has failed: {reply!r}", file=sys.stderr)
                send(connection)
        return done

    with selectors.DefaultSelector() as selector, ExitStack() as sockets:
        for node in [*cluster.nodes] * load.connections:
            connection = sockets.enter_context(socket.create_connection(cluster.endpoint(node, load.listener)))
            replies = sockets.enter_context(connection.makefile("rb"))
            selector.register(connection, selectors.EVENT_READ, (connection, replies))
            send(connection)
        run(WARMUP_S)
        before = cluster.cpu_seconds()
        return sample_of(run(seconds), cluster.cpu_seconds() - before, seconds)


def sample_of(commands: float, cpu_seconds: float, seconds: int) -> Sample:
    if commands == 0:
        raise SystemExit("no command has succeeded")
    return Sample(commands / seconds, cpu_seconds * 1e6 / commands)


def spread(values: Sequence[float]) -> dict[str, float]:
    return {"median": round(statistics.median(values), 2), "min": round(min(values), 2), "max": round(max(values), 2)}


def summary(samples: Sequence[Sample]) -> dict[str, dict[str, float]]:
    return {
        "ops_per_s": spread([it.ops_per_s for it in samples]),
        "cpu_us_per_op": spread([it.cpu_us_per_op for it in samples]),
    }


def ratios(samples: Sequence[Sample], bases: Sequence[Sample]) -> list[Sample]:
    pairs = zip(samples, bases, strict=True)
    return [Sample(it.ops_per_s / base.ops_per_s, it.cpu_us_per_op / base.cpu_us_per_op) for it, base in pairs]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model", choices=list(SYSTEMS))
    parser.add_argument("programs", nargs="+", help="sunstar programs, which take turns")
    parser.add_argument("--systems", help="names with commas between them; by default all of the model")
    parser.add_argument("--loads", help="names with commas between them; by default all of the model")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--smp", type=int, default=1, help="cores of each node")
    parser.add_argument("--port", type=int, default=21800, help="the nodes use the 65 ports from this one on")
    parser.add_argument("--dir", help="where the nodes keep their data")
    options = parser.parse_args()
    for flag, known in [("systems", list(SYSTEMS[options.model])), ("loads", list(LOADS[options.model]))]:
        names = (getattr(options, flag) or ",".join(known)).split(",")
        if not set(names) <= set(known):
            parser.error(f"--{flag} takes {', '.join(known)}")
        setattr(options, flag, list(dict.fromkeys(names)))
    if os.geteuid() != 0:
        parser.error("the models need root")
    return options


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    runs = [(at, system) for system in options.systems for at in range(len(options.programs))]
    samples: dict[tuple[int, str, str], list[Sample]] = defaultdict(list)
    for number in range(options.rounds):
        for at, system in runs[::-1] if number % 2 else runs:
            with ExitStack() as cleanup:
                cluster = Cluster(options.programs[at], SYSTEMS[options.model][system], options, cleanup)
                for name in options.loads:
                    load = LOADS[options.model][name]
                    sample = (run_bench if load.flags else run_mset)(cluster, load, options.seconds)
                    samples[at, system, name].append(sample)
                    print(f"{cluster.program} {system} {name}: {sample.ops_per_s:.0f}/s", file=sys.stderr)
    for (at, system, name), own in samples.items():
        line = {
            "model": options.model,
            "program": options.programs[at],
            "system": system,
            "load": name,
            **summary(own),
            "over_first_system": summary(ratios(own, samples[at, options.systems[0], name])),
            "over_first_program": summary(ratios(own, samples[0, system, name])),
        }
        print(json.dumps(line))


if __name__ == "__main__":
    main()
