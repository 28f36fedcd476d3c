//! Commands and replies that travel in pieces (`schema/values.md`).
//!
//! ```text
//! long call ─▶ Opening ─▶ Putting … ─▶ Running ─┬─ a reply ─────────────────────────────▶ outcome
//! a call that stands for another command ───┘   └─ a handle ─▶ Queued ─▶ Fetching … ─┬─▶ outcome
//!                          Pausing ◀── a read whose reply is no longer, or not yet, held ─┘
//! ```
//!
//! Each step is an ordinary call, so channels retry and redirect it like any other. A transfer has one step in flight,
//! under its own ticket. Only the step that runs the call can have an effect. So a failure before it is a rejection, and
//! one behind it leaves the outcome unknown, unless the call only reads.

use std::ops::Range;

use sunstar_base::backoff::Backoff;
use sunstar_base::limits::{CALL_MAX, LONG_CALL_MAX, LONG_VALUE_MAX};
use sunstar_base::stage::{CROWDED, Envelope, GONE, Handle, RAW, Stage, Token};
use sunstar_base::{Slot, Time};
use sunstar_wire::client::RequestBuilder;

use super::Core;
use crate::api::{Command, CommandError, Doubt, Evidence, Outcome, Rejection};
use crate::core::completions::{Step, UNAWAITED};
use crate::core::fields::Fields;
use crate::core::long::{ENVELOPE_MAX, LongCall, Replied, Shape, rejection_by};
use crate::core::stray::{Caller, Stray};
use crate::core::transfer::{Answered, PIECE_BYTES, Phase, Transfer, Transfers, length_of};

/// How long a read waits before it is tried again.
const PAUSES: Backoff = Backoff::from_millis(50, 400);

/// How a transfer ends.
enum End {
    Replied(Replied),
    Failed(Outcome<'static>, Evidence),
}

impl End {
    fn rejected(rejection: Rejection) -> Self {
        Self::Failed(Outcome::Rejected(rejection), Evidence::default())
    }
}

#[doc(hidden)]
impl Core {
    /// Whether a call of so many bytes is staged, which takes many round trips.
    #[inline]
    pub const fn is_long(&self, call_bytes: usize) -> bool {
        call_bytes > self.transfers.call_max
    }

    /// Bytes of the longest call that is not.
    pub const fn call_max(&self) -> usize {
        self.transfers.call_max
    }

    /// Takes a call without copying it. If it is [long](Self::is_long), it keeps no order with other commands.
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
        assert!(call.len() - call.body.len() <= ENVELOPE_MAX, "the body is the bulk of a call");
        if call.len() > LONG_CALL_MAX {
            return Err(CommandError::CallTooLong(call.len()));
        }
        self.shared.advance(now);
        self.begin_transfer(ticket, (call, Shape::Call));
        if self.closing {
            self.end_transfers();
        }
        Ok(())
    }

    /// If the value of the last completion was fetched in pieces: its buffer, and where in that it lies.
    #[inline]
    pub fn take_long_value(&mut self) -> Option<(Vec<u8>, Range<usize>)> {
        self.shared.completions.take_long()
    }

    /// The most [room](Self::offer_room) that there will be. A read whose reply is longer is rejected for want of memory.
    pub const fn limit_long_replies(&mut self, bytes: usize) {
        (self.transfers.fetching_max, self.transfers.room) = (bytes, bytes);
    }

    /// The replies that are being fetched may take so many bytes. Others wait for as long as an
    /// operation may take. A read is then rejected for want of memory, and a write's reply is fetched all the same.
    pub fn offer_room(&mut self, bytes: usize) {
        self.transfers.room = bytes;
        if self.awaits_room() {
            self.fetch_queued();
            self.advance_transfers();
        }
    }

    /// Bytes of the replies that are being fetched.
    #[inline]
    pub const fn fetching(&self) -> usize {
        self.transfers.fetching
    }

    /// Whether a reply waits to be fetched.
    #[inline]
    pub fn awaits_room(&self) -> bool {
        !self.transfers.queued.is_empty()
    }

    /// Whether it does so because the room is taken by something else than replies that are being fetched.
    pub fn lacks_room(&self) -> bool {
        self.awaits_room() && self.transfers.fetching == 0
    }

    /// Calls that are submitted with a tail, or are long, may extend no string beyond `bytes`.
    pub fn limit_strings(&mut self, bytes: usize) {
        let lowered = u32::try_from(bytes).ok().filter(|_| bytes < LONG_VALUE_MAX);
        self.transfers.string_max = lowered.map(u32::to_le_bytes);
    }

    /// Whether that limit is lowered. Other commands than calls do not meet it.
    #[inline]
    pub const fn limits_strings(&self) -> bool {
        self.transfers.string_max.is_some()
    }

    /// Stages what is longer than `call_max`, and moves as little as `piece_min` in a step: for tests.
    pub fn shrink_pieces(&mut self, call_max: usize, piece_min: usize) {
        self.transfers.call_max = call_max.min(CALL_MAX);
        self.transfers.piece_min = piece_min.clamp(1, PIECE_BYTES);
    }
}

impl Core {
    /// Routes one command or an atomic batch, unless it must wait for a staged write that was submitted before it.
    #[inline]
    pub(super) fn submit_in_order(&mut self, commands: &[Fields<'_>], caller: Caller) {
        let Transfers { all, newest, call_max, .. } = &mut self.transfers;
        let writes = !commands[0].is_read();
        if writes && let Some(first) = newest.and_then(|newest| all.get_mut(&newest)) {
            return first.followers.push(Stray::new(commands, caller));
        }
        let fits = match commands {
            [command] => command.fits_frame(*call_max),
            _ => {
                commands.iter().all(|command| command.fits_frame(CALL_MAX))
                    && RequestBuilder::holds(
                        commands.len(),
                        commands.iter().map(Fields::size).sum(),
                    )
            }
        };
        if fits {
            self.route(commands[0].slot(), commands, caller);
        } else if self.transfer(caller.ticket, commands) && writes && self.shared.options.in_order {
            self.transfers.newest = Some(self.transfers.last_ticket);
        }
    }

    /// Sends what no frame takes as it is. Returns whether it is staged.
    #[cold]
    pub(super) fn transfer(&mut self, ticket: u64, commands: &[Fields<'_>]) -> bool {
        let (call, shape) = LongCall::of(commands, self.transfers.call_max);
        let is_staged = self.is_long(call.len());
        if shape == Shape::Call && !is_staged {
            // Only its key is unusual, and that serves for nothing but the slot.
            self.send_step(ticket, call.slot, call.reads, &call.buffer);
        } else {
            self.begin_transfer(ticket, (call, shape));
        }
        is_staged
    }

    fn begin_transfer(&mut self, ticket: u64, call: (LongCall, Shape)) {
        let caller = self.caller(ticket);
        let (id, mut transfer) = self.new_transfer(caller, call);
        self.start(id, &mut transfer);
        self.transfers.all.insert(id, transfer);
    }

    fn new_transfer(
        &mut self,
        Caller { ticket, serial, .. }: Caller,
        (call, shape): (LongCall, Shape),
    ) -> (u64, Transfer) {
        self.transfers.last_ticket += 1;
        let (is_logged, phase, followers) = (!call.reads, Phase::Running(None), Vec::new());
        let deadline = self.shared.now + self.shared.options.operation_timeout;
        let transfer =
            Transfer { ticket, serial, shape, call, is_logged, phase, deadline, followers };
        (self.transfers.last_ticket, transfer)
    }

    fn start(&mut self, id: u64, transfer: &mut Transfer) {
        let call = &transfer.call;
        if self.is_long(call.len()) {
            (transfer.phase, transfer.is_logged) = (Phase::Opening, true);
            self.send_stage(id, call.slot, Stage::Open(call.body.len() as u64));
        } else {
            transfer.phase = Phase::Running(None);
            self.send_step(id, call.slot, call.reads, &call.to_vec());
        }
    }

    fn send_stage(&mut self, id: u64, slot: Slot, stage: Stage<'_>) {
        self.send_step(id, slot, matches!(stage, Stage::Get(..)), &stage.to_call());
    }

    pub(super) fn send_step(&mut self, ticket: u64, slot: Slot, reads: bool, call: &[u8]) {
        if self.closing {
            let outcome = Outcome::Rejected(Rejection::Closed);
            return self.shared.completions.failed(ticket, outcome, Evidence::default());
        }
        let (caller, mut number) = (self.caller(ticket), [0; 8]);
        let (command, string_max) =
            (Command::CallSlot { slot, call, reads }, self.transfers.string_max);
        self.route_new(slot, &command.fields(&mut number).limited(string_max.as_ref()), caller);
    }

    /// Goes on with the transfers whose steps have their outcomes.
    #[inline]
    pub(super) fn advance_transfers(&mut self) {
        while let Some(step) = self.shared.completions.steps.pop() {
            self.take_step(step);
        }
    }

    #[cold]
    fn take_step(&mut self, mut step: Step) {
        if self.queued.places.contains_key(&step.ticket) {
            return self.take_queue_answer(&step);
        }
        let (id, mut transfer) = if let Some(command) = step.command.take() {
            let call = LongCall::of(&command.fields(), self.transfers.call_max);
            let (id, mut transfer) =
                self.new_transfer(Caller { ticket: step.ticket, ..command.caller }, call);
            if transfer.shape == Shape::Get {
                self.start(id, &mut transfer);
                self.transfers.all.insert(id, transfer);
                return;
            }
            (id, transfer)
        } else {
            let Some(transfer) = self.transfers.all.remove(&step.ticket) else { return };
            (step.ticket, transfer)
        };
        match self.advance(id, &mut transfer, step) {
            Some(end) => self.finish(transfer, end),
            None => _ = self.transfers.all.insert(id, transfer),
        }
        self.fetch_queued();
    }

    /// Takes the next step, unless the transfer has ended.
    fn advance(&mut self, id: u64, transfer: &mut Transfer, step: Step) -> Option<End> {
        let slot = transfer.call.slot;
        match std::mem::replace(&mut transfer.phase, Phase::Opening) {
            Phase::Opening => match (step.outcome, Handle::read(&step.value)) {
                (_, Some(Handle { token, .. })) => self.put_next(id, transfer, token, 0),
                (outcome, None) => return Some(End::rejected(cause_of(outcome, &step.value))),
            },
            Phase::Putting(token, staged) if step.value.starts_with(b"+") => {
                self.put_next(id, transfer, token, staged);
            }
            Phase::Putting(token, _) => {
                self.send_stage(UNAWAITED, slot, Stage::Drop(&token));
                return Some(End::rejected(cause_of(step.outcome, &step.value)));
            }
            Phase::Running(token) => {
                // A call that was undone has its pieces back. One in doubt may yet need them, and they expire.
                let has_failed =
                    matches!(step.outcome, Outcome::Rejected(_)) || step.value.starts_with(b"-");
                if let Some(token) = token.filter(|_| has_failed) {
                    self.send_stage(UNAWAITED, slot, Stage::Drop(&token));
                }
                return self.take_reply(id, transfer, step);
            }
            Phase::Fetching(handle, result, bytes) => {
                return self.take_piece(id, transfer, handle, result, bytes, &step);
            }
            phase @ (Phase::Queued(..) | Phase::Pausing(_)) => {
                unreachable!("no step is in flight in {phase:?}")
            }
        }
        None
    }

    /// Sends the piece behind those that are `staged`, or has the call run.
    fn put_next(&mut self, id: u64, transfer: &mut Transfer, token: Token, staged: usize) {
        let call = &mut transfer.call;
        let rest = &call.body()[staged..];
        if rest.is_empty() {
            let envelope = Envelope { before: &call.before, after: &call.after, grants: &[] };
            self.send_stage(id, call.slot, Stage::Run(&token, envelope));
            transfer.phase = Phase::Running(Some(token));
            if !call.reads {
                (call.buffer, call.body) = (Vec::new(), 0..0);
            }
        } else {
            let piece = &rest[..rest.len().min(self.transfers.piece_of(call.body.len()))];
            self.send_stage(id, call.slot, Stage::Put(&token, staged as u64, piece));
            transfer.phase = Phase::Putting(token, staged + piece.len());
        }
    }

    fn take_reply(&mut self, id: u64, transfer: &mut Transfer, step: Step) -> Option<End> {
        let Step { outcome, evidence, value: bytes, .. } = step;
        let number = match outcome {
            Outcome::Applied(applied) => applied.number,
            Outcome::Unknown(_) if transfer.call.reads => {
                return Some(End::rejected(Rejection::TimedOut));
            }
            failure => return Some(End::Failed(failure, evidence)),
        };
        if bytes == GONE {
            return Some(End::rejected(Rejection::TimedOut));
        }
        if bytes == CROWDED {
            return self.read_again(transfer, Rejection::Overloaded);
        }
        let Some(handle) = Handle::read(&bytes) else {
            return Some(End::Replied(Replied { bytes, number, evidence, is_long: false }));
        };
        if transfer.call.reads && handle.length > self.transfers.fetching_max as u64 {
            self.release(transfer, handle);
            return Some(End::rejected(Rejection::MemoryFull));
        }
        transfer.phase = Phase::Queued(handle, (number, evidence));
        transfer.deadline = self.shared.now + self.shared.options.operation_timeout;
        self.transfers.queued.insert((transfer.serial, id));
        None
    }

    /// Begins to fetch the replies for which there is room, in the order of their commands: a caller that passes them on
    /// in that order can free no room while an earlier one is missing.
    fn fetch_queued(&mut self) {
        let now = self.shared.now;
        while let Some((id, length)) = self.transfers.next_queued(now) {
            let Transfers { fetching, fetching_max, room, ref all, .. } = self.transfers;
            let (total, is_write) = (fetching.saturating_add(length), !all[&id].call.reads);
            // Were all room given away at once, none would be left for an earlier reply of a slower group.
            if fetching > 0 && total > room.min(fetching_max / 4) {
                return;
            }
            let is_overdue =
                now >= all[&id].deadline && (is_write || now >= self.transfers.patient_until);
            if total > room && length <= fetching_max && !is_overdue {
                return self.shared.wake_before(now + PAUSES.first);
            }
            let mut transfer = self.transfers.take_queued(id);
            let Phase::Queued(handle, result) = transfer.phase else {
                unreachable!("it is queued")
            };
            let mut bytes = Vec::new();
            // A write has been executed, so its reply is owed with or without room.
            if total > room && !is_write || bytes.try_reserve_exact(length).is_err() {
                self.release(&transfer, handle);
                let end = lost(&transfer, Rejection::MemoryFull, result);
                self.finish(transfer, end);
                continue;
            }
            transfer.deadline = now + self.shared.options.operation_timeout;
            self.transfers.fetching += length;
            self.get_next(id, &mut transfer, handle, result, bytes);
            self.transfers.all.insert(id, transfer);
        }
    }

    fn get_next(
        &mut self,
        id: u64,
        transfer: &mut Transfer,
        handle: Handle,
        result: Answered,
        bytes: Vec<u8>,
    ) {
        let piece = self.transfers.piece_of(length_of(handle));
        let get = Stage::Get(&handle.token, bytes.len() as u64, piece as u64);
        self.send_stage(id, transfer.call.slot, get);
        transfer.phase = Phase::Fetching(handle, result, bytes);
    }

    fn take_piece(
        &mut self,
        id: u64,
        transfer: &mut Transfer,
        handle: Handle,
        result: Answered,
        mut bytes: Vec<u8>,
        step: &Step,
    ) -> Option<End> {
        let length = length_of(handle);
        if let [RAW, piece @ ..] = &step.value[..]
            && (1..=length - bytes.len()).contains(&piece.len())
        {
            bytes.extend_from_slice(piece);
            transfer.deadline = self.shared.now + self.shared.options.operation_timeout;
            if bytes.len() < length {
                self.get_next(id, transfer, handle, result, bytes);
                return None;
            }
        }
        self.transfers.fetching -= length;
        if transfer.is_logged {
            self.release(transfer, handle);
        }
        if bytes.len() == length {
            // Its caller holds it from now on.
            if self.transfers.room < usize::MAX {
                self.transfers.room = self.transfers.room.saturating_sub(length);
            }
            self.transfers.patient_until = transfer.deadline;
            let (number, evidence) = result;
            Some(End::Replied(Replied { bytes, number, evidence, is_long: true }))
        } else if transfer.call.reads && step.value == GONE {
            // The replica that held it is no longer the one that is asked.
            self.read_again(transfer, Rejection::TimedOut)
        } else {
            Some(lost(transfer, cause_of(step.outcome, &step.value), result))
        }
    }

    /// Lets the group forget a reply. A replica forgets a read's when its end is asked for.
    fn release(&mut self, transfer: &Transfer, Handle { token, length }: Handle) {
        let stage =
            if transfer.is_logged { Stage::Drop(&token) } else { Stage::Get(&token, length, 0) };
        self.send_stage(UNAWAITED, transfer.call.slot, stage);
    }

    fn read_again(&mut self, transfer: &mut Transfer, rejection: Rejection) -> Option<End> {
        let progressed_at = transfer.deadline - self.shared.options.operation_timeout;
        let resume_at =
            self.shared.now + PAUSES.after_failing(self.shared.now.since(progressed_at));
        transfer.phase = Phase::Pausing(resume_at);
        self.shared.wake_before(resume_at);
        (resume_at >= transfer.deadline).then(|| End::rejected(rejection))
    }

    fn finish(&mut self, transfer: Transfer, end: End) {
        let Transfer { ticket, shape, followers, .. } = transfer;
        match end {
            End::Replied(replied) => shape.complete(ticket, replied, &mut self.shared.completions),
            End::Failed(outcome, evidence) => {
                shape.fail(ticket, outcome, evidence, &mut self.shared.completions);
            }
        }
        let newest = self.transfers.newest.take();
        for follower in followers {
            self.submit_checked(self.shared.now, follower.caller.ticket, &follower.fields());
        }
        self.transfers.newest = newest;
    }

    /// Time has passed: goes on with the reads whose pause is over.
    pub(super) fn resume_transfers(&mut self) {
        let pausing = |(&id, transfer): (&u64, &Transfer)| match transfer.phase {
            Phase::Pausing(until) => Some((id, until)),
            _ => None,
        };
        for (id, until) in self.transfers.all.iter().filter_map(pausing).collect::<Vec<_>>() {
            if until > self.shared.now {
                self.shared.wake_before(until);
            } else if let Some(mut transfer) = self.transfers.all.remove(&id) {
                self.start(id, &mut transfer);
                self.transfers.all.insert(id, transfer);
            }
        }
        self.fetch_queued();
        self.advance_transfers();
    }

    /// The client is closing, and no step is in flight any more.
    pub(super) fn end_transfers(&mut self) {
        self.advance_transfers();
        self.transfers.queued.clear();
        while let Some((_, transfer)) = self.transfers.all.pop_first() {
            let end = match transfer.phase {
                Phase::Queued(_, result) => lost(&transfer, Rejection::Closed, result),
                _ => End::rejected(Rejection::Closed),
            };
            self.finish(transfer, end);
        }
    }
}

/// Why a step that does not run the call has failed.
fn cause_of(outcome: Outcome<'_>, reply: &[u8]) -> Rejection {
    match outcome {
        Outcome::Rejected(rejection) => rejection,
        Outcome::Unknown(Doubt::Closed) => Rejection::Closed,
        Outcome::Applied(_) if reply != GONE => rejection_by(reply),
        Outcome::Applied(_) | Outcome::Unknown(_) => Rejection::TimedOut,
    }
}

/// The call was executed, and its reply cannot be had.
fn lost(transfer: &Transfer, cause: Rejection, (_, evidence): Answered) -> End {
    if transfer.call.reads {
        return End::rejected(cause);
    }
    End::Failed(Outcome::Unknown(Doubt::Forgotten), evidence)
}
