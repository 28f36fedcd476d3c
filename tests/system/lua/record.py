#!/usr/bin/env python3
"""Rewrites the replies in src/lua/tests/redis.txt with those of a real Redis 7.2."""

import argparse
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

CASES = Path(__file__).resolve().parents[3] / "src/lua/tests/redis.txt"
# The host in src/lua/tests/mod.rs answers as if it had this data.
DATA = ["HSET hash f v", "SADD set m", "ZADD zset 1.5 a 2 b", "XADD s 1-1 f v"]
KEYS_AND_ARGS = ["1", "key", "one", "2"]


def read_reply(stream):
    line = stream.readline()
    kind, size = line[:1], line[1:]
    if not line:
        sys.exit("Redis closed the connection")
    if kind in b"$=" and int(size) >= 0:
        return line + stream.read(int(size) + 2)
    if kind in b"*~%":
        count = int(size) * (2 if kind == b"%" else 1)
        return line + b"".join(read_reply(stream) for _ in range(count))
    return line


def call(stream, *args):
    stream.write(b"*%d\r\n" % len(args))
    for arg in map(str.encode, args):
        stream.write(b"$%d\r\n%s\r\n" % (len(arg), arg))
    stream.flush()
    return read_reply(stream)


def run(stream, protocol, kind, source):
    call(stream, "HELLO", protocol)
    if kind == "eval":
        call(stream, "SCRIPT", "FLUSH")
        reply = call(stream, "EVAL", source, *KEYS_AND_ARGS)
    else:
        call(stream, "FUNCTION", "FLUSH")
        reply = call(stream, "FUNCTION", "LOAD", source)
        if not reply.startswith(b"-"):
            reply = call(stream, "FCALL", "f", *KEYS_AND_ARGS)
    return "".join(chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}" for byte in reply.replace(b"\r\n", b"|"))


def record(stream, lines):
    for command in DATA:
        call(stream, *command.split())
    for line in lines:
        kind, _, source = line.partition(" ")
        if not line.startswith(" "):
            yield line
        if kind in ("eval", "fcall"):
            replies = (run(stream, protocol, kind, source.replace("¶", "\n")) for protocol in "32")
            yield from ("  " + reply for reply in dict.fromkeys(replies))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("redis_server", help="the program to start")
    program = parser.parse_args().redis_server
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as connection:
        path = f"{directory}/socket"
        options = ["--port", "0", "--unixsocket", path, "--dir", directory]
        with subprocess.Popen([program, *options], stdout=subprocess.PIPE) as server:
            try:
                if not any(b"Ready to accept" in line for line in server.stdout):
                    sys.exit(f"{program} did not start")
                connection.connect(path)
                lines = record(connection.makefile("rwb"), CASES.read_text("utf-8").splitlines())
                CASES.write_text("\n".join(lines) + "\n", "utf-8")
            finally:
                server.kill()


if __name__ == "__main__":
    main()
