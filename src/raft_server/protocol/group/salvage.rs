//! The last resort after a lost majority: the state that one member's storage leads to.
//!
//! Only a leader can say which of a restarted member's entries are committed. Without one, all of them count.

use sunstar_raft::EntryKind;

use super::lane::{entries_after, place_of};
use crate::api::error::Reason;
use crate::api::machine::Position;
use crate::parts::StoredLog;
use crate::protocol::image::Header;
use crate::protocol::machine::Machine;
use crate::protocol::payload::Payload;

/// Applies the commands of all lanes, in the merged order, to a machine that was restored from the snapshot.
pub(super) fn replay(
    machine: &dyn Machine,
    header: &Header,
    logs: Vec<StoredLog>,
) -> Result<(), Reason> {
    let mut entries = Vec::new();
    for (point, log) in header.cut.lanes.values().zip(logs) {
        entries.extend(entries_after(&place_of(&header.charter, point), log.entries));
    }
    entries.retain(|entry| entry.kind == EntryKind::Command && !entry.payload.is_empty());
    // The sort is stable, so equal stamps stay in the order of their lanes.
    entries.sort_by_key(|entry| entry.timestamp);
    let mut index = header.commands;
    for entry in entries {
        if let Payload::Commands(commands) = Payload::decode(&entry.payload)? {
            for command in commands {
                index += 1;
                machine.apply(command, Position { index, time: entry.timestamp }, None);
            }
        }
    }
    Ok(())
}
