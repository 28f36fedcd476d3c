//! Stores an export as the initial state of a new group.
//!
//! The importing host is the only founder. Its snapshot is at index 1, so every other member must fetch it, and already
//! lists those members. The group serves no request until they vote, so a repeated import (after a wipe, say) creates a
//! group that no host joins and that answers no request.
//!
//! A tombstone hides the logs until the snapshot is complete, so a crash leaves no partial group.

use sunstar_base::{Bytes, Index, Term, WallTime};
use sunstar_merge::{Cut, Point};
use sunstar_raft::{Entry, EntryKind};

use super::pending_work::Backlog;
use super::seeker::check_founder;
use crate::api::config::InitialConfig;
use crate::api::error::{ConfigError, Reason};
use crate::api::members::Members;
use crate::parts::Record;
use crate::protocol::context::Context;
use crate::protocol::export::{ExportPreamble, ImportRequest};
use crate::protocol::jobs::{Job, JobResult};
use crate::protocol::roster::{FoundingRecord, Roster, version_after_import};
use crate::protocol::snapshot::{SnapshotBodyKind, SnapshotHeader};

const SNAPSHOT_INDEX: Index = Index(1);
const SNAPSHOT_TERM: Term = Term(1);

pub(crate) struct Importer {
    header: SnapshotHeader,
    /// The data to import. `None` once the job that stores the snapshot has started.
    request: Option<ImportRequest>,
}

impl Importer {
    pub(crate) fn new(context: &mut Context, import: ImportRequest) -> Result<Self, ConfigError> {
        let InitialConfig { members, lanes } = import.initial_config.clone();
        check_founder(context, &members)?;
        let alone = Members::new([(context.node(), &context.config.address)]);
        let config = InitialConfig { members: alone, lanes };
        let founding_record = FoundingRecord { unique_id: context.random.u64(..), config };
        let initial = founding_record.first_roster();
        let version = version_after_import(import.preamble.roster_version);
        let roster = Roster { version, members, ..initial };
        let ExportPreamble { applied_command_count: command_count, log_time, .. } = import.preamble;
        let mut cut =
            Cut { index: SNAPSHOT_INDEX, ..Cut::first(founding_record.raft_log_ids(import.group)) };
        let (index, term) = (SNAPSHOT_INDEX, SNAPSHOT_TERM);
        for point in cut.lanes.values_mut() {
            *point = Point { index, term, timestamp: log_time, ..Point::default() };
        }
        let disk_session_rows = import.preamble.disk_session_rows;
        let body_kind = SnapshotBodyKind::Records { commands_beyond_header: 0, disk_session_rows };
        let header = SnapshotHeader { founding_record, roster, command_count, cut, body_kind };
        Ok(Self { header, request: Some(import) })
    }

    /// Handles a job's result and starts the next step of the import. Returns [`Reason::Stopped`] when finished.
    pub(super) fn job_completed(
        &self,
        context: &mut Context,
        work: &mut Backlog,
        report: JobResult,
    ) -> Result<(), Reason> {
        let stored = match report {
            JobResult::LoadGroup(loaded) => loaded?.map(|(snapshot, ..)| snapshot),
            JobResult::SaveSnapshot(saved) => Some(saved?),
            _ => unreachable!("an import has no other jobs"),
        };
        let import = self.request.as_ref().ok_or(Reason::Stopped)?;
        match stored.map(|snapshot| snapshot.header.body_kind) {
            None => {
                let roster = self.header.founding_record.first_roster();
                let body_kind = SnapshotBodyKind::Tombstone;
                let tombstone = SnapshotHeader { roster, body_kind, ..self.header.clone() };
                work.save_header_only_snapshot(context, tombstone);
            }
            Some(SnapshotBodyKind::Tombstone) => self.write_logs(context, work, &import.preamble),
            Some(_) => return Err(Reason::Config(ConfigError::Stored(work.id))),
        }
        Ok(())
    }

    fn write_logs(&self, context: &mut Context, work: &mut Backlog, preamble: &ExportPreamble) {
        for log in self.header.founding_record.raft_log_ids(work.id) {
            context.write_queue.stage_log_reset(log, SNAPSHOT_TERM, SNAPSHOT_INDEX, None);
        }
        let (mut index, mut timestamp) = (SNAPSHOT_INDEX, preamble.log_time);
        for (time, payload) in &preamble.unapplied_entries {
            let (time, payload) = (*time, Bytes::copy_of(payload));
            // Make the timestamps strictly increase, because those of the exported group's several logs can tie.
            (index, timestamp) = (index.next(), time.max(WallTime(timestamp.0.saturating_add(1))));
            let entry =
                Entry { term: SNAPSHOT_TERM, index, timestamp, kind: EntryKind::Command, payload };
            context.write_queue.stage(work.id, Record::Entry(entry));
        }
        work.request_log_flush(context);
    }

    pub(super) fn start_snapshot_import(&mut self, context: &mut Context, work: &mut Backlog) {
        let chunks = self.request.take().expect("the logs are written once").chunks;
        work.start_io_job(context, |_| Job::ImportSnapshot(Box::new(self.header.clone()), chunks));
    }
}
