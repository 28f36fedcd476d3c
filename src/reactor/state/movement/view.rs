//! All that a leader's decisions about slots may read.

use sunstar_base::{ClusterVersion, GroupId, WallTime};
use sunstar_kv::Machine;

use super::room::Room;
use super::state::GroupState;

/// The state that a leader reads to decide about its group's slots.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub group: GroupId,
    pub machine: &'a Machine,
    pub slots: &'a GroupState,
    /// Whether orders are on their way through the log, so that the state is about to change.
    pub in_flight: bool,
    /// What the core lets the group's moves use.
    pub resources: Resources,
}

/// The room and settings that a core gives to one group's moves.
#[derive(Clone, Copy)]
pub(crate) struct Resources {
    /// The room that may still be promised to arriving slots.
    pub room: Room,
    /// Whether the disk is full, so that only frozen slots are fetched.
    pub disk_full: bool,
    /// Whether images hold so much memory that exports are to be sent without pauses.
    pub is_hurried: bool,
    /// Bytes of a piece, about. A slot is frozen once no more than this is left to send.
    pub piece_bytes: usize,
    /// The group's log time.
    pub time: WallTime,
    /// The epoch of the map that slots move by here.
    pub map_epoch: u64,
    /// The version that is in force in the cluster.
    pub in_force: ClusterVersion,
}
