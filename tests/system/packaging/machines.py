"""Debian virtual machines with systemd, controlled through QEMU's guest agent."""

import base64
import contextlib
import json
import socket
import subprocess
import time

from lab import CACHE, SUITE, curl, eventually, expect, run

SYSTEM = CACHE / "debian"
INSTALLED = "linux-image-cloud-amd64,systemd-sysv,udev,dbus,iproute2,qemu-guest-agent,zstd"
# The machines have no way out, so a repository on their disks offers these.
AVAILABLE = "prometheus redis-tools"
REPOSITORY = f"""set -e
mkdir -p "$1/repository/partial"
env -u APT_CONFIG chroot "$1" apt-get install -y --download-only --no-install-recommends \
    -o Dir::Cache::Archives=/repository {AVAILABLE}
cd "$1/repository"
dpkg-scanpackages . >Packages
"""
KERNEL_OPTIONS = (
    "root=/dev/vda rw console=ttyS0 net.ifnames=0 panic=-1"
    # Page table isolation is slow to emulate, and on a busy host the timer check and the usual timeouts fail.
    " nopti no_timer_check systemd.default_timeout_start_sec=900"
)
PATIENCE_S = 900


def bootstrap(folder):
    if SYSTEM.exists():
        return
    root = folder / "root"
    run("mmdebstrap", "--variant=minbase", f"--include={INSTALLED}", f"--customize-hook={REPOSITORY}", SUITE, root)
    (root / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/repository ./\n")
    (root / "etc/resolv.conf").write_text("")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    run("chroot", root, "apt-get", "update")
    root.rename(SYSTEM)


def make_disk(package, folder):
    """Writes the disk that all machines start from, with `package` in /root."""
    copy = SYSTEM / "root" / package.name
    copy.write_bytes(package.read_bytes())
    try:
        run("mkfs.ext4", "-q", "-d", SYSTEM, folder / "disk", "6G")
    finally:
        copy.unlink()


class Machine:
    """The host 10.0.0.`number`."""

    def __init__(self, number, switch, folder, accelerator):
        self.number, self.switch, self.agent_path = number, switch, f"{folder}/agent{number}"
        tap = f"tap{number}"
        run("ip", "-n", switch, "tuntap", "add", tap, "mode", "tap")
        run("ip", "-n", switch, "link", "set", tap, "up", "master", "br0")
        self.process = subprocess.Popen([
            "ip", "netns", "exec", switch, "qemu-system-x86_64", "-nodefaults", "-display", "none", "-m", "1G",
            "-accel", accelerator, "-cpu", "Westmere", "-device", "virtio-rng",
            "-no-reboot", "-serial", f"file:{CACHE}/host{number}.log",
            "-kernel", SYSTEM / "vmlinuz", "-initrd", SYSTEM / "initrd.img", "-append", KERNEL_OPTIONS,
            "-drive", f"file={folder}/disk,format=raw,if=virtio,snapshot=on",
            "-nic", f"tap,ifname={tap},script=no,downscript=no,model=virtio,mac=02:00:00:00:00:0{number}",
            "-chardev", f"socket,id=agent,path={self.agent_path},server=on,wait=off",
            "-device", "virtio-serial", "-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0",
        ])

    def close(self):
        self.process.kill()
        self.process.wait()

    def await_boot(self):
        eventually(self.ask, "guest-ping", {}, 3, patience=PATIENCE_S)
        eventually(self.shell, f"ip link set eth0 up; ip address add 10.0.0.{self.number}/24 dev eth0")

    def shell(self, script):
        """Runs a script as root, and returns its output. Each of its commands must succeed."""
        arguments = ["-ec", f"exec 2>&1; cd /root; export DEBIAN_FRONTEND=noninteractive\n{script}"]
        process = self.ask("guest-exec", {"path": "timeout", "arg": [str(PATIENCE_S), "bash", *arguments],
                                          "capture-output": True})
        while not (status := self.ask("guest-exec-status", process))["exited"]:
            time.sleep(1)
        output = base64.b64decode(status.get("out-data", "")).decode().strip()
        expect(status.get("exitcode") == 0, f"host {self.number} failed to run:\n{script}\n{output}")
        return output

    def fetch(self, *arguments):
        """Runs curl on another host of this machine's network."""
        return curl(self.switch, *arguments)

    def ask(self, command, arguments, timeout=PATIENCE_S):
        if self.process.poll() is not None:
            raise SystemExit(f"the QEMU of host {self.number} has exited")
        request, reply = {"execute": command, "arguments": arguments, "id": time.monotonic_ns()}, {}
        with contextlib.suppress(OSError, ValueError), socket.socket(socket.AF_UNIX) as agent:
            agent.settimeout(timeout)
            agent.connect(self.agent_path)
            agent.sendall(json.dumps(request).encode())
            # Requests that timed out during the boot may still be answered.
            reply = next((each for each in map(json.loads, agent.makefile()) if each.get("id") == request["id"]), {})
        expect("return" in reply, f"host {self.number}: no answer to {command}: {reply}")
        return reply["return"]
