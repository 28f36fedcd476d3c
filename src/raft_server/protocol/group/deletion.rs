//! Removes a stopped group's data, so that a crash leaves all of it or none.
//!
//! A *tombstone* first replaces the snapshot, atomically. Then the logs are removed, and finally the tombstone. The
//! tombstone stays if the group has members beyond its founders: without it, empty founders would found the group again
//! (`seeker`).

use super::pending_work::Backlog;
use super::salvage::unapplied_entries;
use crate::api::error::Reason;
use crate::parts::{StorageError, StoredLog};
use crate::protocol::context::Context;
use crate::protocol::jobs::{Job, JobResult};
use crate::protocol::payload::Payload;
use crate::protocol::snapshot::{SnapshotBodyKind, SnapshotHeader};

pub(super) struct Deletion {
    /// Whether to keep a record that the group was deleted. Set by the caller; cleared after loading if not needed.
    pub keeps_tombstone: bool,
}

impl Deletion {
    /// Handles a job's result and starts the next step of the deletion. Returns [`Reason::Stopped`] when finished.
    pub(super) fn on_job_done(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        report: JobResult,
    ) -> Result<(), Reason> {
        match report {
            JobResult::LoadGroup(Ok(Some((snapshot, logs, _)))) => {
                let tombstone = tombstone_of(snapshot.header, logs);
                let SnapshotHeader { founding_record, roster, .. } = &tombstone;
                let founders = &founding_record.config.members;
                let could_found = roster.is_from_imported_state()
                    || founders.voters.contains_key(&context.node());
                self.keeps_tombstone &=
                    could_found && roster.voters_not_in(founders).next().is_some();
                work.save_header_only_snapshot(context, tombstone);
                return Ok(());
            }
            // Continue if the data is missing or unreadable, because deletion is the way to recover from corruption.
            JobResult::LoadGroup(
                Ok(None)
                | Err(Reason::Unreadable(_) | Reason::Storage(StorageError::Damaged { .. })),
            ) => self.keeps_tombstone = false,
            JobResult::SaveSnapshot(Ok(_)) => {}
            // Deletion must also work on a full disk, so continue without a tombstone.
            JobResult::SaveSnapshot(Err(_))
                if context.write_queue.is_disk_full() && !self.keeps_tombstone => {}
            JobResult::LoadGroup(Err(reason)) | JobResult::SaveSnapshot(Err(reason)) => {
                return Err(reason);
            }
            JobResult::RemoveSnapshot(removed) => return removed.and(Err(Reason::Stopped)),
            _ => unreachable!("a deletion has no other jobs"),
        }
        work.stage_raft_log_removal(context);
        work.request_log_flush(context);
        Ok(())
    }

    pub(super) fn after_logs_removed(
        &self,
        context: &mut Context,
        work: &mut Backlog,
    ) -> Result<(), Reason> {
        if self.keeps_tombstone {
            return Err(Reason::Stopped);
        }
        work.start_io_job(context, |_| Job::RemoveSnapshot);
        Ok(())
    }
}

/// Builds the snapshot header that marks the group as deleted here, with the members after all logged changes.
fn tombstone_of(mut header: SnapshotHeader, logs: Vec<StoredLog>) -> SnapshotHeader {
    header.body_kind = SnapshotBodyKind::Tombstone;
    let entries = unapplied_entries(&header, logs);
    for change in entries.iter().filter_map(|it| Payload::decode_change(&it.payload)) {
        // Ignore errors, because an invalid change leaves the membership unchanged.
        _ = header.roster.apply(&change, header.founding_record.config.lanes, |_| false);
    }
    header
}
