//! Which slots and keys get most commands, by a sample of them.

use sunstar_base::{SLOT_COUNT, Slot};

/// How many candidates for hot keys are tracked. A key that gets more than one in `KEYS` commands
/// is nearly sure to be among them.
const KEYS: usize = 256;

/// The most bytes of a key that are kept.
pub(crate) const SHOWN_MAX: usize = 128;

/// Commands by slot and by key since the last reading. Each sample stands for all commands since
/// the previous sample.
#[derive(Debug, Default)]
pub(crate) struct Heat {
    /// Commands by slot; empty until the first sample.
    slots: Vec<u32>,
    keys: Vec<Candidate>,
}

/// The key that has a majority of the samples in its share of the slots, if any has (Boyer and Moore, "MJRTY", 1981).
#[derive(Clone, Debug, Default)]
struct Candidate {
    key: Vec<u8>,
    slot: Slot,
    /// The key's commands since it was chosen, less those of other keys.
    lead: u32,
    /// The key's samples and commands since it was chosen.
    samples: u32,
    commands: u32,
}

impl Heat {
    /// Records a sample that stands for `commands` commands. `key` is empty if the command names
    /// none.
    pub(super) fn note(&mut self, slot: Slot, key: &[u8], commands: u32) {
        if self.slots.is_empty() {
            (self.slots, self.keys) =
                (vec![0; SLOT_COUNT.into()], vec![Candidate::default(); KEYS]);
        }
        self.slots[slot.position()] = self.slots[slot.position()].saturating_add(commands);
        let (known, key) =
            (&mut self.keys[slot.position() % KEYS], &key[..key.len().min(SHOWN_MAX)]);
        if known.slot != slot || known.key != key {
            if key.is_empty() || known.lead > commands {
                known.lead = known.lead.saturating_sub(commands);
                return;
            }
            key.clone_into(&mut known.key);
            (known.slot, known.lead, known.samples, known.commands) = (slot, 0, 0, 0);
        }
        known.samples = known.samples.saturating_add(1);
        known.lead = known.lead.saturating_add(commands);
        known.commands = known.commands.saturating_add(commands);
    }

    /// The estimated number of commands on `slot`.
    pub(crate) fn of(&self, slot: Slot) -> u32 {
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
        let mut heat = Heat::default();
        for number in 0..50_000 {
            let key = if number % 50 == 0 { "hot".to_owned() } else { format!("key:{number}") };
            heat.note(Slot::of_key(key.as_bytes()), key.as_bytes(), 16);
        }
        let found: Vec<_> = heat.hot_keys().collect();
        assert!(matches!(found[..], [(_, b"hot", 15_900..=16_000)]), "{found:?}");
    }
}
