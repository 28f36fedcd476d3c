//! Tests operational tasks: health checks, growing and shrinking a cluster, and waiting for a start.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Output, Stdio};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use serde_json::{Value, json};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Node, NodeConfig, Shape, http, wait_for, wait_until};

use crate::support::resp::start_with;
use crate::support::{ONE, THREE, items, set_each, testbed};

fn health(cluster: &Cluster) -> (bool, String) {
    let output = cluster.ctl().command(&["health"]).output().expect("the program runs");
    (output.status.success(), String::from_utf8(output.stdout).expect("text"))
}

fn overview(node: &Node) -> Option<Value> {
    serde_json::from_str(&http::get(node.config().admin, "/overview").ok()?.1).ok()
}

/// Connects, sends `request`, reads the first byte of an answer if `waits`, and ends with a reset.
pub(crate) fn check_and_reset(address: SocketAddr, request: &[u8], waits: bool) {
    let mut stream = TcpStream::connect(address).expect("it listens");
    stream.write_all(request).expect("taken");
    if waits {
        stream.read_exact(&mut [0]).expect("answered");
    }
    set_socket_linger(&stream, Some(Duration::ZERO)).expect("possible");
}

#[test]
fn a_load_balancer_drops_a_node_while_it_has_no_majority() {
    let (mut cluster, resp) = start_with(THREE, &["--resp-forward"]);
    // The node closes its connections once during the outage, which may meet a check.
    let check = || {
        let replies = Connection::connect(resp[0]).ask_all(&["PING", "INFO"]).ok()?;
        Some((replies[0].contains("PONG"), replies[1].contains("role:master")))
    };
    wait_until("it passes", || check() == Some((true, true)));
    let mut idle = Connection::connect(resp[0]);
    assert_eq!(idle.ask_all(&["SET k v", "PING"]).unwrap(), ["+OK", "+PONG"]);
    cluster.node(1).kill();
    cluster.node(2).kill();
    wait_until("it fails", || check() == Some((false, false)));
    assert_eq!(idle.receive().unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
    cluster.node(2).start();
    wait_until("it passes again", || check() == Some((true, true)));
}

#[test]
fn a_node_that_dies_during_a_request_is_not_taken_for_a_wrong_port() {
    let complaint = |answer: &'static str| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut command = testbed().command();
        command.args(["ctl", "status", "--admin-addr", &address]);
        let ctl = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (mut stream, _) = listener.accept().unwrap();
        // Bytes that are left unread would turn the close into a reset.
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        stream.write_all(answer.as_bytes()).unwrap();
        drop((listener, stream));
        let Output { stdout, stderr, .. } = ctl.wait_with_output().unwrap();
        String::from_utf8([stdout, stderr].concat()).unwrap()
    };
    for part in ["", "HTTP/1.1 200 OK\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{"] {
        let text = complaint(part);
        assert!(text.contains("closed the connection") && !text.contains("admin port"), "{text}");
    }
    assert!(complaint("-ERR unknown command\r\n").contains("not an admin port"));
}

#[test]
fn a_dead_zone_is_one_cause_and_only_a_warning_once_it_is_drained() {
    let mut cluster = testbed().prepare(Shape { nodes: 5, smp: 1 });
    set_each(&mut cluster, "zone", "aabcc".chars());
    cluster.start_all();
    let ctl = cluster.ctl();
    wait_until("no zone's loss would stop anything", || {
        let (code, health) = ctl.json(&["health"]);
        code == 0 && items(&health["zones"]).filter(|it| it["stops"] == json!([])).count() == 3
    });
    wait_until("the page tells of the steps that parted the replicas", || {
        overview(&cluster.all()[0]).is_some_and(|it| items(&it["events"]).any(|it| it["node"] == 0))
    });
    let await_one_cause = |text: &str| {
        wait_until(text, || {
            let (_, health) = ctl.json(&["health"]);
            health["causes"].as_array().is_some_and(|it| it.len() == 1)
                && health["causes"][0].as_str().is_some_and(|it| it.contains(text))
        });
    };
    cluster.node(3).kill();
    await_one_cause("n4 is down");
    cluster.node(4).kill();
    await_one_cause("(also n5)");

    for node in ["n4", "n5"] {
        wait_until("it is drained", || ctl.json(&["drain", node]).0 == 0);
    }
    let text = wait_for("only warnings are left", || Some(health(&cluster)).filter(|it| it.0)).1;
    assert!(text.contains("n4 is drained and down (also n5)"), "{text}");
    assert!(!text.contains("Start it"), "{text}");
}

#[test]
fn checks_that_end_in_a_reset_log_no_warning() {
    let (cluster, resp) = start_with(ONE, &[]);
    let node = &cluster.all()[0];
    let NodeConfig { client, peer, admin, .. } = *node.config();
    for waits in [false, true] {
        check_and_reset(resp[0], b"PING\r\n", waits);
        check_and_reset(admin, b"GET /readyz HTTP/1.1\r\nhost: n\r\n\r\n", waits);
    }
    for port in [client, peer, admin, resp[0]] {
        check_and_reset(port, b"", false);
    }
    await_quiet_end(cluster);
}

/// Asserts that the only node has logged no warning about a connection once it has closed them all.
pub(crate) fn await_quiet_end(mut cluster: Cluster) {
    assert!(cluster.node(0).terminate().success());
    let log = cluster.node(0).log();
    assert!(!log.lines().any(|it| it.contains("WARN") && it.contains("connection")), "{log}");
}

#[test]
fn a_node_without_a_redis_address_has_a_stand_in_and_is_warned_of() {
    let (mut cluster, resp) = start_with(Shape { nodes: 2, smp: 1 }, &["--groups=3"]);
    let config = NodeConfig { resp: None, ..cluster.config_to_join(3) };
    cluster.add(config).start();
    wait_until("n3 leads", || cluster.all()[2].status().is_some_and(|it| !it.led().is_empty()));
    wait_until("health warns", || {
        let (is_healthy, text) = health(&cluster);
        is_healthy && text.contains("n3 serves no Redis clients") && text.contains("--resp-addr")
    });
    let mut clients: Vec<_> = resp.iter().map(|&address| Connection::connect(address)).collect();
    let slots = clients[0].call(&["CLUSTER", "SLOTS"]).expect("answered");
    assert_eq!(slots.elements().len(), 3, "{slots}");
    assert!(slots.elements().iter().all(|range| range.elements().len() > 2), "{slots}");
    for key in 0..20 {
        let line = format!("SET k{key} v");
        assert!(clients.iter_mut().any(|it| it.ask(&line).contains("OK")), "{line}");
    }
    let count = |client: &mut Connection| client.call(&["KEYS", "*"]).expect("answered");
    assert_eq!(clients.iter_mut().map(|it| count(it).elements().len()).sum::<usize>(), 20);
}

#[test]
fn a_removed_id_joins_again_and_its_old_disk_stays_out() {
    let mut cluster = testbed().start(THREE);
    cluster.join(4, 1);
    cluster.ctl().await_health();
    // n4 is stopped first, so its disk does not record the removal.
    let mut old = cluster.remove(3);
    assert!(old.terminate().success());
    cluster.ctl().done(&["decommission", "n4"]);
    // n3 is down while the new n4 joins.
    cluster.node(2).kill();
    let config = old.config_mut().join_through(cluster.all()[0].config().admin).clone();
    cluster.add(NodeConfig { data_dir: cluster.directory().join("new"), ..config }).start();
    let n4 = &cluster.all()[3];
    wait_until("n4 holds replicas", || n4.status().is_some_and(|it| !it.groups().is_empty()));
    cluster.node(2).start();
    cluster.ctl().await_health();
    cluster.assert_replicas_agree();

    cluster.node(3).kill();
    old.assert_start_fails("an earlier n4");
}

/// If the rejoining founder created the initial groups again, it would be their only voter and serve them empty.
#[test]
fn the_only_founder_joins_again_without_founding_anything() {
    let (mut cluster, resp) = start_with(ONE, &["--resp-forward"]);
    assert!(Connection::connect(resp[0]).ask("SET k kept").contains("OK"));
    (2..=4).for_each(|id| cluster.join(id, 1));
    cluster.ctl().await_health();
    cluster.ctl().done(&["decommission", "n1"]);
    assert!(cluster.remove(0).terminate().success());
    std::fs::remove_dir_all(cluster.directory().join("n1")).expect("it was there");
    cluster.join(1, 1);
    let resp = cluster.all()[3].config().resp.expect("like the others");
    let read = wait_for("n1 serves", || {
        let is_outage = |it: &str| it.starts_with("-CLUSTERDOWN") || it.starts_with("-LOADING");
        Some(Connection::connect(resp).ask("GET k")).filter(|it| !is_outage(it))
    });
    assert!(read.contains("kept"), "{read}");
    cluster.ctl().await_health();
    cluster.assert_replicas_agree();
}

#[test]
fn a_first_start_is_one_cause_and_leaves_no_warnings() {
    let mut cluster = testbed().prepare(THREE);
    let node = cluster.node(0);
    node.start();
    let waiting = wait_for("n1 waits", || overview(node).filter(|it| it["verdict"] == "critical"));
    // The machine may have troubles of its own, such as a disk that is nearly full.
    let causes = waiting["causes"].as_array().expect("a list").iter();
    let mut messages = causes.skip(1).filter_map(|it| it["message"].as_str());
    assert!(!messages.any(|it| it.contains("n2") || it.contains("g1")), "{waiting}");
    assert_eq!(waiting["causes"][0]["rule"], "awaiting_members");
    assert!(!waiting.to_string().contains("recover-quorum"), "{waiting}");
    let (_, text) = health(&cluster);
    assert!(text.contains("g0 waits for n2, n3") && !text.contains("recover-quorum"), "{text}");
    let mentions = text.lines().filter(|it| it.contains("n2") || it.contains("g1"));
    assert_eq!(mentions.count(), 1, "{text}");

    cluster.node(1).start();
    cluster.node(2).start();
    let (_, text) = wait_for("it is healthy", || Some(health(&cluster)).filter(|it| it.0));
    for rule in ["awaiting_members", "no_leader", "node_down", "replica_in_doubt"] {
        assert!(!text.contains(rule), "{text}");
    }
}

#[test]
fn a_change_is_not_sent_to_a_shard_master_that_stands_still() {
    let cluster = testbed().start(THREE);
    cluster.ctl().await_health();
    let leader = cluster.ctl().done(&["group", "members", "g0"])["leader"].as_u64();
    let (master, others): (Vec<&Node>, Vec<&Node>) =
        cluster.all().iter().partition(|node| Some(node.config().id) == leader);
    master[0].pause();
    others[0].ctl().done(&["move", "5", "--to", "g2"]);
}

#[test]
fn a_node_has_recovered_only_when_it_has_applied_its_log() {
    let (mut cluster, resp) = start_with(THREE, &["--resp-forward"]);
    assert!(Connection::connect(resp[0]).ask("SET k v").contains("OK"));
    cluster.kill_all();
    let node = cluster.node(0);
    node.start();
    // Without its peers, the node cannot know which entries are committed.
    node.await_log("applied 0 of");
    assert!(!node.log_since_start().contains("recovered") && !node.is_ready());
    assert!(Connection::connect(resp[0]).ask("PING").contains("LOADING"));
    let waiting = wait_for("n1 waits", || overview(node).filter(|it| it["verdict"] == "critical"));
    assert!(!waiting.to_string().contains("recover-quorum"), "{waiting}");
    cluster.node(1).start();
    let node = cluster.node(0);
    node.await_ready();
    node.await_log("all cores have recovered");
    assert!(Connection::connect(resp[0]).ask("GET k").contains('v'));
}
