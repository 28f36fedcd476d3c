//! State shared by all cores of a node. Only the shutdown flags, the client count and the statistics are
//! mutable: a signal handler cannot send cross-core messages, and statistics do not justify waking a core.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use sunstar_base::CoreId;
use sunstar_wal::Superblock;

use super::descriptors::FdReservations;
use super::mesh::CoreWaker;
use crate::config::NodeConfig;
use crate::data_dir::DataDir;
use crate::ram_watcher::RamWatcher;
use crate::starting::StartupReporter;
use crate::system::{Clock, EventFdNotifier};

pub(crate) struct StateSharedByCores {
    pub(crate) config: NodeConfig,
    pub(crate) superblock: Superblock,
    /// Whether this is the node's first start, in which the data directory was formatted.
    pub(crate) is_first_start: bool,
    pub(crate) clock: Clock,
    pub(crate) startup_reporter: StartupReporter,
    wakers: Arc<[CoreWaker]>,
    stopping: AtomicBool,
    /// Whether the node is stopping because it began to bootstrap a cluster that already exists.
    needs_data_dir_reset: AtomicBool,
    /// The number of cores without pending replies, during shutdown.
    pub(super) drained_core_count: AtomicUsize,
    pub(super) stats: Vec<SharedStats>,
    pub(super) fd_reservations: FdReservations,
    pub(super) ram_watcher: RamWatcher,
    /// The number of cores that refuse writes for lack of RAM.
    pub(super) cores_lacking_ram: AtomicUsize,
    /// The ID of a node that refuses writes for lack of RAM, or 0. Core 0 writes it.
    pub(super) node_lacking_ram: AtomicU64,
}

/// One core's statistics, published for the other cores to aggregate.
#[derive(Debug, Default)]
pub(super) struct SharedStats {
    /// How many Redis clients the core has.
    pub(super) clients: AtomicUsize,
    /// The bytes buffered for large commands and replies of the core's Redis clients.
    pub(super) large_buffer_bytes: AtomicUsize,
    /// Whether the core recently lacked memory for large commands or replies.
    pub(super) lacks_memory: AtomicBool,
    /// The number of keys in groups that this core leads, and how many of them have a TTL.
    pub(super) leader_key_count: AtomicU64,
    pub(super) expiring_keys: AtomicU64,
    /// The number of keys in all of this core's replicas, including followers.
    pub(super) all_replica_keys: AtomicU64,
    pub(super) state_bytes: AtomicU64,
    pub(super) working_memory_bytes: AtomicU64,
    pub(super) history_bytes: AtomicU64,
    /// 1 while writes are rejected because the disk is full, otherwise 0.
    pub(super) disk_full: AtomicU64,
}

impl StateSharedByCores {
    pub(crate) fn new(
        config: NodeConfig,
        data_dir: &DataDir,
        clock: Clock,
        startup_reporter: StartupReporter,
        wakers: Arc<[CoreWaker]>,
        ram_watcher: RamWatcher,
    ) -> Self {
        let stats = wakers.iter().map(|_| SharedStats::default()).collect();
        Self {
            config,
            superblock: data_dir.superblock(),
            is_first_start: data_dir.newly_formatted,
            clock,
            startup_reporter,
            wakers,
            stopping: AtomicBool::new(false),
            needs_data_dir_reset: AtomicBool::new(false),
            drained_core_count: AtomicUsize::new(0),
            stats,
            fd_reservations: FdReservations::default(),
            ram_watcher,
            cores_lacking_ram: AtomicUsize::new(0),
            node_lacking_ram: AtomicU64::new(0),
        }
    }

    pub(crate) fn notifier(&self, core: CoreId) -> &Arc<EventFdNotifier> {
        &self.wakers[usize::from(core.0)].eventfd
    }

    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.wake_all();
    }

    /// Asks all cores to finish, so that the node can begin again with an empty data directory.
    pub(super) fn stop_for_data_dir_reset(&self) {
        self.needs_data_dir_reset.store(true, Ordering::SeqCst);
        self.stop();
    }

    pub(crate) fn needs_data_dir_reset(&self) -> bool {
        self.needs_data_dir_reset.load(Ordering::SeqCst)
    }

    /// Stops the node because a core could not start. The others do not wait for that core.
    pub(crate) fn on_core_failed(&self) {
        self.drained_core_count.fetch_add(1, Ordering::SeqCst);
        self.stop();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub(super) fn wake_all(&self) {
        self.wakers.iter().for_each(|waker| waker.eventfd.notify());
    }
}
