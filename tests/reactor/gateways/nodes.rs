//! A gateway on every node, and clients that wait for their own replies while others stay busy or blocked.

use sunstar::base::resp::Reader;
use sunstar::base::{ClusterVersion, ConnectionId, NodeId};
use sunstar::resp::{Gateway, Settings, TopologyView};

use super::{FIRST, Gateways, ROUNDS, on_one_line, view};
use crate::cluster::Cluster;

/// The first client ID that [`Gateways::connect_to`] assigns. The IDs that tests choose are lower.
const UNNUMBERED: u64 = 1 << 16;

impl Gateways {
    /// Starts a gateway with cross-group commits on each node of a new cluster. `seed` decides when links stall.
    pub(crate) fn on_every_node(cluster: Cluster, seed: u64) -> Self {
        let mut gateways = Self::once_ready(cluster, true, ClusterVersion::NEWEST).committing();
        gateways.random.seed(seed);
        for node in gateways.cluster.ids() {
            gateways.start_gateway(node);
        }
        gateways
    }

    /// Starts a new gateway on `node`, which uses that node's wall clock.
    pub(crate) fn start_gateway(&mut self, node: NodeId) {
        let info = self.cluster.map().nodes.iter().find(|info| info.id == node);
        let settings = Settings {
            admin_port: 0,
            native_address: info.expect("a node of the cluster").client_address.clone(),
            seed: self.random.u64(..),
            wall_clock_offset_us: self.cluster.wall_offset(node),
            ..self.settings.clone()
        };
        let mut gateway = Gateway::new(settings, TopologyView { node, ..view(&self.cluster) });
        gateway.enable_invalidation_barriers();
        gateway.enable_cross_group_txns();
        self.cluster.gateways.insert(node, Vec::new());
        self.keepers.remove(&node);
        if node == FIRST {
            self.first = gateway;
        } else {
            self.others.insert(node, gateway);
        }
    }

    /// Kills a gateway and its clients, but not its reactor. If `is_noticed`, the nodes see its connections close.
    pub(crate) fn kill_gateway(&mut self, node: NodeId, is_noticed: bool) {
        assert_ne!(node, FIRST, "that one can only restart");
        self.others.remove(&node);
        self.cluster.gateways.remove(&node);
        self.drop_links(node, is_noticed);
    }

    /// All links of a gateway stall, until [`stalled`](Self::stalled) is cleared.
    pub(crate) fn stall(&mut self, gateway: NodeId) {
        self.stalled.extend(self.cluster.ids().into_iter().map(|node| (gateway, node)));
    }

    /// A new client connects to a node's gateway.
    pub(crate) fn connect_to(&mut self, node: u64) -> ConnectionId {
        let number = UNNUMBERED + self.homes.len() as u64;
        self.homes.insert(ConnectionId(number), NodeId(node));
        self.connect(number)
    }

    pub(crate) fn disconnect(&mut self, client: ConnectionId) {
        self.gateway_of(client).on_close(client);
    }

    /// As [`say`](Self::say), but waits only for a reply to each line.
    #[track_caller]
    pub(crate) fn call(&mut self, client: ConnectionId, commands: &str) -> String {
        self.ask(client, commands);
        self.await_replies(client, commands.lines().count())
    }

    #[track_caller]
    pub(crate) fn await_replies(&mut self, client: ConnectionId, count: usize) -> String {
        for _ in 0..ROUNDS {
            if let Some(replies) = self.take_replies(client, count) {
                return replies;
            }
            self.pass(1);
        }
        panic!("not {count} replies within {ROUNDS} ms: {}", self.heard(client));
    }

    /// Takes a client's next `count` replies, if all of them have arrived.
    pub(crate) fn take_replies(&mut self, client: ConnectionId, count: usize) -> Option<String> {
        let bytes = self.sent.get_mut(&client)?;
        let mut reader = Reader::new(bytes);
        for _ in 0..count {
            reader.value().ok()?;
        }
        let end = reader.position();
        Some(on_one_line(bytes.drain(..end).as_slice()))
    }

    pub(crate) const fn now_ms(&self) -> u64 {
        self.cluster.now.0 / 1_000
    }

    /// The nodes that have a gateway.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        [FIRST].into_iter().chain(self.others.keys().copied()).collect()
    }

    pub(super) fn at(&mut self, node: NodeId) -> &mut Gateway {
        if node == FIRST { &mut self.first } else { self.others.get_mut(&node).expect("it runs") }
    }

    pub(super) fn gateway_of(&mut self, client: ConnectionId) -> &mut Gateway {
        self.at(self.homes.get(&client).copied().unwrap_or(FIRST))
    }
}
