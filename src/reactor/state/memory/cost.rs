//! What an image of a state costs, as its holder reports it to `images`.

use sunstar_base::{GroupId, Micros, NodeId, Slot};

/// Writes wait for an image only if it has been read within this time.
pub(crate) const READ_WITHIN: Micros = Micros::from_secs(2);

/// What an image of a group is kept for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// A snapshot on its way to the disk.
    Disk,
    /// A snapshot on its way to a member.
    Member(NodeId),
    /// A slot on its way to another group.
    Move(Slot),
    /// The backup with this ID.
    Backup(u64),
}

/// The memory that one image costs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    pub group: GroupId,
    pub holder: Holder,
    /// The bytes that only the image holds now, and the most that it may come to hold.
    pub bytes: u64,
    pub bytes_max: u64,
    /// Whether writes are to wait for the image, rather than the image being dropped.
    pub is_kept: bool,
}
