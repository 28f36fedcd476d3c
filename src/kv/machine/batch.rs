//! Applying one session's commands exactly once: execute and remember, or answer from the session.

use std::collections::BTreeSet;

use sunstar_base::limits::{CALL_REPLY_MAX, FRAME_REPLIES_MAX, SESSION_REPLIES_MAX};
use sunstar_base::stage::Owner;
use sunstar_base::{GroupId, Index, Rules, Sequence, SessionId, Slot, sources};
use sunstar_store::allocation::STEP_MAX;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{AHEAD, Intent, fetch_for_calls};
use sunstar_store::table::Located;
use sunstar_txn::{FOREIGN, Step};

use super::{Content, Machine, SUSPENDED};
use crate::api::allowance::{Allowance, DataLimit, Grant, Room, Shortage};
use crate::api::command::{Answer, Command, Operation, Place, SessionError, Status};
use crate::api::limits::Limits;
use crate::api::reply_bytes::ReplyBytes;
use crate::calls::keyspace::{Bounds, Origin};
use crate::commands::entry;
use crate::commands::native::direct;
use crate::commands::native::execute::{Outcome, execute, execute_at};
use crate::locks::queue::WantedKeys;
use crate::planted::{PlantedBug, is_planted};
use crate::state::State;
use crate::state::applied::Applied;
use crate::state::session::{Recall, Remembered, Session, Sums};

/// How many expired keys each command removes, beyond those that its entry does. A command usually sets one key, so expired
/// keys cannot pile up.
const DUE_PER_COMMAND: usize = 2;

/// The reply to a call that is skipped. Sessions remember it, so replicas of all releases must have the same bytes.
const SKIPPED: &[u8] =
    b"-ERR not executed: an operator had this command skipped, because it crashed the server\r\n";

/// The outcome of a command whose slot is here, and that has met a lock.
pub(super) const LOCKED: Outcome = (Status::WrongSlot, 1);

/// Commands of one session within one entry.
pub struct Batch<'a> {
    pub(super) state: &'a mut State,
    pub(super) session: &'a mut Session,
    /// The totals of all sessions, kept up to date.
    pub(super) sums: &'a mut Sums,
    /// The index of the entry.
    pub(super) index: Index,
    /// The group whose log has the entry.
    group: GroupId,
    /// The rules under which the entry is applied.
    rules: Rules,
    grant: &'a mut Grant,
    limits: &'a Limits,
    /// The bytes of sessions and metadata when the batch began.
    other_bytes: u64,
    /// See [`Room::safe_bytes`].
    safe_bytes: u64,
    /// The bytes of the replies to the batch's calls so far. One frame must hold them all.
    replied: usize,
    /// A command was put off for lack of memory or of a script's source, so the commands after it are not executed either.
    is_full: bool,
    /// The last command could not run here and now, or followed one that could not.
    is_stopped: bool,
    /// Whether the command at a place follows the one before it.
    follows: &'a dyn Fn(Place) -> bool,
    /// The slots in which a command of the current stream has met a lock. Its later commands there must not overtake that one.
    locked_slots: BTreeSet<Slot>,
    /// Whether the command at a place begins another stream of commands, which keeps no order with those before it.
    is_apart: &'a dyn Fn(Place) -> bool,
    /// The owner of the batch's staged pieces, if its client takes long replies.
    owner: Option<Owner>,
    /// The length beyond which the batch's calls may not extend a string.
    string_max: usize,
    /// Storage that each call reuses for its reply.
    buffer: Vec<u8>,
}

impl Machine {
    /// Begins a batch of commands of one session, all of whose results below `lowest_awaited` are
    /// forgotten.
    ///
    /// # Errors
    /// [`SessionError::Expired`] if the session is not, or no longer, open.
    pub fn begin_batch(
        &mut self,
        session: SessionId,
        lowest_awaited: Sequence,
    ) -> Result<Batch<'_>, SessionError> {
        let (Applied { index, timestamp, version, .. }, group) = (self.applied, self.group);
        let Content { sessions, state } = self.content.as_deref_mut().expect(SUSPENDED);
        let (held, metadata) = (sessions.bytes_beside(session), self.metadata.bytes().len() as u64);
        let (session, sums) = sessions.begin_batch(session, lowest_awaited, timestamp)?;
        let other_bytes = held + session.bytes() + metadata;
        let mut safe_bytes = Room::safe_bytes(self.grant.allowance, other_bytes);
        if let Some(limit) = self.grant.data_limit {
            let bytes_max = state.tables.bytes().saturating_add(limit.growth_max(&state.tables));
            safe_bytes =
                safe_bytes.min(Room::safe_bytes(Allowance { bytes_max, is_final: true }, 0));
        }
        Ok(Batch {
            state,
            session,
            sums,
            index,
            group,
            rules: version.rules(),
            safe_bytes,
            grant: &mut self.grant,
            limits: if version.rules().meters_calls() { &self.limits } else { &Limits::STANDARD },
            other_bytes,
            replied: 0,
            is_full: false,
            is_stopped: false,
            follows: &|_| false,
            locked_slots: BTreeSet::new(),
            is_apart: &|_| false,
            owner: None,
            string_max: usize::MAX,
            buffer: Vec::new(),
        })
    }
}

impl<'a> Batch<'a> {
    /// From cluster version 5 on, a command that `follows` another is put off if that one cannot run here and now.
    pub fn set_chains(&mut self, follows: &'a dyn Fn(Place) -> bool) {
        if self.rules.stops_chains() && !is_planted(PlantedBug::ChainGoesOn) {
            self.follows = follows;
        }
    }

    /// Commands on one slot keep their order, except that one which `is_apart` keeps none with those before it.
    pub fn set_streams(&mut self, is_apart: &'a dyn Fn(Place) -> bool) {
        self.is_apart = is_apart;
    }

    /// Lets the batch's client take long replies, if it names their `owner`.
    pub const fn set_owner(&mut self, owner: Option<Owner>) {
        self.owner = owner;
    }

    /// Forbids the batch's calls to extend a string beyond `bytes`, from cluster version 4 on.
    pub fn limit_strings(&mut self, bytes: usize) {
        if self.rules.has_long_values() {
            self.string_max = bytes;
        }
    }

    /// Executes commands, as [`apply`](Self::apply) does each, and gives every one's answer to `tell`. `first`: the
    /// place of the first.
    ///
    /// # Panics
    /// If `first` is not in the entry that was begun.
    pub fn apply_all<'c>(
        &mut self,
        first: Place,
        commands: impl Iterator<Item = Option<Command<'c>>>,
        mut tell: impl FnMut(Option<Command<'c>>, Answer),
    ) {
        let (mut commands, mut place) = (commands.fuse(), first);
        let (mut next, mut located) = ([None; AHEAD], [Located::default(); AHEAD]);
        loop {
            // Most frames of a busy client with many groups have a command or two, so the loop does no work for unused places.
            let mut count = 0;
            for ((next, at), command) in next.iter_mut().zip(&mut located).zip(&mut commands) {
                *next = command;
                *at = command.map_or_else(Located::default, |it| it.operation.locate());
                count += 1;
            }
            if count > 1 {
                let call_at = |at: usize| match next[at] {
                    Some(Command { operation: Operation::Call { call, .. }, .. }) => call,
                    _ => &[],
                };
                fetch_for_calls(&self.state.tables, &located[..count], Intent::Write, &call_at);
            }
            for (command, at) in next[..count].iter().zip(&located) {
                tell(*command, self.apply_at(place, *command, *at));
                place.position += 1;
            }
            if count < AHEAD {
                return;
            }
        }
    }

    /// Executes a command, unless the session has seen its sequence: then the answer is what the
    /// session remembers. `None` stands for a command of unknown kind.
    ///
    /// # Panics
    /// If `place` is not in the entry that was begun.
    pub fn apply(&mut self, place: Place, command: Option<Command<'_>>) -> Answer {
        let at = command.map_or_else(Located::default, |it| it.operation.locate());
        self.apply_at(place, command, at)
    }

    /// Refuses a command that [`apply`](Self::apply) would execute: a call with an error, any other as
    /// [`Status::Aborted`]. The session remembers that, so no copy of it is executed. All replicas must skip the same.
    ///
    /// # Panics
    /// If `place` is not in the entry that was begun.
    #[cold]
    pub fn skip(&mut self, place: Place, command: Option<Command<'_>>) -> Answer {
        assert!(place.index == self.index, "{place:?} skipped in entry {}", self.index);
        let is_new = |it: &Command<'_>| matches!(self.session.recall(it.sequence), Recall::New);
        let Some(Command { sequence, operation }) = command.filter(is_new) else {
            return self.apply(place, command);
        };
        let reply = matches!(operation, Operation::Call { .. }).then(|| ReplyBytes::from(SKIPPED));
        let status = if reply.is_some() { Status::Ok } else { Status::Aborted };
        let result = Remembered { number: 0, index: place.index, position: place.position, status };
        self.remember(sequence, result, reply.as_ref());
        Answer { reply, ..result.answer(false) }
    }

    /// Like [`Self::apply`], with the location `at` of the command's key already computed.
    fn apply_at(&mut self, place: Place, command: Option<Command<'_>>, at: Located) -> Answer {
        assert!(place.index == self.index, "{place:?} applied in entry {}", self.index);
        let refused = |status| Answer::refused(status, place);
        let Some(command) = command else { return refused(Status::UnknownCommand) };
        let mut execute_again = || {
            let (status, number) = execute(&mut self.state.tables, &command.operation);
            Answer { number, ..Answer::refused(status, place) }
        };
        match self.session.recall(command.sequence) {
            Recall::New => self.execute(place, &command, at),
            Recall::Known(_) if is_planted(PlantedBug::RetryExecuted) => execute_again(),
            Recall::Known(result) if is_planted(PlantedBug::RepeatedElsewhere) => {
                Answer { place, ..result.answer(true) }
            }
            Recall::Known(result) => {
                let reply = self.session.reply(command.sequence).cloned();
                self.replied += reply.as_ref().map_or(0, |reply| reply.len());
                Answer { reply, ..result.answer(true) }
            }
            Recall::Forgotten if is_planted(PlantedBug::ForgottenExecuted) => execute_again(),
            Recall::Forgotten => refused(Status::Forgotten),
            Recall::WindowExceeded => refused(Status::WindowExceeded),
        }
    }

    fn execute(&mut self, place: Place, command: &Command<'_>, at: Located) -> Answer {
        let is_call = matches!(command.operation, Operation::Call { .. });
        self.is_full |= is_call && !self.has_room();
        let noted = self.state.tables.changes_mut().map_or(0, |changes| changes.position());
        self.is_stopped = self.is_stopped && (self.follows)(place)
            || !self.locked_slots.is_empty() && self.would_overtake(place, command);
        let (outcome, reply) = match command.operation {
            // The refusal is remembered: a copy that comes late, when there is room, must not be executed either.
            _ if self.is_full || self.is_stopped => ((Status::WindowExceeded, 0), None),
            Operation::Call { slot, call }
                if self.surely_fits(call)
                    && let Some(reply) =
                        direct::maybe_execute(&mut self.state.tables, slot, call) =>
            {
                ((Status::Ok, 0), Some(reply))
            }
            Operation::Call { slot, call } => {
                let origin = Origin { group: self.group, place };
                let bounds = Bounds { origin, limits: self.limits, room: self.room() };
                let Self { state, owner, string_max, buffer, .. } = self;
                match entry::execute(state, slot, *owner, *string_max, call, bounds, buffer) {
                    Ok(Status::Ok) => ((Status::Ok, 0), Some(ReplyBytes::from(&self.buffer[..]))),
                    Ok(Status::WindowExceeded) => {
                        self.is_full = true;
                        ((Status::WindowExceeded, sources::MISSING), None)
                    }
                    Ok(Status::WrongSlot) => {
                        ((Status::WrongSlot, self.state.tables.owns(slot).into()), None)
                    }
                    Ok(status) => ((status, 0), None),
                    Err(shortage) => (self.without_room(shortage), None),
                }
            }
            ref operation
                if self.state.tables.bytes() + 2 * operation.size() as u64 <= self.safe_bytes =>
            {
                (execute_at(&mut self.state.tables, operation, at), None)
            }
            ref operation => (self.execute_near_limit(operation), None),
        };
        self.is_stopped |= outcome.0 == Status::WrongSlot || reply.as_deref() == Some(FOREIGN);
        let looked_up = if is_call { self.state.lookups.take().number() } else { 0 };
        let (Place { index, position }, (status, number)) = (place, outcome);
        if let Some(changes) = self.state.tables.changes_mut() {
            changes.made_by((self.group, index, position), noted);
        }
        if self.rules.removes_due_keys_per_command() && !is_planted(PlantedBug::DueKeysPileUp) {
            self.state.tables.remove_due(DUE_PER_COMMAND);
        }
        let result = Remembered { number, index, position, status };
        self.remember(command.sequence, result, reply.as_ref());
        // The count of lookups and the keys to wait for are reported once, and not remembered.
        let reply = if outcome == LOCKED { self.wanted_by(&[*command]) } else { reply };
        Answer { reply, number: number | looked_up, ..result.answer(false) }
    }

    #[inline]
    fn remember(&mut self, sequence: Sequence, result: Remembered, reply: Option<&ReplyBytes>) {
        self.sums.remember(self.session, sequence, result);
        if let Some(reply) = reply {
            self.replied += reply.len();
            self.sums.remember_reply(self.session, sequence, reply.clone());
        }
    }

    /// Whether a call meets no limit if it stores no more than its arguments, under one key.
    #[inline]
    fn surely_fits(&self, call: &[u8]) -> bool {
        let (tables, growth) = (&self.state.tables, 2 * call.len() as u64);
        let fits_data = |limit: DataLimit| growth + 2 * STEP_MAX <= limit.growth_max(tables);
        self.rules.undoes_calls()
            && self.limits.work_max >= direct::WORK_MAX
            && tables.bytes() + self.replied as u64 + growth <= self.safe_bytes
            && self.grant.data_limit.is_none_or(fits_data)
    }

    #[cold]
    fn would_overtake(&mut self, place: Place, command: &Command<'_>) -> bool {
        if (self.is_apart)(place) {
            self.locked_slots.clear();
        }
        self.locked_slots.contains(&command.operation.slot())
            && !matches!(command.operation, Operation::Call { call, .. } if Step::passes_holds(call))
    }

    /// Returns what the client must wait for after one call, or native commands on one slot, have met a lock.
    #[cold]
    pub(super) fn wanted_by(&mut self, commands: &[Command<'_>]) -> Option<ReplyBytes> {
        let (tables, first) =
            (&self.state.tables, commands.first().filter(|_| self.rules.locks_keys())?);
        self.locked_slots.insert(first.operation.slot());
        let wanted = match first.operation {
            _ if !self.has_room() => return None,
            Operation::Call { .. } => std::mem::take(&mut self.buffer),
            _ => WantedKeys::of_keys(
                tables,
                commands.iter().map(|it| it.operation.key()),
                LockMode::Exclusive,
            )
            .into_bytes(tables),
        };
        self.replied += wanted.len();
        Some(ReplyBytes::from(&wanted[..]))
    }

    #[cold]
    fn execute_near_limit(&mut self, operation: &Operation<'_>) -> Outcome {
        let room = self.room();
        self.state.tables.begin_journal();
        let outcome = execute(&mut self.state.tables, operation);
        self.commit_within(room).map_or_else(|refusal| refusal, |()| outcome)
    }

    /// Ends the journal of commands that are no calls: commits them if they fit `room`, or else undoes them and
    /// returns their outcome.
    pub(super) fn commit_within(&mut self, room: Room) -> Result<(), Outcome> {
        let tables = &mut self.state.tables;
        if let Err(shortage) = room.check_data(tables).and(room.check(tables.bytes(), true)) {
            tables.undo();
            return Err(self.without_room(shortage));
        }
        tables.commit();
        Ok(())
    }

    /// What the entry's allowance and limit leave to the next command.
    pub(super) fn room(&self) -> Room {
        let (before, others) = (self.state.tables.bytes(), self.other_bytes + self.replied as u64);
        let mut room = Room::new(self.grant.allowance, self.limits, before, others);
        room.is_last_chance = self.grant.allowance.is_final && self.rules.drains_when_full();
        if let Some(limit) = self.grant.data_limit {
            room.limit_data(limit, &self.state.tables);
        }
        room
    }

    /// The outcome of a command that was undone for want of memory.
    fn without_room(&mut self, shortage: Shortage) -> Outcome {
        self.is_full = !self.grant.note(shortage);
        if self.is_full {
            self.state.tables.spare_used_keys();
        }
        (if self.is_full { Status::WindowExceeded } else { Status::MemoryFull }, 0)
    }

    /// Whether another call's reply can be remembered, and sent with those before it. Both bounds shrink with the
    /// limit of one reply.
    const fn has_room(&self) -> bool {
        let reply_max = self.limits.reply_max;
        self.replied + reply_max <= FRAME_REPLIES_MAX * reply_max / CALL_REPLY_MAX
            && self.session.replies_bytes()
                <= (SESSION_REPLIES_MAX * reply_max / CALL_REPLY_MAX) as u64
    }
}
