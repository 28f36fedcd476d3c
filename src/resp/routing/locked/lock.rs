//! One lock on the keys of the next commands of several pipelines, with a part in each of their groups.
//!
//! ```text
//! (AWAIT ─▶) TAKE ─▶ the commands, with RELEASE behind them in the same frames
//! ```
//!
//! Once the lock has a key, it waits for no other lock. What a group refuses, or does not grant in time, ends a pipeline's
//! commands there. Pipelines that got nowhere in this way first wait in the groups' queues, which they do without any keys.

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
use crate::planted::{PlantedBug, is_planted};

/// Roughly the most bytes of calls under one lock. They have to be logged before the lock lapses.
const BYTES_MAX: usize = 4 << 20;

/// Once one group has locked its keys, the others have this long, plus `GRACE_FACTOR` times what that group took.
const GRACE: Micros = Micros::from_millis(100);
const GRACE_FACTOR: u64 = 4;

/// The longest wait for any group's answer. After a longer one, the commands might arrive when the lock has lapsed.
const GRANT_TIMEOUT: Micros = Micros::from_secs(1);

#[derive(Debug)]
pub(super) struct PipelineLock {
    nonce: u64,
    /// The lock's ticket in the groups' queues, if it waits its turn there.
    pub(super) ticket: Option<u64>,
    phase: Phase,
    /// When the current phase began; `awaited` is how many of its calls have no outcome.
    began: Time,
    awaited: usize,
    /// When the current phase ends, with the answers that have come by then.
    deadline: Time,
    /// The pipelines that share the lock, each with the index in `parts` for each of its commands.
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

#[derive(Debug, Default)]
struct Part {
    /// The part's group: at first by the map, then the group that has answered.
    group: GroupId,
    /// The slot that keeps the record of this part of the lock.
    keeper: Slot,
    keys: Vec<KeyLock>,
    /// The keys that a command may fill for a blocked client; from the first call on, only those that are used again.
    filled: Vec<KeyLock>,
    /// The keys that the group has not granted, once it has answered.
    refused: Option<Vec<KeyLock>>,
    /// How many commands under this part have no outcome.
    in_flight: usize,
    /// A command takes another path than the release would, so the release has to wait for the commands' outcomes.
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
        connection: ConnectionId,
        queue: &Queue,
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
                self.parts.push(Part { group, keeper, ..Part::default() });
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

    /// Sends the calls of the current phase, one to each group.
    pub(super) fn ask(&mut self, cx: &mut Context) {
        (self.began, self.deadline, self.awaited) =
            (cx.now, cx.now + GRANT_TIMEOUT, self.parts.len());
        let ticket = self.ticket.unwrap_or(u64::MAX - 1).to_le_bytes();
        for (part, at) in self.parts.iter_mut().zip(0..) {
            // A lock that has queued asks twice, and its keys are deduplicated already the second time.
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

    /// Takes the outcome of a call that `ask` has sent. It is ignored if its phase has ended meanwhile.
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

    /// Begins the next phase if it is time. Returns whether the members' commands are to be sent now.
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

    /// Until when the core's next lock waits for this one. The next then follows this one's release in the same frames,
    /// and finds its keys free. The limit keeps a slow group from stopping pipelines that do not need it.
    pub(super) fn goes_first_until(&self) -> Option<Time> {
        let has_answer = self.parts.iter().any(|part| part.refused.is_some());
        (self.phase != Phase::Running).then_some(if has_answer {
            self.deadline
        } else {
            self.began + GRACE
        })
    }

    /// How long the commands under a lock that was granted just `now` may take, before others stop waiting for them.
    pub(super) fn patience(&self, now: Time) -> Micros {
        Micros(GRACE_FACTOR * now.since(self.began).0).min(self.deadline.since(self.began))
    }

    pub(super) const fn groups(&self) -> usize {
        self.parts.len()
    }

    /// Cuts a pipeline's `parts` off at its first command whose keys were not granted, and counts the rest as in flight.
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
                    || is_planted(PlantedBug::ClaimsIgnored)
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

    /// Counts the outcome of a command under `part`. Returns whether that part is to be released now.
    pub(super) fn end_command(&mut self, part: usize) -> bool {
        let part = &mut self.parts[part];
        part.in_flight -= 1;
        part.in_flight == 0 && !part.is_released
    }

    /// Releases each part whose commands cannot be overtaken by the release. Returns whether all parts are released.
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
