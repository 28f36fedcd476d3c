//! A core's part in keeping the node within its RAM: it passes readings to the reactor, frees the allocator's memory,
//! and tells the gateway which node lacks RAM, because a group's refusal does not say why.

use std::sync::atomic::Ordering;

use sunstar_base::{CoreId, Micros, NodeId, Time};
use sunstar_reactor::RamLevel;

use super::core::CoreLoop;

/// Returning many pages takes the kernel a while. The pause after it is this many times as long, within the bounds below.
const FREEING_PAUSE_FACTOR: u64 = 20;
const FREEING_PAUSE_RANGE: (Micros, Micros) = (Micros::from_millis(100), Micros::from_secs(1));

#[derive(Debug, Default)]
pub(super) struct RamState {
    /// The number of the last reading that the reactor has got.
    reading_number: u64,
    /// The earliest time at which the allocator's memory is freed again.
    free_memory_at: Time,
    /// Whether this core counts in `StateSharedByCores::cores_lacking_ram`.
    lacks_ram: bool,
}

impl CoreLoop {
    pub(super) fn watch_ram(&mut self) {
        let watcher = &self.node.ram_watcher;
        let number = watcher.reading_count();
        if std::mem::replace(&mut self.ram.reading_number, number) != number {
            self.reactor.record_ram_usage(self.now, watcher.usage());
            self.next_reactor_timer_at = self.reactor.deadline();
        }
        let level = self.reactor.ram_level();
        if level > RamLevel::Ample && self.now >= self.ram.free_memory_at {
            self.free_memory_now();
            let end = self.node.clock.now();
            let pause = Micros(end.since(self.now).0 * FREEING_PAUSE_FACTOR);
            self.ram.free_memory_at =
                end + pause.clamp(FREEING_PAUSE_RANGE.0, FREEING_PAUSE_RANGE.1);
        }
        self.publish_lack_of_ram(level == RamLevel::Full);
        if let Some(listener) = &mut self.gateway {
            let node = self.node.node_lacking_ram.load(Ordering::Relaxed);
            listener.transport.gateway.set_node_lacking_ram((node > 0).then_some(NodeId(node)));
        }
    }

    /// Stores only on change, because a store invalidates the other cores' cache line.
    fn publish_lack_of_ram(&mut self, lacks_ram: bool) {
        let cores = &self.node.cores_lacking_ram;
        match (std::mem::replace(&mut self.ram.lacks_ram, lacks_ram), lacks_ram) {
            (false, true) => _ = cores.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = cores.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
        if self.id == CoreId(0) {
            self.peering.set_lacks_ram(cores.load(Ordering::Relaxed) > 0);
            let node = self.peering.node_lacking_ram().map_or(0, |node| node.0);
            if self.node.node_lacking_ram.load(Ordering::Relaxed) != node {
                self.node.node_lacking_ram.store(node, Ordering::Relaxed);
            }
        }
    }
}
