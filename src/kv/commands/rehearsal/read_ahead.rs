//! Lets a script or transaction at the gateway fetch several large values in one round trip.
//!
//! Prefetching is wasted if a command needs only a value's length, which is not known in advance. So the bytes of each
//! reply from a large value add to a budget for prefetching the next declared keys. Batches grow quickly while whole
//! values are read, and wasted prefetches stay proportional to the replies.

use std::collections::VecDeque;

use super::format::VALUE_PIECE_BYTES;

const PREFETCH_PER_REPLY_BYTE: u64 = 2;

/// Values of this size or more are not prefetched: they are large enough to be worth a round trip of their own.
const PREFETCH_VALUE_SIZE_LIMIT: u64 = VALUE_PIECE_BYTES as u64 / 2;

#[derive(Default)]
pub(super) struct KeyPrefetchQueue {
    /// The keys whose values were too large for the first fetch, in the order in which the call lists them.
    keys: VecDeque<Vec<u8>>,
    /// The bytes that may be fetched before a command needs them.
    budget_bytes: u64,
}

impl KeyPrefetchQueue {
    pub(super) fn push(&mut self, key: &[u8]) {
        self.keys.push_back(key.to_vec());
    }

    pub(super) const fn grow_budget(&mut self, bytes: usize) {
        self.budget_bytes += PREFETCH_PER_REPLY_BYTE * bytes as u64;
    }

    /// Returns the next batch of keys to prefetch, up to `bytes_max`. `cost_of` returns `None` for keys to skip.
    pub(super) fn next_keys_to_prefetch(
        &mut self,
        mut bytes_max: u64,
        cost_of: impl Fn(&[u8]) -> Option<u64>,
    ) -> Vec<Vec<u8>> {
        let mut taken = Vec::new();
        while let Some(key) = self.keys.pop_front() {
            let cost = cost_of(&key).filter(|&it| it < PREFETCH_VALUE_SIZE_LIMIT);
            let Some(cost) = cost else { continue };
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
