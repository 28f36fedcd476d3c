#!/usr/bin/env python3
"""Times frameworks with their default settings on three groups and on one, and prints the ratios.

Both clusters have three nodes on this machine. The programs are connected to n1, which leads the only group of the one.
They take turns on the two clusters, so that a change in the machine's load affects both.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "support/python"))

from lab import PATIENCE_S, REDIS_PORT, check, program, wait_for
from run import install
from testbed import Cluster

HERE = Path(__file__).resolve().parent
PROGRAMS = {"RQ": "rq_check.py", "Celery": "celery_check.py", "BullMQ": "bullmq_check.js",
            "Dramatiq": "dramatiq_check.py", "Channels": "channels_check.py"}
TURNS = [1, 3, 3, 1]


def rate(cluster: Cluster, name: str, database: int, python: Path, seconds: float) -> float:
    """Jobs or messages a second."""
    environment = os.environ | {"REDIS_URL": f"redis://{cluster[1].host}:{REDIS_PORT}/{database}", "GROUPS": "1",
                                "TIMED_SECONDS": str(seconds), "PYTHONDONTWRITEBYTECODE": "1",
                                "NODE_PATH": str(python.parents[1] / "node_modules")}
    interpreter = python if name.endswith(".py") else program("node")
    process = cluster.spawn(name, [interpreter, HERE / name], stdout=subprocess.PIPE, env=environment)
    output, _ = process.communicate(timeout=seconds + PATIENCE_S)
    check(process.returncode == 0, f"{name} ended with {process.returncode}")
    return float(output)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", type=program, help="the server program")
    parser.add_argument("--only", nargs="+", choices=list(PROGRAMS), default=list(PROGRAMS))
    parser.add_argument("--seconds", type=float, default=4, help="of each turn; a program has two on each cluster")
    parser.add_argument("--libraries", type=Path, default=HERE.parents[3] / "target/frameworks",
                        help="where to install them")
    options = parser.parse_args()
    python = install(options.libraries.resolve())
    with (Cluster(options.sunstar, groups=1, resp_forward=True).serve() as one,
          Cluster(options.sunstar, groups=3, resp_forward=True).serve() as three):
        clusters = {1: one, 3: three}
        wait_for("n1 leads", lambda: one.leader() is one[1])
        print(f"{'Jobs a second':14}{'One group':>12}{'Three groups':>14}{'Ratio':>8}")
        for at, title in enumerate(options.only):
            rates = dict.fromkeys(clusters, 0.0)
            for turn, groups in enumerate(TURNS):
                # No turn finds the keys of an earlier one.
                database = 1 + 2 * at + turn // 2
                rates[groups] += rate(clusters[groups], PROGRAMS[title], database, python, options.seconds) / 2
            print(f"{title:14}{rates[1]:12.0f}{rates[3]:14.0f}{rates[3] / rates[1]:8.2f}", flush=True)


if __name__ == "__main__":
    main()
