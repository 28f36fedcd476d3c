//! Clusters and loads for tests in which the clients of several gateways compete.
//!
//! The tests treat the cross-group protocol as a black box. To reach each state of a transaction, they stall or kill
//! its gateway after varying numbers of rounds. Most run on one group first, to show that they expect no more than a
//! single server guarantees.

use sunstar::base::{ConnectionId, GroupId, NodeId, Slot};
use sunstar::reactor::{Input, PlacementOperation};

use crate::cluster::Cluster;
use crate::gateways::Gateways;

/// Rounds after which a transaction is interrupted: one within each of its round trips, and one after the last.
pub(super) const STEPS: [usize; 6] = [0, 3, 6, 9, 12, 18];

/// Rounds within which an undisturbed cluster has done all that follows from one command.
pub(super) const QUIET: usize = 40;

pub(super) fn cluster(nodes: u64, groups: u32) -> Cluster {
    println!("{groups} groups on {nodes} nodes");
    Cluster::new(nodes, groups, 4 << 20, 7)
}

/// Returns a cluster of one group, then one of three in which `a`, `b` and `c` are apart and `f` is with `b`.
pub(super) fn gateway_setups(nodes: u64) -> impl Iterator<Item = Gateways> {
    [1, 3].into_iter().map(move |groups| warm_gateways(nodes, groups))
}

/// Returns each cluster of `gateway_setups`, with a new client on each node of `at`.
pub(super) fn gateway_setups_with_clients<const N: usize>(
    nodes: u64,
    at: [u64; N],
) -> impl Iterator<Item = (Gateways, [ConnectionId; N])> {
    gateway_setups(nodes).map(move |gateways| gateways.with_clients_at(at))
}

/// Starts a cluster with a gateway on every node, whose connections and sessions are open.
pub(super) fn warm_gateways(nodes: u64, groups: u32) -> Gateways {
    warmed(Gateways::on_every_node(cluster(nodes, groups), 0))
}

pub(super) fn three_groups() -> Gateways {
    warm_gateways(3, 3)
}

pub(super) fn warmed(mut gateways: Gateways) -> Gateways {
    for node in gateways.cluster.ids() {
        warm_client(&mut gateways, node.0);
    }
    gateways
}

/// A new client whose gateway has its connections and sessions.
pub(super) fn warm_client(gateways: &mut Gateways, node: u64) -> ConnectionId {
    let client = gateways.connect_to(node);
    gateways.call(client, "DEL {a}warm {b}warm {c}warm {d}warm {f}warm");
    client
}

pub(super) fn multi(commands: &str) -> String {
    format!("MULTI\r\n{}\r\nEXEC", commands.replace("; ", "\r\n"))
}

/// Sends commands through the third node's gateway, and stalls that gateway after `step` rounds.
pub(super) fn interrupt(gateways: &mut Gateways, commands: &str, step: usize) -> ConnectionId {
    let client = gateways.connect_to(3);
    gateways.ask_and_pass(client, commands, step);
    gateways.stall(NodeId(3));
    gateways.pass(5);
    client
}

/// The group that has a key by the first node's newest map.
pub(super) fn owner(gateways: &Gateways, key: &str) -> GroupId {
    gateways.cluster.map_of(NodeId(1)).group_of(Slot::of_key(key.as_bytes()))
}

/// Asks for a key's slot to move, and lets no time pass.
pub(super) fn begin_move(gateways: &mut Gateways, key: &str, to: GroupId) {
    let slot = Slot::of_key(key.as_bytes()).number();
    let operation = PlacementOperation::Move { slots: vec![(slot, slot)], to };
    gateways.cluster.step(NodeId(1), Input::Placement { ticket: 1, operation });
}

pub(super) fn serves(gateways: &Gateways, group: GroupId, key: &str) -> bool {
    gateways.cluster.serves(group, Slot::of_key(key.as_bytes()))
}

/// Entries in the logs of all groups.
pub(super) fn entries(gateways: &Gateways) -> u64 {
    gateways.cluster.brief(NodeId(1)).iter().map(|group| group.last_index.0).sum()
}

/// A client that sends its commands again as soon as they are answered. None may fail.
pub(super) struct Repeater {
    client: ConnectionId,
    commands: String,
    sent_ms: u64,
    pub(super) answered: u64,
    /// The longest wait for replies, including the current wait.
    pub(super) wait_ms_max: u64,
}

impl Repeater {
    /// Starts a client and runs one round, so that repeaters are out of step.
    pub(super) fn start(gateways: &mut Gateways, node: u64, commands: &str) -> Self {
        let (client, sent_ms) = (gateways.connect_to(node), gateways.now_ms());
        gateways.ask_and_pass(client, commands, 1);
        Self { client, commands: commands.to_owned(), sent_ms, answered: 0, wait_ms_max: 0 }
    }

    fn turn(&mut self, gateways: &mut Gateways) {
        self.wait_ms_max = self.wait_ms_max.max(gateways.now_ms() - self.sent_ms);
        if let Some(replies) = gateways.take_replies(self.client, self.commands.lines().count()) {
            assert!(!replies.split(' ').any(|word| word.starts_with('-')), "{replies}");
            (self.answered, self.sent_ms) = (self.answered + 1, gateways.now_ms());
            gateways.ask(self.client, &self.commands);
        }
    }
}

pub(super) fn repeat(gateways: &mut Gateways, repeaters: &mut [Repeater], rounds: usize) {
    for _ in 0..rounds {
        for repeater in &mut *repeaters {
            repeater.turn(gateways);
        }
        gateways.pass(1);
    }
}
