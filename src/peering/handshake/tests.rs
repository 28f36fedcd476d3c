use sunstar_base::{GroupId, Incarnation};

use super::*;
use crate::fixtures::initial_map;

fn with_local_node(check: impl Fn(&LocalNode<'_>)) {
    let shard_map = initial_map(1..=3, 6);
    check(&LocalNode { cluster: ClusterId(7), node: NodeId(1), smp: 2, shard_map: &shard_map });
}

fn valid_hello() -> PeerHello {
    PeerHello {
        protocol: PROTOCOL_VERSION,
        cluster: ClusterId(7),
        node: NodeId(2),
        incarnation: Incarnation(80),
        core: CoreId(1),
        wanted_core: CoreId(1),
        smp: 2,
        wanted_node: NodeId(1),
        purpose: PeerPurpose::ReplicaLink,
        epoch: 1,
        address: None,
        nonce: None,
    }
}

fn valid_reply() -> PeerHelloReply {
    let PeerHello { protocol, cluster, node, incarnation, smp, .. } = valid_hello();
    PeerHelloReply { protocol, cluster, node, incarnation, smp, ..PeerHelloReply::default() }
}

#[test]
fn a_valid_peer_is_admitted() {
    with_local_node(|local| assert_eq!(local.check_peer(&valid_hello()), Ok(())));
}

type HelloMutation = fn(&mut PeerHello);

#[test]
fn each_invalid_handshake_gets_its_specific_refusal() {
    let wrong_node = Refusal::WrongNode { wanted: NodeId(3), actual: NodeId(1) };
    let outdated_map = Refusal::OutdatedMap { node: NodeId(1), epoch: 1 };
    let cases: [(HelloMutation, Refusal); 8] = [
        (|hello| hello.protocol = 9, Refusal::ProtocolMismatch(9)),
        (|hello| hello.cluster = ClusterId(8), Refusal::WrongCluster { theirs: 8, ours: 7 }),
        (|hello| hello.cluster = ClusterId(0), Refusal::WrongCluster { theirs: 0, ours: 7 }),
        (|hello| hello.wanted_node = NodeId(3), wrong_node),
        (|hello| hello.node = NodeId(1), Refusal::DuplicateNodeId(NodeId(1))),
        (|hello| hello.node = NodeId(9), Refusal::UnknownNode { node: NodeId(9), epoch: 1 }),
        (|hello| (hello.node, hello.epoch) = (NodeId(9), 2), outdated_map),
        (|hello| hello.wanted_core = CoreId(2), Refusal::NoSuchCore { wanted: CoreId(2), smp: 2 }),
    ];
    with_local_node(|local| {
        for (change, refusal) in cases {
            let mut hello = valid_hello();
            change(&mut hello);
            assert_eq!(local.check_peer(&hello), Err(refusal));
        }
        let detector = PeerHello { purpose: PeerPurpose::FailureDetector, ..valid_hello() };
        assert_eq!(local.check_peer(&detector), Err(Refusal::WrongDetectorCore(CoreId(1))));
    });
}

#[test]
fn an_answer_must_come_from_the_node_that_was_called() {
    with_local_node(|local| {
        assert_eq!(local.check_reply(NodeId(2), &valid_reply()), Ok(()));
        let wrong_node = Refusal::WrongNode { wanted: NodeId(3), actual: NodeId(2) };
        assert_eq!(local.check_reply(NodeId(3), &valid_reply()), Err(wrong_node));
        let coreless = PeerHelloReply { smp: 0, ..valid_reply() };
        assert_eq!(local.check_reply(NodeId(2), &coreless), Err(Refusal::NoCores));
        let myself = PeerHelloReply { node: NodeId(1), ..valid_reply() };
        assert_eq!(local.check_reply(NodeId(2), &myself), Err(Refusal::DuplicateNodeId(NodeId(1))));
    });
}

#[test]
fn a_client_may_omit_the_cluster_id_but_not_send_a_wrong_one() {
    let hello = |cluster| ClientHello::new(ClusterId(cluster), GroupId(1));
    with_local_node(|local| {
        assert_eq!(local.check_client(&hello(0)), Ok(()));
        assert_eq!(local.check_client(&hello(7)), Ok(()));
        let wrong_cluster = Refusal::WrongCluster { theirs: 8, ours: 7 };
        assert_eq!(local.check_client(&hello(8)), Err(wrong_cluster));
    });
}

#[test]
fn a_client_that_knows_no_served_version_is_refused_with_the_remedy() {
    let hello = |newest_supported| ClientHello {
        newest_supported,
        ..ClientHello::new(ClusterId(7), GroupId(1))
    };
    with_local_node(|local| {
        assert_eq!(local.check_client(&hello(ClusterVersion::OLDEST_SERVED)), Ok(()));
        let older = hello(ClusterVersion(ClusterVersion::OLDEST_SERVED.0 - 1));
        let refusal = local.check_client(&older).unwrap_err().to_string();
        assert!(
            refusal.starts_with("DENIED") && refusal.contains("upgrade the client"),
            "{refusal}"
        );
    });
}
