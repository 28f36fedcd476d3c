//! Tests the commands that failover-aware clients and monitoring tools use.

use sunstar::base::{ConnectionId, NodeId};

use super::rivals::{doors_with_clients, warm_door};
use crate::front_door::Door;

fn info(door: &mut Door, client: ConnectionId, field: &str) -> String {
    let all = door.call(client, "INFO everything");
    let value = all.split(' ').find_map(|it| it.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap_or_default().to_owned()
}

#[test]
fn every_node_names_the_leader_as_master_and_tells_when_it_is_lost() {
    let mut door = warm_door(3, 1);
    let group = door.cluster.map().groups[0].id;
    // The harness cannot kill the first node's gateway, so another node must lead.
    door.cluster.hand_over(NodeId(1));
    door.update_view_after(500);
    let named = |door: &mut Door, node, name| {
        let client = door.connect_to(node);
        door.call(client, &format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}"))
    };
    let old = door.cluster.leader(group).unwrap();
    let masters = [1, 2, 3].map(|it| named(&mut door, it, "mymaster"));
    assert_eq!(masters, [(); 3].map(|()| address(old)));

    // Only the node that will crash is asked about this name.
    named(&mut door, old.0, "jobs");
    door.pass(20);
    let others = [1, 2, 3].into_iter().filter(|&it| it != old.0);
    let listeners: Vec<_> = others.map(|it| door.connect_to(it)).collect();
    for &listener in &listeners {
        door.call(listener, "SUBSCRIBE +switch-master");
    }
    door.crash(old);
    door.update_view_after(2_000);
    door.pass(1_000);
    let new = door.cluster.leader(group).unwrap();
    assert_eq!(named(&mut door, 1, "jobs"), address(new));
    for listener in listeners {
        let told = door.heard(listener);
        for name in ["jobs", "mymaster"] {
            assert!(told.contains(&format!("{name} h{old} 6379 h{new} 6379")), "{told}");
        }
        assert_eq!(told.matches("message").count(), 2, "{told}");
    }
}

#[test]
fn a_node_that_is_cut_off_closes_the_connections_of_blocked_workers() {
    for (mut door, workers) in doors_with_clients(3, [1, 1]) {
        door.ask(workers[0], "BLPOP a 0");
        door.ask_and_pass(workers[1], "BLPOP b c 0", 100);
        door.crash(NodeId(2));
        door.crash(NodeId(3));
        door.update_view_after(2_000);
        door.pass(2_900);
        assert_eq!(door.closed, []);
        door.pass(6_000);
        for worker in workers {
            let told = door.heard(worker);
            assert!(told.is_empty() || told.starts_with("-LOADING"), "{told}");
            assert!(door.closed.contains(&worker));
        }
    }
}

fn address(node: NodeId) -> String {
    format!("*2 $3 h{node} $4 6379")
}

#[test]
fn a_plain_client_sees_and_reaches_the_clients_of_all_nodes() {
    let (mut door, [asker, worker, other]) = warm_door(3, 1).with_clients_at([1, 2, 3]);
    let ids = [asker, worker, other].map(|it| door.call(it, "CLIENT ID")[1..].to_owned());
    door.call(worker, "CLIENT SETNAME worker");
    door.ask_and_pass(worker, "BLPOP jobs 0", 50);
    let list = door.call(asker, "CLIENT LIST");
    assert!(ids.iter().all(|id| list.matches(&format!("id={id} addr")).count() == 1), "{list}");
    assert!(list.contains("name=worker"), "{list}");

    assert_eq!(door.call(asker, &format!("CLIENT UNBLOCK {}", ids[1])), ":1");
    assert_eq!(door.hear(worker), "*-1");
    assert_eq!(door.call(asker, &format!("CLIENT KILL ID {}", ids[2])), ":1");
    door.pass(10);
    assert_eq!(door.closed, [other]);
    door.call_and_pass(asker, "CLIENT KILL TYPE normal", 10);
    assert!(!door.closed.contains(&worker), "clients of a kind are those of one node");
}

#[test]
fn the_commands_of_scripts_are_counted_shown_and_logged_once() {
    for (mut door, [client, monitor, limited]) in doors_with_clients(3, [2, 2, 2]) {
        door.call(monitor, "MONITOR");
        let script = "\"redis.call('incr','a') redis.pcall('llen','a') redis.call('Incr','b')\"";
        assert_eq!(door.call(client, &format!("EVAL {script} 2 a b")), "$-1");
        assert!(info(&mut door, client, "cmdstat_incr").starts_with("calls=2,"));
        assert!(info(&mut door, client, "cmdstat_llen").ends_with("failed_calls=1"));
        let shown = door.hear(monitor);
        let inner: Vec<_> = shown.split("[0 lua] ").skip(1).map(|it| &it[..10]).collect();
        assert_eq!(inner, [r#""incr" "a""#, r#""llen" "a""#, r#""Incr" "b""#], "{shown}");

        door.call(client, "ACL SETUSER limited on nopass ~* +@all -llen");
        door.call(limited, "AUTH limited any");
        door.call(limited, &format!("EVAL {script} 2 a b"));
        let log = door.call(client, "ACL LOG");
        assert!(log.contains("count :1 $6 reason $7 command $7 context $3 lua"), "{log}");
        assert!(log.contains("object $4 llen $8 username $7 limited"), "{log}");
    }
}

#[test]
fn scripts_may_ask_about_the_server() {
    for (mut door, [client]) in doors_with_clients(3, [2]) {
        let script =
            "\"redis.call('set','a',redis.call('info','server')) return redis.call('wait',0,0)\"";
        assert!(door.call(client, &format!("EVAL {script} 1 a")).starts_with(':'));
        assert!(door.call(client, "GET a").contains("redis_version:7.4"));
        door.cluster.assert_converges(1_000);
    }
}

#[test]
fn saving_has_nothing_left_to_do() {
    let (mut door, client) = Door::atomic(3).with_client();
    let script = "SAVE => +OK
         BGSAVE SCHEDULE => +Background saving started
         BGSAVE NOW => -ERR syntax error
         WAITAOF 1 1 0 => *2 :1 :1
         WAITAOF 2 0 0 => -ERR value is out of range, value must between 0 and 1
         SCRIPT KILL => -NOTBUSY No scripts in execution right now.";
    door.script(client, script);
    assert!(door.say(client, "SYNC").contains("use redis-cli --rdb"));
}

#[test]
fn counters_are_those_of_redis() {
    for (mut door, [client, one, other]) in doors_with_clients(3, [1, 1, 1]) {
        door.call(client, "MULTI\r\nSET a 1\r\nSET b 1\r\nEXEC");
        assert!(info(&mut door, client, "cmdstat_set").starts_with("calls=2,"));

        door.ask(one, "BLPOP {c}x {c}y 0");
        door.ask_and_pass(other, "BLPOP {c}y 0", 50);
        assert_eq!(info(&mut door, client, "total_blocking_keys"), "2");

        door.call(client, "HELLO 3\r\nCLIENT TRACKING ON\r\nGET a\r\nGET b");
        let writer = door.connect_to(1);
        assert_eq!(info(&mut door, writer, "tracking_total_keys"), "2");
        door.call_and_pass(writer, "FLUSHALL", 200);
        assert_eq!(info(&mut door, writer, "tracking_total_keys"), "0");
    }
}

#[test]
fn what_only_reads_needs_no_right_to_write_and_passes_a_pause() {
    for (mut door, [admin, reader]) in doors_with_clients(3, [1, 1]) {
        door.call(admin, "PFADD a x\r\nACL SETUSER reader on nopass %R~* +@all");
        assert_eq!(door.call(reader, "AUTH reader any\r\nPFCOUNT a b"), "+OK :1");

        door.call(admin, "CLIENT PAUSE 60000 WRITE");
        assert_eq!(door.call(reader, "EVAL \"#!lua flags=no-writes\\nreturn 7\" 0"), ":7");
        assert_eq!(door.say_briefly(reader, "EVAL \"return 8\" 0"), "");
        door.call(admin, "CLIENT UNPAUSE");
        assert_eq!(door.await_replies(reader, 1), ":8");
    }
}

#[test]
fn a_keyed_subcommand_counts_for_its_container() {
    let (mut door, client) = Door::atomic(1).with_client();
    door.say(client, "SET a 1\r\nOBJECT ENCODING a\r\nOBJECT REFCOUNT a");
    let counts = door.say(client, "INFO commandstats");
    assert!(counts.contains("cmdstat_object:calls=2,"), "{counts}");
}
