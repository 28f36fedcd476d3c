//! Tests merging the health summaries of several nodes.

use std::sync::Arc;

use serde_json::{Value, json};
use sunstar_base::{ClusterId, GroupId, NodeId, Term, WallTime};
use sunstar_peering::ClockOffset;

use super::{peer, run_monitor, test_map};
use crate::{ClusterHealth, HealthDigest, PeerReport, RedisListener};

/// Returns the summary of a node that answers 50 commands per second and cannot reach n3.
fn busy_digest(samples: u64) -> HealthDigest {
    let mut digests = run_monitor(samples, |it, n| {
        let outcome = |name: &str| ("native", "get".to_owned(), name.to_owned());
        it.command_stats.outcomes.insert(outcome("ok"), 100 * n);
        it.command_stats.outcomes.insert(outcome("not_leader"), 9 * n);
        it.report.peers[1].up = false;
    });
    digests.pop().unwrap()
}

fn overview_json(own: HealthDigest, peers: Vec<(PeerReport, Vec<u8>)>) -> Value {
    let survey = ClusterHealth {
        shard_master_status: None,
        node: NodeId(1),
        cluster_id: ClusterId(7),
        wall_time: WallTime(own.at_ms * 1_000),
        map: test_map(peers.len() as u64 + 1, 1),
        own_health_digest: Arc::new(own),
        peer_digests: peers.into_iter().map(|(peer, bytes)| (peer, Some(bytes.into()))).collect(),
        is_complete: true,
    };
    json!(survey.overview())
}

fn command_rates(overview: &Value) -> Vec<u64> {
    overview["history"].as_array().unwrap().iter().filter_map(|it| it[1][0].as_u64()).collect()
}

#[test]
fn overview_sums_rates_across_skewed_clocks_and_keeps_down_node_history() {
    let clock = Some(ClockOffset { ahead_us: 3_600_000_000, within_us: 0 });
    let ahead =
        (PeerReport { clock, ..peer(2) }, busy_digest(5).shift_timestamps(3_600_000).encode());
    let dead = (PeerReport { up: false, ..peer(3) }, busy_digest(3).encode());
    let overview = overview_json(busy_digest(5), vec![ahead, dead]);
    assert_eq!(command_rates(&overview), [150, 150, 100, 100]);
    assert!(overview["nodes"][2]["load"].is_null());
    let problems = overview["problems"].as_array().unwrap();
    assert_eq!((problems.len(), problems[0]["nodes"].as_array().unwrap().len()), (1, 2));
    assert_eq!(overview["verdict"], "warning");
}

#[test]
fn the_leader_with_the_highest_term_is_shown() {
    let mut newer = busy_digest(1);
    (newer.groups[0].leader, newer.groups[0].term) = (NodeId(2), Term(9));
    let peers = vec![(peer(2), newer.encode()), (peer(3), busy_digest(1).encode())];
    let overview = overview_json(busy_digest(1), peers);
    assert_eq!(overview["groups"][1]["led"]["leader"], 2);
}

#[test]
fn unserved_keys_are_counted_from_surviving_replicas() {
    let down =
        |node, digest: HealthDigest| (PeerReport { up: false, ..peer(node) }, digest.encode());
    let unserved = |own, peers| overview_json(own, peers)["unserved"].take();
    let (idle, mut leader) = (HealthDigest::default, busy_digest(1));
    leader.groups[0].keys = 70;
    let survivor = || {
        let mut digests = run_monitor(1, |it, _| {
            let core = &mut it.report.cores[0];
            (core.status.groups[0].leader, core.status.groups[0].keys) = (None, 90);
            core.meters.led_groups.clear();
        });
        digests.pop().unwrap()
    };
    let expected = json!({
        "groups": [1], "slots": 16_384, "keys": 90, "uncounted": [],
        "text": "16384 of 16384 slots with about 90 keys are not served (g1)",
    });
    assert_eq!(unserved(survivor(), vec![down(2, leader.clone()), down(3, idle())]), expected);
    assert_eq!(unserved(idle(), vec![down(2, leader.clone()), down(3, idle())])["keys"], 70);
    assert_eq!(unserved(idle(), vec![down(2, idle()), down(3, idle())])["uncounted"], json!([1]));
    let up = |node, digest: HealthDigest| (peer(node), digest.encode());
    assert_eq!(unserved(survivor(), vec![up(2, idle()), up(3, idle())])["keys"], 90);
    assert!(unserved(survivor(), vec![up(2, leader), down(3, idle())]).is_null());
    assert!(unserved(idle(), vec![up(2, idle()), down(3, idle())]).is_null(), "n2 may lead");
}

#[test]
fn a_move_that_both_ends_report_is_shown_once() {
    let (g1, g2) = (GroupId(1), GroupId(2));
    let source = HealthDigest { in_transit: vec![(0, 99, g1), (100, 109, g2)], ..busy_digest(1) };
    let destination = HealthDigest { in_transit: vec![(40, 59, g1)], ..busy_digest(1) };
    let overview = overview_json(source, vec![(peer(2), destination.encode())]);
    assert_eq!(overview["in_transit"], json!([[0, 99, 1], [100, 109, 2]]));
}

#[test]
fn cross_group_load_is_shown_only_for_nodes_that_have_any() {
    let mut digests = run_monitor(3, |it, n| {
        let cross = &mut it.report.cores[0].meters.txn_stats;
        (cross.committed, cross.conflicts) = (100 * n, 6 * n);
        (cross.slots_with_prepared_txns, cross.oldest_prepare_age_ms) = (4, 1_500);
    });
    let overview = overview_json(busy_digest(3), vec![(peer(2), digests.pop().unwrap().encode())]);
    assert_eq!(overview["nodes"][0]["load"].get("cross_group"), None);
    let expected = json!({
        "transactions": 200, "conflicts": 12, "transactions_per_s": 50, "conflicts_per_s": 3,
        "held_slots": 4, "oldest_hold_ms": 1_500,
    });
    assert_eq!(overview["nodes"][1]["load"]["cross_group"], expected);
}

#[test]
fn missing_digests_are_reported_and_unknown_fields_ignored() {
    let newer = br#"{"novelty":1,"problems":[{"rule":"new","severity":"critical"}]}"#.to_vec();
    let overview = overview_json(busy_digest(1), vec![(peer(2), Vec::new()), (peer(3), newer)]);
    assert_eq!(overview["problems"][0]["rule"], "new");
    assert_eq!(overview["problems"][1]["rule"], "node_not_reporting");
}

#[test]
fn digests_and_the_overview_of_the_largest_cluster_stay_small() {
    let digest = busy_digest(200);
    let bytes = digest.encode();
    assert!(bytes.len() < 6_000, "{}", bytes.len());
    let overview =
        overview_json(digest, (2..=256).map(|node| (peer(node), bytes.clone())).collect());
    assert_eq!(command_rates(&overview), [256 * 50; 148]);
    assert!(overview.to_string().len() < 100_000);
}

#[test]
fn redis_mode_check_ignores_down_nodes() {
    let serving = |modes: &[bool]| {
        let mut digest = busy_digest(1);
        let listener = |&forward: &bool| RedisListener::new("a:1".to_owned(), forward);
        digest.load.redis_listeners = modes.iter().map(listener).collect();
        digest
    };
    let differs = |up, modes: &[bool]| {
        let other = (PeerReport { up, ..peer(2) }, serving(modes).encode());
        let overview = overview_json(serving(&[true]), vec![other]);
        assert_eq!(overview["verdict"], "healthy");
        overview["causes"][0]["rule"] == "redis_modes_differ"
    };
    assert!(differs(true, &[false]) && !differs(false, &[false]));
    assert!(differs(true, &[false, true]) && !differs(true, &[true, true]));
    assert!(!differs(true, &[true]) && !differs(true, &[]));
}

#[test]
fn removed_node_is_not_reported_as_down() {
    assert_eq!(busy_digest(5).problems[0].subject, "n3");
    let overview = overview_json(busy_digest(5), vec![(peer(2), busy_digest(5).encode())]);
    assert_eq!(overview["problems"], json!([]));
}
