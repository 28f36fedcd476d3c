//! The memory cost of a copy-on-write image of a state, as reported to `images`.

use sunstar_base::{GroupId, Micros, NodeId, Slot};

/// Writes are paused for a copy-on-write image only if it has been read within this time.
pub(crate) const IDLE_TIMEOUT: Micros = Micros::from_secs(2);

/// The purpose for which a copy-on-write image of a group is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImageUse {
    Disk,
    Member(NodeId),
    Move(Slot),
    /// The backup with this ID.
    Backup(u64),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ImageCost {
    pub group: GroupId,
    pub used_for: ImageUse,
    /// The bytes retained only by the copy-on-write image: currently, and in the worst case.
    pub bytes: u64,
    pub bytes_max: u64,
    /// Whether an image that exceeds the budget pauses writes instead of being dropped.
    pub is_pinned: bool,
}
