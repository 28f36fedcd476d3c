"""Causes each trouble of `cases.py` in a cluster of its own, and records what the page, the probes and the alerts say."""

import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from cases import CASES, SCRAPE_ALERTS
from faults import enter_namespaces
from lab import check, wait_for
from testbed import Cluster, Scope
from page import open_tab, shows
from prometheus import Prometheus, alert_of

HEAD = """# What Sunstar says when something is wrong

Written by `tests/system/monitoring/run.py troubles --report`; see [Testing](../../../docs/contributing/testing.md#monitoring) for the method.
{summary}.

The page and `ctl health` asked n1, and `/health` asked the node that reports the problem. The table quotes only the expected
problem, although most troubles raise several.

| Trouble | Page | `/health` | `ctl health` | Alert |
|---|---|---|---|---|
"""


class Browser:
    """One tab for all cases. Playwright must stay on one thread."""

    def __init__(self, scope):
        self.thread, opening = scope.enter_context(ThreadPoolExecutor(1)), open_tab()
        self.tab = self.thread.submit(opening.__enter__).result()
        scope.callback(lambda: self.thread.submit(opening.__exit__, None, None, None).result())

    def read(self, node, rule):
        """The verdict and the rule's first problem, if the page shows one."""
        def visit():
            self.tab.goto(f"http://{node.admin}/")
            verdict = shows(self.tab, "#health[class] #verdict")
            lines = self.tab.locator(f"[data-rule={rule}] p").all_inner_texts()
            return lines and f"{verdict}: {lines[0].split(' · ')[0]}"

        return self.thread.submit(visit).result()


def check_troubles(options):
    """Causes many troubles on real nodes, and fails if the page, `ctl health` or the alerts miss one. Needs root."""
    cases = [it for it in CASES if re.search(options.only, f"{it.title} {it.rule}")]
    check(cases, "no case matches")
    enter_namespaces()
    with Scope() as scope:
        prometheus, browser = Prometheus(scope, "4s", hold="0s"), Browser(scope)
        pool = scope.enter_context(ThreadPoolExecutor(options.jobs))
        rows = list(pool.map(lambda case: run_case(case, options.sunstar, prometheus, browser), cases))
    if options.report:
        update_report(options.report, {case.title: row for case, row in zip(cases, rows)})
    check(all(rows), f"{rows.count(None)} of {len(rows)} cases failed")
    print(summary_of(cases))


def update_report(file, new_rows):
    """Keeps the rows of cases that did not run, and drops those of cases that failed."""
    lines = file.read_text().splitlines() if file.exists() else []
    rows = {line.split("|")[1].strip(): line for line in lines if line.startswith("|")} | new_rows
    cases = [it for it in CASES if rows.get(it.title)]
    file.write_text(HEAD.format(summary=summary_of(cases)) + "".join(f"{rows[it.title]}\n" for it in cases))


def summary_of(cases):
    kinds, alerts = {it.cause for it in cases}, {it.rule for it in cases}
    return f"{len(cases)} cases: {len(kinds)} kinds of trouble and their variants, under {len(alerts)} alerts"


def run_case(case, path, prometheus, browser):
    """Returns the case's row of the report, or None if it failed."""
    with Cluster(path, **case.shape) as cluster:
        try:
            job = prometheus.watch(cluster)
            case.cause(cluster, *case.arguments)
            cells = read_outage(cluster) if case.rule in SCRAPE_ALERTS else read_problem(cluster, case.rule, browser)
            alert = alert_of(case.rule)
            wait_for(f"{alert} fires", lambda: alert in prometheus.alerts(job))
        except Exception as error:  # The other cases go on, and the run fails at its end.
            logs = [f"{log.name}: {line}" for log in sorted(cluster.folder.glob("*.log"))
                    for line in log.read_text().splitlines()[-3:]]
            print(f"FAILED {case.title}: {error}; firing: {prometheus.alerts(job)}", *logs, sep="\n    ", flush=True)
            return None
    row = f"| {' | '.join((case.title, *cells, alert))} |"
    print(row, flush=True)
    return row


def read_problem(cluster, rule, browser):
    problem = wait_for(f"n1 knows of {rule}", lambda: cluster[1].problem(rule))
    page = wait_for("the page shows it", lambda: browser.read(cluster[1], rule))
    probe = wait_for("/health says so", lambda: read_probe(cluster[problem["nodes"][0]], problem))
    return page, probe, wait_for("`ctl health` says so", lambda: read_ctl(cluster, rule))


def read_probe(node, problem):
    def wording(text):
        return re.sub(r"\d+", "", text)

    health = node.json("/health")
    if not health["healthy"]:
        return "503"
    if wording(problem["message"]) in map(wording, health["warnings"]):
        return "200, warning"
    return problem["severity"] == "notice" and "200"


def read_ctl(cluster, rule):
    command = [cluster.program, "ctl", "health", "--output", "json", "--admin-addr", cluster[1].admin]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        return f"exit {done.returncode}"
    return any(f"({rule} on " in it for it in json.loads(done.stdout)["warnings"]) and "exit 0, warning"


def read_outage(cluster):
    """No node is left to serve a page or a probe."""
    said = read_ctl(cluster, None)
    check(said == "exit 3", f"`ctl health`: {said}")
    return "not served", "not served", said
