//! The guesses that a script across groups got in cluster version 4, in place of replies that other slots had yet to give.
//! Logs of that version replay by this code for ever. Later gateways rehearse such scripts, and the Rust client sends none.
//!
//! No guess is ever committed, so any would be correct. But with null for a guess, a script that adds it to a number or pops
//! until it finds nothing would reveal only one request in each round. So earlier replies about the same key serve as *hints*.

use std::collections::BTreeMap;

use sunstar_base::decimal;
use sunstar_commands::{Command, Flags};
use sunstar_store::encoding::content_hash;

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

/// The length of the longest value that makes a hint. Longer ones need not be copied.
const VALUE_MAX: usize = 200;

/// A request of a script, as its hints know it.
pub(crate) struct Request<'a> {
    pub(crate) database: u8,
    /// The command's name, in upper case, and its arguments.
    pub(crate) words: &'a [&'a [u8]],
    pub(crate) digest: u64,
}

impl Request<'_> {
    /// Notes what the request's reply suggests of later requests.
    pub(crate) fn learn(&self, reply: &[u8], hints: &mut Hints) {
        let own = self.kind(self.words[0], self.words.len());
        match self.words {
            [b"INCR", _] => return hints.replace(own, reply),
            [b"SET", _, value, ..] if value.len() <= VALUE_MAX => {
                let length = format!("${}\r\n", value.len());
                hints.replace(self.kind(b"GET", 2), &[length.as_bytes(), value, b"\r\n"].concat());
            }
            _ => {}
        }
        if Command::of_call(self.words[0]).is_some_and(|it| it.has(Flags::DENYOOM)) {
            hints.replace(self.kind(b"EXISTS", 2), b":1\r\n");
        }
        // A request with nothing but a key is covered by its kind, which later writes replace.
        if self.words.len() > 2 {
            hints.note(self.digest, reply);
        }
        hints.note(own, reply);
    }

    /// A guess from the same request, or else from one of its kind.
    pub(crate) fn recall(&self, hints: &mut Hints) -> Option<Vec<u8>> {
        let own = self.kind(self.words[0], self.words.len());
        if let [b"INCR", _] = self.words {
            // Guesses are counted apart from true replies.
            let last = hints.get(self.digest).or_else(|| hints.get(own))?;
            let last = decimal::read(last[1..].trim_ascii_end()).unwrap_or(0);
            let next = format!(":{}\r\n", last.saturating_add(1));
            hints.replace(self.digest, next.as_bytes());
            return Some(next.into_bytes());
        }
        hints.get(self.digest).or_else(|| hints.get(own)).map(<[u8]>::to_vec)
    }

    /// The request's kind: a hash of its command and key. The number of words is included, as it often decides the type of the reply.
    fn kind(&self, name: &[u8], words: usize) -> u64 {
        let seed = content_hash::of_words(self.database.into(), &[words as u64]);
        let key = self.words.get(1).copied().unwrap_or_default();
        content_hash::of_bytes(content_hash::of_bytes(seed, name), key)
    }
}
