//! What a blocking command says when it finds nothing. `commands/blocking` does the waiting.

use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind;
use sunstar_store::encoding::content_hash;

/// Which execution of a blocking command this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// The command must not wait, as in a transaction.
    Only,
    First,
    Again,
    /// The command's timeout has passed.
    Last,
}

/// What a command would wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) lines: Vec<u64>,
    pub(crate) positions: Vec<StreamId>,
    pub(crate) deadline: u64,
}

impl Wait {
    pub(crate) fn new(database: u8, kind: Kind, keys: &[&[u8]], deadline: u64) -> Self {
        Self {
            lines: keys.iter().map(|key| line_of(kind, database, key)).collect(),
            positions: Vec::new(),
            deadline,
        }
    }
}

/// Names the line of a key's blocked clients: a hash, with the key's slot in its low bits. Keys with equal hashes share a
/// line, which only costs futile attempts.
pub(crate) fn line_of(kind: Kind, database: u8, key: &[u8]) -> u64 {
    let hash = content_hash::of_bytes(kind as u64, key).wrapping_add(database.into());
    hash.wrapping_mul(SLOT_COUNT.into()) | u64::from(Slot::of_key(key).number())
}
