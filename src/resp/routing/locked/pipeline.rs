//! One connection's locked batch, and how its next commands can go without losing their order.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index, Slot, sources};
use sunstar_client::core::Tail;
use sunstar_client::{self as client, Applied};
use sunstar_txn::{Answer, Step as Kind};

use crate::connection::{Pending, Queue, Queued, Sequenced, Shape, WINDOW_MIN};
use crate::context::Context;
use crate::plan::Way;
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{Answered, Failure};

/// Up to this many runs of commands on one slot each are sent in turn, which takes hardly more rounds than a lock.
const SERIAL_MAX: usize = 3;

/// Commands with their outcomes.
pub(super) type Replies = Vec<(Pending, Answered)>;

/// How a pipeline's next commands are sent, and how many of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Course {
    /// The commands have one slot, and all read or all write, so they need no lock.
    Plain(usize),
    /// The commands only read, and their replies are accepted as far as their keys have not changed lately.
    Aged(usize),
    /// The commands' keys are locked first.
    Locked(usize),
}

/// The state of a locked batch beside its connection's queue.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// How many calls of this round have no outcome.
    pub(super) in_flight: usize,
    /// Whether an earlier round has got a command through.
    has_begun: bool,
    /// How many locks in a row have let few commands through.
    refusals: u8,
    /// Runs of one slot to send without locks, after a lock that has waited its turn was refused too.
    unlocked_runs: usize,
    /// A group does not support aged reads yet. It takes up a cluster version a moment after the gateway hears of it.
    is_early: bool,
    /// The commands that this round has taken from the queue, as they were admitted.
    sent: Vec<Pending>,
    /// The nonce of this round's lock, and for each command in `sent` the part of the lock that covers it.
    locked: Option<(u64, Vec<usize>)>,
    /// How many aged reads this round has sent, and how many of them were accepted. The others are still in the queue.
    aged: usize,
    counted: usize,
    /// The aged reads that may still be accepted.
    ages: VecDeque<Age>,
}

/// The state of an aged read: a read whose reply also says in which entry its keys last changed.
#[derive(Debug)]
struct Age {
    /// An entry of the read's group that was committed before any of the round's reads was sent.
    known: (GroupId, Index),
    /// The hits and misses that the read's outcome has reported.
    lookups: i64,
    reply: Option<Answered>,
}

impl Pipeline {
    /// A command of this round as it was admitted, and the nonce and the part of its lock.
    pub(super) fn command(&self, at: usize) -> (Pending, Option<(u64, usize)>) {
        (self.sent[at], self.locked.as_ref().map(|(nonce, parts)| (*nonce, parts[at])))
    }

    /// Whether the next lock waits its turn in the groups' queues. Such a lock takes three rounds and is seldom shared, so
    /// a single refusal, which is mostly by chance, is not enough.
    pub(super) const fn is_starved(&self) -> bool {
        self.refusals >= 2
    }

    /// Chooses how the next round is sent. The queue must have a command, and none may be in flight.
    pub(super) fn choose(&mut self, cx: &Context, queue: &mut Queue) -> Course {
        let window = before_outage(cx, queue.window());
        let mut runs = window.chunk_by(|a, b| a.slot == b.slot && a.reads() == b.reads());
        let first = runs.next().map_or(0, <[_]>::len);
        let reads = window.iter().take_while(|it| it.reads()).count();
        // Reads that need no lock are worth a round of their own if they are all there is, or many.
        let is_worth_round = reads == window.len() || reads >= WINDOW_MIN || self.unlocked_runs > 0;
        if self.is_early {
            Course::Plain(first)
        } else if reads > first && is_worth_round {
            Course::Aged(reads)
        } else if self.unlocked_runs == 0
            && cx.rules.has_locked_batches()
            && runs.nth(SERIAL_MAX - 1).is_some()
        {
            Course::Locked(window.len())
        } else {
            self.unlocked_runs = self.unlocked_runs.saturating_sub(1);
            Course::Plain(first)
        }
    }

    pub(super) fn send_plain(&mut self, cx: &mut Context, queue: &mut Queue, count: usize) {
        cx.calls.core.share_stream(true);
        self.send_first(cx, queue, &[], count, Queued::reads);
        cx.calls.core.share_stream(false);
    }

    /// Sends the first `count` commands as aged reads. `known`: the last entry that the gateway has seen of a group.
    pub(super) fn send_aged(
        &mut self,
        cx: &mut Context,
        queue: &mut Queue,
        count: usize,
        known: impl Fn(GroupId) -> Index,
    ) {
        let head = Kind::Age.head();
        queue.begin_round(cx.now);
        (self.aged, self.in_flight) = (count, count);
        for (at, command) in queue.iter().take(count).enumerate() {
            let group = cx.view.group_of(command.slot);
            self.ages.push_back(Age { known: (group, known(group)), lookups: 0, reply: None });
            send(cx, Sequenced::Aged(at), command, &head, queue.call_of(command), true);
        }
    }

    /// Sends the commands that were granted, of the `asked` ones: one for each of `parts`. A read of a slot that
    /// `is_written` under the same lock goes through the log, where it keeps its place among those writes.
    pub(super) fn send_locked(
        &mut self,
        cx: &mut Context,
        queue: &mut Queue,
        nonce: u64,
        parts: Vec<usize>,
        asked: usize,
        is_written: impl Fn(Slot) -> bool,
    ) {
        let (head, count) = (Kind::Within.of_claim(nonce), parts.len());
        queue.note_tried(asked, asked - count);
        let is_refused = count < asked && count <= SERIAL_MAX;
        self.unlocked_runs = if is_refused && self.is_starved() { SERIAL_MAX + 1 } else { 0 };
        self.refusals = if is_refused && !self.is_starved() { self.refusals + 1 } else { 0 };
        self.locked = Some((nonce, parts));
        self.send_first(cx, queue, &head, count, |it| it.reads() && !is_written(it.slot));
    }

    /// Sends the first `count` commands behind `head`, each as a read if it `stays_out` of the log.
    fn send_first(
        &mut self,
        cx: &mut Context,
        queue: &mut Queue,
        head: &[u8],
        count: usize,
        stays_out: impl Fn(&Queued) -> bool,
    ) {
        queue.begin_round(cx.now);
        self.in_flight = count;
        self.sent.reserve(count);
        for at in 0..count {
            let command = queue.pop().expect("the round was chosen from the queue");
            let call = queue.call_of(&command);
            send(cx, Sequenced::Command(at), &command, head, call, stays_out(&command));
            self.sent.push(command.pending);
        }
    }

    /// Notes where an aged read was applied. If another group has answered than expected, no known entry helps.
    pub(super) fn note_applied(&mut self, at: usize, applied: &Applied<'_>) {
        let Some(age) = self.ages.get_mut(at - self.counted) else { return };
        age.lookups = applied.number;
        if age.known.0 != applied.place.group {
            age.known.1 = Index::ZERO;
        }
    }

    /// Takes the reply to an aged read, and gives out the accepted ones at once, so that they do not pile up. Returns
    /// their lookups.
    ///
    /// Replies whose keys were old were all true when the reads were sent. The first other one was true later, so it is
    /// accepted too. Later reads are repeated.
    pub(super) fn keep(
        &mut self,
        queue: &mut Queue,
        at: usize,
        reply: Answered,
        replies: &mut Replies,
    ) -> i64 {
        let Some(age) = self.ages.get_mut(at - self.counted) else { return 0 };
        age.reply = Some(reply);
        let mut all_lookups = 0;
        while let Some(Age { known, lookups, reply: Some(reply) }) =
            self.ages.pop_front_if(|it| it.reply.is_some())
        {
            if reply.as_ref().is_err_and(Failure::is_unknown_call) {
                self.is_early = true;
                self.ages.clear();
                break;
            }
            let mut is_old = true;
            let reply = reply.map(|bytes| match Answer::read(&bytes) {
                Some(Answer::Stamped(changed, reply)) => {
                    is_old = changed <= known.1.0 || is_planted(PlantedBug::AgesIgnored);
                    bytes.share(reply)
                }
                _ => bytes,
            });
            let command = queue.pop().expect("an aged read stays until it counts");
            replies.push((command.pending, reply));
            (self.counted, all_lookups) = (self.counted + 1, all_lookups + lookups);
            if !is_old {
                self.ages.clear();
            }
        }
        all_lookups
    }

    /// Ends a round that has nothing in flight: adapts the window, and fails the commands that an outage would stop.
    pub(super) fn end_round(&mut self, cx: &Context, queue: &mut Queue, replies: &mut Replies) {
        // The first reads may have failed only because the gateway had not heard of their groups for a while.
        if self.aged > 0 && self.has_begun {
            queue.note_tried(self.aged, self.aged - self.counted);
        }
        self.has_begun |= self.counted + self.sent.len() > 0;
        (self.aged, self.counted, self.locked) = (0, 0, None);
        self.sent.clear();
        let hit = queue.end_round(&cx.view).into_iter();
        replies.extend(hit.map(|(it, rejection)| (it.pending, Err(Failure::Rejected(rejection)))));
    }
}

/// Submits a queued command's `call` behind `head`.
fn send(
    cx: &mut Context,
    what: Sequenced,
    command: &Queued,
    head: &[u8],
    call: &[u8],
    reads: bool,
) {
    let &Queued { pending, slot, .. } = command;
    let ticket = if let Some((_, rest)) = sources::split(call) {
        // Sources stay in front, where the client core leaves out those that the group has.
        let whole = [&call[..call.len() - rest.len()], head, rest].concat();
        cx.submit(client::Command::CallSlot { slot, call: &whole, reads }, Some(slot))
    } else {
        let write = |frame: &mut Vec<u8>| frame.extend_from_slice(call);
        let begun = client::Command::CallSlot { slot, call: head, reads };
        cx.submit_with_tail(begun, Some(&Tail::new(call.len(), &write)), Some(slot))
    };
    let way = if command.reads() && !reads { Way::LoggedRead } else { pending.reach.way };
    let pending = Pending { shape: Shape::Sequenced(what), reach: way.on(slot), ..pending };
    cx.put_in_flight(ticket.expect("a locked batch has only short calls"), pending);
}

/// The commands before the first whose group seems down, or those on that command's slot if it comes first. A lock would
/// keep keys of healthy groups from others while it waits for that group.
fn before_outage<'a>(cx: &Context, commands: &'a [Queued]) -> &'a [Queued] {
    if cx.outages.is_empty() {
        return commands;
    }
    let count = match commands.iter().position(|it| cx.seems_down(it.slot)) {
        Some(0) => commands.iter().take_while(|it| it.slot == commands[0].slot).count(),
        position => position.unwrap_or(commands.len()),
    };
    &commands[..count]
}
