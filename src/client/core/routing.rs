//! Where commands go: slot → channel, node → address, as the newest shard map says.

use sunstar_base::collections::VecMap;
use sunstar_base::{NodeId, Slot};

/// What the newest shard map says.
#[derive(Debug, Default)]
pub(super) struct Routing {
    /// The map's number.
    pub(super) epoch: u64,
    /// Each node's address for clients.
    pub(super) addresses: VecMap<NodeId, String>,
    /// Runs of slots in order, without overlap.
    pub(super) runs: Vec<SlotRun>,
}

/// A run of slots that belong to one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotRun {
    pub(super) first: u16,
    /// Inclusive.
    pub(super) last: u16,
    /// The position of the group's channel.
    pub(super) channel: usize,
}

impl Routing {
    /// The channel of the group that owns `slot`, if any does.
    pub(super) fn channel_of(&self, slot: Slot) -> Option<usize> {
        let number = slot.number();
        let run = self.runs.get(self.runs.partition_point(|run| run.last < number))?;
        (run.first <= number).then_some(run.channel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_belongs_to_its_run_or_to_nobody() {
        let runs = vec![
            SlotRun { first: 0, last: 99, channel: 2 },
            SlotRun { first: 100, last: 100, channel: 0 },
            SlotRun { first: 200, last: 16_383, channel: 1 },
        ];
        let routing = Routing { runs, ..Routing::default() };
        let channel = |number| routing.channel_of(Slot::new(number).expect("below SLOT_COUNT"));
        assert_eq!(channel(0), Some(2));
        assert_eq!(channel(99), Some(2));
        assert_eq!(channel(100), Some(0));
        assert_eq!(channel(101), None);
        assert_eq!(channel(200), Some(1));
        assert_eq!(channel(16_383), Some(1));
    }
}
