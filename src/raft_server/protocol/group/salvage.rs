//! The last resort after a lost majority: rebuilds the state from one member's storage.
//!
//! Only a leader can say which of a restarted member's entries are committed. Without one, all entries are applied.

use sunstar_raft::{Entry, EntryKind};

use super::lane::{snapshot_meta, split_at_snapshot};
use crate::api::error::Reason;
use crate::api::machine::Position;
use crate::parts::StoredLog;
use crate::protocol::machine::Machine;
use crate::protocol::payload::Payload;
use crate::protocol::snapshot::SnapshotHeader;

/// Merges the group's Raft logs (lanes), and applies their commands to a machine restored from the snapshot.
pub(super) fn replay_logs(
    machine: &dyn Machine,
    header: &SnapshotHeader,
    logs: Vec<StoredLog>,
) -> Result<(), Reason> {
    let (mut index, mut roster) = (header.command_count, header.roster.clone());
    for entry in unapplied_entries(header, logs) {
        match Payload::decode(&entry.payload)? {
            Payload::Commands(commands) => {
                for command in commands {
                    index += 1;
                    machine.apply(command, Position { index, time: entry.timestamp }, None)?;
                }
            }
            Payload::MembershipChange(change) => {
                let lanes = header.founding_record.config.lanes;
                if let Ok(Some(seen)) = roster.apply(&change, lanes, |_| false) {
                    machine.members_changed(&seen, index)?;
                }
            }
        }
    }
    Ok(())
}

/// Returns the command and membership entries after the snapshot in all of the group's logs, by timestamp.
pub(super) fn unapplied_entries(header: &SnapshotHeader, logs: Vec<StoredLog>) -> Vec<Entry> {
    let lanes = header.cut.lanes.values().zip(logs);
    merge_entries(lanes.flat_map(|(point, log)| {
        split_at_snapshot(&snapshot_meta(&header.founding_record, point), log.entries).1
    }))
}

/// Sorts the command and membership entries by timestamp. `entries` must be ordered by lane, which breaks ties.
pub(super) fn merge_entries(entries: impl Iterator<Item = Entry>) -> Vec<Entry> {
    let has_payload = |entry: &Entry| entry.kind == EntryKind::Command && !entry.payload.is_empty();
    let mut entries: Vec<_> = entries.filter(has_payload).collect();
    // The sort is stable, so entries with equal timestamps stay ordered by lane.
    entries.sort_by_key(|entry| entry.timestamp);
    entries
}
