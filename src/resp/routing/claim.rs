//! One claim on the keys of the next commands of several pipelines, with a part in each of their groups.
//!
//! It waits for nobody. What a group refuses, or does not grant in time, ends the commands that go under it there.

use sunstar_base::call::push_argument;
use sunstar_base::locked_key::{LockedKey as Stake, bytes_of};
use sunstar_base::{ConnectionId, GroupId, Micros, SlotSet, Time};
use sunstar_client::{self as client, Outcome};
use sunstar_txn::{Answer, CLAIMED_MAX, Step as Kind};

use crate::connection::{DeferredCommand, Pending, Sequenced, Shape};
use crate::context::Context;
use crate::plan::Way;
use crate::planted::{Mistake, makes};

/// Bytes of the calls under one claim, about. They have to be logged before it lapses.
const BYTES_MAX: usize = 4 << 20;

/// Once one group has answered, its slots are unserved. The others then have so long, and some times as long as that one took.
const GRACE: Micros = Micros::from_millis(100);
const GRACE_FACTOR: u64 = 4;

/// No group has longer, or the commands might come after the claim has lapsed.
const PATIENCE: Micros = Micros::from_secs(1);

#[derive(Debug)]
pub(super) struct Claim {
    nonce: u64,
    began: Time,
    /// When it goes on with what it has; `None` once it has gone on.
    pub(super) deadline: Option<Time>,
    /// The pipelines, each with the parts of its commands.
    pub(super) members: Vec<(ConnectionId, Vec<usize>)>,
    asked: SlotSet,
    commands: usize,
    bytes: usize,
    parts: Vec<Part>,
}

#[derive(Debug)]
struct Part {
    group: GroupId,
    stakes: Vec<Stake>,
    /// Those that the group has not granted, once it has said so.
    refused: Option<Vec<Stake>>,
    phase: Phase,
    /// Its commands that have no outcome.
    in_flight: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Asking,
    /// The group may have a record.
    Answered,
    Releasing,
    Released,
}

impl Claim {
    pub(super) fn new(nonce: u64, now: Time) -> Self {
        let (members, asked, commands, bytes, parts) = Default::default();
        let deadline = Some(now + PATIENCE);
        Self { nonce, began: now, deadline, members, asked, commands, bytes, parts }
    }

    pub(super) const fn has_room(&self, commands: &[DeferredCommand]) -> bool {
        self.commands + commands.len() <= CLAIMED_MAX && self.bytes < BYTES_MAX
    }

    pub(super) fn add(
        &mut self,
        cx: &Context,
        connection: ConnectionId,
        commands: &[DeferredCommand],
    ) {
        let parts = commands.iter().map(|command| {
            let group = cx.view.group_of(command.slot());
            let at = self.parts.iter().position(|part| part.group == group).unwrap_or_else(|| {
                let (stakes, refused) = (Vec::new(), None);
                self.parts.push(Part {
                    group,
                    stakes,
                    refused,
                    phase: Phase::Asking,
                    in_flight: 0,
                });
                self.parts.len() - 1
            });
            self.parts[at].stakes.push(command.stake);
            self.asked.insert(command.slot());
            self.bytes += command.call.len();
            at
        });
        let parts = parts.collect();
        self.members.push((connection, parts));
        self.commands += commands.len();
    }

    pub(super) fn ask(&mut self, cx: &mut Context) {
        for (at, part) in self.parts.iter_mut().enumerate() {
            part.stakes.sort_unstable();
            part.stakes.dedup();
            let mut call = Kind::Claim.of_claim(self.nonce);
            push_argument(&mut call, &bytes_of(&part.stakes));
            part.send(cx, (self.nonce, at), &call);
        }
    }

    /// A part's claim or release has its outcome.
    pub(super) fn take(&mut self, part: usize, outcome: &Outcome<'_>, now: Time) {
        let part = &mut self.parts[part];
        part.phase = match (part.phase, outcome) {
            (Phase::Asking, Outcome::Applied(_) | Outcome::Unknown(_)) => Phase::Answered,
            _ => Phase::Released,
        };
        if let Outcome::Applied(applied) = outcome
            && let Some(Answer::Claimed(refused)) = Answer::read(applied.value)
        {
            part.refused = Some(refused);
            let grace = Micros(GRACE.0 + GRACE_FACTOR * now.since(self.began).0);
            self.deadline = self.deadline.map(|at| at.min(now + grace));
        }
    }

    /// Whether its commands are to be sent now.
    pub(super) fn is_decided(&self, now: Time) -> bool {
        let is_answered = || self.parts.iter().all(|part| part.phase != Phase::Asking);
        self.deadline.is_some_and(|at| at <= now || is_answered())
    }

    /// Cuts a member's parts off at its first command that is not granted, and counts the others as in flight.
    pub(super) fn admit(&mut self, commands: &[DeferredCommand], parts: &mut Vec<usize>) {
        let is_granted = |&(&part, command): &(&usize, &DeferredCommand)| {
            let refused = self.parts[part].refused.as_ref();
            refused.is_some_and(|all| {
                all.binary_search(&command.stake).is_err() || makes(Mistake::ClaimsIgnored)
            })
        };
        parts.truncate(parts.iter().zip(commands).take_while(is_granted).count());
        for &part in &*parts {
            self.parts[part].in_flight += 1;
        }
    }

    /// A command has its outcome. Returns whether it was the last one of its part.
    pub(super) fn end_command(&mut self, part: usize) -> bool {
        let part = &mut self.parts[part];
        part.in_flight -= 1;
        part.in_flight == 0
    }

    /// Releases the parts that no command needs any more.
    pub(super) fn release(&mut self, cx: &mut Context) {
        for (at, part) in self.parts.iter_mut().enumerate() {
            if self.deadline.is_none() && part.phase == Phase::Answered && part.in_flight == 0 {
                part.phase = Phase::Releasing;
                part.send(cx, (self.nonce, at), &Kind::Release.of_claim(self.nonce));
            }
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.deadline.is_none()
            && self.parts.iter().all(|it| it.phase == Phase::Released && it.in_flight == 0)
    }

    /// The slots that it has asked for, until it is over or for as long as a group that works needs for it.
    pub(super) const fn taken(&self) -> (&SlotSet, Time) {
        (&self.asked, Time(self.began.0 + 2 * GRACE.0))
    }
}

impl Part {
    /// The slot of the first stake keeps the record.
    fn send(&self, cx: &mut Context, (nonce, at): (u64, usize), call: &[u8]) {
        let slot = self.stakes[0].slot();
        let ticket = cx.submit(client::Command::CallSlot { slot, call, reads: false }, Some(slot));
        let shape =
            Shape::Sequenced(Sequenced::Claim(nonce, u32::try_from(at).expect("groups are few")));
        let pending = Pending { shape, ..cx.unawaited(Way::Write.on(slot)) };
        cx.put_in_flight(ticket.expect("a claim is short"), pending);
    }
}
