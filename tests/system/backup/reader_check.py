#!/usr/bin/env python3
"""Checks that `reader.py`, which knows only the schema, reads the schema's example and a real encrypted backup."""

import argparse
import base64
import os
import random
import sys
import tempfile
from pathlib import Path
from urllib.parse import quote_from_bytes

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import Client, check
from nodes import BackupCluster, succeed
from reader import decrypt, read_keys, read_strings

SCHEMA = Path(__file__).resolve().parents[3] / "schema"
MIB = 1 << 20
YEAR_2100_MS = 4_102_444_800_000

# The commands before each cut. Later cuts hold only what has changed, and the long string spans two parts.
CHANGES = [
    [
        *(["SET", f"key:{number}", number] for number in range(200)),
        ["SET", bytes(range(256)), ""],
        ["SET", "expires", "later", "PXAT", YEAR_2100_MS],
        ["SET", "long", random.Random(1).randbytes(6 * MIB + 1)],
        ["SETRANGE", "sparse", 2 * MIB, "end"],
        ["MSET", "{tag}stays", 1, "{tag}goes", 2, "{tag}turns", 3],
        ["RPUSH", "list", *range(600)],
        ["XADD", "stream", "*", "field", "value"],
        ["COPY", "key:1", "key:1", "DB", 3],
    ],
    [
        ["DEL", "key:2", "{tag}goes", "{tag}turns"],
        ["HSET", "{tag}turns", "field", "value"],
        ["SET", "list", "now a string"],
        ["SETRANGE", "long", MIB - 5, bytes(40_000)],
        ["APPEND", "sparse", "more"],
    ],
    [["PERSIST", "expires"], ["PEXPIREAT", "long", YEAR_2100_MS], ["SWAPDB", 0, 3], ["SWAPDB", 3, 5]],
]


def read_example(name):
    return b"".join(bytes.fromhex(line.partition(" ")[2]) for line in (SCHEMA / name).read_text().splitlines())


def check_example(folder):
    file, key_file = read_example("backup-encrypted.hex"), folder / "example.key"
    key_file.write_text(bytes(range(32)).hex())
    check(decrypt(file, read_keys(key_file)) == read_example("backup.hex"), "the two examples differ")
    (folder / "0000000000.backup").write_bytes(file)
    check(read_strings(folder, key_file) == ["0 %7Ba%7Db 2 -", "0 a 1 -"], "the example has other keys")


def served_strings(client):
    """The lines that the reader should print, by Redis' commands."""
    for database in range(16):
        client("SELECT", database)
        for key in client("KEYS", "*"):
            [value], date = client("MGET", key), client("PEXPIRETIME", key)
            if value is not None:
                yield f"{database} {quote_from_bytes(key)} {quote_from_bytes(value)} {'-' if date < 0 else date}"


def check_real_backup(sunstar, folder):
    backup, key_file, keys = folder / "backup", folder / "backup.key", b""
    with BackupCluster(sunstar, nodes=1, cores=1, groups=3) as cluster:
        client = Client(cluster[1].host)
        for cut, commands in enumerate(CHANGES, 1):
            for command in commands:
                client(*command)
            # Each cut has a new key, as after a rotation.
            keys = base64.b64encode(os.urandom(32)) + b"\n" + keys
            key_file.write_bytes(keys)
            succeed(cluster.ctl_line("backup", backup, "--key-file", key_file))
            differing = set(read_strings(backup, key_file)) ^ set(served_strings(Client(cluster[1].host)))
            check(not differing, f"cut {cut} differs from the cluster: {sorted(line[:80] for line in differing)}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", type=os.path.abspath, help="the program")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="sunstar-reader-") as folder:
        check_example(Path(folder))
        check_real_backup(options.sunstar, Path(folder))
    print("reader: passed")


main()
