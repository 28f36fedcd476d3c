//! Tests cluster-wide Redis settings, and commands that Redis tools use, on multi-core nodes.

use std::fs;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{http, wait_until};

use crate::support::resp::{start, start_connected};
use crate::support::{ONE, ONE_SMP2};

#[test]
fn a_first_password_holds_although_settings_were_stored_before() {
    let (mut cluster, gateways) = start(ONE, true);
    assert_eq!(Connection::connect(gateways[0]).ask("CONFIG SET maxmemory-samples 7"), "+OK");
    cluster.kill_all();
    let file = cluster.directory().join("password");
    fs::write(&file, "secret").unwrap();
    cluster.set("password-file", file.display());
    cluster.node(0).start();
    wait_until("the password is asked for, and the setting is kept", || {
        let commands = ["GET a", "AUTH secret", "CONFIG GET maxmemory-samples"];
        let replies = Connection::try_connect(gateways[0]).and_then(|mut it| it.ask_all(&commands));
        replies.is_ok_and(|it| it[0].starts_with("-NOAUTH") && it[2] == "maxmemory-samples 7")
    });
}

#[test]
fn the_admin_port_stores_only_what_config_set_would() {
    let (cluster, mut redis) = start_connected(ONE, true);
    let configure = |settings: &str| {
        let body = format!(r#"{{"operation":"configure","settings":{{{settings}}}}}"#);
        http::post(cluster.all()[0].config().admin, "/users", &body).unwrap()
    };
    assert_eq!(redis.ask("CONFIG SET hz 7"), "+OK");
    let (status, refusal) = configure(r#""hz":"8","maxmemory-samples":"4294967295""#);
    assert!(status == 400 && refusal.contains("between 1 and 64"), "{status}: {refusal}");
    assert_eq!(configure(r#""maxmemory":"1gb""#).0, 200);
    let values = redis.ask_all(&["CONFIG GET hz", "CONFIG GET maxmemory"]).unwrap();
    assert_eq!(values, ["hz 7", "maxmemory 1073741824"]);
}

#[test]
fn loglevel_and_tcp_keepalive_reach_the_log_and_the_sockets() {
    let (cluster, gateways) = start(ONE_SMP2, true);
    let (node, mut redis) = (&cluster.all()[0], Connection::connect(gateways[0]));
    for (seconds, has_timer) in [(0, false), (1_000_000, true)] {
        assert_eq!(redis.ask(&format!("CONFIG SET tcp-keepalive {seconds}")), "+OK");
        let mut client = Connection::connect(gateways[0]);
        assert_eq!(client.ask("PING"), "+PONG");
        let ports = [gateways[0], client.stream().local_addr().unwrap()];
        let [local, remote] = ports.map(|it| format!(":{:04X}", it.port()));
        // The sixth column is the socket's timer: 0 for none, and 2 for keepalive.
        wait_until("the node's end of the connection has that timer", || {
            fs::read_to_string("/proc/net/tcp").unwrap().lines().any(|line| {
                let columns: Vec<_> = line.split_whitespace().collect();
                columns[1].ends_with(&local)
                    && columns[2].ends_with(&remote)
                    && columns[5].starts_with(if has_timer { "02:" } else { "00:" })
            })
        });
    }

    assert_eq!(redis.ask("CONFIG SET loglevel nothing"), "+OK");
    wait_until("the filter is in force", || node.log().contains("off,sunstar::audit=info"));
    assert_eq!(http::post(node.config().admin, "/reload", "").unwrap().0, 200);
    // The node warns of a client that speaks HTTP before it closes the connection.
    let warnings = || {
        assert!(Connection::connect(gateways[0]).ask_all(&["POST /"]).is_err());
        node.log().matches("it sends HTTP").count()
    };
    assert_eq!(warnings(), 0);
    assert_eq!(redis.ask("CONFIG SET loglevel warning"), "+OK");
    wait_until("warnings are logged again", || warnings() > 0);
}
