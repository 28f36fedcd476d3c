//! Tests client-side caching: every change of a tracked key must send an invalidation.

use std::collections::{BTreeMap, VecDeque};

use sunstar::base::{ConnectionId, GroupId, NodeId, Slot};
use sunstar::reactor::Input;
use sunstar_testbed::extent;

use super::gateways::Gateways;

/// Starts a cluster with one tracking client and one writing client.
fn open(nodes: u64, forward: bool, options: &str) -> (Gateways, ConnectionId, ConnectionId) {
    let (mut gateways, [client, writer]) = Gateways::new(nodes, forward).with_clients();
    assert!(gateways.say(client, "HELLO 3").starts_with("%7 "));
    assert_eq!(gateways.say(client, &format!("CLIENT TRACKING ON {options}")), "+OK");
    assert_eq!(gateways.hear(client), "");
    (gateways, client, writer)
}

fn told(keys: &[&str]) -> String {
    let keys: Vec<String> = keys.iter().map(|key| format!(" ${} {key}", key.len())).collect();
    format!(">2 $10 invalidate *{}{}", keys.len(), keys.concat())
}

const ALL: &str = ">2 $10 invalidate _";

#[test]
fn what_was_read_is_told_once_when_it_changes() {
    let (mut gateways, client, writer) = open(1, false, "");
    gateways.script(client, "GET {t}a => _\nGET {t}b => _");
    for (writes, heard) in [
        ("SET {t}a 1", told(&["{t}a"])),
        ("SET {t}a 2", String::new()),
        ("SET {t}c 1", String::new()),
        ("MSET {t}a 3 {t}b 3", told(&["{t}b"])),
    ] {
        assert!(gateways.say(writer, writes).starts_with('+'), "{writes}");
        assert_eq!(gateways.hear(client), heard, "{writes}");
    }
    // Other read commands track keys too, and the client's own writes invalidate them.
    assert_eq!(gateways.say(client, "MGET {t}a {t}b"), "*2 $1 3 $1 3");
    assert_eq!(gateways.say(client, "SET {t}a 4"), format!("+OK {}", told(&["{t}a"])));
    assert_eq!(gateways.say(writer, "DEL {t}b"), ":1");
    assert_eq!(gateways.hear(client), told(&["{t}b"]));
    // Reads inside a transaction are tracked too.
    assert_eq!(gateways.say(client, "MULTI\r\nSTRLEN {t}a\r\nEXEC"), "+OK +QUEUED *1 :1");
    assert_eq!(gateways.say(writer, "APPEND {t}a x"), ":2");
    assert_eq!(gateways.hear(client), told(&["{t}a"]));
    assert_eq!(gateways.say(client, "GET {t}a\r\nCLIENT TRACKING OFF"), "$2 4x +OK");
    assert_eq!(gateways.say(writer, "SET {t}a 5"), "+OK");
    assert_eq!(gateways.hear(client), "");
}

#[test]
fn time_changes_what_was_read_too_and_so_does_whoever_empties_all() {
    let (mut gateways, client, writer) = open(1, false, "");
    assert_eq!(gateways.say(writer, "SET {t}a 1 PX 50\r\nSET {t}b 1"), "+OK +OK");
    assert_eq!(gateways.say(client, "GET {t}a\r\nGET {t}b"), "$1 1 $1 1");
    assert_eq!(gateways.hear(client), told(&["{t}a"]));
    assert_eq!(gateways.say(client, "GET {t}a"), "_");
    assert_eq!(gateways.say(writer, "FLUSHALL"), "+OK");
    assert_eq!(gateways.hear(client), ALL);
}

#[test]
fn who_chooses_is_told_of_what_it_chose() {
    let (mut gateways, client, writer) = open(1, false, "OPTIN");
    let replies = gateways.say(client, "GET {t}a\r\nCLIENT CACHING YES\r\nGET {t}b\r\nGET {t}c");
    assert_eq!(replies, "_ +OK _ _");
    assert_eq!(gateways.say(writer, "MSET {t}a 1 {t}b 1 {t}c 1"), "+OK");
    assert_eq!(gateways.hear(client), told(&["{t}b"]));
    let said = "CLIENT CACHING YES\r\nMULTI\r\nGET {t}a\r\nGET {t}b\r\nEXEC\r\nGET {t}c";
    assert_eq!(gateways.say(client, said), "+OK +OK +QUEUED +QUEUED *2 $1 1 $1 1 $1 1");
    assert_eq!(gateways.say(writer, "MSET {t}a 1 {t}b 1 {t}c 1"), "+OK");
    assert_eq!(gateways.hear(client), told(&["{t}a", "{t}b"]));
    assert_eq!(gateways.say(client, "CLIENT TRACKING OFF\r\nCLIENT TRACKING ON OPTOUT"), "+OK +OK");
    assert_eq!(gateways.hear(client), "");
    assert_eq!(gateways.say(client, "CLIENT CACHING NO\r\nGET {t}a\r\nGET {t}b"), "+OK $1 1 $1 1");
    assert_eq!(gateways.say(writer, "MSET {t}a 1 {t}b 1 {t}c 1"), "+OK");
    assert_eq!(gateways.hear(client), told(&["{t}b"]));
}

#[test]
fn who_names_prefixes_is_told_of_keys_that_it_never_read() {
    let (mut gateways, client, writer) = open(1, false, "BCAST PREFIX {t}a PREFIX {t}b NOLOOP");
    assert_eq!(gateways.say(writer, "MSET {t}b2 1 {t}a1 1 {t}c 1 {t}a1 2"), "+OK");
    assert_eq!(gateways.hear(client), told(&["{t}a1", "{t}b2"]));
    assert_eq!(gateways.say(writer, "SET {t}a1 1"), "+OK");
    assert_eq!(gateways.hear(client), told(&["{t}a1"]));
    let replies = gateways.say(client, "SET {t}a1 1\r\nMULTI\r\nINCR {t}a1\r\nEXEC");
    assert_eq!(replies, "+OK +OK +QUEUED *1 :2");
    assert_eq!(gateways.hear(client), "", "what it did itself");
}

/// In this case, Redis itself forgets that the client has read the key.
#[test]
fn who_is_not_told_of_its_own_writes_is_told_of_others_afterwards() {
    let (mut gateways, client, writer) = open(1, false, "NOLOOP");
    assert_eq!(gateways.say(client, "GET {t}a\r\nSET {t}a 1\r\nINCR {t}a"), "_ +OK :2");
    assert_eq!(gateways.hear(client), "");
    assert_eq!(gateways.say(writer, "INCR {t}a"), ":3");
    assert_eq!(gateways.hear(client), told(&["{t}a"]));
}

/// Invalidations come from the node's local replica, whichever node leads.
#[test]
fn a_node_that_is_cut_off_tells_its_clients_to_forget_all() {
    let (mut gateways, client, writer) = open(3, true, "");
    let read = |gateways: &mut Gateways| gateways.say(client, "MGET a b c d e f");
    assert_eq!(read(&mut gateways), "*6 _ _ _ _ _ _");
    assert_eq!(gateways.say(writer, "MSET a 1 b 1 c 1 d 1"), "+OK");
    let heard = gateways.hear(client);
    assert!(["a", "b", "c", "d"].iter().all(|key| heard.contains(&format!("$1 {key}"))), "{heard}");
    assert_eq!(read(&mut gateways), "*6 $1 1 $1 1 $1 1 $1 1 _ _");
    assert_eq!(gateways.hear(client), "");
    for other in [NodeId(2), NodeId(3)] {
        gateways.cluster.cuts.extend([(NodeId(1), other), (other, NodeId(1))]);
        gateways.cluster.step(NodeId(1), Input::NodeDown { node: other });
        gateways.cluster.step(other, Input::NodeDown { node: NodeId(1) });
    }
    let heard: String = (0..5).map(|_| gateways.hear(client)).collect();
    assert!(heard.contains(ALL), "{heard}");
    // Reads still reach the other nodes, but their changes do not arrive, so each value is invalidated at once.
    let led =
        |key: &str| gateways.cluster.leader(gateways.cluster.group_of(key)) != Some(NodeId(1));
    let key = ["a", "b", "c", "d"].into_iter().find(|key| led(key)).expect("others lead by now");
    assert_eq!(gateways.say(client, &format!("GET {key}")), format!("$1 1 {}", told(&[key])));
}

#[test]
fn a_slot_that_leaves_its_group_is_to_be_forgotten() {
    let (mut gateways, client, writer) = open(3, true, "");
    assert_eq!(gateways.say(client, "GET {t}a"), "_");
    let slot = Slot::of_key(b"{t}a");
    assert_ne!(gateways.cluster.map().group_of(slot), GroupId(1));
    gateways.cluster.move_slot(slot, GroupId(1));
    let heard: String = (0..20).map(|_| gateways.hear(client)).collect();
    assert_eq!(heard, ALL);
    assert_eq!(gateways.say(client, "GET {t}a"), "_");
    assert_eq!(gateways.say(writer, "SET {t}a 1"), "+OK");
    assert_eq!(gateways.hear(client), told(&["{t}a"]));
}

/// A client that caches every reply until it is invalidated.
#[derive(Default)]
struct Keeper {
    copies: BTreeMap<String, String>,
    /// Keys whose values are on their way.
    asked: VecDeque<String>,
}

impl Keeper {
    /// Processes replies and invalidations in order. No value contains a space.
    fn take(&mut self, sent: &str) {
        let mut words = sent.split(' ').filter(|word| !word.is_empty());
        while let Some(word) = words.next() {
            if word == ">2" {
                assert_eq!(words.nth(1), Some("invalidate"));
                match words.next().and_then(|word| word.strip_prefix('*')) {
                    None => self.copies.clear(),
                    Some(count) => (0..count.parse().expect("a count")).for_each(|_| {
                        self.copies.remove(words.nth(1).expect("behind its length"));
                    }),
                }
                continue;
            }
            let key = self.asked.pop_front().expect("it asked for something");
            let value = if word.starts_with('$') { words.next().unwrap_or_default() } else { word };
            self.copies.insert(key, value.to_owned());
        }
    }
}

/// Checks that cached values are correct whenever the cluster is idle, under racing writes, expiry and crashes.
fn keep_copies_through_a_storm(seed: u64) -> usize {
    let mut random = fastrand::Rng::with_seed(seed);
    let (mut gateways, client, writer) = open(3, true, "");
    let mut keeper = Keeper::default();
    assert!(gateways.say(writer, "HELLO 3").starts_with('%'));
    let (mut down, mut compared) = (None, 0);
    for step in 1..=600 {
        let key = format!("key-{}", random.u32(0..12));
        match random.u32(0..200) {
            0..70 => {
                gateways.ask(client, &format!("GET {key}"));
                keeper.asked.push_back(key);
            }
            70..110 => gateways.ask(writer, &format!("SET {key} {step}")),
            110..125 => {
                gateways.ask(writer, &format!("SET {key} {step} PX {}", random.u32(1..200)));
            }
            125..130 => gateways.ask(writer, &format!("DEL {key}")),
            130 => gateways.ask(writer, "FLUSHALL"),
            131..134 => {
                if let Some(node) = down.take() {
                    gateways.cluster.start(node);
                } else {
                    let node = NodeId(random.u64(2..=3));
                    gateways.crash(node);
                    down = Some(node);
                }
            }
            _ => gateways.pass(random.usize(0..10)),
        }
        if step % 50 == 0 {
            gateways.settle();
            // The wait covers elections and expiry, which is at most 250 ms late.
            gateways.pass(600);
            gateways.heard(writer);
        }
        keeper.take(&gateways.heard(client));
        if step % 50 == 0 {
            assert!(keeper.asked.is_empty(), "seed {seed}: {:?}", keeper.asked);
            compared += keeper.copies.len();
            for (key, copy) in &keeper.copies {
                let value = gateways.say(writer, &format!("GET {key}"));
                let value = value.split(' ').next_back();
                assert_eq!(value, Some(&copy[..]), "seed {seed}, step {step}: {key}");
            }
        }
    }
    compared
}

#[test]
fn no_copy_stays_old_whatever_happens() {
    let (seeds, copies_min) = extent((6, 100), (30, 500));
    let copies: usize = (0..seeds).map(keep_copies_through_a_storm).sum();
    assert!(copies > copies_min, "there was something to compare: {copies}");
}
