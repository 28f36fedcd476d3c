//! Waits whose clients have left, and replies that were never written: what was popped goes back.
//!
//! ```text
//! the step under way ──it waits, or the group keeps the reply──▶ RETURN ──an older group──▶ CANCEL
//!         │ a reply that the group does not keep                   │ a reply                  │
//!         └────────────────────────────────────────────────────────┴──▶ PUSH ──an older group──▶ LPUSH, RPUSH, ZADD
//! ```
//!
//! One step is under way at a time, and a step is repeated only if it certainly did nothing. So an element goes back at
//! most once; in doubt it is lost, and the log says so.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::scope::Scope;
use sunstar_base::{Micros, Mistake, Slot, Time, decimal, makes};
use sunstar_client::{self as client, Rejection, Reply};

use super::answers::Pending;
use super::blocking::{Progress, Wait};
use super::gateway::Gateway;

/// How long the outcome of a step is waited for, and a return is tried.
pub(super) const PERSISTENCE: Micros = Micros::from_secs(600);

/// The pause after a step that was refused.
const REST: Micros = Micros::from_millis(500);

/// Bytes of elements in one push, about.
const PUSH_BYTES: usize = 512 << 10;

/// A reply of a wait, until it is written or its elements are back.
#[derive(Debug)]
pub(super) struct Parcel {
    pub(super) wait: Wait,
    /// Empty if the gateway has not seen it.
    pub(super) reply: Vec<u8>,
    /// Whether the group has a record of the wait, which holds the reply if there is one.
    pub(super) is_kept: bool,
}

/// A core's returns.
#[derive(Debug, Default)]
pub(super) struct Returns {
    /// By the tickets of their steps.
    under_way: BTreeMap<usize, Return>,
    /// Each with the time at which its step is repeated, earliest first.
    resting: VecDeque<(Time, Return)>,
}

#[derive(Debug)]
pub(super) struct Return {
    parcel: Parcel,
    /// What the wait's steps were under way as.
    pending: Pending,
    step: Step,
    /// The calls that push the elements, last first.
    pushes: Vec<(Slot, Vec<u8>)>,
    since: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Begun while the client was there.
    Inherited,
    Return,
    Cancel,
    Push,
    PlainPush,
}

impl Returns {
    /// The return whose step has this ticket.
    pub(super) fn take(&mut self, ticket: usize) -> Option<Return> {
        self.under_way.remove(&ticket)
    }

    /// When a step is to be repeated.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.resting.front().map(|&(at, _)| at)
    }
}

impl Gateway {
    /// Ends a wait that has no step under way, and puts back what was popped for it.
    pub(super) fn give_back(&mut self, parcel: Parcel, pending: Pending) {
        let mut it = Return::new(parcel, pending, self.now);
        if it.begin() {
            self.submit_return(it);
        }
    }

    /// The same once the step of `ticket` has its outcome.
    pub(super) fn give_back_after(&mut self, ticket: usize, parcel: Parcel, pending: Pending) {
        self.core.hurry(ticket as u64, true);
        self.returns.under_way.insert(ticket, Return::new(parcel, pending, self.now));
    }

    /// The step of `ticket` has its outcome.
    pub(super) fn advance_return(&mut self, ticket: usize, mut it: Return, progress: Progress) {
        self.core.hurry(ticket as u64, false);
        match it.advance(progress) {
            Next::Step => self.submit_return(it),
            Next::Rest if self.now.since(it.since) < PERSISTENCE => {
                self.returns.resting.push_back((self.now + REST, it));
            }
            Next::Done => {}
            Next::Rest | Next::Failed => tracing::warn!(
                slot = %it.parcel.wait.slot,
                "an element that was popped for a client that has left may be lost: its group did not take it back \
                 (docs/types.md)"
            ),
        }
    }

    /// Repeats the steps that have rested.
    pub(super) fn resume_returns(&mut self) {
        while let Some((_, it)) = self.returns.resting.pop_front_if(|(at, _)| *at <= self.now) {
            self.submit_return(it);
        }
    }

    fn submit_return(&mut self, it: Return) {
        let wait = &it.parcel.wait;
        let (slot, call) = match (it.step, it.pushes.last()) {
            (Step::Push, Some((slot, push))) => {
                (*slot, [&call_of(["BLOCK", "PUSH", &wait.id])[..], push].concat())
            }
            (Step::PlainPush, Some(push)) => push.clone(),
            (Step::Return, _) => (wait.slot, wait.call("RETURN")),
            _ => (wait.slot, wait.call("CANCEL")),
        };
        let native = client::Command::CallSlot { slot, call: &call, reads: false };
        // Only a wait whose keys all but fill a call can be refused here, and the group has refused that too.
        let Ok(ticket) = self.submit(native, Some(slot)) else { return };
        self.put_under_way(ticket, it.pending);
        self.returns.under_way.insert(ticket, it);
    }
}

enum Next {
    Step,
    Rest,
    Done,
    Failed,
}

impl Return {
    const fn new(parcel: Parcel, pending: Pending, since: Time) -> Self {
        Self { parcel, pending, step: Step::Inherited, pushes: Vec::new(), since }
    }

    /// Chooses the first step, and returns whether there is one.
    fn begin(&mut self) -> bool {
        if makes(Mistake::PoppedForNobody) {
            self.step = Step::Cancel;
        } else if self.parcel.is_kept {
            self.step = Step::Return;
        } else {
            (self.step, self.pushes) = (Step::Push, self.parcel.pushes());
        }
        self.parcel.is_kept || !self.pushes.is_empty()
    }

    fn advance(&mut self, progress: Progress) -> Next {
        let says = |text: &[u8]| matches!(&progress, Progress::Replied { reply, .. } if reply.starts_with(text));
        let (is_older, is_full, is_error) = (says(b"-ERR syntax"), says(b"-OOM"), says(b"-"));
        let parcel = &mut self.parcel;
        match (self.step, progress) {
            (Step::Inherited, Progress::Waiting | Progress::Unknown) => parcel.is_kept = true,
            (Step::Inherited, Progress::Rejected(_)) => {}
            // A leader of an older release that is full refuses the step that it does not know.
            (Step::Return, Progress::Rejected(Rejection::MemoryFull)) => {
                return self.turn_to(Step::Cancel);
            }
            (Step::Return, _) if is_older => return self.turn_to(Step::Cancel),
            (Step::Push, _) if is_older => return self.turn_to(Step::PlainPush),
            (_, Progress::Rejected(_)) => return Next::Rest,
            (Step::Return | Step::Cancel | Step::Push | Step::PlainPush, _) if is_full => {
                return Next::Rest;
            }
            (Step::Push | Step::PlainPush, Progress::Replied { .. }) if !is_error => {
                self.pushes.pop();
                return if self.pushes.is_empty() { Next::Done } else { Next::Step };
            }
            (Step::Push | Step::PlainPush, _) | (_, Progress::Unknown) => return Next::Failed,
            (_, Progress::Replied { reply, is_kept }) => {
                (parcel.reply, parcel.is_kept) = (reply, is_kept);
            }
            // No step has taken the record, so it has expired: the reply in hand is the only copy.
            (_, Progress::Forgotten) => parcel.is_kept = false,
            (_, Progress::Cancelled | Progress::Waiting) => return Next::Done,
        }
        if self.begin() { Next::Step } else { Next::Done }
    }

    const fn turn_to(&mut self, step: Step) -> Next {
        self.step = step;
        Next::Step
    }
}

impl Parcel {
    /// The calls that undo a pop, last first. There are none under `ONCE`, which remembers the reply for a repeat, and
    /// none for a move, whose element is safe in its destination.
    pub(super) fn pushes(&self) -> Vec<(Slot, Vec<u8>)> {
        let call = arguments_of(&self.wait.command).expect("the gateway wrote it");
        let (scope, args) = Scope::default().enter(&call);
        let is_right = || {
            let keys = usize::try_from(decimal::read(args[2])?).ok()?;
            Some(args.get(3 + keys)?.eq_ignore_ascii_case(b"RIGHT"))
        };
        let (name, option): (&[u8], Option<&[u8]>) = match args[0] {
            b"BRPOP" => (b"RPUSH", None),
            b"BLMPOP" if is_right() == Some(true) => (b"RPUSH", None),
            b"BLPOP" | b"BLMPOP" => (b"LPUSH", None),
            // A member that was added again meanwhile keeps its newer score.
            b"BZPOPMIN" | b"BZPOPMAX" | b"BZMPOP" => (b"ZADD", Some(b"NX")),
            _ => return Vec::new(),
        };
        let mut texts = Vec::new();
        flatten(Reply::read(&self.reply).unwrap_or(Reply::Null), &mut texts);
        let Some((key, texts)) = texts.split_first() else { return Vec::new() };
        let mut bytes = 0;
        let elements: Vec<_> = texts.chunks(if option.is_some() { 2 } else { 1 }).collect();
        let parts = elements.chunk_by(|element, _| {
            bytes += element[0].len() + 32;
            bytes = if bytes < PUSH_BYTES { bytes } else { 0 };
            bytes > 0
        });
        let push = |part: &[&[Vec<u8>]]| {
            // Backwards, the last element that was popped comes first, and each score before its member.
            let words = part.iter().flat_map(|it| it.iter()).rev().map(Vec::as_slice);
            let call = call_of([name, key].into_iter().chain(option).chain(words));
            (Slot::of_key(key), Scope::of(scope.database).around(&call))
        };
        parts.map(push).collect()
    }
}

fn flatten(reply: Reply, texts: &mut Vec<Vec<u8>>) {
    match reply {
        Reply::Bulk(text) => texts.push(text),
        Reply::Array(replies) => replies.into_iter().for_each(|it| flatten(it, texts)),
        _ => {}
    }
}
