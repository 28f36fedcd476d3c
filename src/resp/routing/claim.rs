//! One claim on the slots of the next commands of several pipelines, with a part in each of their groups.
//!
//! It waits for nobody. What a group refuses, or does not grant in time, ends the commands that go under it there.

use sunstar_base::call::push_argument;
use sunstar_base::cross::{Answer, CLAIMED_MAX, Step as Kind, bytes_of};
use sunstar_base::{ConnectionId, GroupId, Micros, Mistake, Slot, SlotSet, Time, makes};
use sunstar_client::{self as client, Outcome};

use crate::connection::{DeferredCommand, Pending, Sequenced, Shape};
use crate::context::Context;
use crate::plan::Way;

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
    /// Of the map by which the parts were made.
    epoch: u64,
    /// When it goes on with what it has; `None` once it has gone on.
    pub(super) deadline: Option<Time>,
    /// The pipelines, each with the number of its commands.
    pub(super) members: Vec<(ConnectionId, usize)>,
    asked: SlotSet,
    granted: SlotSet,
    commands: usize,
    bytes: usize,
    parts: Vec<Part>,
}

#[derive(Debug)]
struct Part {
    group: GroupId,
    /// The first one keeps the record.
    slots: Vec<Slot>,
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
    pub(super) fn new(nonce: u64, cx: &Context) -> Self {
        let (now, epoch) = (cx.now, cx.view.map.epoch);
        let (members, asked, granted, commands, bytes, parts) = Default::default();
        let deadline = Some(now + PATIENCE);
        Self { nonce, began: now, epoch, deadline, members, asked, granted, commands, bytes, parts }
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
        self.members.push((connection, commands.len()));
        self.commands += commands.len();
        for &DeferredCommand { slot, ref call, .. } in commands {
            self.bytes += call.len();
            if self.asked.contains(slot) {
                continue;
            }
            self.asked.insert(slot);
            let group = cx.view.group_of(slot);
            match self.parts.iter_mut().find(|part| part.group == group) {
                Some(part) => part.slots.push(slot),
                None => self.parts.push(Part {
                    group,
                    slots: vec![slot],
                    phase: Phase::Asking,
                    in_flight: 0,
                }),
            }
        }
    }

    pub(super) fn ask(&self, cx: &mut Context) {
        for (part, number) in self.parts.iter().zip(0..) {
            let mut call = Kind::Claim.of_claim(self.nonce);
            push_argument(&mut call, &bytes_of(&part.slots));
            send(cx, (self.nonce, number), part.slots[0], &call);
        }
    }

    /// A part's claim or release has its outcome.
    pub(super) fn take(&mut self, part: u32, outcome: &Outcome<'_>, now: Time) {
        let part = &mut self.parts[part as usize];
        part.phase = match (part.phase, outcome) {
            (Phase::Asking, Outcome::Applied(_) | Outcome::Unknown(_)) => Phase::Answered,
            _ => Phase::Released,
        };
        if let Outcome::Applied(applied) = outcome
            && let Some(Answer::Claimed(refused)) = Answer::read(applied.value)
        {
            part.slots.iter().for_each(|&slot| self.granted.insert(slot));
            refused.into_iter().for_each(|slot| self.granted.remove(slot));
            let grace = Micros(GRACE.0 + GRACE_FACTOR * now.since(self.began).0);
            self.deadline = self.deadline.map(|at| at.min(now + grace));
        }
    }

    /// Whether its commands are to be sent now.
    pub(super) fn is_decided(&self, now: Time) -> bool {
        let is_answered = || self.parts.iter().all(|part| part.phase != Phase::Asking);
        self.deadline.is_some_and(|at| at <= now || is_answered())
    }

    /// Counts the first of these commands as in flight, as far as their slots are granted. Returns their parts.
    pub(super) fn admit(&mut self, cx: &Context, commands: &[DeferredCommand]) -> Vec<u32> {
        let mut parts = Vec::with_capacity(commands.len());
        for &DeferredCommand { slot, .. } in commands {
            if !self.granted.contains(slot) && !makes(Mistake::ClaimsIgnored) {
                break;
            }
            let (group, is_mapped) = (cx.view.group_of(slot), cx.view.map.epoch == self.epoch);
            let has_it =
                |it: &Part| if is_mapped { it.group == group } else { it.slots.contains(&slot) };
            let (part, number) = self
                .parts
                .iter_mut()
                .zip(0..)
                .find(|(it, _)| has_it(it))
                .expect("it was asked for");
            part.in_flight += 1;
            parts.push(number);
        }
        parts
    }

    /// A command has its outcome. Returns whether it was the last one of its part.
    pub(super) fn end_command(&mut self, part: u32) -> bool {
        let part = &mut self.parts[part as usize];
        part.in_flight -= 1;
        part.in_flight == 0
    }

    /// Releases the parts that no command needs any more.
    pub(super) fn release(&mut self, cx: &mut Context) {
        for (part, number) in self.parts.iter_mut().zip(0..) {
            if self.deadline.is_none() && part.phase == Phase::Answered && part.in_flight == 0 {
                part.phase = Phase::Releasing;
                send(cx, (self.nonce, number), part.slots[0], &Kind::Release.of_claim(self.nonce));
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

fn send(cx: &mut Context, (nonce, part): (u64, u32), slot: Slot, call: &[u8]) {
    let ticket = cx.submit(client::Command::CallSlot { slot, call, reads: false }, Some(slot));
    let shape = Shape::Sequenced(Sequenced::Claim(nonce, part));
    let pending = Pending { shape, ..cx.unawaited(Way::Write.on(slot)) };
    cx.put_in_flight(ticket.expect("a claim is short"), pending);
}
