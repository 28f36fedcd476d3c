//! One group's part in moving slots, without Raft or a core around it. `tests/search` drives it through every order of events.

use std::fmt::{self, Debug, Formatter};

use sunstar_base::{GroupId, Micros, SlotSet, Term, Time, WallTime};
use sunstar_kv::Machine;
use sunstar_placement::ShardMap;
use sunstar_wire::frame::Frame;
use sunstar_wire::movement::Message;

use super::MigrationState;
use super::import_budget::ImportBudget;
use super::orders::ReplicatedGroupState;
use super::state::GroupSlots;
use super::view::{MigrationInputs, MigrationResources};
use crate::state::master::MasterState;

/// A group's replicated state, and what its leader remembers.
#[non_exhaustive]
pub struct LoneGroup {
    /// The group's keys.
    pub machine: Machine,
    slots: GroupSlots,
    leader: MigrationState,
}

/// What a leader has decided.
#[derive(Debug)]
#[non_exhaustive]
pub struct Decision {
    /// Frames for other groups' leaders.
    pub messages: Vec<(GroupId, Vec<u8>)>,
    /// Frames for the group's own log.
    pub orders: Vec<Vec<u8>>,
    /// When to decide again.
    pub wake_at: Option<Time>,
}

impl LoneGroup {
    /// Returns a group without slots.
    pub fn new(group: GroupId) -> Self {
        let machine = Machine::new(group, &SlotSet::default());
        Self { machine, slots: GroupSlots::default(), leader: MigrationState::default() }
    }

    /// Applies an order as the next entry of the log.
    pub fn apply(&mut self, order: &Frame<'_>, map: &ShardMap) {
        let Self { machine, slots, .. } = self;
        machine.begin_entry(machine.applied().0.next(), Term(1), WallTime(0));
        let (group, shard_master) = (machine.group(), &mut MasterState::default());
        ReplicatedGroupState { group, machine, slots, shard_master, map }
            .apply_control_frame(order);
    }

    /// Lets the leader handle a message, or else take its next steps. It has ample room.
    pub fn decide(
        &mut self,
        now: Time,
        map: &ShardMap,
        message: Option<Message<'_>>,
        has_pending_control_entry: bool,
    ) -> Decision {
        let Self { machine, slots, leader } = self;
        let resources = MigrationResources {
            import_budget: ImportBudget::new(1 << 30, 1 << 26),
            disk_full: false,
            is_cow_memory_high: false,
            piece_bytes: 1 << 10,
            export_window_bytes: 1 << 20,
            import_window_bytes: 1 << 20,
            election_timeout: Micros::from_secs(1),
            log_time: WallTime(0),
            map_epoch: map.epoch,
            cluster_version: machine.cluster_version(),
        };
        let group = machine.group();
        let view = MigrationInputs { group, machine, slots, has_pending_control_entry, resources };
        let effects = match message {
            Some(message) => leader.handle_message(view, message, false, now),
            None => leader.step(view, map, false, now),
        };
        Decision {
            messages: effects.messages.iter().map(|it| (it.to, it.frame.to_vec())).collect(),
            orders: effects.control_frames.iter().map(|(frame, _)| frame.to_vec()).collect(),
            wake_at: effects.has_more_to_send.then_some(now).or(effects.wake_at),
        }
    }

    /// Forgets all that only the leader knew.
    pub fn change_leader(&mut self) {
        self.leader = MigrationState::default();
    }
}

impl Debug for LoneGroup {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { machine, slots, leader } = self;
        (machine.applied(), machine.state_hash(), slots, leader).fmt(f)
    }
}
