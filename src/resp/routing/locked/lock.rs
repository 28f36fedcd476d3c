//! One lock on the keys of the next commands of several pipelines, with a part in each of their groups.
//!
//! ```text
//! (AWAIT ─▶) TAKE ─▶ the commands, with RELEASE behind them in the same frames
//! ```
//!
//! Once it has a key it waits for nobody. What a group refuses, or does not grant in time, ends a pipeline's commands there.
//! Pipelines that got nowhere in this way first wait in the groups' queues, which they do without any keys.

use sunstar_base::{ConnectionId, GroupId, Micros, Slot, Time};
use sunstar_client::{self as client, Outcome};
use sunstar_kv::KeyLock;
use sunstar_txn::Step as Kind;
use sunstar_txn::locks::{ANY_OWNER, TAKEN, Verb};

use super::recurring::{may_fill, recurring};
use crate::connection::{Pending, Queue, Reason, Sequenced, Shape};
use crate::context::Context;
use crate::node::View;
use crate::plan::Way;
use crate::planted::{Mistake, makes};

/// Bytes of the calls under one lock, about. They have to be logged before it lapses.
const BYTES_MAX: usize = 4 << 20;

/// Once one group has answered, its keys are locked. The others then have so long, and some times as long as that one took.
const GRACE: Micros = Micros::from_millis(100);
const GRACE_FACTOR: u64 = 4;

/// No group has longer, or the commands might come after the lock has lapsed.
const PATIENCE: Micros = Micros::from_secs(1);

#[derive(Debug)]
pub(super) struct PipelineLock {
    nonce: u64,
    /// Its name in the queues, if it waits there.
    pub(super) ticket: Option<u64>,
    phase: Phase,
    /// Of the phase, and how many of its calls have no outcome.
    began: Time,
    awaited: usize,
    /// When it goes on with what it has.
    deadline: Time,
    /// The pipelines, each with the parts of its commands.
    pub(super) members: Vec<(ConnectionId, Vec<usize>)>,
    keys: usize,
    bytes: usize,
    parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Queued,
    Asking,
    Running,
}

#[derive(Debug)]
struct Part {
    /// By the map, and then the one that has answered.
    group: GroupId,
    /// The slot that keeps its record.
    keeper: Slot,
    keys: Vec<KeyLock>,
    /// Those that a command may fill; from its first call on, only those of them that recur.
    filled: Vec<KeyLock>,
    /// Those that the group has not granted, once it has said so.
    refused: Option<Vec<KeyLock>>,
    /// Its commands that have no outcome.
    in_flight: usize,
    /// One of them takes another way than the release would, so that has to wait for their outcomes.
    is_scattered: bool,
    is_released: bool,
}

impl PipelineLock {
    pub(super) fn new(nonce: u64, ticket: Option<u64>) -> Self {
        let (began, awaited, deadline, members, keys, bytes, parts) = Default::default();
        let phase = if ticket.is_some() { Phase::Queued } else { Phase::Asking };
        Self { nonce, ticket, phase, began, awaited, deadline, members, keys, bytes, parts }
    }

    /// Adds the next `count` commands of a pipeline, if there is room.
    pub(super) fn maybe_add(
        &mut self,
        view: &View,
        (connection, queue): (ConnectionId, &Queue),
        count: usize,
    ) -> bool {
        let commands = queue.iter().take(count);
        let keys = self.keys + commands.clone().map(|it| queue.keys_of(it).len()).sum::<usize>();
        if !self.members.is_empty() && (keys > KeyLock::LIST_MAX || self.bytes >= BYTES_MAX) {
            return false;
        }
        let parts = commands.map(|command| {
            let (keeper, group) = (command.slot, view.group_of(command.slot));
            let at = self.parts.iter().position(|part| part.group == group).unwrap_or_else(|| {
                let (keys, filled, refused, in_flight, is_scattered, is_released) =
                    Default::default();
                self.parts.push(Part {
                    group,
                    keeper,
                    keys,
                    filled,
                    refused,
                    in_flight,
                    is_scattered,
                    is_released,
                });
                self.parts.len() - 1
            });
            self.parts[at].keys.extend_from_slice(queue.keys_of(command));
            if may_fill(command.pending.command) {
                self.parts[at].filled.extend_from_slice(queue.keys_of(command));
            }
            self.bytes += queue.call_of(command).len();
            at
        });
        let parts = parts.collect();
        self.members.push((connection, parts));
        self.keys = keys;
        true
    }

    /// Sends the calls of its phase.
    pub(super) fn ask(&mut self, cx: &mut Context) {
        (self.began, self.deadline, self.awaited) = (cx.now, cx.now + PATIENCE, self.parts.len());
        let ticket = self.ticket.unwrap_or(u64::MAX - 1).to_le_bytes();
        for (part, at) in self.parts.iter_mut().zip(0..) {
            // A lock that has queued asks twice, and its keys have lost their repeats by then.
            if self.phase == Phase::Queued || self.ticket.is_none() {
                part.filled = recurring(&mut part.keys, std::mem::take(&mut part.filled));
                KeyLock::normalize(&mut part.keys);
            }
            let (mut keys, mut filled) = (Vec::new(), Vec::new());
            KeyLock::write_list(&part.keys, &mut keys);
            KeyLock::write_list(&part.filled, &mut filled);
            let (call, shape) = match self.phase {
                Phase::Queued => (
                    Verb::Await.call(&[&ticket, &[&ANY_OWNER[..], &keys].concat()]),
                    Sequenced::Queue(self.nonce),
                ),
                _ => (
                    Verb::Take.call(&[&self.nonce.to_le_bytes(), &ticket, &keys, &filled]),
                    Sequenced::Lock(self.nonce, at),
                ),
            };
            let slot = part.keeper;
            let sent = cx
                .submit(client::Command::CallSlot { slot, call: &call, reads: false }, Some(slot));
            let pending =
                Pending { shape: Shape::Sequenced(shape), ..cx.unawaited(Way::Write.on(slot)) };
            cx.put_in_flight(sent.expect("its keys are few"), pending);
        }
    }

    /// One of those calls has its outcome. It is of no use if the phase has ended without it.
    pub(super) fn take(&mut self, call: Sequenced, outcome: &Outcome<'_>, now: Time) {
        self.awaited -= usize::from(matches!(
            (self.phase, call),
            (Phase::Queued, Sequenced::Queue(_)) | (Phase::Asking, Sequenced::Lock(..))
        ));
        if let (Phase::Asking, Sequenced::Lock(_, at), Outcome::Applied(applied)) =
            (self.phase, call, outcome)
        {
            let part = &mut self.parts[at as usize];
            part.group = applied.place.group;
            part.refused = applied.value.strip_prefix(TAKEN).and_then(KeyLock::read_list);
            self.deadline =
                self.deadline.min(now + Micros(GRACE.0 + GRACE_FACTOR * now.since(self.began).0));
        }
    }

    /// Begins the next phase if it is time. Returns whether its commands are to be sent now.
    pub(super) fn advance(&mut self, cx: &mut Context) -> bool {
        if self.phase == Phase::Running || self.awaited > 0 && cx.now < self.deadline {
            return false;
        }
        if self.phase == Phase::Queued {
            self.phase = Phase::Asking;
            self.ask(cx);
            return false;
        }
        self.phase = Phase::Running;
        true
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (self.phase != Phase::Running).then_some(self.deadline)
    }

    /// Until when the core's next lock waits for this one. It then follows the release in the same frames, and meets none of
    /// these keys. A group that takes longer must not stop the pipelines that do not need it.
    pub(super) fn goes_first_until(&self) -> Option<Time> {
        (self.phase != Phase::Running).then_some(self.began + GRACE)
    }

    /// Cuts a member's parts off at its first command that is not granted, and counts the others as in flight.
    pub(super) fn admit(
        &mut self,
        cx: &Context,
        queue: &Queue,
        parts: &mut Vec<usize>,
        is_written: impl Fn(Slot) -> bool,
    ) {
        let mut count = 0;
        for (&at, command) in parts.iter().zip(queue.iter()) {
            let (part, is_logged) = (&mut self.parts[at], is_written(command.slot));
            let is_granted = part.refused.as_ref().is_some_and(|refused| {
                refused.is_empty()
                    || queue.keys_of(command).iter().all(|key| key.conflict_with(refused).is_none())
                    || makes(Mistake::ClaimsIgnored)
            });
            if !is_granted
                || is_logged && matches!(command.reason, Reason::Locked { may_log: false })
            {
                break;
            }
            part.is_scattered |=
                !is_logged || cx.calls.core.group_of(command.slot) != Some(part.group);
            part.in_flight += 1;
            count += 1;
        }
        parts.truncate(count);
    }

    /// A command has its outcome. Returns whether its part is to be released now.
    pub(super) fn end_command(&mut self, part: usize) -> bool {
        let part = &mut self.parts[part];
        part.in_flight -= 1;
        part.in_flight == 0 && !part.is_released
    }

    /// Releases the parts whose commands will not come after that. Returns whether it has none left.
    pub(super) fn release(&mut self, cx: &mut Context) -> bool {
        for part in self.parts.iter_mut().filter(|_| self.phase == Phase::Running) {
            if (!part.is_scattered || part.in_flight == 0)
                && !std::mem::replace(&mut part.is_released, true)
            {
                cx.send_unawaited(part.keeper, &Kind::Release.of_claim(self.nonce));
            }
        }
        self.parts.iter().all(|part| part.is_released)
    }
}
