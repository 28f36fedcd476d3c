//! A group's pending requests and background jobs.

use std::rc::Rc;

use sunstar_base::GroupId;

use super::commands::CommandQueue;
use super::reads::PendingReads;
use crate::api::config::LANES_MAX;
use crate::parts::Record;
use crate::protocol::context::Context;
use crate::protocol::jobs::{CancelToken, Job};
use crate::protocol::journal::PostWriteAction;
use crate::protocol::machine::Machine;
use crate::protocol::snapshot::SnapshotHeader;

/// A group's pending commands, reads and jobs, which persist across its lifecycle stages.
pub(super) struct Backlog {
    pub id: GroupId,
    pub commands: CommandQueue,
    pub reads: PendingReads,
    /// The number of jobs and log flushes in flight.
    pub io_in_flight: usize,
    /// Each job's `CancelToken` holds a weak reference to this value, so replacing it cancels the jobs.
    pub job_cancel_guard: Rc<()>,
}

impl Backlog {
    pub(super) fn start_io_job(
        &mut self,
        context: &mut Context,
        job: impl FnOnce(CancelToken) -> Job,
    ) {
        self.io_in_flight += 1;
        let token = CancelToken(Rc::downgrade(&self.job_cancel_guard));
        context.jobs_to_start.push((self.id, job(token)));
    }

    /// Starts loading the group's stored data, restoring `machine` if one is given.
    pub(super) fn start_loading_group(
        &mut self,
        context: &mut Context,
        machine: Option<Rc<dyn Machine>>,
    ) {
        let machine = machine.map(|machine| (machine, context.new_snapshot_id()));
        self.start_io_job(context, |wanted| Job::LoadGroup(machine, wanted));
    }

    /// Starts a job that stores a snapshot with only a header and no state machine data.
    pub(super) fn save_header_only_snapshot(
        &mut self,
        context: &mut Context,
        header: SnapshotHeader,
    ) {
        let records = Box::new(std::iter::empty());
        self.start_io_job(context, |wanted| Job::SaveSnapshot(Box::new(header), records, wanted));
    }

    pub(super) fn stage_raft_log_removal(&self, context: &mut Context) {
        for lane in 0..LANES_MAX {
            context.write_queue.stage(self.id.with_lane(lane), Record::Remove);
        }
    }

    pub(super) fn request_log_flush(&mut self, context: &mut Context) {
        self.io_in_flight += 1;
        context.write_queue.when_durable(self.id, PostWriteAction::ReportLogFlushed);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.commands.bytes() + self.reads.bytes() == 0
    }
}
