//! Makes commands across groups wait for room in the core's pool.
//!
//! Such a command keeps the replies of some groups while it waits for those of others, and their sizes are unknown until
//! they come. If they do not fit, it drops them and releases its locks. It then waits in its connection's place in the
//! queue, and starts over with that much room reserved.

use sunstar_base::ConnectionId;
use sunstar_pool::Part;

use super::state::{Router, RunningJob};
use crate::connection::SHORT_COMMAND_MAX;
use crate::context::Context;
use crate::plan::Steps;

impl RunningJob {
    /// Tells a step how many bytes of replies the job may keep. Returns the most of them that count as short.
    #[inline]
    pub(super) fn offer_room(&self, cx: &Context, steps: &mut Steps<'_>) -> usize {
        let (count, connection) =
            (self.job.restartable_count(steps), self.client_command.connection);
        if count > 0 && cx.pool.is_tight(Part::Short) {
            let own = self.reply_charge.bytes().max(count * cx.pool.own_bytes());
            let room = cx.pool.threshold(Part::Short).max(own);
            let is_limited =
                room < count * SHORT_COMMAND_MAX && !cx.admission.short.may_overdraw(connection);
            steps.reply_room_bytes = is_limited.then_some(room);
        }
        count * SHORT_COMMAND_MAX
    }

    /// Records that the job has got replies of `bytes`, whether or not it has kept them.
    #[inline]
    pub(super) fn charge_replies(&mut self, cx: &Context, bytes: usize, room: Option<usize>) {
        self.needed_bytes = self.needed_bytes.max(bytes);
        if bytes > cx.pool.own_bytes().max(self.reply_charge.bytes())
            && room.is_none_or(|room| bytes <= room)
        {
            self.reply_charge = cx.pool.charge(Part::Short, bytes);
        }
    }
}

impl Router {
    /// Sets a job aside that has dropped its replies and has no step in flight.
    #[cold]
    pub(super) fn wait_for_room(&mut self, cx: &mut Context, number: u64, mut job: RunningJob) {
        let connection = job.client_command.connection;
        job.reply_charge.set(0);
        self.jobs_awaiting_room.entry(connection).or_default().insert(number, job);
        self.restart_jobs_with_room(cx, connection);
    }

    /// Starts a connection's waiting jobs over, oldest first, as far as the pool admits them.
    #[cold]
    pub(crate) fn restart_jobs_with_room(&mut self, cx: &mut Context, connection: ConnectionId) {
        let Some(mut jobs) = self.jobs_awaiting_room.remove(&connection) else { return };
        while let Some(first) = jobs.first_entry()
            && cx.admission.short.admit(connection, first.get().needed_bytes, cx.now)
        {
            let (number, mut job) = first.remove_entry();
            job.reply_charge = cx.pool.charge(Part::Short, job.needed_bytes);
            let mut steps = cx.new_steps(job.listener_mode, job.database);
            job.job.start_over(&mut steps);
            let (requests, pending) = (steps.requests, job.client_command);
            self.submit_steps(cx, &mut job, number, requests, pending);
            self.settle_job(cx, number, job, &pending);
        }
        self.jobs_awaiting_room.extend((!jobs.is_empty()).then_some((connection, jobs)));
    }
}
