//! Begins the exports that callers have asked for.

use sunstar_base::{Index, WallTime};

use super::desk::Desk;
use super::lane::Lane;
use super::replica::Replica;
use super::salvage::merged;
use crate::api::error::Reason;
use crate::protocol::context::Context;
use crate::protocol::export::Preamble;
use crate::protocol::jobs::Job;
use crate::protocol::payload::{Draft, Payload};

impl Replica {
    pub(super) fn begin_exports(
        &mut self,
        context: &mut Context,
        desk: &mut Desk,
    ) -> Result<(), Reason> {
        while self.has_whole_state()
            && let Some(export) = self.snapshots.exports.pop()
        {
            let header = self.header();
            let commands = header.commands_in_records();
            let mut time =
                header.cut.lanes.values().map(|point| point.timestamp).max().unwrap_or_default();
            let mut entries = self.commands_after(commands, &mut time)?;
            entries.retain(|_| export.has_log);
            let front = Preamble { commands, time, entries }.into_parts();
            let records = self.machine.snapshot(context.new_snapshot_id());
            desk.begin_job(context, |wanted| Job::Export(export, front, records, wanted));
        }
        Ok(())
    }

    /// The entries for the logged commands after the first `count`, committed or not. Raises `time` to that of the others.
    fn commands_after(
        &self,
        count: u64,
        time: &mut WallTime,
    ) -> Result<Vec<(WallTime, Vec<u8>)>, Reason> {
        let unapplied = |Lane { log, raft, .. }: &Lane| {
            let applied = self.merge.point(*log).expect("every lane takes part").index;
            (applied.next().0..)
                .map_while(|index| raft.entry(Index(index)).cloned())
                .collect::<Vec<_>>()
        };
        let (mut index, mut entries) = (self.commands, Vec::new());
        for entry in merged(self.lanes.iter().flat_map(unapplied)) {
            let Payload::Commands(commands) = Payload::decode(&entry.payload)? else { continue };
            let mut draft = Draft::of_commands();
            for command in commands {
                index += 1;
                if index > count {
                    draft.push(command);
                } else {
                    *time = entry.timestamp;
                }
            }
            entries.extend((index > count).then(|| (entry.timestamp, draft.bytes().to_vec())));
        }
        Ok(entries)
    }
}
