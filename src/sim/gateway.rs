//! Drives a core's gateway for Redis clients, through its [`Transport`].

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use sunstar_acl::{Acl, LoginPolicy};
use sunstar_base::{ClusterVersion, CoreId, Freshness, Micros, NodeId, Time};
use sunstar_placement::ShardMap;
use sunstar_pool::Pool;
use sunstar_reactor::{Input, ReactorConfig};
use sunstar_resp::{
    Gateway, NodeStats, NodeView, Output, Settings, TopologyView, Transport, TransportOutput,
};
use sunstar_wire::pubsub::ToGateway;

use super::environment::to_wire_id;
use super::event_loop::IoContext;
use super::inbox::InboxItem;
use super::network::WireId;
use super::packet::Port;
use super::process::{SimulatedCore, SimulatedProcess};
use super::sockets::SocketRole;

/// A placeholder address for both ends of every connection. The gateway only displays it.
pub(super) const PLACEHOLDER_ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), Port::Redis as u16);

/// In simulations that test piecewise transfers, requests above this many bytes are sent in pieces. Scripts are often larger; the
/// requests of blocking commands never are.
const PIECE_REQUESTS_ABOVE_BYTES: usize = 200;
const PIECE_BYTES_MIN: usize = 64;

/// The gateway settings shared by all nodes of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct GatewayConfig {
    /// Whether gateways forward commands instead of answering `MOVED`; see [`Settings::proxies_commands`].
    pub(super) forwards_commands: bool,
    /// The time after which a command's outcome is reported as unknown; see [`Settings::command_timeout`].
    pub(super) command_timeout: Micros,
}

impl GatewayConfig {
    /// Creates the gateway of one core on the machine `host`.
    pub(super) fn create_gateway(
        self,
        config: &ReactorConfig,
        host: NodeId,
        map: Rc<ShardMap>,
        pool: Pool,
        now: Time,
    ) -> Transport<WireId> {
        let ReactorConfig { cluster, node, core, core_count, seed, wall_clock_offset_us, .. } =
            *config;
        let settings = Settings {
            core: core.0,
            core_count,
            admin_port: 0,
            native_address: Port::Client.address(host),
            listeners: vec![PLACEHOLDER_ADDRESS],
            proxies_commands: self.forwards_commands,
            command_timeout: self.command_timeout,
            seed,
            started_at: now,
            wall_clock_offset_us,
            memory_max: config.memory_max,
            process_id: 1,
            run_id: format!("{wall_clock_offset_us:040x}"),
            directory: String::new(),
            keepalive_seconds: 0,
            secure_random: |bytes| bytes.fill(0),
        };
        let (leaders, nodes, stats) = Default::default();
        let view = TopologyView { cluster, node, port_core: CoreId(0), map, leaders, nodes, stats };
        let mut gateway = Gateway::with_pool(settings, view, pool);
        gateway.enable_cross_group_txns();
        Transport::new(gateway)
    }
}

impl SimulatedProcess {
    pub(super) fn pass_to_gateway(&mut self, core: CoreId, message: ToGateway, now: Time) {
        let own = self.core(core);
        if let Some(transport) = &mut own.transport {
            transport.gateway.on_broker_message(message, now);
        } else if let Some(answer) = message.empty_response() {
            own.step(now, Input::PubSub(answer));
        }
    }

    /// Performs the gateway's outputs.
    pub(super) fn pump_gateway(&mut self, core: CoreId, io: &mut IoContext<'_>) {
        let now = io.now;
        if self.core(core).transport.as_ref().is_some_and(|it| !it.gateway.keeps_pipeline_order()) {
            io.env.pipeline_order_last_off_at = io.env.now;
        }
        if let SimulatedCore { transport: Some(transport), reactor, .. } = self.core(core) {
            transport.gateway.set_rules(reactor.cluster_version().map(ClusterVersion::rules));
        }
        while let Some(transport) = &mut self.core(core).transport
            && let Some(output) = next_output(transport, now)
        {
            match output {
                TransportOutput::Gateway(output) => self.perform_gateway_output(core, io, output),
                TransportOutput::ToLocalReactor(connection) => {
                    let SimulatedCore { transport, reactor, has_input, .. } = self.core(core);
                    *has_input = true;
                    transport.as_mut().expect("it was polled").visit_frames(connection, |frame| {
                        reactor.step(now, Input::ClientFrame { connection, frame });
                    });
                }
                TransportOutput::LocalConnectionClosed(connection) => {
                    self.core(core).step(now, Input::ClientClosed { connection });
                }
                TransportOutput::Dial(connection, address) => {
                    let wire =
                        self.dial(io.env, core, &address, SocketRole::GatewayToNode(connection));
                    self.core(core).transport().finish_dial(connection, Some(wire), now);
                }
                TransportOutput::SendToRemote(wire, bytes) => {
                    io.env.maybe_delay_commit(wire, &bytes);
                    self.send_bytes(io.env, wire, &bytes);
                }
                TransportOutput::CloseRemote(wire) => _ = self.close_socket_silently(io.env, wire),
            }
        }
        let own = self.core(core);
        if let Some(transport) = &own.transport {
            transport.gateway.check_invariants();
            own.pool.check();
        }
    }

    fn perform_gateway_output(&mut self, core: CoreId, io: &mut IoContext<'_>, output: Output) {
        if let Output::Send { bytes, .. } | Output::SendAndReportWritten { bytes, .. } = &output {
            self.core(core).pool.record_transfer(bytes.len());
        }
        let mut step = |input| self.core(core).step(io.now, input);
        match output {
            Output::Send { connection, bytes } => {
                self.send_bytes(io.env, to_wire_id(connection), &bytes);
            }
            Output::SendAndReportWritten { connection, bytes } => {
                self.send_bytes(io.env, to_wire_id(connection), &bytes);
                self.core(core).transport().gateway.on_reply_written(connection);
            }
            // Close immediately: a simulated socket accepts all writes at once, so no output is left to flush.
            Output::Close { connection } | Output::Disconnect { connection, .. } => {
                self.close_socket(core, io, to_wire_id(connection));
            }
            Output::ToCore { core: to, message } => {
                let item = InboxItem::GatewayMessage(core, Box::new(message));
                io.env.send_to_core(self.address(CoreId(to)), item);
            }
            Output::PauseKeyRemoval { until } => step(Input::ClientsPaused { until }),
            Output::ReportKeyChanges { enabled } => step(Input::TrackKeyChanges { enabled }),
            Output::PubSub(message) => step(Input::PubSub(message)),
            Output::PauseReading { connection } | Output::ResumeReading { connection } => {
                let is_paused = matches!(output, Output::PauseReading { .. });
                self.set_paused(core, io.env, to_wire_id(connection), is_paused);
            }
            Output::Spool(task) => io.disk.submit_spool_task(io.env.now, core, task),
            Output::PurgeMemory => {}
            Output::EditUsers { .. } | Output::ExportRdb { .. } => {
                unreachable!("no simulated client administers")
            }
            Output::EmbeddedClientIo(action) => {
                unreachable!("the transport routes {action:?} itself")
            }
        }
    }

    /// Runs the gateway's timers, and refreshes its view of the cluster.
    pub(super) fn tick_gateway(&mut self, core: CoreId, io: &IoContext<'_>) {
        let is_leaving = self.is_shutting_down;
        let own = self.core(core);
        let view = own.updated_cluster_view();
        let Some(Transport { gateway, .. }) = &mut own.transport else { return };
        if let Some(view) = view {
            gateway.update_topology(view);
        }
        if is_leaving && own.reactor.has_handed_over() {
            gateway.begin_shutdown();
        }
        if io.env.uses_small_pieces {
            gateway.set_piece_limits(PIECE_REQUESTS_ABOVE_BYTES, PIECE_BYTES_MIN);
        }
        gateway.set_wall_clock_offset(io.wall_clock_offset_us);
        gateway.set_median_clock(own.reactor.median_clock_ahead_us(io.now));
        let unfinished = own.reactor.open_txns();
        gateway.resolve_abandoned_txns(&unfinished, io.now);
        gateway.tick(io.now);
        gateway.check_agenda();
        if gateway.is_busy() || !unfinished.is_empty() {
            self.mark_busy();
        }
    }
}

impl SimulatedCore {
    pub(super) fn transport(&mut self) -> &mut Transport<WireId> {
        self.transport.as_mut().expect("this run has Redis clients")
    }

    /// Tells the gateway whether its ACL user table is current. A stale table blocks commands, and the simulation
    /// checks that this does not hurt availability.
    pub(super) fn set_acl_freshness(&mut self, freshness: Freshness) {
        if let Some(transport) = &mut self.transport {
            transport.gateway.set_acl(&Rc::new(Acl::new(LoginPolicy::default(), freshness).into()));
        }
    }

    /// Returns the gateway's new routing information if it has changed. Rebuilding it at every tick is too slow.
    fn updated_cluster_view(&mut self) -> Option<TopologyView> {
        let last_check = self.last_routing_check_turn.replace(self.turn_count);
        let was_idle = last_check == Some(self.turn_count) && !self.has_input;
        let old = self.transport.as_ref()?.gateway.topology();
        let (map, peers) = (self.peering.map(), self.peering.nodes());
        let groups = map.groups.iter().map(|group| group.id);
        let leaders =
            groups.filter_map(|id| Some((id, self.reactor.preferred_leader_for_clients(id)?)));
        let is_same = old.map.epoch == map.epoch
            && (was_idle
                || leaders.clone().eq(old.leaders.iter().map(|(&group, &node)| (group, node))))
            && peers.iter().all(|(id, peer)| {
                let known = old.nodes.get(id);
                known.is_some_and(|it| (it.is_up, it.up_changed_at) == (peer.up, peer.came_up_at))
            });
        if is_same {
            return None;
        }
        let resp_address = Some(Port::Redis.address(old.node));
        let me = NodeView { resp_address, is_up: true, ..NodeView::default() };
        let mut nodes = BTreeMap::from([(old.node, me)]);
        for (&id, peer) in peers {
            let (resp_address, is_up, up_changed_at) =
                (peer.resp_addresses.cluster.clone(), peer.up, peer.came_up_at);
            nodes
                .insert(id, NodeView { resp_address, is_up, up_changed_at, ..NodeView::default() });
        }
        Some(TopologyView { map: map.clone(), leaders: leaders.collect(), nodes, ..*old })
    }
}

/// Polls a gateway. A real core does not wait for a tick while a long command or reply is being copied.
fn next_output(transport: &mut Transport<WireId>, now: Time) -> Option<TransportOutput<WireId>> {
    loop {
        let output = transport.poll(now, &NodeStats::default);
        if output.is_some() || !transport.gateway.is_copying_large_payload() {
            return output;
        }
        transport.gateway.begin_turn(now);
    }
}
