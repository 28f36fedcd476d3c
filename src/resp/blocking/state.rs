//! The replies that are being handed over, and the steps of each return.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Slot, Time};
use sunstar_client::Rejection;

use crate::connection::{Pending, Popped, Progress};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::Rope;

/// Popped elements that are on their way to a client, or back to their group.
#[derive(Debug, Default)]
pub(crate) struct Blocking {
    /// The replies to half-closed clients of which one byte is sent, each with the time for the rest; earliest first.
    pub(super) probes: VecDeque<(Time, Popped, Pending)>,
    /// The returns that have a step in flight, by its ticket.
    pub(crate) returns: BTreeMap<usize, Return>,
    /// The returns whose step was rejected, each with the time at which it is repeated, earliest first.
    pub(super) resting: VecDeque<(Time, Return)>,
}

impl Blocking {
    /// When a reply with popped elements is next to be sent on, or put back.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let repeat = self.resting.front().map(|rest| rest.0);
        self.probes.front().map(|probe| probe.0).into_iter().chain(repeat).min()
    }
}

/// Popped elements that are being pushed back, because their client has left.
#[derive(Debug)]
pub(crate) struct Return {
    pub(super) popped: Popped,
    /// The blocking command that the elements were popped for.
    pub(super) pending: Pending,
    pub(super) step: ReturnStep,
    /// The calls that push the elements, last first.
    pub(super) pushes: Vec<(Slot, Rope)>,
    pub(super) since: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReturnStep {
    /// The wait's own step, which was sent while the client was still there.
    Inherited,
    Return,
    Cancel,
    Push,
    PlainPush,
}

pub(crate) enum Next {
    Step,
    Rest,
    Done,
    Failed,
}

impl Return {
    pub(super) const fn new(popped: Popped, pending: Pending, since: Time) -> Self {
        Self { popped, pending, step: ReturnStep::Inherited, pushes: Vec::new(), since }
    }

    /// Chooses the first step, and returns whether there is one.
    pub(super) fn begin(&mut self) -> bool {
        if is_planted(PlantedBug::PoppedForNobody) {
            self.step = ReturnStep::Cancel;
        } else if self.popped.is_kept {
            self.step = ReturnStep::Return;
        } else {
            (self.step, self.pushes) = (ReturnStep::Push, self.popped.pushes());
        }
        self.popped.is_kept || !self.pushes.is_empty()
    }

    pub(super) fn advance(&mut self, progress: Progress) -> Next {
        let says = |text: &[u8]| matches!(&progress, Progress::Replied { reply, .. } if reply.starts_with(text));
        let (is_older, is_full, is_error) = (says(b"-ERR syntax"), says(b"-OOM"), says(b"-"));
        let popped = &mut self.popped;
        match (self.step, progress) {
            (ReturnStep::Inherited, Progress::Waiting | Progress::Unknown) => popped.is_kept = true,
            (ReturnStep::Inherited, Progress::Rejected(_)) => {}
            // A leader of an older release that is full refuses the step that it does not know.
            (ReturnStep::Return, Progress::Rejected(Rejection::MemoryFull)) => {
                return self.turn_to(ReturnStep::Cancel);
            }
            (ReturnStep::Return, _) if is_older => return self.turn_to(ReturnStep::Cancel),
            (ReturnStep::Push, _) if is_older => return self.turn_to(ReturnStep::PlainPush),
            (_, Progress::Rejected(_)) => return Next::Rest,
            (step, _) if is_full && step != ReturnStep::Inherited => return Next::Rest,
            (ReturnStep::Push | ReturnStep::PlainPush, Progress::Replied { .. }) if !is_error => {
                self.pushes.pop();
                return if self.pushes.is_empty() { Next::Done } else { Next::Step };
            }
            (ReturnStep::Push | ReturnStep::PlainPush, _) | (_, Progress::Unknown) => {
                return Next::Failed;
            }
            (_, Progress::Replied { reply, is_kept }) => {
                (popped.reply, popped.is_kept) = (reply, is_kept);
            }
            // No step has taken the record, so it has expired: the reply in hand is the only copy.
            (_, Progress::Forgotten) => popped.is_kept = false,
            (_, Progress::Cancelled | Progress::Waiting) => return Next::Done,
        }
        if self.begin() { Next::Step } else { Next::Done }
    }

    const fn turn_to(&mut self, step: ReturnStep) -> Next {
        self.step = step;
        Next::Step
    }
}
