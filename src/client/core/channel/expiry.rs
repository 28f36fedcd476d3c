//! What time does to a channel: lost patience, silent nodes, and the end of the client.

use sunstar_base::{ConnectionId, Sequence};
use sunstar_wire::client::encode_close_session;

use super::reply::settle;
use super::{Channel, Session};
use crate::api::{Doubt, Evidence, Outcome, Rejection};
use crate::core::batch::{Batch, BatchState, Staged};
use crate::core::shared::Shared;

impl Channel {
    /// Settles what ran out of time, asks another node where this one is silent, and says when to look
    /// again. A connection on which others are answered stays theirs.
    pub(crate) fn expire(&mut self, shared: &mut Shared) {
        self.settle_overdue(shared);
        while let Some(link) = self.silent_link(shared) {
            if shared.is_silent(link) {
                shared.silent.push(link);
            }
            self.on_closed(link, shared);
        }
        self.set_wake(shared);
    }

    /// The group says on `link` that it is busy with long calls: what was sent there is not lost.
    pub(crate) fn on_busy(&mut self, link: ConnectionId, shared: &Shared) {
        self.seeks_since.take_if(|_| self.link == Some(link));
        if let Session::Opening { on, at, .. } = &mut self.session
            && *on == link
        {
            *at = shared.now;
        }
        for batch in self.in_flight.iter_mut().filter(|batch| batch.is_on(link)) {
            batch.state = BatchState::Sent { on: link, at: shared.now };
        }
        if !shared.outwaits_long_calls {
            return;
        }
        let sealed = self.in_flight.iter_mut().map(|it| (&mut it.deadline, &mut it.callers));
        let staged = self.staged_writes.iter_mut().chain(&mut self.staged_reads);
        for (deadline, callers) in
            sealed.chain(staged.map(|it| (&mut it.deadline, &mut it.callers)))
        {
            *deadline = shared.now + shared.options.operation_timeout;
            for caller in callers {
                caller.deadline = *deadline;
            }
        }
    }

    /// A timeout also asks for a new map, because a group that is down cannot redirect to its slots' new owners.
    fn settle_overdue(&mut self, shared: &mut Shared) {
        let now = shared.now;
        let refusal = self.refusal;
        let mut at = 0;
        while let Some(batch) = self.in_flight.get(at) {
            if batch.deadline > now {
                at += 1;
                continue;
            }
            shared.map_stale = true;
            if self.maybe_linger(at, shared) {
                continue;
            }
            let batch = self.in_flight.remove(at).expect("at is in range");
            let outcome = last_word(&batch, refusal, Doubt::TimedOut);
            settle(batch, outcome, shared);
        }
        for queue in [&mut self.staged_writes, &mut self.staged_reads] {
            // Not in the order of their deadlines: commands from other channels have waited there.
            if queue.iter().all(|staged| staged.deadline > now) {
                continue;
            }
            for staged in std::mem::take(queue) {
                if staged.deadline <= now {
                    shared.map_stale = true;
                    reject_staged(staged, refusal, shared);
                } else {
                    queue.push_back(staged);
                }
            }
        }
    }

    /// A connection on which a frame went unanswered for too long.
    fn silent_link(&self, shared: &Shared) -> Option<ConnectionId> {
        let patience = shared.options.request_timeout;
        self.attempts().find(|&(_, at)| at + patience <= shared.now).map(|(link, _)| link)
    }

    fn set_wake(&self, shared: &mut Shared) {
        let patience = shared.options.request_timeout;
        if let Session::Opening { at, .. } = self.session {
            shared.wake_before(at + patience);
        }
        for batch in &self.in_flight {
            shared.wake_before(batch.deadline);
            if let BatchState::Sent { at, .. } = batch.state {
                shared.wake_before(at + patience);
            }
        }
        for queue in [&self.staged_writes, &self.staged_reads] {
            for staged in queue {
                shared.wake_before(staged.deadline);
            }
        }
    }

    /// The client ends: settles everything and asks the group to forget the session. The number of that
    /// question, if it was asked, and the connection it was asked on.
    pub(crate) fn shut_down(&mut self, shared: &mut Shared) -> Option<(u64, ConnectionId)> {
        for batch in std::mem::take(&mut self.in_flight) {
            let outcome = last_word(&batch, Rejection::Closed, Doubt::Closed);
            settle(batch, outcome, shared);
        }
        for queue in [&mut self.staged_writes, &mut self.staged_reads] {
            for staged in std::mem::take(queue) {
                reject_staged(staged, Rejection::Closed, shared);
            }
        }
        self.close_session(shared)
    }

    /// Settles what waits for a session, with the last refusal. It was never sent.
    pub(super) fn reject_staged_writes(&mut self, shared: &mut Shared) {
        for staged in std::mem::take(&mut self.staged_writes) {
            reject_staged(staged, self.refusal, shared);
        }
        self.next_sequence = Sequence(1);
    }

    fn close_session(&mut self, shared: &mut Shared) -> Option<(u64, ConnectionId)> {
        let Session::Open(session) = self.session else { return None };
        let link = self.link.filter(|&link| shared.is_ready(link))?;
        self.session = Session::Closed;
        let request = shared.take_request();
        encode_close_session(request, self.group, session, shared.output(link));
        Some((request, link))
    }
}

/// The outcome of a frame whose reply will not be awaited any longer.
fn last_word(batch: &Batch, refusal: Rejection, doubt: Doubt) -> Outcome<'static> {
    let sent = matches!(batch.state, BatchState::Sent { .. });
    match batch.identity {
        Some(_) if sent || batch.in_doubt => Outcome::Unknown(doubt),
        None if sent && refusal != Rejection::Closed => Outcome::Rejected(Rejection::TimedOut),
        _ => Outcome::Rejected(refusal),
    }
}

fn reject_staged(staged: Staged, refusal: Rejection, shared: &mut Shared) {
    let never_sent = staged.callers.iter().map(|caller| (caller, Evidence::default()));
    shared.fail_all(never_sent, Outcome::Rejected(refusal));
    shared.recycle_staged(staged);
}
