//! A server's waiting calls and its jobs.

use std::rc::Rc;

use sunstar_base::GroupId;

use super::commands::Commands;
use super::reads::Reads;
use crate::parts::Record;
use crate::protocol::context::Context;
use crate::protocol::image::Header;
use crate::protocol::jobs::{Job, Wanted};
use crate::protocol::journal::Sequel;
use crate::protocol::machine::Machine;

/// What a group has in every stage.
pub(super) struct Desk {
    pub id: GroupId,
    pub commands: Commands,
    pub reads: Reads,
    /// The jobs and flushes that have not come back.
    pub outstanding: usize,
    /// Replaced to give up the jobs.
    pub wanted: Rc<()>,
}

impl Desk {
    pub(super) fn begin_job(&mut self, context: &mut Context, job: impl FnOnce(Wanted) -> Job) {
        self.outstanding += 1;
        context.jobs.push((self.id, job(Wanted(Rc::downgrade(&self.wanted)))));
    }

    /// Begins to read what the storage has of the group, into a machine if one is given.
    pub(super) fn load(&mut self, context: &mut Context, machine: Option<Rc<dyn Machine>>) {
        let machine = machine.map(|machine| (machine, context.new_snapshot_id()));
        self.begin_job(context, |wanted| Job::Load(machine, wanted));
    }

    /// Begins to store a snapshot without records.
    pub(super) fn save_header(&mut self, context: &mut Context, header: Header) {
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
        context.journal.then(self.id, Sequel::Flushed);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.commands.bytes() + self.reads.bytes() == 0
    }
}
