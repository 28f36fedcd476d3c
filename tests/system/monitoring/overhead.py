"""What scraping and an open status page cost, at the loads of `compare etcd`."""

import contextlib
import functools
import statistics

from testbed import Cluster, Scope
from page import open_tab, shows

LOADS = [(workload, in_flight) for in_flight in (1, 64, 512) for workload in ("put", "get")]


@contextlib.contextmanager
def watching(cluster, tab):
    with Scope() as scope:
        for node in cluster.nodes:
            scope.repeat(1, functools.partial(node.get, "/metrics?groups=1"))
        tab.click("text=Resume")
        yield
        tab.click("text=Pause")


def measure_overhead(options):
    """Compares throughput with and without a scrape of every node each second and an open page."""
    with Cluster(options.sunstar, groups=1, log_segment_bytes="64MiB") as cluster, open_tab() as tab:
        cluster.start()
        cluster.bench("--workload get --duration 1s")
        tab.goto(f"http://{cluster[1].admin}/")
        shows(tab, "#verdict", "Healthy")
        tab.click("text=Pause")
        rates = {(load, is_watched): [] for load in LOADS for is_watched in (False, True)}
        for number in range(options.rounds):
            # Alternating the order cancels a drift of the machine.
            for is_watched in (False, True) if number % 2 else (True, False):
                with watching(cluster, tab) if is_watched else contextlib.nullcontext():
                    for load in LOADS:
                        report = cluster.bench("--workload {} --in-flight {} --no-preload --duration 2s".format(*load))
                        rates[load, is_watched].append(report["ops"] / 2)
    print("| Operation | In flight | Unwatched | Watched | Ratio (range) |\n|---|---:|---:|---:|---|")
    for load in LOADS:
        ratios = [watched / plain for plain, watched in zip(rates[load, False], rates[load, True])]
        plain, watched, ratio = map(statistics.median, (rates[load, False], rates[load, True], ratios))
        print(f"| {load[0]} | {load[1]} | {plain:,.0f} | {watched:,.0f} | {ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |")
