//! A core's listener for Redis clients: owns the gateway and updates its view of the node and cluster.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use sunstar_base::{ClusterVersion, CoreId, GroupId, Micros, NodeId, Time};
use sunstar_peering::{Peering, RespAddresses};
use sunstar_placement::ShardMap;
use sunstar_pool::Pool;
use sunstar_reactor::Reactor;
use sunstar_resp::{Gateway, NodeStats, NodeView, Settings, TopologyView, Transport};
use tracing::level_filters::LevelFilter;

use super::authentication::AuthState;
use super::shared::{SharedStats, StateSharedByCores};
use super::sockets::Token;
use crate::config::{CrossGroupMode, RespConfig};
use crate::system::process;

/// The time after which a command's outcome is reported as unknown. It is shorter than most clients' own timeouts.
const COMMAND_TIMEOUT: Micros = Micros::from_secs(4);

/// The seconds of silence after which TCP probes whether a client is still there, as in Redis.
const KEEPALIVE_SECONDS: u32 = 300;

/// How often `INFO` statistics are refreshed and abandoned transactions are checked for.
const STATS_INTERVAL: Micros = Micros::from_millis(500);

/// The time between refreshes of the gateway's cluster view, per group, while the shard map is unchanged. Scaling with
/// the group count keeps the CPU share of refreshing constant.
const VIEW_TTL_PER_GROUP: Micros = Micros(50);

pub(super) struct RespListener {
    pub(super) transport: Transport<Token>,
    core: CoreId,
    stats_updated_at: Time,
    /// The earliest next refresh of the gateway's cluster view, unless the map changes first.
    next_view_refresh: Time,
    /// Whether the cluster view and this core's statistics need rebuilding because the reactor has run. Building either
    /// takes time proportional to the number of groups.
    is_view_stale: bool,
    are_stats_stale: bool,
    /// The log filter last applied for the `loglevel` setting. Used on core 0 only.
    log_filter: Option<&'static str>,
}

impl RespListener {
    pub(super) fn new(
        node: &StateSharedByCores,
        resp: &RespConfig,
        core: u16,
        map: Rc<ShardMap>,
        auth: &AuthState,
        pool: &Pool,
    ) -> Self {
        let config = &node.config;
        let own_info = config.own_info();
        let wall_offset = node.clock.wall_offset_at_start();
        let settings = Settings {
            core,
            core_count: config.core_count(),
            native_address: own_info.map_or_default(|it| it.client_address.clone()),
            admin_port: config.admin_port(),
            listeners: resp.addresses_on_core(CoreId(core)).collect(),
            proxies_commands: resp.forwards_commands,
            command_timeout: COMMAND_TIMEOUT,
            seed: wall_offset ^ u64::from(core).rotate_left(32),
            started_at: node.clock.now(),
            wall_clock_offset_us: wall_offset,
            memory_max: config.memory_bytes,
            process_id: std::process::id(),
            run_id: format!("{:016x}{wall_offset:024x}", node.superblock.incarnation.0),
            directory: config.data_dir.display().to_string(),
            keepalive_seconds: KEEPALIVE_SECONDS,
            secure_random: process::fill_secure_random,
        };
        let view = TopologyView {
            cluster: config.cluster,
            node: config.node,
            port_core: CoreId(0),
            map,
            leaders: BTreeMap::new(),
            nodes: BTreeMap::new(),
            stats: NodeStats::default(),
        };
        let mut transport = Transport::new(Gateway::with_pool(settings, view, pool.clone()));
        for listener in &resp.proxy_listeners {
            transport.gateway.add_plain_listener(listener.addr);
        }
        // Clients wait until the first tick brings the version.
        transport.gateway.set_rules(None);
        transport.gateway.set_acl(&auth.acl);
        transport.gateway.set_size_limits(resp.argument_bytes_max, resp.command_bytes_max);
        match resp.cross_group {
            CrossGroupMode::Atomic => transport.gateway.enable_cross_group_txns(),
            CrossGroupMode::Split => {}
            CrossGroupMode::Refuse => transport.gateway.refuse_cross_group(),
        }
        if resp.unordered_pipelines {
            transport.gateway.relax_pipeline_order();
        }
        Self {
            transport,
            core: CoreId(core),
            stats_updated_at: Time(0),
            next_view_refresh: Time(0),
            is_view_stale: true,
            are_stats_stale: true,
            log_filter: None,
        }
    }

    pub(super) const fn mark_view_and_stats_stale(&mut self) {
        (self.is_view_stale, self.are_stats_stale) = (true, true);
    }

    pub(super) fn tick(
        &mut self,
        now: Time,
        node: &StateSharedByCores,
        reactor: &Reactor,
        peering: &Peering<Token>,
    ) {
        let gateway = &mut self.transport.gateway;
        let map = peering.map();
        let is_due = now >= self.next_view_refresh || map.epoch != gateway.topology().map.epoch;
        if is_due && std::mem::take(&mut self.is_view_stale) {
            self.next_view_refresh = now + Micros(VIEW_TTL_PER_GROUP.0 * map.groups.len() as u64);
            let topology = cluster_view(node, reactor, peering, gateway.topology(), self.core);
            gateway.update_topology(topology);
        }
        if now.since(self.stats_updated_at) >= STATS_INTERVAL {
            self.stats_updated_at = now;
            gateway.set_median_clock(reactor.median_clock_ahead_us(now));
            gateway.resolve_abandoned_txns(&reactor.open_txns(), now);
            gateway.open_after_restore(&reactor.closed_slots());
            if std::mem::take(&mut self.are_stats_stale) {
                publish_stats(
                    &node.stats[usize::from(self.core.0)],
                    &core_stats_without_db_sizes(reactor),
                );
            }
            let stats = node_stats(node);
            gateway.update_topology(TopologyView { stats, ..gateway.topology().clone() });
        }
        gateway.set_rules(reactor.cluster_version().map(ClusterVersion::rules));
        let others =
            node.stats.iter().enumerate().filter(|&(core, _)| core != usize::from(self.core.0));
        let other_bytes =
            others.clone().map(|(_, core)| core.large_buffer_bytes.load(Ordering::Relaxed)).sum();
        let (published, bytes) = (
            &node.stats[usize::from(self.core.0)].large_buffer_bytes,
            gateway.sync_memory_usage(other_bytes),
        );
        // Store only on change, because a store invalidates the other cores' cache line.
        if published.load(Ordering::Relaxed) != bytes {
            published.store(bytes, Ordering::Relaxed);
        }
        let others_lack_memory =
            others.clone().any(|(_, core)| core.lacks_memory.load(Ordering::Relaxed));
        let published = &node.stats[usize::from(self.core.0)].lacks_memory;
        let lacks_memory = gateway.sync_memory_shortage(others_lack_memory);
        if published.load(Ordering::Relaxed) != lacks_memory {
            published.store(lacks_memory, Ordering::Relaxed);
        }
        gateway.set_configured_log_level(LevelFilter::current());
        if let Some(filter) = gateway.log_filter().filter(|_| self.core == CoreId(0))
            && self.log_filter.replace(filter) != Some(filter)
        {
            node.config.reloader.set_log_filter(filter);
        }
        gateway.tick(now);
    }

    pub(super) fn publish_client_count(&self, node: &StateSharedByCores) {
        let count = self.transport.gateway.client_count();
        node.stats[usize::from(self.core.0)].clients.store(count, Ordering::Relaxed);
    }

    pub(super) fn other_core_clients(&self, node: &StateSharedByCores) -> usize {
        let others =
            node.stats.iter().enumerate().filter(|&(core, _)| core != usize::from(self.core.0));
        others.map(|(_, core)| core.clients.load(Ordering::Relaxed)).sum()
    }
}

fn cluster_view(
    node: &StateSharedByCores,
    reactor: &Reactor,
    peering: &Peering<Token>,
    before: &TopologyView,
    core: CoreId,
) -> TopologyView {
    let (config, map) = (&node.config, peering.map());
    let lists_cores = reactor.cluster_version().is_some_and(|it| it.rules().lists_core_ports());
    let own_ports = config.resp.as_ref().filter(|_| lists_cores);
    let view = |addresses: RespAddresses, core_count, is_up, up_changed_at| NodeView {
        resp_address: addresses.cluster,
        plain_address: addresses.plain,
        core_ports: if addresses.has_core_ports && lists_cores { core_count } else { 0 },
        is_up,
        up_changed_at,
    };
    let node_view = |id: NodeId| {
        if id == config.node {
            let addresses = config.resp.as_ref().map_or_default(RespConfig::advertised_addresses);
            return view(addresses, config.core_count(), true, Time(0));
        }
        let peer = peering.nodes().get(&id).cloned().unwrap_or_default();
        view(peer.resp_addresses, peer.core_count, peer.up, peer.came_up_at)
    };
    let leader = |group: GroupId| Some((group, reactor.preferred_leader_for_clients(group)?));
    TopologyView {
        port_core: own_ports.map_or(CoreId(0), |it| it.port_core(core)),
        map: map.clone(),
        leaders: map.groups.iter().filter_map(|group| leader(group.id)).collect(),
        nodes: map.nodes.iter().map(|node| (node.id, node_view(node.id))).collect(),
        ..*before
    }
}

/// Publishes this core's key and memory statistics to the other cores.
fn publish_stats(shared: &SharedStats, stats: &NodeStats) {
    shared.leader_key_count.store(stats.key_count, Ordering::Relaxed);
    shared.expiring_keys.store(stats.expiring_keys, Ordering::Relaxed);
    shared.all_replica_keys.store(stats.locally_stored_key_count, Ordering::Relaxed);
    shared.state_bytes.store(stats.state_machine_bytes, Ordering::Relaxed);
    shared.working_memory_bytes.store(stats.working_memory_bytes, Ordering::Relaxed);
    shared.history_bytes.store(stats.history_bytes, Ordering::Relaxed);
    shared.disk_full.store(stats.disk_full_cores, Ordering::Relaxed);
}

/// Sums the statistics of all cores, and adds the process's CPU time and memory.
fn node_stats(node: &StateSharedByCores) -> NodeStats {
    let sum = |field: fn(&SharedStats) -> &AtomicU64| {
        node.stats.iter().map(|core| field(core).load(Ordering::Relaxed)).sum()
    };
    let process::ProcessUsage { cpu_user, cpu_system, resident_bytes } = process::resource_usage();
    NodeStats {
        key_count: sum(|core| &core.leader_key_count),
        expiring_keys: sum(|core| &core.expiring_keys),
        locally_stored_key_count: sum(|core| &core.all_replica_keys),
        state_machine_bytes: sum(|core| &core.state_bytes),
        working_memory_bytes: sum(|core| &core.working_memory_bytes),
        history_bytes: sum(|core| &core.history_bytes),
        disk_full_cores: sum(|core| &core.disk_full),
        resident_bytes,
        cpu_user,
        cpu_system,
        ..NodeStats::default()
    }
}

/// Returns a core's statistics for `INFO`, including database sizes.
pub(super) fn core_stats(reactor: &Reactor) -> NodeStats {
    NodeStats { keys_by_database: reactor.database_sizes(), ..core_stats_without_db_sizes(reactor) }
}

/// Returns a core's statistics for `INFO` without database sizes, which are too slow to collect periodically.
fn core_stats_without_db_sizes(reactor: &Reactor) -> NodeStats {
    let status = reactor.status(false);
    let led = || status.groups.iter().filter(|group| group.role == "leader");
    NodeStats {
        key_count: led().map(|group| group.keys).sum(),
        expiring_keys: led().map(|group| group.expiring_keys).sum(),
        ttl_sum_ms: led()
            .map(|group| group.expiring_keys.saturating_mul(group.expiring_in_ms))
            .fold(0, u64::saturating_add),
        expired_keys: status.expired_keys,
        evicted_keys: status.evicted_keys,
        locally_stored_key_count: status.groups.iter().map(|group| group.keys).sum(),
        state_machine_bytes: status.state_bytes,
        working_memory_bytes: status.working_bytes,
        history_bytes: status.history_bytes,
        disk_full_cores: u64::from(status.disk_full),
        log_bytes: status.log_size_bytes,
        unfreed_key_count: status.unreclaimed_keys,
        ..NodeStats::default()
    }
}
