//! The wait condition that a blocking command returns when it finds no element. `commands/blocking` does the waiting.

use sunstar_base::limits::DATABASES;
use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_rdb::StreamId;
use sunstar_store::collection::Kind;
use sunstar_store::encoding::content_hash;
use sunstar_store::indexes::FeedId;

/// Which attempt at running a blocking command this is, which determines whether the command may wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitAttempt {
    /// The command must not wait, as in a transaction.
    NoWait,
    First,
    Retry,
    /// The command's timeout has passed.
    TimedOut,
}

/// The keys, stream positions and deadline that a blocking command waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaitCondition {
    pub(crate) queue_ids: Vec<u64>,
    pub(crate) xread_after_ids: Vec<StreamId>,
    pub(crate) deadline: u64,
}

impl WaitCondition {
    pub(crate) fn new(database: u8, kind: Kind, keys: &[&[u8]], deadline: u64) -> Self {
        let queue_ids = keys.iter().map(|key| queue_id_of(kind, database, key)).collect();
        Self { queue_ids, xread_after_ids: Vec::new(), deadline }
    }
}

/// Returns the ID of the queue of clients blocked on a key: a hash with the key's slot in its low bits. Colliding keys
/// share a queue, which only causes spurious retries.
pub(crate) fn queue_id_of(kind: Kind, database: u8, key: &[u8]) -> u64 {
    let hash = content_hash::of_bytes(kind as u64, key).wrapping_add(database.into());
    hash.wrapping_mul(SLOT_COUNT.into()) | u64::from(Slot::of_key(key).number())
}

/// Returns the ID of the queue of a feed's readers. It has a database that no key has, since the prefix may be a key too.
pub(crate) fn feed_queue_id(feed: &FeedId) -> u64 {
    queue_id_of(Kind::Stream, DATABASES + feed.database, &feed.prefix)
}
