//! Snapshots: written to the disk, sent to followers, and received from leaders.

pub(crate) mod chunk;
mod making;
pub(crate) mod receiving;
pub(crate) mod sendings;
pub(crate) mod stream;
mod transfer;

use sunstar_base::{GroupId, NodeId};
use sunstar_kv::Machine;
use sunstar_merge::Cut;

use self::stream::SnapshotStream;

/// A snapshot being written to our disk; one at a time on a core.
pub(crate) struct Making {
    pub number: u64,
    pub group: GroupId,
    pub purpose: Purpose,
    pub stream: SnapshotStream,
    pub offset: u64,
    /// Whether the last piece was handed out.
    pub ended: bool,
}

/// Why a snapshot is written to our disk.
pub(crate) enum Purpose {
    /// To free log segments.
    Trim,
    /// To take the place of our state, which fell behind.
    Install(Box<Install>),
}

/// A received state that takes the place of ours once it is durable.
pub(crate) struct Install {
    pub from: NodeId,
    /// The sending it came by.
    pub transfer: u64,
    /// Its bytes as they were sent: acknowledged when it is installed.
    pub bytes: u64,
    pub machine: Machine,
    /// Of a group with several lanes: where their logs go on.
    pub cut: Option<Cut>,
}
