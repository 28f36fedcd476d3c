//! A channel's handling of command timeouts, unresponsive nodes and client shutdown.

use sunstar_base::{ConnectionId, Sequence};
use sunstar_wire::client::encode_close_session;
use sunstar_wire::retries::Timeout;

use super::reply::fail_batch;
use super::{Channel, SessionState};
use crate::api::{Doubt, Outcome, Rejection};
use crate::core::batch::{Batch, BatchState, StagedBatch};
use crate::core::shared::SharedState;

impl Channel {
    /// Fails timed-out commands, abandons unresponsive nodes and schedules the next wake-up. A connection stays open if
    /// other channels still receive replies on it.
    pub(crate) fn handle_timeouts(&mut self, shared: &mut SharedState) {
        self.fail_overdue(shared);
        while let Some(link) = self.unresponsive_link(shared) {
            Timeout::Request.count();
            if shared.is_link_silent(link) {
                shared.unresponsive_links.push(link);
            }
            self.on_link_closed(link, shared);
            // The node has accepted the connection, so its address is not at fault.
            self.last_rejection = Rejection::TimedOut;
        }
        self.schedule_wakeup(shared);
    }

    /// Restarts the timeouts of the requests on `link` after the group reports that it is busy with long calls.
    pub(crate) fn restart_timeouts_on_busy(&mut self, link: ConnectionId, shared: &SharedState) {
        self.leader_search_started_at.take_if(|_| self.link == Some(link));
        if let SessionState::Opening { link: connection, sent_at, .. } = &mut self.session
            && *connection == link
        {
            *sent_at = shared.now;
        }
        for batch in self.in_flight.iter_mut().filter(|batch| batch.is_in_flight_on(link)) {
            batch.state = BatchState::Sent { connection: link, sent_at: shared.now };
        }
        if !shared.waits_while_busy {
            return;
        }
        let sealed = self.in_flight.iter_mut().map(|it| (&mut it.deadline, &mut it.callers));
        let staged = self.staged_writes.iter_mut().chain(&mut self.staged_reads);
        let staged = staged.map(|it| (&mut it.deadline, &mut it.callers));
        for (deadline, callers) in sealed.chain(staged) {
            *deadline = shared.now + shared.options.operation_timeout;
            for caller in callers {
                caller.deadline = *deadline;
            }
        }
    }

    /// Fails timed-out commands and requests a new map, because a group that is down cannot send redirects.
    fn fail_overdue(&mut self, shared: &mut SharedState) {
        let now = shared.now;
        let rejection = self.last_rejection;
        let mut at = 0;
        while let Some(batch) = self.in_flight.get(at) {
            if batch.deadline > now {
                at += 1;
                continue;
            }
            Timeout::Command.count();
            shared.map_stale = true;
            if self.split_off_blocking_calls(at, shared) {
                continue;
            }
            let batch = self.in_flight.remove(at).expect("at is in range");
            let outcome = abandoned_outcome(&batch, rejection, Doubt::TimedOut);
            fail_batch(batch, outcome, shared);
        }
        for queue in [&mut self.staged_writes, &mut self.staged_reads] {
            // Check the whole queue: commands rerouted from other channels may have earlier deadlines.
            if queue.iter().all(|staged| staged.deadline > now) {
                continue;
            }
            for staged in std::mem::take(queue) {
                if staged.deadline <= now {
                    Timeout::Command.count();
                    shared.map_stale = true;
                    reject_staged_batch(staged, rejection, shared);
                } else {
                    queue.push_back(staged);
                }
            }
        }
    }

    /// Returns a connection on which a frame has gone unanswered for too long, if any.
    fn unresponsive_link(&self, shared: &SharedState) -> Option<ConnectionId> {
        let timeout = shared.options.request_timeout;
        self.in_flight_sends().find(|&(_, at)| at + timeout <= shared.now).map(|(link, _)| link)
    }

    fn schedule_wakeup(&self, shared: &mut SharedState) {
        let timeout = shared.options.request_timeout;
        for (_, sent_at) in self.in_flight_sends() {
            shared.schedule_wakeup(sent_at + timeout);
        }
        for batch in &self.in_flight {
            shared.schedule_wakeup(batch.deadline);
        }
        for staged in self.staged_writes.iter().chain(&self.staged_reads) {
            shared.schedule_wakeup(staged.deadline);
        }
    }

    /// Fails all outstanding commands and closes the session. Returns the ID and connection of the close request, if
    /// one was sent.
    pub(crate) fn shut_down(&mut self, shared: &mut SharedState) -> Option<(u64, ConnectionId)> {
        for batch in std::mem::take(&mut self.in_flight) {
            let outcome = abandoned_outcome(&batch, Rejection::Closed, Doubt::Closed);
            fail_batch(batch, outcome, shared);
        }
        for staged in self.staged_writes.drain(..).chain(self.staged_reads.drain(..)) {
            reject_staged_batch(staged, Rejection::Closed, shared);
        }
        self.close_session(shared)
    }

    /// Rejects the unsent writes that are waiting for a session, with the latest failure reason.
    pub(super) fn reject_staged_writes(&mut self, shared: &mut SharedState) {
        for staged in std::mem::take(&mut self.staged_writes) {
            reject_staged_batch(staged, self.last_rejection, shared);
        }
        self.next_sequence = Sequence(1);
    }

    fn close_session(&mut self, shared: &mut SharedState) -> Option<(u64, ConnectionId)> {
        let SessionState::Open(session) = self.session else { return None };
        let link = self.link.filter(|&link| shared.is_link_ready(link))?;
        self.session = SessionState::Closed;
        let request = shared.next_request_id();
        encode_close_session(request, self.group, session, shared.output_for_send(link));
        Some((request, link))
    }
}

/// Returns the outcome to report for a frame when the client stops waiting for its reply.
fn abandoned_outcome(batch: &Batch, rejection: Rejection, doubt: Doubt) -> Outcome<'static> {
    let sent = matches!(batch.state, BatchState::Sent { .. });
    match batch.session_sequence {
        Some(_) if sent || batch.may_have_executed => Outcome::Unknown(doubt),
        None if sent && rejection != Rejection::Closed => Outcome::Rejected(Rejection::TimedOut),
        _ => Outcome::Rejected(rejection),
    }
}

fn reject_staged_batch(staged: Box<StagedBatch>, rejection: Rejection, shared: &mut SharedState) {
    for caller in &staged.callers {
        shared.completions.reject(caller.ticket, rejection);
    }
    shared.recycle_staged_batch(staged);
}
