//! All that a leader's decisions about slots may read.

use sunstar_base::{ClusterVersion, GroupId, WallTime};
use sunstar_kv::Machine;

use super::room::Room;
use super::state::GroupState;

/// What a leader goes by.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub group: GroupId,
    pub machine: &'a Machine,
    pub slots: &'a GroupState,
    /// Whether orders are on their way through the log: what they say is about to be so.
    pub in_flight: bool,
    /// What the core lets it use.
    pub means: Means,
}

/// What movements may use.
#[derive(Clone, Copy)]
pub(crate) struct Means {
    /// What may be promised to slots besides those that were promised some.
    pub room: Room,
    /// Whether the disk is full: only what nobody serves comes in.
    pub disk_full: bool,
    /// Whether what is read out holds so much memory that it is to be sent without pauses.
    pub is_hurried: bool,
    /// Bytes of a piece, about; and as many may be sent while a slot is served by nobody.
    pub piece_bytes: usize,
    /// The group's log time.
    pub time: WallTime,
    /// The epoch of the map that slots move by here.
    pub map_epoch: u64,
    /// The version that is in force in the cluster.
    pub in_force: ClusterVersion,
}
