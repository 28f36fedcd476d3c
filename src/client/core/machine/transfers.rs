//! Piecewise transfers of commands and replies that do not fit in a frame (`schema/values.md`).
//!
//! ```text
//! long call ─▶ Opening ─▶ Uploading … ─▶ Running ─┬─ a reply ────────────────────────────────────▶ outcome
//! a call that wraps a native command ───────┘     └─ a handle ─▶ Queued ──────────▶ Fetching … ─┬─▶ outcome
//!            AwaitingTurn ─▶ BackingOff ◀── a read whose reply is no longer, or not yet, held ──┘
//! ```
//!
//! Each step is an ordinary call, so channels retry and redirect it like any other. A transfer has one step in flight,
//! under its own ticket; all pieces of an upload or fetch count as one step (`pieces.rs`). Only the step that runs the
//! call can have an effect. So an earlier failure is a rejection, and a later one leaves the outcome unknown, unless the
//! call is read-only.

use std::ops::Range;

use sunstar_base::backoff::Backoff;
use sunstar_base::limits::{CALL_MAX, LONG_CALL_MAX, LONG_VALUE_MAX};
use sunstar_base::stage::{CROWDED, Envelope, GONE, Handle, Stage, Token};
use sunstar_base::{GroupId, Micros, Slot, Time};
use sunstar_wire::client::RequestBuilder;
use sunstar_wire::retries::Repeat;

use super::Core;
use crate::api::{Command, CommandError, Doubt, Evidence, Outcome, Rejection};
use crate::core::completions::{IGNORED_TICKET, InternalOutcome};
use crate::core::long_call::{
    CallReply, CommandKind, INLINE_BYTES_MAX, LongCall, error_to_rejection,
};
use crate::core::piece_windows::PIECE_BYTES_MAX;
use crate::core::transfer::{
    PieceProgress, PiecewiseTransfer, PiecewiseTransfers, ReplyMetadata, TransferPhase,
    reply_length,
};
use crate::core::unrouted::{Caller, CommandRole, UnroutedCommand};
use crate::core::wire_fields::WireFields;

/// How long a read waits before it is tried again.
const READ_BACKOFF: Backoff = Backoff::from_millis(50, 400);

enum TransferOutcome {
    Replied(CallReply),
    Failed(Outcome<'static>, Evidence),
}

impl TransferOutcome {
    fn rejected(rejection: Rejection) -> Self {
        Self::Failed(Outcome::Rejected(rejection), Evidence::default())
    }
}

#[doc(hidden)]
impl Core {
    /// Returns whether a call of `call_bytes` bytes is uploaded in pieces, which takes several round trips.
    #[inline]
    pub const fn is_long(&self, call_bytes: usize) -> bool {
        call_bytes > self.transfers.piece_threshold
    }

    /// Returns the size in bytes of the longest call that is sent whole.
    pub const fn call_max(&self) -> usize {
        self.transfers.piece_threshold
    }

    /// Submits a call without copying it. If it is [long](Self::is_long), it is not ordered with other commands.
    ///
    /// # Errors
    /// As `submit`.
    ///
    /// # Panics
    /// If more than 512 KiB lie outside its body.
    pub fn submit_long(
        &mut self,
        now: Time,
        ticket: u64,
        call: LongCall,
    ) -> Result<(), CommandError> {
        assert!(call.len() - call.body.len() <= INLINE_BYTES_MAX, "the body is the bulk of a call");
        if call.len() > LONG_CALL_MAX {
            return Err(CommandError::CallTooLong(call.len()));
        }
        self.shared.advance_clock(now);
        self.begin_transfer(ticket, call, CommandKind::Call);
        if self.closing {
            self.fail_transfers();
        }
        Ok(())
    }

    /// Takes the buffer and range of the last completion's value, if it was fetched in pieces.
    #[inline]
    pub fn take_long_value(&mut self) -> Option<(Vec<u8>, Range<usize>)> {
        self.shared.completions.take_long_value()
    }

    /// Sets the maximum [memory budget](Self::offer_room) for long replies. A read with a longer reply is rejected.
    pub const fn limit_long_replies(&mut self, bytes: usize) {
        (self.transfers.fetch_budget_max, self.transfers.fetch_budget) = (bytes, bytes);
    }

    /// Sets the memory budget for replies being fetched. A reply that does not fit waits for up to the operation
    /// timeout. After that a read is rejected as out of memory, but a write's reply is fetched anyway.
    pub fn offer_room(&mut self, bytes: usize) {
        self.transfers.fetch_budget = bytes;
        if self.awaits_room() {
            self.fetch_queued_replies();
            self.advance_transfers();
        }
    }

    /// Returns the total size of the long replies being fetched.
    #[inline]
    pub const fn fetching(&self) -> usize {
        self.transfers.fetching_bytes
    }

    /// Returns whether a long reply is waiting for memory before it is fetched.
    #[inline]
    pub fn awaits_room(&self) -> bool {
        !self.transfers.fetch_queue.is_empty()
    }

    /// Returns whether a long reply is waiting for memory although no other reply is being fetched.
    pub fn lacks_room(&self) -> bool {
        self.awaits_room() && self.transfers.fetching_bytes == 0
    }

    /// Sets the maximum length to which a command sent in pieces, or by `submit_with_tail`, may grow a string value.
    pub fn limit_strings(&mut self, bytes: usize) {
        let lowered = u32::try_from(bytes).ok().filter(|_| bytes < LONG_VALUE_MAX);
        self.transfers.string_bytes_max = lowered.map(u32::to_le_bytes);
    }

    /// Returns whether the maximum string length was set below its default. Only Redis commands (`Call`) obey it.
    #[inline]
    pub const fn limits_strings(&self) -> bool {
        self.transfers.string_bytes_max.is_some()
    }

    /// Lowers the threshold for pieces to `call_max` and the minimum piece size to `piece_min`, for tests.
    pub fn shrink_pieces(&mut self, call_max: usize, piece_min: usize) {
        self.transfers.piece_threshold = call_max.min(CALL_MAX);
        self.transfers.piece_bytes_min = piece_min.clamp(1, PIECE_BYTES_MAX);
    }
}

impl Core {
    /// Routes a command or atomic batch, unless it must wait for an earlier piecewise write.
    #[inline]
    pub(super) fn submit_in_order(&mut self, commands: &[WireFields<'_>], caller: Caller) {
        let PiecewiseTransfers { active, last_piecewise_write, piece_threshold, .. } =
            &mut self.transfers;
        let writes = !commands[0].is_read();
        if writes && let Some(first) = last_piecewise_write.and_then(|id| active.get_mut(&id)) {
            return first.held_back_writes.push(UnroutedCommand::new(commands, caller));
        }
        let fits = if let [command] = commands {
            command.fits_frame(*piece_threshold)
        } else {
            let bytes = commands.iter().map(WireFields::size).sum();
            commands.iter().all(|command| command.fits_frame(CALL_MAX))
                && RequestBuilder::fits_frame(commands.len(), bytes)
        };
        if fits {
            self.route(commands[0].slot(), commands, caller);
        } else if self.submit_oversized_commands(caller.ticket, commands)
            && writes
            && self.shared.options.in_order
        {
            self.transfers.last_piecewise_write = Some(self.transfers.last_ticket);
        }
    }

    /// Sends commands that do not fit an ordinary request frame. Returns whether they need a piecewise upload.
    #[cold]
    pub(super) fn submit_oversized_commands(
        &mut self,
        ticket: u64,
        commands: &[WireFields<'_>],
    ) -> bool {
        let (call, shape) = LongCall::new(commands, self.transfers.piece_threshold);
        let is_staged = self.is_long(call.len());
        if shape == CommandKind::Call && !is_staged {
            // The command needs no pieces: it is here only because its key is empty or too long. Route it by slot.
            self.send_internal_call(ticket, call.slot, call.reads, &call.buffer);
        } else {
            self.begin_transfer(ticket, call, shape);
        }
        is_staged
    }

    fn begin_transfer(&mut self, ticket: u64, call: LongCall, kind: CommandKind) {
        let caller = self.new_caller(ticket);
        let (id, transfer) = self.new_transfer(caller, call, kind);
        self.send_first_step(id, transfer);
    }

    fn new_transfer(
        &mut self,
        Caller { ticket, submit_order, deadline, .. }: Caller,
        call: LongCall,
        kind: CommandKind,
    ) -> (u64, PiecewiseTransfer) {
        self.transfers.last_ticket += 1;
        let transfer = PiecewiseTransfer {
            ticket,
            submit_order,
            kind,
            is_logged: !call.reads,
            call,
            phase: TransferPhase::Running(None),
            progress: PieceProgress::default(),
            step_began_at: Time(deadline.0.saturating_sub(self.shared.options.operation_timeout.0)),
            round_trip: Micros(0),
            holds_back_last_piece: false,
            required_reply: None,
            crowded_group: None,
            deadline: self.shared.now + self.shared.options.operation_timeout,
            held_back_writes: Vec::new(),
        };
        (self.transfers.last_ticket, transfer)
    }

    /// Sends the first step of `transfer`, and registers the transfer as active.
    fn send_first_step(&mut self, id: u64, mut transfer: PiecewiseTransfer) {
        transfer.step_began_at = self.shared.now;
        let call = &transfer.call;
        if self.is_long(call.len()) {
            (transfer.phase, transfer.is_logged) = (TransferPhase::Opening, true);
            self.send_piece_request(id, call.slot, Stage::Open(call.body.len() as u64));
        } else {
            transfer.phase = TransferPhase::Running(None);
            self.send_internal_call(id, call.slot, call.reads, &call.to_vec());
        }
        self.transfers.active.insert(id, transfer);
    }

    fn send_piece_request(&mut self, id: u64, slot: Slot, stage: Stage<'_>) {
        self.send_internal_call(id, slot, matches!(stage, Stage::Get(..)), &stage.to_call());
    }

    pub(super) fn send_internal_call(&mut self, ticket: u64, slot: Slot, reads: bool, call: &[u8]) {
        self.send_internal_call_as(CommandRole::Ordinary, ticket, slot, reads, call);
    }

    pub(super) fn send_internal_call_as(
        &mut self,
        role: CommandRole,
        ticket: u64,
        slot: Slot,
        reads: bool,
        call: &[u8],
    ) {
        if self.closing {
            return self.shared.completions.reject(ticket, Rejection::Closed);
        }
        let (caller, mut number) = (Caller { role, ..self.new_caller(ticket) }, [0; 8]);
        let string_max = self.transfers.string_bytes_max;
        let fields = Command::CallSlot { slot, call, reads }.to_wire(&mut number);
        self.route_new_command(slot, &fields.with_string_length_limit(string_max.as_ref()), caller);
    }

    #[inline]
    pub(super) fn advance_transfers(&mut self) {
        while let Some(step) = self.shared.completions.internal_outcomes.pop() {
            self.on_internal_outcome(step);
        }
    }

    #[cold]
    fn on_internal_outcome(&mut self, step: InternalOutcome) {
        if self.lock_waiters.entries.contains_key(&step.ticket) {
            return self.on_lock_queue_reply(&step);
        }
        let Some(mut step) = self.collect_piece(step) else { return };
        let (id, mut transfer) = if let Some(command) = step.long_reply_command.take() {
            let (call, kind) = LongCall::new(&command.fields(), self.transfers.piece_threshold);
            let caller = Caller { ticket: step.ticket, ..command.caller };
            let (id, mut transfer) = self.new_transfer(caller, call, kind);
            let handle = Handle::read(&step.value);
            if let Some(handle) = handle.filter(|_| step.ticket == IGNORED_TICKET) {
                return self.free_reply_on_server(&transfer, handle);
            }
            if step.value.is_empty() {
                // The group has refused a `Get`, which now goes as a call.
                return self.send_first_step(id, transfer);
            }
            transfer.required_reply = handle.filter(|it| step.has_followers && it.length > 0);
            (id, transfer)
        } else {
            let Some(transfer) = self.transfers.active.remove(&step.ticket) else { return };
            (step.ticket, transfer)
        };
        match self.advance_transfer(id, &mut transfer, step) {
            Some(end) => self.finish_transfer(transfer, end),
            None => _ = self.transfers.active.insert(id, transfer),
        }
        self.fetch_queued_replies();
    }

    /// Sends a transfer's next step, or returns its result if it has finished.
    fn advance_transfer(
        &mut self,
        id: u64,
        transfer: &mut PiecewiseTransfer,
        step: InternalOutcome,
    ) -> Option<TransferOutcome> {
        let (slot, now) = (transfer.call.slot, self.shared.now);
        transfer.round_trip = now.since(std::mem::replace(&mut transfer.step_began_at, now));
        match std::mem::replace(&mut transfer.phase, TransferPhase::Opening) {
            TransferPhase::Opening => match (step.outcome, Handle::read(&step.value)) {
                (_, Some(Handle { token, .. })) => {
                    transfer.progress = PieceProgress::new(transfer.call.body.len());
                    self.upload_or_run(id, transfer, token);
                }
                (_, None) => return Some(failed_upload(&step)),
            },
            TransferPhase::Uploading(token) if transfer.progress.is_complete() => {
                self.upload_or_run(id, transfer, token);
            }
            TransferPhase::Uploading(token) => {
                self.send_piece_request(IGNORED_TICKET, slot, Stage::Drop(&token));
                return Some(failed_upload(&step));
            }
            TransferPhase::Running(token) => {
                // A failed call's pieces are still stored, so drop them. If the outcome is unknown, let them expire
                // instead.
                let has_failed =
                    matches!(step.outcome, Outcome::Rejected(_)) || step.value.starts_with(b"-");
                if let Some(token) = token.filter(|_| has_failed) {
                    self.send_piece_request(IGNORED_TICKET, slot, Stage::Drop(&token));
                }
                let Some(group) = transfer.crowded_group.take() else {
                    return self.on_call_reply(id, transfer, step);
                };
                self.transfers.crowded_reads.remove(&(group, id));
                // In an outage, each would otherwise begin its timeout only after that of the one before.
                let count =
                    if matches!(step.outcome, Outcome::Applied(_)) { 1 } else { usize::MAX };
                let end = self.on_call_reply(id, transfer, step);
                self.resume_crowded_reads(group, count, transfer.deadline);
                return end;
            }
            TransferPhase::Fetching(handle, result, bytes) => {
                return self.end_fetch(transfer, handle, result, bytes, &step);
            }
            phase @ (TransferPhase::AwaitingMemory(..)
            | TransferPhase::BackingOff(_)
            | TransferPhase::AwaitingTurn) => {
                unreachable!("no step is in flight in {phase:?}")
            }
        }
        None
    }

    /// Uploads what is left of the call's body, or runs the call if nothing is.
    fn upload_or_run(&mut self, id: u64, transfer: &mut PiecewiseTransfer, token: Token) {
        if !transfer.progress.is_complete() {
            transfer.phase = TransferPhase::Uploading(token);
            return self.transfers.schedule_pieces(id);
        }
        let call = &mut transfer.call;
        let envelope = Envelope { before: &call.before, after: &call.after, grants: &[] };
        self.send_piece_request(id, call.slot, Stage::Run(&token, envelope));
        transfer.phase = TransferPhase::Running(Some(token));
        if !call.reads {
            (call.buffer, call.body) = (Vec::new(), 0..0);
        }
    }

    fn on_call_reply(
        &mut self,
        id: u64,
        transfer: &mut PiecewiseTransfer,
        step: InternalOutcome,
    ) -> Option<TransferOutcome> {
        let InternalOutcome { outcome, evidence, value: bytes, .. } = step;
        let integer_result = match outcome {
            Outcome::Applied(applied) => applied.number,
            Outcome::Unknown(_) if transfer.call.reads => {
                return Some(TransferOutcome::rejected(Rejection::TimedOut));
            }
            failure => return Some(TransferOutcome::Failed(failure, evidence)),
        };
        if bytes == GONE {
            return Some(TransferOutcome::rejected(Rejection::TimedOut));
        }
        if bytes == CROWDED {
            return self.queue_crowded_read(id, transfer, evidence.place.group);
        }
        let handle = Handle::read(&bytes).filter(|it| it.length > 0);
        if transfer.required_reply.is_some_and(|it| Some(it) != handle) {
            if let Some(handle) = handle {
                self.free_reply_on_server(transfer, handle);
            }
            return Some(TransferOutcome::rejected(Rejection::Aborted));
        }
        let Some(handle) = handle else {
            let reply = CallReply { bytes, integer_result, evidence, is_piecewise: false };
            return Some(TransferOutcome::Replied(reply));
        };
        if transfer.call.reads && handle.length > self.transfers.fetch_budget_max as u64 {
            self.free_reply_on_server(transfer, handle);
            return Some(TransferOutcome::rejected(Rejection::MemoryFull));
        }
        transfer.phase = TransferPhase::AwaitingMemory(handle, (integer_result, evidence));
        transfer.deadline = self.shared.now + self.shared.options.operation_timeout;
        self.transfers.fetch_queue.insert((transfer.submit_order, id));
        None
    }

    /// Starts fetching the long replies that fit in the memory budget, in command order. Otherwise later replies could
    /// fill the budget, while a caller that forwards them in order waits for an earlier one.
    fn fetch_queued_replies(&mut self) {
        let now = self.shared.now;
        while let Some((id, length)) = self.transfers.next_reply_to_fetch(now) {
            let PiecewiseTransfers { fetching_bytes, fetch_budget_max, fetch_budget, .. } =
                self.transfers;
            let queued = &self.transfers.active[&id];
            let (total, is_write) = (fetching_bytes.saturating_add(length), !queued.call.reads);
            // Parallel fetches use at most a quarter of the memory limit, because an earlier command may yet get a
            // large reply from a slower group.
            if fetching_bytes > 0 && total > fetch_budget.min(fetch_budget_max / 4) {
                return;
            }
            let is_overdue =
                now >= queued.deadline && (is_write || now >= self.transfers.fetch_queue_deadline);
            if total > fetch_budget && length <= fetch_budget_max && !is_overdue {
                return self.shared.schedule_wakeup(now + READ_BACKOFF.first);
            }
            let mut transfer = self.transfers.dequeue_fetch(id);
            let TransferPhase::AwaitingMemory(handle, result) = transfer.phase else {
                unreachable!("it is queued")
            };
            let mut bytes = Vec::new();
            // A write has already executed, so fetch its reply even if that exceeds the memory budget for large replies.
            if total > fetch_budget && !is_write || bytes.try_reserve_exact(length).is_err() {
                self.free_reply_on_server(&transfer, handle);
                let end = lost_reply_outcome(&transfer, Rejection::MemoryFull, result.1);
                self.finish_transfer(transfer, end);
                continue;
            }
            transfer.deadline = now + self.shared.options.operation_timeout;
            self.transfers.fetching_bytes += length;
            transfer.phase = TransferPhase::Fetching(handle, result, bytes);
            transfer.progress = PieceProgress::new(length);
            self.transfers.schedule_pieces(id);
            self.transfers.active.insert(id, transfer);
        }
    }

    fn end_fetch(
        &mut self,
        transfer: &mut PiecewiseTransfer,
        handle: Handle,
        result: ReplyMetadata,
        bytes: Vec<u8>,
        step: &InternalOutcome,
    ) -> Option<TransferOutcome> {
        let length = reply_length(handle);
        self.transfers.fetching_bytes -= length;
        if transfer.is_logged {
            self.free_reply_on_server(transfer, handle);
        }
        let (integer_result, evidence) = result;
        if transfer.progress.is_complete() {
            // The caller still holds the reply in memory, so deduct it from the memory budget for large replies.
            if self.transfers.fetch_budget < usize::MAX {
                self.transfers.fetch_budget = self.transfers.fetch_budget.saturating_sub(length);
            }
            self.transfers.fetch_queue_deadline = transfer.deadline;
            // The group has room now, which a newer read would take first.
            self.resume_crowded_reads(evidence.place.group, 1, transfer.deadline);
            let reply = CallReply { bytes, integer_result, evidence, is_piecewise: true };
            Some(TransferOutcome::Replied(reply))
        } else if transfer.call.reads && step.value == GONE {
            if step.evidence.place.group != evidence.place.group {
                // The slot has moved, and the reply has stayed behind. The read follows at once, as after a redirect.
                transfer.phase = TransferPhase::BackingOff(self.shared.now);
                self.shared.schedule_wakeup(self.shared.now);
                return None;
            }
            // The channel has switched away from the replica that stored the reply, or that has freed it. Repeat the read.
            transfer.holds_back_last_piece = true;
            self.retry_read(transfer, Rejection::TimedOut)
        } else {
            let cause = step_rejection(step.outcome, &step.value);
            Some(lost_reply_outcome(transfer, cause, evidence))
        }
    }

    /// Tells the server to free a long reply that it stores for piecewise download. For a read, which bypasses the log,
    /// the signal is a request for zero bytes at the reply's end.
    fn free_reply_on_server(&mut self, transfer: &PiecewiseTransfer, handle: Handle) {
        let Handle { token, length } = handle;
        let is_logged = transfer.is_logged;
        let stage = if is_logged { Stage::Drop(&token) } else { Stage::Get(&token, length, 0) };
        self.send_piece_request(IGNORED_TICKET, transfer.call.slot, stage);
    }

    fn queue_crowded_read(
        &mut self,
        id: u64,
        transfer: &mut PiecewiseTransfer,
        group: GroupId,
    ) -> Option<TransferOutcome> {
        if self.transfers.crowded_reads.range((group, 0)..(group, id)).next().is_some() {
            transfer.phase = TransferPhase::AwaitingTurn;
        } else if let Some(end) = self.retry_read(transfer, Rejection::Overloaded) {
            return Some(end);
        }
        transfer.crowded_group = Some(group);
        self.transfers.crowded_reads.insert((group, id));
        None
    }

    /// Repeats a group's `count` oldest crowded reads, unless they are in flight. They take over the `deadline` of the
    /// read before them, so that none expires while the queue moves.
    fn resume_crowded_reads(&mut self, group: GroupId, count: usize, deadline: Time) {
        let PiecewiseTransfers { crowded_reads, active, .. } = &mut self.transfers;
        for (_, id) in crowded_reads.range((group, 0)..=(group, u64::MAX)).take(count) {
            if let Some(next) = active.get_mut(id)
                && matches!(next.phase, TransferPhase::AwaitingTurn | TransferPhase::BackingOff(_))
            {
                next.phase = TransferPhase::BackingOff(self.shared.now);
                next.deadline = next.deadline.max(deadline);
                self.shared.schedule_wakeup(self.shared.now);
            }
        }
    }

    fn retry_read(
        &mut self,
        transfer: &mut PiecewiseTransfer,
        rejection: Rejection,
    ) -> Option<TransferOutcome> {
        Repeat::Request.count();
        let progressed_at = transfer.deadline - self.shared.options.operation_timeout;
        let resume_at =
            self.shared.now + READ_BACKOFF.after_failing(self.shared.now.since(progressed_at));
        transfer.phase = TransferPhase::BackingOff(resume_at);
        self.shared.schedule_wakeup(resume_at);
        (resume_at >= transfer.deadline).then(|| TransferOutcome::rejected(rejection))
    }

    fn finish_transfer(&mut self, transfer: PiecewiseTransfer, end: TransferOutcome) {
        let PiecewiseTransfer { ticket, kind, held_back_writes, .. } = transfer;
        let completions = &mut self.shared.completions;
        match end {
            TransferOutcome::Replied(reply) => kind.complete_from_reply(ticket, reply, completions),
            TransferOutcome::Failed(outcome, evidence) => {
                kind.fail_all_commands(ticket, outcome, evidence, completions);
            }
        }
        let newest = self.transfers.last_piecewise_write.take();
        for follower in held_back_writes {
            self.submit_validated(self.shared.now, follower.caller.ticket, &follower.fields());
        }
        self.transfers.last_piecewise_write = newest;
    }

    /// Restarts the reads whose back-off has elapsed, and checks whether a window has stalled.
    pub(super) fn resume_due_reads(&mut self) {
        self.transfers.may_send_pieces |= !self.transfers.send_queue.is_empty();
        let pausing = |(&id, transfer): (&u64, &PiecewiseTransfer)| match transfer.phase {
            TransferPhase::BackingOff(until) => Some((id, until)),
            _ => None,
        };
        for (id, until) in self.transfers.active.iter().filter_map(pausing).collect::<Vec<_>>() {
            if until > self.shared.now {
                self.shared.schedule_wakeup(until);
            } else if let Some(transfer) = self.transfers.active.remove(&id) {
                self.send_first_step(id, transfer);
            }
        }
        self.fetch_queued_replies();
        self.advance_transfers();
    }

    /// Fails all remaining transfers at shutdown. No step may still be in flight.
    pub(super) fn fail_transfers(&mut self) {
        self.advance_transfers();
        self.transfers.fetch_queue.clear();
        self.transfers.crowded_reads.clear();
        while let Some((_, transfer)) = self.transfers.active.pop_first() {
            let end = match transfer.phase {
                TransferPhase::AwaitingMemory(_, (_, evidence))
                | TransferPhase::Fetching(_, (_, evidence), _) => {
                    lost_reply_outcome(&transfer, Rejection::Closed, evidence)
                }
                _ => TransferOutcome::rejected(Rejection::Closed),
            };
            self.finish_transfer(transfer, end);
        }
    }
}

fn failed_upload(step: &InternalOutcome) -> TransferOutcome {
    match step_rejection(step.outcome, &step.value) {
        // The evidence tells a gateway whether a restore is the cause.
        Rejection::SlotMoving => TransferOutcome::Failed(step.outcome, step.evidence),
        rejection => TransferOutcome::rejected(rejection),
    }
}

fn step_rejection(outcome: Outcome<'_>, reply: &[u8]) -> Rejection {
    match outcome {
        Outcome::Rejected(rejection) => rejection,
        Outcome::Unknown(Doubt::Closed) => Rejection::Closed,
        Outcome::Applied(_) if reply != GONE => error_to_rejection(reply),
        Outcome::Applied(_) | Outcome::Unknown(_) => Rejection::TimedOut,
    }
}

/// Returns the result of a call that executed but whose reply could not be fetched.
fn lost_reply_outcome(
    transfer: &PiecewiseTransfer,
    cause: Rejection,
    evidence: Evidence,
) -> TransferOutcome {
    if transfer.call.reads {
        return TransferOutcome::rejected(cause);
    }
    TransferOutcome::Failed(Outcome::Unknown(Doubt::Forgotten), evidence)
}
