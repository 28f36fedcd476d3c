#!/usr/bin/env python3
"""A real job queue's workers run jobs while the queue's slot moves and its leaders are killed. Each must run once."""

import argparse
import collections
import importlib
import itertools
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from once import connect
from servers import Cluster, check, wait_for

PRODUCERS = 4


def enqueue_under_faults(cluster, app, jobs, done):
    """Returns how many leaders were killed."""
    victims, kills = itertools.cycle(app.VICTIMS), 0
    with ThreadPoolExecutor(PRODUCERS) as pool:
        sent = [pool.submit(app.enqueue, number) for number in range(jobs)]
        wait_for("a worker runs a job", done)
        while not kills or not sent[-1].done():
            cluster.kill_leader(app.KEY, next(victims))
            kills += 1
    for future in sent:
        future.result()
    return kills


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sunstar", help="the server program")
    parser.add_argument("queue", choices=["celery", "huey"])
    parser.add_argument("--jobs", type=int, default=10_000)
    options = parser.parse_args()
    with Cluster(options.sunstar, 3) as cluster:
        path = cluster.folder / "done"
        os.environ.update(HOSTS=" ".join(cluster.hosts), DONE=str(path))
        app = importlib.import_module(f"{options.queue}_app")

        def done():
            return collections.Counter(path.read_text().split())

        workers = [cluster.spawn(name, [sys.executable, "-m", *app.WORKER], cwd=Path(__file__).parent)
                   for name in ("first", "second")]
        kills = enqueue_under_faults(cluster, app, options.jobs, done)
        wait_for("the queue is empty", lambda: connect(cluster.hosts[0]).llen(app.KEY) == 0)
        wait_for("no job is lost", lambda: len(done()) == options.jobs, 20)
        for worker in workers:
            worker.kill()
        check(done().total() == options.jobs, f"jobs ran more than once: {done().most_common(9)}")
        cluster.check_states()
        print(f"{options.queue}: {options.jobs} jobs, each run once; {kills} leaders killed")


if __name__ == "__main__":
    main()
