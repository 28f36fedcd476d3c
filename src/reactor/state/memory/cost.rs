//! What an image of a state costs, as its holder reports it to `images`.

use sunstar_base::{GroupId, Micros, NodeId, Slot};

/// An image that nobody has read for so long is not waited for.
pub(crate) const READ_WITHIN: Micros = Micros::from_secs(2);

/// Who holds an image of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// A snapshot on its way to the disk.
    Disk,
    /// One on its way to a member.
    Member(NodeId),
    /// A slot on its way to another group.
    Move(Slot),
    /// The backup with this ID.
    Backup(u64),
}

/// An image, as its topic reports it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    pub group: GroupId,
    pub holder: Holder,
    /// What it costs now, and at most.
    pub bytes: u64,
    pub bytes_max: u64,
    /// Whether it is to be waited for rather than dropped.
    pub is_kept: bool,
}
