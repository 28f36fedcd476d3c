//! A server's waiting calls and its jobs.

use std::rc::Rc;

use sunstar_base::GroupId;

use super::commands::Commands;
use super::reads::Reads;
use crate::parts::Record;
use crate::protocol::context::Context;
use crate::protocol::image::SnapshotHeader;
use crate::protocol::jobs::{CancelToken, Job};
use crate::protocol::journal::AfterWrite;
use crate::protocol::machine::Machine;

/// A group's pending commands, reads and jobs, which persist across its lifecycle stages.
pub(super) struct Backlog {
    pub id: GroupId,
    pub commands: Commands,
    pub reads: Reads,
    /// The number of jobs and log flushes in flight.
    pub outstanding: usize,
    /// The target of the jobs' `CancelToken`s. Replacing it cancels the jobs.
    pub wanted: Rc<()>,
}

impl Backlog {
    pub(super) fn begin_job(
        &mut self,
        context: &mut Context,
        job: impl FnOnce(CancelToken) -> Job,
    ) {
        self.outstanding += 1;
        context.jobs.push((self.id, job(CancelToken(Rc::downgrade(&self.wanted)))));
    }

    /// Starts loading the group's stored data, restoring `machine` if one is given.
    pub(super) fn start_load(&mut self, context: &mut Context, machine: Option<Rc<dyn Machine>>) {
        let machine = machine.map(|machine| (machine, context.new_snapshot_id()));
        self.begin_job(context, |wanted| Job::Load(machine, wanted));
    }

    /// Begins to store a snapshot without records.
    pub(super) fn save_header(&mut self, context: &mut Context, header: SnapshotHeader) {
        self.begin_job(context, |wanted| {
            Job::Save(Box::new(header), Box::new(std::iter::empty()), wanted)
        });
    }

    pub(super) fn remove_logs(&self, context: &mut Context, lanes: u16) {
        for lane in 0..lanes {
            context.journal.stage(self.id.with_lane(lane), Record::Remove);
        }
    }

    pub(super) fn flush(&mut self, context: &mut Context) {
        self.outstanding += 1;
        context.journal.when_durable(self.id, AfterWrite::Flushed);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.commands.bytes() + self.reads.bytes() == 0
    }
}
