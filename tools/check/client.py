#!/usr/bin/env python3
"""Runs transactions against Sunstar or Redis, and prints their history for sunstar-check.

    tools/check/client.py 127.0.0.1:6379 --workload lists > history

The format is in schema/transactions.md. Each run uses new keys, and leaves them on the server.
"""

import argparse
import itertools
import json
import random
import socket
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

Operation = list[Any]
"""As in the history, without the result: its name, its key and perhaps an argument."""

COMMANDS = {"append": "RPUSH", "write": "SET", "increment": "INCRBY", "read": "GET"}
PRINTING = threading.Lock()


class ErrorReply(Exception):
    """The server answered with an error."""


class Connection:
    """Never sends a command again, because each attempt must be a line of the history."""

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        with socket.create_connection((host, int(port)), timeout=5) as opened:
            self.stream = opened.makefile("rwb")

    def call(self, *commands: list[Any]) -> Any:
        """Sends a pipeline, and returns its last reply. No word may hold a space or a quote."""
        self.stream.write("".join(" ".join(map(str, words)) + "\r\n" for words in commands).encode())
        self.stream.flush()
        return [self.reply() for _ in commands][-1]

    def reply(self) -> Any:
        line = self.stream.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionError("the server closed the connection")
        kind, text = line[0], line[1:-2]
        if kind == "-":
            raise ErrorReply(text)
        if kind in "+:":
            return text
        if text == "-1":
            return None
        if kind == "*":
            return [self.reply() for _ in range(int(text))]
        value = self.stream.read(int(text) + 2)
        if len(value) < int(text) + 2:
            raise ConnectionError("the server closed the connection")
        return value[:-2].decode()


def execute(connection: Connection, operations: list[Operation], workload: str) -> str:
    """Runs one transaction, adds the results to its operations, and returns its outcome."""
    commands = [["LRANGE", key, 0, -1] if (name, workload) == ("read", "lists") else [COMMANDS[name], key, *rest]
                for name, key, *rest in operations]
    # To look for write skew, all but the last operation come before MULTI, protected only by WATCH.
    early = len(commands) - 1 if workload == "skew" else 0
    results = [connection.call(["WATCH", command[1]], command) for command in commands[:early]]
    replies = connection.call(["MULTI"], *commands[early:], ["EXEC"])
    if replies is None:
        return "failed"
    for operation, result in zip(operations, results + replies, strict=True):
        if operation[0] in ("read", "increment"):
            operation.append(result)
    return "ok"


def plan(workload: str, keys: list[str], values: Iterator[int]) -> list[Operation]:
    if workload == "transfers":
        if random.random() < 0.2:
            return [["read", key] for key in keys]
        (source, target), amount = random.sample(keys, 2), random.randint(1, 999)
        return [["increment", source, -amount], ["increment", target, amount]]
    if workload == "skew":
        one, other = random.sample(keys, 2)
        return [["read", one], ["read", other], ["write", one, next(values)]]
    change = "append" if workload == "lists" else "write"
    return [["read", key] if random.random() < 0.5 else [change, key, next(values)]
            for key in random.choices(keys, k=random.randint(2, 4))]


def run_client(client: int, arguments: argparse.Namespace, prefix: str) -> None:
    address = arguments.addresses[client % len(arguments.addresses)]
    values = itertools.count(client, arguments.clients)
    connection = None
    for number in range(client, arguments.transactions, arguments.clients):
        # Every read returns a whole list, so lists are replaced before they grow long.
        generation = number // (50 * arguments.keys) if arguments.workload == "lists" else 0
        keys = [f"{prefix}:{generation}:{key}" for key in range(arguments.keys)]
        operations = plan(arguments.workload, keys, values)
        connection = connection or Connection(address)
        start = time.monotonic_ns()
        try:
            outcome = execute(connection, operations, arguments.workload)
        except (OSError, ErrorReply) as error:
            print(f"client {client}: {error}", file=sys.stderr)
            outcome, connection = "unknown", None
        line = {"client": client, "start": start, "end": time.monotonic_ns(), "outcome": outcome, "ops": operations}
        with PRINTING:
            print(json.dumps(line))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("addresses", nargs="+", metavar="HOST:PORT", help="Redis ports that serve all keys")
    parser.add_argument("--workload", choices=["lists", "registers", "transfers", "skew"], default="lists")
    parser.add_argument("--transactions", type=int, default=10_000)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--keys", type=int, default=6, help="keys in use at one time")
    arguments = parser.parse_args()
    if arguments.clients < 1 or arguments.keys < 2:
        parser.error("give at least one client and two keys")
    if not all(address.rpartition(":")[2].isdigit() for address in arguments.addresses):
        parser.error("give each address as HOST:PORT")
    print(json.dumps({"sunstar_transactions": 1}))
    prefix = uuid.uuid4().hex[:8]
    with ThreadPoolExecutor(arguments.clients) as pool:
        clients = [pool.submit(run_client, client, arguments, prefix) for client in range(arguments.clients)]
    errors = {str(error) for client in clients if (error := client.exception())}
    if errors:
        sys.exit(f"Clients stopped early, and the history holds what they did until then: {'; '.join(errors)}")


if __name__ == "__main__":
    main()
