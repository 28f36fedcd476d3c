//! Accounts for a core's memory use, and lists its limits.
//!
//! | use | limit | when exceeded |
//! |---|---|---|
//! | data and working memory | `--memory`, with the node's other cores (`memory`) | commands that grow them: `MemoryFull` |
//! | in flight: commands, reads, pieces of slots, entries not applied | half of `--memory` divided by the number of cores, but 16 to 128 MiB | `Overloaded`; pieces are asked for again; slow followers drop appends |
//! | in flight in one group | commands 32 MiB, orders 32 MiB, reads 8 MiB, entries without a quorum 64 MiB | `Overloaded` |
//! | committed commands that wait for another lane of their group | 32 MiB of a group (`merging`) | `Overloaded`; a lane that catches up waits for the others |
//! | slots read out for other groups, as far as they were written over since | 64 of each group led here | they wait |
//! | entries applied, for followers a little behind | `entry_cache_bytes_max` | evicted, read back from the disk |
//! | entries read back | 4 reads of 1 MiB or of one batch | they wait |
//! | state that snapshots freeze, as far as it was written over since | the largest group's for the one being written; those being sent: `memory_max`, or one | followers ask again |
//! | images for backups, as far as they were written over since | of a group: 3 cuts and an attempt for each of 4 backups, for 2 minutes after the last request | another backup is refused |
//! | what those three kinds of images hold of overwritten data | 1.2 times `--memory`, with states and states being received | dropped, or writes wait (`images`) |
//! | windows: snapshots sent, entries read back, slots sent, slots received | each a quarter of the limit on bytes in flight, and a message of each transfer | they wait |
//! | states being received | `--memory` and 64 MiB, with the other cores | refused, and sent again later |
//! | states being received beside the old ones | 1/32 of `--memory`, with the other cores | spooled to the disk, if it has room (`snapshots::replacing`) |
//! | states being sent, as far as they were written over since | 1/32 of `--memory` divided by the number of cores | spooled to the disk, if it has room |
//! | Pub/Sub messages that are not acknowledged | 32 MiB, shared by their destinations | the oldest are dropped, and subscribers there disconnected |
//! | values read, in one turn | 16 MiB and one reply | answered in the next turn |
//! | long replies that wait to be fetched | half of the reactor's room in the pool and of the core's share of the unused `--memory`, and one reply | the client reads again |
//! | values read for sockets | what the pool has free | `Overloaded` |
//!
//! Several of these limits shrink while the node is short of RAM (`memory::ram`).
//!
//! The bytes in flight and the applied entries also keep within the core's pool, which they share with the buffers of
//! connections (`turn/pool_share.rs`, `io/ring/backpressure.rs`). The status of a core reports everything
//! that grows with load.
//!
//! A frozen slot is imported even if memory is full, because memory was reserved for it earlier.

use super::Host;
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::memory::MemoryUsage;

impl Host {
    pub(crate) fn update_memory_usage(&mut self, i: ReplicaIndex) {
        self.replicas[i].update_memory_usage(&mut self.core);
    }

    /// Whether a frame of `length` bytes would exceed the core's limit of bytes in flight.
    pub(crate) fn exceeds_in_flight_limit(&self, length: usize) -> bool {
        self.in_flight_bytes() + length as u64 > self.core.in_flight_bytes_max()
    }

    /// Returns what the core holds of its pool, apart from the applied entries, which it can read back from the disk.
    pub(crate) fn unevictable_pooled_bytes(&self) -> u64 {
        let replies =
            self.core.read_buffers.reply_bytes().saturating_sub(self.core.unused_memory_share());
        self.in_flight_bytes() + self.core.broker.queued_bytes() as u64 + replies
    }

    /// Returns the bytes of queued commands, reads and slot migration messages, plus those of unapplied entries.
    pub(crate) fn in_flight_bytes(&self) -> u64 {
        let held = &self.core.usage;
        // This could underflow, because `cached_entries` still counts entries that a log reset has dropped.
        let unapplied =
            held.log_entry_bytes.saturating_sub(self.core.log_retention.cached_entries.bytes());
        held.queued_bytes
            + held.pending_read_bytes
            + unapplied
            + self.core.migration_inbox_bytes as u64
    }

    /// Asserts that the core's memory usage totals equal the sum over its replicas.
    pub(crate) fn assert_memory_totals(&self) {
        let mut total = MemoryUsage::default();
        for replica in &self.replicas {
            total.apply_change(MemoryUsage::default(), replica.last_usage);
        }
        assert_eq!(self.core.usage, total, "what replicas hold is counted as it changes");
        let state: u64 = self.replicas.iter().map(Replica::counted_state_bytes).sum();
        assert_eq!(total.state_bytes, state, "bytes of state are counted as they change");
    }
}
