//! Predicts other slots' pending replies for cross-group scripts in cluster version 4. Kept permanently to replay logs
//! of that version. Later gateways run these scripts themselves, and the Rust client sends none.
//!
//! A prediction is never committed, so any value is safe. But given null, a script that does arithmetic on the reply or
//! pops until empty would reveal only one request per round. So earlier replies for the same key serve as *hints*.

use std::collections::BTreeMap;

use sunstar_base::decimal;
use sunstar_commands::{Command, Flags};
use sunstar_store::encoding::content_hash;

/// The limits on the replies remembered in order to guess later ones. Exceeding `PREDICTIONS_MAX` discards them all,
/// and a reply longer than `HINT_REPLY_BYTES_MAX` is not stored.
const PREDICTIONS_MAX: usize = 2_048;
const HINT_REPLY_BYTES_MAX: usize = 256;

/// A script's earlier replies, from which later ones are guessed. Keyed by a hash of the whole request, or of just its
/// command and key.
#[derive(Debug, Default)]
pub(crate) struct ReplyPredictions {
    replies: BTreeMap<u64, Vec<u8>>,
}

impl ReplyPredictions {
    /// Remembers a reply for later guesses, unless `hash` already has one. Otherwise the reply that ends a script's
    /// loop would replace those of the earlier iterations.
    pub(crate) fn insert_if_absent(&mut self, hash: u64, reply: &[u8]) {
        if self.get(hash).is_none() {
            self.replace(hash, reply);
        }
    }

    pub(crate) fn replace(&mut self, hash: u64, reply: &[u8]) {
        if self.replies.len() == PREDICTIONS_MAX {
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

/// A command that a script sends to another slot. Used to guess the replies to the script's later commands.
pub(crate) struct ScriptRequest<'a> {
    pub(crate) database: u8,
    /// The command's name, in upper case, and its arguments.
    pub(crate) args: &'a [&'a [u8]],
    pub(crate) digest: u64,
}

impl ScriptRequest<'_> {
    /// Stores what this request's reply suggests about later replies: for example, a `GET` returns what was `SET`.
    pub(crate) fn record_predictions(&self, reply: &[u8], hints: &mut ReplyPredictions) {
        let signature = self.command_and_key_hash(self.args[0], self.args.len());
        match self.args {
            [b"INCR", _] => return hints.replace(signature, reply),
            [b"SET", _, value, ..] if value.len() <= HINT_VALUE_BYTES_MAX => {
                let length = format!("${}\r\n", value.len());
                let reply = [length.as_bytes(), value, b"\r\n"].concat();
                hints.replace(self.command_and_key_hash(b"GET", 2), &reply);
            }
            _ => {}
        }
        if Command::by_name(self.args[0]).is_some_and(|it| it.has(Flags::DENYOOM)) {
            hints.replace(self.command_and_key_hash(b"EXISTS", 2), b":1\r\n");
        }
        // If the key is the only argument, the reply remembered by command and key already identifies the request.
        if self.args.len() > 2 {
            hints.insert_if_absent(self.digest, reply);
        }
        hints.insert_if_absent(signature, reply);
    }

    /// Predicts the reply from an identical earlier request, or else from one with the same command and key.
    pub(crate) fn predict_reply(&self, hints: &mut ReplyPredictions) -> Option<Vec<u8>> {
        let signature = self.command_and_key_hash(self.args[0], self.args.len());
        if let [b"INCR", _] = self.args {
            // Guess the last value plus one. The guess is stored under its own hash, so the last real reply is kept.
            let last = hints.get(self.digest).or_else(|| hints.get(signature))?;
            let last = decimal::read(last[1..].trim_ascii_end()).unwrap_or(0);
            let next = format!(":{}\r\n", last.saturating_add(1));
            hints.replace(self.digest, next.as_bytes());
            return Some(next.into_bytes());
        }
        hints.get(self.digest).or_else(|| hints.get(signature)).map(<[u8]>::to_vec)
    }

    /// Hashes a command name, the request's key and the argument count, which often determines the reply's type.
    fn command_and_key_hash(&self, name: &[u8], words: usize) -> u64 {
        let seed = content_hash::of_words(self.database.into(), &[words as u64]);
        let key = self.args.get(1).copied().unwrap_or_default();
        content_hash::of_bytes(content_hash::of_bytes(seed, name), key)
    }
}
