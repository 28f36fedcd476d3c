//! How a core's commands are distributed over slots, which decides whether more groups would serve them faster.

use sunstar_base::Slot;
use sunstar_wire::client::{BY_SLOT, Operations};

use super::heat::Heat;

/// Commands between two samples, at least: a sample hashes a key.
const SAMPLE_EVERY: usize = 16;

/// Counts since the core started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Locality {
    /// Calls that used keys of several slots, declared or not.
    pub multi_slot: u64,
    /// Commands whose slots were sampled.
    pub samples: u64,
    /// Samples with the same slot as the one before.
    pub repeats: u64,
    last: Option<Slot>,
    /// Commands since `last` was sampled.
    passed: usize,
}

impl Locality {
    /// Takes note of a frame's commands.
    #[inline]
    pub(super) fn note(&mut self, operations: Operations<'_>, heat: &mut Heat) {
        self.passed += operations.len();
        if self.passed >= SAMPLE_EVERY {
            self.sample(operations, heat);
        }
    }

    /// Each position takes its turn, because pipelines repeat a pattern.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "any position will do, and a frame is short"
    )]
    fn sample(&mut self, mut operations: Operations<'_>, heat: &mut Heat) {
        let operation = operations.nth(self.samples as usize % operations.len().max(1));
        let slot = operation.and_then(|operation| operation.slot());
        if let Some((slot, operation)) = slot.zip(operation) {
            let key = if operation.flags & BY_SLOT == 0 { operation.key } else { &[] };
            heat.note(slot, key, self.passed as u32);
        }
        self.samples += 1;
        self.repeats += u64::from(slot == self.last);
        (self.last, self.passed) = (slot, 0);
    }
}
