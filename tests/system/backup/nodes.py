"""Command lines for the clusters of a backup, and dumps of their keys."""

import contextlib
import hashlib
import json
import subprocess

from lab import CLIENT_PORT, Client, check
from testbed import Cluster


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


class BackupCluster(Cluster):
    """Runs for the length of a `with` block."""

    def __init__(self, program, nodes, cores, groups):
        super().__init__(program, nodes, smp=cores, groups=groups, memory="4GiB", log_segment_bytes=None, resp_forward=True)
        self.admins = ",".join(node.admin for node in self.nodes)

    def __enter__(self):
        try:
            return self.serve()
        except BaseException:
            self.close()
            raise

    def ctl_line(self, *words):
        return [self.program, "ctl", *words, "--admin-addr", self.admins]

    def bench_line(self, *words):
        return [self.program, "bench", "--target", ",".join(f"{it.host}:{CLIENT_PORT}" for it in self.nodes), *words]

    def pairs(self):
        """Every key with its value, by SCAN and GET: no code of backups is involved."""
        client, cursor = Client(self[1].host), None
        while cursor != b"0":
            cursor, keys = client("SCAN", cursor or 0, "COUNT", 500)
            yield from zip(keys, client.pipeline([["GET", key] for key in keys]))

    def dump(self):
        return sorted({(key, hashlib.sha1(value).digest()) for key, value in self.pairs()})
