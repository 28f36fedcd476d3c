//! Finds the hottest slots and keys by sampling commands.

use sunstar_base::{SLOT_COUNT, Slot};

/// The number of hot key candidates, N. A key with more than 1/N of the commands is almost surely found.
const KEYS: usize = 256;

/// The most bytes of a key that are kept.
pub(crate) const PREFIX_MAX: usize = 128;

/// Commands by slot and by key since the last reading. Each sample stands for all commands since
/// the previous sample.
#[derive(Debug, Default)]
pub(crate) struct HotSpots {
    /// Commands by slot; empty until the first sample.
    slots: Vec<u32>,
    keys: Vec<HotKeyCandidate>,
}

/// The majority-vote candidate for the hottest key in one bucket of slots (Boyer and Moore, "MJRTY", 1981).
#[derive(Clone, Debug, Default)]
struct HotKeyCandidate {
    key: Vec<u8>,
    slot: Slot,
    /// The vote counter: commands on this key since it became the candidate, minus commands on other keys.
    vote_margin: u32,
    /// The number of samples and of commands seen for the key since it became the candidate.
    samples: u32,
    commands: u32,
}

impl HotSpots {
    /// Records a sample that stands for `commands` commands. `key` is empty if the command names
    /// none.
    pub(super) fn record(&mut self, slot: Slot, key: &[u8], commands: u32) {
        if self.slots.is_empty() {
            (self.slots, self.keys) =
                (vec![0; SLOT_COUNT.into()], vec![HotKeyCandidate::default(); KEYS]);
        }
        self.slots[slot.position()] = self.slots[slot.position()].saturating_add(commands);
        let (known, key) =
            (&mut self.keys[slot.position() % KEYS], &key[..key.len().min(PREFIX_MAX)]);
        if known.slot != slot || known.key != key {
            if key.is_empty() || known.vote_margin > commands {
                known.vote_margin = known.vote_margin.saturating_sub(commands);
                return;
            }
            key.clone_into(&mut known.key);
            (known.slot, known.vote_margin, known.samples, known.commands) = (slot, 0, 0, 0);
        }
        known.samples = known.samples.saturating_add(1);
        known.vote_margin = known.vote_margin.saturating_add(commands);
        known.commands = known.commands.saturating_add(commands);
    }

    /// The estimated number of commands on `slot`.
    pub(crate) fn get(&self, slot: Slot) -> u32 {
        self.slots.get(slot.position()).copied().unwrap_or(0)
    }

    /// The keys that were sampled more than once, with their commands.
    pub(crate) fn hot_keys(&self) -> impl Iterator<Item = (Slot, &[u8], u32)> {
        let hot = self.keys.iter().filter(|it| it.samples > 1 && !it.key.is_empty());
        hot.map(|it| (it.slot, &it.key[..], it.commands))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_a_fiftieth_of_the_commands_stands_out() {
        let mut heat = HotSpots::default();
        for number in 0..50_000 {
            let key = if number % 50 == 0 { "hot".to_owned() } else { format!("key:{number}") };
            heat.record(Slot::of_key(key.as_bytes()), key.as_bytes(), 16);
        }
        let found: Vec<_> = heat.hot_keys().collect();
        assert!(matches!(found[..], [(_, b"hot", 15_900..=16_000)]), "{found:?}");
    }
}
