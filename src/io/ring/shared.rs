//! What all cores of a node share. Only the signals to stop, the count of clients and the figures of `INFO` change: a signal handler
//! has no place in the mesh, and a figure is not worth waking a core for.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use sunstar_base::CoreId;
use sunstar_wal::Superblock;

use super::descriptors::Permits;
use super::mesh::Sleeper;
use crate::config::NodeConfig;
use crate::data_dir::DataDir;
use crate::starting::Starting;
use crate::system::{Bell, Clock};

pub(crate) struct Node {
    pub(crate) config: NodeConfig,
    /// The superblock of the node's data directory.
    pub(crate) superblock: Superblock,
    /// This process has formatted the data directory.
    pub(crate) is_first_start: bool,
    pub(crate) clock: Clock,
    /// The progress of the node's start.
    pub(crate) starting: Starting,
    sleepers: Arc<[Sleeper]>,
    stopping: AtomicBool,
    /// The node stops because it belongs to another cluster than the one that it has begun to found.
    starts_over: AtomicBool,
    /// How many cores owe no answer any more, while the node stops.
    pub(super) quiescent_cores: AtomicUsize,
    pub(super) figures: Vec<CoreFigures>,
    pub(super) permits: Permits,
}

/// What one core holds, for the others to add up.
#[derive(Debug, Default)]
pub(super) struct CoreFigures {
    /// How many Redis clients the core has.
    pub(super) clients: AtomicUsize,
    /// Bytes of the long commands and replies of the core's Redis clients.
    pub(super) long_bytes: AtomicUsize,
    /// The core has lately lacked room for long commands or replies.
    pub(super) lacks_room: AtomicBool,
    /// Keys in the groups led here, and those of them that have an expiry.
    pub(super) keys: AtomicU64,
    pub(super) expiring_keys: AtomicU64,
    /// Keys in all groups.
    pub(super) held_keys: AtomicU64,
    pub(super) state_bytes: AtomicU64,
    pub(super) working_bytes: AtomicU64,
    /// 1 while writes are refused for want of room on the disk.
    pub(super) disk_full: AtomicU64,
}

impl Node {
    pub(crate) fn new(
        config: NodeConfig,
        data_dir: &DataDir,
        clock: Clock,
        starting: Starting,
        sleepers: Arc<[Sleeper]>,
    ) -> Self {
        let figures = sleepers.iter().map(|_| CoreFigures::default()).collect();
        let (stopping, starts_over, quiescent_cores) = Default::default();
        let (superblock, is_first_start) = (data_dir.superblock(), data_dir.formatted);
        Self {
            config,
            superblock,
            is_first_start,
            clock,
            starting,
            sleepers,
            stopping,
            starts_over,
            quiescent_cores,
            figures,
            permits: Permits::default(),
        }
    }

    pub(crate) fn bell(&self, core: CoreId) -> &Arc<Bell> {
        &self.sleepers[usize::from(core.0)].bell
    }

    /// Asks all cores to finish.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.ring_all();
    }

    /// Asks all cores to finish, so that the node can begin again with an empty data directory.
    pub(super) fn start_over(&self) {
        self.starts_over.store(true, Ordering::SeqCst);
        self.stop();
    }

    pub(crate) fn starts_over(&self) -> bool {
        self.starts_over.load(Ordering::SeqCst)
    }

    /// Stops the node because a core could not start. The others do not wait for that core.
    pub(crate) fn core_failed(&self) {
        self.quiescent_cores.fetch_add(1, Ordering::SeqCst);
        self.stop();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub(super) fn ring_all(&self) {
        self.sleepers.iter().for_each(|sleeper| sleeper.bell.ring());
    }
}
