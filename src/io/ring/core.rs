//! Everything one core owns.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use rustix::process::{Resource, getrlimit};
use sunstar_base::{AlignedBuf, CoreId, Time, UserTable};
use sunstar_peering::{Deadlines, Incarnations, Peering, Settings};
use sunstar_reactor::map_bytes::encode_map;
use sunstar_reactor::{Effects, Input, MapWrite, Reactor};

use super::authentication::Authentication;
use super::buffers::clients_max;
use super::contention::Contention;
use super::dealer::Dealer;
use super::descriptors::{Budget, Demand, Strangers};
use super::dialling::Dialler;
use super::exports::Download;
use super::gather::Gather;
use super::keeper::Keeper;
use super::listeners::{Listeners, Listening};
use super::lookout::Lookout;
use super::mesh::Mesh;
use super::meters::Meters;
use super::purging::Purging;
use super::questions::Questions;
use super::replaying::Replaying;
use super::resp_listener::RespListener;
use super::role::Role;
use super::shared::Node;
use super::sockets::{Sockets, Token};
use super::stop_progress::StopProgress;
use super::ticks::Ticks;
use crate::config::RespConfig;
use crate::data_dir::{write_map, write_users};
use crate::disk::Disk;
use crate::system::{Completion, Ring};

/// Bytes that one plain read of a socket takes, at most.
const READ_BYTES: usize = 1 << 20;

pub(crate) struct Core {
    pub(super) id: CoreId,
    pub(super) node: Arc<Node>,
    /// The core's present time: no earlier than the arrival of any input taken in.
    pub(super) now: Time,
    /// What to add to `now` to get the wall clock, as this core knows it.
    pub(super) wall_offset: u64,
    pub(super) ticks: Ticks,
    pub(super) meters: Meters,
    /// Absent if the core has a CPU of its own, or is the node's only one.
    pub(super) contention: Option<Contention>,

    pub(super) reactor: Reactor,
    /// The reactor was given an input since its last turn ended.
    pub(super) stepped: bool,
    /// The reactor's deadline, which holds until it is `stepped`. Many turns only hold a request, and need not ask again.
    pub(super) reactor_due: Time,
    pub(super) peering: Peering<Token>,
    /// The gateway for Redis clients. On a node that serves none it is absent until `lookout` asks
    /// for it.
    pub(super) resp: Option<Box<RespListener>>,
    pub(super) lookout: Lookout,
    pub(super) downloads: Vec<Download>,
    pub(super) purging: Purging,
    pub(super) gather: Gather<(Token, Role)>,
    /// Set until all cores have applied their logs.
    pub(super) replaying: Option<Replaying>,
    pub(super) stop_progress: StopProgress,
    pub(super) auth: Authentication,

    pub(super) ring: Ring,
    pub(super) mesh: Mesh,
    pub(super) disk: Disk,
    pub(super) listening: Listening,
    pub(super) dealer: Dealer,
    pub(super) dialler: Dialler,
    pub(super) sockets: Sockets,
    pub(super) strangers: Strangers<Token>,
    /// Bytes that clients' sockets may hold.
    pub(super) buffers_max: usize,
    /// The deadlines of clients that have to greet, or to leave.
    pub(super) deadlines: Deadlines<Token>,
    /// Writes the shard map. On core 0 only, like `users_keeper`.
    pub(super) map_keeper: Option<Keeper<MapWrite>>,
    pub(super) users_keeper: Option<Keeper<UserTable>>,
    /// Administrators' open questions; on core 0, if the node has an administration port.
    pub(super) questions: Option<Questions>,

    // Storage that is reused from turn to turn.
    pub(super) effects: Option<Box<Effects>>,
    pub(super) completions: Vec<Completion>,
    pub(super) read_buffer: AlignedBuf,
    pub(super) plain_buffer: AlignedBuf,
}

/// What a core is made of.
pub(crate) struct Parts {
    pub(crate) reactor: Reactor,
    pub(crate) ring: Ring,
    pub(crate) mesh: Mesh,
    pub(crate) disk: Disk,
    pub(crate) listeners: Listeners,
    pub(crate) incarnations: Incarnations,
}

impl Core {
    /// # Errors
    /// If the system refuses a descriptor or a thread.
    pub(crate) fn new(id: CoreId, node: Arc<Node>, parts: Parts) -> io::Result<Self> {
        let Parts { reactor, mut ring, mesh, disk, listeners, incarnations } = parts;
        let (config, bell) = (&node.config, node.bell(id));
        let map = Rc::new(config.shard_map.clone());
        let settings = Settings {
            cluster: config.cluster,
            founding: config.founding.filter(|_| config.groups > 0),
            node: config.node,
            incarnation: node.superblock.incarnation,
            core: id,
            smp: config.cores(),
            election_timeout: config.election_timeout,
            resp_address: config.resp.as_ref().and_then(RespConfig::advertised),
            plain_address: config.resp.as_ref().and_then(RespConfig::advertised_plain),
            encode_map,
        };
        mesh.listen_on(&ring)?;
        let mut read_buffer = AlignedBuf::new();
        read_buffer.resize(READ_BYTES);
        let auth = Authentication::new(&config.security);
        Ok(Self {
            id,
            now: node.clock.now(),
            wall_offset: node.clock.wall_offset(),
            ticks: Ticks::default(),
            meters: Meters::default(),
            contention: (config.overprovisioned && config.cores() > 1).then(Contention::default),
            replaying: Some(Replaying::new(node.clock.now(), reactor.replay().left == 0)),
            reactor,
            stepped: true,
            reactor_due: Time(0),
            resp: config
                .resp
                .as_ref()
                .map(|resp| Box::new(RespListener::new(&node, resp, id.0, map.clone(), &auth))),
            lookout: Lookout::default(),
            downloads: Vec::new(),
            purging: Purging::default(),
            peering: Peering::new(node.clock.now(), settings, map, incarnations),
            gather: Gather::new(),
            stop_progress: StopProgress::default(),
            map_keeper: (id == CoreId(0))
                .then(|| Keeper::start("shard map", write_map, config, bell))
                .transpose()?,
            users_keeper: (id == CoreId(0))
                .then(|| Keeper::start("users", write_users, config, bell))
                .transpose()?,
            auth,
            questions: listeners.admin.is_some().then(|| Questions::start(&node)).transpose()?,
            listening: Listening::new(listeners, bell, &mut ring)?,
            ring,
            mesh,
            disk,
            dealer: Dealer::new(id),
            dialler: Dialler::new(bell),
            sockets: Sockets::default(),
            strangers: Strangers::new(),
            buffers_max: clients_max(config.core_memory()),
            deadlines: Deadlines::default(),
            effects: None,
            completions: Vec::new(),
            read_buffer,
            plain_buffer: AlignedBuf::new(),
            node,
        })
    }

    /// Takes turns until the node has stopped.
    pub(crate) fn run(mut self) {
        // Clients may be waiting already, and the guard lets nobody in until the reactor has told it the users.
        self.finish_turn();
        loop {
            let has_worked = self.turn();
            if self.is_finished() {
                break;
            }
            self.wait(has_worked);
        }
        self.sockets.close_all(&mut self.ring);
        // A disk that still owes log writes would hold up the stop.
        if self.reactor.is_quiescent() {
            self.disk.close_end_mark(self.reactor.durable_log_end());
        }
    }

    /// How the process's descriptors are divided now. Both the limit and the cluster can change while the node runs.
    pub(super) fn descriptor_budget(&self) -> Budget {
        let config = &self.node.config;
        // A node that was never reached is taken to be like this one.
        let cores_of = |smp| u64::from(if smp == 0 { config.cores() } else { smp });
        let demand = Demand {
            cores: config.cores().into(),
            other_nodes: self.peering.nodes().len() as u64,
            other_cores: self.peering.nodes().values().map(|it| cores_of(it.smp)).sum(),
            groups: self.peering.map().groups.len() as u64,
            has_relays: self.reactor.cluster_version().rules().relays_hang_ups(),
        };
        Budget::new(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX), demand)
    }

    /// Passes an input to the reactor.
    pub(super) fn step(&mut self, input: Input<'_>) {
        self.stepped = true;
        self.reactor.step(self.now, input);
    }
}
