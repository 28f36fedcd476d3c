//! Drives a core's gateway for Redis clients, through its [`Transport`].

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use sunstar_acl::{Guard, Policy};
use sunstar_base::{CoreId, Freshness, Micros, NodeId, Time};
use sunstar_placement::ShardMap;
use sunstar_reactor::{Input, ReactorConfig};
use sunstar_resp::{
    Gateway, NodeFigures, NodeView, Output, Settings, Transport, TransportOutput, View,
};
use sunstar_wire::pubsub::ToGateway;

use super::letter::Letter;
use super::network::Wire;
use super::packet::Port;
use super::process::{Core, Process};
use super::sockets::Role;
use super::surroundings::wire_of;
use super::turn::Reach;

/// Stands for both ends of every connection. The gateway only displays it.
pub(super) const ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), Port::Redis as u16);

/// Where pieces are shrunk: what a gateway stages is longer than any wait, as transactions and scripts often are.
const CALL_MAX: usize = 200;
const PIECE_MIN: usize = 64;

/// How all nodes of a run serve Redis clients.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gateways {
    /// See [`Settings::forward`].
    pub(super) forward: bool,
    /// See [`Settings::patience`].
    pub(super) patience: Micros,
}

impl Gateways {
    /// The gateway of the core with this configuration, on the machine `host`.
    pub(super) fn open(
        self,
        config: &ReactorConfig,
        host: NodeId,
        map: Rc<ShardMap>,
        now: Time,
    ) -> Transport<Wire> {
        let ReactorConfig { cluster, node, core, smp, seed, wall_offset, .. } = *config;
        let settings = Settings {
            core: core.0,
            smp,
            client_address: Port::Client.of(host),
            listeners: vec![ADDRESS],
            forward: self.forward,
            timeout: self.patience,
            seed,
            started: now,
            wall_offset,
            memory: config.memory_max,
            process: 1,
            run: format!("{wall_offset:040x}"),
            directory: String::new(),
            keepalive_seconds: 0,
            unguessable: |bytes| bytes.fill(0),
        };
        let (leaders, nodes, figures) = Default::default();
        let view = View { cluster, node, map, leaders, nodes, figures };
        let mut gateway = Gateway::new(settings, view);
        gateway.commit_cross_group();
        Transport::new(gateway)
    }
}

impl Process {
    pub(super) fn pass_to_gateway(&mut self, core: CoreId, message: ToGateway, now: Time) {
        let own = self.core(core);
        if let Some(transport) = &mut own.transport {
            transport.gateway.brokered(message, now);
        } else if let Some(answer) = message.unserved() {
            own.step(now, Input::PubSub(answer));
        }
    }

    /// Performs the gateway's outputs.
    pub(super) fn pump_gateway(&mut self, core: CoreId, reach: &mut Reach<'_>) {
        let now = reach.now;
        if self.core(core).transport.as_ref().is_some_and(|it| !it.gateway.orders_pipelines()) {
            reach.out.unordered_at = now;
        }
        if let Core { transport: Some(transport), reactor, .. } = self.core(core) {
            let version = reactor.cluster_version().max(reactor.version_at_hand(now));
            transport.gateway.see_version(version);
            match reactor.can_commit_across(now) {
                Some(true) => transport.gateway.commit_cross_group(),
                Some(false) => transport.gateway.split_cross_group(),
                None => {}
            }
        }
        while let Some(transport) = &mut self.core(core).transport
            && let Some(output) = transport.poll(now, &NodeFigures::default)
        {
            match output {
                TransportOutput::Gateway(output) => self.perform_for_gateway(core, reach, output),
                TransportOutput::Local(connection) => {
                    let Core { transport, reactor, stepped, .. } = self.core(core);
                    *stepped = true;
                    transport.as_mut().expect("it was polled").lend_frames(connection, |frame| {
                        reactor.step(now, Input::ClientFrame { connection, frame });
                    });
                }
                TransportOutput::LocalClosed(connection) => {
                    self.core(core).step(now, Input::ClientClosed { connection });
                }
                TransportOutput::Dial(connection, address) => {
                    let wire = self.dial(reach.out, core, &address, Role::Forward(connection));
                    self.core(core).transport().dialled(connection, Some(wire), now);
                }
                TransportOutput::Forward(wire, bytes) => {
                    reach.out.ambush(wire, &bytes);
                    self.send_bytes(reach.out, wire, &bytes);
                }
                TransportOutput::HangUp(wire) => _ = self.hang_up(reach.out, wire),
            }
        }
        if let Some(transport) = &self.core(core).transport {
            transport.gateway.check_invariants();
        }
    }

    fn perform_for_gateway(&mut self, core: CoreId, reach: &mut Reach<'_>, output: Output) {
        match output {
            Output::Send { connection, bytes } => {
                self.send_bytes(reach.out, wire_of(connection), &bytes);
            }
            Output::Deliver { connection, bytes } => {
                self.send_bytes(reach.out, wire_of(connection), &bytes);
                self.core(core).transport().gateway.written(connection);
            }
            // A simulated socket takes all bytes at once, so none are left to wait for.
            Output::Close { connection } | Output::Cut { connection, .. } => {
                self.close(core, reach, wire_of(connection));
            }
            Output::Tell { core: to, message } => {
                reach.out.post(self.place(CoreId(to)), Letter::Gateway(core, Box::new(message)));
            }
            Output::KeepData { until } => {
                self.core(core).step(reach.now, Input::KeepData { until });
            }
            Output::TellChanges { wanted } => {
                self.core(core).step(reach.now, Input::TellChanges { wanted });
            }
            Output::PubSub(message) => self.core(core).step(reach.now, Input::PubSub(message)),
            // These only bound the memory of sockets, which is not simulated.
            Output::Pause { .. } | Output::Resume { .. } | Output::Hold { .. } | Output::Purge => {}
            Output::EditUsers { .. } | Output::Export { .. } => {
                unreachable!("no simulated client administers")
            }
            Output::Core(action) => unreachable!("the transport routes {action:?} itself"),
        }
    }

    /// Time has passed for the gateway, and its view of the cluster is renewed.
    pub(super) fn tick_gateway(&mut self, core: CoreId, reach: &Reach<'_>) {
        let is_leaving = self.leaving;
        let own = self.core(core);
        let view = own.newer_view();
        let Some(Transport { gateway, .. }) = &mut own.transport else { return };
        if let Some(view) = view {
            gateway.see(view);
        }
        if is_leaving && own.reactor.has_handed_over() {
            gateway.part();
        }
        if reach.out.shrinks_pieces {
            gateway.shrink_pieces(CALL_MAX, PIECE_MIN);
        }
        gateway.wall_clock_set(reach.wall_offset);
        let unfinished = own.reactor.unfinished();
        gateway.resolve(&unfinished, reach.now);
        gateway.tick(reach.now);
        if gateway.is_busy() || !unfinished.is_empty() {
            self.keep_busy();
        }
    }
}

impl Core {
    pub(super) fn transport(&mut self) -> &mut Transport<Wire> {
        self.transport.as_mut().expect("this run has Redis clients")
    }

    /// A gateway serves no keys while it may have missed a change of users. That must not cost availability.
    pub(super) fn trust_users(&mut self, freshness: Freshness) {
        if let Some(transport) = &mut self.transport {
            transport
                .gateway
                .follow_guard(&Rc::new(Guard::new(Policy::default(), freshness).into()));
        }
    }

    /// The view, if it has changed: building one at every tick would take much of a run's time.
    fn newer_view(&mut self) -> Option<View> {
        let has_rested = self.viewed_at.replace(self.turns) == Some(self.turns) && !self.stepped;
        let old = self.transport.as_ref()?.gateway.view();
        let (map, peers) = (self.peering.map(), self.peering.nodes());
        let leaders = map
            .groups
            .iter()
            .filter_map(|group| Some((group.id, self.reactor.nearest_leader_of(group.id)?)));
        let is_same = old.map.epoch == map.epoch
            && (has_rested
                || leaders.clone().eq(old.leaders.iter().map(|(&group, &node)| (group, node))))
            && peers.iter().all(|(id, peer)| {
                old.nodes.get(id).is_some_and(|it| (it.is_up, it.since) == (peer.up, peer.since))
            });
        if is_same {
            return None;
        }
        let me = NodeView {
            resp_address: Some(Port::Redis.of(old.node)),
            is_up: true,
            ..NodeView::default()
        };
        let mut nodes = BTreeMap::from([(old.node, me)]);
        for (&id, peer) in peers {
            let resp_address = peer.resp_address.clone();
            nodes.insert(
                id,
                NodeView { resp_address, plain_address: None, is_up: peer.up, since: peer.since },
            );
        }
        Some(View { map: map.clone(), leaders: leaders.collect(), nodes, ..*old })
    }
}
