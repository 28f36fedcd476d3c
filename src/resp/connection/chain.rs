//! The rest of a burst that one group was to run in order, and did not.
//!
//! The commands of such a burst are a *chain* in one frame. The group stops at the first that it cannot run now, because a
//! slot is held or has left, or because a script needs another group. That one goes its own way. The client core *parks*
//! those behind it, and they are sent again once it has its reply.

use std::collections::VecDeque;

use sunstar_base::Slot;
use sunstar_client::Rejection;
use sunstar_client::core::Parked;

/// Commands that are sent again together, at least.
const WINDOW_MIN: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Chain {
    /// By the places of their replies. They count as in flight.
    parked: VecDeque<(u64, Parked)>,
    /// How many there were when some were last sent again.
    resumed_at: Option<usize>,
    /// A command of this slot has waited in vain. Those behind it that need the same would each wait as long.
    pub(crate) outage: Option<(Option<Slot>, Rejection)>,
}

impl Chain {
    pub(crate) fn park(&mut self, place: u64, command: Parked) {
        let at = self.parked.partition_point(|(other, _)| *other < place);
        self.parked.insert(at, (place, command));
    }

    pub(super) fn len(&self) -> usize {
        self.parked.len()
    }

    pub(crate) fn first_place(&self) -> Option<u64> {
        self.parked.front().map(|(place, _)| *place)
    }

    pub(crate) fn commands(&mut self) -> impl Iterator<Item = &mut Parked> {
        self.parked.iter_mut().map(|(_, command)| command)
    }

    /// Takes out the commands that the outage would stop.
    pub(crate) fn take_doomed(&mut self) -> Vec<(Parked, Rejection)> {
        let Some((slot, rejection)) = self.outage.take() else { return Vec::new() };
        let is_hit = |it: &Parked| rejection != Rejection::SlotMoving || Some(it.slot()) == slot;
        let doomed: VecDeque<_>;
        (doomed, self.parked) = self.parked.drain(..).partition(|(_, it)| is_hit(it));
        doomed.into_iter().map(|(_, command)| (command, rejection)).collect()
    }

    /// Takes out the next commands before the place `end`. They are at most twice as many as got through the last time, so a
    /// chain that stops at every command still costs linear time.
    pub(crate) fn take_next(&mut self, end: u64) -> impl Iterator<Item = Parked> {
        let left = self.parked.len();
        let passed =
            self.resumed_at.replace(left).map_or(left, |before| before.saturating_sub(left));
        let ready = self.parked.partition_point(|(place, _)| *place < end);
        self.parked.drain(..ready.min(WINDOW_MIN.max(2 * passed))).map(|(_, command)| command)
    }
}
