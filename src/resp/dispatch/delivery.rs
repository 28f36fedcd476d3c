//! From the client core's outcomes to the bytes that clients are sent.

use sunstar_base::ConnectionId;
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_client::{Applied, Outcome, Rejection};

use crate::connection::{
    Connection, Executed, LongReply, PART_BYTES, Pending, Progress, REPLIES_MAX, Shape, Whereabouts,
};
use crate::context::{CutReason, Flow, Output};
use crate::gateway::Gateway;
use crate::plan::Way;
use crate::protocol::{Answered, Refusal, Shared, elements_in, reply_of};
use crate::routing::note_watcher;
use crate::stats::Timing;
use crate::tracking::{note_executed, note_write};

/// Bytes that a socket is given at once, at most. More are given in parts.
const SENT_MAX: usize = 2 << 20;

/// The bytes of replies that are worth sending before their round has ended.
const KEPT_MAX: usize = 16 << 10;

/// Reply buffers kept for reuse, at most.
const SPARES_MAX: usize = 256;

/// The largest capacity of a reply buffer that is kept for reuse. Larger replies cost more to copy than to allocate.
const SPARE_CAPACITY_MAX: usize = 4 << 10;

impl Gateway {
    /// Takes back the buffer of an [`Output::Send`], to be used for later replies. Optional: it saves one
    /// allocation per send.
    pub fn recycle(&mut self, mut bytes: Vec<u8>) {
        if self.cx.outbox.spare_buffers.len() < SPARES_MAX && bytes.capacity() <= SPARE_CAPACITY_MAX
        {
            bytes.clear();
            self.cx.outbox.spare_buffers.push(bytes);
        }
    }

    /// Turns every outcome that has arrived into its reply.
    pub(super) fn settle(&mut self) {
        let at = self.cx.wall_time();
        // Commands that came together mostly end together, and need one lookup.
        let mut current: Option<&mut Connection> = None;
        while let Some(mut completion) = self.cx.calls.core.poll_completion() {
            let ticket = usize::try_from(completion.ticket).expect("tickets are positions");
            let mut pending = self.cx.calls.pending[ticket].take().expect("an outcome comes once");
            self.cx.calls.free_tickets.push(ticket);
            self.cx.calls.long.end(ticket);
            self.cx.outages.note(&self.cx.view, pending.reach.target, &completion.outcome);
            if pending.shape == Shape::Watcher {
                let outcome = reply_of(&completion.outcome).map(<[u8]>::to_vec);
                current = None;
                note_watcher(&mut self.cx, pending.connection, ticket, outcome);
                continue;
            }
            if !matches!(completion.outcome, Outcome::Applied(_)) {
                current = None;
                self.cx.connections.note_failure(&pending, &completion.outcome, self.cx.now);
            }
            if let Shape::Sequenced(call) = pending.shape {
                current = None;
                let (connections, outcome) = (&mut self.cx.connections, &completion.outcome);
                match self.router.sequencer.take(connections, call, pending, outcome, self.cx.now) {
                    Some(own) => pending = own,
                    None => continue,
                }
            }
            if self.tracker.is_own_write(&pending) {
                current = None;
                if let Some(state) = self.cx.connections.get_mut(pending.connection) {
                    note_write(state, &pending, &completion.outcome);
                }
            }
            let executed = self.tracker.executed(&pending, &completion.outcome);
            if let Outcome::Applied(applied) = completion.outcome {
                self.cx.stats.statistics.looked_up(pending.shape, &applied);
                if applied.value.len() > CLIENT_FRAME_BODY_MAX {
                    current = None;
                    if let Some(state) = self.cx.connections.get_mut(pending.connection) {
                        state.burst.sets_aside(&pending, &completion);
                    }
                    let number = applied.number;
                    self.settle_long(ticket, pending, number, executed);
                    continue;
                }
            }
            // A read needs no memory of its group, so it is the gateway's budget that is full.
            if completion.outcome == Outcome::Rejected(Rejection::MemoryFull)
                && pending.reach.way == Way::Read
                && !pending.is_blocking()
            {
                current = None;
                self.pass_on(pending, Err(Refusal::NoRoom.into()));
                continue;
            }
            self.router.maybe_end_script(&mut pending, &mut completion.outcome);
            if matches!(pending.shape, Shape::Step { .. } | Shape::Sequenced(_)) {
                let outcome = reply_of(&completion.outcome);
                let outcome = outcome.map(|it| Shared::charged(it.to_vec(), &self.cx.budget));
                current = None;
                note_executed(&mut self.cx, pending.connection, executed);
                self.pass_on(pending, outcome);
                continue;
            }
            if pending.is_blocking() {
                let progress = Progress::of(&completion.outcome);
                current = None;
                self.advance_wait(ticket, pending, progress);
                continue;
            }
            if current.as_ref().is_none_or(|state| state.id != pending.connection) {
                current = self.cx.connections.get_mut(pending.connection);
                self.cx.outbox.answered.push(pending.connection);
            }
            let Some(state) = &mut current else { continue };
            if state.burst.sets_aside(&pending, &completion) {
                continue;
            }
            if let (Some(tracking), Some(executed)) = (&mut state.tracking, executed) {
                tracking.note(executed);
            }
            if state.replies.out.capacity() == 0 {
                state.replies.out = self.cx.outbox.spare_buffers.pop().unwrap_or_default();
            }
            if pending.shape == Shape::Queued {
                let replies =
                    reply_of(&completion.outcome).map(|it| elements_in(&it.to_vec().into()));
                let reply = state.learn_replies(replies);
                state.settle_with(pending.place, pending.silent, Some(reply));
            } else {
                state.settle(pending.place, pending.silent, |writer| {
                    pending.answer(&completion.outcome, writer);
                });
            }
            let took = self.cx.now.since(pending.began);
            self.cx.stats.settled(state, pending.place, pending.command, Timing { at, took });
        }
        while let Some(connection) = self.cx.outbox.answered.pop() {
            self.cx.proceed(connection);
        }
    }

    /// Answers the command of the last outcome, whose reply was fetched in pieces. Takes that buffer over.
    #[cold]
    fn settle_long(
        &mut self,
        ticket: usize,
        pending: Pending,
        number: i64,
        executed: Option<Executed>,
    ) {
        let (buffer, range) = self.cx.calls.core.take_long_value().expect("no frame holds it");
        // The command has run, so only a read may still fail for lack of room: a write must get its reply.
        let is_read = matches!(pending.reach.way, Way::Read | Way::LoggedRead);
        let fetching = self.cx.calls.core.fetching();
        self.cx.calls.fetched = self.cx.budget.charge(fetching);
        let reply = if is_read && !self.cx.budget.admits(buffer.len()) {
            Err(Refusal::NoRoom.into())
        } else {
            Ok(Shared::charged(buffer, &self.cx.budget).slice(range))
        };
        if pending.is_blocking() {
            let (reply, is_kept) = (reply.expect("it is no read"), number == Applied::SERVED);
            return self.advance_wait(ticket, pending, Progress::Replied { reply, is_kept });
        }
        note_executed(&mut self.cx, pending.connection, executed);
        self.pass_on(pending, reply);
    }

    /// Lets the sequencer send what can go, and gives out the replies that it has held back or made.
    pub(super) fn sequence(&mut self) {
        for (pending, reply) in
            self.router.sequencer.advance(&mut self.cx, &self.router.coordination)
        {
            self.pass_on(pending, reply);
        }
        self.cx.outbox.answered.dedup();
        while let Some(connection) = self.cx.outbox.answered.pop() {
            self.cx.proceed(connection);
        }
    }

    /// Passes a reply that has a buffer of its own to its client, its multi-step command or the sequencer.
    fn pass_on(&mut self, pending: Pending, reply: Answered) {
        match pending.shape {
            Shape::Step { number, step } => {
                return self.router.advance(&mut self.cx, number, step, reply, pending);
            }
            Shape::Sequenced(call) => {
                let lookups = self.router.sequencer.keep(
                    &mut self.cx.connections,
                    pending.connection,
                    call,
                    reply,
                );
                return self.cx.stats.statistics.add_lookups(lookups);
            }
            _ => {}
        }
        let when = Timing { at: self.cx.wall_time(), took: self.cx.now.since(pending.began) };
        let Some(state) = self.cx.connections.get_mut(pending.connection) else { return };
        let Pending { place, silent, .. } = pending;
        match (pending.shape, reply) {
            (Shape::Value, Ok(value)) => state.settle_long(place, silent, LongReply::bulk(value)),
            (shape, outcome) => {
                let reply = state.reply_to(shape, outcome);
                state.settle_with(place, silent, Some(reply));
            }
        }
        self.cx.stats.settled(state, place, pending.command, when);
        self.cx.outbox.answered.push(pending.connection);
    }

    /// Takes the outcome of a step of a blocking command, or of the return of its elements.
    fn advance_wait(&mut self, ticket: usize, pending: Pending, progress: Progress) {
        match self.blocking.returns.remove(&ticket) {
            Some(it) => self.blocking.advance_return(&mut self.cx, ticket, it, progress),
            None => {
                self.blocking.advance_blocked(&mut self.cx, &mut self.tracker, pending, progress);
            }
        }
    }

    /// The next thing to do for a connection that was touched: to send its replies, then perhaps to close it.
    pub(super) fn next_output(&mut self, connection: ConnectionId) -> Option<Output> {
        let mut state = self.cx.connections.get_mut(connection)?;
        if let Some(redirection) = state.redirection_mut().filter(|it| !it.owed.is_empty()) {
            let (target, owed) = (redirection.target, std::mem::take(&mut redirection.owed));
            self.tracker.redirect(&mut self.cx, connection, target, owed);
            return self.next_output(connection);
        }
        // The reply to a write waits for its invalidations, because the client would look into its cache at once.
        if state.is_at_barrier() {
            return None;
        }
        let replies = &state.replies;
        let is_much = replies.out.len() > SENT_MAX || replies.unsent >= REPLIES_MAX;
        if is_much || !replies.withheld.is_empty() {
            if self.withholds(connection) {
                return self.next_part(connection);
            }
            state = self.cx.connections.get_mut(connection)?;
        }
        if state.is_closing && state.is_settled() && !state.is_gone {
            self.cx.outbox.emit(Output::Close { connection });
        }
        let is_kept = state.burst.habit.awaited == Some(Whereabouts::Running)
            && state.replies.out.len() < KEPT_MAX;
        if state.replies.out.is_empty() || is_kept {
            return None;
        }
        let bytes = std::mem::take(&mut state.replies.out);
        self.cx.stats.statistics.bytes_out += bytes.len() as u64;
        self.cx.stats.statistics.sendings += 1;
        if state.replies.is_full {
            self.cx.outbox.ready.push_back(connection);
        }
        Some(Output::Send { connection, bytes })
    }

    /// Whether a connection's output is given to its socket in parts, and counts against the budget until then.
    #[cold]
    fn withholds(&self, connection: ConnectionId) -> bool {
        let state = self.cx.connections.get(connection).expect("the caller found it");
        let bytes = state.replies.out.len();
        let is_ahead = self.cx.is_stuck(state) && !state.hears_others();
        !state.replies.withheld.is_empty()
            || (bytes > SENT_MAX || is_ahead && bytes > 0) && bytes <= self.cx.budget.room()
    }

    /// Withholds a connection's new output, and gives its socket the next part if that has room.
    #[cold]
    fn next_part(&mut self, connection: ConnectionId) -> Option<Output> {
        let state = self.cx.connections.get_mut(connection)?;
        let mut bytes = std::mem::take(&mut state.replies.out);
        // Only these two kinds of output can outgrow the budget. For other clients, the next commands wait instead.
        let may_grow = bytes.len() > SENT_MAX || state.hears_others();
        if may_grow && !self.cx.budget.admits(bytes.len()) {
            return Some(Output::Cut { connection, reason: CutReason::NoRoom });
        }
        bytes.shrink_to_fit();
        state.replies.withheld.push_bytes(Shared::charged(bytes, &self.cx.budget));
        if state.replies.unsent >= PART_BYTES {
            self.cx.check_untaken(connection);
            return None;
        }
        if !Flow::may_move(state) {
            return None;
        }
        let Ok((bytes, wants_receipt)) = state.replies.withheld.take() else {
            let reason = CutReason::Other("a long reply cannot be read");
            return Some(Output::Cut { connection, reason });
        };
        self.cx.flow.note_moved(state, bytes.len());
        self.cx.stats.statistics.bytes_out += bytes.len() as u64;
        self.cx.stats.statistics.sendings += 1;
        self.cx.outbox.touched.push(connection);
        if state.replies.withheld.is_empty() && state.replies.unsent == 0 {
            // The driver does not call `unsent` for a socket that takes all bytes at once.
            state.replies.slow_since = None;
        }
        Some(if wants_receipt {
            Output::Deliver { connection, bytes }
        } else {
            Output::Send { connection, bytes }
        })
    }
}
