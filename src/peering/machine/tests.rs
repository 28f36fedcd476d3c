//! Tests of two nodes on a simulated network without delay.

mod proofs;

use sunstar_base::AlignedBuf;
use sunstar_wire::frame::trusted_frames;
use sunstar_wire::handshake::PeerHello;

use super::links::QUEUED_BYTES_MAX;
use super::*;
use crate::fixtures::{initial_map, settings};
use crate::registry::tests::Disk;
use crate::{FoundingConfigHash, InitialState};

const START: Time = Time(7);
const N2: PeerCore = PeerCore { node: NodeId(2), core: CoreId(0) };

struct NodePair {
    nodes: [Peering<u32>; 2],
    now: Time,
    /// The last socket ID assigned. Both ends of a connection use the same ID.
    sockets: u32,
    is_partitioned: bool,
    /// The bytes that arrived on links.
    link_bytes: usize,
    /// The events reported to the two nodes' reactors.
    events: Vec<String>,
    /// What each node has sent outside established links.
    transcript: Vec<(usize, Vec<u8>)>,
}

fn test_map(nodes: &[u64], epoch: u64) -> Rc<ShardMap> {
    let mut map = initial_map(nodes.iter().copied(), 1);
    map.epoch = epoch;
    Rc::new(map)
}

fn new_node(id: u64, incarnation: u64) -> Peering<u32> {
    let settings = settings(ClusterId(7), NodeId(id), Incarnation(incarnation));
    Peering::new(START, settings, test_map(&[1, 2], 1), PeerIncarnationTable::default())
}

fn listen_address(node: &Peering<u32>) -> String {
    node.settings.peer_address.clone().unwrap_or_else(|| node.settings.node.to_string())
}

impl NodePair {
    fn new() -> Self {
        let nodes = [new_node(1, 1), new_node(2, 1)];
        let (events, transcript) = Default::default();
        Self {
            nodes,
            now: START,
            sockets: 0,
            is_partitioned: false,
            link_bytes: 0,
            events,
            transcript,
        }
    }

    fn connected() -> Self {
        let mut pair = Self::new();
        assert_eq!(pair.run(5_000), ["n1 up", "n2 up"]);
        pair
    }

    fn run(&mut self, millis: u64) -> Vec<String> {
        for _ in 0..millis / 10 {
            self.now = self.now + Micros::from_millis(10);
            self.nodes.iter_mut().for_each(|node| node.tick(self.now));
            while let Some((from, output)) = (0..2).find_map(|i| Some((i, self.nodes[i].poll()?))) {
                self.handle_output(from, output);
            }
        }
        self.events.sort();
        self.events.dedup();
        std::mem::take(&mut self.events)
    }

    fn handle_output(&mut self, from: usize, output: Output<u32>) {
        let (now, other) = (self.now, &mut self.nodes[1 - from]);
        let is_link = |socket: u32| {
            matches!(other.socket_roles.get(&socket), Some(SocketRole::InboundLink(_)))
        };
        match output {
            Output::Dial(dial, address) if address != listen_address(other) => {
                self.nodes[from].handle_dial(now, dial, None);
            }
            Output::Dial(dial, _) => {
                self.sockets += 1;
                other.handle_accept(now, self.sockets);
                self.nodes[from].handle_dial(now, dial, Some(self.sockets));
            }
            Output::Send(..) | Output::Close(..) if self.is_partitioned => {}
            Output::Send(socket, bytes) if is_link(socket) => self.link_bytes += bytes.len(),
            Output::Send(socket, bytes) => {
                self.transcript.push((from, bytes.clone()));
                for frame in trusted_frames(&AlignedBuf::copy_of(&bytes)) {
                    let (clocks, disk) = ((now, WallTime(now.0)), &mut Disk::default());
                    if let Some(link) = other.handle_frame(clocks, socket, &frame, disk) {
                        other.add_inbound_link(now, socket, link);
                    }
                }
            }
            Output::Close(socket, _) => other.handle_close(now, socket),
            Output::Broadcast(_) => {}
            Output::NodeUp(reached) => self.events.push(format!("{} up", reached.node)),
            Output::NodeDown(node) => self.events.push(format!("{node} down")),
            Output::LinkReset(peer) => self.events.push(format!("link to {}", peer.node)),
            Output::MapReceived(epoch, _) => self.events.push(format!("epoch {epoch}")),
            Output::RivalClusterFound(rival) => panic!("{rival:?}"),
        }
    }
}

#[test]
fn a_bounded_queue_waits_for_a_new_link() {
    let mut pair = NodePair::connected();
    for _ in 0..3 {
        assert!(pair.nodes[0].route(pair.now, N2, vec![0; QUEUED_BYTES_MAX / 2]).is_none());
    }
    assert_eq!(pair.run(10), ["link to n2"]);
    assert_eq!(pair.link_bytes, QUEUED_BYTES_MAX);
    assert!(pair.nodes[0].route(pair.now, N2, vec![0]).is_some());
}

#[test]
fn a_further_link_reports_only_a_loss() {
    for (batches, reports) in [(1, 0), (2, 1)] {
        let (mut pair, other) = (NodePair::connected(), PeerCore { core: CoreId(1), ..N2 });
        pair.nodes[1].settings.core_count = 2;
        pair.nodes[0].route(pair.now, N2, vec![0]);
        assert_eq!(pair.run(10), ["link to n2"]);
        for _ in 0..batches {
            pair.nodes[0].route(pair.now, other, vec![0; QUEUED_BYTES_MAX]);
        }
        assert_eq!(pair.run(10).len(), reports);
    }
}

#[test]
fn an_unused_cross_core_link_is_closed_and_reopened() {
    let (mut pair, other) = (NodePair::connected(), PeerCore { core: CoreId(1), ..N2 });
    pair.nodes[1].settings.core_count = 2;
    for round in 0..8 {
        assert_eq!(pair.nodes[0].route(pair.now, other, vec![0]).is_some(), round > 0);
        pair.run(10_000);
    }
    assert_eq!(pair.run(60_000), [] as [String; 0]);
    assert_eq!((pair.nodes[0].link_count(), pair.nodes[1].socket_roles.len()), (0, 2));
    pair.nodes[0].route(pair.now, other, vec![0]);
    assert_eq!((pair.run(10).len(), pair.link_bytes), (0, 2), "it has lost nothing");
    pair.nodes[0].route(pair.now, N2, vec![0]);
    pair.run(60_000);
    assert!(pair.nodes[0].route(pair.now, N2, vec![0]).is_some(), "that to its counterpart stays");
}

#[test]
fn a_silent_node_is_down_until_it_answers_and_leaves_no_sockets_behind() {
    let mut pair = NodePair::connected();
    pair.is_partitioned = true;
    assert_eq!(pair.run(4_000), ["n1 down", "n2 down"]);
    assert!(pair.nodes[0].route(pair.now, N2, vec![0]).is_none());
    pair.is_partitioned = false;
    assert_eq!(pair.run(6_000), ["n1 up", "n2 up"]);
    assert_eq!((pair.link_bytes, pair.nodes[0].socket_roles.len()), (0, 2));
}

#[test]
fn a_redialled_node_is_down_only_if_the_new_connection_fails() {
    let mut pair = NodePair::connected();
    for is_cut in [false, true] {
        pair.is_partitioned = is_cut;
        let old = pair.sockets;
        (1..=old).for_each(|socket| pair.nodes[0].redial(pair.now, socket));
        assert_eq!(pair.run(8_000).contains(&"n2 down".to_owned()), is_cut);
        assert!(pair.sockets > old);
    }
}

#[test]
fn a_wiped_node_is_refused_until_it_is_replaced() {
    let mut pair = NodePair::connected();
    pair.nodes[1] = new_node(2, 2);
    assert_eq!(pair.run(5_000), ["n2 down"]);
    let (clocks, disk) = ((pair.now, WallTime(0)), &mut Disk::default());
    pair.nodes[0].replace_incarnation(clocks, N2.node, Incarnation(2), disk).unwrap();
    assert_eq!(pair.run(2_000), ["n1 up", "n2 up"]);
}

#[test]
fn a_removed_node_learns_the_map_from_its_refusal() {
    let mut pair = NodePair::connected();
    pair.nodes[0].adopt_shard_map(pair.now, test_map(&[1], 2));
    assert_eq!(pair.run(1_000), ["epoch 2", "n1 down", "n2 down"]);
}

/// Returns a pair in which n1 has lost n2, its only peer, and is called by n4, which joined in epoch 5.
fn pair_with_newcomer(cluster: ClusterId, incarnations: &str) -> NodePair {
    let mut pair = NodePair::connected();
    let settings = settings(cluster, NodeId(4), Incarnation(1));
    let incarnations = PeerIncarnationTable::parse(incarnations).unwrap();
    pair.nodes[1] = Peering::new(pair.now, settings, test_map(&[1, 4], 5), incarnations);
    pair
}

#[test]
fn a_node_that_reaches_no_shard_master_takes_the_map_of_a_newer_member() {
    let mut pair = pair_with_newcomer(ClusterId(7), "");
    assert_eq!(pair.run(500), [""; 0], "n2 still seems to be up");
    assert_eq!(pair.run(4_000), ["epoch 5", "n2 down"]);
    pair.nodes[0].adopt_shard_map(pair.now, test_map(&[1, 4], 5));
    assert_eq!(pair.run(2_000), ["n1 up", "n4 up"]);
}

#[test]
fn no_map_is_taken_from_another_cluster_or_a_retired_node() {
    assert_eq!(pair_with_newcomer(ClusterId(8), "").run(5_000), ["n2 down"]);
    // Before cluster version 6, clusters with the same settings have the same ID.
    let another_n1 = format!("n1 {} 0", Incarnation(9));
    assert_eq!(pair_with_newcomer(ClusterId(7), &another_n1).run(5_000), ["n2 down"]);

    let mut pair = NodePair::connected();
    pair.nodes[0].adopt_shard_map(pair.now, test_map(&[1, 3], 2));
    pair.nodes[1].adopt_shard_map(pair.now, test_map(&[1, 2], 5));
    assert_eq!(pair.run(5_000), ["n1 down", "n2 down"]);
}

#[test]
fn a_node_that_has_moved_is_reached_before_the_map_says_so() {
    let mut pair = NodePair::connected();
    for address in [Some("new"), Some("newer"), None] {
        pair.nodes[1] = new_node(2, 1);
        pair.nodes[1].settings.peer_address = address.map(str::to_owned);
        assert!(pair.run(5_000).contains(&"n2 up".to_owned()), "{address:?}");
        pair.nodes[0].route(pair.now, N2, vec![0]);
        assert_eq!(pair.run(10), ["link to n2"]);
    }
}

#[test]
fn a_copy_at_another_address_does_not_displace_a_running_node() {
    let mut pair = NodePair::connected();
    let copy =
        PeerHello { node: N2.node, address: Some("copy".to_owned()), ..PeerHello::default() };
    let node = &mut pair.nodes[0];
    node.record_announced_address(&copy);
    node.close_if(pair.now, |_| true, || PeerCloseReason::NodeDown);
    assert_eq!(node.address_to_dial(N2.node).unwrap(), "n2");
    assert_eq!(node.address_to_verify(&copy), Some("n2"));
}

/// Returns a pair in which n1 has stopped monitoring n2, while n2 still monitors n1.
fn pair_with_n2_unmonitored() -> NodePair {
    let mut pair = NodePair::connected();
    pair.nodes[0].set_on_demand_nodes(pair.now, &[N2.node].into());
    assert_eq!(pair.run(10_000), [""; 0]);
    assert!(pair.nodes[0].is_unmonitored(N2.node) && pair.nodes[0].nodes()[&N2.node].up);
    pair
}

#[test]
fn unmonitored_nodes_stay_connected_only_while_they_exchange_messages() {
    let mut pair = pair_with_n2_unmonitored();
    pair.nodes[1].set_on_demand_nodes(pair.now, &[NodeId(1)].into());
    pair.run(4_000);
    pair.nodes[0].route(pair.now, N2, vec![0; 5]);
    assert_eq!(pair.run(100), ["link to n2", "n1 down", "n1 up", "n2 down", "n2 up"]);
    assert_eq!(pair.link_bytes, 5);
    assert_eq!(pair.run(4_000), [""; 0]);
    pair.nodes[0].adopt_shard_map(pair.now, test_map(&[1, 2], 2));
    assert!(pair.nodes.iter().all(|it| it.socket_roles.is_empty() && it.detectors.is_empty()));
}

#[test]
fn a_node_may_become_dormant_while_it_is_redialled() {
    let mut pair = NodePair::connected();
    let (now, dial) = (pair.now, DialPurpose::Detector(N2.node));
    let is_detector = |(_, role): &(&u32, &SocketRole)| **role == OutboundEstablished(dial);
    let (&old, _) = pair.nodes[0].socket_roles.iter().find(is_detector).unwrap();
    pair.nodes[0].set_on_demand_nodes(Time(0), &[N2.node].into());
    pair.nodes[0].redial(now, old);
    // Start the connection attempt, so that n1 stops monitoring n2 before the handshake reply arrives.
    for _ in 0..2 {
        let output = pair.nodes[0].poll().unwrap();
        pair.handle_output(0, output);
    }
    assert_eq!(pair.run(1_000), [""; 0]);
    assert!(pair.nodes[0].is_unmonitored(N2.node));
}

#[test]
fn the_maximum_generation_does_not_overflow() {
    let mut incarnations =
        PeerIncarnationTable::parse(&format!("n2 {} {}", Incarnation(1), u64::MAX)).unwrap();
    let next = incarnations.replacement_record(0, N2.node, Incarnation(2)).unwrap();
    incarnations.accept(N2.node, next);
    assert_eq!(incarnations.admit(Time(0), N2.node, Incarnation(2)), Ok(None));
}

#[test]
fn a_dormant_node_that_does_not_answer_is_down_and_stays_watched() {
    let mut pair = pair_with_n2_unmonitored();
    pair.is_partitioned = true;
    pair.nodes[0].route(pair.now, N2, vec![0]);
    assert_eq!(pair.run(10_000), ["n1 down", "n2 down"]);
    pair.is_partitioned = false;
    assert_eq!(pair.run(3_000), ["n1 up", "n2 up"]);
}

#[test]
fn a_node_removed_from_the_unwatched_set_stays_monitored() {
    let mut pair = pair_with_n2_unmonitored();
    pair.nodes[0].set_on_demand_nodes(pair.now, &[].into());
    assert_eq!(pair.run(10_000), ["n2 down", "n2 up"]);
    assert!(!pair.nodes[0].is_unmonitored(N2.node));
}

#[test]
fn a_dormant_node_that_restarts_is_met_again() {
    let mut pair = pair_with_n2_unmonitored();
    pair.nodes[1] = new_node(2, 1);
    pair.nodes[1].settings.resp_addresses.cluster = Some("new:1".to_owned());
    pair.run(10_000);
    assert_eq!(pair.nodes[0].nodes()[&N2.node].resp_addresses.cluster.as_deref(), Some("new:1"));
    pair.nodes[1] = new_node(2, 2);
    assert_eq!(pair.run(1_000), ["n2 down"], "it was wiped");
}

/// Makes n1 fetch its peers' status summaries, and returns the one that it has from n2 half a second later.
fn fetch_digest(pair: &mut NodePair) -> Vec<u8> {
    pair.nodes[0].request_digests(pair.now);
    pair.run(500);
    assert!(!pair.nodes[0].awaits_digests());
    pair.nodes[0].digest_of(N2.node).map_or_else(Vec::new, |digest| digest.to_vec())
}

#[test]
fn pings_tell_which_node_lacks_ram() {
    let mut pair = NodePair::connected();
    for lacks_ram in [true, false] {
        pair.nodes[1].set_lacks_ram(lacks_ram);
        pair.run(500);
        assert_eq!(pair.nodes[0].node_lacking_ram(), lacks_ram.then_some(N2.node));
    }
}

#[test]
fn digests_travel_only_on_request_and_at_a_bounded_rate() {
    let mut pair = NodePair::connected();
    pair.nodes[1].publish_digest(vec![1]);
    pair.run(2_000);
    assert_eq!(pair.nodes[0].digest_of(N2.node), None);
    assert_eq!(fetch_digest(&mut pair), [1]);
    pair.nodes[1].publish_digest(vec![2]);
    assert_eq!(fetch_digest(&mut pair), [1]);
    pair.run(1_000);
    assert_eq!(fetch_digest(&mut pair), [2]);
}

#[test]
fn a_dormant_node_gives_its_digest_and_becomes_dormant_again() {
    let mut pair = pair_with_n2_unmonitored();
    pair.nodes[1].publish_digest(vec![1]);
    assert_eq!(fetch_digest(&mut pair), [1]);
    pair.run(10_000);
    assert!(pair.nodes[0].is_unmonitored(N2.node));
    assert_eq!(pair.nodes[0].nodes()[&N2.node].down_count, 0);
}

#[test]
fn nobody_waits_for_a_digest_that_is_too_large_or_whose_node_is_down() {
    let mut pair = NodePair::connected();
    pair.nodes[1].publish_digest(vec![1; PONG_BODY_MAX]);
    assert_eq!(fetch_digest(&mut pair), [] as [u8; 0]);
    pair.run(1_000);
    pair.is_partitioned = true;
    pair.nodes[0].request_digests(pair.now);
    assert!(pair.nodes[0].awaits_digests());
    pair.run(2_000);
    assert!(!pair.nodes[0].awaits_digests());
}

/// The clock's origin is arbitrary, so downtime must count from startup: it decides when a node is replaced.
#[test]
fn a_node_that_was_not_reached_yet_is_down_since_the_start() {
    assert_eq!(new_node(1, 1).nodes()[&N2.node].down_since, START);
}

#[test]
fn initial_node_stops_for_a_duplicate_cluster_unless_its_own_is_established() {
    let config_hash = FoundingConfigHash::new("sunstar", &[]);
    let yields = |state, first_nodes: &[u64], has_met: bool| {
        let [met, _] = NodePair::connected().nodes;
        let mut founder = if has_met { met } else { new_node(1, 1) };
        founder.map = test_map(first_nodes, 1);
        founder.settings.cluster = config_hash.random_id(1, 9);
        founder.settings.founding_config =
            Some(FoundingConfig { config_hash, group_count: None, state });
        founder.check_peer_cluster_id(NodeId(4), config_hash.random_id(1, 8));
        matches!(founder.poll(), Some(Output::RivalClusterFound(_)))
    };
    assert!(yields(InitialState::Auto, &[1], false) && yields(InitialState::Auto, &[1, 2], true));
    assert!(!yields(InitialState::Auto, &[1], true));
    assert!(!yields(InitialState::Existing, &[1], false));
    assert!(!yields(InitialState::Existing, &[1, 2], true));
}
