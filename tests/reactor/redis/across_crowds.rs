//! Tests that busy clients of one gateway share commits and locks without delaying each other. In a cluster of three
//! groups, `a`, `b` and `c` belong to different groups.

use std::collections::BTreeMap;

use fastrand::Rng;
use sunstar::base::{ConnectionId, NodeId};

use super::across_pipelines::lines;
use super::across_time::integers;
use super::rivals::{
    QUIET, Repeater, begin_move, cluster, interrupt, multi, owner, repeat, three_groups, warmed,
};
use crate::gateways::Gateways;

const HOLD: &[u8] = b"\x04\0\0\0HOLD";
const TAKE: &[u8] = b"\x04\0\0\0TAKE";

/// The number of rounds after which a batch of unrelated transactions counts as late.
const LATE: usize = 400;

fn twelve_groups(seed: u64) -> Gateways {
    warmed(Gateways::on_every_node(cluster(3, 12), seed))
}

/// Two clients of the first node send a transaction in the same turn, while its gateway cannot reach the group of `silent`.
fn beside_silent_group(silent: &str, commands: [&str; 2]) -> (Gateways, [ConnectionId; 2]) {
    let mut gateways = three_groups();
    let leader = gateways.cluster.leader(owner(&gateways, silent)).expect("undisturbed");
    gateways.stalled.insert((NodeId(1), leader));
    let clients = commands.map(|commands| {
        let client = gateways.connect_to(1);
        gateways.ask(client, &multi(commands));
        client
    });
    gateways.pass(LATE);
    (gateways, clients)
}

#[test]
fn transactions_on_different_groups_share_their_prepares() {
    let mut gateways = twelve_groups(0);
    let clients: Vec<_> = (0..20).map(|_| gateways.connect_to(1)).collect();
    gateways.frames.clear();
    for (number, &client) in clients.iter().enumerate() {
        let pairs = lines(0..10, |key| format!("{number}:{key} 1")).replace("\r\n", " ");
        gateways.ask(client, &format!("MSET {pairs}"));
    }
    gateways.pass(QUIET);
    assert!(clients.iter().all(|&it| gateways.heard(it) == "+OK"));
    let prepares = gateways.count_sent(HOLD);
    assert!(prepares <= 3 * 11, "{prepares} prepares");
}

#[test]
fn a_batch_keeps_its_locks_while_another_transaction_ends() {
    let mut gateways = twelve_groups(0);
    let wide = |name| {
        format!("MSET {}", lines(0..60, |key| format!("{name}{key} 1")).replace("\r\n", " "))
    };
    let [older, first, second] = [2, 1, 1].map(|node| gateways.connect_to(node));
    gateways.call_and_pass(first, &wide("x"), QUIET);
    gateways.frames.clear();
    gateways.ask_and_pass(older, "MSET a 0 b 0", 1);
    gateways.ask(first, &wide("x"));
    gateways.ask_and_pass(second, &(wide("y") + " b 1"), QUIET);
    assert_eq!([older, first, second].map(|it| gateways.heard(it)), ["+OK"; 3]);
    assert!(gateways.first.cross_group_totals().conflicts > 0);
    assert_eq!(gateways.count_sent(b"\x04\0\0\0DROP"), 0);
}

#[test]
fn a_silent_group_does_not_stop_a_stranger_that_can_do_without_it() {
    let (mut gateways, [needy, other]) =
        beside_silent_group("c", ["INCR c; INCR a", "INCR {a}1; INCR b"]);
    assert_eq!(gateways.heard(other), "+OK +QUEUED +QUEUED *2 :1 :1");
    gateways.stalled.clear();
    assert_eq!(gateways.await_replies(needy, 4), "+OK +QUEUED +QUEUED *2 :1 :1");
    assert_eq!(gateways.call(other, "MGET a {a}1 b c"), "*4 $1 1 $1 1 $1 1 $1 1");
}

#[test]
fn a_lock_that_lasts_does_not_stop_a_stranger() {
    let (mut gateways, [needy, other]) = three_groups().with_clients_at([1, 1]);
    interrupt(&mut gateways, "MSET a 0 b 0", 3);
    gateways.ask(needy, "MSET c 1 b 1");
    gateways.ask_and_pass(other, "MSET {c}1 1 {b}1 1", LATE);
    assert_eq!([needy, other].map(|it| gateways.heard(it)), ["", "+OK"]);
}

#[test]
fn work_on_a_contested_key_takes_no_stranger_from_other_groups() {
    let (mut gateways, clients) = three_groups().with_clients_at([1; 3]);
    interrupt(&mut gateways, "MSET a 0 b 0", 3);
    let commands = ["MSET c 1 b 1", "MSET c 2 b 2", "MSET {c}1 1 {a}1 1"];
    for (client, command) in clients.into_iter().zip(commands) {
        gateways.ask(client, command);
    }
    gateways.pass(QUIET);
    assert_eq!(clients.map(|it| gateways.heard(it)), ["", "", "+OK"]);
}

#[test]
fn a_late_batch_whose_commit_was_sent_is_not_split() {
    let (mut gateways, clients) = beside_silent_group("a", ["INCR c; INCR a", "INCR {a}1; INCR b"]);
    gateways.stalled.clear();
    for client in clients {
        assert_eq!(gateways.await_replies(client, 4), "+OK +QUEUED +QUEUED *2 :1 :1");
    }
}

#[test]
fn a_wait_for_a_lock_is_not_counted_as_lookups() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    interrupt(&mut gateways, "MSET a 0 b 0", 3);
    gateways.ask(client, "MSET c 1 b 1");
    gateways.unstall_after(QUIET);
    assert_eq!(gateways.await_replies(client, 1), "+OK");
    let info = gateways.call(client, "INFO stats");
    assert!(info.contains("keyspace_hits:0 keyspace_misses:0 "), "{info}");
}

fn regulars(gateways: &mut Gateways) -> Vec<Repeater> {
    let start =
        |client| Repeater::start(gateways, 1, &lines(0..16, |key| format!("SET {client}:{key} 1")));
    let mut regulars: Vec<_> = (0..12).map(start).collect();
    repeat(gateways, &mut regulars, 150);
    regulars
}

#[test]
fn closed_loop_pipelines_come_under_one_lock() {
    let mut gateways = three_groups();
    let mut regulars = regulars(&mut gateways);
    gateways.frames.clear();
    regulars[0].answered = 0;
    repeat(&mut gateways, &mut regulars, 100);
    let (locks, each) = (gateways.count_sent(TAKE) as u64 / 3, regulars[0].answered);
    assert!(each >= 8 && locks <= each + 1, "{locks} locks for {each} pipelines of each client");
}

#[test]
fn a_regular_that_stays_away_is_not_waited_for_long() {
    let mut gateways = three_groups();
    let mut regulars = regulars(&mut gateways);
    regulars[0].wait_ms_max = 0;
    repeat(&mut gateways, &mut regulars[..6], 100);
    assert!(regulars[0].wait_ms_max <= 20, "{} ms", regulars[0].wait_ms_max);
}

#[test]
fn a_sliding_window_comes_to_travel_whole() {
    let mut gateways = three_groups();
    let (client, mut sent, mut sizes) = (gateways.connect_to(1), 0, vec![32]);
    while sent < 1_000 {
        let count = sizes[sizes.len() - 1];
        gateways.ask(client, &lines(sent..sent + count, |key| format!("SET {key} 1")));
        sent += count;
        let mut rounds = (0..QUIET).map(|_| gateways.hear_after(client, 1).matches("+OK").count());
        sizes.push(rounds.find(|&count| count > 0).expect("a reply"));
    }
    assert!(sizes.ends_with(&[32; 10]), "{sizes:?}");
}

/// A transaction or a pipeline of increments.
struct Call {
    is_atomic: bool,
    keys: Vec<u32>,
    /// The rounds in which it was sent and answered.
    span: (usize, usize),
    values: Vec<i64>,
}

#[test]
fn crowds_on_twelve_groups_are_strictly_serializable_under_stalls_and_moves() {
    for (seed, keys) in [(1, 60), (2, 2_000)] {
        println!("seed {seed}");
        assert_replays(record(seed, keys));
    }
}

fn record(seed: u64, keys: u32) -> Vec<Call> {
    const ROUNDS: usize = 700;
    let (mut gateways, mut random, mut calls) =
        (twelve_groups(seed), Rng::with_seed(seed), Vec::new());
    let mut clients: Vec<_> =
        (0..18).map(|it| (gateways.connect_to(1 + it % 2), it >= 6, None::<Call>)).collect();
    for round in 0..10 * ROUNDS {
        match round {
            150 => _ = gateways.stalled.insert((NodeId(1), NodeId(random.u64(1..=3)))),
            550 => gateways.stalled.clear(),
            100 | 600 => {
                let to = owner(&gateways, "a");
                begin_move(&mut gateways, &random.u32(..keys).to_string(), to);
            }
            _ => {}
        }
        for (client, is_atomic, pending) in &mut clients {
            let count = if *is_atomic { 7 } else { 5 };
            if let Some(replies) = gateways.take_replies(*client, count) {
                let call = pending.take().expect("it was sent");
                let values = integers(&replies);
                assert_eq!(values.len(), 5, "{replies}");
                calls.push(Call { span: (call.span.0, round), values, ..call });
            }
            if pending.is_none() && round < ROUNDS {
                let keys: Vec<_> = (0..5).map(|it| random.u32(..keys / 5) * 5 + it).collect();
                let commands = lines(0..5, |at| format!("INCR {}", keys[at]));
                gateways.ask(*client, &if *is_atomic { multi(&commands) } else { commands });
                let (span, values) = ((round, 0), Vec::new());
                *pending = Some(Call { is_atomic: *is_atomic, keys, span, values });
            }
        }
        if clients.iter().all(|it| it.2.is_none()) {
            return calls;
        }
        gateways.pass(1);
    }
    panic!("a call has no reply");
}

/// Replays the calls, which are in the order of their answers. Each value tells its place among those of its key, so no search is needed.
fn assert_replays(mut calls: Vec<Call>) {
    let mut counters = BTreeMap::new();
    while let Some(first_answer) = calls.first().map(|call| call.span.1) {
        let step = |call: &Call| if call.is_atomic { call.keys.len() } else { 1 };
        let is_next = |call: &Call| {
            let mut increments = call.keys.iter().zip(&call.values).take(step(call));
            call.span.0 < first_answer
                && increments.all(|(key, &value)| value == counters.get(key).unwrap_or(&0) + 1)
        };
        let at = calls.iter().position(is_next).expect("the calls have a serial order");
        let (count, call) = (step(&calls[at]), &mut calls[at]);
        counters.extend(call.keys.drain(..count).zip(call.values.drain(..count)));
        calls.retain(|call| !call.keys.is_empty());
    }
}
