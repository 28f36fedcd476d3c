//! `READS call…`: the reply is followed by the keys that the call's scripts have read, for a client that caches them.

use sunstar_base::call::{arguments_of, push_argument};

/// The prefix that makes a command report the keys that its scripts read, for client-side caching. It works when one
/// group runs the whole command (`LOCAL`), and when the gateway runs it on copies of its keys.
pub const TRACK_READS_PREFIX: &[u8] = b"READS";

/// The approximate size limit of the reported keys. Beyond it, the client must drop its whole cache.
const READ_KEYS_BYTES_MAX: usize = 1 << 20;

/// The keys that were read, or `None` if they were too many.
type TrackedKeys<'a> = Option<Vec<&'a [u8]>>;

/// The keys that a call's scripts have read so far, each encoded as an argument.
#[derive(Debug, Default)]
pub struct ReadKeys(Vec<u8>);

impl ReadKeys {
    /// Adds a key, unless the size limit has been exceeded.
    pub fn add(&mut self, key: &[u8]) {
        if self.0.len() <= READ_KEYS_BYTES_MAX {
            push_argument(&mut self.0, key);
        }
    }

    /// Encodes the keys read, then their total length. If they exceed the size limit, one zero byte replaces them.
    pub fn into_bytes(self) -> Vec<u8> {
        let mut bytes = if self.0.len() > READ_KEYS_BYTES_MAX { vec![0] } else { self.0 };
        bytes.extend(u32::try_from(bytes.len()).expect("it is bounded").to_le_bytes());
        bytes
    }

    /// Splits a group's response into the command's reply and the appended list of keys that its scripts read.
    pub fn split_reply_and_read_keys(answer: &[u8]) -> Option<(&[u8], TrackedKeys<'_>)> {
        let (rest, length) = answer.split_last_chunk()?;
        let (reply, keys) =
            rest.split_at(rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?);
        Some((reply, if keys.is_empty() { Some(Vec::new()) } else { arguments_of(keys) }))
    }
}
