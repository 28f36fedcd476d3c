#!/usr/bin/env python3
"""Upgrades a cluster node by node under load, from one program to another, and back while that can be.

    tools/upgrade/run.py OLD NEW LOAD [CLUSTER_VERSION_OF_OLD]

OLD and NEW: `sunstar` programs, LOAD: `sunstar-load`. Ends with 0 only if no command failed, no answer was lost, and
equal entries left equal states on all nodes, whatever program they ran. Needs nothing but Python 3 and loopback.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request

HOSTS = [f"127.84.19.{number}" for number in (1, 2, 3)]
LISTED = ",".join(f"n{number}={host}:7401/{host}:7400" for number, host in enumerate(HOSTS, 1))
PATIENCE_S = 60


class Node:
    """One of three; which program it runs may change at each start."""

    def __init__(self, number, folder):
        self.number, self.host, self.folder, self.process = number, HOSTS[number - 1], folder, None

    def start(self, program, *more):
        command = [program, "start", "--node-id", f"n{self.number}", "--data-dir", f"{self.folder}/n{self.number}",
                   "--client-addr", f"{self.host}:7400", "--peer-addr", f"{self.host}:7401",
                   "--admin-addr", f"{self.host}:7402", "--initial-nodes", LISTED, "--smp", "1", "--groups", "3",
                   "--overprovisioned", "--memory", "256MiB", "--log-segment-bytes", "32MiB", *more]
        with open(self.log_path(), "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def log_path(self):
        return f"{self.folder}/n{self.number}.log"

    def ask(self, path):
        with urllib.request.urlopen(f"http://{self.host}:7402{path}", timeout=5) as answer:
            return json.load(answer)

    def is_ready(self):
        try:
            with urllib.request.urlopen(f"http://{self.host}:7402/readyz", timeout=5):
                return True
        except OSError:
            return False

    def groups(self, path="/status"):
        """The status of each of its groups, by number."""
        cores = self.ask(path)["cores"]
        return {group["group"]: group for core in cores for group in core["groups"]}

    def stop(self):
        self.process.terminate()
        code = self.process.wait(PATIENCE_S)
        check(code == 0, f"n{self.number} ended with {code}")


def check(is_right, text):
    if not is_right:
        raise AssertionError(text)


def await_that(what, holds):
    """Asks again until it holds."""
    end = time.monotonic() + PATIENCE_S
    while not holds():
        check(time.monotonic() < end, f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.1)


def states_are_equal(nodes):
    """Whether all have applied the same entries; then their states must be equal."""
    groups = [node.groups("/status?hash=1") for node in nodes]
    for group, first in groups[0].items():
        others = [of_node.get(group) for of_node in groups[1:]]
        if any(other is None or other["applied_index"] != first["applied_index"] for other in others):
            return False
        hashes = {other["state_hash"] for other in others} | {first["state_hash"]}
        check(len(hashes) == 1 and None not in hashes, f"group {group}, entry {first['applied_index']}: states {hashes}")
    return True


def versions(nodes):
    """Of all groups on nodes whose program tells it."""
    return {group.get("version", 1) for node in nodes for group in node.groups().values()}


def all_lead(nodes):
    return all(node.is_ready() and all(it["leader"] for it in node.groups().values()) for node in nodes)


def exchange(nodes, number, program, *more):
    """One node ends, and comes back as another program."""
    node = nodes[number - 1]
    node.stop()
    node.start(program, *more)
    await_that(f"n{number} is back, and every group led", lambda: all_lead(nodes))
    print(f"n{number} runs {os.path.basename(program)} {' '.join(more)}".rstrip(), flush=True)


def move(program, slots, group, *more):
    """Slots go to a group, whichever programs its leader and their holders' run."""
    admins = ",".join(f"{host}:7402" for host in HOSTS)
    subprocess.run([program, "ctl", "move", slots, "--to", group, "--admin-addr", admins, *more], check=True,
                   stdout=subprocess.DEVNULL, timeout=PATIENCE_S)


def under_load(load, seconds, work):
    """Does `work` while clients write and read; then no command may have failed."""
    targets = ",".join(f"{host}:7400" for host in HOSTS)
    clients = subprocess.Popen([load, "--target", targets, "--workload", "mixed", "--in-flight", "32", "--keys", "2000",
                                "--duration", f"{seconds}s", "--output", "json"], stdout=subprocess.PIPE, text=True)
    try:
        work()
        report = json.loads(clients.communicate(timeout=seconds + PATIENCE_S)[0])
    finally:
        clients.kill()
    check(report["errors"] == 0 and report["unknown"] == 0 and report["ops"] > 0, report)
    print(f"{report['ops']} commands meanwhile, errors {report['errors']}, unknown {report['unknown']}", flush=True)


def main():
    old, new, load = map(os.path.abspath, sys.argv[1:4])
    held = int(sys.argv[4]) if sys.argv[4:] else 1
    folder = tempfile.mkdtemp(prefix="sunstar-upgrade-")
    nodes = [Node(number, folder) for number in (1, 2, 3)]
    try:
        for node in nodes:
            node.start(old)
        await_that("the first start", lambda: all_lead(nodes) and versions(nodes) == {held})

        def there_and_back():
            """All nodes are exchanged while the version is held, and go back."""
            for number in (1, 2, 3):
                exchange(nodes, number, new, "--cluster-version-max", str(held))
                move(new, "0-99,6000-6099,12000-12099", f"g{number}", "--wait")
            check(versions(nodes) == {held}, f"versions {versions(nodes)} although {held} is held")
            for number in (3, 1):
                exchange(nodes, number, old)

        def for_good():
            """The newest version comes into force while slots are on their way."""
            for number in (1, 3, 2):
                move(new, "0-7999", f"g{number}")
                exchange(nodes, number, new)
            move(new, ",".join(map(str, range(0, 16384, 2))), "g1", "--wait")

        for work in there_and_back, for_good:
            under_load(load, 20, work)
            await_that("equal states", lambda: states_are_equal(nodes))
        await_that("the newest version is in force", lambda: min(versions(nodes)) > held)
        await_that("equal states", lambda: states_are_equal(nodes))
        nodes[0].stop()
        nodes[0].start(old)
        code = nodes[0].process.wait(PATIENCE_S)
        check(code != 0, "the old program starts on a directory that it does not understand")
        print("the old program refuses the directory:", open(nodes[0].log_path()).read().splitlines()[-1][:300])
        print("right: upgraded node by node, and back")
    except BaseException:
        for node in nodes:
            print(f"--- n{node.number}", *open(node.log_path()).read().splitlines()[-15:], sep="\n", file=sys.stderr)
        raise
    finally:
        for node in nodes:
            if node.process and node.process.poll() is None:
                node.process.kill()
                node.process.wait()
        shutil.rmtree(folder, ignore_errors=True)


main()
