//! The state of one core.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use rustix::process::{Resource, getrlimit};
use sunstar_acl::PeerSecrets;
use sunstar_base::{AlignedBuf, CoreId, Time, UserTable};
use sunstar_peering::{HandshakeDeadlines, PeerIncarnationTable, Peering, Settings};
use sunstar_pool::Pool;
use sunstar_reactor::map_bytes::encode_map;
use sunstar_reactor::{Effects, Input, Reactor, ShardMapWrite};

use super::abandoned_txns::AbandonedTxnDetector;
use super::admin_state::AdminState;
use super::authentication::AuthState;
use super::backpressure::Backpressure;
use super::balancer::ConnectionBalancer;
use super::batcher::RequestBatcher;
use super::contention::CpuContention;
use super::defrag_state::DefragState;
use super::descriptors::{ClusterSize, FdBudget, UnidentifiedSockets};
use super::dialling::Dialler;
use super::keeper::BackgroundWriter;
use super::listeners::{Acceptor, Listeners};
use super::mesh::CoreMesh;
use super::metric_counters::MetricCounters;
use super::purge_policy::MemoryPurgePolicy;
use super::ram::RamState;
use super::rdb_downloads::RdbDownload;
use super::replaying::ReplayState;
use super::resp_listener::RespListener;
use super::role::Role;
use super::shared::StateSharedByCores;
use super::sockets::{Sockets, Token};
use super::stop_progress::StopProgress;
use super::ticks::TickTimer;
use crate::config::RespConfig;
use crate::data_dir::write_users;
use crate::disk::Disk;
use crate::system::process::fill_secure_random;
use crate::system::{Completion, Ring};

/// The maximum size of one `read` call on a socket.
const SOCKET_READ_BYTES: usize = 1 << 20;

pub(crate) struct CoreLoop {
    pub(super) id: CoreId,
    pub(super) node: Arc<StateSharedByCores>,
    /// The core's current time. Never earlier than the arrival of any processed input.
    pub(super) now: Time,
    /// What to add to `now` to get the wall clock, as this core knows it.
    pub(super) wall_clock_offset: u64,
    pub(super) tick_timer: TickTimer,
    pub(super) metrics: MetricCounters,
    pub(super) ram: RamState,
    /// Measures waiting for a CPU. `None` if the core has a dedicated CPU or is the only core.
    pub(super) cpu_contention: Option<CpuContention>,

    pub(super) reactor: Reactor,
    /// Whether the reactor has received input since its last turn ended.
    pub(super) reactor_has_input: bool,
    /// The cached time of the reactor's next timer, valid until the reactor receives input. Many event-loop turns only
    /// queue a request and need not recompute it.
    pub(super) next_reactor_timer_at: Time,
    pub(super) peering: Peering<Token>,
    /// The gateway for Redis clients. A node without Redis ports creates one only when it needs it to finish a
    /// transaction that its coordinator has abandoned.
    pub(super) gateway: Option<Box<RespListener>>,
    pub(super) abandoned_txn_detector: AbandonedTxnDetector,
    pub(super) rdb_downloads: Vec<RdbDownload>,
    pub(super) memory_purge_policy: MemoryPurgePolicy,
    pub(super) batcher: RequestBatcher<(Token, Role)>,
    /// The log replay state; `None` once all cores have applied their logs.
    pub(super) replay_state: Option<ReplayState>,
    pub(super) defrag: DefragState,
    pub(super) stop_progress: StopProgress,
    pub(super) auth: AuthState,

    pub(super) ring: Ring,
    pub(super) mesh: CoreMesh,
    pub(super) disk: Disk,
    pub(super) acceptor: Acceptor,
    pub(super) connection_balancer: ConnectionBalancer,
    pub(super) dialler: Dialler,
    pub(super) sockets: Sockets,
    pub(super) unidentified_sockets: UnidentifiedSockets<Token>,
    pub(super) backpressure: Backpressure,
    /// The deadlines by which clients must finish their handshake or disconnect.
    pub(super) client_deadlines: HandshakeDeadlines<Token>,
    /// Persists the shard map. On core 0 only, like `users_writer`.
    pub(super) map_writer: Option<BackgroundWriter<ShardMapWrite>>,
    pub(super) users_writer: Option<BackgroundWriter<UserTable>>,
    /// Pending admin queries. Only on core 0 of a node with an administration port.
    pub(super) admin_state: Option<AdminState>,

    // The following buffers are reused across event-loop turns.
    pub(super) reactor_effects: Option<Box<Effects>>,
    pub(super) completions: Vec<Completion>,
    pub(super) read_buffer: AlignedBuf,
    pub(super) plaintext_buffer: AlignedBuf,
}

pub(crate) struct CoreParts {
    pub(crate) reactor: Reactor,
    pub(crate) ring: Ring,
    pub(crate) mesh: CoreMesh,
    pub(crate) disk: Disk,
    pub(crate) listeners: Listeners,
    pub(crate) peer_incarnations: PeerIncarnationTable,
}

impl CoreLoop {
    /// Creates a core from its recovered parts.
    ///
    /// # Errors
    /// If the system refuses a descriptor or a thread.
    pub(crate) fn new(
        id: CoreId,
        node: Arc<StateSharedByCores>,
        parts: CoreParts,
    ) -> io::Result<Self> {
        let CoreParts { reactor, mut ring, mesh, disk, listeners, peer_incarnations } = parts;
        let (config, notifier) = (&node.config, node.notifier(id));
        let map = Rc::new(config.shard_map.clone());
        let resp = config.resp.as_ref();
        let pool = Pool::new(config.memory_bytes, config.core_count());
        let mut nonce_seed = [0; 32];
        fill_secure_random(&mut nonce_seed);
        let settings = Settings {
            cluster: config.cluster,
            founding_config: config.bootstrap_settings.filter(|_| config.initial_groups > 0),
            node: config.node,
            incarnation: node.superblock.incarnation,
            core: id,
            core_count: config.core_count(),
            election_timeout: config.election_timeout,
            peer_address: config.advertised.as_ref().map(|it| it.peer_address.clone()),
            admin_port: config.admin_port(),
            resp_addresses: resp.map_or_default(RespConfig::advertised_addresses),
            encode_map,
            nonce_seed,
        };
        let mut peering = Peering::new(node.clock.now(), settings, map.clone(), peer_incarnations);
        // Nobody gets in before the reactor's first turn has reported the users.
        peering
            .set_secrets(node.clock.now(), PeerSecrets { is_required: true, ..Default::default() });
        mesh.register_ring(&ring)?;
        let mut read_buffer = AlignedBuf::new();
        read_buffer.resize(SOCKET_READ_BYTES);
        let auth = AuthState::new(&config.security);
        let is_recovered = reactor.replay_progress().unapplied == 0;
        Ok(Self {
            id,
            now: node.clock.now(),
            wall_clock_offset: node.clock.wall_offset_at_start(),
            tick_timer: TickTimer::default(),
            metrics: MetricCounters::default(),
            ram: RamState::default(),
            cpu_contention: (config.overprovisioned && config.core_count() > 1)
                .then(CpuContention::default),
            replay_state: Some(ReplayState::new(node.clock.now(), is_recovered)),
            reactor,
            reactor_has_input: true,
            next_reactor_timer_at: Time(0),
            gateway: resp.map(|it| Box::new(RespListener::new(&node, it, id.0, map, &auth, &pool))),
            abandoned_txn_detector: AbandonedTxnDetector::default(),
            rdb_downloads: Vec::new(),
            memory_purge_policy: MemoryPurgePolicy::default(),
            peering,
            batcher: RequestBatcher::new(),
            defrag: DefragState::default(),
            stop_progress: StopProgress::default(),
            map_writer: (id == CoreId(0))
                .then(|| BackgroundWriter::for_map(config, notifier))
                .transpose()?,
            users_writer: (id == CoreId(0))
                .then(|| BackgroundWriter::start("users", write_users, config, notifier))
                .transpose()?,
            auth,
            admin_state: listeners.admin.is_some().then(|| AdminState::start(&node)).transpose()?,
            acceptor: Acceptor::new(listeners, notifier, &mut ring)?,
            ring,
            mesh,
            disk,
            connection_balancer: ConnectionBalancer::new(id),
            dialler: Dialler::new(notifier),
            sockets: Sockets::new(pool.clone()),
            unidentified_sockets: UnidentifiedSockets::new(),
            backpressure: Backpressure::new(pool),
            client_deadlines: HandshakeDeadlines::default(),
            reactor_effects: None,
            completions: Vec::new(),
            read_buffer,
            plaintext_buffer: AlignedBuf::new(),
            node,
        })
    }

    pub(crate) fn run(mut self) {
        // A node that is short of RAM must know it before it reserves any.
        self.watch_ram();
        // Clients may already be waiting, and none can log in until the reactor has published the user table.
        self.finish_turn();
        self.ring.runtime().block_on(async {
            loop {
                let did_work = self.run_turn();
                if self.may_exit() {
                    break;
                }
                self.submit_io_and_wait(did_work).await;
            }
        });
        self.sockets.close_all(&mut self.ring);
        // Record the log's end position only if no writes are pending, so that the disk cannot delay shutdown.
        if self.reactor.is_quiescent() {
            self.disk.close_end_mark(self.reactor.durable_log_end());
        }
    }

    /// Computes the current file descriptor budget. The limit and the cluster size can both change at runtime.
    pub(super) fn descriptor_budget(&self) -> FdBudget {
        let config = &self.node.config;
        // Assume that a node that was never reached has as many cores as this one.
        let cores_of = |smp| u64::from(if smp == 0 { config.core_count() } else { smp });
        let size = ClusterSize {
            local_cores: config.core_count().into(),
            other_nodes: self.peering.nodes().len() as u64,
            remote_cores: self.peering.nodes().values().map(|it| cores_of(it.core_count)).sum(),
            group_count: self.peering.map().groups.len() as u64,
            is_on_glommio: config.io_backend.is_glommio(),
        };
        FdBudget::new(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX), size)
    }

    pub(super) fn step(&mut self, input: Input<'_>) {
        self.reactor_has_input = true;
        self.reactor.step(self.now, input);
    }
}
