//! Tests TTLs under wrong clocks: log time counts elapsed time, and is never set from a wall clock.

use sunstar::base::call::call_of;
use sunstar::base::{AlignedBuf, Bytes, Index, Micros, NodeId, PeerCore, Slot, Term, WallTime};
use sunstar::raft::{Entry, EntryKind, MessageBody};
use sunstar::reactor::{Input, PlacementOperation};
use sunstar::wire::client::OperationKind;
use sunstar::wire::peer::PeerBatchBuilder;

use super::client::{Client, key_of};
use super::cluster::{Cluster, G1, G2};
use super::expiry::{call, started};

const ROUNDS: usize = 20_000;
const DAY: i64 = 86_400_000_000;

/// Asserts that a key expires within 100 ms of its TTL.
fn assert_time_passes(cluster: &mut Cluster, client: &mut Client) {
    let key = key_of(cluster, G1, "short-lived");
    call(cluster, client, &["SET", &key, "v", "PX", "500"]);
    cluster.run_rounds(400);
    assert!(client.get(cluster, &key).is_some(), "after 400 of 500 ms");
    cluster.run_rounds(200);
    assert_eq!(client.get(cluster, &key), None, "after 600 of 500 ms");
}

/// Starts the leader anew with another wall clock, and lets it lead again.
fn restart_leader(cluster: &mut Cluster, ahead: i64) {
    let leader = cluster.crash_leader(G1);
    cluster.run_rounds(300);
    cluster.wall_ahead.insert(leader, ahead);
    cluster.start(leader);
    cluster.run_until(ROUNDS, |cluster| cluster.leader(G1) == Some(leader) && cluster.is_settled());
}

#[test]
fn a_clock_that_is_wrong_at_a_start_destroys_nothing_and_stops_no_time() {
    for (seed, ahead) in [(11, 2 * DAY), (12, -2 * DAY)] {
        let (mut cluster, mut client, key) = started(seed);
        call(&mut cluster, &mut client, &["SET", &key, "session of a user", "EX", "86400"]);
        restart_leader(&mut cluster, ahead);
        assert!(client.get(&mut cluster, &key).is_some(), "it had a day to live");
        assert_time_passes(&mut cluster, &mut client);
        // The leader restarts with a corrected clock.
        restart_leader(&mut cluster, 0);
        assert!(client.get(&mut cluster, &key).is_some(), "it had a day to live");
        assert_time_passes(&mut cluster, &mut client);
    }
}

#[test]
fn wall_clocks_that_are_set_change_no_time_to_live() {
    let (mut cluster, mut client, key) = started(13);
    call(&mut cluster, &mut client, &["SET", &key, "v", "EX", "86400"]);
    for ahead in [2 * DAY, -2 * DAY, 0] {
        for node in cluster.ids() {
            cluster.set_wall(node, ahead);
        }
        cluster.run_rounds(100);
        assert!(client.get(&mut cluster, &key).is_some(), "it had a day to live");
        assert_time_passes(&mut cluster, &mut client);
    }
}

/// Log time stops while all nodes are down. Wall clocks supply the outage's length, and a wrong one is ignored.
#[test]
fn an_outage_of_all_takes_the_time_it_took() {
    for wrong in [1, 2, 3].map(NodeId) {
        for ahead in [2 * DAY, -2 * DAY] {
            let (mut cluster, mut client, key) = started(14 + wrong.0);
            let short = key_of(&cluster, G1, "short");
            call(&mut cluster, &mut client, &["SET", &key, "v", "EX", "86400"]);
            call(&mut cluster, &mut client, &["SET", &short, "v", "EX", "600"]);
            cluster.crash_each(cluster.ids());
            cluster.now.0 += 3_600_000_000;
            cluster.wall_ahead.insert(wrong, ahead);
            cluster.start_stopped();
            cluster.await_led(ROUNDS, 1);
            assert!(client.get(&mut cluster, &key).is_some(), "{wrong}, {ahead}: a day to live");
            assert_time_passes(&mut cluster, &mut client);
            // The hour may not have counted if one of the first two clocks to be consulted was behind.
            if ahead > 0 {
                assert_eq!(client.get(&mut cluster, &short), None, "{wrong}: ten minutes to live");
            }
            cluster.assert_replicas_agree();
        }
    }
}

#[test]
fn a_start_waits_for_a_wall_clock_that_is_a_little_behind_the_log() {
    for (ahead, wait_ms) in [(0, 0..1), (-2_000_000, 1_900..2_001), (-DAY, 0..1), (DAY, 0..1)] {
        let (mut cluster, mut client, key) = started(19);
        call(&mut cluster, &mut client, &["SET", &key, "v"]);
        let node = cluster.crash_leader(G1);
        cluster.wall_ahead.insert(node, ahead);
        cluster.start(node);
        let lag = cluster.reactor(node).wall_clock_catch_up_delay(cluster.now);
        assert!(wait_ms.contains(&(lag.0 / 1_000)), "{ahead}: {lag:?}");
    }
}

/// A leader of the first release stamps entries with its wall clock. Log time must continue from such a stamp.
#[test]
fn stamps_of_an_old_leader_that_are_ahead_do_not_stop_time() {
    let (mut cluster, mut client, _) = started(18);
    let (one, other) = (NodeId(1), NodeId(2));
    let group = cluster.replica(one, G1).expect("a member");
    let (previous_index, previous_term) = (group.last_index, group.term);
    let (term, commit_index) = (Term(previous_term.0 + 10), group.commit_index);
    let ahead = 1_700_000_000_000_000 + cluster.now.0 + DAY.cast_unsigned();
    let (index, timestamp) = (Index(previous_index.0 + 1), WallTime(ahead));
    let entries =
        vec![Entry { term, index, timestamp, kind: EntryKind::Noop, payload: Bytes::default() }];
    let append = MessageBody::Append { previous_index, previous_term, commit_index, entries };
    let mut builder = PeerBatchBuilder::new();
    builder.push_raft(G1, term, &append);
    let mut frame = Vec::new();
    builder.finish(&mut frame);
    // The sender then crashes, and the node that has the entry is elected.
    let from = PeerCore { node: other, core: sunstar::base::CoreId(0) };
    cluster.step(one, Input::PeerFrame { from, frame: &AlignedBuf::copy_of(&frame) });
    cluster.run_rounds(20);
    cluster.crash(other);
    cluster.run_until(ROUNDS, |cluster| cluster.leader(G1) == Some(one) && cluster.is_settled());
    assert_time_passes(&mut cluster, &mut client);
    cluster.start(other);
    cluster.await_led(ROUNDS, 1);
    assert_time_passes(&mut cluster, &mut client);
}

/// Asserts that a key with `PXAT` 500 ms from now expires on time, when the wall clocks are offset by `ahead`.
fn assert_dates(cluster: &mut Cluster, client: &mut Client, ahead: i64) {
    let key = key_of(cluster, G1, "dated");
    let wall = (1_700_000_000_000_000 + cluster.now.0).checked_add_signed(ahead).expect("a date");
    let date = (wall / 1_000 + 500).to_string();
    call(cluster, client, &["SET", &key, "v", "PXAT", &date]);
    cluster.run_rounds(350);
    assert!(client.get(cluster, &key).is_some(), "150 ms before its date, clocks {ahead} ahead");
    cluster.run_rounds(300);
    assert_eq!(client.get(cluster, &key), None, "150 ms after its date, clocks {ahead} ahead");
}

#[test]
fn dates_go_by_the_clock_in_the_middle() {
    let (mut cluster, mut client, key) = started(19);
    call(&mut cluster, &mut client, &["SET", &key, "v", "EX", "86400"]);
    cluster.run_rounds(500);
    assert_dates(&mut cluster, &mut client, 0);
    for wrong in cluster.ids() {
        cluster.set_wall(wrong, 3 * DAY);
        cluster.run_rounds(100);
        assert_dates(&mut cluster, &mut client, 0);
        cluster.set_wall(wrong, 0);
    }
    // All clocks are corrected one after another, without a restart.
    for ahead in [DAY, -DAY] {
        for node in cluster.ids() {
            cluster.set_wall(node, ahead);
            cluster.run_rounds(100);
        }
        assert_dates(&mut cluster, &mut client, ahead);
        assert_time_passes(&mut cluster, &mut client);
    }
    assert!(client.get(&mut cluster, &key).is_some(), "it had a day to live");
    cluster.assert_replicas_agree();
}

/// Starts a cluster and then shifts all wall clocks by `ahead`, so that log time permanently differs from the date.
fn with_corrected_clocks(seed: u64, ahead: i64) -> (Cluster, Client, String) {
    let (mut cluster, mut client, key) = started(seed);
    call(&mut cluster, &mut client, &["SET", &key, "v", "EX", "86400"]);
    for node in cluster.ids() {
        cluster.set_wall(node, ahead);
    }
    cluster.run_rounds(500);
    (cluster, client, key)
}

#[test]
fn a_correction_of_all_clocks_is_not_taken_for_an_outage_at_the_next_start() {
    let (mut cluster, mut client, key) = with_corrected_clocks(20, 2 * DAY);
    cluster.restart_all();
    cluster.await_led(ROUNDS, 1);
    assert!(client.get(&mut cluster, &key).is_some(), "it had a day to live");
    assert_dates(&mut cluster, &mut client, 2 * DAY);
}

/// A group that joins later begins with another log time.
#[test]
fn keys_keep_their_time_to_live_in_a_group_with_another_log_time() {
    let move_to = |cluster: &mut Cluster, key: &str, to| {
        let slot = Slot::of_key(key.as_bytes());
        cluster.move_slot(slot, to);
        cluster.run_until(ROUNDS, |cluster| cluster.serves(to, slot) && cluster.is_settled());
    };
    for ahead in [2 * DAY, -2 * DAY] {
        let (mut cluster, mut client, key) = with_corrected_clocks(21, ahead);
        cluster.governed(NodeId(1), &PlacementOperation::Join { groups: 1, lanes: 1 });
        let slots = vec![(0, 16_383)];
        cluster.governed(NodeId(1), &PlacementOperation::Move { slots, to: G1 });
        move_to(&mut cluster, &key, G1);
        let short = format!("{{{key}}}short");
        call(&mut cluster, &mut client, &["SET", &short, "v", "PX", "3000"]);
        let set_at = cluster.now.0;
        move_to(&mut cluster, &key, G2);
        let mut other = Client::open(&mut cluster, 2, G2);
        for (after_ms, is_there) in [(2_900, true), (3_100, false)] {
            cluster.run_until(ROUNDS, |cluster| cluster.now.0 >= set_at + after_ms * 1_000);
            let is_found = other.get(&mut cluster, &short).is_some();
            assert_eq!(is_found, is_there, "{ahead}, {after_ms} ms");
        }
        move_to(&mut cluster, &key, G1);
        assert!(client.get(&mut cluster, &key).is_some(), "{ahead}: it had a day to live");
        cluster.assert_replicas_agree();
    }
}

/// The leader briefly sees two wrong clocks, and one is corrected while the entry with their date is in flight.
#[test]
fn a_date_that_is_outdated_when_it_is_applied_is_corrected() {
    let (mut cluster, mut client, _) = started(22);
    let (leader, other) = cluster.leader_and_follower(G1);
    cluster.set_wall(other, DAY);
    cluster.run_rounds(1_000);
    cluster.set_wall(leader, DAY);
    cluster.round();
    cluster.set_wall(leader, 0);
    cluster.run_rounds(100);
    assert_dates(&mut cluster, &mut client, 0);
}

/// Runs `event` while each message between the nodes takes 330 ms. Asserts that a key's date of expiry stays the same,
/// also once the messages are quick again.
fn assert_date_survives(seed: u64, event: impl FnOnce(&mut Cluster)) {
    const DATE_MS: &str = "4102444800000";
    let mut cluster = Cluster::new(3, 1, 4 << 20, seed);
    cluster.election_timeout = Micros::from_secs(2);
    cluster.restart_all();
    let (mut cluster, mut client, key) = cluster.led_within(ROUNDS, 1).with_client();
    call(&mut cluster, &mut client, &["SET", &key, "v", "PXAT", DATE_MS]);
    cluster.run_rounds(100);
    cluster.link_delay = Micros::from_millis(330);
    event(&mut cluster);
    cluster.await_leader(5 * ROUNDS, G1);
    for _ in 0..3 {
        cluster.run_rounds(2_000);
        let leader = cluster.await_leader(ROUNDS, G1);
        let call = call_of(["PEXPIRETIME", &key]);
        let sent = client.send_write(&mut cluster, leader, OperationKind::Call, &key, &call);
        let (_, date) = &Client::answer(&mut cluster, sent, ROUNDS).unwrap().answers[0];
        assert_eq!(String::from_utf8_lossy(date), format!(":{DATE_MS}\r\n"), "seed {seed}");
        cluster.link_delay = Micros(0);
        // A clock that is set, however little, makes the leader compare the date anew.
        for node in cluster.ids().into_iter().filter(|&it| cluster.is_up(it)).collect::<Vec<_>>() {
            cluster.set_wall(node, 1);
        }
    }
}

#[test]
fn slow_messages_at_a_start_of_all_shift_no_date() {
    (30..34).for_each(|seed| assert_date_survives(seed, Cluster::restart_all));
}

#[test]
fn a_slow_election_shifts_no_date() {
    for seed in 34..38 {
        assert_date_survives(seed, |cluster| _ = cluster.crash_leader(G1));
    }
}

#[test]
fn a_handover_shifts_no_date_although_the_new_leader_has_heard_of_the_time_late() {
    for seed in 38..42 {
        assert_date_survives(seed, |cluster| {
            cluster.restart_all();
            let leader = cluster.await_leader(ROUNDS, G1);
            cluster.run_rounds(3_000);
            cluster.link_delay = Micros(0);
            cluster.hand_over(leader);
            cluster.run_until(ROUNDS, |it| it.leader(G1).is_some_and(|it| it != leader));
        });
    }
}
