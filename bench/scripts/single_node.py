"""The flags and the node of the benchmarks that drive one node with `redis-benchmark`."""

import argparse
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

LISTENERS = ["resp-plain", "client", "peer", "admin"]


def argument_parser(description: str, rounds: int) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("server", help="the sunstar program")
    parser.add_argument("--benchmark", default="redis-benchmark", help="that program, or valkey-benchmark")
    parser.add_argument("--rounds", type=int, default=rounds)
    parser.add_argument("--calls", type=int, default=10_000)
    parser.add_argument("--port", type=int, default=21_800, help="the first of four")
    parser.add_argument("--dir", help="where the node keeps its files")
    return parser


@contextmanager
def warm_node(options: argparse.Namespace, *flags: str) -> Iterator[tuple[subprocess.Popen[bytes], Path]]:
    """A new node that has served a second of load, and a temporary directory."""
    start = [options.server, "start", "--log-level=error", *flags]
    start += [f"--{name}-addr={options.port + number}" for number, name in enumerate(LISTENERS)]
    warm_up = [options.server, "bench", f"--target={options.port + 1}", "--duration=1"]
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as place,
        subprocess.Popen([*start, f"--data-dir={place}/data"]) as node,
    ):
        try:
            while subprocess.run(warm_up, capture_output=True, check=False).returncode != 0:
                if node.poll() is not None:
                    raise SystemExit("the node has not started")
            yield node, Path(place)
        finally:
            node.kill()
