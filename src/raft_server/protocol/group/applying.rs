//! Executes the merged entries, a little in each turn.
//!
//! A host that applies hears no heartbeat and sends none. So a turn ends after some bytes of entries, or after some time,
//! which may be in the middle of an entry. Reads and snapshots wait for the end of that entry.

use sunstar_base::{Bytes, WallTime};
use sunstar_merge::{Content, Merged};
use sunstar_raft::Configuration;

use super::Desk;
use super::commands::Reply;
use super::replica::Replica;
use crate::api::error::{Error, Reason};
use crate::api::machine::Position;
use crate::protocol::context::Context;
use crate::protocol::payload::{Commands, Payload};

/// Bytes of entries that a group applies in one turn, about.
const TURN_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Applying {
    /// The turn that the next two fields are about. A group may advance several times in it.
    turn: u64,
    /// Bytes that may still be applied. If none are left, entries may be ready that must wait for the next turn.
    budget: usize,
    /// Whether the turn before had none left.
    was_spent: bool,
    begun: Option<Begun>,
}

/// An entry of which some commands are not executed yet.
struct Begun {
    payload: Bytes,
    /// The bytes of those commands, which end the payload.
    rest: usize,
    time: WallTime,
    replies: std::vec::IntoIter<Reply>,
}

impl Applying {
    pub(super) fn begin_turn(&mut self, context: &Context) {
        if self.turn != context.turn {
            (self.turn, self.was_spent, self.budget) = (context.turn, self.budget == 0, TURN_BYTES);
        }
    }

    /// Lets the callers of `enqueue` run before their commands are executed. Never twice in a row, or nothing might be.
    pub(super) fn give_way(&mut self) {
        if !self.was_spent {
            self.budget = 0;
        }
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.budget == 0
    }

    /// Whether the state lacks part of the last entry that the merge has handed out.
    pub(super) fn is_within_entry(&self) -> bool {
        self.begun.is_some()
    }

    /// The rest of the entry is not executed here: the server ends, or a snapshot has replaced the state.
    pub(super) fn close(&mut self, reason: &Reason) {
        for mut reply in self.begun.take().into_iter().flat_map(|begun| begun.replies) {
            reply.answer_place();
            reply.fail(Error::Unknown(reason.clone()));
        }
    }
}

impl Replica {
    /// Applies as much as this turn may, and answers the reads that it allows.
    pub(super) fn apply(&mut self, context: &mut Context, desk: &mut Desk) -> Result<(), Reason> {
        if self.applying.budget > 0
            && let Some(begun) = self.applying.begun.take()
        {
            self.execute(context, begun);
            // Otherwise every turn of a slow machine might end within an entry, and no read or snapshot would get its turn.
            self.applying.budget = 0;
        }
        while self.applying.budget > 0
            && let Some(merged) = self.merge.take_merged(context.wall)
        {
            self.apply_entry(context, desk, merged)?;
        }
        if !self.applying.is_within_entry() {
            desk.reads.answer(|lane, index| {
                matches!(self.merge.read_index(self.id.with_lane(lane), index), Ok(Some(_)))
            });
        }
        Ok(())
    }

    fn apply_entry(
        &mut self,
        context: &mut Context,
        desk: &mut Desk,
        Merged { lane, entry, .. }: Merged,
    ) -> Result<(), Reason> {
        self.applying.budget = self.applying.budget.saturating_sub(entry.cost());
        self.snapshots.count_applied(entry.cost());
        match entry.content {
            Content::Commands(payload) => {
                let decoded = Payload::decode(&payload)?;
                let mut replies = desk.commands.take_replies(&payload).into_iter();
                match decoded {
                    Payload::Change(change) => self.apply_change(context, change, replies.next()),
                    Payload::Commands(commands) => {
                        let (rest, time) = (commands.bytes(), entry.timestamp);
                        self.execute(context, Begun { payload, rest, time, replies });
                    }
                }
            }
            Content::Configuration(bytes) => {
                let merged = Configuration::decode(&bytes).expect("Raft has checked it");
                self.lanes[lane.lane() as usize].merged = merged;
                self.steering.unsettle();
            }
            Content::Nothing | Content::AddLane(_) | Content::RemoveLane(_) => {}
        }
        Ok(())
    }

    /// Executes at least one command, and keeps the rest of the entry if the turn's time is over.
    fn execute(&mut self, context: &Context, mut entry: Begun) {
        let mut commands = Commands::last_of(&entry.payload, entry.rest);
        for command in commands.by_ref() {
            self.commands += 1;
            let done = match entry.replies.next() {
                Some(Reply::Output(done)) => Some(done),
                Some(mut other) => {
                    other.answer_place();
                    None
                }
                None => None,
            };
            self.machine.apply(command, Position { index: self.commands, time: entry.time }, done);
            if context.is_turn_overdue() {
                self.applying.budget = 0;
                break;
            }
        }
        entry.rest = commands.bytes();
        self.applying.begun = Some(entry).filter(|entry| entry.rest > 0);
    }
}
