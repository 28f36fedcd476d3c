//! A core's listener for Redis clients: its gateway, and what it is told about the node and the cluster.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_peering::Peering;
use sunstar_placement::ShardMap;
use sunstar_reactor::Reactor;
use sunstar_resp::{Gateway, NodeFigures, NodeView, Settings, Transport, View};
use tracing::level_filters::LevelFilter;

use super::authentication::Authentication;
use super::shared::{CoreFigures, Node};
use super::sockets::Token;
use crate::config::{CrossGroup, RespConfig};
use crate::system::process;

/// How long a command may take before its outcome is called unknown: shorter than most clients wait
/// for a reply.
const COMMAND_TIMEOUT: Micros = Micros::from_secs(4);

/// The seconds of silence after which TCP probes whether a client is still there, as in Redis.
const KEEPALIVE_SECONDS: u32 = 300;

/// How often the figures of `INFO` are taken, and abandoned transactions are looked for.
const FIGURES_INTERVAL: Micros = Micros::from_millis(500);

/// How long a view of the same map is kept, for each of its groups. So renewing views takes the same share of a core in a
/// cluster of any size. Up to 200 groups, this is within one tick.
const VIEW_KEPT_PER_GROUP: Micros = Micros(50);

pub(super) struct RespListener {
    pub(super) transport: Transport<Token>,
    core: usize,
    /// Work across groups is to be atomic, if the cluster's version allows it.
    wants_atomic: bool,
    /// When the node's figures were last added up.
    figures_at: Time,
    /// When the gateway's view may be renewed, unless the map changes before.
    view_due: Time,
    /// The reactor has worked since the gateway's view, or this core's figures, were made. Making
    /// either takes time for every group.
    is_view_stale: bool,
    are_figures_stale: bool,
    /// On core 0: the filter that the node's log was last given for `loglevel`.
    log_filter: Option<&'static str>,
}

impl RespListener {
    pub(super) fn new(
        node: &Node,
        resp: &RespConfig,
        core: u16,
        map: Rc<ShardMap>,
        auth: &Authentication,
    ) -> Self {
        let config = &node.config;
        let client_address =
            config.shard_map.node(config.node).map(|node| node.client_address.clone());
        let settings = Settings {
            core,
            smp: config.cores(),
            client_address: client_address.unwrap_or_default(),
            listeners: resp.listeners.iter().map(|listener| listener.addr).collect(),
            forward: resp.forward,
            timeout: COMMAND_TIMEOUT,
            seed: node.clock.wall_offset() ^ u64::from(core).rotate_left(32),
            started: node.clock.now(),
            wall_offset: node.clock.wall_offset(),
            memory: config.memory,
            process: std::process::id(),
            run: format!("{:016x}{:024x}", node.superblock.incarnation.0, node.clock.wall_offset()),
            directory: config.data_dir.display().to_string(),
            keepalive_seconds: KEEPALIVE_SECONDS,
            unguessable: process::fill_unguessable,
        };
        let view = View {
            cluster: config.cluster,
            node: config.node,
            map,
            leaders: BTreeMap::new(),
            nodes: BTreeMap::new(),
            figures: NodeFigures::default(),
        };
        let mut transport = Transport::new(Gateway::new(settings, view));
        for listener in &resp.plain_listeners {
            transport.gateway.add_plain_listener(listener.addr);
        }
        transport.gateway.follow_guard(&auth.guard);
        transport.gateway.limit_sizes(resp.argument_max, resp.command_max);
        match resp.cross_group {
            CrossGroup::Atomic => transport.gateway.commit_cross_group(),
            CrossGroup::Split => {}
            CrossGroup::Refuse => transport.gateway.refuse_cross_group(),
        }
        if resp.unordered_pipelines {
            transport.gateway.unorder_pipelines();
        }
        Self {
            transport,
            core: core.into(),
            wants_atomic: resp.cross_group == CrossGroup::Atomic,
            figures_at: Time(0),
            view_due: Time(0),
            is_view_stale: true,
            are_figures_stale: true,
            log_filter: None,
        }
    }

    pub(super) const fn reactor_worked(&mut self) {
        (self.is_view_stale, self.are_figures_stale) = (true, true);
    }

    pub(super) fn tick(
        &mut self,
        now: Time,
        node: &Node,
        reactor: &Reactor,
        peering: &Peering<Token>,
    ) {
        let gateway = &mut self.transport.gateway;
        let map = peering.map();
        let is_due = now >= self.view_due || map.epoch != gateway.view().map.epoch;
        if is_due && std::mem::take(&mut self.is_view_stale) {
            self.view_due = now + Micros(VIEW_KEPT_PER_GROUP.0 * map.groups.len() as u64);
            gateway.see(view(node, reactor, peering, &gateway.view().figures));
        }
        if now.since(self.figures_at) >= FIGURES_INTERVAL {
            self.figures_at = now;
            gateway.resolve(&reactor.unfinished(), now);
            if std::mem::take(&mut self.are_figures_stale) {
                tell_figures(&node.figures[self.core], &totals_of(reactor));
            }
            gateway.see(View { figures: node_figures(node), ..gateway.view().clone() });
        }
        let version = reactor.cluster_version();
        // A new cluster begins with version 1, which its clients are not to meet. A version with
        // transactions across groups refuses them nothing, so from then on gateways go by the
        // version in force.
        let version = if version.rules().has_holds() {
            version
        } else {
            version.max(reactor.version_at_hand(now))
        };
        gateway.see_version(version);
        match reactor.can_commit_across(now).filter(|_| self.wants_atomic) {
            Some(true) => gateway.commit_cross_group(),
            Some(false) => gateway.split_cross_group(),
            None => {}
        }
        let others = node.figures.iter().enumerate().filter(|&(core, _)| core != self.core);
        let elsewhere =
            others.clone().map(|(_, core)| core.long_bytes.load(Ordering::Relaxed)).sum();
        let (own, bytes) = (&node.figures[self.core].long_bytes, gateway.share_budget(elsewhere));
        // A store takes the cache line from the other cores.
        if own.load(Ordering::Relaxed) != bytes {
            own.store(bytes, Ordering::Relaxed);
        }
        let is_wanted = others.clone().any(|(_, core)| core.lacks_room.load(Ordering::Relaxed));
        let (own, lacks_room) =
            (&node.figures[self.core].lacks_room, gateway.share_want(is_wanted));
        if own.load(Ordering::Relaxed) != lacks_room {
            own.store(lacks_room, Ordering::Relaxed);
        }
        gateway.see_log_level(LevelFilter::current());
        if let Some(filter) = gateway.log_filter().filter(|_| self.core == 0)
            && self.log_filter.replace(filter) != Some(filter)
        {
            node.config.reloader.set_log_filter(filter);
        }
        gateway.tick(now);
    }

    /// Tells the other cores how many Redis clients this one has.
    pub(super) fn tell_clients(&self, node: &Node) {
        node.figures[self.core].clients.store(self.transport.gateway.clients(), Ordering::Relaxed);
    }

    pub(super) fn clients_elsewhere(&self, node: &Node) -> usize {
        let others = node.figures.iter().enumerate().filter(|&(core, _)| core != self.core);
        others.map(|(_, core)| core.clients.load(Ordering::Relaxed)).sum()
    }
}

fn view(node: &Node, reactor: &Reactor, peering: &Peering<Token>, figures: &NodeFigures) -> View {
    let (config, map) = (&node.config, peering.map());
    let node_view = |id: NodeId| {
        if id == config.node {
            return NodeView {
                resp_address: config.resp.as_ref().and_then(RespConfig::advertised),
                plain_address: config.resp.as_ref().and_then(RespConfig::advertised_plain),
                is_up: true,
                since: Time(0),
            };
        }
        let peer = peering.nodes().get(&id).cloned().unwrap_or_default();
        NodeView {
            resp_address: peer.resp_address,
            plain_address: peer.plain_address,
            is_up: peer.up,
            since: peer.since,
        }
    };
    let leader = |group: GroupId| Some((group, reactor.nearest_leader_of(group)?));
    View {
        cluster: config.cluster,
        node: config.node,
        map: map.clone(),
        leaders: map.groups.iter().filter_map(|group| leader(group.id)).collect(),
        nodes: map.nodes.iter().map(|node| (node.id, node_view(node.id))).collect(),
        figures: *figures,
    }
}

/// Tells the other cores what this one holds.
fn tell_figures(own: &CoreFigures, figures: &NodeFigures) {
    for (cell, figure) in [
        (&own.keys, figures.keys),
        (&own.expiring_keys, figures.expiring_keys),
        (&own.held_keys, figures.held_keys),
        (&own.state_bytes, figures.state_bytes),
        (&own.working_bytes, figures.working_bytes),
        (&own.disk_full, figures.full_cores),
    ] {
        cell.store(figure, Ordering::Relaxed);
    }
}

/// The sum of all cores' figures, with the process's CPU time and memory.
fn node_figures(node: &Node) -> NodeFigures {
    let sum = |figure: fn(&CoreFigures) -> &AtomicU64| {
        node.figures.iter().map(|core| figure(core).load(Ordering::Relaxed)).sum()
    };
    let process::Usage { cpu_user, cpu_system, resident_bytes } = process::usage();
    NodeFigures {
        keys: sum(|core| &core.keys),
        expiring_keys: sum(|core| &core.expiring_keys),
        held_keys: sum(|core| &core.held_keys),
        state_bytes: sum(|core| &core.state_bytes),
        working_bytes: sum(|core| &core.working_bytes),
        full_cores: sum(|core| &core.disk_full),
        resident_bytes,
        cpu_user,
        cpu_system,
        ..NodeFigures::default()
    }
}

/// A core's figures for `INFO`, with the sizes of the databases.
pub(super) fn figures_of(reactor: &Reactor) -> NodeFigures {
    NodeFigures { databases: reactor.database_sizes(), ..totals_of(reactor) }
}

/// A core's figures for `INFO` without the sizes of the databases, which take too long to be
/// gathered regularly.
fn totals_of(reactor: &Reactor) -> NodeFigures {
    let status = reactor.status(false);
    let led = || status.groups.iter().filter(|group| group.role == "leader");
    NodeFigures {
        keys: led().map(|group| group.keys).sum(),
        expiring_keys: led().map(|group| group.expiring_keys).sum(),
        expiring_in_ms: led()
            .map(|group| group.expiring_keys.saturating_mul(group.expiring_in_ms))
            .fold(0, u64::saturating_add),
        expired_keys: status.expired_keys,
        evicted_keys: status.evicted_keys,
        held_keys: status.groups.iter().map(|group| group.keys).sum(),
        state_bytes: status.state_bytes,
        working_bytes: status.working_bytes,
        full_cores: u64::from(status.disk_full),
        log_bytes: status.log_size_bytes,
        unreclaimed_keys: status.unreclaimed_keys,
        ..NodeFigures::default()
    }
}
