//! What a core holds in memory, and how much of it it may hold.
//!
//! | what | at most | past it |
//! |---|---|---|
//! | data and working memory | `--memory`, with the node's other cores (`memory`) | commands that grow them: `MemoryFull` |
//! | in flight: commands, reads, pieces of slots, entries not applied | half of `--memory` by the number of cores, but 16 to 128 MiB | `Overloaded`; pieces are asked for again; slow followers drop appends |
//! | in flight in one group | commands 32 MiB, orders 32 MiB, reads 8 MiB, entries without a quorum 64 MiB | `Overloaded` |
//! | committed commands that wait for another lane of their group | 32 MiB of a group (`merging`) | `Overloaded` |
//! | slots read out for other groups, as far as they were written over since | 64 of each group led here | they wait |
//! | entries applied, for followers a little behind | `entries_memory_max` | let go, read back from the disk |
//! | entries read back | 4 reads of 1 MiB or of one batch | they wait |
//! | state that snapshots freeze, as far as it was written over since | the largest group's for the one being written; those being sent: `memory_max`, or one | followers ask again |
//! | images for backups, as far as they were written over since | of a group: 3 cuts and an attempt for each of 4 backups, for 2 minutes after the last request | another backup is refused |
//! | what those three kinds of images hold of overwritten data | 1.4 times `--memory`, with states and states being received | dropped, or writes wait (`images`) |
//! | pieces of snapshots on their way to followers | 1 MiB to a node, less on a slow link, and a piece of each of 8 | they wait |
//! | states being received | `--memory` and 64 MiB, with the other cores | refused, and sent again later |
//! | Pub/Sub messages that are not acknowledged | 32 MiB, shared by their destinations | the oldest are dropped, and subscribers there disconnected |
//! | values read, in one turn | 16 MiB and one reply | answered in the next turn |
//!
//! What connections hold is bounded beside the reactor: `io/ring/buffers.rs`. The status of a core has all
//! that grows with load.
//!
//! A frozen slot is taken in although memory is full: there was room when it was promised some.
//!
//! Before cluster version 4 only the leader bounds the state, and the commands in flight when it
//! reaches the bound come on top.

use super::Host;
use crate::state::memory::Holdings;

impl Host {
    /// Takes note of what a replica holds now.
    pub(crate) fn count(&mut self, i: usize) {
        self.replicas[i].count(&mut self.core);
    }

    /// Whether the node holds more than it may.
    pub(crate) const fn is_memory_full(&self) -> bool {
        self.core.node_state() > self.core.config.memory_max
    }

    /// Whether a frame of `length` bytes would exceed the core's limit of bytes in flight.
    pub(crate) fn is_crowded(&self, length: usize) -> bool {
        self.in_flight_bytes() + length as u64 > self.core.config.in_flight_bytes_max()
    }

    /// Bytes of commands, reads and messages about slots that wait, and of entries that are not applied.
    pub(crate) fn in_flight_bytes(&self) -> u64 {
        let held = &self.core.held;
        // Entries that a reset log has dropped still count among the applied, so this saturates.
        let unapplied = held.entries.saturating_sub(self.core.retention.applied_bytes());
        held.commands + held.reads + unapplied + self.core.inbox_bytes as u64
    }

    /// Asserts that the core's totals equal what its replicas hold.
    pub(crate) fn check_holdings(&self) {
        let mut total = Holdings::default();
        for replica in &self.replicas {
            total.replace(Holdings::default(), replica.counted);
        }
        assert_eq!(self.core.held, total, "what replicas hold is counted as it changes");
        let state: u64 = self.replicas.iter().map(|replica| replica.machine.bytes()).sum();
        assert_eq!(total.state, state, "bytes of state are counted as they change");
    }
}
