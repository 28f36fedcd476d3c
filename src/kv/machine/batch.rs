//! Applies a session's commands exactly once: executes new ones, and answers retries from cached results.

use std::collections::BTreeSet;

use sunstar_base::limits::{CALL_REPLY_MAX, FRAME_REPLIES_MAX, SESSION_REPLIES_MAX};
use sunstar_base::stage::Owner;
use sunstar_base::{GroupId, Index, ReplayRules, Sequence, SessionId, Slot, sources};
use sunstar_store::allocation::ONE_BYTE_GROWTH_MAX;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{AccessKind, Lookahead};
use sunstar_store::table::Location;
use sunstar_txn::{FOREIGN_KEY_ANSWER, Step};

use super::{CALL_SUSPENDED_PANIC_TEXT, Dataset, Machine};
use crate::api::command::{Answer, Command, LogPosition, Operation, SessionError, Status};
use crate::api::limits::Limits;
use crate::api::memory_budget::{DataLimit, EntryMemoryLimits, MemoryBudget, OutOfMemory};
use crate::api::reply_bytes::ReplyBytes;
use crate::calls::keyspace::{CallContext, GroupLogPosition};
use crate::commands::entry::{self, restoring};
use crate::commands::native::execute::{Outcome, execute, execute_with_key_location};
use crate::commands::native::fast_path;
use crate::locks::queue::WantedLocks;
use crate::state::State;
use crate::state::applied::AppliedEntry;
use crate::state::session::{CachedResult, SequenceState, Session, SessionTotals};

/// The number of expired keys removed per command, in addition to those removed per log entry. A command usually sets
/// one key, so expired keys cannot pile up.
const EXPIRED_KEYS_PER_COMMAND: usize = 2;

/// The reply to a call that an operator has skipped. Sessions cache it, so it must be identical in all releases.
const OPERATOR_SKIPPED_REPLY: &[u8] =
    b"-ERR not executed: an operator had this command skipped, because it crashed the server\r\n";

/// The outcome of a command whose slot is owned but whose key is locked.
pub(super) const KEY_LOCKED_OUTCOME: Outcome = (Status::WrongSlot, 1);

/// Applies one session's commands within one log entry.
pub struct Batch<'a> {
    pub(super) state: &'a mut State,
    pub(super) session: &'a mut Session,
    /// The running size and hash totals over all sessions.
    pub(super) session_totals: &'a mut SessionTotals,
    pub(super) log_index: Index,
    group: GroupId,
    /// The version-dependent behaviours with which the log entry is applied.
    rules: ReplayRules,
    memory_limits: &'a mut EntryMemoryLimits,
    limits: &'a Limits,
    /// The bytes of sessions and metadata when the batch began.
    overhead_bytes: u64,
    /// While the key tables use fewer bytes than this, native-protocol commands skip the memory limit check.
    skip_check_below_bytes: u64,
    /// The bytes of the replies to the batch's calls so far. One frame must hold them all.
    reply_bytes: usize,
    /// Whether all further commands are deferred: the allowance is outdated, or one lacked memory or a script's source.
    pub(super) defers_later_commands: bool,
    /// Whether the previous command could not run, or depended on a command that could not.
    is_previous_command_blocked: bool,
    /// Returns whether the command at a log position may run only if the previous command did.
    depends_on_previous: &'a dyn Fn(LogPosition) -> bool,
    /// The slots in which a command hit a lock. Later commands of the same ordered sequence must not overtake it there.
    slots_with_conflicts: BTreeSet<Slot>,
    /// Returns whether the command at a log position is independent of earlier commands, and so may run before them.
    may_overtake_earlier: &'a dyn Fn(LogPosition) -> bool,
    /// The ID under which the client's piecewise uploads and replies are stored, if it supports piecewise replies.
    piece_owner: Option<Owner>,
    /// The length beyond which the batch's calls may not extend a string.
    string_bytes_max: usize,
    reply_buffer: Vec<u8>,
}

impl Machine {
    /// Begins a batch of one session's commands, and discards the session's cached results below `lowest_awaited`.
    ///
    /// # Errors
    /// [`SessionError::Expired`] if the session is not, or no longer, open.
    pub fn begin_batch(
        &mut self,
        session: SessionId,
        lowest_awaited: Sequence,
    ) -> Result<Batch<'_>, SessionError> {
        let AppliedEntry { index, timestamp, cluster_version, .. } = self.applied;
        let rules = cluster_version.replay_rules();
        let Dataset { sessions, state } =
            self.dataset.as_deref_mut().expect(CALL_SUSPENDED_PANIC_TEXT);
        let (session_bytes, metadata) =
            (sessions.bytes_excluding_session(session), self.metadata.bytes().len() as u64);
        let (session, session_totals) = sessions.begin_batch(session, lowest_awaited, timestamp)?;
        state.presence.set_sender(session);
        let overhead_bytes = session_bytes + session.memory_bytes() + metadata;
        let bytes_max = self.memory_limits.allowance.bytes_max;
        let mut skip_check_below_bytes =
            MemoryBudget::skip_check_below_bytes(bytes_max, overhead_bytes);
        if let Some(limit) = self.memory_limits.data_limit {
            let bytes_max =
                state.tables.memory().saturating_add(limit.growth_bytes_max(&state.tables));
            skip_check_below_bytes =
                skip_check_below_bytes.min(MemoryBudget::skip_check_below_bytes(bytes_max, 0));
        }
        // A new leader, or that of a lane, may have seen a far smaller state. It has seen this one by the retry.
        let is_allowance_outdated = state.tables.has_feeds()
            && self.memory_limits.is_unopposed
            && state.tables.memory() + overhead_bytes > bytes_max;
        Ok(Batch {
            state,
            session,
            session_totals,
            log_index: index,
            group: self.group,
            rules,
            skip_check_below_bytes,
            memory_limits: &mut self.memory_limits,
            limits: if rules.meters_calls() { &self.limits } else { &Limits::STANDARD },
            overhead_bytes,
            reply_bytes: 0,
            defers_later_commands: is_allowance_outdated,
            is_previous_command_blocked: false,
            depends_on_previous: &|_| false,
            slots_with_conflicts: BTreeSet::new(),
            may_overtake_earlier: &|_| false,
            piece_owner: None,
            string_bytes_max: usize::MAX,
            reply_buffer: Vec::new(),
        })
    }
}

impl<'a> Batch<'a> {
    /// Sets which commands are deferred if the previous command of the batch cannot run. Needs cluster version 5.
    pub fn set_command_dependencies(&mut self, follows: &'a dyn Fn(LogPosition) -> bool) {
        if self.rules.stops_chains() {
            self.depends_on_previous = follows;
        }
    }

    /// Sets which commands may overtake earlier ones on the same slot. Each starts a new run of ordered commands.
    pub fn set_may_overtake_earlier(&mut self, starts_sequence: &'a dyn Fn(LogPosition) -> bool) {
        self.may_overtake_earlier = starts_sequence;
    }

    /// Lets the batch's long replies be stored for `owner` to fetch in pieces. `None` disables that.
    pub const fn set_piece_owner(&mut self, owner: Option<Owner>) {
        self.piece_owner = owner;
    }

    /// Forbids the batch's calls to extend a string beyond `bytes`, from cluster version 4 on.
    pub fn limit_string_length(&mut self, bytes: usize) {
        if self.rules.has_long_values() {
            self.string_bytes_max = bytes;
        }
    }

    /// Calls [`apply`](Self::apply) for each command from log position `first` on, and passes each answer to `on_answer`.
    ///
    /// # Panics
    /// If `first` is not in the current log entry.
    pub fn apply_all<'c>(
        &mut self,
        first: LogPosition,
        commands: impl Iterator<Item = Option<Command<'c>>>,
        mut on_answer: impl FnMut(Option<Command<'c>>, Answer),
    ) {
        let locate = |it: Option<Command<'c>>| {
            (it, it.map_or_else(Location::default, |it| it.operation.locate_key()))
        };
        let call_of = |command| match command {
            Some(Command { operation: Operation::Call { args, .. }, .. }) => args,
            _ => &[],
        };
        let (mut ahead, mut position) =
            (Lookahead::new(commands.map(locate), AccessKind::Write), first);
        while let Some((command, at)) = ahead.next(&self.state.tables, call_of) {
            on_answer(command, self.apply_at_location(position, command, at));
            position.within_entry += 1;
        }
    }

    /// Executes a command, or returns the session's cached answer for a duplicate. `None` is a command of unknown kind.
    ///
    /// # Panics
    /// If `position` is not in the current log entry.
    pub fn apply(&mut self, position: LogPosition, command: Option<Command<'_>>) -> Answer {
        let at = command.map_or_else(Location::default, |it| it.operation.locate_key());
        self.apply_at_location(position, command, at)
    }

    /// Rejects a command that [`apply`](Self::apply) would execute: a Redis call with an error reply, any other with
    /// [`Status::Aborted`]. The rejection is cached, so no retry runs. All replicas must skip the same commands.
    ///
    /// # Panics
    /// If `place` is not in the current log entry.
    #[cold]
    pub fn skip_command(&mut self, place: LogPosition, command: Option<Command<'_>>) -> Answer {
        assert!(place.index == self.log_index, "{place:?} skipped in entry {}", self.log_index);
        let is_new =
            |it: &Command<'_>| matches!(self.session.look_up(it.sequence), SequenceState::New);
        let Some(Command { sequence, operation }) = command.filter(is_new) else {
            return self.apply(place, command);
        };
        let reply = matches!(operation, Operation::Call { .. })
            .then(|| ReplyBytes::from(OPERATOR_SKIPPED_REPLY));
        let status = if reply.is_some() { Status::Ok } else { Status::Aborted };
        let result = CachedResult {
            number: 0,
            index: place.index,
            within_entry: place.within_entry,
            status,
        };
        self.cache_result(sequence, result, reply.as_ref());
        Answer { reply, ..result.answer(false) }
    }

    /// Like [`Self::apply`], with the location `at` of the command's key already computed.
    fn apply_at_location(
        &mut self,
        place: LogPosition,
        command: Option<Command<'_>>,
        at: Location,
    ) -> Answer {
        assert!(place.index == self.log_index, "{place:?} applied in entry {}", self.log_index);
        let refused = |status| Answer::refused(status, place);
        let Some(command) = command else { return refused(Status::UnknownCommand) };
        match self.session.look_up(command.sequence) {
            SequenceState::New => self.execute(place, &command, at),
            SequenceState::Executed(result) => {
                let reply = self.session.reply(command.sequence).cloned();
                self.reply_bytes += reply.as_ref().map_or(0, |reply| reply.len());
                Answer { reply, ..result.answer(true) }
            }
            SequenceState::Forgotten => refused(Status::Forgotten),
            SequenceState::WindowExceeded => refused(Status::WindowExceeded),
        }
    }

    fn execute(
        &mut self,
        log_position: LogPosition,
        command: &Command<'_>,
        at: Location,
    ) -> Answer {
        let is_call = matches!(command.operation, Operation::Call { .. });
        self.defers_later_commands |= is_call && !self.has_reply_capacity();
        let change_mark =
            self.state.tables.key_changes_mut().map_or(0, |changes| changes.position());
        self.is_previous_command_blocked = self.is_previous_command_blocked
            && (self.depends_on_previous)(log_position)
            || !self.slots_with_conflicts.is_empty()
                && self.would_overtake_lock_waiter(log_position, command);
        let (outcome, reply) = match command.operation {
            // The rejection is cached, so that a late duplicate is not executed once memory is available.
            _ if self.defers_later_commands || self.is_previous_command_blocked => {
                ((Status::WindowExceeded, 0), None)
            }
            ref operation if self.state.tables.is_closed() && !restoring::admits(operation) => {
                ((Status::Restoring, 0), None)
            }
            Operation::Call { slot, args }
                if self.call_fits_limits(args)
                    && let Some(reply) =
                        fast_path::try_execute(&mut self.state.tables, slot, args) =>
            {
                ((Status::Ok, 0), Some(reply))
            }
            Operation::Call { slot, args } => {
                #[cfg(debug_assertions)]
                super::crash_point::crash_if_asked(args);
                let position = GroupLogPosition { group: self.group, log_position };
                let bounds =
                    CallContext { position, limits: self.limits, budget: self.memory_budget() };
                let (owner, string_max) = (self.piece_owner, self.string_bytes_max);
                let Self { state, reply_buffer, .. } = self;
                match entry::execute(state, slot, owner, string_max, args, bounds, reply_buffer) {
                    Ok(Status::Ok) => {
                        ((Status::Ok, 0), Some(ReplyBytes::from(&self.reply_buffer[..])))
                    }
                    Ok(Status::WindowExceeded) => {
                        self.defers_later_commands = true;
                        ((Status::WindowExceeded, sources::MISSING), None)
                    }
                    Ok(Status::WrongSlot) => {
                        ((Status::WrongSlot, self.state.tables.owns(slot).into()), None)
                    }
                    Ok(status) => ((status, 0), None),
                    Err(oom) => (self.reject_for_memory(oom), None),
                }
            }
            ref operation
                if self.state.tables.memory() + 2 * operation.key_value_bytes() as u64
                    <= self.skip_check_below_bytes =>
            {
                (execute_with_key_location(&mut self.state.tables, operation, at), None)
            }
            ref operation => (self.execute_within_budget(operation), None),
        };
        self.is_previous_command_blocked |=
            outcome.0 == Status::WrongSlot || reply.as_deref() == Some(FOREIGN_KEY_ANSWER);
        let looked_up = if is_call { self.state.lookup_counts.take().to_packed_i64() } else { 0 };
        self.append_feed_revisions();
        let (LogPosition { index, within_entry }, (status, number)) = (log_position, outcome);
        if let Some(changes) = self.state.tables.key_changes_mut() {
            changes.attribute_to_command((self.group, index, within_entry), change_mark);
        }
        if self.rules.removes_due_keys_per_command() {
            self.state.tables.remove_expired(EXPIRED_KEYS_PER_COMMAND);
        }
        let result = CachedResult { number, index, within_entry, status };
        self.cache_result(command.sequence, result, reply.as_ref());
        // Add the blocking locks and the keyspace hit and miss counts after caching the result, so a retry omits them.
        let reply = if outcome == KEY_LOCKED_OUTCOME {
            self.encode_locks_to_await(&[*command])
        } else {
            reply
        };
        Answer { reply, number: number | looked_up, ..result.answer(false) }
    }

    /// Ends a command or an atomic batch, by appending its changes to their feeds.
    #[inline]
    pub(super) fn append_feed_revisions(&mut self) {
        if self.state.tables.has_feed_changes() {
            let memory_max = self.memory_budget().feed_bytes_max(self.rules);
            self.state.tables.append_feed_revisions(memory_max);
        }
    }

    #[inline]
    fn cache_result(
        &mut self,
        sequence: Sequence,
        result: CachedResult,
        reply: Option<&ReplyBytes>,
    ) {
        self.session_totals.cache_result(self.session, sequence, result);
        if let Some(reply) = reply {
            self.reply_bytes += reply.len();
            self.session_totals.cache_reply(self.session, sequence, reply.clone());
        }
    }

    /// Returns whether a call is certain to stay within all limits, provided it only stores its arguments under one key.
    #[inline]
    fn call_fits_limits(&self, call: &[u8]) -> bool {
        let (tables, growth) = (&self.state.tables, 2 * call.len() as u64);
        let fits_data =
            |limit: DataLimit| growth + 2 * ONE_BYTE_GROWTH_MAX <= limit.growth_bytes_max(tables);
        self.rules.undoes_calls()
            && self.limits.work_max >= fast_path::FAST_PATH_WORK_MAX
            && tables.memory() + self.reply_bytes as u64 + growth <= self.skip_check_below_bytes
            && self.memory_limits.data_limit.is_none_or(fits_data)
    }

    #[cold]
    fn would_overtake_lock_waiter(&mut self, position: LogPosition, command: &Command<'_>) -> bool {
        if (self.may_overtake_earlier)(position) {
            self.slots_with_conflicts.clear();
        }
        self.slots_with_conflicts.contains(&command.operation.slot())
            && !matches!(command.operation, Operation::Call { args, .. } if Step::passes_holds(args))
    }

    /// Encodes the reply that tells a client which locks to wait for, after `commands` have run into a locked key.
    /// `commands` is one Redis call, or native commands on one slot.
    #[cold]
    pub(super) fn encode_locks_to_await(&mut self, commands: &[Command<'_>]) -> Option<ReplyBytes> {
        let (tables, first) =
            (&self.state.tables, commands.first().filter(|_| self.rules.locks_keys())?);
        self.slots_with_conflicts.insert(first.operation.slot());
        let wanted = match first.operation {
            _ if !self.has_reply_capacity() => return None,
            Operation::Call { .. } => std::mem::take(&mut self.reply_buffer),
            _ => {
                let keys = commands.iter().map(|it| it.operation.key());
                WantedLocks::for_keys(tables, keys, LockMode::Exclusive).into_bytes(tables)
            }
        };
        self.reply_bytes += wanted.len();
        Some(ReplyBytes::from(&wanted[..]))
    }

    #[cold]
    fn execute_within_budget(&mut self, operation: &Operation<'_>) -> Outcome {
        let budget = self.memory_budget();
        self.state.tables.begin_journal();
        let outcome = execute(&mut self.state.tables, operation);
        self.commit_if_within_budget(budget).map_or_else(|refusal| refusal, |()| outcome)
    }

    /// Keeps the changes of native-protocol commands if they fit `budget`. Otherwise undoes them and returns the failure.
    pub(super) fn commit_if_within_budget(&mut self, budget: MemoryBudget) -> Result<(), Outcome> {
        let tables = &mut self.state.tables;
        if let Err(oom) = budget.check_maxmemory(tables).and(budget.check(tables.memory(), true)) {
            tables.undo_journal();
            return Err(self.reject_for_memory(oom));
        }
        tables.commit_journal();
        Ok(())
    }

    pub(super) fn memory_budget(&self) -> MemoryBudget {
        let (before, others) =
            (self.state.tables.memory(), self.overhead_bytes + self.reply_bytes as u64);
        let mut budget =
            MemoryBudget::new(self.memory_limits.allowance, self.limits, before, others);
        budget.is_last_attempt =
            self.memory_limits.allowance.is_hard && self.rules.drains_when_full();
        if let Some(limit) = self.memory_limits.data_limit {
            budget.set_data_limit(limit, &self.state.tables);
        }
        budget
    }

    /// Records that a command was rolled back for lack of memory, and returns the status that defers or rejects it.
    fn reject_for_memory(&mut self, oom: OutOfMemory) -> Outcome {
        self.defers_later_commands = !self.memory_limits.record_shortage(oom);
        if self.defers_later_commands {
            self.state.tables.protect_keys_until_retry();
        }
        (if self.defers_later_commands { Status::WindowExceeded } else { Status::MemoryFull }, 0)
    }

    /// Returns whether another reply fits both the frame and the session's cache. Both limits scale with `reply_max`.
    const fn has_reply_capacity(&self) -> bool {
        let reply_max = self.limits.reply_max;
        self.reply_bytes + reply_max <= FRAME_REPLIES_MAX * reply_max / CALL_REPLY_MAX
            && self.session.replies_bytes()
                <= (SESSION_REPLIES_MAX * reply_max / CALL_REPLY_MAX) as u64
    }
}
