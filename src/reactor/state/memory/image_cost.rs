//! The memory cost of a copy-on-write image of a state, as reported to `images`.

use sunstar_base::{GroupId, Micros, NodeId, Slot};

/// A copy-on-write snapshot that has not been read for this long counts as idle. Client writes are not paused to limit
/// the memory of an idle one.
pub(crate) const IDLE_TIMEOUT: Micros = Micros::from_secs(2);

/// Returns whether an image retains enough to be worth more I/O: 5 % of its state, and at least 1 MiB.
///
/// The share is of the image's own state, so it bounds the sum for a node however many cores have an image at once.
pub(crate) fn retains_much(retained_bytes: u64, state_bytes: u64) -> bool {
    retained_bytes > (state_bytes / 20).max(1 << 20)
}

/// The purpose for which a copy-on-write image of a group is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CowImagePurpose {
    Disk,
    Member(NodeId),
    Move(Slot),
    /// The backup with this ID.
    Backup(u64),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CowImageMemoryCost {
    pub group: GroupId,
    pub purpose: CowImagePurpose,
    /// The bytes retained only by the copy-on-write image: currently, and in the worst case.
    pub bytes: u64,
    pub worst_case_bytes: u64,
    /// Whether this in-memory snapshot is kept even when it exceeds its memory budget, by pausing writes.
    pub is_undroppable: bool,
}
