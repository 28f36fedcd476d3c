//! Random operator actions during a run: leader transfers and membership changes.

use fastrand::Rng;
use sunstar_base::{GroupId, NodeId};
use sunstar_placement::{META, ShardMap};
use sunstar_reactor::{GroupOperation, Input};

use super::faults::Fault;
use super::inbox::InboxItem;
use super::world::World;

/// The request ID bit that marks admin requests whose responses are ignored.
const IGNORED_REQUEST_ID_BIT: u64 = 1 << 62;

impl World {
    /// Sends the node `recipient` a leader transfer or membership change for a random group.
    pub(super) fn change_random_group(&mut self, fault: Fault, recipient: NodeId) {
        let meta = fault == Fault::Transfer;
        let groups = self.env.newest_map.all_groups().map(|group| group.id);
        let groups: Vec<GroupId> = groups.filter(|&group| meta || group != META).collect();
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let moving = self.invariants.migrating_groups();
        let random = self.fault_mix.rng_for(fault);
        let migrating =
            random.choice(moving).filter(|group| groups.contains(group) && random.bool());
        let group = migrating.unwrap_or(groups[random.usize(0..groups.len())]);
        let node = nodes[random.usize(0..nodes.len())];
        let operation = match fault {
            Fault::Transfer => GroupOperation::Transfer { node },
            _ => random_member_change(random, &nodes, node),
        };
        let Self { nodes, env, .. } = self;
        let host = nodes.get_mut(&recipient).expect("a node of the cluster");
        host.admin_responses.retain(|answer| answer.ticket & IGNORED_REQUEST_ID_BIT == 0);
        let Some(process) = &mut host.process else { return };
        env.trace.log(env.now, || format!("{recipient} is asked for {group}: {operation:?}"));
        let core = ShardMap::core_of_group(group, process.core_count());
        let input = Input::AdminGroup { ticket: IGNORED_REQUEST_ID_BIT, group, operation };
        process.push_input(env, core, InboxItem::Input(input));
        self.fault_counts.increment(fault);
    }
}

fn random_member_change(random: &mut Rng, nodes: &[NodeId], node: NodeId) -> GroupOperation {
    match random.u32(0..10) {
        0 => GroupOperation::Add { node, learner: true },
        1 => GroupOperation::Promote { node },
        2..4 => GroupOperation::Add { node, learner: false },
        4..6 => GroupOperation::Remove { node },
        _ => {
            let mut voters = nodes.to_vec();
            random.shuffle(&mut voters);
            voters.truncate(random.usize(1..=3));
            GroupOperation::Set { voters }
        }
    }
}
