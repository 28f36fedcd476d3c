#!/usr/bin/env python3
"""Frameworks on three nodes with --resp-forward, while nodes are killed.

Each program repeats a round of work, checks it, and prints `ok` or what went wrong. All are connected to n2. No round may
fail while n1, a leader, is killed. Then n2 is killed, so rounds may fail, but the programs must recover by themselves.

The table in docs/redis.md says what is expected. Where it names an error, rounds must fail with that error and no other.
Where it says that a tag is needed, the program must work with the tag, and fail without it: with CROSSSLOT, unless
it names other errors.
"""

import argparse
import os
import re
import shutil
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[2] / "support/python"))

from lab import REDIS_PORT, check, is_running, program, run, wait_for
from testbed import Cluster

PROGRAMS = sorted(it.name for it in HERE.glob("*_check.*"))
MANUAL = HERE.parents[3] / "docs/redis.md"
# How each program's row of the table begins, without the version.
ROWS = {"bullmq_check.js": "BullMQ", "celery_check.py": "Celery", "channels_check.py": "Channels",
        "define_command_check.js": "ioredis", "django_check.py": "Django", "dramatiq_check.py": "Dramatiq",
        "flask_limiter_check.py": "Flask-Limiter", "lock_check.py": "redis-py `Lock`",
        "pipeline_check.py": "redis-py `pipeline()`", "rate_limiter_check.js": "rate-limiter-flexible",
        "redlock_check.js": "redlock", "rq_check.py": "RQ", "faststream_check.py": "FastStream",
        "taskiq_check.py": "taskiq"}
ROUNDS = 5
FAILING_ROUNDS = 2
# What a round says when its worker got the error, and logged it.
MISSING_RESULT = {"celery_check.py": "TimeoutError", "rq_check.py": "None"}


def promises(groups, atomic):
    """What the table says of each program with so many groups."""
    section = MANUAL.read_text().split("\n## Frameworks\n")[1].split("\n## ")[0]
    head, _, *rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("|")]
    column = head.index({1: "One group", 3: "Three groups" if atomic else "Three groups, `split`"}[groups])
    cells = {f"{row[0].split()[0]} {row[1]}": row[column] for row in rows}
    found = {name: cells.pop(title) for name in PROGRAMS for title in list(cells) if title.startswith(ROWS[name])}
    check(len(found) == len(rows) == len(PROGRAMS), f"each row needs one program: {cells}, {set(PROGRAMS) - set(found)}")
    return found


def expected_error(promise):
    """What a program without special settings must fail with, if anything, as a pattern."""
    if re.match(r"Works\b", promise):
        return None
    if re.match(r"Needs .* a tag", promise):
        named = re.findall(r"`(.+?)`", promise.partition("or fails with")[2])
        return "|".join(named).upper() or "CROSSSLOT"
    check(re.fullmatch(r"`[A-Z]+`", promise), f"the table says what cannot be checked: {promise}")
    return promise.strip("`")


def install(room):
    """Returns the Python that has the pinned libraries. Those for Node.js are beside it."""
    run(sys.executable, "-m", "venv", room)
    run(str(room / "bin/pip"), "install", "--quiet", "-r", HERE / "requirements.txt")
    for name in "package.json", "package-lock.json":
        shutil.copy(HERE / name, room)
    run("npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", room)
    return room / "bin/python"


class Framework:
    """One program, in a database of its own. It uses the special settings for `groups`: none for one."""

    def __init__(self, cluster, name, database, python, groups):
        self.name, self.output = name, cluster.folder / f"{name}.out"
        environment = os.environ | {"REDIS_URL": f"redis://{cluster[2].host}:{REDIS_PORT}/{database}",
                                    "GROUPS": str(groups), "PYTHONDONTWRITEBYTECODE": "1",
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

    def await_failures(self, error):
        """Waits until most rounds have failed, all of them because of `error`. Returns how many.

        A round of RQ can pass: its keys have random names, which may all belong to one group.
        """
        def failures():
            failed = [it for it in self.rounds() if it != "ok"]
            return len(failed) >= max(FAILING_ROUNDS, self.rounds().count("ok") + 1) and failed

        def logged():
            # A script is loaded after its first call has failed.
            return set(re.findall(r"^[\w.]+Error\b", self.process.log.read_text(), re.M)) - {"redis.exceptions.NoScriptError"}

        failed = wait_for(f"{self.name} fails", failures)
        # redis-py turns the code into the name of a class, such as ClusterCrossSlotError.
        others = {it for it in failed if not re.search(error, it.upper())}
        if others and self.name in MISSING_RESULT and all(MISSING_RESULT[self.name] in it for it in others):
            others = {it for it in wait_for(f"the worker of {self.name} logs an error", logged)
                      if not re.search(error, it.upper())}
        check(not others, f"{self.name} must fail with {error}: {others}")
        return len(failed)


def refusals(sunstar, groups, errors, python):
    """No node is killed here, so that a round has no other reason to fail."""
    with Cluster(sunstar, groups=groups, resp_forward=True, resp_cross_group="split").serve() as cluster:
        for framework in [Framework(cluster, name, database, python, 1) for database, name in enumerate(errors, 1)]:
            count = framework.await_failures(errors[framework.name])
            print(f"groups {groups}, {framework.name} without special settings: {errors[framework.name]} "
                  f"in {count} rounds", flush=True)


def trial(sunstar, groups, names, python, atomic):
    policy = {} if atomic or groups == 1 else {"resp_cross_group": "split"}
    with Cluster(sunstar, groups=groups, resp_forward=True, **policy).serve() as cluster:
        frameworks = [Framework(cluster, name, database, python, 1 if atomic else groups)
                      for database, name in enumerate(names, 1)]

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
    parser.add_argument("--groups", nargs="+", type=int, choices=[1, 3], default=[1, 3], help="one trial for each number")
    parser.add_argument("--atomic", action="store_true", help="three groups with the default --resp-cross-group, not split")
    parser.add_argument("--libraries", type=Path, default=HERE.parents[3] / "target/frameworks",
                        help="where to install them")
    options = parser.parse_args()
    python = install(options.libraries.resolve())
    for groups in [3] if options.atomic else options.groups:
        promised = {name: promise for name, promise in promises(groups, options.atomic).items() if name in options.only}
        if errors := {name: error for name, promise in promised.items() if (error := expected_error(promise))}:
            refusals(options.sunstar, groups, errors, python)
        if names := [name for name, promise in promised.items() if promise.startswith(("Works", "Needs"))]:
            trial(options.sunstar, groups, names, python, options.atomic)


if __name__ == "__main__":
    main()
