//! A group that is down stops only its own keys, whatever else waits for it.
//!
//! The last two of five nodes are a majority of the group that has `c`. Those of `b` and `f` can do without them.

use sunstar::base::{ConnectionId, NodeId, Slot};

use super::rivals::{multi, warm_gateways};
use crate::gateways::Gateways;

const LOST: [NodeId; 2] = [NodeId(4), NodeId(5)];

/// A duration longer than the gateway's command timeout.
const OUTAGE_MS: u64 = 6_000;

/// The latency limit of an unaffected command, which allows a few round trips.
const PROMPT_MS: u64 = 60;

/// Returns commands on the whole keyspace. `keys` is the key count and the keys that the scripts declare.
fn wide_work(keys: &str) -> Vec<String> {
    let scripts = ["flushdb'", "keys', '*'", "scan', 0"];
    let scripts = scripts.map(|it| format!("EVAL \"return redis.call('{it})\" {keys}"));
    let commands = ["FLUSHDB", "FLUSHALL", "SWAPDB 1 2", "KEYS *", "DBSIZE"].map(str::to_owned);
    commands.into_iter().chain(scripts).chain([multi("INCR b; DBSIZE")]).collect()
}

/// Work that needs `c` besides keys which the bystanders use.
fn keyed_work() -> Vec<String> {
    let undeclared = "EVAL \"redis.call('del', 'b', 'f') return redis.call('incr', 'c')\" 2 b f";
    let commands = ["MSET b 0 f 0 c 0", "MSET c 0 f 0", "DEL f b c", "RENAME b c", undeclared];
    commands.map(str::to_owned).into_iter().chain([multi("DEL b; DEL f; INCR c")]).collect()
}

/// A client that sends its commands again as soon as they have failed.
struct Stubborn {
    client: ConnectionId,
    commands: String,
    failures: usize,
}

impl Stubborn {
    fn start(gateways: &mut Gateways, commands: String) -> Self {
        let client = gateways.connect_to(1);
        gateways.ask(client, &commands);
        Self { client, commands, failures: 0 }
    }

    fn turn(&mut self, gateways: &mut Gateways) {
        let commands = &self.commands;
        if let Some(replies) = gateways.take_replies(self.client, commands.lines().count()) {
            let is_refused = replies.contains("-CLUSTERDOWN") || replies.contains("-TRYAGAIN");
            assert!(is_refused, "{commands}: {replies}");
            self.failures += 1;
            gateways.ask(self.client, commands);
        }
    }
}

/// Clients that use `b` and `f` in every way, on the gateway of the retrying clients and on another.
struct Bystanders {
    clients: [ConnectionId; 2],
    increments: u64,
}

impl Bystanders {
    fn new(gateways: &mut Gateways) -> Self {
        Self { clients: [1, 2].map(|node| gateways.connect_to(node)), increments: 0 }
    }

    #[track_caller]
    fn assert_served(&mut self, gateways: &mut Gateways) {
        let script = "EVAL \"redis.call('incr', 'f') return redis.call('incr', 'b')\" 2 f b";
        let pipeline = "INCR {f}p\r\nINCR {b}p\r\nINCR f\r\nINCR b";
        for commands in ["INCR b", &multi("INCR f; INCR b"), script, pipeline] {
            for client in self.clients {
                let (before, replies) = (gateways.now_ms(), gateways.call(client, commands));
                let waited = gateways.now_ms() - before;
                self.increments += 1;
                let has_counted = replies.ends_with(&format!(":{}", self.increments));
                assert!(has_counted, "{commands}: {replies}");
                assert!(waited < PROMPT_MS, "{commands} took {waited} ms");
            }
        }
    }
}

/// The surviving groups have leaders again, and no gateway has been told of the loss.
fn after_the_loss() -> Gateways {
    let mut gateways = warm_gateways(5, 5);
    for node in LOST {
        gateways.crash(node);
    }
    gateways.pass(300);
    gateways
}

fn assert_nobody_else_waits(gateways: &mut Gateways, work: Vec<String>) {
    let mut stubborn: Vec<_> = work.into_iter().map(|it| Stubborn::start(gateways, it)).collect();
    let (mut bystanders, began) = (Bystanders::new(gateways), gateways.now_ms());
    while let Some(Stubborn { commands, .. }) = stubborn.iter().find(|it| it.failures == 0) {
        // A command whose shared transaction has failed is retried once on its own.
        assert!(gateways.now_ms() < began + 2 * OUTAGE_MS, "{commands} has no reply");
        gateways.pass(400);
        for client in &mut stubborn {
            client.turn(gateways);
        }
        gateways.pass(20);
        bystanders.assert_served(gateways);
    }
}

#[test]
fn work_that_is_retried_for_a_dead_group_holds_up_no_other() {
    let mut gateways = after_the_loss();
    gateways.update_view();
    let pipeline = "GET f\r\nSET {b}p 1\r\nSET {c}p 1\r\nSET {f}p 1\r\nSET {b}p 1".to_owned();
    assert_nobody_else_waits(
        &mut gateways,
        [wide_work("1 b"), keyed_work(), vec![pipeline]].concat(),
    );
}

#[test]
fn the_whole_keyspace_is_not_locked_for_a_group_that_nobody_misses_yet() {
    assert_nobody_else_waits(&mut after_the_loss(), wide_work("0"));
}

#[test]
fn a_group_that_has_failed_a_call_counts_as_down_whatever_the_view_says() {
    let (mut gateways, [client]) = after_the_loss().with_clients_at([1]);
    gateways.ask_and_pass(client, "GET c", usize::try_from(OUTAGE_MS).unwrap());
    assert!(gateways.heard(client).starts_with("-CLUSTERDOWN"));
    assert_nobody_else_waits(&mut gateways, keyed_work());
}

#[test]
fn locks_go_as_soon_as_the_outage_is_noticed_and_the_work_goes_on_when_it_ends() {
    let mut gateways = after_the_loss();
    let (client, mut bystanders) = (gateways.connect_to(1), Bystanders::new(&mut gateways));
    gateways.ask_and_pass(client, "MSET {b}1 1 f 1000 c 1", 100);
    gateways.update_view();
    gateways.pass(20);
    bystanders.assert_served(&mut gateways);
    assert_eq!(gateways.heard(client), "");
    gateways.cluster.start_each(LOST);
    assert_eq!(gateways.await_replies(client, 1), "+OK");
    assert_eq!(gateways.call(client, "MGET {b}1 f c"), "*3 $1 1 $4 1000 $1 1");
}

#[test]
fn a_new_script_does_not_wait_for_the_group_of_slot_0() {
    let mut gateways = warm_gateways(5, 5);
    let map = gateways.cluster.map().clone();
    let first = &map.group(map.group_of(Slot::default())).unwrap().members;
    first.iter().filter(|&&node| node != NodeId(1)).for_each(|&node| gateways.crash(node));
    gateways.update_view_after(300);
    let client = gateways.connect_to(1);
    assert_eq!(gateways.say_briefly(client, "EVAL \"return 7\" 0"), ":7");
}

#[test]
fn commands_that_wait_for_a_silent_leader_go_to_the_successor_that_the_view_names() {
    let (mut gateways, [writer, reader]) = Gateways::new(3, true).with_clients();
    assert_eq!(gateways.say(writer, "INCR {t}n"), ":1");
    gateways.update_view();
    let group = gateways.cluster.map().group_of(Slot::of_key(b"t"));
    let silent = gateways.cluster.leader(group).expect("it has answered");
    gateways.stalled.insert((NodeId(1), silent));
    gateways.ask(writer, "INCR {t}n");
    gateways.ask(reader, "EXISTS {t}n");
    gateways.cluster.crash(silent);
    assert_eq!(gateways.hear_after(writer, 1_000), "");
    gateways.update_view();
    assert_eq!([gateways.hear(writer), gateways.heard(reader)], [":2", ":1"]);
}
