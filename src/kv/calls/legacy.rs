//! Predicts other slots' pending replies for cross-group scripts in cluster version 4. Kept permanently to replay logs
//! of that version. Later gateways run these scripts themselves, and the Rust client sends none.
//!
//! A prediction is never committed, so any value is safe. But given null, a script that does arithmetic on the reply or
//! pops until empty would reveal only one request per round. So earlier replies for the same key serve as *hints*.

use std::collections::BTreeMap;

use sunstar_base::decimal;
use sunstar_commands::{Command, Flags};
use sunstar_store::encoding::content_hash;

/// Exceeding `REPLY_HINTS_MAX` discards all hints. A reply longer than `HINT_REPLY_BYTES_MAX` is not stored.
const REPLY_HINTS_MAX: usize = 2_048;
const HINT_REPLY_BYTES_MAX: usize = 256;

/// Earlier replies, indexed by a hash of the whole request or of just its command and key.
#[derive(Debug, Default)]
pub(crate) struct ReplyHints {
    replies: BTreeMap<u64, Vec<u8>>,
}

impl ReplyHints {
    /// Stores a reply unless `hash` has one. Otherwise the reply that ends a script's loop would hide the earlier ones.
    pub(crate) fn insert_if_absent(&mut self, hash: u64, reply: &[u8]) {
        if self.get(hash).is_none() {
            self.replace(hash, reply);
        }
    }

    pub(crate) fn replace(&mut self, hash: u64, reply: &[u8]) {
        if self.replies.len() == REPLY_HINTS_MAX {
            self.replies.clear();
        }
        if reply.len() <= HINT_REPLY_BYTES_MAX {
            self.replies.insert(hash, reply.to_vec());
        }
    }

    pub(crate) fn get(&self, hash: u64) -> Option<&[u8]> {
        self.replies.get(&hash).map(Vec::as_slice)
    }
}

/// The length limit of a `SET` value that is stored to predict a later `GET`.
const HINT_VALUE_BYTES_MAX: usize = 200;

/// A script's request to another slot, used to store and look up predicted replies.
pub(crate) struct ScriptRequest<'a> {
    pub(crate) database: u8,
    /// The command's name, in upper case, and its arguments.
    pub(crate) args: &'a [&'a [u8]],
    pub(crate) digest: u64,
}

impl ScriptRequest<'_> {
    /// Stores the predictions for later requests that follow from this request's reply.
    pub(crate) fn record_reply_hints(&self, reply: &[u8], hints: &mut ReplyHints) {
        let signature = self.signature(self.args[0], self.args.len());
        match self.args {
            [b"INCR", _] => return hints.replace(signature, reply),
            [b"SET", _, value, ..] if value.len() <= HINT_VALUE_BYTES_MAX => {
                let length = format!("${}\r\n", value.len());
                let reply = [length.as_bytes(), value, b"\r\n"].concat();
                hints.replace(self.signature(b"GET", 2), &reply);
            }
            _ => {}
        }
        if Command::by_name(self.args[0]).is_some_and(|it| it.has(Flags::DENYOOM)) {
            hints.replace(self.signature(b"EXISTS", 2), b":1\r\n");
        }
        // If the key is the only argument, the hint stored per command and key already matches the request exactly.
        if self.args.len() > 2 {
            hints.insert_if_absent(self.digest, reply);
        }
        hints.insert_if_absent(signature, reply);
    }

    /// Predicts the reply from an identical earlier request, or else from one with the same command and key.
    pub(crate) fn predict_reply(&self, hints: &mut ReplyHints) -> Option<Vec<u8>> {
        let signature = self.signature(self.args[0], self.args.len());
        if let [b"INCR", _] = self.args {
            // The predicted counter value is stored separately from the last real reply.
            let last = hints.get(self.digest).or_else(|| hints.get(signature))?;
            let last = decimal::read(last[1..].trim_ascii_end()).unwrap_or(0);
            let next = format!(":{}\r\n", last.saturating_add(1));
            hints.replace(self.digest, next.as_bytes());
            return Some(next.into_bytes());
        }
        hints.get(self.digest).or_else(|| hints.get(signature)).map(<[u8]>::to_vec)
    }

    /// Hashes a command name, the request's key and the argument count, which often determines the reply's type.
    fn signature(&self, name: &[u8], words: usize) -> u64 {
        let seed = content_hash::of_words(self.database.into(), &[words as u64]);
        let key = self.args.get(1).copied().unwrap_or_default();
        content_hash::of_bytes(content_hash::of_bytes(seed, name), key)
    }
}
