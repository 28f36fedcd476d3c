#!/usr/bin/env python3
"""Tests the image, the seccomp profile and the Kubernetes manifests, without Docker or Kubernetes.

    tests/system/packaging/containers.py SERVER

Needs root, a `sunstar` binary that runs on Debian 12, the programs named in `main`, and PyYAML.
"""

import contextlib
import re
import sys
import tempfile
from pathlib import Path

from lab import CACHE, PACKAGING, eventually, expect, need, network, run, run_in, run_steps
from pods import NAMESPACE, PASSWORD, Pod, build_image

# Enough to reach every group.
KEYS = [f"key{number}" for number in range(40)]


class Cluster:
    def __init__(self, image, switch, folder):
        *self.pods, self.spare = (Pod(ordinal, image, switch, folder) for ordinal in range(4))
        self.switch, self.hosts, self.increments = switch, folder / "hosts", 0
        self.hosts.touch()

    def update_dns(self):
        service = f"sunstar.{NAMESPACE}.svc"
        self.hosts.write_text("".join(f"{pod.address} {pod.host} {service}\n" for pod in self.pods))

    def redis(self, pod, commands):
        client = ["redis-cli", "-h", pod.address, "-a", PASSWORD]
        return run_in(self.switch, *client, input="\n".join(commands), timeout=120)

    def anonymous_ping(self, pod):
        return run_in(self.switch, "redis-cli", "-h", pod.address, "PING", timeout=120)

    def ctl(self, *arguments):
        addresses = ",".join(f"{pod.host}:7402" for pod in self.pods)
        return self.pods[0].sunstar("ctl", *arguments, "--admin-addr", addresses)

    def expect_leaders_everywhere(self):
        """Only then are commands forwarded to a pod that has moved."""
        status = self.ctl("status")
        expect(len(set(re.findall(r"g[1-9] +(n\d) +leader", status))) == len(self.pods), status)

    def verify(self):
        """Waits for health, then increments every key through every pod: no write may fail, be lost or repeat."""
        for pod in self.pods:
            await_probe(pod, "readiness", 200)
        eventually(self.ctl, "health")
        eventually(self.expect_leaders_everywhere)
        for pod in self.pods:
            self.increments += 1
            replies = self.redis(pod, [f"INCR {key}" for key in KEYS])
            expect(replies.split() == [str(self.increments)] * len(KEYS), f"{pod.name}: {replies}")


def await_probe(pod, kind, status):
    eventually(lambda: expect(pod.probe(kind) == status, f"{pod.name}: the {kind} probe is not {status}"))


def as_docker_runs(pod, spec):
    _, config = pod.image
    spec["process"].update(args=config["Entrypoint"] + config["Cmd"], env=config["Env"], noNewPrivileges=False)


def manifests_match_their_schemas(_):
    run("kubernetes-validate", "--strict", *PACKAGING.glob("kubernetes/*.yaml"))


def a_profile_without_io_uring_is_explained(cluster):
    pod = cluster.spare

    def block(spec):
        as_docker_runs(pod, spec)
        seccomp = spec["linux"]["seccomp"]
        seccomp["syscalls"] = [rule for rule in seccomp["syscalls"] if "io_uring_setup" not in rule["names"]]

    pod.start(9, block)
    await_probe(pod, "readiness", 200)
    expect("running on epoll" in pod.log() and "seccomp profile" in pod.log(), pod.log())
    pod.vanish()


def the_image_runs_one_protected_node(cluster):
    pod = cluster.spare
    pod.start(9, lambda spec: as_docker_runs(pod, spec))
    await_probe(pod, "readiness", 200)
    reply = cluster.anonymous_ping(pod)
    expect(reply.startswith("DENIED"), f"another host is served without a password: {reply}")
    report = pod.sunstar("check")
    expect("--smp 1," in report, f"the CPU quota is ignored: {report}")
    pod.sunstar("bench", "--target", "127.0.0.1:7400", "--duration", "1s")
    expect(pod.terminate() == 0, "SIGTERM did not stop process 1 cleanly")
    pod.replace_volume()


def a_first_start_survives_until_names_resolve(cluster):
    for number, pod in enumerate(cluster.pods, 1):
        pod.start(number)
        await_probe(pod, "startup", 200)
    for pod in cluster.pods:
        expect((pod.probe("liveness"), pod.probe("readiness")) == (200, 503), f"{pod.name}: wrong probes")
    cluster.update_dns()
    cluster.verify()
    reply = cluster.anonymous_ping(cluster.pods[0])
    expect(reply.startswith("NOAUTH"), f"the Secret's password is not required: {reply}")


def every_node_has_the_zone_of_its_pod(cluster):
    lines = [f"the loss of zone {pod.zone} (n{number})" for number, pod in enumerate(cluster.pods, 1)]
    eventually(lambda: expect(all(line in cluster.ctl("health") for line in lines), "a node has no zone"))


def a_rolling_update_changes_every_address(cluster):
    for number, pod in enumerate(reversed(cluster.pods), 11):
        expect(pod.terminate() == 0, f"{pod.name} did not stop cleanly")
        pod.start(number)
        cluster.update_dns()
        cluster.verify()


def ordinal_zero_vanishes_and_returns_elsewhere(cluster):
    cluster.pods[0].vanish()
    cluster.pods[0].start(21)
    cluster.update_dns()
    cluster.verify()


def two_pods_swap_addresses_while_dns_is_stale(cluster):
    pair = cluster.pods[:2]
    numbers = [int(pod.address.split(".")[-1]) for pod in reversed(pair)]
    for pod in pair:
        pod.vanish()
    for pod, number in zip(pair, numbers):
        pod.start(number)
    eventually(lambda: expect("node n1 was meant" in pair[1].log(), "nobody called the stale address"))
    cluster.update_dns()
    cluster.verify()


def a_lost_volume_is_replaced(cluster):
    pod = cluster.pods[1]
    pod.vanish()
    pod.replace_volume()
    pod.start(31)
    cluster.update_dns()
    await_probe(pod, "startup", 200)
    eventually(cluster.pods[0].sunstar, "ctl", "member", "replace", "n2")
    cluster.verify()


def a_fourth_pod_joins_and_leaves(cluster):
    cluster.spare.start(41)
    cluster.pods.append(cluster.spare)
    cluster.update_dns()
    cluster.verify()
    cluster.pods[0].sunstar("ctl", "decommission", "n4")
    cluster.pods.pop().terminate()
    cluster.verify()


STEPS = [
    manifests_match_their_schemas,
    a_profile_without_io_uring_is_explained,
    the_image_runs_one_protected_node,
    a_first_start_survives_until_names_resolve,
    every_node_has_the_zone_of_its_pod,
    a_rolling_update_changes_every_address,
    ordinal_zero_vanishes_and_returns_elsewhere,
    two_pods_swap_addresses_while_dns_is_stale,
    a_lost_volume_is_replaced,
    a_fourth_pod_joins_and_leaves,
]


def main(server):
    need("buildah", "curl", "ip", "kubernetes-validate", "mmdebstrap", "redis-cli", "runc")
    CACHE.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=CACHE)))
        cluster = Cluster(build_image(server, folder), stack.enter_context(network()), folder)
        for pod in [*cluster.pods, cluster.spare]:
            stack.callback(lambda pod=pod: (CACHE / f"{pod.name}.log").write_text(pod.log()))
            stack.callback(pod.vanish)
        print(f"The pods' logs will be in {CACHE}", flush=True)
        run_steps(STEPS, cluster)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
