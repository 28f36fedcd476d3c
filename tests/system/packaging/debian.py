#!/usr/bin/env python3
"""Follows docs/install.md on three empty Debian machines under QEMU, then tests the unit and the package's scripts.

Needs root and the programs named in `main`. Takes several minutes under emulation.
"""

import argparse
import contextlib
import re
import tempfile
from pathlib import Path

from lab import CACHE, ROOT, Failed, eventually, expect, need, network, run_steps
from machines import Machine, bootstrap, make_disk

CONFIG = "/etc/sunstar/sunstar.toml"
# The one departure from the manual: emulated machines that share CPUs stall for seconds.
SLOW_MACHINE = """systemctl set-environment SUNSTAR_RAFT_ELECTION_TIMEOUT_MS=10000 \
    SUNSTAR_RAFT_HEARTBEAT_INTERVAL_MS=2000 SUNSTAR_REACTOR_IDLE_POLL_TIME_US=0 \
    SUNSTAR_REACTOR_BLOCKED_REACTOR_NOTIFY_MS=10000"""


def manual(heading):
    """The commands under a heading of the manual."""
    page = (ROOT / "docs/install.md").read_text()
    return re.search(rf"### {heading}\n.*?```sh\n(.*?)```", page, re.DOTALL)[1]


def unit(host, name):
    return host.shell(f"systemctl show sunstar --value --property {name}")


def await_output(ask, request, wanted):
    def attempt():
        output = ask(request)
        expect(re.search(wanted, output), f"no `{wanted}` from `{request}`:\n{output}")

    eventually(attempt, patience=300)


def await_greeting(host):
    await_output(host.shell, 'REDISCLI_AUTH="$(cat /etc/sunstar/password)" redis-cli get greeting', "hello$")


def the_machines_boot(hosts):
    for host in hosts:
        host.await_boot()
        host.shell(SLOW_MACHINE)


def installing_starts_nothing(hosts):
    for host in hosts:
        host.shell(manual("Install"))
        expect(unit(host, "ActiveState") == "inactive", "the node was started")
    hosts[0].shell("""test -s /usr/share/man/man1/sunstar-start.1.gz
        source /usr/share/bash-completion/completions/sunstar
        complete -p sunstar""")


def the_shipped_settings_run_one_node(hosts):
    hosts[0].shell(f"grep '^plain_addr = ' {CONFIG}")
    # A check by root must not leave files that the service cannot open.
    hosts[0].shell(f"sunstar check --config {CONFIG} --measure-ms 30 --save; systemctl start sunstar")
    eventually(hosts[0].shell, "sunstar ctl health")
    hosts[0].shell("systemctl stop sunstar; rm -r /var/lib/sunstar/*")
    expect(unit(hosts[0], "Result") == "success", "the node did not stop cleanly")


def the_manual_leads_to_a_cluster(hosts):
    # One after another: a start that waited for the other nodes would time out.
    for host in hosts:
        host.shell(manual("Configure").replace("NODE=n1", f"NODE=n{host.number}"))
        host.shell(manual("Start"))
    await_output(hosts[0].shell, manual("Verify"), "\nOK$")


def the_manual_leads_to_a_dashboard(hosts):
    host, page = hosts[0], "http://10.0.0.1:7402/"
    expect(host.fetch("-w%{http_code}", page).endswith("401"), "the status page needs no password")
    expect("<html" in host.fetch("-udefault:change-me", page), "there is no status page")
    host.shell(manual("Add a dashboard"))
    host.shell("test -s /usr/share/sunstar/dashboard.json")
    api = "http://10.0.0.1:9090/api/v1"
    await_output(host.fetch, f"{api}/query?query=sum(up)", '"3"')
    await_output(host.fetch, f"{api}/rules", "SunstarDiskFull")


def the_node_is_confined(hosts):
    process = f"/proc/{unit(hosts[0], 'MainPID')}"
    found = hosts[0].shell(f"stat -c user=%U {process}; cat {process}/status {process}/limits {process}/mounts")
    for wanted in ["user=sunstar", r"Seccomp:\s2", r"CapBnd:\s0{16}", r"NoNewPrivs:\s1", " / ext4 ro,",
                   r"open files +524288", r"locked memory +unlimited"]:
        expect(re.search(wanted, found), f"no `{wanted}` in:\n{found}")
    hosts[0].shell("systemd-analyze security --threshold=20 sunstar")


def a_reload_applies_a_good_file_and_refuses_a_bad_one(hosts):
    host, pid = hosts[0], unit(hosts[0], "MainPID")
    host.shell(f"""printf '[logging]\\nlevel = "loud"\\n' >>{CONFIG}""")
    host.shell("! systemctl reload sunstar")
    host.shell(f"sed -i s/loud/info/ {CONFIG}; systemctl reload sunstar")
    await_output(host.shell, "journalctl -u sunstar", "SIGHUP: reloaded")
    expect(unit(host, "MainPID") == pid, "the node was restarted")


def a_crashed_node_is_restarted(hosts):
    hosts[0].shell(f"kill -KILL {unit(hosts[0], 'MainPID')}")
    await_output(hosts[0].shell, "systemctl show sunstar --property NRestarts", "=1$")
    await_greeting(hosts[0])


def a_recovery_outlasts_the_start_timeout(hosts):
    state = hosts[0].shell("""mkdir /run/systemd/system/sunstar.service.d
        printf '[Service]\\nTimeoutStartSec=20\\nRestart=no\\n' >/run/systemd/system/sunstar.service.d/short.conf
        systemctl daemon-reload
        systemctl stop sunstar
        systemctl set-property --runtime sunstar IOReadBandwidthMax='/dev/vda 200K'
        systemctl start --no-block sunstar
        sleep 30
        systemctl show sunstar --property SubState,StatusText
        systemctl set-property --runtime sunstar IOReadBandwidthMax='/dev/vda 10G'""")
    expect("SubState=start" in state and "StatusText=recovering" in state, state)
    await_output(hosts[0].shell, "systemctl is-active sunstar", "^active")
    await_greeting(hosts[0])


def an_upgrade_keeps_the_process_and_the_settings(hosts):
    pid = unit(hosts[1], "MainPID")
    hosts[1].shell(f"dpkg -i sunstar_*.deb; grep 'id = \"n2\"' {CONFIG}")
    expect(unit(hosts[1], "MainPID") == pid != "0", "the node was stopped")
    expect(CONFIG not in hosts[1].shell("dpkg -L sunstar"), "dpkg would replace unedited settings")


def a_purge_stops_the_node_and_keeps_the_data(hosts):
    hosts[2].shell(f"""apt-get purge -y sunstar
        test ! -e /proc/{unit(hosts[2], "MainPID")}
        test ! -e {CONFIG}
        test -s /var/lib/sunstar/superblock""")
    await_greeting(hosts[0])


STEPS = [
    the_machines_boot,
    installing_starts_nothing,
    the_shipped_settings_run_one_node,
    the_manual_leads_to_a_cluster,
    the_manual_leads_to_a_dashboard,
    the_node_is_confined,
    a_reload_applies_a_good_file_and_refuses_a_bad_one,
    a_crashed_node_is_restarted,
    a_recovery_outlasts_the_start_timeout,
    an_upgrade_keeps_the_process_and_the_settings,
    a_purge_stops_the_node_and_keeps_the_data,
]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", type=Path, help="the .deb file")
    parser.add_argument("--accel", default="tcg", help="QEMU's accelerator, such as kvm (default: emulation)")
    options = parser.parse_args()
    need("curl", "dpkg-scanpackages", "ip", "mkfs.ext4", "mmdebstrap", "qemu-system-x86_64")
    CACHE.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=CACHE)))
        bootstrap(folder)
        make_disk(options.package, folder)
        switch = stack.enter_context(network())
        hosts = [stack.enter_context(contextlib.closing(Machine(number, switch, folder, options.accel)))
                 for number in (1, 2, 3)]
        print(f"The machines' consoles are in {CACHE}", flush=True)
        try:
            run_steps(STEPS, hosts)
        except Failed:
            for host in hosts:
                print(host.shell("journalctl --unit sunstar --lines 30"))
            raise


if __name__ == "__main__":
    main()
