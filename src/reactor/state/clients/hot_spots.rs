//! Finds the hottest slots and keys by sampling commands.

use sunstar_base::{SLOT_COUNT, Slot};

/// The number of hot key candidates, N. A key with more than 1/N of the commands is almost surely found.
const HOT_KEY_CANDIDATES: usize = 256;

/// The most bytes of a key that are kept.
pub(crate) const KEY_PREFIX_BYTES_MAX: usize = 128;

/// Estimated command counts by slot and key since the last report. Each sampled command is weighted by the number of
/// commands since the previous sample.
#[derive(Debug, Default)]
pub(crate) struct HotSpots {
    /// Commands by slot; empty until the first sample.
    commands_by_slot: Vec<u32>,
    key_candidates: Vec<HotKeyCandidate>,
}

/// The majority-vote candidate for the hottest key in one bucket of slots (Boyer and Moore, "MJRTY", 1981).
#[derive(Clone, Debug, Default)]
struct HotKeyCandidate {
    key: Vec<u8>,
    slot: Slot,
    /// The vote counter: commands on this key since it became the candidate, minus commands on other keys.
    hits_minus_other_keys: u32,
    /// The number of samples and of commands seen for the key since it became the candidate.
    samples: u32,
    command_count: u32,
}

impl HotSpots {
    /// Records a sample that stands for `commands` commands. `key` is empty if the command names
    /// none.
    pub(super) fn record(&mut self, slot: Slot, key: &[u8], commands: u32) {
        if self.commands_by_slot.is_empty() {
            (self.commands_by_slot, self.key_candidates) =
                (vec![0; SLOT_COUNT.into()], vec![HotKeyCandidate::default(); HOT_KEY_CANDIDATES]);
        }
        self.commands_by_slot[slot.position()] =
            self.commands_by_slot[slot.position()].saturating_add(commands);
        let known = &mut self.key_candidates[slot.position() % HOT_KEY_CANDIDATES];
        let key = &key[..key.len().min(KEY_PREFIX_BYTES_MAX)];
        if known.slot != slot || known.key != key {
            if key.is_empty() || known.hits_minus_other_keys > commands {
                known.hits_minus_other_keys = known.hits_minus_other_keys.saturating_sub(commands);
                return;
            }
            key.clone_into(&mut known.key);
            (known.slot, known.hits_minus_other_keys, known.samples, known.command_count) =
                (slot, 0, 0, 0);
        }
        known.samples = known.samples.saturating_add(1);
        known.hits_minus_other_keys = known.hits_minus_other_keys.saturating_add(commands);
        known.command_count = known.command_count.saturating_add(commands);
    }

    /// The estimated number of commands on `slot`.
    pub(crate) fn command_count(&self, slot: Slot) -> u32 {
        self.commands_by_slot.get(slot.position()).copied().unwrap_or(0)
    }

    /// Returns the keys that were sampled more than once, each with its slot and estimated command count.
    pub(crate) fn hot_keys(&self) -> impl Iterator<Item = (Slot, &[u8], u32)> {
        let hot = self.key_candidates.iter().filter(|it| it.samples > 1 && !it.key.is_empty());
        hot.map(|it| (it.slot, &it.key[..], it.command_count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_a_fiftieth_of_the_commands_stands_out() {
        let mut hot_spots = HotSpots::default();
        for number in 0..50_000 {
            let key = if number % 50 == 0 { "hot".to_owned() } else { format!("key:{number}") };
            hot_spots.record(Slot::of_key(key.as_bytes()), key.as_bytes(), 16);
        }
        let found: Vec<_> = hot_spots.hot_keys().collect();
        assert!(matches!(found[..], [(_, b"hot", 15_900..=16_000)]), "{found:?}");
    }
}
