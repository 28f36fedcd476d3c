//! A core's thread: it recovers its data, then runs its loop.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use sunstar_base::limits::FIRST_NODES_MAX;
use sunstar_base::{CoreId, Time, UserTable};
use sunstar_peering::PeerIncarnationTable;
use sunstar_placement::ShardMap;
use sunstar_raft::Lease;
use sunstar_reactor::map_bytes::encode_map;
use sunstar_reactor::{Input, LoggedCommandId, Reactor, ReactorConfig};
use sunstar_wal::{SegmentId, Superblock};

use super::backend::open_core_ring;
use super::disk_profile::LOG_WRITES_IN_FLIGHT_MAX;
use super::error::RunError;
use crate::config::NodeConfig;
use crate::data_dir::{RecoveredFiles, recover_core_files};
use crate::disk::{Disk, create_first_segment};
use crate::ring::{CoreLoop, CoreMesh, CoreParts, Listeners, StateSharedByCores};
use crate::system::fatal_signals::reserve_signal_stack;
use crate::system::scheduling::use_batch_scheduling;
use crate::system::{Clock, Features, Ring, allocator, is_disk_full, threads};

/// The number of live log segments above which a core forces its groups to take snapshots.
pub(super) const LIVE_SEGMENTS_MAX: usize = 4;
/// Bytes of applied entries that a core keeps in memory for followers a little behind.
const ENTRY_CACHE_BYTES: u64 = 32 << 20;
/// The piece size for slot migration. Each piece delays other work on three cores and their disks; in measurements, 256
/// KiB pieces raised the latency of other slots by up to 2x.
const MIGRATION_PIECE_BYTES: usize = 64 << 10;
/// The least `--memory` for each core at which huge pages are used. They make the untouched parts of the allocator's
/// pages resident, about 40 MiB for a core.
const HUGE_PAGES_MEMORY_MIN: u64 = 512 << 20;

pub(super) struct CoreStartup {
    pub(super) id: CoreId,
    pub(super) node: Arc<StateSharedByCores>,
    pub(super) directory: PathBuf,
    /// The maximum number of log writes in flight.
    pub(super) write_queue_depth: usize,
    pub(super) mesh: CoreMesh,
    /// For core 0: a map that is newer than the stored one.
    pub(super) fetched_map: Option<ShardMap>,
    pub(super) users: UserTable,
    pub(super) skipped_commands: Vec<LoggedCommandId>,
    pub(super) listeners: Listeners,
    pub(super) peer_incarnations: PeerIncarnationTable,
}

impl CoreStartup {
    pub(super) fn run(self) -> Result<(), RunError> {
        let node = self.node.clone();
        self.into_core().map(CoreLoop::run).inspect_err(|_| node.on_core_failed())
    }

    fn into_core(self) -> Result<CoreLoop, RunError> {
        let (core, config) = (self.id, &self.node.config);
        let system = |source| RunError::CoreStartFailed { core, source };
        if !config.overprovisioned {
            threads::pin_core(core.0.into(), config.smp, &config.cpuset).map_err(system)?;
        } else if let Err(error) = use_batch_scheduling() {
            tracing::debug!(%core, %error, "no batch scheduling");
        }
        if config.core_memory() < HUGE_PAGES_MEMORY_MIN {
            allocator::stop_using_huge_pages();
        }
        reserve_signal_stack().map_err(system)?;
        let ring = self.open_ring()?;
        let started_at = self.node.clock.now();
        let mut found = threads::start_beside_core(|| self.read_log())?;
        if found.segments.is_empty() {
            self.create_log(&mut found).map_err(system)?;
        }
        let reactor = threads::start_beside_core(|| self.recover(&mut found, started_at))?;
        let NodeConfig { segment_bytes, zeroes_segments, .. } = *config;
        let (directory, notifier) = (&self.directory, self.node.notifier(core));
        let disk = Disk::open(directory, segment_bytes, zeroes_segments, &found.segments, notifier);
        let mut disk = disk.map_err(system)?;
        disk.open_end_mark(directory, self.node.superblock.log_config(core)).map_err(system)?;
        let Self { node, mesh, listeners, peer_incarnations, .. } = self;
        CoreLoop::new(
            core,
            node,
            CoreParts { reactor, ring, mesh, disk, listeners, peer_incarnations },
        )
        .map_err(system)
    }

    fn open_ring(&self) -> Result<Ring, RunError> {
        let Some(ring) = open_core_ring(&self.node.config)? else {
            return Ring::epoll()
                .map_err(|source| RunError::CoreStartFailed { core: self.id, source });
        };
        let Features { msg_ring: messages, multishot, defer_taskrun: deferred } = ring.features();
        tracing::debug!(core = %self.id, messages, multishot, deferred, "{}", ring.backend());
        Ok(ring)
    }

    fn read_log(&self) -> Result<RecoveredFiles, RunError> {
        let (node, core) = (&self.node, self.id);
        let progress = &node.startup_reporter.progress;
        recover_core_files(&self.directory, node.superblock.log_config(core), progress)
            .map_err(|source| RunError::RecoverFiles { core, source })
    }

    /// Creates the first segment of an empty log. Until it exists, clients wait and the node reports the reason.
    fn create_log(&self, found: &mut RecoveredFiles) -> io::Result<()> {
        let node = &self.node;
        let progress = &node.startup_reporter.progress;
        progress.start_log_creation();
        let segment = SegmentId(0);
        let NodeConfig { segment_bytes, zeroes_segments, .. } = node.config;
        let created =
            create_first_segment(&self.directory, segment, segment_bytes, zeroes_segments);
        progress.finish_log_creation();
        match created {
            // The reactor retries until the disk has space, and reports the full disk meanwhile.
            Err(error) if is_disk_full(&error) => Ok(()),
            created => created.map(|()| found.add_first_segment(segment)),
        }
    }

    /// Restores the core's snapshots, and builds its reactor from them and the log.
    fn recover(&self, found: &mut RecoveredFiles, began: Time) -> Result<Reactor, RunError> {
        let (node, core) = (&self.node, self.id);
        let progress = &node.startup_reporter.progress;
        let config = ReactorConfig {
            log_writes_in_flight_max: self.write_queue_depth,
            ..reactor_config(&node.config, &node.superblock, &node.clock, core)
        };
        let mut recovered = found.restore_snapshots(core, progress)?;
        recovered.created_by_join = node.superblock.initial_group_count == 0;
        let (batches, torn_bytes) = (recovered.log.batch_count, recovered.log.torn_bytes);
        let snapshots = recovered.snapshots.len();
        let mut reactor = Reactor::new(node.clock.now(), config, recovered).map_err(|source| {
            RunError::RecoverCore { core, directory: self.directory.clone(), source }
        })?;
        reactor.set_commands_to_skip(&self.skipped_commands);
        self.await_wall_clock(&mut reactor);
        let NodeConfig { cluster_version_max: version_max, auto_balance, .. } = node.config;
        reactor.step(node.clock.now(), Input::CapClusterVersion { version_max });
        reactor.step(node.clock.now(), Input::SetFullMeshNodeLimit { nodes_max: FIRST_NODES_MAX });
        if node.config.keeps_slots_in_few_groups() {
            reactor.step(node.clock.now(), Input::GatherSlotsAtBootstrap);
        }
        reactor.step(node.clock.now(), Input::SuperviseAtBootstrap { auto_balance });
        reactor.step(node.clock.now(), Input::UsersLoaded { table: &self.users });
        // A new node's map is right. Checking it could only undo what an operator sets in the first moments.
        if let Some(advertised) = node.config.advertised.as_ref().filter(|_| core == CoreId(0))
            && !(node.is_first_start
                && node.config.shard_map.node(advertised.id) == Some(advertised))
        {
            reactor.step(node.clock.now(), Input::Advertise(advertised));
        }
        if let Some(map) = &self.fetched_map {
            let bytes = &encode_map(map);
            reactor.step(node.clock.now(), Input::MapFromHandshake { epoch: map.epoch, bytes });
        }
        let replay = reactor.replay_progress();
        let state =
            if replay.unapplied == 0 { "recovered" } else { "loaded: the log is applied next" };
        tracing::info!(
            %core,
            segments = found.segments.len(),
            snapshots,
            batches,
            torn_bytes,
            read_bytes = found.stats.bytes,
            waited_for_disk_ms = found.stats.wait_time.0 / 1_000,
            log_ms = found.stats.log_load_time.0 / 1_000,
            snapshots_ms = found.stats.snapshot_load_time.0 / 1_000,
            took_ms = node.clock.now().since(began).0 / 1_000,
            writes_in_flight = self.write_queue_depth,
            entries = replay.total_entries,
            "{state}"
        );
        progress.record_replay(core, replay);
        if replay.unapplied == 0 {
            node.startup_reporter.record_core_recovered(node.config.node);
        }
        progress.mark_core_loaded();
        Ok(reactor)
    }

    #[expect(clippy::disallowed_methods, reason = "the core's loop has not begun")]
    fn await_wall_clock(&self, reactor: &mut Reactor) {
        let lag = reactor.wall_clock_catch_up_delay(self.node.clock.now());
        if lag.0 >= 1_000 {
            tracing::info!(core = %self.id, wait_ms = lag.0 / 1_000, "the wall clock is behind the log: waiting");
            std::thread::sleep(lag.into());
            reactor.reset_clocks_to_last_entry(self.node.clock.now());
        }
    }
}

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
        core_count: config.core_count(),
        shard_map: config.shard_map.clone(),
        // The seed differs in every run, so that election timeouts do not keep colliding.
        seed: clock.wall_offset_at_start() ^ incarnation.0.rotate_left(u32::from(core.0)),
        wall_clock_offset_us: clock.wall_offset_at_start(),
        election_timeout: config.election_timeout,
        heartbeat_interval: config.heartbeat_interval,
        lease: (config.lease_drift_percent > 0 || config.lease_length.0 > 0)
            .then_some(Lease { drift_percent: config.lease_drift_percent }),
        lease_length: Some(config.lease_length).filter(|length| length.0 > 0),
        segment_bytes: config.segment_bytes,
        segment_salt_seed: superblock.segment_salt_seed,
        log_writes_in_flight_max: LOG_WRITES_IN_FLIGHT_MAX,
        live_segments_max: LIVE_SEGMENTS_MAX,
        entry_cache_bytes_max: ENTRY_CACHE_BYTES,
        memory_max: config.memory_bytes,
        slot_piece_bytes: MIGRATION_PIECE_BYTES,
    }
}
