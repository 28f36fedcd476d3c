//! How a core's commands are distributed over slots, which decides whether more groups would serve them faster.

use sunstar_base::Slot;
use sunstar_kv::first_key_in_slot;
use sunstar_wire::client::{FLAG_BY_SLOT, Operations};

use super::hot_spots::HotSpots;

/// The minimum number of commands between two samples, because each sample hashes a key.
const COMMANDS_PER_SAMPLE: usize = 16;

/// The maximum size, in bytes, of a sampled command that is parsed to find its key.
const SAMPLED_COMMAND_BYTES_MAX: usize = 16 << 10;

/// 2⁶⁴ divided by the golden ratio, whose multiples are spread evenly.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// How a core's commands were distributed over slots since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlotLocalityStats {
    /// The number of commands or scripts that accessed several slots, whether or not they declared those keys.
    pub multi_slot_calls: u64,
    /// The number of commands whose slots were sampled.
    pub samples: u64,
    /// The number of sampled commands whose slot equals that of the previous sample.
    pub same_slot_samples: u64,
    last_slot: Option<Slot>,
    commands_since_sample: usize,
}

impl SlotLocalityStats {
    /// Counts a frame's commands, and samples one once `COMMANDS_PER_SAMPLE` commands have run since the last sample.
    #[inline]
    pub(super) fn record_frame(&mut self, operations: Operations<'_>, hot_spots: &mut HotSpots) {
        self.commands_since_sample += operations.len();
        if self.commands_since_sample >= COMMANDS_PER_SAMPLE {
            self.sample_one_command(operations, hot_spots);
        }
    }

    /// Samples one of a frame's commands. Its position varies, because pipelines repeat a pattern.
    #[expect(clippy::cast_possible_truncation, reason = "a frame is short")]
    fn sample_one_command(&mut self, mut operations: Operations<'_>, hot_spots: &mut HotSpots) {
        let position = self.samples.wrapping_mul(GOLDEN_RATIO) >> 32;
        let operation = operations.nth((position % operations.len().max(1) as u64) as usize);
        let slot = operation.and_then(|operation| operation.slot());
        if let Some((slot, operation)) = slot.zip(operation) {
            if operation.flags & FLAG_BY_SLOT == 0 {
                hot_spots.record(slot, operation.key, self.commands_since_sample as u32);
            } else {
                let call =
                    Some(operation.value).filter(|call| call.len() <= SAMPLED_COMMAND_BYTES_MAX);
                let key = call.and_then(|call| first_key_in_slot(call, slot));
                hot_spots.record(slot, &key.unwrap_or_default(), self.commands_since_sample as u32);
            }
        }
        self.samples += 1;
        self.same_slot_samples += u64::from(slot == self.last_slot);
        (self.last_slot, self.commands_since_sample) = (slot, 0);
    }
}
