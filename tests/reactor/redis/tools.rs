//! Tests the commands that failover-aware clients and monitoring tools use.

use sunstar::base::{ConnectionId, NodeId};

use super::rivals::{gateway_setups_with_clients, warm_gateways};
use crate::gateways::Gateways;

fn info(gateways: &mut Gateways, client: ConnectionId, field: &str) -> String {
    let all = gateways.call(client, "INFO everything");
    let value = all.split(' ').find_map(|it| it.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap_or_default().to_owned()
}

#[test]
fn every_node_names_the_leader_as_master_and_tells_when_it_is_lost() {
    let mut gateways = warm_gateways(3, 1);
    let group = gateways.cluster.map().groups[0].id;
    // The harness cannot kill the first node's gateway, so another node must lead.
    gateways.cluster.hand_over(NodeId(1));
    gateways.update_view_after(500);
    let named = |gateways: &mut Gateways, node, name| {
        let client = gateways.connect_to(node);
        gateways.call(client, &format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}"))
    };
    let old = gateways.cluster.leader(group).unwrap();
    let masters = [1, 2, 3].map(|it| named(&mut gateways, it, "mymaster"));
    assert_eq!(masters, [(); 3].map(|()| address(old)));

    // Only the node that will crash is asked about this name.
    named(&mut gateways, old.0, "jobs");
    gateways.pass(20);
    let others = [1, 2, 3].into_iter().filter(|&it| it != old.0);
    let listeners: Vec<_> = others.map(|it| gateways.connect_to(it)).collect();
    for &listener in &listeners {
        gateways.call(listener, "SUBSCRIBE +switch-master");
    }
    gateways.crash(old);
    gateways.update_view_after(2_000);
    gateways.pass(1_000);
    let new = gateways.cluster.leader(group).unwrap();
    assert_eq!(named(&mut gateways, 1, "jobs"), address(new));
    for listener in listeners {
        let told = gateways.heard(listener);
        for name in ["jobs", "mymaster"] {
            assert!(told.contains(&format!("{name} h{old} 6379 h{new} 6379")), "{told}");
        }
        assert_eq!(told.matches("message").count(), 2, "{told}");
    }
}

#[test]
fn a_node_that_is_cut_off_closes_the_connections_of_blocked_workers() {
    for (mut gateways, workers) in gateway_setups_with_clients(3, [1, 1]) {
        gateways.ask(workers[0], "BLPOP a 0");
        gateways.ask_and_pass(workers[1], "BLPOP b c 0", 100);
        gateways.crash(NodeId(2));
        gateways.crash(NodeId(3));
        gateways.update_view_after(2_000);
        gateways.pass(2_900);
        assert_eq!(gateways.closed, []);
        gateways.pass(6_000);
        for worker in workers {
            let told = gateways.heard(worker);
            assert!(told.is_empty() || told.starts_with("-LOADING"), "{told}");
            assert!(gateways.closed.contains(&worker));
        }
    }
}

fn address(node: NodeId) -> String {
    format!("*2 $3 h{node} $4 6379")
}

#[test]
fn a_plain_client_sees_and_reaches_the_clients_of_all_nodes() {
    let (mut gateways, [asker, worker, other]) = warm_gateways(3, 1).with_clients_at([1, 2, 3]);
    let ids = [asker, worker, other].map(|it| gateways.call(it, "CLIENT ID")[1..].to_owned());
    gateways.call(worker, "CLIENT SETNAME worker");
    gateways.ask_and_pass(worker, "BLPOP jobs 0", 50);
    let list = gateways.call(asker, "CLIENT LIST");
    assert!(ids.iter().all(|id| list.matches(&format!("id={id} addr")).count() == 1), "{list}");
    assert!(list.contains("name=worker"), "{list}");

    assert_eq!(gateways.call(asker, &format!("CLIENT UNBLOCK {}", ids[1])), ":1");
    assert_eq!(gateways.hear(worker), "*-1");
    assert_eq!(gateways.call(asker, &format!("CLIENT KILL ID {}", ids[2])), ":1");
    gateways.pass(10);
    assert_eq!(gateways.closed, [other]);
    gateways.call_and_pass(asker, "CLIENT KILL TYPE normal", 10);
    assert!(!gateways.closed.contains(&worker), "clients of a kind are those of one node");
}

#[test]
fn the_commands_of_scripts_are_counted_shown_and_logged_once() {
    for (mut gateways, [client, monitor, limited]) in gateway_setups_with_clients(3, [2, 2, 2]) {
        gateways.call(monitor, "MONITOR");
        let script = "\"redis.call('incr','a') redis.pcall('llen','a') redis.call('Incr','b')\"";
        assert_eq!(gateways.call(client, &format!("EVAL {script} 2 a b")), "$-1");
        assert!(info(&mut gateways, client, "cmdstat_incr").starts_with("calls=2,"));
        assert!(info(&mut gateways, client, "cmdstat_llen").ends_with("failed_calls=1"));
        let shown = gateways.hear(monitor);
        let inner: Vec<_> = shown.split("[0 lua] ").skip(1).map(|it| &it[..10]).collect();
        assert_eq!(inner, [r#""incr" "a""#, r#""llen" "a""#, r#""Incr" "b""#], "{shown}");

        gateways.call(client, "ACL SETUSER limited on nopass ~* +@all -llen");
        gateways.call(limited, "AUTH limited any");
        gateways.call(limited, &format!("EVAL {script} 2 a b"));
        let log = gateways.call(client, "ACL LOG");
        assert!(log.contains("count :1 $6 reason $7 command $7 context $3 lua"), "{log}");
        assert!(log.contains("object $4 llen $8 username $7 limited"), "{log}");
    }
}

#[test]
fn scripts_may_ask_about_the_server() {
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [2]) {
        let script =
            "\"redis.call('set','a',redis.call('info','server')) return redis.call('wait',0,0)\"";
        assert!(gateways.call(client, &format!("EVAL {script} 1 a")).starts_with(':'));
        assert!(gateways.call(client, "GET a").contains("redis_version:7.4"));
        gateways.cluster.assert_converges(1_000);
    }
}

#[test]
fn saving_has_nothing_left_to_do() {
    let (mut gateways, client) = Gateways::atomic(3).with_client();
    let script = "SAVE => +OK
         BGSAVE SCHEDULE => +Background saving started
         BGSAVE NOW => -ERR syntax error
         WAITAOF 1 1 0 => *2 :1 :1
         WAITAOF 2 0 0 => -ERR value is out of range, value must between 0 and 1
         SCRIPT KILL => -NOTBUSY No scripts in execution right now.";
    gateways.script(client, script);
    assert!(gateways.say(client, "SYNC").contains("use redis-cli --rdb"));
}

#[test]
fn counters_are_those_of_redis() {
    for (mut gateways, [client, one, other]) in gateway_setups_with_clients(3, [1, 1, 1]) {
        gateways.call(client, "MULTI\r\nSET a 1\r\nSET b 1\r\nEXEC");
        assert!(info(&mut gateways, client, "cmdstat_set").starts_with("calls=2,"));

        gateways.ask(one, "BLPOP {c}x {c}y 0");
        gateways.ask_and_pass(other, "BLPOP {c}y 0", 50);
        assert_eq!(info(&mut gateways, client, "total_blocking_keys"), "2");

        gateways.call(client, "HELLO 3\r\nCLIENT TRACKING ON\r\nGET a\r\nGET b");
        let writer = gateways.connect_to(1);
        assert_eq!(info(&mut gateways, writer, "tracking_total_keys"), "2");
        gateways.call_and_pass(writer, "FLUSHALL", 200);
        assert_eq!(info(&mut gateways, writer, "tracking_total_keys"), "0");
    }
}

#[test]
fn what_only_reads_needs_no_right_to_write_and_passes_a_pause() {
    for (mut gateways, [admin, reader]) in gateway_setups_with_clients(3, [1, 1]) {
        gateways.call(admin, "PFADD a x\r\nACL SETUSER reader on nopass %R~* +@all");
        assert_eq!(gateways.call(reader, "AUTH reader any\r\nPFCOUNT a b"), "+OK :1");

        gateways.call(admin, "CLIENT PAUSE 60000 WRITE");
        assert_eq!(gateways.call(reader, "EVAL \"#!lua flags=no-writes\\nreturn 7\" 0"), ":7");
        assert_eq!(gateways.say_briefly(reader, "EVAL \"return 8\" 0"), "");
        gateways.call(admin, "CLIENT UNPAUSE");
        assert_eq!(gateways.await_replies(reader, 1), ":8");
    }
}

#[test]
fn a_keyed_subcommand_is_counted_by_its_own_name() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    gateways.say(client, "SET a 1\r\nOBJECT ENCODING a\r\nOBJECT REFCOUNT a");
    let counts = gateways.say(client, "INFO commandstats");
    assert!(counts.contains("cmdstat_object|encoding:calls=1,"), "{counts}");
    assert!(counts.contains("cmdstat_object|refcount:calls=1,"), "{counts}");
}
