//! What true replies have shown, as guesses for a script's later requests, in entries of cluster version 4.
//!
//! With null for a guess, a loop that pops until it finds nothing would reveal one request in each round.

use std::collections::BTreeMap;

/// Beyond `HINTS_MAX` hints, all are forgotten. A reply longer than `REPLY_MAX` is not kept.
const HINTS_MAX: usize = 2_048;
const REPLY_MAX: usize = 256;

/// Replies by a hash of their request, or of its *kind*: its command and key.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    replies: BTreeMap<u64, Vec<u8>>,
}

impl Hints {
    /// Keeps a reply unless there is one. The last reply of a loop is the one that ends it, and would hide all the others.
    pub(crate) fn note(&mut self, hash: u64, reply: &[u8]) {
        if self.get(hash).is_none() {
            self.replace(hash, reply);
        }
    }

    pub(crate) fn replace(&mut self, hash: u64, reply: &[u8]) {
        if self.replies.len() == HINTS_MAX {
            self.replies.clear();
        }
        if reply.len() <= REPLY_MAX {
            self.replies.insert(hash, reply.to_vec());
        }
    }

    pub(crate) fn get(&self, hash: u64) -> Option<&[u8]> {
        self.replies.get(&hash).map(Vec::as_slice)
    }
}
