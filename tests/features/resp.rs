//! Tests Redis clients on one node, and on three nodes while a leader is killed.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::wait_until;

use crate::support::resp::{ask_any, start, start_connected};
use crate::support::sync::{begin_sync, read_file};
use crate::support::{ONE, ONE_SMP2, THREE, THREE_SMP2, path_in, sunstar};

/// Reads a key, skipping the invalidation messages that precede the reply.
fn read(redis: &mut Connection, key: &str) -> String {
    let mut value = redis.ask(&format!("GET {key}"));
    while value.starts_with("invalidate ") {
        value = redis.receive().expect("a reply").to_string();
    }
    value
}

/// Waits for an invalidation of `key` or of all keys.
fn await_change(redis: &mut Connection, key: &str) {
    let told = [format!("invalidate {key}"), "invalidate nil".to_owned()];
    while !told.contains(&redis.receive().expect("it is told in time").to_string()) {}
}

#[test]
fn a_single_node_serves_every_slot() {
    let (_cluster, mut redis) = start_connected(ONE_SMP2, false);
    let keys: Vec<String> = (0..200).map(|number| format!("key-{number}")).collect();
    let sets: Vec<String> = keys.iter().map(|key| format!("SET {key} v-{key}")).collect();
    assert!(redis.ask_all(&sets).expect("replies").iter().all(|reply| reply == "+OK"));
    let gets: Vec<String> = keys.iter().map(|key| format!("GET {key}")).collect();
    let values = redis.ask_all(&gets).expect("replies");
    assert!(keys.iter().zip(&values).all(|(key, value)| *value == format!("v-{key}")));
    let mixed = ["INCR n", "APPEND a x", "GET n"].repeat(100);
    let replies = redis.ask_all(&mixed).expect("replies");
    for (number, replies) in (1..).zip(replies.chunks(3)) {
        assert_eq!(replies, [format!(":{number}"), format!(":{number}"), number.to_string()]);
    }
    let unknown = redis.ask("NOSUCH a");
    assert_eq!(unknown, "-ERR unknown command 'NOSUCH', with args beginning with: 'a' ");
}

/// The leader's gateway sends these on the fast path, from which odd ones come back.
#[test]
fn a_pipeline_of_gets_meets_every_kind_of_key() {
    let (_cluster, mut redis) = start_connected(ONE_SMP2, false);
    let long = "v".repeat(3 << 20);
    assert_eq!(redis.call(&["SET", "{k}long", &long]).expect("a reply").to_string(), "+OK");
    let writes = ["SET {k}plain v", "SET {k}expired v PX 1", "RPUSH {k}list v"];
    assert_eq!(redis.ask_all(&writes).expect("replies"), ["+OK", "+OK", ":1"]);
    wait_until("the key has expired", || redis.ask("GET {k}expired") == "nil");
    let wrong_type = "-WRONGTYPE Operation against a key holding the wrong kind of value";
    for (key, value) in [("none", "nil"), ("list", wrong_type), ("long", &long), ("plain", "v")] {
        let gets = ["plain", key, "expired", "plain"].map(|it| format!("GET {{k}}{it}"));
        assert!(redis.ask_all(&gets).expect("replies") == ["v", value, "nil", "v"], "{key}");
    }
}

/// Beyond 10,000 keys, `KEYS` comes back from the fast path and walks through the slots.
#[test]
fn a_pipeline_reads_the_whole_keyspace_at_any_size() {
    let (_cluster, mut redis) = start_connected(ONE, true);
    for count in [0, 1, 300, 12_000] {
        let writes: Vec<_> = (0..count).map(|n| format!("SET k{n} v")).collect();
        redis.ask_all(&writes.iter().map(String::as_str).collect::<Vec<_>>()).expect("replies");
        let replies = redis.ask_all(&["DBSIZE", "KEYS *", "SCAN x", "SCAN 0 COUNT 0", "DBSIZE"]);
        let [size, keys, bad_cursor, bad_count, again] = &replies.expect("replies")[..] else {
            panic!("five replies")
        };
        let keys: BTreeSet<_> = keys.split(' ').filter(|it| it.starts_with('k')).collect();
        assert_eq!((size, keys.len()), (&format!(":{count}"), count));
        assert_eq!(
            [bad_cursor, bad_count, again],
            ["-ERR invalid cursor", "-ERR syntax error", size]
        );

        let picks = redis.ask_all(&["RANDOMKEY"; 16]).expect("replies");
        assert!(picks.iter().all(|it| keys.contains(&**it) || count == 0 && it == "nil"));
        assert_eq!(picks.iter().any(|it| *it != picks[0]), count > 1, "{picks:?}");

        let (mut cursor, mut scanned) = ("0".to_owned(), BTreeSet::new());
        loop {
            let page = redis.ask(&format!("SCAN {cursor} COUNT 100"));
            cursor = page.split(' ').next().expect("a cursor").to_owned();
            scanned.extend(page.split(' ').filter(|it| it.starts_with('k')).map(str::to_owned));
            if cursor == "0" {
                break;
            }
        }
        assert!(scanned.iter().eq(keys), "{count} keys");
    }
}

/// Both the commands and the replies are more than the sockets' buffers hold.
#[test]
fn a_client_may_write_its_whole_pipeline_before_it_reads() {
    const COUNT: usize = 12_000;
    let (_cluster, mut redis) = start_connected(ONE, false);
    let (key, value) = ("k".repeat(2_000), "v".repeat(2_000));
    assert_eq!(redis.ask(&format!("SET {key} {value}")), "+OK");
    redis.send_all(vec![["GET", &key]; COUNT]).expect("the node reads on");
    assert!((0..COUNT).all(|_| redis.receive().expect("a reply").to_string() == value));
}

/// Invalidations travel from the leaders' cores through the cores of the client's node.
#[test]
fn who_keeps_copies_is_told_when_they_change() {
    let (_cluster, gateways) = start(THREE_SMP2, true);
    let mut writer = Connection::connect(gateways[1]);
    let mut readers: Vec<Connection> = (0..4).map(|_| Connection::connect(gateways[0])).collect();
    for reader in &mut readers {
        assert!(reader.ask("HELLO 3").starts_with("server redis "));
        assert_eq!(reader.ask("CLIENT TRACKING ON"), "+OK");
    }
    assert!(writer.ask("INFO clients").contains("tracking_clients:0"), "at another node");
    for round in 0..3 {
        for key in (0..20).map(|number| format!("key-{number}")) {
            assert_eq!(writer.ask(&format!("SET {key} {round}")), "+OK");
            for reader in &mut readers {
                assert_eq!(read(reader, &key), round.to_string(), "{key}");
            }
            assert_eq!(writer.ask(&format!("APPEND {key} x")), ":2");
            for reader in &mut readers {
                await_change(reader, &key);
            }
        }
    }
}

#[test]
fn a_node_names_who_leads_and_the_others_take_over() {
    let (mut cluster, gateways) = start(THREE, false);
    wait_until("every node knows where the others are", || {
        let mut lists =
            gateways.iter().map(|gateway| Connection::connect(*gateway).ask("CLUSTER NODES"));
        lists.all(|list| list.matches("127.0.0.1:").count() == 3)
    });
    let keys: Vec<String> = (0..30).map(|number| format!("key-{number}")).collect();
    // A node that knows no leader handles a command itself instead of redirecting it.
    wait_until("all but one name another for each key", || {
        let names = |gateway: &&SocketAddr, key: &str| {
            Connection::connect(**gateway).ask(&format!("GET {key}")).starts_with("-MOVED")
        };
        keys.iter().all(|key| gateways.iter().filter(|gateway| names(gateway, key)).count() == 2)
    });
    let mut moved = 0;
    for key in &keys {
        for gateway in &gateways {
            let reply = Connection::connect(*gateway).ask(&format!("INCR {key}"));
            if let Some(named) = reply.strip_prefix("-MOVED ") {
                let address = named.split(' ').nth(1).expect("slot and address");
                assert!(gateways.iter().any(|gateway| gateway.to_string() == address), "{reply}");
                moved += 1;
            }
        }
        assert_eq!(ask_any(&gateways, &format!("GET {key}")), "1", "executed once, by the leader");
    }
    assert_eq!(moved, keys.len() * 2);
    cluster.node(0).kill();
    for key in &keys {
        assert_eq!(ask_any(&gateways[1..], &format!("INCR {key}")), ":2");
    }
}

/// Each node leads a lane, so none redirects its clients.
#[test]
fn each_leader_of_a_group_with_several_takes_commands() {
    let (cluster, gateways) = start(THREE, false);
    cluster.ctl().done(&["join", "--lanes", "3", "--wait"]);
    cluster.ctl().done(&["leave", "g1,g2,g3", "--wait"]);
    wait_until("each node leads a lane", || {
        let mut replies =
            gateways.iter().map(|gateway| Connection::connect(*gateway).ask("SET n 0"));
        replies.all(|reply| reply == "+OK")
    });
    for count in (0..30).step_by(3) {
        for (gateway, count) in gateways.iter().zip(count + 1..) {
            assert_eq!(Connection::connect(*gateway).ask("INCR n"), format!(":{count}"));
        }
    }
}

#[test]
fn a_node_that_forwards_serves_every_slot() {
    let (_cluster, gateways) = start(THREE, true);
    let mut redis = Connection::connect(gateways[1]);
    let commands: Vec<String> = (0..100).map(|number| format!("INCR key-{}", number / 2)).collect();
    assert_eq!(redis.ask_all(&commands).expect("replies"), [":1", ":2"].repeat(50));
    assert_eq!(redis.ask("CLUSTER INFO"), "-ERR This instance has cluster support disabled");
}

/// Two clients read the same value and write its successor. The later transaction must abort.
#[test]
fn a_transaction_is_carried_out_only_if_nothing_watched_has_changed() {
    let (_cluster, gateways) = start(THREE, true);
    let mut clients = [Connection::connect(gateways[0]), Connection::connect(gateways[1])];
    let mut carried_out = 0;
    for round in 0..40 {
        let read = clients.each_mut().map(|client| {
            assert_eq!(client.ask("WATCH {n}count"), "+OK");
            client.ask("GET {n}count").parse().unwrap_or(0)
        });
        assert_eq!(read, [carried_out; 2]);
        // The clients take turns to be first.
        let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
        let replies = order.map(|client| {
            let set = format!("SET {{n}}count {}", read[client] + 1);
            let commands = ["MULTI".to_owned(), set, "INCR {n}total".to_owned(), "EXEC".to_owned()];
            clients[client].ask_all(&commands).expect("replies").remove(3)
        });
        carried_out += 1;
        assert_eq!(replies, [format!("+OK :{carried_out}"), "*-1".to_owned()]);
    }
    assert_eq!(clients[0].ask("MGET {n}count {n}total"), "40 40");
}

/// Imitates a library's hidden retries: a command is resent to every node, also after the node that executed
/// it is killed.
#[test]
fn what_is_sent_again_with_once_happens_once() {
    let (mut cluster, gateways) = start(THREE, true);
    let session = Connection::connect(gateways[0]).ask("SESSION OPEN");
    for sequence in 1..=20 {
        for gateway in &gateways {
            let command = format!("ONCE n {session} {sequence} INCR n");
            assert_eq!(Connection::connect(*gateway).ask(&command), format!(":{sequence}"));
        }
    }
    cluster.node(0).kill();
    for gateway in &gateways[1..] {
        let mut client = Connection::connect(*gateway);
        assert_eq!(client.ask(&format!("ONCE n {session} 20 INCR n")), ":20");
        assert_eq!(client.ask("GET n"), "20");
    }
}

/// `CLIENT` commands and `maxclients` cover the connections of all cores.
#[test]
fn a_node_answers_for_the_clients_of_all_its_cores() {
    let (_cluster, gateways) = start(ONE_SMP2, false);
    let mut clients: Vec<Connection> = (0..50).map(|_| Connection::connect(gateways[0])).collect();
    let ids: Vec<String> = clients.iter_mut().map(|client| client.ask("CLIENT ID")).collect();
    let list = clients[0].ask("CLIENT LIST");
    for id in &ids {
        assert!(list.contains(&format!("id={} ", id.trim_start_matches(':'))), "{id}: {list}");
    }
    assert_eq!(clients[1].ask("CONFIG SET maxclients 50"), "+OK");
    let one_more = Connection::connect(gateways[0]).ask("PING");
    assert!(one_more.starts_with("-ERR max number of clients"), "{one_more}");
    assert_eq!(clients[2].ask("CLIENT KILL TYPE normal"), ":49");
}

/// Descriptors run out for clients before they do for the node itself.
#[test]
fn clients_too_many_for_the_descriptors_are_told_so() {
    let (cluster, gateways) = start(ONE, false);
    cluster.all()[0].process().limit_descriptors(256);
    let mut clients: Vec<Connection> = Vec::new();
    let mut told = 0;
    while told < 20 {
        let mut client = Connection::connect(gateways[0]);
        match client.ask("PING").as_str() {
            "+PONG" => clients.push(client),
            refusal => {
                assert_eq!(refusal, "-ERR max number of clients reached");
                told += 1;
            }
        }
        assert!(clients.len() < 256, "so many cannot be");
    }
    assert!(cluster.all()[0].is_ready(), "administrators are served");
    clients.truncate(10);
    wait_until("there is room again", || Connection::connect(gateways[0]).ask("PING") == "+PONG");
}

#[test]
fn sync_sends_the_keys_of_all_groups_as_a_file_to_those_who_may_read_them() {
    let (cluster, gateways) = start(THREE, true);
    let mut redis = Connection::connect(gateways[0]);
    assert_eq!(redis.ask_all(&["MSET a 1 b 2", "RPUSH c x y"]).unwrap(), ["+OK", ":2"]);

    let path = path_in(&cluster, "dump.rdb");
    fs::write(&path, read_file(begin_sync(gateways[1]))).unwrap();
    assert_eq!(redis.ask("FLUSHALL"), "+OK");
    assert!(sunstar(["import", &path, "--target", &cluster.targets()[0]]).status.success());
    assert_eq!(redis.ask_all(&["MGET a b", "LRANGE c 0 -1"]).unwrap(), ["1 2", "x y"]);

    assert_eq!(redis.ask("ACL SETUSER some on nopass ~a* +@all"), "+OK");
    let replies = redis.ask_all(&["AUTH some any", "REPLCONF rdb-only 1", "SYNC"]).unwrap();
    assert!(replies[2].starts_with("-NOPERM"), "{replies:?}");
}
