//! `READS call…`: the reply is followed by the keys that the call's scripts have read, for a client that caches them.

use sunstar_base::call::{arguments_of, push_argument};

/// The word that precedes such a call, in `LOCAL` or in a rehearsal.
pub const READS: &[u8] = b"READS";

/// About the most bytes of keys that are reported. Beyond that, the client must drop its whole cache.
const BYTES_MAX: usize = 1 << 20;

/// The keys that were read, or `None` if they were too many.
type Keys<'a> = Option<Vec<&'a [u8]>>;

/// The keys that a call's scripts have read so far, each encoded as an argument.
#[derive(Debug, Default)]
pub struct ReadKeys(Vec<u8>);

impl ReadKeys {
    /// Adds a key, if there is room.
    pub fn add(&mut self, key: &[u8]) {
        if self.0.len() <= BYTES_MAX {
            push_argument(&mut self.0, key);
        }
    }

    /// What follows the reply: the keys, and their length. Too many are one byte that is no argument.
    pub fn into_bytes(self) -> Vec<u8> {
        let mut bytes = if self.0.len() > BYTES_MAX { vec![0] } else { self.0 };
        bytes.extend(u32::try_from(bytes.len()).expect("it is bounded").to_le_bytes());
        bytes
    }

    /// Splits a group's answer into the reply and the keys that were read.
    pub fn split(told: &[u8]) -> Option<(&[u8], Keys<'_>)> {
        let (rest, length) = told.split_last_chunk()?;
        let (reply, keys) =
            rest.split_at(rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?);
        Some((reply, if keys.is_empty() { Some(Vec::new()) } else { arguments_of(keys) }))
    }
}
