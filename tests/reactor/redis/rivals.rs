//! Clusters and loads for tests in which the clients of several gateways compete.
//!
//! The tests treat the cross-group protocol as a black box. To reach each state of a transaction, they stall or kill
//! its gateway after varying numbers of rounds. Most run on one group first, to show that they expect no more than a
//! single server guarantees.

use sunstar::base::{ConnectionId, GroupId, NodeId, Slot};
use sunstar::reactor::{Input, PlacementOperation};

use crate::cluster::Cluster;
use crate::front_door::Door;

/// Rounds after which a transaction is interrupted: one within each of its round trips, and one after the last.
pub(super) const STEPS: [usize; 6] = [0, 3, 6, 9, 12, 18];

/// Rounds within which an undisturbed cluster has done all that follows from one command.
pub(super) const QUIET: usize = 40;

pub(super) fn cluster(nodes: u64, groups: u32) -> Cluster {
    println!("{groups} groups on {nodes} nodes");
    Cluster::new(nodes, groups, 4 << 20, 7)
}

/// Returns a cluster of one group, then one of three in which `a`, `b` and `c` are apart and `f` is with `b`.
pub(super) fn doors(nodes: u64) -> impl Iterator<Item = Door> {
    [1, 3].into_iter().map(move |groups| warm_door(nodes, groups))
}

/// Returns each cluster of `doors`, with a new client on each node of `at`.
pub(super) fn doors_with_clients<const N: usize>(
    nodes: u64,
    at: [u64; N],
) -> impl Iterator<Item = (Door, [ConnectionId; N])> {
    doors(nodes).map(move |door| door.with_clients_at(at))
}

/// Starts a cluster with a gateway on every node, whose connections and sessions are open.
pub(super) fn warm_door(nodes: u64, groups: u32) -> Door {
    warmed(Door::on_every_node(cluster(nodes, groups), 0))
}

pub(super) fn three_groups() -> Door {
    warm_door(3, 3)
}

pub(super) fn warmed(mut door: Door) -> Door {
    for node in door.cluster.ids() {
        warm_client(&mut door, node.0);
    }
    door
}

/// A new client whose gateway has its connections and sessions.
pub(super) fn warm_client(door: &mut Door, node: u64) -> ConnectionId {
    let client = door.connect_to(node);
    door.call(client, "DEL {a}warm {b}warm {c}warm {d}warm {f}warm");
    client
}

pub(super) fn multi(commands: &str) -> String {
    format!("MULTI\r\n{}\r\nEXEC", commands.replace("; ", "\r\n"))
}

/// Sends commands through the third node's gateway, and stalls that gateway after `step` rounds.
pub(super) fn interrupt(door: &mut Door, commands: &str, step: usize) -> ConnectionId {
    let client = door.connect_to(3);
    door.ask_and_pass(client, commands, step);
    door.stall(NodeId(3));
    door.pass(5);
    client
}

/// The group that has a key by the first node's newest map.
pub(super) fn owner(door: &Door, key: &str) -> GroupId {
    door.cluster.map_of(NodeId(1)).group_of(Slot::of_key(key.as_bytes()))
}

/// Asks for a key's slot to move, and lets no time pass.
pub(super) fn begin_move(door: &mut Door, key: &str, to: GroupId) {
    let slot = Slot::of_key(key.as_bytes()).number();
    let operation = PlacementOperation::Move { slots: vec![(slot, slot)], to };
    door.cluster.step(NodeId(1), Input::Placement { ticket: 1, operation });
}

pub(super) fn serves(door: &Door, group: GroupId, key: &str) -> bool {
    door.cluster.serves(group, Slot::of_key(key.as_bytes()))
}

/// Entries in the logs of all groups.
pub(super) fn entries(door: &Door) -> u64 {
    door.cluster.brief(NodeId(1)).iter().map(|group| group.last_index.0).sum()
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
    pub(super) fn start(door: &mut Door, node: u64, commands: &str) -> Self {
        let (client, sent_ms) = (door.connect_to(node), door.now_ms());
        door.ask_and_pass(client, commands, 1);
        Self { client, commands: commands.to_owned(), sent_ms, answered: 0, wait_ms_max: 0 }
    }

    fn turn(&mut self, door: &mut Door) {
        self.wait_ms_max = self.wait_ms_max.max(door.now_ms() - self.sent_ms);
        if let Some(replies) = door.take_replies(self.client, self.commands.lines().count()) {
            assert!(!replies.split(' ').any(|word| word.starts_with('-')), "{replies}");
            (self.answered, self.sent_ms) = (self.answered + 1, door.now_ms());
            door.ask(self.client, &self.commands);
        }
    }
}

pub(super) fn repeat(door: &mut Door, repeaters: &mut [Repeater], rounds: usize) {
    for _ in 0..rounds {
        for repeater in &mut *repeaters {
            repeater.turn(door);
        }
        door.pass(1);
    }
}
