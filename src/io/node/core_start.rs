//! A core's thread: it recovers its data, then runs its loop.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use sunstar_base::limits::FIRST_NODES_MAX;
use sunstar_base::{CoreId, Time, UserTable};
use sunstar_peering::Incarnations;
use sunstar_raft::Lease;
use sunstar_reactor::{CommandId, Input, Reactor, ReactorConfig};
use sunstar_wal::{SegmentId, Superblock};

use super::backend::core_io_uring;
use super::disk_profile::LOG_WRITES_IN_FLIGHT_MAX;
use super::error::RunError;
use crate::config::NodeConfig;
use crate::data_dir::{Found, recover};
use crate::disk::{Disk, create_first_segment};
use crate::ring::{Core, Listeners, Mesh, Node, Parts};
use crate::system::fatal_signals::reserve_signal_stack;
use crate::system::scheduling::{finish_turns_undisturbed, pin_to};
use crate::system::{Clock, Features, Ring, is_disk_full};

/// Log segments of a core past which its groups are made to take snapshots.
pub(super) const LIVE_SEGMENTS_MAX: usize = 4;
/// Bytes of applied entries that a core keeps in memory for followers a little behind.
const ENTRIES_MEMORY_MAX: u64 = 32 << 20;
/// Bytes of a piece of a moving slot (`ReactorConfig::piece_bytes`). All that follows a piece waits
/// for it, on three cores and their disks: with four times as much, clients of other slots waited
/// up to twice as long.
const PIECE_BYTES: usize = 64 << 10;

/// Everything that a core's thread starts from.
pub(super) struct Start {
    pub(super) id: CoreId,
    pub(super) node: Arc<Node>,
    pub(super) directory: PathBuf,
    /// Log writes in flight at once, at most.
    pub(super) writes_in_flight: usize,
    pub(super) mesh: Mesh,
    pub(super) users: UserTable,
    pub(super) skipped: Vec<CommandId>,
    pub(super) listeners: Listeners,
    pub(super) incarnations: Incarnations,
}

impl Start {
    pub(super) fn run(self) -> Result<(), RunError> {
        let node = self.node.clone();
        self.into_core().map(Core::run).inspect_err(|_| node.core_failed())
    }

    fn into_core(self) -> Result<Core, RunError> {
        let (core, config) = (self.id, &self.node.config);
        let system = |source| RunError::Core { core, source };
        if !config.overprovisioned {
            pin_to(config.cpuset[usize::from(core.0)]).map_err(system)?;
        } else if let Err(error) = finish_turns_undisturbed() {
            tracing::debug!(%core, %error, "no batch scheduling");
        }
        reserve_signal_stack().map_err(system)?;
        let ring = self.ring()?;
        let began = self.node.clock.now();
        let mut found = self.read_log()?;
        if found.segments.is_empty() {
            self.begin_log(&mut found).map_err(system)?;
        }
        let reactor = self.recover(&mut found, began)?;
        let mut disk = Disk::open(
            &self.directory,
            config.segment_bytes,
            config.zeroes_segments,
            &found.segments,
            self.node.bell(core),
        )
        .map_err(system)?;
        disk.open_end_mark(&self.directory, self.node.superblock.log_config(core))
            .map_err(system)?;
        let Self { node, mesh, listeners, incarnations, .. } = self;
        Core::new(core, node, Parts { reactor, ring, mesh, disk, listeners, incarnations })
            .map_err(system)
    }

    fn ring(&self) -> Result<Ring, RunError> {
        let Some(ring) = core_io_uring(&self.node.config)? else {
            return Ring::epoll().map_err(|source| RunError::Core { core: self.id, source });
        };
        let Features { messages, multishot, deferred } = ring.features();
        tracing::debug!(core = %self.id, messages, multishot, deferred, "io_uring");
        Ok(ring)
    }

    fn read_log(&self) -> Result<Found, RunError> {
        let (node, core) = (&self.node, self.id);
        let progress = &node.starting.progress;
        recover(&self.directory, node.superblock.log_config(core), progress)
            .map_err(|source| RunError::RecoverFiles { core, source })
    }

    /// Makes the first segment of a log that has none. Nothing can be served without it, so clients
    /// wait meanwhile and the node reports why.
    fn begin_log(&self, found: &mut Found) -> io::Result<()> {
        let node = &self.node;
        let progress = &node.starting.progress;
        progress.log_begins();
        let segment = SegmentId(0);
        let NodeConfig { segment_bytes, zeroes_segments, .. } = node.config;
        let made = create_first_segment(&self.directory, segment, segment_bytes, zeroes_segments);
        progress.log_begun();
        match made {
            // The reactor asks for a segment until there is room, and reports the full disk
            // meanwhile.
            Err(error) if is_disk_full(&error) => Ok(()),
            made => made.map(|()| found.begin_with(segment)),
        }
    }

    /// Restores the core's snapshots, and builds its reactor from them and the log.
    fn recover(&self, found: &mut Found, began: Time) -> Result<Reactor, RunError> {
        let (node, core) = (&self.node, self.id);
        let progress = &node.starting.progress;
        let config = ReactorConfig {
            log_writes_in_flight_max: self.writes_in_flight,
            ..reactor_config(&node.config, &node.superblock, &node.clock, core)
        };
        let writes_in_flight = config.log_writes_in_flight_max;
        let mut recovered = found.restore(core, progress)?;
        recovered.has_joined = node.superblock.groups == 0;
        let (batches, torn_bytes) = (recovered.log.batches, recovered.log.torn_bytes);
        let snapshots = recovered.snapshots.len();
        let mut reactor = Reactor::new(node.clock.now(), config, recovered).map_err(|source| {
            RunError::Recover { core, directory: self.directory.clone(), source }
        })?;
        reactor.skip(&self.skipped);
        self.await_wall_clock(&mut reactor);
        let newest = node.config.version_max;
        reactor.step(node.clock.now(), Input::HoldVersion { newest });
        reactor.step(node.clock.now(), Input::LimitMesh { nodes: FIRST_NODES_MAX });
        if node.config.gathers() {
            reactor.step(node.clock.now(), Input::GatherAtFirstStart);
        }
        reactor.step(
            node.clock.now(),
            Input::SuperviseAtFirstStart { balances: node.config.balances },
        );
        reactor.step(node.clock.now(), Input::UsersFound { table: &self.users });
        let replay = reactor.replay();
        let state = if replay.left == 0 { "recovered" } else { "loaded: the log is applied next" };
        tracing::info!(
            %core,
            segments = found.segments.len(),
            snapshots,
            batches,
            torn_bytes,
            read_bytes = found.spent.bytes,
            waited_for_disk_ms = found.spent.waited.0 / 1_000,
            log_ms = found.spent.log.0 / 1_000,
            snapshots_ms = found.spent.snapshots.0 / 1_000,
            took_ms = node.clock.now().since(began).0 / 1_000,
            writes_in_flight,
            entries = replay.entries,
            "{state}"
        );
        progress.replayed(core, replay);
        if replay.left == 0 {
            node.starting.core_recovered(node.config.node);
        }
        progress.core_loaded();
        Ok(reactor)
    }

    #[expect(clippy::disallowed_methods, reason = "the core's loop has not begun")]
    fn await_wall_clock(&self, reactor: &mut Reactor) {
        let lag = reactor.wall_clock_lag(self.node.clock.now());
        if lag.0 >= 1_000 {
            tracing::info!(core = %self.id, wait_ms = lag.0 / 1_000, "the wall clock is behind the log: waiting");
            std::thread::sleep(lag.into());
            reactor.restart_log_time(self.node.clock.now());
        }
    }
}

/// The settings of a core's reactor.
pub(super) fn reactor_config(
    config: &NodeConfig,
    superblock: &Superblock,
    clock: &Clock,
    core: CoreId,
) -> ReactorConfig {
    let incarnation = superblock.incarnation;
    ReactorConfig {
        cluster: config.cluster,
        node: config.node,
        incarnation,
        core,
        smp: config.cores(),
        shard_map: config.shard_map.clone(),
        // The seed differs in every run, so that nodes do not go on colliding in elections.
        seed: clock.wall_offset() ^ incarnation.0.rotate_left(u32::from(core.0)),
        wall_offset: clock.wall_offset(),
        election_timeout: config.election_timeout,
        heartbeat_interval: config.heartbeat_interval,
        lease: (config.lease_drift_percent > 0)
            .then_some(Lease { drift_percent: config.lease_drift_percent }),
        segment_bytes: config.segment_bytes,
        log_seed: superblock.log_seed,
        log_writes_in_flight_max: LOG_WRITES_IN_FLIGHT_MAX,
        live_segments_max: LIVE_SEGMENTS_MAX,
        entries_memory_max: ENTRIES_MEMORY_MAX,
        memory_max: config.memory,
        piece_bytes: PIECE_BYTES,
    }
}
