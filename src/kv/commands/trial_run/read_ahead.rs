//! Lets a call that reads many large values fetch several in one round trip.
//!
//! The size of a value does not tell whether a command will return it or only its length. So each reply from such a
//! value earns credit for fetching the next keys that the call has named. Batches grow quickly while whole values are
//! read, and wasted prefetches stay proportional to the replies.

use std::collections::VecDeque;

use super::format::VALUE_CHUNK_BYTES;

const PREFETCH_PER_REPLY_BYTE: u64 = 2;

/// Values of this size or more are not prefetched, because they justify a separate round trip.
const PREFETCH_VALUE_SIZE_LIMIT: u64 = VALUE_CHUNK_BYTES as u64 / 2;

#[derive(Default)]
pub(super) struct ReadAhead {
    /// The keys whose values were too large for the first fetch, in the order in which the call lists them.
    keys: VecDeque<Vec<u8>>,
    /// The bytes that may be fetched before a command needs them.
    budget_bytes: u64,
}

impl ReadAhead {
    pub(super) fn push(&mut self, key: &[u8]) {
        self.keys.push_back(key.to_vec());
    }

    pub(super) const fn grow_budget(&mut self, bytes: usize) {
        self.budget_bytes += PREFETCH_PER_REPLY_BYTE * bytes as u64;
    }

    /// Returns the next batch of keys to prefetch, up to `bytes_max`. `cost_of` returns `None` for keys to skip.
    pub(super) fn next_batch(
        &mut self,
        mut bytes_max: u64,
        cost_of: impl Fn(&[u8]) -> Option<u64>,
    ) -> Vec<Vec<u8>> {
        let mut taken = Vec::new();
        while let Some(key) = self.keys.pop_front() {
            let Some(cost) = cost_of(&key).filter(|&it| it < PREFETCH_VALUE_SIZE_LIMIT) else {
                continue;
            };
            if cost > self.budget_bytes.min(bytes_max) {
                self.keys.push_front(key);
                break;
            }
            self.budget_bytes -= cost;
            bytes_max -= cost;
            taken.push(key);
        }
        taken
    }
}
