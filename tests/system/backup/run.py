#!/usr/bin/env python3
"""Checks backups with real nodes. Exits with 0 only if every named check passes."""

import argparse
import datetime
import json
import os
import pathlib
import random
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.parse

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "support/python"))

from lab import PATIENCE_S, Client, check, is_running, wait_for
from nodes import BackupCluster, attempt, running, succeed

SILENT = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
MANUAL = pathlib.Path(__file__).resolve().parents[3] / "docs" / "backup.md"


def source_cluster(options):
    return BackupCluster(options.sunstar, nodes=options.nodes, cores=1, groups=3)


def target_cluster(options):
    return BackupCluster(options.sunstar, nodes=max(options.nodes - 1, 1), cores=2, groups=8)


def inspect(options, folder, *words):
    return [options.sunstar, "inspect", "backup", folder, *words]


def fill(cluster, mib):
    """Writes values of 1 KiB. Returns the command for a closed loop of reads and writes of them."""
    load = cluster.bench_line("--workload", "mixed", "--keys", mib * 1024, "--value-size", 1024)
    succeed([*load, "--duration", "10ms"])
    return [*load, "--no-preload"]


def await_cuts(follower, count):
    """Returns when the follower has stored so many cuts of moments from now on."""
    now = time.time()
    for line in follower.stderr:
        cut = re.match(r"cut \d+ of (\S+Z)", line)
        count -= bool(cut and seconds_of(cut[1]) > now)
        if count == 0:
            return
    raise AssertionError("the follower has ended")


def seconds_of(text):
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def parts(folder):
    return sorted(folder.glob("*.backup"))


def latency(options, folder):
    """Compares 5-second windows of full load before, during and after the first copy."""
    with source_cluster(options) as source:
        load = fill(source, options.mib)

        def window():
            return succeed([*load, "--duration", "5s", "--seed", random.getrandbits(32)])

        without, copying, begun = [window() for _ in range(3)], [], time.time()
        with running(source.ctl_line("backup", folder)) as backup:
            while backup.poll() is None:
                copying.append(window())
        check(backup.returncode == 0, "the backup failed")
        print(f"the copy ended after {os.path.getmtime(parts(folder)[-1]) - begun:.0f} s")
        without += [window() for _ in range(3)]
    ratio = summarise("copying", copying[:-1] or copying) / summarise("without", without)
    print(f"p99 is {ratio:.2f} times as high")
    check(ratio <= 1.5, "p99 rises by more than half")


def following(options, folder):
    """Measures the same load with and without a follower that has caught up."""
    with source_cluster(options) as source:
        window = [*fill(source, options.mib), "--duration", "5s"]
        summarise("without", [succeed(window) for _ in range(3)])
        with running(source.ctl_line("backup", folder, "--follow", "--max-rate", 0), stderr=subprocess.PIPE) as follower:
            await_cuts(follower, 2)
            summarise("following", [succeed([*window, "--seed", seed]) for seed in (2, 3, 4)])
    print(succeed(inspect(options, folder)))


def summarise(name, windows):
    p99, rate = (statistics.median(window[field] for window in windows) for field in ("p99_us", "ops_per_s"))
    print(f"{name}: medians {rate:.0f} commands/s, p99 {p99:.0f} us, of {[window['p99_us'] for window in windows]}")
    return p99


def shape(options, folder):
    """A backup that began under full load and followed until it ended equals the source, in another shape."""
    with source_cluster(options) as source:
        load = [*fill(source, options.mib), "--duration", "60m"]
        follow = source.ctl_line("backup", folder / "source", "--follow", "--max-rate", 0)
        with running(load, **SILENT) as clients, running(follow, stderr=subprocess.PIPE) as follower:
            await_cuts(follower, 2)
            check(clients.poll() is None, "the load has ended")
            clients.kill()
            await_cuts(follower, 2)
        dump = source.dump()
    with target_cluster(options) as target:
        begun = time.monotonic()
        restored = succeed(target.ctl_line("restore", folder / "source"))
        print(f"restored {restored} in {time.monotonic() - begun:.0f} s")
        check(len(dump) == options.mib * 1024 and target.dump() == dump, "the sorted dumps differ")
        succeed(target.ctl_line("backup", folder / "target", "--max-rate", 0))
    check(succeed(inspect(options, folder / "target"))["digest"] == restored["digest"], "the digests differ")


def seconds(options, folder):
    """Restores random seconds. Each joins the history as reads of all keys at the moment of its cut."""
    history, backup, keys = folder / "history", folder / "backup", 32
    boot = time.time() - time.monotonic()
    begun, ended = record_history(options, history, backup, keys)
    cuts = set()
    records = map(json.loads, history.read_text(encoding="ascii").splitlines())
    names = sorted({record["key"] for record in records if "key" in record})
    check(len(names) == keys, f"the history has the keys {names}")
    with target_cluster(options) as target, open(history, "a", encoding="ascii") as out:
        for second in random.sample(range(int(begun) + 1, int(ended)), options.seconds):
            at = datetime.datetime.fromtimestamp(second, datetime.timezone.utc).isoformat()
            moment = seconds_of(succeed(target.ctl_line("restore", backup, "--replace", "--at", at))["time"])
            check(moment <= second, f"a cut after {at} was restored")
            cuts.add(moment)
            values, micros = dict(target.pairs()), int((moment - boot) * 1e6)
            for key in names:
                # The margin covers the conversion between the two clocks.
                read = {"client": 999, "op": "get", "key": key, "from": micros - 50, "to": micros + 50}
                value = values.pop(urllib.parse.unquote_to_bytes(key), None)
                found = {"outcome": "ok", "read": urllib.parse.quote(value)} if value else {"outcome": "not_found"}
                print(json.dumps(read | found), file=out)
            check(not values, f"keys that nobody wrote: {values}")
    print(f"{options.seconds} seconds, {len(cuts)} different cuts, of {succeed(inspect(options, backup))}")
    subprocess.run([options.checker, history], check=True)


def record_history(options, history, backup, keys):
    """Follows a cluster while slots move, a group with several leaders joins and a node crashes."""
    duration = options.seconds * 5 // 4 + 2
    with source_cluster(options) as source, \
            running(source.ctl_line("backup", backup, "--follow"), stderr=subprocess.PIPE) as follower:
        await_cuts(follower, 1)
        load = source.bench_line("--workload", "mixed", "--keys", keys, "--no-preload", "--in-flight", 8,
                                 "--duration", f"{duration}s", "--history", history)
        begun = time.time()
        with running(load, **SILENT) as clients:
            for change in (["join", "--lanes", options.nodes], ["move", "0-7999", "--to", "g2"], ["leave", "g1"]):
                time.sleep(duration / 5)
                succeed(source.ctl_line(*change))
            time.sleep(duration / 5)
            source.nodes[options.nodes // 2].restart()
            check(clients.wait(PATIENCE_S) == 0, "commands failed")
        ended = time.time()
        await_cuts(follower, 1)
        follower.terminate()
        check(follower.wait(PATIENCE_S) == 0, "the follower does not stop cleanly")
    return begun, ended


def interruptions(options, folder):
    """Kills a backup under load again and again, sometimes with a node, and then its restore."""
    with source_cluster(options) as source:
        load = fill(source, 8 * options.kills + 8)
        with running([*load, "--rate", 200, "--duration", "60m"], **SILENT):
            for kill in range(options.kills):
                count = len(parts(folder))
                backup = source.spawn(f"backup-{kill}", source.ctl_line("backup", folder))
                wait_for("another part", lambda: is_running(backup) and len(parts(folder)) > count)
                time.sleep(random.uniform(0, 0.1))
                if kill % 5 == 2:
                    source.nodes[kill % options.nodes].restart()
                backup.kill()
                backup.wait()
                code, report = attempt(inspect(options, folder))
                check(code == 1 and "is incomplete" in report["message"], report)
        print(f"completed after {options.kills} kills: {succeed(source.ctl_line('backup', folder))}")
        dump = source.dump()
    with target_cluster(options) as target:
        restore = target.spawn("restore", target.ctl_line("restore", folder))
        redis = Client(target[1].host)
        wait_for("restored keys", lambda: is_running(restore) and re.search(rb"db0:keys=\d\d", redis("INFO", "keyspace")))
        restore.kill()
        restore.wait()
        check(redis("EXISTS", "sunstar:restoring"), "the restore was not interrupted")
        succeed(target.ctl_line("restore", folder))
        check(target.dump() == dump, "the sorted dumps differ")


def damage(options, folder):
    """Flips a bit, truncates a part or removes one. `inspect` and `restore` must name it, and change nothing."""
    with source_cluster(options) as cluster:
        for mib in (5, 1):
            fill(cluster, mib)
            succeed(cluster.ctl_line("backup", folder))
        fill(cluster, 6)
        dump = cluster.dump()

        def expect_refusal(part, problem):
            for command in inspect(options, folder), cluster.ctl_line("restore", folder, "--replace"):
                code, report = attempt(command)
                check(code == 1 and f"{part.name} is {problem}" in report["message"], report)

        for part in random.choices(parts(folder), k=options.flips):
            sound = part.read_bytes()
            at = random.randrange(len(sound))
            for damaged in sound[:at] + bytes([sound[at] ^ 1 << at % 8]) + sound[at + 1:], sound[:at]:
                part.write_bytes(damaged)
                expect_refusal(part, "damaged")
            part.write_bytes(sound)
        succeed(inspect(options, folder))
        for part in reversed(parts(folder)[:-1]):
            part.unlink()
            expect_refusal(part, "missing")
        check(cluster.dump() == dump, "a refused restore has changed the cluster")


def manual(options, folder):
    """Runs the shell examples of the manual as they stand, with rclone as the S3 server."""
    (folder / "s3" / "backups").mkdir(parents=True)

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex((host, 7404)) == 0

    with source_cluster(options) as source, target_cluster(options) as target:
        host = source.new_host()
        source.spawn("s3", [options.rclone, "serve", "s3", folder / "s3", "--addr", f"{host}:7404", "--auth-key", "key,secret"])
        wait_for("the S3 server", listens)
        fill(source, 5)
        # Nothing is inherited, so that no real account can be reached.
        environment = {"PATH": f"{os.path.dirname(options.sunstar)}:{os.defpath}", "BACKUPS": folder / "backups",
                       "CLUSTER": source.admins, "NEW_CLUSTER": target.admins,
                       "AWS_ENDPOINT": f"http://{host}:7404", "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1",
                       "AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}
        for example in re.findall(r"```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL):
            subprocess.run(["sh", "-ec", example], env=environment, check=True, timeout=PATIENCE_S)
            if "ctl restore" in example:
                check(target.dump() == source.dump(), "the sorted dumps differ")
                fill(source, 6)


def main():
    checks = {it.__name__: it for it in (manual, shape, seconds, interruptions, damage, latency, following)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", type=os.path.abspath, help="the program, named sunstar")
    parser.add_argument("checks", nargs="+", choices=checks)
    parser.add_argument("--checker", default="sunstar-check", help="the program that `seconds` needs")
    parser.add_argument("--rclone", default="rclone", help="the program that `manual` needs: 1.65 or later")
    parser.add_argument("--nodes", type=int, default=3, help="of the source; the target has one less, or one")
    parser.add_argument("--mib", type=int, default=32, help="data for `shape`, `latency` and `following`")
    parser.add_argument("--seconds", type=int, default=8, help="how many to restore")
    parser.add_argument("--kills", type=int, default=5, help="how often to interrupt")
    parser.add_argument("--flips", type=int, default=10, help="how many places to damage")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    random.seed(options.seed)
    for name in options.checks:
        with tempfile.TemporaryDirectory(prefix="sunstar-backup-") as folder:
            checks[name](options, pathlib.Path(folder))
        print(f"{name}: passed", flush=True)


main()
