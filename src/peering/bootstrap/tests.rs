//! First starts and lost disks: single decisions, and then whole clusters under seeded faults (`world.rs`).

mod world;

use super::*;

const SECOND: Micros = Micros::from_secs(1);
const N1: NodeId = NodeId(1);

fn founders(count: u64) -> Founders {
    let nodes: Vec<_> = (1..=count).map(|id| (NodeId(id), "")).collect();
    Founders::new("sunstar", &nodes)
}

/// One of `count` first nodes.
fn blank(node: NodeId, count: u64, state: InitialState, now: Time) -> Bootstrap {
    let listed = (1..=count).map(|id| (NodeId(id), format!("n{id}")));
    Bootstrap::new(
        now,
        node,
        listed,
        Founding { founders: founders(count), groups: None, state },
        SECOND,
    )
}

/// Ticks for ten seconds, or until the node has decided. `reply`: what each other node answers.
fn decide(
    node: &mut Bootstrap,
    reply: impl Fn(NodeId) -> Option<PeerHelloReply>,
) -> Result<Option<Origin>, OtherGroups> {
    for _ in 0..1_000 {
        let now = node.ticked_at + Micros::from_millis(10);
        for (_, PeerHello { wanted_node, .. }) in node.tick(now) {
            node.answered(now, wanted_node, reply(wanted_node).ok_or_else(|| "down".to_owned()));
        }
        if let Some(origin) = node.origin()? {
            return Ok(Some(origin));
        }
    }
    Ok(None)
}

fn runs(node: NodeId, cluster: ClusterId, has_met: bool) -> PeerHelloReply {
    PeerHelloReply { node, cluster, has_met, map: Some((1, vec![7])), ..PeerHelloReply::default() }
}

#[test]
fn time_in_which_a_founder_stood_still_is_no_listening() {
    let mut node = blank(N1, 1, InitialState::Auto, Time(0));
    node.tick(Time(60_000_000));
    assert_eq!((node.origin(), node.obstacle()), (Ok(None), None));
    assert_eq!(decide(&mut node, |_| None), Ok(Some(Origin::Founder)));
    assert_eq!(node.ticked_at, Time(62_000_000));
    assert_eq!(blank(N1, 1, InitialState::New, Time(0)).origin(), Ok(Some(Origin::Founder)));
}

#[test]
fn a_call_of_an_older_release_prevents_a_founding_and_that_of_a_stranger_does_not() {
    for (founders, origin) in [(founders(1), None), (founders(2), Some(Origin::Founder))] {
        let mut node = blank(N1, 1, InitialState::Auto, Time(0));
        let cluster = founders.derived(4);
        node.called(
            Time(0),
            PeerHello { cluster, node: NodeId(2), wanted_node: N1, ..PeerHello::default() },
        );
        assert_eq!(node.obstacle().is_some_and(|text| text.contains("--join")), origin.is_none());
        assert_eq!(decide(&mut node, |_| None), Ok(origin));
    }
}

#[test]
fn one_node_that_has_met_it_outweighs_those_that_have_not() {
    let cluster = founders(3).drawn(6, 9);
    let origin = |state, has_met: bool| {
        let reply = |node| Some(runs(node, cluster, has_met && node == NodeId(3)));
        decide(&mut blank(NodeId(2), 3, state, Time(0)), reply).unwrap()
    };
    for state in [InitialState::Auto, InitialState::New, InitialState::Existing] {
        assert_eq!(origin(state, true), Some(Origin::Member(cluster, vec![7])));
    }
    assert_eq!(origin(InitialState::Auto, false), Some(Origin::FirstStart(cluster, 6)));
    assert_eq!(origin(InitialState::Existing, false), None);
}

#[test]
fn a_node_that_cannot_go_on_says_why() {
    let mut node = blank(NodeId(2), 2, InitialState::Auto, Time(0));
    assert_eq!(decide(&mut node, |node| Some(runs(node, founders(3).derived(6), false))), Ok(None));
    assert!(node.obstacle().unwrap().contains("--initial-nodes must be the same"));
    node.founding.groups = Some(24);
    let refused = decide(&mut node, |node| Some(runs(node, founders(2).drawn(6, 9), false)));
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("n1 runs with --groups 6") && refused.contains("set it to 6"));
}
