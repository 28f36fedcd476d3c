//! The byte that stands for an entry's kind.

use sunstar_base::ClusterVersion;
use sunstar_raft::EntryKind;

use crate::movement::Order;

/// Returns the byte that encodes an entry's kind on disk and on the wire. Each cluster version's upgrade entry has its
/// own code, so that a release without that version fails on it, instead of accepting or skipping it.
#[inline]
pub fn encode_entry_kind(kind: EntryKind, payload: &[u8]) -> u8 {
    let raised =
        (kind == EntryKind::Command).then_some(payload).and_then(Order::new_cluster_version);
    raised.map_or(entry_kind_number(kind), upgrade_entry_kind)
}

/// Returns the kind number of an entry that upgrades its group to `version`, which is at least 2.
const fn upgrade_entry_kind(version: ClusterVersion) -> u8 {
    version.0 + 1
}

/// The highest number of a log entry kind that this release can decode.
const ENTRY_KIND_MAX: u8 = upgrade_entry_kind(ClusterVersion::NEWEST);

/// The numbers of `EntryKind` in `schema/peer.fbs` and `schema/log.md`.
pub const fn entry_kind_number(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Command => 0,
        EntryKind::Noop => 1,
        EntryKind::Configuration => 2,
    }
}

/// Decodes an entry's kind; `None` if only a newer release knows it.
pub const fn entry_kind_from_number(number: u8) -> Option<EntryKind> {
    match number {
        0 | 3..=ENTRY_KIND_MAX => Some(EntryKind::Command),
        1 => Some(EntryKind::Noop),
        2 => Some(EntryKind::Configuration),
        _ => None,
    }
}
