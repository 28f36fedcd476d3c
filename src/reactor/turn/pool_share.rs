//! Fits the reactor's entries into the core's pool, beside the buffers of clients and links.

use sunstar_pool::{Part, Pool};

use super::Reactor;
use crate::state::memory::ram::RamLevel;

impl Reactor {
    /// Tells the pool what memory the node has to spare, and learns how much of the pool is left for entries. Call it at
    /// each tick, with the free RAM if that is known.
    pub fn balance_with_pool(&mut self, pool: &Pool, free_ram: Option<u64>) {
        let is_ram_short = self.ram_level() > RamLevel::Ample;
        pool.set_spare_memory(self.unused_memory_bytes(), free_ram, is_ram_short);
        self.set_pool_room(pool.limit(Part::Raft).saturating_sub(pool.link_bytes()));
    }

    /// Returns the bytes of the entries in flight, of the reads that wait, of the recent entries in memory, of the
    /// Pub/Sub messages on their way to gateways, and of the long replies that the unused part of `--memory` cannot hold.
    pub fn pooled_bytes(&self) -> usize {
        let cached = self.host.core.log_retention.cached_entries.bytes();
        usize::try_from(self.host.unevictable_pooled_bytes() + cached).expect("in memory")
    }

    /// Tells the reactor to what size [`Self::pooled_bytes`] may grow. It keeps a floor for Raft whatever this says, and
    /// without this call only its own caps apply. It is heeded from the next turn on.
    pub fn set_pool_room(&mut self, bytes: usize) {
        self.host.core.pool_room_bytes = bytes as u64;
    }

    /// Limits the bytes of replies to reads that a turn gives to sockets. Further reads are answered `Overloaded`.
    pub fn set_socket_room(&mut self, bytes: Option<usize>) {
        self.host.core.outbox.replies.socket_room_bytes = bytes;
    }

    /// Returns the part of `--memory` that the node's data and working memory, and this core's long replies, do not use.
    pub fn unused_memory_bytes(&self) -> u64 {
        let core = &self.host.core;
        core.unused_memory_bytes() - core.read_buffers.reply_bytes().min(core.unused_memory_share())
    }
}
