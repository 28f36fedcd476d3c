//! Applies the frames of a command entry, and answers the clients that await them on this replica.
//!
//! A frame that may take long is executed by a task, which can be suspended; the rest of the entry then waits in a
//! [`SuspendedEntry`]. Brief frames, which most are, are executed and answered in one pass.

use sunstar_base::stage::{owner_of, string_max_of};
use sunstar_base::{GroupId, WallTime};
use sunstar_kv::{
    self as kv, LogPosition, Machine, SessionError, SuspendedTask, TaskProgress, TimeSliceResult,
};
use sunstar_raft as raft;
use sunstar_wire::client::{
    Answer, FLAG_MAY_PASS_LOCK_WAITERS, FLAG_ORDERED, OperationKind, Outcome, ReplyHead, Request,
    Status, WriteBatch, parse_request,
};
use sunstar_wire::frame::{self, Frame, FrameKind};
use sunstar_wire::movement::Order;

use super::deliveries::reads_delivery_notes;
use super::{CommandExecutor, ReplyContext, SlotLocator, redirect_group_number};
use crate::convert;
use crate::messages::requests::{ClientOrigin, Waiter};
use crate::state::clients::blocked_clients::{self, SUSPEND_REQUEST_SESSION_ID};
use crate::state::clients::replies::Replies;
use crate::state::current_entry::{self, ApplyingEntryGuard};
use crate::state::memory::apply_gate::apply_entry_allowance;
use crate::state::movement::orders::ReplicatedGroupState;
use crate::state::skipping::{EntryId, LoggedCommandId};

/// A request with at most this many commands, none of them a Redis command, is applied without yielding to the event
/// loop. Each command hashes at most two values, so all of them take only milliseconds.
const NO_YIELD_FRAME_COMMANDS_MAX: usize = 32;

/// The state needed to resume an entry while one of its frames is suspended.
pub(crate) struct SuspendedEntry {
    frame_position: FramePositionInEntry,
    task: SuspendedTask<BatchResult>,
    /// The suspended command's position in the entry. Saved here because the thread applies other entries meanwhile.
    command_position: Option<u32>,
}

/// An entry that is being applied, and the clients that await its answers here.
#[derive(Clone, Copy)]
pub(crate) struct EntryContext<'a> {
    pub entry: &'a raft::Entry,
    /// The waiting client of each request frame in the entry. Empty except on the replica that received the requests.
    pub waiters: &'a [Waiter],
    pub reply_context: ReplyContext,
}

#[derive(Clone, Copy, Debug, Default)]
struct FramePositionInEntry {
    /// The frame's byte offset in the log entry's payload.
    offset: usize,
    /// The zero-based position of this frame among the client request frames in the log entry.
    index_in_log_entry: u32,
    /// Commands in the entry before the frame's first.
    commands_before: u32,
}

/// The result of a task that has executed a frame of writes.
struct BatchResult {
    session_result: Result<(), SessionError>,
    /// The commands' answers; empty if no client awaits them here.
    command_answers: Vec<kv::Answer>,
    /// The number of retried commands that were answered from the session's cached results, and not executed again.
    deduplicated_count: u64,
}

/// The client that gets a frame's answers, and what is needed to build them.
#[derive(Clone, Copy)]
struct ReplyRecipient<'a> {
    origin: ClientOrigin,
    group: GroupId,
    slot_locator: SlotLocator<'a>,
    time: WallTime,
}

impl SuspendedEntry {
    pub(crate) const fn executed_instructions(&self) -> u64 {
        self.task.instructions_used()
    }

    /// How many of the entry's clients have been answered.
    pub(crate) const fn answered_count(&self) -> usize {
        self.frame_position.index_in_log_entry as usize
    }

    /// Drops the suspended task. Afterwards `machine` is good only for being freed.
    pub(crate) fn abandon(self, machine: &mut Machine) {
        self.task.abandon(machine);
    }
}

impl CommandExecutor {
    /// Applies a log entry's commands to the state machine. If its time slice ends first, returns the entry to resume,
    /// which the next call passes as `rest`.
    pub(crate) fn apply(
        &mut self,
        hosted: ReplicatedGroupState<'_>,
        entry_context: EntryContext<'_>,
        rest: Option<SuspendedEntry>,
        replies: &mut Replies,
    ) -> Option<SuspendedEntry> {
        let entry = entry_context.entry;
        let position = rest.as_ref().and_then(|rest| rest.command_position);
        let _entered =
            ApplyingEntryGuard::new(entry_id(hosted.group, entry), &entry.payload, position);
        if let Some(SuspendedEntry { frame_position: at, task, .. }) = rest {
            return self.apply_frames_from(hosted, entry_context, at, Some(task), replies);
        }
        hosted.machine.set_limits(self.limits);
        if Order::is_advance_time_entry(&entry.payload)
            && hosted.machine.rules().passes_time_alone()
        {
            hosted.machine.begin_entry_without_expiry(entry.index, entry.term, entry.timestamp);
        } else {
            hosted.machine.begin_entry(entry.index, entry.term, entry.timestamp);
        }
        apply_entry_allowance(hosted.machine, &entry.payload);
        let start = FramePositionInEntry::default();
        self.apply_frames_from(hosted, entry_context, start, None, replies)
    }

    /// Applies the requests (frames) in a log entry, starting at `at`. `task` resumes the first, if it was suspended.
    fn apply_frames_from(
        &mut self,
        mut hosted: ReplicatedGroupState<'_>,
        applying: EntryContext<'_>,
        mut at: FramePositionInEntry,
        mut task: Option<SuspendedTask<BatchResult>>,
        replies: &mut Replies,
    ) -> Option<SuspendedEntry> {
        let EntryContext { entry, waiters, reply_context } = applying;
        let mut has_lost_slots = false;
        while let Some(frame) = frame::scan_trusted(&entry.payload[at.offset..]) {
            if frame.kind == FrameKind::Order {
                let served_before = hosted.machine.served_slot_count();
                hosted.apply_control_frame(&frame);
                has_lost_slots |= hosted.machine.served_slot_count() < served_before;
            } else if frame.kind != FrameKind::Allowance {
                let progress =
                    self.apply_request_frame(&mut hosted, applying, &frame, &mut at, task.take());
                let head = match progress {
                    TimeSliceResult::Done(head) => head,
                    TimeSliceResult::Suspended(task) => {
                        let command_position = current_entry::command_position();
                        let frame_position = at;
                        return Some(SuspendedEntry { frame_position, task, command_position });
                    }
                };
                if let Some(waiter) = waiters.get(at.index_in_log_entry as usize) {
                    let head = ReplyHead { request: waiter.request_id, ..head };
                    replies.send(waiter.origin, &head, &mut self.builder);
                }
                at.index_in_log_entry += 1;
            }
            at.offset += frame.bytes.len();
        }
        hosted.machine.end_entry();
        let mut wakeups = hosted.machine.take_wakeups();
        if has_lost_slots {
            // A slot's new group can reach a blocked client only after that has renewed its wait.
            let tokens = self.blocked_clients.stranded_tokens(hosted.group, hosted.machine);
            wakeups.extend(
                tokens.map(|token| (token, kv::WaitNotice { token, renew_ms: 0 }.encode())),
            );
        }
        for (token, reply) in wakeups {
            let origin = self.blocked_clients.take_client_origin(hosted.group, token);
            let Some(origin) = origin else { continue };
            let number = token.cast_signed();
            let answer = Answer { status: Status::Ok, number, index: entry.index, position: 0 };
            self.builder.push_write(answer, Some(&reply));
            replies.send(origin, &reply_context.reply_head(0, Outcome::Ok), &mut self.builder);
        }
        None
    }

    fn apply_request_frame(
        &mut self,
        hosted: &mut ReplicatedGroupState<'_>,
        entry_context: EntryContext<'_>,
        frame: &Frame<'_>,
        at: &mut FramePositionInEntry,
        task: Option<SuspendedTask<BatchResult>>,
    ) -> TimeSliceResult<ReplyHead, SuspendedTask<BatchResult>> {
        let mut head = entry_context.reply_context.reply_head(0, Outcome::Ok);
        match parse_request(frame) {
            // Reject a frame that was proposed before a forced recovery (`Recovered`) stopped the group from serving.
            Ok(Request::Write(_)) if hosted.slots.awaits_slots_after_recovery() => {
                head.outcome = Outcome::NotLeader;
            }
            Ok(Request::Write(batch)) => {
                head.outcome = match self.apply_batch(hosted, entry_context, &batch, *at, task) {
                    TimeSliceResult::Done(Ok(())) => Outcome::Ok,
                    TimeSliceResult::Done(Err(error)) => session_error_to_outcome(error),
                    TimeSliceResult::Suspended(task) => return TimeSliceResult::Suspended(task),
                };
                self.counters.commands += batch.len() as u64;
                self.slot_locality_stats.record_frame(batch.operations(), &mut self.write_hotspots);
                at.commands_before +=
                    u32::try_from(batch.len()).expect("a frame's commands are counted in 16 bits");
            }
            Ok(Request::OpenSession { owner, .. }) => {
                match hosted.machine.open_session_for_owner(owner, at.index_in_log_entry) {
                    Ok(session) => head.session = session,
                    Err(error) => head.outcome = session_error_to_outcome(error),
                }
            }
            Ok(Request::CloseSession { session, .. }) => hosted.machine.close_session(session),
            // A leader never logs reads, map requests or malformed frames. If one is in the log, every replica skips it.
            Ok(Request::Read(_) | Request::Map { .. }) | Err(_) => {
                head.outcome = Outcome::Malformed;
            }
        }
        TimeSliceResult::Done(head)
    }

    /// Executes a frame of writes, and gathers its answers if they are awaited here.
    fn apply_batch(
        &mut self,
        hosted: &mut ReplicatedGroupState<'_>,
        EntryContext { entry, waiters, reply_context }: EntryContext<'_>,
        batch: &WriteBatch<'_>,
        at: FramePositionInEntry,
        task: Option<SuspendedTask<BatchResult>>,
    ) -> TimeSliceResult<Result<(), SessionError>, SuspendedTask<BatchResult>> {
        let ReplicatedGroupState { group, machine, slots, map, .. } = hosted;
        let origin = waiters.get(at.index_in_log_entry as usize).map(|waiter| waiter.origin);
        let recipient = |machine: &Machine| {
            let (group, time) = (*group, machine.applied().2);
            let slot_locator = SlotLocator { slots, map };
            origin.map(|origin| ReplyRecipient { origin, group, slot_locator, time })
        };
        let first = LogPosition { index: entry.index, within_entry: at.commands_before };
        let skipped = || self.skipped_commands.in_log_entry(entry_id(*group, entry));
        let progress = match task {
            Some(task) => task.resume(machine),
            None if can_skip_time_slicing(batch)
                && !machine.is_time_slice_over()
                && skipped().next().is_none() =>
            {
                let recipient = recipient(machine);
                let session_result =
                    execute_writes(machine, batch, &[], first, &[], |command, answer| {
                        self.counters.deduplicated += u64::from(answer.is_duplicate);
                        if let Some(recipient) = &recipient {
                            self.push_write_result(recipient, command, &answer);
                        }
                    });
                return TimeSliceResult::Done(session_result);
            }
            None => {
                let skipped = skipped().collect();
                start_frame_execution(machine, entry, at.offset, first, skipped, origin.is_some())
            }
        };
        let BatchResult { session_result, command_answers, deduplicated_count } = match progress {
            TimeSliceResult::Done(executed) => executed,
            TimeSliceResult::Suspended(task) => return TimeSliceResult::Suspended(task),
        };
        self.counters.deduplicated += deduplicated_count;
        machine.drain_script_activity(origin.map(|_| self.builder.notes_mut()));
        let publishers = machine.take_publishers();
        if let Some(recipient) = recipient(machine) {
            for (answer, operation) in command_answers.iter().zip(batch.operations()) {
                // Most replies can be built from the result alone, without looking at the command.
                let needs_command =
                    answer.reply.is_some() || answer.status == kv::Status::WrongSlot;
                let command = needs_command.then(|| convert::to_kv_command(&operation)).flatten();
                self.push_write_result(&recipient, command, answer);
            }
            if !publishers.is_empty() {
                let reads_notes = reads_delivery_notes(machine, batch.session, recipient.origin);
                self.note_publishers(&publishers, recipient.origin, reply_context, reads_notes);
            }
        }
        TimeSliceResult::Done(session_result)
    }

    #[inline]
    fn push_write_result(
        &mut self,
        recipient: &ReplyRecipient<'_>,
        command: Option<kv::Command<'_>>,
        answer: &kv::Answer,
    ) {
        let &ReplyRecipient { origin, group, slot_locator, time } = recipient;
        let (mut row, reply) = (convert::answer_to_wire(answer), answer.reply.as_deref());
        match answer.status {
            // The slot is served here but a key is locked, so the client must retry at this group.
            kv::Status::WrongSlot if answer.number == 1 => row.number = group.0.into(),
            kv::Status::WrongSlot => {
                let slot = command.map(|it| it.operation.slot());
                row.number = redirect_group_number(slot_locator, group, slot);
            }
            _ => {
                if let Some(kv::WaitNotice { token, .. }) = reply.and_then(kv::WaitNotice::read)
                    && let Some(command) = command
                    && self.blocked_clients.add(group, token, origin, command.operation, time)
                {
                    (row.status, row.number) = (Status::Waiting, token.cast_signed());
                }
            }
        }
        self.builder.push_write(row, reply);
    }
}

const fn entry_id(group: GroupId, entry: &raft::Entry) -> EntryId {
    EntryId { group, index: entry.index, timestamp: entry.timestamp }
}

fn can_skip_time_slicing(batch: &WriteBatch<'_>) -> bool {
    batch.len() <= NO_YIELD_FRAME_COMMANDS_MAX
        && !batch.operations().any(|it| it.kind == OperationKind::Call)
}

/// Starts a task that executes the frame at `offset` of an entry.
fn start_frame_execution(
    machine: &mut Machine,
    entry: &raft::Entry,
    offset: usize,
    first: LogPosition,
    skipped: Vec<LoggedCommandId>,
    is_awaited: bool,
) -> TaskProgress<BatchResult> {
    let payload = entry.payload.clone();
    machine.apply_in_time_slices(move |machine| {
        let frame = frame::scan_trusted(&payload[offset..]).expect("it was scanned before");
        let Ok(Request::Write(batch)) = parse_request(&frame) else {
            unreachable!("it was parsed before")
        };
        let mut command_answers = Vec::with_capacity(if is_awaited { batch.len() } else { 0 });
        let mut deduplicated_count = 0;
        let call = batch.operations().find(|it| it.kind == OperationKind::Call);
        let terms = call.map_or_default(|call| call.expected);
        let session_result =
            execute_writes(machine, &batch, terms, first, &skipped, |_, answer| {
                deduplicated_count += u64::from(answer.is_duplicate);
                if is_awaited {
                    command_answers.push(answer);
                }
            });
        BatchResult { session_result, command_answers, deduplicated_count }
    })
}

/// Executes a batch of writes that starts at log position `first`, and passes each answer to `on_answer`. `terms`
/// encodes the batch's owner and limits; clients send it in the `expected` field of the first Redis command. The
/// commands in `skipped` are rejected.
fn execute_writes<'b>(
    machine: &mut Machine,
    batch: &WriteBatch<'b>,
    terms: &[u8],
    first: LogPosition,
    skipped: &[LoggedCommandId],
    mut on_answer: impl FnMut(Option<kv::Command<'b>>, kv::Answer),
) -> Result<(), SessionError> {
    if batch.session == SUSPEND_REQUEST_SESSION_ID {
        blocked_clients::suspend_blocked(machine, batch);
    }
    let has = |flag| {
        move |at: LogPosition| batch.has_flag((at.within_entry - first.within_entry) as usize, flag)
    };
    let (follows, may_overtake) = (has(FLAG_ORDERED), has(FLAG_MAY_PASS_LOCK_WAITERS));
    let mut session = machine.begin_batch(batch.session, batch.lowest_awaited)?;
    session.set_command_dependencies(&follows);
    session.set_may_overtake_earlier(&may_overtake);
    session.set_piece_owner(owner_of(terms));
    if let Some(bytes) = string_max_of(terms) {
        session.limit_string_length(bytes);
    }
    let commands = batch.operations().map(|operation| convert::to_kv_command(&operation));
    let mut position = first.within_entry;
    current_entry::set_command_position(Some(position));
    let mut on_answer = |command, answer| {
        on_answer(command, answer);
        position += u32::from(!batch.atomic);
        current_entry::set_command_position(Some(position));
    };
    if batch.atomic && !skipped.iter().any(|id| id.position == first.within_entry) {
        let commands: Vec<_> = commands.collect();
        let answers = session.apply_atomic(first, &commands);
        commands.into_iter().zip(answers).for_each(|(command, answer)| on_answer(command, answer));
    } else if skipped.is_empty() {
        session.apply_all(first, commands, on_answer);
    } else {
        execute_unskipped_commands(&mut session, batch, first, skipped, &mut on_answer);
    }
    current_entry::set_command_position(None);
    Ok(())
}

/// Executes a frame's commands, except those listed in `--skip-commands`. An atomic batch is skipped entirely, so the
/// caller passes one only if its first command is listed.
#[cold]
fn execute_unskipped_commands<'b>(
    session: &mut kv::Batch<'_>,
    batch: &WriteBatch<'b>,
    first: LogPosition,
    skipped: &[LoggedCommandId],
    mut on_answer: impl FnMut(Option<kv::Command<'b>>, kv::Answer),
) {
    for (operation, within_entry) in batch.operations().zip(first.within_entry..) {
        let (at, command) =
            (LogPosition { within_entry, ..first }, convert::to_kv_command(&operation));
        let id = skipped.iter().find(|id| id.position == within_entry);
        if let Some(id) = id {
            tracing::warn!(group = %id.entry.group, %id, "a command is skipped, as --skip-commands says");
        }
        let is_skipped = id.is_some() || batch.atomic;
        let answer =
            if is_skipped { session.skip_command(at, command) } else { session.apply(at, command) };
        on_answer(command, answer);
    }
}

const fn session_error_to_outcome(error: SessionError) -> Outcome {
    match error {
        SessionError::Expired => Outcome::SessionExpired,
        SessionError::Full => Outcome::SessionsFull,
    }
}
