//! Applies the frames of a command entry, and answers the clients that await them on this replica.
//!
//! A frame that may take long is executed by a task, which can be suspended; the rest of the entry then waits in a
//! [`SuspendedEntry`]. Brief frames, which most are, are executed and answered in one pass.

use sunstar_base::stage::{owner_of, string_max_of};
use sunstar_base::{GroupId, WallTime};
use sunstar_kv::{
    self as kv, Machine, Position, Progress, SessionError, SuspendedTask, TaskProgress,
};
use sunstar_raft as raft;
use sunstar_wire::client::{
    Answer, FLAG_MAY_OVERTAKE, FLAG_ORDERED, OperationKind, Outcome, ReplyHead, Request, Status,
    WriteBatch, parse_request,
};
use sunstar_wire::frame::{self, Frame, FrameKind};
use sunstar_wire::movement::Order;

use super::{CommandExecutor, ReplyContext, SlotLocator, redirect_target};
use crate::convert;
use crate::messages::requests::{ClientOrigin, Waiter};
use crate::state::clients::blocked_clients::{self, SUSPEND_SESSION};
use crate::state::clients::replies::Replies;
use crate::state::current_entry::{self, ApplyGuard};
use crate::state::memory::apply_gate::apply_size_limit;
use crate::state::movement::orders::ApplyTarget;
use crate::state::skipping::{CommandId, EntryId};

/// The most commands in a frame that runs without time slicing. Each hashes at most two values: milliseconds in total.
const QUICK_BATCH_COMMANDS_MAX: usize = 32;

/// The state needed to resume an entry while one of its frames is suspended.
pub(crate) struct SuspendedEntry {
    frame_position: FramePosition,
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
    pub context: ReplyContext,
}

#[derive(Clone, Copy, Debug, Default)]
struct FramePosition {
    /// The bytes of the entry before the frame.
    offset: usize,
    /// The zero-based position of this frame among the client request frames in the log entry.
    ordinal: u32,
    /// Commands in the entry before the frame's first.
    commands_before: u32,
}

/// The result of a task that has executed a frame of writes.
struct BatchResult {
    result: Result<(), SessionError>,
    /// The commands' answers; empty if no client awaits them here.
    answers: Vec<kv::Answer>,
    /// The number of retried commands that were answered from the session's cached results, and not executed again.
    deduplicated_count: u64,
}

/// The client that gets a frame's answers, and what is needed to build them.
#[derive(Clone, Copy)]
struct Recipient<'a> {
    origin: ClientOrigin,
    group: GroupId,
    slot_locator: SlotLocator<'a>,
    time: WallTime,
}

impl SuspendedEntry {
    pub(crate) const fn executed_instructions(&self) -> u64 {
        self.task.call_work_used()
    }

    /// How many of the entry's clients have been answered.
    pub(crate) const fn answered_count(&self) -> usize {
        self.frame_position.ordinal as usize
    }

    /// Drops the suspended task. Afterwards `machine` is good only for being freed.
    pub(crate) fn abandon(self, machine: &mut Machine) {
        self.task.abandon(machine);
    }
}

impl CommandExecutor {
    /// Applies a command entry to `hosted`. Returns the suspended entry if the time slice ends first.
    pub(crate) fn apply(
        &mut self,
        hosted: ApplyTarget<'_>,
        entry_context: EntryContext<'_>,
        replies: &mut Replies,
    ) -> Option<SuspendedEntry> {
        let entry = entry_context.entry;
        let _entered = ApplyGuard::new(entry_id(hosted.group, entry), &entry.payload, None);
        hosted.machine.set_limits(self.limits);
        if Order::only_advances_time(&entry.payload) && hosted.machine.rules().passes_time_alone() {
            hosted.machine.begin_entry_without_expiry(entry.index, entry.term, entry.timestamp);
        } else {
            hosted.machine.begin_entry(entry.index, entry.term, entry.timestamp);
        }
        apply_size_limit(hosted.machine, &entry.payload);
        self.apply_frames_from(hosted, entry_context, FramePosition::default(), None, replies)
    }

    /// Resumes a suspended entry until it finishes or the time slice ends.
    pub(crate) fn resume_entry(
        &mut self,
        hosted: ApplyTarget<'_>,
        entry_context: EntryContext<'_>,
        rest: SuspendedEntry,
        replies: &mut Replies,
    ) -> Option<SuspendedEntry> {
        let entry = entry_context.entry;
        let _entered =
            ApplyGuard::new(entry_id(hosted.group, entry), &entry.payload, rest.command_position);
        self.apply_frames_from(hosted, entry_context, rest.frame_position, Some(rest.task), replies)
    }

    /// Applies an entry's frames from `at` on. `task`: the suspended task of that frame, if it was
    /// begun.
    fn apply_frames_from(
        &mut self,
        mut hosted: ApplyTarget<'_>,
        applying: EntryContext<'_>,
        mut at: FramePosition,
        mut task: Option<SuspendedTask<BatchResult>>,
        replies: &mut Replies,
    ) -> Option<SuspendedEntry> {
        let EntryContext { entry, waiters, context } = applying;
        while let Some(frame) = frame::scan_trusted(&entry.payload[at.offset..]) {
            if frame.kind == FrameKind::Order {
                hosted.apply_control_frame(&frame);
            } else if frame.kind != FrameKind::Allowance {
                let progress =
                    self.apply_frame(&mut hosted, applying, &frame, &mut at, task.take());
                let head = match progress {
                    Progress::Done(head) => head,
                    Progress::Suspended(task) => {
                        let command_position = current_entry::command_position();
                        return Some(SuspendedEntry { frame_position: at, task, command_position });
                    }
                };
                if let Some(waiter) = waiters.get(at.ordinal as usize) {
                    let head = ReplyHead { request: waiter.request, ..head };
                    replies.send(waiter.origin, &head, &mut self.builder);
                }
                at.ordinal += 1;
            }
            at.offset += frame.bytes.len();
        }
        for (token, reply) in hosted.machine.take_wakeups() {
            let origin = self.blocked_clients.take_origin(hosted.group, token);
            let Some(origin) = origin else { continue };
            let number = token.cast_signed();
            let answer = Answer { status: Status::Ok, number, index: entry.index, position: 0 };
            self.builder.push_write(answer, Some(&reply));
            replies.send(origin, &context.reply_head(0, Outcome::Ok), &mut self.builder);
        }
        None
    }

    fn apply_frame(
        &mut self,
        hosted: &mut ApplyTarget<'_>,
        entry_context: EntryContext<'_>,
        frame: &Frame<'_>,
        at: &mut FramePosition,
        task: Option<SuspendedTask<BatchResult>>,
    ) -> Progress<ReplyHead, SuspendedTask<BatchResult>> {
        let mut head = entry_context.context.reply_head(0, Outcome::Ok);
        match parse_request(frame) {
            // Reject a frame that was proposed before a forced recovery (`Recovered`) stopped the group from serving.
            Ok(Request::Write(_)) if hosted.slots.is_fenced_by_recovery() => {
                head.outcome = Outcome::NotLeader;
            }
            Ok(Request::Write(batch)) => {
                head.outcome = match self.apply_batch(hosted, entry_context, &batch, *at, task) {
                    Progress::Done(result) => self.outcome_of_batch(result),
                    Progress::Suspended(task) => return Progress::Suspended(task),
                };
                self.counters.commands += batch.len() as u64;
                self.locality.record_frame(batch.operations(), &mut self.write_hotspots);
                at.commands_before +=
                    u32::try_from(batch.len()).expect("a frame's commands are counted in 16 bits");
            }
            Ok(Request::OpenSession { owner, .. }) => {
                match hosted.machine.open_session_for_owner(owner, at.ordinal) {
                    Ok(session) => head.session = session,
                    Err(error) => head.outcome = outcome_of(error),
                }
            }
            Ok(Request::CloseSession { session, .. }) => hosted.machine.close_session(session),
            // A leader never logs reads, map requests or malformed frames. If one is in the log, every replica skips it.
            Ok(Request::Read(_) | Request::Map { .. }) | Err(_) => {
                head.outcome = Outcome::Malformed;
            }
        }
        Progress::Done(head)
    }

    /// Executes a frame of writes, and gathers its answers if they are awaited here.
    fn apply_batch(
        &mut self,
        hosted: &mut ApplyTarget<'_>,
        EntryContext { entry, waiters, .. }: EntryContext<'_>,
        batch: &WriteBatch<'_>,
        at: FramePosition,
        task: Option<SuspendedTask<BatchResult>>,
    ) -> Progress<Result<(), SessionError>, SuspendedTask<BatchResult>> {
        let ApplyTarget { group, machine, slots, map, .. } = hosted;
        let origin = waiters.get(at.ordinal as usize).map(|waiter| waiter.origin);
        let recipient = |machine: &Machine| {
            let (group, time) = (*group, machine.applied().2);
            let slot_locator = SlotLocator { slots, map };
            origin.map(|origin| Recipient { origin, group, slot_locator, time })
        };
        let first = Position { index: entry.index, position: at.commands_before };
        let skipped = || self.skips.in_entry(entry_id(*group, entry));
        let progress = match task {
            Some(task) => task.resume(machine),
            None if is_quick_batch(batch)
                && !machine.is_time_slice_over()
                && skipped().next().is_none() =>
            {
                let recipient = recipient(machine);
                let result = execute_writes(machine, batch, &[], first, &[], |command, answer| {
                    self.counters.deduplicated += u64::from(answer.duplicate);
                    if let Some(recipient) = &recipient {
                        self.push_write(recipient, command, &answer);
                    }
                });
                return Progress::Done(result);
            }
            None => start(machine, entry, at.offset, first, skipped().collect(), origin.is_some()),
        };
        let BatchResult { result, answers, deduplicated_count } = match progress {
            Progress::Done(executed) => executed,
            Progress::Suspended(task) => return Progress::Suspended(task),
        };
        self.counters.deduplicated += deduplicated_count;
        machine.drain_script_activity(origin.map(|_| self.builder.notes_mut()));
        if let Some(recipient) = recipient(machine) {
            for (answer, operation) in answers.iter().zip(batch.operations()) {
                // Most replies can be built from the result alone, without looking at the command.
                let needs_command =
                    answer.reply.is_some() || answer.status == kv::Status::WrongSlot;
                let command = needs_command.then(|| convert::to_kv_command(&operation)).flatten();
                self.push_write(&recipient, command, answer);
            }
        }
        Progress::Done(result)
    }

    #[inline]
    fn push_write(
        &mut self,
        recipient: &Recipient<'_>,
        command: Option<kv::Command<'_>>,
        answer: &kv::Answer,
    ) {
        let &Recipient { origin, group, slot_locator, time } = recipient;
        let (mut row, reply) = (convert::answer_to_wire(answer), answer.reply.as_deref());
        match answer.status {
            // The slot is served here but a key is locked, so the client must retry at this group.
            kv::Status::WrongSlot if answer.number == 1 => row.number = group.0.into(),
            kv::Status::WrongSlot => {
                row.number =
                    redirect_target(slot_locator, group, command.map(|it| it.operation.slot()));
            }
            kv::Status::MemoryFull => self.new_oom_rejections += usize::from(!answer.duplicate),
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

    /// The outcome of a frame of writes: `MemoryFull` if every command was newly refused for memory. Clients of
    /// releases before cluster version 4 understand that refusal only for a whole frame. A client whose earlier attempt
    /// may have been applied sends the frame again, and then gets an answer for each command.
    fn outcome_of_batch(&mut self, result: Result<(), SessionError>) -> Outcome {
        let refused = std::mem::take(&mut self.new_oom_rejections);
        if refused > 0 && refused == self.builder.len() {
            self.builder.clear();
            return Outcome::MemoryFull;
        }
        result.map_or_else(outcome_of, |()| Outcome::Ok)
    }
}

const fn entry_id(group: GroupId, entry: &raft::Entry) -> EntryId {
    EntryId { group, index: entry.index, timestamp: entry.timestamp }
}

fn is_quick_batch(batch: &WriteBatch<'_>) -> bool {
    batch.len() <= QUICK_BATCH_COMMANDS_MAX
        && !batch.operations().any(|it| it.kind == OperationKind::Call)
}

/// Starts a task that executes the frame at `offset` of an entry.
fn start(
    machine: &mut Machine,
    entry: &raft::Entry,
    offset: usize,
    first: Position,
    skipped: Vec<CommandId>,
    is_awaited: bool,
) -> TaskProgress<BatchResult> {
    let payload = entry.payload.clone();
    machine.apply_in_time_slices(move |machine| {
        let frame = frame::scan_trusted(&payload[offset..]).expect("it was scanned before");
        let Ok(Request::Write(batch)) = parse_request(&frame) else {
            unreachable!("it was parsed before")
        };
        let mut answers = Vec::with_capacity(if is_awaited { batch.len() } else { 0 });
        let mut deduplicated_count = 0;
        let call = batch.operations().find(|it| it.kind == OperationKind::Call);
        let terms = call.map(|call| call.expected).unwrap_or_default();
        let result = execute_writes(machine, &batch, terms, first, &skipped, |_, answer| {
            deduplicated_count += u64::from(answer.duplicate);
            if is_awaited {
                answers.push(answer);
            }
        });
        BatchResult { result, answers, deduplicated_count }
    })
}

/// Executes a frame of writes whose first command is at `first`, and passes each answer to `on_answer`. `terms` is the
/// `expected` field of the frame's first Redis command, which encodes its owner and limits. The commands in `skipped`
/// are rejected.
fn execute_writes<'b>(
    machine: &mut Machine,
    batch: &WriteBatch<'b>,
    terms: &[u8],
    first: Position,
    skipped: &[CommandId],
    mut on_answer: impl FnMut(Option<kv::Command<'b>>, kv::Answer),
) -> Result<(), SessionError> {
    if batch.session == SUSPEND_SESSION {
        blocked_clients::suspend_blocked(machine, batch);
    }
    let has =
        |flag| move |at: Position| batch.has_flag((at.position - first.position) as usize, flag);
    let (follows, may_overtake) = (has(FLAG_ORDERED), has(FLAG_MAY_OVERTAKE));
    let mut session = machine.begin_batch(batch.session, batch.lowest_awaited)?;
    session.set_command_dependencies(&follows);
    session.set_ordered_run_starts(&may_overtake);
    session.set_chunk_owner(owner_of(terms));
    if let Some(bytes) = string_max_of(terms) {
        session.limit_string_length(bytes);
    }
    let commands = batch.operations().map(|operation| convert::to_kv_command(&operation));
    let mut position = first.position;
    current_entry::set_command_position(Some(position));
    let mut on_answer = |command, answer| {
        on_answer(command, answer);
        position += u32::from(!batch.atomic);
        current_entry::set_command_position(Some(position));
    };
    if batch.atomic && !skipped.iter().any(|id| id.position == first.position) {
        let commands: Vec<_> = commands.collect();
        let answers = session.apply_atomic(first, &commands);
        commands.into_iter().zip(answers).for_each(|(command, answer)| on_answer(command, answer));
    } else if skipped.is_empty() {
        session.apply_all(first, commands, on_answer);
    } else {
        execute_unless_skipped(&mut session, batch, first, skipped, &mut on_answer);
    }
    current_entry::set_command_position(None);
    Ok(())
}

/// Executes a frame, except the commands in `--skip-commands`. An atomic batch is only passed here to skip it whole.
#[cold]
fn execute_unless_skipped<'b>(
    session: &mut kv::Batch<'_>,
    batch: &WriteBatch<'b>,
    first: Position,
    skipped: &[CommandId],
    mut on_answer: impl FnMut(Option<kv::Command<'b>>, kv::Answer),
) {
    for (operation, position) in batch.operations().zip(first.position..) {
        let (at, command) = (Position { position, ..first }, convert::to_kv_command(&operation));
        let id = skipped.iter().find(|id| id.position == position);
        if let Some(id) = id {
            tracing::warn!(group = %id.entry.group, %id, "a command is skipped, as --skip-commands says");
        }
        let is_skipped = id.is_some() || batch.atomic;
        let answer =
            if is_skipped { session.skip_command(at, command) } else { session.apply(at, command) };
        on_answer(command, answer);
    }
}

const fn outcome_of(error: SessionError) -> Outcome {
    match error {
        SessionError::Expired => Outcome::SessionExpired,
        SessionError::Full => Outcome::SessionsFull,
    }
}
