#!/usr/bin/env python3
"""Frameworks on three nodes with --resp-forward, while nodes are killed.

Each program repeats a round of work, checks it, and prints `ok` or what went wrong. All are connected to n2. No round may
fail while n1, a leader, is killed. Then n2 is killed, so rounds may fail, but the programs must recover by themselves.
"""

import argparse
import os
import shutil
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1]))

from lab import REDIS_PORT, Cluster, check, is_running, program, run, wait_for

PROGRAMS = sorted(it.name for it in HERE.glob("*_check.*"))
# RQ watches several keys, whose names it does not let anybody choose.
NEED_ONE_GROUP = ["rq_check.py"]
ROUNDS = 5


def install(room):
    """Returns the Python that has the pinned libraries. Those for Node.js are beside it."""
    run(sys.executable, "-m", "venv", room)
    run(str(room / "bin/pip"), "install", "--quiet", "-r", HERE / "requirements.txt")
    for name in "package.json", "package-lock.json":
        shutil.copy(HERE / name, room)
    run("npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", room)
    return room / "bin/python"


class Framework:
    """One program, in a database of its own."""

    def __init__(self, cluster, name, database, python):
        self.name, self.output = name, cluster.folder / f"{name}.out"
        environment = os.environ | {"REDIS_URL": f"redis://{cluster[2].host}:{REDIS_PORT}/{database}",
                                    "GROUPS": str(cluster[2].flags["groups"]), "PYTHONDONTWRITEBYTECODE": "1",
                                    "NODE_PATH": str(python.parents[1] / "node_modules")}
        with self.output.open("w") as output:
            self.process = cluster.spawn(name, [python if name.endswith(".py") else program("node"), HERE / name],
                                         stdout=output, env=environment)
        self.judged = 0

    def rounds(self):
        """The outcomes that have not been judged yet."""
        is_running(self.process)
        return self.output.read_text().split("\n")[self.judged:-1]

    def await_right_rounds(self):
        """Judges all rounds so far and some more."""
        wanted = len(self.rounds()) + ROUNDS
        wait_for(f"{self.name} goes on", lambda: len(self.rounds()) >= wanted)
        rounds = self.rounds()
        check(set(rounds) == {"ok"}, f"{self.name}: {set(rounds) - {'ok'}}")
        self.judged += len(rounds)

    def await_recovery(self):
        """Passes over the rounds up to the first right one that began after this call. Returns how many failed."""
        later = len(self.rounds()) + 1
        wait_for(f"{self.name} recovers", lambda: "ok" in self.rounds()[later:])
        passed = self.rounds()[:self.rounds().index("ok", later)]
        self.judged += len(passed)
        return sum(it != "ok" for it in passed)


def trial(sunstar, groups, names, python):
    with Cluster(sunstar, groups=groups, resp_forward=True).serve() as cluster:
        frameworks = [Framework(cluster, name, database, python) for database, name in enumerate(names, 1)]

        def all_work():
            for framework in frameworks:
                framework.await_right_rounds()

        all_work()
        wait_for("n1 leads", lambda: cluster.leader() is cluster[1])
        cluster[1].kill()
        all_work()
        cluster[1].start()
        cluster.await_service()
        all_work()
        cluster[2].restart()
        cluster.await_service()
        failed = [framework.await_recovery() for framework in frameworks]
        all_work()
        for framework, count in zip(frameworks, failed):
            print(f"groups {groups}, {framework.name}: {framework.judged} rounds; none failed with the leader, "
                  f"{count} with its own node", flush=True)
        for framework in frameworks:
            framework.process.kill()
        cluster.check_states()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", type=program, help="the server program")
    parser.add_argument("--only", nargs="+", choices=PROGRAMS, default=PROGRAMS)
    parser.add_argument("--groups", nargs="+", type=int, default=[1, 3], help="one trial for each number")
    parser.add_argument("--libraries", type=Path, default=HERE.parents[2] / "target/frameworks",
                        help="where to install them")
    options = parser.parse_args()
    python = install(options.libraries.resolve())
    for groups in options.groups:
        trial(options.sunstar, groups, [it for it in options.only if groups == 1 or it not in NEED_ONE_GROUP], python)


if __name__ == "__main__":
    main()
