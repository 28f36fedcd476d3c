//! Tests of first starts and lost disks: single decisions here, and whole clusters under seeded faults in `world.rs`.

mod world;

use super::*;

const SECOND: Micros = Micros::from_secs(1);
const N1: NodeId = NodeId(1);

fn config_hash(count: u64) -> FoundingConfigHash {
    lane_counts(count).config_hash_for(1).unwrap()
}

fn lane_counts(count: u64) -> PossibleLaneCounts {
    let nodes: Vec<_> = (1..=count).map(|id| (NodeId(id), "")).collect();
    PossibleLaneCounts::new("sunstar", &nodes, None)
}

/// Creates a node with an empty data directory, as one of `count` initial nodes.
fn new_node(node: NodeId, count: u64, state: InitialState, now: Time) -> Bootstrap {
    let listed = (1..=count).map(|id| (NodeId(id), format!("n{id}")));
    let founding = FoundingConfig { config_hash: config_hash(count), group_count: None, state };
    Bootstrap::new(now, node, listed, founding, lane_counts(count), SECOND)
}

/// Ticks for ten seconds, or until the node has decided. `reply`: what each other node answers.
fn decide(
    node: &mut Bootstrap,
    reply: impl Fn(NodeId) -> Option<PeerHelloReply>,
) -> Result<Option<StartMode>, SettingMismatch> {
    for _ in 0..1_000 {
        let now = node.ticked_at + Micros::from_millis(10);
        for (address, PeerHello { wanted_node, .. }) in node.tick(now) {
            let reply = reply(wanted_node).ok_or_else(|| "down".to_owned());
            node.handle_reply(now, wanted_node, &address, reply);
        }
        if let Some(origin) = node.decision()? {
            return Ok(Some(origin));
        }
    }
    Ok(None)
}

fn member_reply(node: NodeId, cluster: ClusterId, has_met: bool) -> PeerHelloReply {
    PeerHelloReply { node, cluster, has_met, map: Some((1, vec![7])), ..PeerHelloReply::default() }
}

#[test]
fn a_pause_does_not_count_towards_the_wait_for_peers() {
    let mut node = new_node(N1, 1, InitialState::Auto, Time(0));
    node.tick(Time(60_000_000));
    assert_eq!((node.decision(), node.wait_reason()), (Ok(None), None));
    assert_eq!(decide(&mut node, |_| None), Ok(Some(StartMode::Founder)));
    assert_eq!(node.ticked_at, Time(62_000_000));
    let declared_new = new_node(N1, 1, InitialState::New, Time(0));
    assert_eq!(declared_new.decision(), Ok(Some(StartMode::Founder)));
}

#[test]
fn an_older_peer_prevents_founding_but_a_foreign_node_does_not() {
    for (founders, origin) in [(config_hash(1), None), (config_hash(2), Some(StartMode::Founder))] {
        let mut node = new_node(N1, 1, InitialState::Auto, Time(0));
        let cluster = founders.derived_cluster_id(4);
        let hello = PeerHello { cluster, node: NodeId(2), wanted_node: N1, ..PeerHello::default() };
        node.handle_hello(Time(0), hello);
        let suggests_join = node.wait_reason().is_some_and(|text| text.contains("--join"));
        assert_eq!(suggests_join, origin.is_none());
        assert_eq!(decide(&mut node, |_| None), Ok(origin));
    }
}

#[test]
fn one_peer_that_knows_the_node_outweighs_those_that_do_not() {
    let cluster = config_hash(3).random_id(6, 9);
    let origin = |state, has_met: bool| {
        let reply = |node| Some(member_reply(node, cluster, has_met && node == NodeId(3)));
        decide(&mut new_node(NodeId(2), 3, state, Time(0)), reply).unwrap()
    };
    for state in [InitialState::Auto, InitialState::New, InitialState::Existing] {
        assert_eq!(origin(state, true), Some(StartMode::Rejoin(cluster, vec![7])));
    }
    assert_eq!(origin(InitialState::Auto, false), Some(StartMode::FirstStart(cluster)));
    assert_eq!(origin(InitialState::Existing, false), None);
}

#[test]
fn a_blocked_node_reports_the_reason() {
    let mut node = new_node(NodeId(2), 2, InitialState::Auto, Time(0));
    let foreign = config_hash(3).derived_cluster_id(6);
    assert_eq!(decide(&mut node, |node| Some(member_reply(node, foreign, false))), Ok(None));
    assert!(node.wait_reason().unwrap().contains("--initial-nodes must be the same"));
    node.founding_config.group_count = Some(24);
    let refused =
        decide(&mut node, |node| Some(member_reply(node, config_hash(2).random_id(6, 9), false)));
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("n1 runs with --groups 6") && refused.contains("set it to 6"));
}

#[test]
fn a_removed_initial_node_never_founds_a_cluster() {
    let cases =
        [(config_hash(4).random_id(1, 9), false), (config_hash(4).derived_cluster_id(1), true)];
    for (cluster, has_met) in cases {
        for state in [InitialState::Auto, InitialState::New, InitialState::Existing] {
            let mut node = new_node(N1, 4, state, Time(0));
            let removed = PeerHelloReply { map: None, ..member_reply(NodeId(4), cluster, has_met) };
            assert_eq!(decide(&mut node, |_| Some(removed.clone())), Ok(None));
            assert_eq!(decide(&mut node, |_| None), Ok(None));
            assert!(node.wait_reason().unwrap().contains("n1 was removed"));
        }
    }
}

#[test]
fn a_reply_from_a_replaced_disk_does_not_allow_a_first_start() {
    let cluster = config_hash(3).random_id(6, 9);
    let reply =
        |node| Some(PeerHelloReply { came_later: true, ..member_reply(node, cluster, false) });
    assert_eq!(decide(&mut new_node(N1, 3, InitialState::Auto, Time(0)), reply), Ok(None));
}

#[test]
fn a_stray_node_does_not_lead_a_wiped_one_into_its_old_cluster() {
    for count in [1, 3] {
        let (old, new) = (config_hash(count).random_id(2, 8), config_hash(count).random_id(6, 9));
        let cluster_of = |node| if node == NodeId(4) { old } else { new };
        let mut wiped = new_node(N1, count, InitialState::Existing, Time(0));
        wiped.founding_config.group_count = Some(6);
        for node in [NodeId(4), NodeId(5)] {
            let (cluster, address) = (cluster_of(node), Some(node.to_string()));
            let hello =
                PeerHello { cluster, node, wanted_node: N1, address, ..PeerHello::default() };
            wiped.handle_hello(Time(0), hello);
        }
        let mut origin =
            decide(&mut wiped, |node| Some(member_reply(node, cluster_of(node), true)));
        if count == 1 {
            assert!(origin == Ok(None) && wiped.wait_reason().unwrap().contains("two clusters"));
            origin = decide(&mut wiped, |node| {
                (node != NodeId(4)).then(|| member_reply(node, new, true))
            });
        }
        assert_eq!(origin, Ok(Some(StartMode::Rejoin(new, vec![7]))));
    }
}
