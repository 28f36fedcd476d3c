"""What the checks in this directory add to tests/support/python/testbed.py: bulk loads, and faults around one key."""

import itertools
import os
import sys
import time
from pathlib import Path

import redis

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

import lab
import testbed
from lab import check, wait_for


def encode(command):
    """A command whose words are separated by spaces, in RESP."""
    return lab.encode(command.split())


def load(host, commands, batch):
    """Sends encoded commands whose replies are single lines, far faster than redis-py."""
    client = lab.Client(host)
    while sent := list(itertools.islice(commands, batch)):
        client.socket.sendall(b"".join(sent))
        for _ in sent:
            reply = client.input.readline()
            check(reply[:1] in (b"+", b":"), reply)


def resident_bytes(process):
    return int(Path(f"/proc/{process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


class Cluster(testbed.Cluster):
    """Running nodes that serve every slot, by default with three groups."""

    def __init__(self, path, size, **flags):
        super().__init__(path, size, **{"resp_forward": True, "groups": 3, "memory": None} | flags)
        self.hosts = [node.host for node in self.nodes]
        self.serve()

    def await_preferred_leader(self, number):
        wait_for(f"n{number} leads g{number}", lambda: self.leader(number) is self[number])

    def move(self, key, group):
        self.ctl(f"move {redis.crc.key_slot(key.encode())} --to g{group} --wait")

    def kill_leader(self, key, number):
        """Moves a key to the group that this node leads, kills the node, and restarts it a second later."""
        self.move(key, number)
        self.await_preferred_leader(number)
        time.sleep(0.3)
        self[number].kill()
        time.sleep(1)
        self[number].start()
        self.await_service()
