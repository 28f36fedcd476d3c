"""Things that can be wrong with a cluster. Each function is one kind, and its decorator lists the variants.

Group gN is led by node nN at first, and the shard master by n3. Node n1 is the one that is asked.
"""

import collections
import contextlib
import itertools
import resource
import shutil
import signal
import socket
import ssl
import time

import faults
from lab import ADMIN_PORT, CLIENT_PORT, PEER_PORT, REDIS_PORT, check, run, wait_for
from testbed import Cluster

Case = collections.namedtuple("Case", "title rule shape cause arguments")
CASES = []
# Alerts that need no answer from a node.
SCRAPE_ALERTS = {"cluster_unreachable", "restarting"}
MEGABYTES = "--value-size 100000 --rate 150"


def trouble(rule, variants, **shape):
    """`variants` maps each title to the function's arguments. `shape` has the cluster's size and flags."""
    def register(cause):
        CASES.extend(Case(title, rule, shape, cause, arguments) for title, arguments in variants.items())
        return cause

    return register


# Processes


@trouble("node_down", {"A node crashes": [signal.SIGKILL, 2], "The shard master's leader crashes": [signal.SIGKILL, 3],
                       "A node is stopped and forgotten": [signal.SIGTERM, 2], "A machine freezes": [signal.SIGSTOP, 2]})
def node_ends(cluster, how, *numbers):
    cluster.start()
    for number in numbers:
        cluster[number].signal(how)


@trouble("majority_down", {"Two of three nodes crash": [signal.SIGKILL, 2, 3],
                           "Two of three nodes freeze": [signal.SIGSTOP, 2, 3]})
@trouble("no_leader", {"One of two nodes crashes": [signal.SIGKILL, 2]}, size=2)
def majority_ends(cluster, *arguments):
    node_ends(cluster, *arguments)


@trouble("cluster_unreachable", {"All nodes crash": [signal.SIGKILL, 1, 2, 3]})
@trouble("cluster_unreachable", {"The only node freezes": [signal.SIGSTOP, 1]}, size=1)
def cluster_ends(cluster, *arguments):
    node_ends(cluster, *arguments)


@trouble("majority_down", {"Every member of one group is down": []})
def group_ends(cluster):
    cluster.start()
    cluster.ctl("group set g2 n2")
    cluster[2].kill()


@trouble("node_flapping", {"A node crashes every few seconds": [2, 3]})
@trouble("restarting", {"The only node crashes again and again": [1, 10]}, size=1)
def crash_loop(cluster, number, seconds):
    cluster.start()
    for _ in range(4):
        time.sleep(seconds)
        cluster[number].restart()
    time.sleep(seconds)
    cluster[number].kill()


@trouble("core_stalling", {"A machine pauses again and again": [2]})
@trouble("core_stalling", {"The only node pauses again and again": [1]}, size=1)
def pauses(cluster, number):
    cluster.start()
    cluster.repeat(2, lambda: faults.pause(cluster[number], 1.3))


@trouble("core_unresponsive", {"One core hangs": [1]}, smp=2)
@trouble("node_down", {"Core 0 hangs": [0]}, smp=2)
def core_hangs(cluster, core):
    cluster.start()
    faults.hang_core(cluster[2], core)


@trouble("lane_lagging", {"The core that leads a lane hangs": []}, smp=2, groups=1)
def lane_hangs(cluster):
    cluster.start()
    cluster.ctl("join --lanes 2 --wait")
    cluster.load()
    time.sleep(2)
    for node in cluster.nodes[1:]:
        faults.hang_core(node, 1)


@trouble("state_diverged", {"A bit flips in a follower's memory": [2], "A bit flips in a leader's memory": [1]}, groups=1)
@trouble("state_diverged", {"A bit flips in one of two replicas": [2]}, size=2, groups=1)
def bit_flips(cluster, number):
    cluster.start()
    wait_for("n1 leads", lambda: cluster[1].redis("SET key 7318462950173").startswith(b"+OK"))
    time.sleep(2)
    faults.corrupt_memory(cluster[number], b"7318462950173")
    cluster[1].redis("INCR key")


# Configuration


@trouble("awaiting_members", {"One initial node was never started": [2], "Only one initial node was started": [1]})
def first_start_incomplete(cluster, count):
    for node in cluster.nodes[:count]:
        node.start()


@trouble("awaiting_members", {"An initial node has another cluster name": [dict(cluster_name="other")],
                              "An initial node has another number of groups": [dict(groups=5)]}, size=2)
def first_start_inconsistent(cluster, flags):
    cluster[1].start()
    cluster[2].start(**flags)


@trouble("node_down", {"A node restarts with an invalid setting": [dict(smp=0)],
                       "A node restarts under another node's ID": [dict(node_id="n3")],
                       "A node restarts on the wrong peer address": [dict(peer_addr="127.0.0.1:7999")]})
def restart_misconfigured(cluster, flags):
    cluster.start()
    cluster[2].restart(**flags)


@trouble("node_down", {"Another program takes a node's peer port": [PEER_PORT],
                       "Another program takes a node's client port": [CLIENT_PORT]})
def port_taken(cluster, port):
    cluster.start()
    cluster[2].kill()
    cluster.enter_context(wait_for("the port is free", lambda: socket.create_server((cluster[2].host, port))))
    cluster[2].start()


@trouble("node_down", {"A node joins under an address where it does not listen": []}, size=1)
def join_misconfigured(cluster):
    cluster.start()
    node, wrong = cluster.add(), cluster.new_host()
    node.start(join=cluster[1].admin, join_as=f"{wrong}:{PEER_PORT}/{wrong}:{CLIENT_PORT}")


@trouble("upgrade_pending", {"One node holds the cluster version back": []}, size=2)
def version_held(cluster):
    cluster[1].start()
    cluster[2].start(cluster_version_max=9)


@trouble("protocol_errors", {"A node of another cluster keeps calling": []}, size=1)
def foreign_node(cluster):
    cluster.start()
    other = cluster.enter_context(Cluster(cluster.program, size=2))
    other[2].start(initial_nodes=other[2].flags["initial_nodes"].replace(f"{other[1].host}:", f"{cluster[1].host}:"))


# Network and clocks


@trouble("node_down", {"A node is cut off": ["12 21 23 32"], "The link between two other nodes fails": ["23 32"],
                       "One node cannot call one other": ["23"], "A node cannot call out": ["21 23"],
                       "A firewall drops calls to a peer port": ["12 32"],
                       "A firewall resets calls to a peer port": ["12 32", "reject with tcp reset"]})
@trouble("majority_down", {"The node that is asked is cut off": ["12 21 13 31"],
                           "No node reaches any other": ["12 21 13 31 23 32"]})
def partition(cluster, calls, verdict="drop"):
    faults.mark_senders(cluster)
    cluster.start()
    for caller, callee in calls.split():
        faults.block(cluster[int(caller)], cluster[int(callee)], verdict)


@trouble("node_flapping", {"A link passes only a trickle of packets": ["limit rate over 3/second drop"]})
@trouble("replica_lagging", {"A link drops large packets": ["meta length gt 600 drop"]}, groups=1)
def bad_link(cluster, verdict):
    partition(cluster, "12 32", verdict)
    cluster.load("--rate 200 --value-size 1000")


@trouble("link_slow", {"The link to one node is slow": [2]})
@trouble("commands_slow", {"The links to most nodes are slow": [2, 3]})
def slow_link(cluster, *numbers):
    cluster.start()
    for number in numbers:
        faults.delay_link(cluster[number], 0.6)
    cluster.load("--rate 30")


@trouble("clock_skew", {"A clock is one second ahead": [2, "+1"], "A clock is an hour behind": [2, "-1h"],
                        "A clock is a year ahead": [2, "+1y"], "The clock of the node that is asked is wrong": [1, "-10m"]})
@trouble("clock_skew", {"The clocks of two nodes disagree": [2, "+30"]}, size=2)
def clock_jumps(cluster, number, setting):
    clock = faults.fake_clock(cluster[number])
    cluster.start()
    clock.write_text(setting)


@trouble("clock_skew", {"A clock runs 10% fast": ["+0 x1.1"], "A clock runs 10% slow": ["+0 x0.9"]})
def clock_drifts(cluster, setting):
    clock_jumps(cluster, 2, setting)


# Disks and memory


def start_with_disks(cluster, numbers):
    disks = [faults.Disk(cluster[number]) for number in numbers]
    cluster.start()
    return disks


@trouble("disk_low", {"Another program nearly fills a disk": [2]})
@trouble("disk_low", {"The only node's disk is nearly full": [1]}, size=1)
def disk_nearly_full(cluster, *numbers):
    for disk in start_with_disks(cluster, numbers):
        disk.fill(left_mib=10)


@trouble("disk_full", {"One disk is full": [2], "Most disks are full": [2, 3]})
@trouble("disk_full", {"The only node's disk is full": [1]}, size=1)
def disk_full(cluster, *numbers):
    disk_nearly_full(cluster, *numbers)
    load = cluster.load(MEGABYTES)
    wait_for("the log cannot grow", lambda: cluster[1].problem("disk_full"))
    load.kill()


@trouble("disk_stalled", {"One disk hangs": [2]})
@trouble("commit_stalled", {"The disks of both followers hang": [2, 3]}, groups=1)
@trouble("disk_stalled", {"The only node's disk hangs": [1]}, size=1)
def disk_hangs(cluster, *numbers, load="--rate 20"):
    disks = start_with_disks(cluster, numbers)
    cluster.load(load)
    time.sleep(1)
    for disk in disks:
        disk.freeze()


@trouble("replica_lagging", {"A follower falls far behind": []}, groups=1)
def follower_lags(cluster):
    disk_hangs(cluster, 2, load="--rate 300")


@trouble("disk_slow", {"One disk is slow": [2]})
@trouble("commands_slow", {"The only node's disk is slow": [1]}, size=1)
def disk_slow(cluster, number):
    start_with_disks(cluster, [number])[0].slow_down(1)
    cluster.load("--rate 10")


@trouble("node_refused", {"A node returns with an empty disk": [2], "Two nodes return with empty disks": [2, 3]})
@trouble("replica_in_doubt", {"The node that is asked has lost its disk": [1]})
def disk_lost(cluster, *numbers):
    cluster.start()
    for number in numbers:
        cluster[number].kill()
        shutil.rmtree(cluster[number].volume / "data")
        cluster[number].start()


@trouble("node_down", {"A superblock is overwritten": ["superblock*"], "Log segment headers are overwritten": ["*.log"]})
def files_damaged(cluster, pattern):
    cluster.start()
    cluster[2].kill()
    for path in cluster[2].volume.rglob(pattern):
        with open(path, "r+b") as file:
            file.write(b"\xff" * 8192)
    cluster[2].start()
    check(cluster[2].await_exit() != 0, "n2 must refuse to start")


@trouble("node_down", {"A superblock is deleted": ["superblock*", 2]})
@trouble("replica_in_doubt", {"Log files are deleted, and a member that could repair them is down": ["*.log", 2, 3]})
def files_deleted(cluster, pattern, *stopped):
    node_ends(cluster, signal.SIGKILL, *stopped)
    cluster[2].await_exit()
    for path in cluster[2].volume.rglob(pattern):
        path.unlink()
    cluster[2].start()


@trouble("node_down", {"A file system is read-only after a restart": []})
def disk_read_only(cluster):
    start_with_disks(cluster, [2])
    cluster[2].kill()
    wait_for("n2 is down", lambda: cluster[1].problem("node_down"))
    run("mount", "-o", "remount,ro", cluster[2].volume)
    cluster[2].start()
    check(cluster[2].await_exit() != 0, "n2 must refuse to start")


@trouble("memory_high", {"Memory is nearly full": [118]}, size=1, memory="128MiB")
@trouble("memory_full", {"Memory is full": [40]}, size=1, memory="32MiB")
@trouble("memory_full", {"One hash tag fills the memory of all cores": [72]}, size=1, smp=2, groups=2, memory="64MiB")
def memory_fills(cluster, megabytes):
    cluster.start()
    for number in range(megabytes):
        cluster[1].redis(f"SETRANGE {{tag}}{number} 999999 x")


@trouble("memory_full", {"A follower has less memory than its leader": []}, groups=1)
def memory_unequal(cluster):
    cluster[2].flags["memory"] = "32MiB"
    memory_fills(cluster, 40)


@trouble("replica_stalled", {"A node restarts with far less memory": []}, size=1, groups=1, memory="256MiB")
def memory_lowered(cluster):
    memory_fills(cluster, 100)
    cluster[1].kill()
    cluster[1].flags["memory"] = "32MiB"
    cluster[1].start()


# Changes to the cluster


@trouble("under_replicated", {"A replica was removed and not replaced": ["n1,n2"], "A group has one replica": ["n1"]})
def replicas_removed(cluster, voters):
    cluster.start()
    cluster.ctl(f"group set g1 {voters}")


@trouble("members_changing", {"A change of members waits for a node that is down": []})
def members_stuck(cluster):
    node_ends(cluster, signal.SIGTERM, 3)
    wait_for("n3 is down", lambda: cluster[1].problem("node_down"))
    cluster.ctl("group set g1 n1,n3 --no-wait")


@trouble("replica_down", {"A learner is down": []})
def learner_down(cluster):
    replicas_removed(cluster, "n1,n2")
    cluster.ctl("group add g1 n3 --learner")
    cluster[3].kill()


@trouble("move_stalled", {"Slots move to a group that is down": ["0-99 --to g2 --force"]})
@trouble("slots_moving", {"Slots move from a group that is down": ["6000-6099 --to g1"]})
def move_without_partner(cluster, move):
    group_ends(cluster)
    cluster.ctl(f"move {move}")


@trouble("move_stalled", {"Slots move on a node without memory": []}, size=1, smp=2, groups=2, memory="64MiB")
def move_without_room(cluster):
    cluster.start()
    # The slot of this tag belongs to g1. It is on the node twice while it moves.
    for number in range(45):
        cluster[1].redis(f"SETRANGE {{b}}{number} 999999 x")
    cluster.ctl("move 3300 --to g2")


@trouble("node_draining", {"A drained node is forgotten": []}, size=4)
def drained(cluster):
    cluster.start()
    cluster.ctl("drain n4")


@trouble("drained_node_down", {"A drained node is stopped and forgotten": []}, size=4)
def drained_and_stopped(cluster):
    cluster.start()
    cluster.ctl("drain n4 --wait")
    cluster[4].kill()


@trouble("node_removed", {"A decommissioned node keeps running": []}, size=4)
def removed(cluster):
    cluster.start()
    run(cluster.program, "ctl", "decommission", "n1", "--admin-addr", cluster[2].admin)


@trouble("backup_missing", {"The share for backups is not mounted": ["backups schedule /dev/null/share --every 1h --keep 2"]})
@trouble("plan_paused", {"A paused plan is forgotten": ["plan --pause"]})
@trouble("node_away", {"A node's maintenance is never ended": ["away n2"]})
def left_so(cluster, command):
    cluster.start()
    cluster.ctl(command)


@trouble("restore_unfinished", {"A restore was interrupted": []})
def restore_interrupted(cluster):
    cluster.start()
    mark = "SET sunstar:restoring 00000000000000b1"
    wait_for("the key is set", lambda: any(cluster[number].redis(mark).startswith(b"+OK") for number in (1, 2, 3)))


@trouble("elections_frequent", {"A script moves a leader back and forth": []})
def leader_bounces(cluster):
    cluster.start()
    targets = itertools.cycle(["n2", "n1"])
    cluster.repeat(2, lambda: cluster.ctl(f"move-leader g1 {next(targets)}"))


# Clients


@trouble("connections_high", {"Redis clients leak connections": [REDIS_PORT, 160],
                              "Connections to the native port pile up": [CLIENT_PORT, 160],
                              "Clients are refused for lack of descriptors": [REDIS_PORT, 300]}, size=1)
def connections_leak(cluster, port, count):
    cluster.start()
    resource.prlimit(cluster[1].pid, resource.RLIMIT_NOFILE, (256, 256))
    if port == CLIENT_PORT:
        cluster.load(f"--rate 20 --connections {count}")
    else:
        for _ in range(count):
            cluster.enter_context(cluster[1].connect(port))


@trouble("sessions_high", {"Crashing clients leak sessions": []}, size=1)
def sessions_leak(cluster):
    def sessions():
        return sum(it["sessions"] for it in cluster[1].json("/status")["cores"][0]["groups"])

    cluster.start()
    while (before := sessions()) < 15_000:
        load = cluster.load("--connections 900 --in-flight 900 --rate 3000")
        wait_for("the clients have sessions", lambda: sessions() >= before + 850)
        load.kill()


@trouble("commands_failing", {"An application uses an unknown command": ["JSON.GET key"],
                              "An application increments text": ["SET key text", "INCR key"],
                              "An application passes too few arguments": ["SET key"],
                              "An application stores values that are too large": ["SETRANGE key 999999999 x"],
                              "An application sets an invalid expiry": ["SET key 1 EX 0"],
                              "An application uses keys that are too long": [f"GET {'k' * 62_000}"]}, size=1)
@trouble("commands_failing", {"An application mixes slots in a transaction": ["MULTI", "SET b 1", "SET f 1", "EXEC"]})
def application_errs(cluster, *commands):
    cluster.start()
    cluster.repeat(1, lambda: cluster[1].redis(*commands * 10))


@trouble("overloaded", {"Clients send more than a slow disk takes": []}, size=1, memory="32MiB")
def overload(cluster):
    start_with_disks(cluster, [1])[0].slow_down(3)
    load = cluster.load("--keys 10 --value-size 20000 --connections 16 --in-flight 1200")
    wait_for("commands are refused", lambda: cluster[1].problem("overloaded"))
    load.kill()


@trouble("clients_dropped", {"Clients do not read their replies": [b"GET {tag}0\r\n" * 30],
                             "Clients send half of a large command": [b"*2\r\n$4\r\nECHO\r\n$999999\r\n" + b"x" * 990_000]},
         size=1, memory="32MiB")
def clients_hoard(cluster, request):
    memory_fills(cluster, 1)
    for _ in range(50):
        connection = cluster.enter_context(cluster[1].connect(REDIS_PORT))
        with contextlib.suppress(ConnectionError):
            connection.sendall(request)


@trouble("protocol_errors", {"A Redis client uses the native port": [CLIENT_PORT, b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n"],
                             "An HTTP probe uses the peer port": [PEER_PORT, b"GET /readyz HTTP/1.0\r\n\r\n"]}, size=1)
def wrong_port(cluster, port, request):
    def call():
        with cluster[1].connect(port) as connection:
            connection.sendall(request)
            connection.recv(1)

    cluster.start()
    cluster.repeat(0.3, call)


# Security


@trouble("no_password", {"The Redis port is open to other hosts without a password": []}, size=1)
def exposed(cluster):
    # Only this process's own network can reach it.
    cluster[1].start(resp_addr="0.0.0.0:7998", protected_mode="false")


def start_with_tls(cluster, days):
    """Plain connections stay allowed, so that the checks need no certificate."""
    def issue(name, lifetime, *options):
        certificate, key = cluster.folder / f"{name}.crt", cluster.folder / f"{name}.key"
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "group:P-256", "-noenc", "-days", lifetime,
            "-subj", f"/CN={name}", "-keyout", key, "-out", certificate, *options)
        return certificate, key

    authority, authority_key = issue("ca", 365, "-addext", "keyUsage=keyCertSign")
    for node in cluster.nodes:
        certificate, key = issue(node.name, days if node is cluster.nodes[-1] else 365, "-CA", authority, "-CAkey", authority_key,
                                 "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=IP:{node.host}")
        node.start(tls_cert_file=certificate, tls_key_file=key, tls_ca_file=authority, tls_mode="prefer")
    cluster[1].await_ready()


@trouble("certificate_expiring", {"One node's certificate expires in ten days": [10]})
@trouble("certificate_expiring", {"The only node's certificate expires tomorrow": [1]}, size=1)
def certificate_ages(cluster, days):
    start_with_tls(cluster, days)


@trouble("certificate_expired", {"A certificate expires while its node runs": []}, size=1)
def certificate_expires(cluster):
    clock = faults.fake_clock(cluster[1])
    start_with_tls(cluster, 30)
    clock.write_text("+31d")


@trouble("handshakes_failing", {"A Redis client does not trust the authority": [REDIS_PORT],
                                "A scraper does not trust the authority": [ADMIN_PORT]}, size=1)
def authority_unknown(cluster, port):
    start_with_tls(cluster, 365)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    cluster.repeat(0.3, lambda: context.wrap_socket(cluster[1].connect(port), server_hostname=cluster[1].host))


def act_as_user(cluster, *commands):
    cluster.start()
    wait_for("the user exists", lambda: cluster[1].redis("ACL SETUSER app on >secret ~app:* +get").startswith(b"+OK"))
    cluster.repeat(0.5, lambda: cluster[1].redis(*commands))


@trouble("logins_failing", {"An application has an outdated password": ["app old"],
                            "An application logs in as an unknown user": ["nobody secret"]}, size=1)
def login_fails(cluster, credentials):
    act_as_user(cluster, f"AUTH {credentials}")


@trouble("commands_denied", {"A user lacks the right to a command": ["SET app:1 x"],
                             "A user lacks the right to a key": ["GET other:1"]}, size=1, smp=2)
def right_missing(cluster, command):
    act_as_user(cluster, "AUTH app secret", command)
