//! Starts the requested exports of a group's state.

use sunstar_base::{Index, WallTime};
use sunstar_raft::Entry;

use super::lane::Lane;
use super::pending_work::Backlog;
use super::replica::Replica;
use super::salvage::merge_entries;
use crate::api::error::Reason;
use crate::protocol::context::Context;
use crate::protocol::export::ExportPreamble;
use crate::protocol::jobs::Job;
use crate::protocol::payload::{Payload, PayloadBuf};

impl Replica {
    pub(super) fn begin_exports(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
    ) -> Result<(), Reason> {
        while self.can_snapshot()
            && let Some(export) = self.snapshots.pending_exports.pop()
        {
            let header = self.snapshot_header();
            let applied_command_count = header.applied_command_count();
            let mut log_time =
                header.cut.lanes.values().map(|point| point.timestamp).max().unwrap_or_default();
            let mut unapplied_entries =
                self.commands_after(applied_command_count, &mut log_time)?;
            unapplied_entries.retain(|_| export.includes_unapplied);
            let preamble = ExportPreamble {
                applied_command_count,
                log_time,
                roster_version: header.roster.version,
                disk_session_rows: header.disk_session_rows(),
                unapplied_entries,
            };
            let front = preamble.into_encoded_chunks();
            let records = self.machine.snapshot(context.new_snapshot_id());
            let job = |wanted| Job::Export(export, front, records, wanted);
            work.start_io_job(context, job);
        }
        Ok(())
    }

    /// Returns entries with all logged commands after the first `count`, committed or not. Advances `time` to the
    /// timestamp of the last command skipped.
    fn commands_after(
        &self,
        count: u64,
        time: &mut WallTime,
    ) -> Result<Vec<(WallTime, Vec<u8>)>, Reason> {
        let (mut index, mut entries) = (self.applied_count, Vec::new());
        for entry in self.unapplied_entries() {
            let Payload::Commands(commands) = Payload::decode(&entry.payload)? else { continue };
            let mut payload = PayloadBuf::for_commands();
            for command in commands {
                index += 1;
                if index > count {
                    payload.push(command);
                } else {
                    *time = entry.timestamp;
                }
            }
            entries.extend((index > count).then(|| (entry.timestamp, payload.bytes().to_vec())));
        }
        Ok(entries)
    }

    /// Returns the logged commands and membership changes that are not applied yet, in their merged order.
    pub(super) fn unapplied_entries(&self) -> Vec<Entry> {
        let unapplied = |Lane { log, raft, .. }: &Lane| {
            let applied = self.merge.point(*log).expect("every lane takes part").index;
            (applied.next().0..)
                .map_while(|index| raft.entry(Index(index)).cloned())
                .collect::<Vec<_>>()
        };
        merge_entries(self.lanes.iter().flat_map(unapplied))
    }
}
