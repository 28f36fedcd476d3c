//! The replies that are being handed over, and the steps of each return.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Slot, Time};
use sunstar_client::Rejection;

use crate::connection::{Pending, Popped, Progress};
use crate::planted::{Mistake, makes};
use crate::protocol::Rope;

/// Popped elements that are on their way to a client, or back to their group.
#[derive(Debug, Default)]
pub(crate) struct Blocking {
    pub(crate) returns: Returns,
    pub(super) probes: Probes,
}

impl Blocking {
    /// When a reply with popped elements is next to be sent on, or put back.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.probes.front().map(|probe| probe.0).into_iter().chain(self.returns.deadline()).min()
    }
}

/// A core's returns.
#[derive(Debug, Default)]
pub(crate) struct Returns {
    /// By the tickets of their steps.
    pub(super) in_flight: BTreeMap<usize, Return>,
    /// Each with the time at which its step is repeated, earliest first.
    pub(super) resting: VecDeque<(Time, Return)>,
}

#[derive(Debug)]
pub(crate) struct Return {
    pub(super) popped: Popped,
    /// What the wait's steps were in flight as.
    pub(super) pending: Pending,
    pub(super) step: Step,
    /// The calls that push the elements, last first.
    pub(super) pushes: Vec<(Slot, Rope)>,
    pub(super) since: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Begun while the client was there.
    Inherited,
    Return,
    Cancel,
    Push,
    PlainPush,
}

impl Returns {
    /// The return whose step has this ticket.
    pub(crate) fn take(&mut self, ticket: usize) -> Option<Return> {
        self.in_flight.remove(&ticket)
    }

    /// When a step is to be repeated.
    fn deadline(&self) -> Option<Time> {
        self.resting.front().map(|&(at, _)| at)
    }
}

pub(crate) enum Next {
    Step,
    Rest,
    Done,
    Failed,
}

impl Return {
    pub(super) const fn new(popped: Popped, pending: Pending, since: Time) -> Self {
        Self { popped, pending, step: Step::Inherited, pushes: Vec::new(), since }
    }

    /// Chooses the first step, and returns whether there is one.
    pub(super) fn begin(&mut self) -> bool {
        if makes(Mistake::PoppedForNobody) {
            self.step = Step::Cancel;
        } else if self.popped.is_kept {
            self.step = Step::Return;
        } else {
            (self.step, self.pushes) = (Step::Push, self.popped.pushes());
        }
        self.popped.is_kept || !self.pushes.is_empty()
    }

    pub(super) fn advance(&mut self, progress: Progress) -> Next {
        let says = |text: &[u8]| matches!(&progress, Progress::Replied { reply, .. } if reply.starts_with(text));
        let (is_older, is_full, is_error) = (says(b"-ERR syntax"), says(b"-OOM"), says(b"-"));
        let popped = &mut self.popped;
        match (self.step, progress) {
            (Step::Inherited, Progress::Waiting | Progress::Unknown) => popped.is_kept = true,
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
                (popped.reply, popped.is_kept) = (reply, is_kept);
            }
            // No step has taken the record, so it has expired: the reply in hand is the only copy.
            (_, Progress::Forgotten) => popped.is_kept = false,
            (_, Progress::Cancelled | Progress::Waiting) => return Next::Done,
        }
        if self.begin() { Next::Step } else { Next::Done }
    }

    const fn turn_to(&mut self, step: Step) -> Next {
        self.step = step;
        Next::Step
    }
}

/// Replies of which one byte is sent, each with the time for the rest; earliest first.
pub(crate) type Probes = VecDeque<(Time, Popped, Pending)>;
