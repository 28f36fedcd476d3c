"""What the tests of the packages share: commands, waiting, and a network without a way out."""

import contextlib
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

PACKAGING = Path(__file__).resolve().parents[3] / "tools/packaging"
ROOT = PACKAGING.parents[1]
# Debian systems are bootstrapped once and kept here. Delete it for fresh ones.
CACHE = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "packaging"
SUITE = "bookworm"


def need(*programs):
    missing = [program for program in programs if not shutil.which(program)]
    if missing:
        sys.exit(f"install these programs first: {', '.join(missing)}")


class Failed(Exception):
    """A command failed, or something is not as expected."""


def expect(condition, message):
    if not condition:
        raise Failed(message)


def run(*command, **options):
    """Returns the standard output of a command that must succeed."""
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False, **options)
    expect(done.returncode == 0, f"{done.args} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def eventually(attempt, *arguments, patience=120):
    """Repeats `attempt` until it no longer fails, and returns its result."""
    end = time.monotonic() + patience
    while time.monotonic() < end:
        with contextlib.suppress(Failed):
            return attempt(*arguments)
        time.sleep(1)
    return attempt(*arguments)


def run_steps(steps, *arguments):
    for step in steps:
        began = time.monotonic()
        step(*arguments)
        print(f"ok  {step.__name__.replace('_', ' ')} ({time.monotonic() - began:.0f} s)", flush=True)


@contextlib.contextmanager
def namespace(suffix):
    """Yields the name of a new network namespace."""
    name = f"sunstar-{os.getpid()}-{suffix}"
    run("ip", "netns", "add", name)
    try:
        run("ip", "-n", name, "link", "set", "lo", "up")
        yield name
    finally:
        run("ip", "netns", "delete", name)


@contextlib.contextmanager
def network():
    """Yields a namespace with the bridge `br0` for 10.0.0.0/24. Commands in it act as another host."""
    with namespace("switch") as name:
        run("ip", "-n", name, "link", "add", "br0", "address", "02:00:00:00:00:fe", "up", "type", "bridge")
        run("ip", "-n", name, "address", "add", "10.0.0.254/24", "dev", "br0")
        yield name


def run_in(name, *command, **options):
    return run("ip", "netns", "exec", name, *command, **options)


def curl(name, *arguments):
    return run_in(name, "curl", "--silent", "--max-time", 30, "--noproxy", "*", *arguments)
