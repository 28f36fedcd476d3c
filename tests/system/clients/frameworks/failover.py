#!/usr/bin/env python3
"""Clients that find their server by Sentinel, while each of three nodes is killed in turn.

Each program in sentinel/ repeats a round of work, and prints when each right one began. One that began after a kill
must have ended within five seconds of it.
"""

import argparse
import os
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "support/python"))

from lab import REDIS_PORT, check, is_running, program, wait_for
from run import install
from testbed import Cluster, Process

HERE = Path(__file__).resolve().parent
BOUND_S = 5


def start(cluster: Cluster, path: Path, python: Path, password: str = "") -> Process:
    sentinels = " ".join(f"{node.host}:{REDIS_PORT}" for node in cluster.nodes)
    environment = os.environ | {"SENTINELS": sentinels, "PASSWORD": password, "PYTHONDONTWRITEBYTECODE": "1",
                                "NODE_PATH": str(python.parents[1] / "node_modules")}
    command = [python if path.suffix == ".py" else program({".js": "node", ".rb": "ruby"}[path.suffix]), path]
    with (cluster.folder / f"{path.name}.out").open("w") as output:
        return cluster.spawn(path.name, command, stdout=output, env=environment)


def await_rounds(processes: list[Process]) -> dict[str, float]:
    """Seconds until each program has done a round that begins from now on."""
    since, waits = time.time(), dict[str, float]()

    def have_all_served() -> bool:
        for process in filter(is_running, processes):
            if any(float(it) > since for it in process.log.with_suffix(".out").read_text().split("\n")[-2:-1]):
                waits.setdefault(process.log.stem, time.time() - since)
        return len(waits) == len(processes)

    wait_for("all programs are served", have_all_served)
    return waits


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", type=program, help="the server program")
    parser.add_argument("--libraries", type=Path, default=HERE.parents[3] / "target/frameworks",
                        help="where to install them")
    options = parser.parse_args()
    python = install(options.libraries.resolve())
    with Cluster(options.sunstar, groups=None, resp_forward=True).serve() as cluster:
        processes = [start(cluster, path, python) for path in sorted(HERE.glob("sentinel/*_check.*"))]
        await_rounds(processes)
        for node in 2 * cluster.nodes:
            node.kill()
            waits = await_rounds(processes)
            print(f"{node.name} is killed:", ", ".join(f"{name} {waits[name]:.1f} s" for name in sorted(waits)))
            check(max(waits.values()) < BOUND_S, f"not all were served again within {BOUND_S} s")
            node.start()
            cluster.await_service()
            await_rounds(processes)
        cluster.check_states()


if __name__ == "__main__":
    main()
