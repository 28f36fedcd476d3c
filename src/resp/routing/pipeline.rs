//! The deferred commands of one connection, and how the next of them can go without losing their order.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::{GroupId, Index, Slot, Time, sources};
use sunstar_client::{self as client, Applied, Rejection};
use sunstar_kv::KeyLock;
use sunstar_txn::{Answer, Step as Kind};

use crate::connection::{BURST_MAX, Deferred, DeferredCommand, Pending, Sequenced, Shape};
use crate::context::Context;
use crate::plan::Way;
use crate::planted::{Mistake, makes};
use crate::protocol::{Answered, Failure};

/// So many stretches of one slot go one after another, which takes hardly more rounds than a lock.
const SERIAL_MAX: usize = 3;

/// Commands that are locked or read together, at least, after some have not got through.
const WINDOW_MIN: usize = 8;

/// Bytes of calls that go together, about.
const WINDOW_BYTES: usize = 1 << 20;

/// Commands with their replies, or the errors that are told of them.
pub(super) type Replies = Vec<(Pending, Answered)>;

/// How the next commands go, and how many of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Course {
    /// They have one slot, and all read or all write.
    Plain(usize),
    /// They only read, and their replies count as far as the keys are old enough.
    Aged(usize),
    /// Their keys are locked first.
    Locked(usize),
}

#[derive(Debug)]
pub(super) struct Pipeline {
    deferred: Deferred,
    /// The commands before this one are answered or in flight.
    next: usize,
    /// How many are in flight, and since when.
    pub(super) in_flight: usize,
    pub(super) sent_at: Time,
    /// Commands that are tried together, at most.
    window: usize,
    /// Its last lock was refused early, so the next one waits for its turn.
    is_starved: bool,
    /// So many stretches are to go plain, because a lock has not paid.
    plain: usize,
    /// A group does not know ages. It takes up a cluster version a moment after a gateway hears of it.
    is_early: bool,
    /// The aged reads of this round, and what is known of those from `next` on that may still count.
    aged: Option<Range<usize>>,
    ages: VecDeque<Age>,
    /// The lock of those in flight, with the part that each is in. The last of them is the one before `next`.
    pub(super) locked: Option<(u64, Vec<usize>)>,
    /// A command on this slot has waited in vain. Those behind it that need the same would each wait as long.
    pub(super) outage: Option<(Slot, Rejection)>,
}

/// What is known of an aged read.
#[derive(Debug)]
struct Age {
    /// An entry of its group that was committed before any of these reads was sent.
    known: (GroupId, Index),
    /// The hits and misses that its outcome has told.
    lookups: i64,
    reply: Option<Answered>,
}

impl Pipeline {
    pub(super) const fn new(deferred: Deferred) -> Self {
        Self {
            deferred,
            next: 0,
            in_flight: 0,
            sent_at: Time(0),
            window: BURST_MAX,
            is_starved: false,
            plain: 0,
            is_early: false,
            aged: None,
            ages: VecDeque::new(),
            locked: None,
            outage: None,
        }
    }

    pub(super) fn command(&self, at: usize) -> &DeferredCommand {
        &self.deferred.commands[at]
    }

    /// The commands that are not sent.
    pub(super) fn rest(&self) -> &[DeferredCommand] {
        &self.deferred.commands[self.next..]
    }

    pub(super) fn keys_of(&self, command: &DeferredCommand) -> &[KeyLock] {
        &self.deferred.keys[command.keys.clone()]
    }

    pub(super) const fn is_starved(&self) -> bool {
        self.is_starved
    }

    pub(super) fn is_over(&self) -> bool {
        self.in_flight == 0 && self.rest().is_empty()
    }

    /// The lock and the part of it that a command in flight has used.
    pub(super) fn lock_of(&self, at: usize) -> Option<(u64, usize)> {
        self.locked.as_ref().map(|(nonce, parts)| (*nonce, parts[at + parts.len() - self.next]))
    }

    /// There is a command left, and none in flight.
    pub(super) fn choose(&mut self, cx: &Context) -> Course {
        let (rest, end) = (self.rest(), self.rest()[0].call.start + WINDOW_BYTES);
        let window = &rest[..rest.partition_point(|it| it.call.start < end).min(self.window)];
        let window = before_outage(cx, window);
        let mut stretches = window.chunk_by(|a, b| a.slot == b.slot && a.reads() == b.reads());
        let first = stretches.next().map_or(0, <[_]>::len);
        let reads = window.iter().take_while(|it| it.reads()).count();
        // Reads that need no lock are worth a round of their own if they are all there is, or many.
        if self.is_early {
            Course::Plain(first)
        } else if reads > first && (reads == window.len() || reads >= WINDOW_MIN || self.plain > 0)
        {
            Course::Aged(reads)
        } else if self.plain == 0
            && cx.version.locks_keys()
            && stretches.nth(SERIAL_MAX - 1).is_some()
        {
            Course::Locked(window.len())
        } else {
            self.plain = self.plain.saturating_sub(1);
            Course::Plain(first)
        }
    }

    pub(super) fn send_plain(&mut self, cx: &mut Context, count: usize) {
        self.locked = None;
        cx.calls.core.share_stream(true);
        for at in self.pass(count) {
            self.send(cx, Sequenced::Command(at), &[], self.command(at).reads());
        }
        cx.calls.core.share_stream(false);
    }

    /// `known`: the last entry that the gateway has seen of a group.
    pub(super) fn send_aged(
        &mut self,
        cx: &mut Context,
        count: usize,
        known: impl Fn(GroupId) -> Index,
    ) {
        let head = Kind::Age.head();
        (self.locked, self.aged) = (None, Some(self.next..self.next + count));
        for at in self.next..self.next + count {
            let group = cx.view.group_of(self.command(at).slot);
            self.ages.push_back(Age { known: (group, known(group)), lookups: 0, reply: None });
            self.send(cx, Sequenced::Aged(at), &head, true);
        }
    }

    /// Sends the first of `asked` commands: one for each of `parts`. A read of a slot that `is_written` under the same lock
    /// goes through the log, where it keeps its place among those writes.
    pub(super) fn send_locked(
        &mut self,
        cx: &mut Context,
        (nonce, parts): (u64, Vec<usize>),
        asked: usize,
        is_written: impl Fn(Slot) -> bool,
    ) {
        let (head, count) = (Kind::Within.of_claim(nonce), parts.len());
        self.adapt(count, asked);
        let is_refused = count < asked && count <= SERIAL_MAX;
        self.plain = if is_refused && self.is_starved { SERIAL_MAX + 1 } else { 0 };
        self.is_starved = is_refused && !self.is_starved;
        self.locked = Some((nonce, parts));
        for at in self.pass(count) {
            let command = self.command(at);
            self.send(
                cx,
                Sequenced::Command(at),
                &head,
                command.reads() && !is_written(command.slot),
            );
        }
    }

    const fn pass(&mut self, count: usize) -> Range<usize> {
        self.next += count;
        self.next - count..self.next
    }

    /// So many of those that were tried have got through.
    fn adapt(&mut self, count: usize, tried: usize) {
        self.window =
            if count < tried { 2 * count } else { 2 * self.window }.clamp(WINDOW_MIN, BURST_MAX);
    }

    fn send(&mut self, cx: &mut Context, what: Sequenced, head: &[u8], reads: bool) {
        let (Sequenced::Command(at) | Sequenced::Aged(at)) = what else {
            unreachable!("it is a command")
        };
        let DeferredCommand { pending, slot, ref call, .. } = self.deferred.commands[at];

        let call = &self.deferred.calls[call.clone()];
        // Sources stay in front, where the client core leaves out those that the group has.
        let (sources, call) =
            call.split_at(sources::split(call).map_or(0, |(_, rest)| call.len() - rest.len()));
        let mut whole = std::mem::take(&mut cx.calls.buffer);
        whole.clear();
        for part in [sources, head, call] {
            whole.extend_from_slice(part);
        }
        let ticket = cx.submit(client::Command::CallSlot { slot, call: &whole, reads }, Some(slot));
        cx.calls.buffer = whole;
        let way = match pending.reach.way {
            Way::Read if !reads => Way::LoggedRead,
            way => way,
        };
        let pending = Pending { shape: Shape::Sequenced(what), reach: way.on(slot), ..pending };
        cx.put_in_flight(ticket.expect("only short calls are deferred"), pending);
        (self.in_flight, self.sent_at) = (self.in_flight + 1, cx.now);
    }

    /// An aged read was applied. What the gateway knew of another group says nothing about the one that has answered.
    pub(super) fn note_applied(&mut self, at: usize, applied: &Applied<'_>) {
        let Some(age) = self.ages.get_mut(at - self.next) else { return };
        age.lookups = applied.number;
        if age.known.0 != applied.place.group {
            age.known.1 = Index::ZERO;
        }
    }

    /// Takes the reply to an aged read, and gives out those that count by now, so that long ones do not pile up. Returns their
    /// lookups.
    ///
    /// Replies whose keys were old were all true when the reads were sent. The first other one was true later, so it counts
    /// too. Those behind it are read again.
    pub(super) fn keep(&mut self, at: usize, reply: Answered, replies: &mut Replies) -> i64 {
        let Some(age) = self.ages.get_mut(at - self.next) else { return 0 };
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
                    is_old = changed <= known.1.0 || makes(Mistake::AgesIgnored);
                    bytes.share(reply)
                }
                _ => bytes,
            });
            replies.push((self.deferred.commands[self.next].pending, reply));
            (self.next, all_lookups) = (self.next + 1, all_lookups + lookups);
            if !is_old {
                self.ages.clear();
            }
        }
        all_lookups
    }

    /// Nothing is in flight. Learns from the last round, and answers the commands that an outage would stop.
    pub(super) fn end_round(&mut self, cx: &Context, replies: &mut Replies) {
        // The first reads may have failed only because the gateway had not heard of their groups for a while.
        if let Some(tried) = self.aged.take().filter(|tried| tried.start > 0) {
            self.adapt(self.next - tried.start, tried.len());
        }
        if let Some((slot, rejection)) = self.outage.take() {
            let is_hit = |it: &mut DeferredCommand| match rejection {
                Rejection::SlotMoving => it.slot == slot,
                _ => cx.view.group_of(it.slot) == cx.view.group_of(slot),
            };
            let hit = self.deferred.commands.extract_if(self.next.., is_hit);
            replies.extend(hit.map(|it| (it.pending, Err(Failure::Rejected(rejection)))));
        }
    }
}

/// The commands before the first whose group seems down, or those on that command's slot if it comes first. A lock would
/// keep keys of healthy groups from others while it waits for that group.
fn before_outage<'a>(cx: &Context, commands: &'a [DeferredCommand]) -> &'a [DeferredCommand] {
    if cx.outages.is_empty() {
        return commands;
    }
    let count = match commands.iter().position(|it| cx.seems_down(it.slot)) {
        Some(0) => commands.iter().take_while(|it| it.slot == commands[0].slot).count(),
        position => position.unwrap_or(commands.len()),
    };
    &commands[..count]
}
