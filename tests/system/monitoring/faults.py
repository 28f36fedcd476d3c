"""Ways to harm a test node's network, disk, clock and memory. All need root, and end with the node's cluster."""

import ctypes
import fcntl
import ipaddress
import os
import re
import signal
import time
from pathlib import Path

from lab import PEER_PORT, check, run

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
LIBC = ctypes.CDLL(None)


def enter_namespaces():
    """Gives this process its own network and mounts, so that no filter, mount or open port affects the machine."""
    check(LIBC.unshare(CLONE_NEWNS | CLONE_NEWNET) == 0, "this check needs root")
    run("mount", "--make-rprivate", "/")
    # libfaketime leaves files there when its process is killed.
    run("mount", "-t", "tmpfs", "tmpfs", "/dev/shm")
    run("ip", "link", "set", "lo", "up")
    run("nft", "add table ip faults; add chain ip faults out { type filter hook output priority 0; }")


def mark_senders(cluster):
    """Call before the start. On loopback all callers have one address, so `block` tells them apart by group ID."""
    for node in cluster.nodes:
        node.group_id = 10_000 + int(ipaddress.ip_address(node.host)) % 50_000
        node.wrapper = ["setpriv", f"--regid={node.group_id}", "--keep-groups"]


def block(caller, callee, verdict="drop"):
    run("nft", f"add rule ip faults out meta skgid {caller.group_id} ip daddr {callee.host} tcp dport {PEER_PORT} {verdict}")


def delay_link(node, seconds):
    """Restarts the node behind a proxy that delays what other nodes send to it."""
    node.kill()
    node.start(peer_addr=node.ask("delay_peers", milliseconds=round(seconds * 1000)))


class Disk:
    """A small file system of a node's own. Create it before the node starts."""

    def __init__(self, node):
        self.node, image = node, node.volume.with_suffix(".img")
        run("mkfs.ext4", "-q", "-b", "4096", "-m", "0", image, "300M")
        run("mount", "-o", "loop", image, node.volume)
        node.cluster.callback(run, "umount", "--lazy", node.volume)
        self.handle = os.open(node.volume, os.O_RDONLY)
        node.cluster.callback(os.close, self.handle)

    def fill(self, left_mib):
        space = os.statvfs(self.node.volume)
        with open(self.node.volume / "ballast", "wb") as file:
            os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - (left_mib << 20))

    def freeze(self):
        fcntl.ioctl(self.handle, FIFREEZE)
        self.node.cluster.callback(fcntl.ioctl, self.handle, FITHAW)

    def slow_down(self, seconds):
        def hold():
            fcntl.ioctl(self.handle, FIFREEZE)
            time.sleep(seconds)
            fcntl.ioctl(self.handle, FITHAW)

        self.node.cluster.repeat(0.002, hold)


def fake_clock(node):
    """Call before the start. Returns the file that sets the node's wall clock, in libfaketime's notation."""
    file = node.volume.with_suffix(".clock")
    file.write_text("+0")
    node.environment |= {"LD_PRELOAD": run("faketime", "-m", "now", "printenv", "LD_PRELOAD").strip(),
                         "FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_CACHE_DURATION": "1",
                         "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    return file


def pause(node, seconds):
    node.signal(signal.SIGSTOP)
    time.sleep(seconds)
    node.signal(signal.SIGCONT)


def hang_core(node, core):
    """Stops one thread, as a debugger would."""
    tasks = Path(f"/proc/{node.pid}/task").iterdir()
    thread = next(int(it.name) for it in tasks if (it / "comm").read_text() == f"core-{core}\n")
    for request in PTRACE_SEIZE, PTRACE_INTERRUPT:
        check(LIBC.ptrace(request, thread, None, None) == 0, "ptrace is refused")
    node.cluster.callback(LIBC.ptrace, PTRACE_DETACH, thread, None, None)


def corrupt_memory(node, text):
    """Flips a bit wherever the node's anonymous memory holds `text`."""
    maps = Path(f"/proc/{node.pid}/maps").read_text()
    with open(f"/proc/{node.pid}/mem", "r+b", buffering=0) as memory:
        for region in re.findall(r"^(\w+)-(\w+) rw-p \w+ 00:00 ", maps, re.M):
            start, end = (int(it, 16) for it in region)
            # The allocator reserves far more than a small node uses.
            content = os.pread(memory.fileno(), min(end - start, 256 << 20), start)
            for found in re.finditer(text, content):
                os.pwrite(memory.fileno(), bytes([text[0] ^ 1]), start + found.start())
