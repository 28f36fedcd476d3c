//! Predicts other slots' pending replies for cross-group scripts in cluster version 4. Kept permanently to replay logs
//! of that version. Later gateways run these scripts themselves, and the Rust client sends none.
//!
//! A prediction is never committed, so any value is safe. But given null, a script that does arithmetic on the reply or
//! pops until empty would reveal only one request per round. So earlier replies for the same key serve as *hints*.

use std::collections::BTreeMap;

use sunstar_commands::{Command, Flags};
use sunstar_store::encoding::content_hash;

use super::reply_parsing::parse_int;

/// A cross-group script guesses other slots' replies from a cache of earlier ones. The cache is cleared when it exceeds
/// `PREDICTED_REPLIES_MAX` replies, and skips replies longer than `PREDICTED_REPLY_BYTES_MAX`.
const PREDICTED_REPLIES_MAX: usize = 2_048;
const PREDICTED_REPLY_BYTES_MAX: usize = 256;

/// The replies that a cross-group script has received, used to guess those still missing. Keyed by a hash of the whole
/// request, or of just its command and key.
#[derive(Debug, Default)]
pub(crate) struct ScriptReplyPredictor {
    replies_by_request_hash: BTreeMap<u64, Vec<u8>>,
}

impl ScriptReplyPredictor {
    /// Stores `reply` as the prediction for the request `hash`, unless it has one. If a script repeats a request in a
    /// loop, the last reply, which ends the loop, must not become the prediction for the earlier iterations.
    pub(crate) fn insert_if_absent(&mut self, hash: u64, reply: &[u8]) {
        if self.get(hash).is_none() {
            self.remember_reply(hash, reply);
        }
    }

    pub(crate) fn remember_reply(&mut self, hash: u64, reply: &[u8]) {
        if self.replies_by_request_hash.len() == PREDICTED_REPLIES_MAX {
            self.replies_by_request_hash.clear();
        }
        if reply.len() <= PREDICTED_REPLY_BYTES_MAX {
            self.replies_by_request_hash.insert(hash, reply.to_vec());
        }
    }

    pub(crate) fn get(&self, hash: u64) -> Option<&[u8]> {
        self.replies_by_request_hash.get(&hash).map(Vec::as_slice)
    }
}

/// The length limit of a `SET` value that is stored to predict a later `GET`.
const PREDICTED_GET_BYTES_MAX: usize = 200;

/// A script's command on a key in another slot. Its reply is remembered, to predict replies not yet received.
pub(crate) struct ScriptRequest<'a> {
    pub(crate) database: u8,
    /// The command's name, in upper case, and its arguments.
    pub(crate) args: &'a [&'a [u8]],
    pub(crate) digest: u64,
}

impl ScriptRequest<'_> {
    /// Uses this command and its reply to predict later replies: for example, a `GET` will return what was just `SET`.
    pub(crate) fn predict_later_replies(&self, reply: &[u8], hints: &mut ScriptReplyPredictor) {
        let signature = self.command_and_key_hash(self.args[0], self.args.len());
        match self.args {
            [b"INCR", _] => return hints.remember_reply(signature, reply),
            [b"SET", _, value, ..] if value.len() <= PREDICTED_GET_BYTES_MAX => {
                let length = format!("${}\r\n", value.len());
                let reply = [length.as_bytes(), value, b"\r\n"].concat();
                hints.remember_reply(self.command_and_key_hash(b"GET", 2), &reply);
            }
            _ => {}
        }
        if Command::by_call_name(self.args[0]).is_some_and(|it| it.has(Flags::DENYOOM)) {
            hints.remember_reply(self.command_and_key_hash(b"EXISTS", 2), b":1\r\n");
        }
        // Also cache the reply by its full request, unless that is just command and key, which are cached below.
        if self.args.len() > 2 {
            hints.insert_if_absent(self.digest, reply);
        }
        hints.insert_if_absent(signature, reply);
    }

    /// Guesses another slot's reply from its reply to an identical request, or else to the same command and key.
    pub(crate) fn predict_reply(&self, hints: &mut ScriptReplyPredictor) -> Option<Vec<u8>> {
        let signature = self.command_and_key_hash(self.args[0], self.args.len());
        if let [b"INCR", _] = self.args {
            // Predict that `INCR` returns one more than last time. Cache that apart from the last real reply.
            let last = hints.get(self.digest).or_else(|| hints.get(signature))?;
            let last = parse_int(last);
            let next = format!(":{}\r\n", last.saturating_add(1));
            hints.remember_reply(self.digest, next.as_bytes());
            return Some(next.into_bytes());
        }
        hints.get(self.digest).or_else(|| hints.get(signature)).map(<[u8]>::to_vec)
    }

    /// Hashes the command name, key and argument count. The count is included as it often decides the reply's type.
    fn command_and_key_hash(&self, name: &[u8], words: usize) -> u64 {
        let seed = content_hash::of_words(self.database.into(), &[words as u64]);
        let key = self.args.get(1).copied().unwrap_or_default();
        content_hash::of_bytes(content_hash::of_bytes(seed, name), key)
    }
}
