//! Lets a call that reads many large values fetch several in one round.
//!
//! The size of a value does not tell whether a command will return it or only its length. So each reply from such a value earns
//! credit for fetching the next keys that the call has named. The rounds grow quickly while whole values are read, and what is
//! fetched in vain stays in proportion to the replies.

use std::collections::VecDeque;

use super::format::PART_BYTES;

/// The bytes that may be fetched for each byte of a reply.
const CREDIT_PER_BYTE: u64 = 2;

/// A value of this cost or more is worth a round of its own.
const OWN_ROUND_BYTES: u64 = PART_BYTES as u64 / 2;

#[derive(Default)]
pub(super) struct ReadAhead {
    /// The keys whose values have not come with their descriptions, in the order in which the call has named them.
    keys: VecDeque<Vec<u8>>,
    /// The bytes that may be fetched before a command needs them.
    credit: u64,
}

impl ReadAhead {
    pub(super) fn push(&mut self, key: &[u8]) {
        self.keys.push_back(key.to_vec());
    }

    pub(super) const fn note_reply(&mut self, bytes: usize) {
        self.credit += CREDIT_PER_BYTE * bytes as u64;
    }

    /// Takes the keys for one round of up to `bytes_max`. `cost_of` is `None` for a key that is no longer to be fetched.
    pub(super) fn take(
        &mut self,
        mut bytes_max: u64,
        cost_of: impl Fn(&[u8]) -> Option<u64>,
    ) -> Vec<Vec<u8>> {
        let mut taken = Vec::new();
        while let Some(key) = self.keys.pop_front() {
            let Some(cost) = cost_of(&key).filter(|&it| it < OWN_ROUND_BYTES) else { continue };
            if cost > self.credit.min(bytes_max) {
                self.keys.push_front(key);
                break;
            }
            self.credit -= cost;
            bytes_max -= cost;
            taken.push(key);
        }
        taken
    }
}
