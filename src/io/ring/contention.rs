//! Measures how long a core that shares its CPUs has to queue for one, by which the reactor chooses its beat.

use sunstar_base::{Micros, Time};
use sunstar_placement::ShardMap;

/// The shortest time and the fewest turns of one measurement. Reading the kernel's count costs as much as a turn.
const SPAN_MIN: Micros = Micros::from_millis(100);
const TURNS_MIN: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct Contention {
    /// The turns of the measurement in progress. The core counts them.
    pub(super) turns: u64,
    began: Time,
    /// How long the thread had queued when the measurement began, if that is known.
    queued: Option<Micros>,
    /// A map's epoch, and whether several groups own slots by it.
    is_spread: Option<(u64, bool)>,
}

impl Contention {
    /// Ends a measurement if it is long enough, and returns the wait per turn. `queued` reads the thread's total.
    ///
    /// While one group owns all slots the wait counts as zero: each gateway's commands then share a frame anyway.
    pub(super) fn maybe_measure(
        &mut self,
        now: Time,
        map: &ShardMap,
        queued: impl FnOnce() -> Option<Micros>,
    ) -> Option<Micros> {
        if self.turns < TURNS_MIN || now.since(self.began) < SPAN_MIN {
            return None;
        }
        let queued = self.is_spread(map).then(queued).flatten();
        Some(self.end_measurement(now, queued))
    }

    fn end_measurement(&mut self, now: Time, queued: Option<Micros>) -> Micros {
        let (before, turns) = (self.queued, self.turns);
        (self.began, self.queued, self.turns) = (now, queued, 0);
        let waited = before.zip(queued).map_or(0, |(before, it)| it.0.saturating_sub(before.0));
        Micros(waited / turns)
    }

    fn is_spread(&mut self, map: &ShardMap) -> bool {
        self.is_spread.take_if(|(epoch, _)| *epoch != map.epoch);
        self.is_spread.get_or_insert_with(|| (map.epoch, map.owning_groups().len() > 1)).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_known_only_between_two_readings_in_a_row() {
        let mut contention = Contention::default();
        let waits = [Some(9_000), Some(29_000), None, Some(99_000), Some(99_500)].map(|queued| {
            contention.turns += 100;
            contention.end_measurement(Time(0), queued.map(Micros)).0
        });
        assert_eq!(waits, [0, 200, 0, 0, 5]);
    }
}
