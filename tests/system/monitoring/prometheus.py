"""A real Prometheus with the shipped configuration, and the checks that need it."""

import json
import re
import time
import urllib.parse
from pathlib import Path

from lab import check, get, program, run, wait_for
from testbed import Cluster, Scope

HERE = Path(__file__).resolve().parents[3] / "tools/monitoring"
ALERTS = (HERE / "alerts.yml").read_text()


class Prometheus:
    """Runs until `scope` ends. `hold` replaces the `for` of every alert."""

    def __init__(self, scope, interval="15s", hold=None, groups=False):
        self.folder, self.address = scope.folder, f"{scope.new_host()}:9090"
        text = (HERE / "prometheus.yml").read_text().replace("15s", interval)
        discovery = "file_sd_configs: [{files: ['*.json']}]" + ("\n    params: {groups: ['1']}" if groups else "")
        text, count = re.subn(r"static_configs:.*?\]", discovery, text, flags=re.S)
        check(count == 1, "the example has one list of targets")
        (self.folder / "prometheus.yml").write_text(text)
        (self.folder / "alerts.yml").write_text(re.sub(r" for: \w+", f" for: {hold}", ALERTS) if hold else ALERTS)
        scope.spawn("prometheus", [program("prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=series",
                                   f"--web.listen-address={self.address}"], cwd=self.folder)

    def watch(self, cluster):
        """Scrapes `cluster` until it ends, and returns the name of its job."""
        job = f"sunstar-{cluster.folder.name}"
        draft, file = self.folder / job, self.folder / f"{job}.json"
        draft.write_text(json.dumps([{"targets": [it.admin for it in cluster.nodes], "labels": {"job": job}}]))
        draft.rename(file)
        cluster.callback(file.unlink)
        return job

    def query(self, expression):
        answer = json.loads(get(f"http://{self.address}/api/v1/query?query={urllib.parse.quote(expression)}"))
        check(answer["status"] == "success", f"{expression}: {answer}")
        return answer["data"]["result"]

    def value(self, expression):
        return next((float(it["value"][1]) for it in self.query(expression)), None)

    def alerts(self, job, state="firing", over=""):
        return sorted({it["metric"]["alertname"] for it in self.query(f'ALERTS{{job="{job}",alertstate="{state}"}}{over}')})


def alert_of(rule):
    return "Sunstar" + rule.title().replace("_", "")


def check_metrics(options):
    """Checks the metrics, the alert rules and the dashboard's queries with promtool and Prometheus."""
    run("promtool", "check", "config", HERE / "prometheus.yml")
    check_alert_timing()
    with Cluster(options.sunstar) as cluster:
        prometheus = Prometheus(cluster, "1s", hold="0s", groups=True)
        job = prometheus.watch(cluster)
        cluster.start()
        sent = cluster.bench("--rate 500 --duration 1s")["ops"]
        counted = 'sum(sunstar_commands_total{command="put",outcome="ok"})'
        # The load reports only the commands that ended within its duration.
        wait_for("Prometheus counts what was sent", lambda: sent <= (prometheus.value(counted) or 0) <= 501)
        cluster.load("--rate 100 --protocol resp-cluster")
        cluster[3].kill()
        expected = {"SunstarNodeDown", "SunstarReplicaDown", "SunstarScrapeFailed"}
        wait_for(f"{expected} fire", lambda: expected <= set(prometheus.alerts(job)))
        run("promtool", "check", "metrics", stdin=cluster[1].get("/metrics?groups=1"))
        check_dashboard(prometheus, job)


def check_dashboard(prometheus, job):
    panels = json.loads((HERE / "dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    for query in queries:
        found = prometheus.query(query.replace("$job", job).replace("$instance", ".*").replace("$__rate_interval", "1m"))
        check(found or "certificate" in query, f"no data: {query}")
    print(f"{len(queries)} dashboard queries work")


def check_alert_timing():
    """In promtool's virtual time, an alert fires when its problem has lasted for its `for`, and not before."""
    rules = re.findall(r'rule="(\w+)"} > 0\n +for: (\w+)', ALERTS)
    check(len(rules) == ALERTS.count("sunstar_health_problems"), "every rule was found")
    with Scope() as scope:
        for hold in {hold for _, hold in rules}:
            names = [name for name, other in rules if other == hold]
            step, early = ("1m", len(names)) if hold == "0s" else (hold, 0)
            series = [{"series": f'sunstar_health_problems{{rule="{name}"}}', "values": "1 1"} for name in names]
            expectations = [{"expr": 'count(ALERTS{alertstate="firing"}) or vector(0)', "eval_time": at,
                             "exp_samples": [{"labels": "{}", "value": count}]}
                            for at, count in (("0s", early), (step, len(names)))]
            test = {"rule_files": [str(HERE / "alerts.yml")], "evaluation_interval": step,
                    "tests": [{"interval": step, "input_series": series, "promql_expr_test": expectations}]}
            (scope.folder / f"{hold}.yml").write_text(json.dumps(test))
        run("promtool", "test", "rules", *scope.folder.iterdir())
    print(f"{len(rules)} alerts fire on time")


def soak(options):
    """Runs a healthy cluster under a fixed load, and fails if any alert fires."""
    with Cluster(options.sunstar) as cluster:
        cluster.start()
        loads = [cluster.load(f"--rate {options.rate // 2} --workload mixed --keys 10000 --protocol {protocol}")
                 for protocol in ("native", "resp-cluster")]
        prometheus = Prometheus(cluster)
        job = prometheus.watch(cluster)
        wait_for("all nodes are scraped", lambda: prometheus.value("sum(up)") == len(cluster.nodes))
        whole = f"[{options.minutes + 60}m]"
        for minute in range(1, options.minutes + 1):
            time.sleep(60)
            fired, pending = (prometheus.alerts(job, state, whole) for state in ("firing", "pending"))
            commands = prometheus.value("sum(sunstar_commands_total)")
            stalls = prometheus.value("sum(sunstar_core_stalls_total)")
            print(f"minute {minute}: {commands} commands, {stalls} stalls, fired {fired}, were pending {pending}", flush=True)
            check(not fired, f"{fired} fired")
            check(all(load.poll() is None for load in loads), "a load has ended")
        check(commands >= 0.9 * options.rate * 60 * options.minutes, "the load did not arrive")
        print(f"no alert fired in {options.minutes} minutes")
