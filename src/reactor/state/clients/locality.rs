//! How a core's commands are distributed over slots, which decides whether more groups would serve them faster.

use sunstar_base::Slot;
use sunstar_kv::first_key;
use sunstar_wire::client::{BY_SLOT, Operations};

use super::heat::Heat;

/// Commands between two samples, at least: a sample hashes a key.
const SAMPLE_EVERY: usize = 16;

/// Bytes of a call in which a sample looks for its key.
const SEARCHED_MAX: usize = 16 << 10;

/// 2⁶⁴ divided by the golden ratio, whose multiples are spread evenly.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// How a core's commands were distributed over slots since it started.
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

    /// Samples one of a frame's commands. Its position varies, because pipelines repeat a pattern.
    #[expect(clippy::cast_possible_truncation, reason = "a frame is short")]
    fn sample(&mut self, mut operations: Operations<'_>, heat: &mut Heat) {
        let position = self.samples.wrapping_mul(GOLDEN_RATIO) >> 32;
        let operation = operations.nth((position % operations.len().max(1) as u64) as usize);
        let slot = operation.and_then(|operation| operation.slot());
        if let Some((slot, operation)) = slot.zip(operation) {
            if operation.flags & BY_SLOT == 0 {
                heat.note(slot, operation.key, self.passed as u32);
            } else {
                let call = Some(operation.value).filter(|call| call.len() <= SEARCHED_MAX);
                let key = call.and_then(|call| first_key(call, slot));
                heat.note(slot, &key.unwrap_or_default(), self.passed as u32);
            }
        }
        self.samples += 1;
        self.repeats += u64::from(slot == self.last);
        (self.last, self.passed) = (slot, 0);
    }
}
