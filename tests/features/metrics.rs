//! Tests metrics, the overview behind the status page, and the health rules on real nodes.

use std::io::Write;
use std::net::TcpStream;

use serde_json::Value;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Node, wait_for, wait_until};

use crate::support::resp;
use crate::support::{ONE, ONE_SMP2, THREE, connect, testbed};

#[test]
fn metrics_count_the_commands_of_both_protocols() {
    let (cluster, mut redis) = resp::start_connected(ONE_SMP2, false);
    assert_eq!(redis.ask("SET key text"), "+OK");
    assert!(redis.ask("INCR key").starts_with("-ERR"));
    connect(&cluster).get(b"absent").expect("a read");

    let node = &cluster.all()[0];
    let (_, text) = node.get("/metrics");
    for line in [
        r#"sunstar_commands_total{protocol="redis",command="set",outcome="ok"} 1"#,
        r#"sunstar_commands_total{protocol="redis",command="incr",outcome="failed"} 1"#,
        r#"sunstar_commands_total{protocol="native",command="get",outcome="not_found"} 1"#,
        r#"sunstar_command_duration_seconds_count{protocol="redis",command="set"} 1"#,
        "sunstar_command_errors_total 1",
        "sunstar_keys 1",
        "sunstar_slots 16384",
    ] {
        assert!(text.lines().any(|it| it == line), "{line} in\n{text}");
    }
    for name in ["busy_seconds_total", "messages_total", "log_write_duration_seconds_sum"] {
        let series = format!("sunstar_core_{name}{{core=\"1\"}} ");
        let value = text.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok());
        assert!(value > Some(0.0), "{series}{value:?}");
    }
    assert!(!text.contains("command=\"put\""), "the gateway's own frames do not count again");
    assert!(!text.contains("sunstar_group_"));
    assert!(node.get("/metrics?groups=1").1.contains("sunstar_group_is_leader{group=\"g1\"} 1"));
}

#[test]
fn a_redis_client_that_is_closed_for_its_replies_is_counted() {
    let (cluster, addresses) = resp::start(ONE, false);
    let mut redis = Connection::connect(addresses[0]);
    redis.call(&["CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0"]).unwrap();
    assert_eq!(redis.ask("SETRANGE key 999999 x"), ":1000000");
    let mut deaf = TcpStream::connect(addresses[0]).expect("it listens");
    deaf.write_all(&b"GET key\r\n".repeat(50)).expect("sent");
    let (node, line) = (&cluster.all()[0], "sunstar_dropped_clients_total 1");
    wait_until("it is counted", || node.get("/metrics").1.lines().any(|it| it == line));
}

#[test]
fn one_node_tells_of_the_problems_of_another() {
    let mut cluster = testbed().start(THREE);
    cluster.ctl().await_health();
    let [n1, n2, _] = cluster.all() else { unreachable!() };
    n2.process().limit_descriptors(48);
    let overview = await_problem(n1, "connections_high");
    assert_eq!(overview["nodes"][1]["load"]["cores"][0]["replicas"], 4, "{overview}");
    let (code, health) = n2.get("/health");
    assert!(code == 200 && health.contains("may open 48 files"), "{health}");
    assert!(n2.get("/metrics").1.contains(r#"{rule="connections_high",severity="warning"} 1"#));
    wait_until("`ctl health` warns and succeeds", || {
        let (code, health) = cluster.ctl().json(&["health"]);
        code == 0 && health["warnings"].to_string().contains("connections_high on n2")
    });

    cluster.node(1).kill();
    let overview = await_problem(cluster.node(0), "node_down");
    assert!(!overview["problems"].to_string().contains("connections_high"), "{overview}");
}

fn await_problem(node: &Node, rule: &str) -> Value {
    wait_for(rule, || {
        let overview: Value = serde_json::from_str(&node.get("/overview").1).ok()?;
        overview["problems"].as_array()?.iter().any(|it| it["rule"] == rule).then_some(overview)
    })
}
