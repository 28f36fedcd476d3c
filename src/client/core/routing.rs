//! Routing tables built from the latest shard map: slot → channel and node → address.

use sunstar_base::collections::VecMap;
use sunstar_base::{NodeId, Slot};

#[derive(Debug, Default)]
pub(super) struct SlotRoutingTable {
    pub(super) epoch: u64,
    /// Each node's address for clients.
    pub(super) addresses: VecMap<NodeId, String>,
    /// Sorted, non-overlapping slot ranges.
    pub(super) ranges: Vec<SlotRoute>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotRoute {
    pub(super) first_slot: u16,
    /// The last slot of the range, inclusive.
    pub(super) last_slot: u16,
    /// The index of the channel to the group that owns these slots.
    pub(super) channel_index: usize,
}

impl SlotRoutingTable {
    /// The channel of the group that owns `slot`, if any does.
    pub(super) fn channel_for_slot(&self, slot: Slot) -> Option<usize> {
        let number = slot.number();
        let range =
            self.ranges.get(self.ranges.partition_point(|range| range.last_slot < number))?;
        (range.first_slot <= number).then_some(range.channel_index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_routes_to_its_range_or_nowhere() {
        let ranges = vec![
            SlotRoute { first_slot: 0, last_slot: 99, channel_index: 2 },
            SlotRoute { first_slot: 100, last_slot: 100, channel_index: 0 },
            SlotRoute { first_slot: 200, last_slot: 16_383, channel_index: 1 },
        ];
        let routing = SlotRoutingTable { ranges, ..SlotRoutingTable::default() };
        let channel =
            |number| routing.channel_for_slot(Slot::new(number).expect("below SLOT_COUNT"));
        let expected = [Some(2), Some(2), Some(0), None, Some(1), Some(1)];
        assert_eq!([0, 99, 100, 101, 200, 16_383].map(channel), expected);
    }
}
