"""Waits and a minimal Redis client, for the Python checks in tests/system."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import time
import urllib.error
import urllib.request

PATIENCE_S = 120
CLIENT_PORT, PEER_PORT, ADMIN_PORT, REDIS_PORT = 7400, 7401, 7402, 7403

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


def is_running(process):
    """True, or a failure: nobody should wait for a process that has ended."""
    check(process.poll() is None, f"{process.log.stem} ended with {process.returncode}: {process.log.read_text()[-4000:]}")
    return True
